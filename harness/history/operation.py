"""An operation of a client: what it invoked, what the system replied, and the outcome."""

import enum
from typing import Annotated, Any

from msgspec import Meta, Struct

Int64 = Annotated[int, Meta(ge=-(2**63), le=2**63 - 1)]


class Outcome(enum.StrEnum):
    """What the client knows about an operation when it stops waiting."""

    OK = "ok"
    """The operation took effect between its call and its return."""
    FAIL = "fail"
    """The operation did not take effect and never will."""
    INFO = "info"
    """The outcome is unknown. The operation may have taken effect, or may still do so."""


class Invocation(Struct, frozen=True, kw_only=True):
    """A request from the workload's generator to call the client method `f` with `args`.

    `node` is the node to send the call to. If it is None, the client chooses a node, usually the primary.
    """

    f: str
    args: tuple[Any, ...] = ()
    node: str | None = None


class Reply(Struct, frozen=True, kw_only=True):
    """The result of a client method whose operation took effect."""

    value: Any = None
    node: str | None = None
    """The node that performed the operation. Do not name a node that only forwarded the request."""
    epoch: int | None = None
    offset: int | None = None
    """`epoch` and `offset` identify the log entry of a write, if the system reports them. A node has the write on
    disk once its `NodeStatus.flushed` has reached `offset`."""
    degraded: bool = False
    """The system reported that it acknowledged the write with fewer copies than usual."""


class Operation(Struct, frozen=True, gc=False):
    """A call and its return. Times are nanoseconds since the origin of the history.

    If the call never returned, `return_ns` is None and `outcome` is INFO. An INFO operation may take effect at
    any time after `call_ns`.
    """

    id: int
    process: int
    f: str
    call_ns: int
    args: tuple[Any, ...] = ()
    node: str | None = None
    forwarded_by: str | None = None
    """The node that the call named, if the reply names another `node`."""
    return_ns: int | None = None
    outcome: Outcome = Outcome.INFO
    value: Any = None
    epoch: int | None = None
    offset: int | None = None
    degraded: bool = False
    error: str | None = None

    @property
    def end_ns(self) -> int:
        """When the operation returned, or when it was invoked if it never returned."""
        return self.call_ns if self.return_ns is None else self.return_ns


OUTCOMES: tuple[Outcome, ...] = (Outcome.OK, Outcome.FAIL, Outcome.INFO)
"""Maps the integer codes OK, FAIL and INFO to outcomes. The codes are used in numpy arrays."""

OK, FAIL, INFO = range(3)
