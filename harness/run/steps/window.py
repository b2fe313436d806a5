"""Defines what a run has observed so far, and the part of it that one condition is about."""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from statistics import median

from msgspec import Struct

from harness.api.conditions import Condition
from harness.api.injection import Effect, Injection
from harness.api.machine import UnexpectedExit
from harness.api.progress import StatusSample
from harness.api.runbook import erasures
from harness.api.system import Role
from harness.history.operation import Operation, Outcome
from harness.record.result import PreconditionResult
from harness.run.monitors.background_work import WorkDone

BLOCKED_LATENCIES = 5
"""Writes count as blocked only after clients have waited this many times the usual write latency."""


class Observed(Struct, frozen=True):
    """The data on which conditions are evaluated. `writes` includes client writes that are still pending."""

    injections: Sequence[Injection]
    writes: Collection[Operation]
    samples: Sequence[StatusSample]
    data_nodes: Sequence[str] = ()
    first_start_s: float = 0.0
    """How long the cluster took to start for the first time, or 0 if that is unknown."""
    manual_failover: bool = False
    background_work: Sequence[WorkDone] = ()
    exits: Sequence[UnexpectedExit] = ()
    start_s: float = 0.0
    """How long a server may take to start."""
    waits_for_tears: bool = False
    """Whether a power cut with the option `tear` waits for a write that it can tear."""
    counts_short_writes: bool = False

    @property
    def running_nodes(self) -> list[str]:
        """The data nodes that no fault keeps down."""
        active = (injection for injection in self.injections if injection.healing_ns is None)
        down = {
            node for injection in active if injection.has_effect(Effect.KILLED) for node in injection.targets
        }
        return [node for node in self.data_nodes if node not in down]

    @property
    def has_peers(self) -> bool:
        """Whether the nodes report the role of a system without a primary."""
        return any(sample.role is Role.PEER for sample in self.samples)

    @property
    def calm_latencies_s(self) -> list[float]:
        """The latencies of the writes that were acknowledged before the first fault.

        There are none during the warm-up, in which the latency is still changing.
        """
        calm_ns = min((fault.from_ns for fault in self.injections), default=-1)
        return [
            (write.return_ns - write.call_ns) / 1e9
            for write in self.writes
            if write.outcome is Outcome.OK and write.return_ns is not None and write.return_ns <= calm_ns
        ]

    @property
    def blocked_s(self) -> float:
        """How long clients must have waited for their writes to count as blocked."""
        return BLOCKED_LATENCIES * median(self.calm_latencies_s or [0])


@dataclass(frozen=True)
class Window:
    """The time window and the nodes that a condition is about. `when` describes the window in messages."""

    condition: Condition
    subjects: tuple[Injection, ...]
    observed: Observed
    nodes: tuple[str, ...]
    from_ns: int
    until_ns: int
    when: str

    @property
    def injection(self) -> Injection:
        """The injection that the condition is about, or the first of them."""
        return self.subjects[0]

    @property
    def has_named_start(self) -> bool:
        """Whether the window begins with an injection or a heal."""
        return bool(self.condition.since or self.condition.after)

    @property
    def who(self) -> str:
        """How messages refer to the nodes."""
        return ", ".join(self.nodes) or "the system"

    @cached_property
    def samples(self) -> list[StatusSample]:
        """The samples of all nodes in the window."""
        return [sample for sample in self.observed.samples if self.from_ns <= sample.at_ns <= self.until_ns]

    @cached_property
    def replaced_ns(self) -> int:
        """The time at which another node first reported the primary role, or else the end of the window."""
        claims = (
            sample for sample in self.samples if sample.role is Role.PRIMARY and sample.node not in self.nodes
        )
        return min((sample.at_ns for sample in claims), default=self.until_ns)

    @cached_property
    def answers(self) -> list[StatusSample]:
        """The samples in the window in which one of `nodes` answered."""
        return [sample for sample in self.samples if sample.node in self.nodes and sample.role is not None]

    def up_s(self) -> float:
        """Return how long the node has been answering status requests, or 0 if it never answered."""
        return (self.until_ns - self.answers[0].at_ns) / 1e9 if self.answers else 0.0

    def last_offset(self) -> int | None:
        """Return the last offset that the node reported before the window, if any."""
        earlier = (sample for sample in reversed(self.observed.samples) if sample.at_ns < self.from_ns)
        return next(
            (sample.offset for sample in earlier if sample.node in self.nodes and sample.offset), None
        )

    def exits(self, since_ns: int) -> list[UnexpectedExit]:
        """Return the exits of the nodes' servers from this time on."""
        return [end for end in self.observed.exits if end.node in self.nodes and end.at_ns >= since_ns]

    def went_elsewhere(self, write: Operation) -> bool:
        """Return whether a write went to a node outside `nodes`. If its node is unknown, guess from its time."""
        if not self.nodes:
            return False
        return write.node not in self.nodes if write.node else write.call_ns > self.replaced_ns

    def end_ns(self, write: Operation) -> int:
        """Return when a write returned, or the end of the window if that is earlier."""
        return min(write.return_ns or self.until_ns, self.until_ns)

    def ended(self) -> Iterator[Operation]:
        """Yield the writes that were invoked and returned within the window, with any outcome."""
        for write in self.observed.writes:
            return_ns = write.return_ns
            if return_ns is not None and self.from_ns <= write.call_ns <= return_ns <= self.until_ns:
                yield write

    def acknowledged(self, *, elsewhere: bool = False) -> list[Operation]:
        """Return the writes that `nodes` acknowledged in the window, or with `elsewhere`, that other nodes did."""
        return [
            op for op in self.ended() if op.outcome is Outcome.OK and self.went_elsewhere(op) is elsewhere
        ]

    def seconds(self, at_ns: int) -> float:
        """Return how far into the window a time is."""
        return round(max(0, at_ns - self.from_ns) / 1e9, 3)

    def fact(self, text: str, *, met: bool, applies: bool = True) -> PreconditionResult:
        """Return a result for the condition."""
        return PreconditionResult(that=self.condition.kind, met=met, text=text, applies=applies)

    def impossible(self, text: str) -> PreconditionResult:
        """Return the result for an event that the backend or the server cannot produce."""
        return PreconditionResult(that=self.condition.kind, met=False, text=text, possible=False)

    def counted(self, text: str, count: int) -> PreconditionResult:
        """Return a result that is met if `count` is at least the condition's `count`."""
        met = count >= self.condition.count
        return self.fact(
            text if met or not count else f"{text}, but the step needs {self.condition.count}", met=met
        )


def has_caught_up(window: Window) -> bool:
    """Return whether the window's only node has everything that the primary had at the start of the window."""
    # An erased node may have its data back before it may vote. Another fault could then leave too few voters.
    was_erased = any(
        at_ns <= window.until_ns for at_ns in erasures(window.observed.injections, window.nodes[0])
    )
    reports_offsets = window.last_offset() is not None
    return any(
        sample.role is not Role.UNKNOWN
        and not _is_stale_primary(sample, window)
        and not (was_erased and sample.counts is False)
        and (sample.offset is not None or not reports_offsets)
        and (sample.lag_s or 0) <= window.seconds(sample.at_ns)
        for sample in window.answers
    )


def _is_stale_primary(sample: StatusSample, window: Window) -> bool:
    """Return whether a node still claims a role that another node has taken over. It then reports no lag."""
    if sample.role is not Role.PRIMARY:
        return False
    rivals = (other for other in window.samples if other.role is Role.PRIMARY and other.node != sample.node)
    return any(rival.at_ns >= sample.at_ns and rival.epoch >= sample.epoch for rival in rivals)


def label(injection: Injection) -> str:
    """Return how messages refer to an injection."""
    if injection.has_effect(Effect.SWITCHED_OVER):
        return f"the switchover to {', '.join(injection.targets)}"
    where = f" on {', '.join(injection.intended_targets)}" if injection.intended_targets else ""
    return f"{injection.phrase}{where}"
