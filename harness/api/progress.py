"""Hooks for watching a run in progress."""

from msgspec import Struct

from harness.api.injection import Injection
from harness.api.system import Role
from harness.history.history import Clock
from harness.history.operation import Int64, Operation

NODE_READS = "node-reads"
"""The name of the check that evaluates each `NodeReading`."""


class StatusSample(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The status that a node reported, `at_ns` nanoseconds after the start of the run."""

    at_ns: Int64
    node: str
    role: Role | None
    """None if the node did not answer."""
    epoch: int = 0
    offset: int | None = None
    """The end of the node's log, in the system's own unit."""
    flushed: int | None = None
    """The offset up to which the log is on disk, if the node reports one that is less than `offset`."""
    lag_s: float | None = None
    """A lower bound on the replica's apply lag. None if the replica or the primary reported no offset."""
    degraded: bool = False
    needs_operator: bool = False
    counts: bool | None = None
    """See `NodeStatus.counts`."""
    answered_ns: Int64 | None = None
    """When the answer of a primary arrived."""


class FlushedSample(Struct, frozen=True, kw_only=True):
    """A node's `flushed` offset, which Acked requested at `asked_ns` and received at `at_ns`."""

    asked_ns: Int64
    at_ns: Int64
    node: str
    role: Role
    epoch: int
    flushed: int | None
    """None if the node reported no offset, or may still have been loading its data."""
    applied: int | None = None
    """See `NodeStatus.applied`."""


class NodeReading(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A comparison of one node with the acknowledged writes, which began at `from_ns` while the clients worked."""

    node: str
    from_ns: Int64
    isolated: bool
    """The node had restarted, and could not yet reach its peers."""
    applied: int
    """The offset up to which the node had applied its log before the reads."""
    compared: int
    """The number of writes that were looked for, and that precede a write which the node showed."""
    suspected: tuple[int, ...] = ()
    """The ids of the reads of the keys that looked wrong. If there are none, the history has no reads."""
    before: tuple[int, ...] = ()
    after: tuple[int, ...] = ()
    """The ids of the reads of the node's newest writes, just before and just after the `suspected` reads."""


class ProgressHooks:
    """Override the hooks that you need. They run on the event loop, so they must be fast and must not raise."""

    def on_start(self, clock: Clock, *, simulated: bool) -> None:
        """Called first, when the run's clock has been created."""

    def on_phase(self, name: str) -> None:
        """Called when a phase begins, such as "up", "run" or "heal"."""

    def on_return(self, operation: Operation) -> None:
        """Called after an operation has completed or timed out, and its outcome has been recorded."""

    def on_injection(self, injection: Injection) -> None:
        """Called each time the record of an injected fault changes, for example when the fault is healed."""

    def on_status(self, samples: tuple[StatusSample, ...]) -> None:
        """Called after the nodes were asked for their status. This never happens in a simulation."""

    def on_report(self, node: str, line: bytes) -> None:
        """Called for each line that a node prints, if the system implements `NodeEvents.report`."""

    def on_warning(self, text: str) -> None:
        """Called for a problem that does not affect the verdict, such as a log file near its size limit."""
