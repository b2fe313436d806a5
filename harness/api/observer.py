"""Hooks for watching a run in progress."""

from msgspec import Struct

from harness.api.injection import Injection
from harness.api.system import Role
from harness.history.history import Clock, Operation, Whole


class StatusSample(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What a node said about itself, `at_ns` after the history's origin. `role` is None if it did not answer.

    `offset` is the end of the node's log, in the system's own unit. `lag_s` says for how long, at least, the
    primary has had data that this replica has not applied. It is None if one of the two reported no offset.
    """

    at_ns: Whole
    node: str
    role: Role | None
    epoch: int = 0
    offset: int | None = None
    lag_s: float | None = None
    degraded: bool = False
    needs_operator: bool = False


class Observer:
    """Override the hooks that you need. They run on the event loop, so they must be fast and must not raise."""

    def on_start(self, clock: Clock, *, simulated: bool) -> None:
        """The run has its clock. This is the first call."""

    def on_phase(self, name: str) -> None:
        """A phase begins, such as "up", "run" or "heal"."""

    def on_return(self, operation: Operation) -> None:
        """An operation came back or timed out; it has been recorded."""

    def on_injection(self, injection: Injection) -> None:
        """An injection's state has changed; it has been recorded."""

    def on_status(self, samples: tuple[StatusSample, ...]) -> None:
        """Nodes were asked for their status. This never happens in a simulation."""

    def on_report(self, node: str, line: bytes) -> None:
        """A node of a system with `report` has printed a line."""

    def on_warning(self, text: str) -> None:
        """A problem occurred that does not affect the verdict, such as a nearly full log."""
