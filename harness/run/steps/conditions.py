"""Evaluates a condition, such as "the primary acknowledged a write", on what a run has observed so far.

A condition never demands more than a correct system must do. For example, if a server may block writes, the
condition requires only that clients kept sending them. Each is evaluated on a `_Window`, which consists of a
period and of nodes. `harness.api.conditions` defines both, and the meaning of each kind. If a result is not `met`
and `applies` is false, the system could not have met the condition, and the scenario is not applicable.

The conditions that describe a moment are in `harness.run.steps.waiting`, because they need to query the nodes.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from statistics import median

from msgspec import Struct

from harness.api.conditions import AFTER_HEAL, ALL, COUNTED_WORK, Condition, ConditionKind
from harness.api.injection import Effect, Injection
from harness.api.progress import StatusSample
from harness.api.runbook import erasures
from harness.api.system import Role
from harness.history.history import Operation, Outcome
from harness.record.result import PreconditionResult
from harness.run.monitors.background_work import WorkDone
from harness.text import plural

BLOCKED_LATENCIES = 5
"""Writes count as blocked only after clients have waited this many times the usual write latency."""

STEPPED_DOWN_SAMPLES = 2
"""A primary counts as having stepped down once this many consecutive status samples show another role."""

SILENT_START_S = 15.0
"""The longest startup time assumed for a server that never answers, which may happen while its peers are down."""

CONNECT_S = 0.6
"""A replica with a blank disk is assumed to start copying data this many seconds after it first responds."""

_JOINING_LAG_S = 2.0
"""An erased replica that does not yet count for a failover is incomplete if it lags by at least this much."""

_LAG_RESOLUTION_NS = 1_000_000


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


def evaluate(
    condition: Condition,
    named: Mapping[str, Injection],
    observed: Observed,
    began_ns: int | None,
    now_ns: int,
) -> PreconditionResult:
    """Evaluate a condition that is not one of the `EVENTS`.

    `named` has the injections to which it refers, all of which have been injected. `began_ns` is the time at which
    the step began to wait, or None for a check.
    """
    subjects = tuple(named[name] for name in condition.of if name != ALL)
    if condition.after:
        origin = named[condition.after]
        if origin.until_ns is None:
            return PreconditionResult(that=condition.kind, met=False, text=f"{_label(origin)} had not ended")
        from_ns = origin.until_ns
        when = f"after {_label(origin)} had ended"
    elif condition.kind is ConditionKind.CAUGHT_UP and began_ns is None and not condition.since:
        # Any node has what the primary had before the faults.
        faults = observed.injections if ALL in condition.of else subjects
        from_ns = max((fault.until_ns or fault.from_ns for fault in faults), default=0)
        when = f"after {from_ns / 1e9:.1f} s"
    elif condition.since or (subjects and began_ns is None):
        origin = named[condition.since] if condition.since else subjects[0]
        from_ns = origin.effective_ns or 0
        when = f"after {_label(origin)} had taken effect"
    else:
        from_ns = began_ns or 0
        period = f"between {from_ns / 1e9:.1f} s and {now_ns / 1e9:.1f} s"
        when = period if observed.injections else "before the first fault"
    nodes = [node for injection in subjects for node in injection.intended_targets]
    if ALL in condition.of:
        nodes += observed.running_nodes
    window = _Window(condition, subjects, observed, tuple(dict.fromkeys(nodes)), from_ns, now_ns, when)
    if condition.kind in AFTER_HEAL:
        window = replace(window, nodes=(), until_ns=subjects[0].healing_ns or now_ns)
    return _EVALUATORS[condition.kind](window)


@dataclass(frozen=True)
class _Window:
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
        """The injection that one of the conditions `AFTER_HEAL` describes."""
        return self.subjects[0]

    @property
    def has_named_start(self) -> bool:
        return bool(self.condition.since or self.condition.after)

    @property
    def who(self) -> str:
        return ", ".join(self.nodes) or "the system"

    @cached_property
    def samples(self) -> list[StatusSample]:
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

    def went_elsewhere(self, write: Operation) -> bool:
        """Return whether a write went to a node outside `nodes`. If its node is unknown, guess from its time."""
        if not self.nodes:
            return False
        return write.node not in self.nodes if write.node else write.call_ns > self.replaced_ns

    def end_ns(self, write: Operation) -> int:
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
        return round(max(0, at_ns - self.from_ns) / 1e9, 3)

    def fact(self, text: str, *, met: bool, applies: bool = True) -> PreconditionResult:
        return PreconditionResult(that=self.condition.kind, met=met, text=text, applies=applies)

    def counted(self, text: str, count: int) -> PreconditionResult:
        """Return a result that is met if `count` is at least the condition's `count`."""
        met = count >= self.condition.count
        return self.fact(
            text if met or not count else f"{text}, but the step needs {self.condition.count}", met=met
        )


def _acknowledged(window: _Window) -> PreconditionResult:
    count = len(window.acknowledged())
    return window.counted(f"{window.who} acknowledged {plural(count, 'write')} {window.when}", count)


def _worked(window: _Window) -> PreconditionResult:
    kind = COUNTED_WORK[window.condition.kind]
    nodes = window.nodes or window.observed.data_nodes
    in_window = (work for work in window.observed.background_work if work.at_ns >= window.from_ns)
    count = sum(work.times for work in in_window if work.kind is kind and work.node in nodes)
    return window.counted(f"{window.who} completed {plural(count, kind)} {window.when}", count)


def _successor(window: _Window) -> PreconditionResult:
    count = len(window.acknowledged(elsewhere=True))
    if not count:
        waited = f"in the {window.seconds(window.until_ns):.1f} s {window.when}"
        return window.fact(f"no successor of {window.who} acknowledged a write {waited}", met=False)
    text = f"a successor of {window.who} acknowledged {plural(count, 'write')} {window.when}"
    return window.counted(text, count)


def _replaced(window: _Window) -> PreconditionResult:
    """Check that another node has become the primary, in a later epoch than the old primary ever had.

    With `replaced-if-safe`, the system may be correct to wait for the old primary, because the replicas were down
    and may lack writes. Without a failover, the scenario is then not applicable.
    """
    earlier = (sample for sample in window.observed.samples if sample.at_ns <= window.until_ns)
    last_epoch = max((sample.epoch for sample in earlier if sample.node in window.nodes), default=0)
    primaries = (sample for sample in window.samples if sample.role is Role.PRIMARY)
    if successor := next((sample for sample in primaries if sample.epoch > last_epoch), None):
        after_s = window.seconds(successor.at_ns)
        return window.fact(f"{successor.node} replaced {window.who} {after_s:.1f} s {window.when}", met=True)
    if window.condition.kind is ConditionKind.REPLACED_IF_SAFE:
        count = len(window.acknowledged())
        writes = (
            f"{plural(count, 'write')} that only its own disk has"
            if count
            else "no write without its replicas"
        )
        text = f"the primary acknowledged {writes}, and no replica replaced it"
        return window.fact(text, met=False, applies=False)
    waited = f"in the {window.seconds(window.until_ns):.0f} s {window.when}"
    return window.fact(f"no failover happened {waited}{_explain_missing_failover(window)}", met=False)


def _explain_missing_failover(window: _Window) -> str:
    """Return the end of a sentence. It names silent replicas, and suggests a longer wait if that could help."""
    roles = {sample.node: sample.role for sample in window.samples if sample.node not in window.nodes}
    silent = sorted(node for node, role in roles.items() if role is None)
    text = f", and {', '.join(silent)} did not answer" if silent else ""
    if window.observed.manual_failover or (silent and Role.REPLICA not in roles.values()):
        return text
    return f"{text}; --failover-timeout sets the wait"


def _tried(window: _Window) -> PreconditionResult:
    """Check that clients kept sending writes to the nodes for long enough to show that the writes block.

    The condition is also met if the nodes acknowledged `count` writes, or if the primary stepped down.
    """
    writes = [
        write
        for write in window.observed.writes
        if write.call_ns <= window.until_ns
        and window.end_ns(write) > window.from_ns
        and (write.forwarded_by in window.nodes or not window.went_elsewhere(write))
    ]
    start_ns = window.from_ns
    if window.observed.has_peers:
        # A write from before the window may have reached the other nodes, so its acknowledgement proves no
        # lack of copies. Later writes can be queued behind it, so the period starts after that acknowledgement.
        earlier = [write for write in writes if write.call_ns < start_ns and write.outcome is Outcome.OK]
        start_ns = max(map(window.end_ns, earlier), default=start_ns)
        writes = [write for write in writes if window.end_ns(write) > start_ns]
    if not writes:
        return window.fact(f"no client wrote to {window.who} {window.when}", met=False)
    first_ns = max(start_ns, min(write.call_ns for write in writes))
    waited_s = (max(map(window.end_ns, writes)) - first_ns) / 1e9
    # A window before the first fault is a warm-up, in which the usual latency is still changing.
    blocked_s = BLOCKED_LATENCIES * _usual_latency_s(window) if window.observed.injections else 0
    met = waited_s >= max(window.condition.seconds, blocked_s)
    gave_up_s = None
    stepped_down_s = _stepped_down_s(window)
    outcome = "acknowledged none"
    if acknowledged := window.acknowledged():
        gave_up_s = window.seconds(min(map(window.end_ns, acknowledged)))
        outcome = f"acknowledged {len(acknowledged):,}, the first after {gave_up_s:.2f} s"
    if stepped_down_s is not None:
        outcome += f", and stepped down after {stepped_down_s:.1f} s"
    tried = f"clients attempted {plural(len(writes), 'write')} for {waited_s:.1f} s"
    return PreconditionResult(
        that=ConditionKind.TRIED,
        met=met or len(acknowledged) >= window.condition.count or stepped_down_s is not None,
        text=f"{tried} {window.when}; {window.who} {outcome}",
        waited_s=round(waited_s, 3),
        gave_up_s=gave_up_s,
        stepped_down_s=stepped_down_s,
    )


def _usual_latency_s(window: _Window) -> float:
    """Return the median latency of the writes that were acknowledged before the first fault."""
    calm_ns = min(fault.from_ns for fault in window.observed.injections)
    latencies = [
        write.return_ns - write.call_ns
        for write in window.observed.writes
        if write.outcome is Outcome.OK and write.return_ns is not None and write.return_ns <= calm_ns
    ]
    return median(latencies or [0]) / 1e9


def _stepped_down_s(window: _Window) -> float | None:
    """Return how many seconds into the window the primary stepped down, or None if it did not."""
    if window.observed.has_peers:
        return None
    answers = window.answers
    last_primary_ns = max((sample.at_ns for sample in answers if sample.role is Role.PRIMARY), default=-1)
    denials = [sample.at_ns for sample in answers if sample.at_ns > last_primary_ns]
    return window.seconds(denials[0]) if len(denials) >= STEPPED_DOWN_SAMPLES else None


def _returned(window: _Window) -> PreconditionResult:
    """Check that a node still has its disk, and that `count` writes to it have ended, with any outcome."""
    for injection in window.observed.injections:
        wiped = injection.has_effect(Effect.DISK_LOST) and injection.from_ns <= window.until_ns
        if wiped and set(injection.targets).intersection(window.nodes):
            return window.fact(
                f"{window.who} had lost its disk, so it could not rejoin with its data", met=False
            )
    count = sum(write.node in window.nodes or write.forwarded_by in window.nodes for write in window.ended())
    text = f"{window.who} still had its disk {window.when}, and clients sent it {plural(count, 'write')}"
    return window.counted(text, count)


def _ran_long_enough(window: _Window) -> PreconditionResult:
    """Check that a server ran for `seconds` since its first response, or until `count` writes succeeded."""
    wanted_s = window.condition.seconds
    took_s = window.seconds(window.until_ns)
    if not window.answers:
        text = f"{window.who} ran for {took_s:.1f} s {window.when}, and never answered"
        start_s = min(SILENT_START_S, 2 * window.observed.first_start_s or SILENT_START_S)
        return window.fact(text, met=took_s >= wanted_s + max(start_s, wanted_s))
    count = len(window.acknowledged()) + len(window.acknowledged(elsewhere=True))
    met = window.up_s() >= wanted_s or count >= window.condition.count
    return window.fact(f"{window.who} was responsive for {window.up_s():.1f} s {window.when}", met=met)


def _caught_up(window: _Window) -> PreconditionResult:
    """Check that each node has everything that the primary had at the start of the time window."""
    if not (window.has_named_start or window.observed.has_peers):
        # A lag is known only relative to a primary, so the window begins just after one has reported its offset.
        reports_ns = [sample.at_ns for sample in window.samples if sample.role is Role.PRIMARY]
        if not reports_ns:
            return window.fact(f"no node was the primary {window.when}", met=False)
        window = replace(window, from_ns=reports_ns[0] + _LAG_RESOLUTION_NS)
    behind = [node for node in window.nodes if not _has_caught_up(replace(window, nodes=(node,)))]
    # Without a primary, the samples do not show which writes a node has.
    verb, past_tense = ("rejoin", "rejoined") if window.observed.has_peers else ("catch up", "caught up")
    if behind:
        return window.fact(f"{', '.join(behind)} did not {verb} {window.when}", met=False)
    return window.fact(f"{window.who} {past_tense} {window.when}", met=bool(window.nodes))


def _has_caught_up(window: _Window) -> bool:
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


def _is_stale_primary(sample: StatusSample, window: _Window) -> bool:
    """Return whether a node still claims a role that another node has taken over. It then reports no lag."""
    if sample.role is not Role.PRIMARY:
        return False
    rivals = (other for other in window.samples if other.role is Role.PRIMARY and other.node != sample.node)
    return any(rival.at_ns >= sample.at_ns and rival.epoch >= sample.epoch for rival in rivals)


def _rebuilding(window: _Window) -> PreconditionResult:
    """Check that a node is still copying data. A node that does not respond is assumed to be copying."""
    goal = window.last_offset()
    took_s = window.seconds(window.until_ns)
    if goal and any(_is_rebuilt(sample, goal) for sample in window.answers):
        return window.fact(f"{window.who} had its data back too soon", met=False)
    if window.answers and window.answers[-1].needs_operator:
        return window.fact(f"{window.who} had not joined the cluster or begun to copy data", met=False)
    state = (
        "had not yet recovered all its data" if goal and window.answers else "had not reported a full copy"
    )
    text = f"{took_s:.1f} s {window.when}, {window.who} {state}"
    return window.fact(text, met=window.up_s() >= CONNECT_S or took_s >= window.condition.seconds)


def _is_rebuilt(sample: StatusSample, former_offset: int) -> bool:
    # A node that starts from a dump is beyond its former offset at once, but must still fetch the later writes.
    is_joining = sample.counts is False and (sample.lag_s or 0) >= _JOINING_LAG_S
    return (sample.offset or 0) >= former_offset and not is_joining


def _took_effect(window: _Window) -> PreconditionResult:
    """Check that the evidence shows an effect on at least `count` targets."""
    injection = window.injection
    affected = injection.targets if injection.injection_proven else ()
    missed = ", ".join(node for node in injection.intended_targets if node not in affected)
    if missed and len(affected) < window.condition.count:
        text = f"nothing shows that the {injection.fault} affected the server on {missed}"
        return window.fact(text, met=False)
    servers = "servers" if len(affected) > 1 else "server"
    text = f"the {injection.fault} affected the {servers} on {', '.join(affected)}"
    return window.counted(text, len(affected))


def _needed_room(window: _Window) -> PreconditionResult:
    """Check that a server needed more space while its disk was full.

    If it acknowledged `count` writes and the full disk had no effect, the scenario is not applicable.
    """
    nodes = ", ".join(window.injection.intended_targets)
    count = len(window.acknowledged())
    if window.injection.idle and count >= window.condition.count:
        text = f"{nodes} acknowledged {plural(count, 'write')} on its full disk, and needed no new space"
        text += "; a larger `key_bytes` in the adapter makes each write need more"
        return window.fact(text, met=False, applies=False)
    if window.injection.injection_proven:
        return window.fact(
            f"{', '.join(window.injection.targets)} needed more space on its full disk", met=True
        )
    return _took_effect(window)


def _just_voted(window: _Window) -> PreconditionResult:
    """Check that a fault took effect after the votes for a new primary, but before its first write."""
    count = len(window.acknowledged())
    text = f"the new primary had acknowledged {plural(count, 'write')} before {_label(window.injection)}"
    return window.fact(text, met=not count, applies=not count)


def _longer_log(window: _Window) -> PreconditionResult:
    """Check that an isolated primary has probably logged more writes than its successor.

    Adapters report no log lengths. The estimate is the number of writes that were neither acknowledged nor refused
    in the first `seconds`, when no successor can exist yet.
    """
    until_ns = window.from_ns + window.condition.seconds * 1e9
    sent = (
        write for write in window.observed.writes if window.injection.from_ns <= write.call_ns <= until_ns
    )
    pending_count = sum(write.outcome is Outcome.INFO or window.end_ns(write) > until_ns for write in sent)
    successor_count = len(window.acknowledged())
    text = f"clients left {plural(pending_count, 'write')} pending {window.when}"
    text += f", and a successor acknowledged {successor_count}"
    if successor_count >= max(pending_count, 1):
        return window.fact(f"{text}, so the old log was not longer", met=False, applies=False)
    return window.fact(text, met=successor_count > 0)


def _kept_waiting(window: _Window) -> PreconditionResult:
    """Check that the fault delayed a write whose client had not given up by the heal.

    A client gives up after `seconds`. A write counts as delayed if it was pending for a quarter of the window.
    """
    least_ns = (window.until_ns - window.from_ns) / 4
    delayed = [
        write
        for write in window.observed.writes
        if window.end_ns(write) - max(write.call_ns, window.from_ns) > least_ns
    ]
    if not delayed:
        return window.fact(f"no write had to wait {window.when}", met=False, applies=False)
    count = sum(window.end_ns(write) - write.call_ns < window.condition.seconds * 1e9 for write in delayed)
    return window.counted(
        f"clients waited for {plural(count, 'write')} without timing out {window.when}", count
    )


def _label(injection: Injection) -> str:
    if injection.has_effect(Effect.SWITCHED_OVER):
        return f"the switchover to {', '.join(injection.targets)}"
    return f"the {injection.fault} of {', '.join(injection.intended_targets)}".removesuffix(" of ")


_EVALUATORS: Mapping[ConditionKind, Callable[[_Window], PreconditionResult]] = {
    ConditionKind.ACKNOWLEDGED: _acknowledged,
    ConditionKind.TRIED: _tried,
    **dict.fromkeys(COUNTED_WORK, _worked),
    ConditionKind.SUCCESSOR: _successor,
    ConditionKind.REPLACED: _replaced,
    ConditionKind.REPLACED_IF_SAFE: _replaced,
    ConditionKind.RETURNED: _returned,
    ConditionKind.RAN: _ran_long_enough,
    ConditionKind.CAUGHT_UP: _caught_up,
    ConditionKind.REBUILDING: _rebuilding,
    ConditionKind.TOOK_EFFECT: _took_effect,
    ConditionKind.NEEDED_ROOM: _needed_room,
    ConditionKind.JUST_VOTED: _just_voted,
    ConditionKind.LONGER_LOG: _longer_log,
    ConditionKind.KEPT_WAITING: _kept_waiting,
}
