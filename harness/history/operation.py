"""An operation: one call of a client, and its outcome."""

import enum
from typing import Annotated, Any

from msgspec import Meta, Struct

Whole = Annotated[int, Meta(ge=-(2**63), le=2**63 - 1)]
"""An integer that fits into a 64-bit column."""


class Outcome(enum.StrEnum):
    """What the client knows about an operation when it stops waiting."""

    OK = "ok"
    """The operation took effect between its call and its return."""
    FAIL = "fail"
    """The operation did not take effect and never will."""
    INFO = "info"
    """The outcome is unknown. The operation may have taken effect, or may still do so."""


class Invocation(Struct, frozen=True, kw_only=True):
    """A generator's request that a client call its method `f` with `args`.

    `node` routes the call to one node. With None the client chooses, usually the primary.
    """

    f: str
    args: tuple[Any, ...] = ()
    node: str | None = None


class Reply(Struct, frozen=True, kw_only=True):
    """The result of a client method whose operation took effect.

    `node` is the node that answered. `epoch` and `offset` identify the log entry of a write, if the system
    reports it. `degraded` is true if the system said that it acknowledged the write with fewer copies.
    """

    value: Any = None
    node: str | None = None
    epoch: int | None = None
    offset: int | None = None
    degraded: bool = False


class Operation(Struct, frozen=True, kw_only=True):
    """A call and its return. Times are nanoseconds since the origin of the history.

    If the call never returned, `return_ns` is None and `outcome` is INFO. An INFO operation may take effect at
    any time after `call_ns`.
    """

    id: int
    process: int
    f: str
    args: tuple[Any, ...] = ()
    node: str | None = None
    call_ns: int
    return_ns: int | None = None
    outcome: Outcome = Outcome.INFO
    value: Any = None
    epoch: int | None = None
    offset: int | None = None
    degraded: bool = False
    error: str | None = None
