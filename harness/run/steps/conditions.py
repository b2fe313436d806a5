"""Evaluates a condition, such as "the primary acknowledged a write", on what a run has observed so far.

A condition never demands more than a correct system must do. For example, if a server may block writes, the
condition requires only that clients kept sending them. Each is evaluated on a `Window`, which consists of a
period and of nodes. `harness.api.conditions` defines both, and the meaning of each kind. If a result is not `met`
and `applies` is false, the system could not have met the condition, and the scenario is not applicable.

If `possible` is false, the backend or the server cannot produce the event, and only that event is not tested.

`write_conditions` and `effect_conditions` evaluate two families of conditions. Those that describe a moment
are in `harness.run.steps.waiting`, because they need to query the nodes.
"""

from collections.abc import Callable, Mapping
from dataclasses import replace

from harness.api.conditions import AFTER_HEAL, ALL, COUNTED_WORK, Condition, ConditionKind
from harness.api.injection import Effect, Injection
from harness.api.progress import StatusSample
from harness.api.system import Role
from harness.history.operation import Outcome
from harness.record.result import PreconditionResult
from harness.run.steps import effect_conditions, write_conditions
from harness.run.steps.window import Observed, Window, has_caught_up, label
from harness.text import plural

SILENT_START_S = 15.0
"""The longest startup time assumed for a server that never answers, which may happen while its peers are down."""

CONNECT_S = 0.6
"""A replica with a blank disk is assumed to start copying data this many seconds after it first responds."""

_JOINING_LAG_S = 2.0
"""An erased replica that does not yet count for a failover is incomplete if it lags by at least this much."""

_LAG_RESOLUTION_NS = 1_000_000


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
            return PreconditionResult(that=condition.kind, met=False, text=f"{label(origin)} had not ended")
        from_ns = origin.until_ns
        when = f"after {label(origin)} had ended"
    elif condition.kind is ConditionKind.CAUGHT_UP and began_ns is None and not condition.since:
        # Any node has what the primary had before the faults.
        faults = observed.injections if ALL in condition.of else subjects
        from_ns = max((fault.until_ns or fault.from_ns for fault in faults), default=0)
        when = f"after {from_ns / 1e9:.1f} s"
    elif condition.since or (subjects and began_ns is None):
        origin = named[condition.since] if condition.since else subjects[0]
        from_ns = origin.effective_ns or 0
        when = f"after {label(origin)} had taken effect"
    else:
        from_ns = began_ns or 0
        period = f"between {from_ns / 1e9:.1f} s and {now_ns / 1e9:.1f} s"
        when = period if observed.injections else "before the first fault"
    nodes = [node for injection in subjects for node in injection.intended_targets]
    if ALL in condition.of:
        nodes += observed.running_nodes
    window = Window(condition, subjects, observed, tuple(dict.fromkeys(nodes)), from_ns, now_ns, when)
    if condition.kind in AFTER_HEAL:
        window = replace(window, nodes=(), until_ns=subjects[0].healing_ns or now_ns)
    return _EVALUATORS[condition.kind](window)


def _acknowledged(window: Window) -> PreconditionResult:
    count = len(window.acknowledged())
    return window.counted(f"{window.who} acknowledged {plural(count, 'write')} {window.when}", count)


def _worked(window: Window) -> PreconditionResult:
    kind = COUNTED_WORK[window.condition.kind]
    nodes = window.nodes or window.observed.data_nodes
    in_window = (work for work in window.observed.background_work if work.at_ns >= window.from_ns)
    count = sum(work.times for work in in_window if work.kind is kind and work.node in nodes)
    return window.counted(f"{window.who} completed {plural(count, kind)} {window.when}", count)


def _successor(window: Window) -> PreconditionResult:
    count = len(window.acknowledged(elsewhere=True))
    if not count:
        waited = f"in the {window.seconds(window.until_ns):.1f} s {window.when}"
        return window.fact(f"no successor of {window.who} acknowledged a write {waited}", met=False)
    text = f"a successor of {window.who} acknowledged {plural(count, 'write')} {window.when}"
    return window.counted(text, count)


def _replaced(window: Window) -> PreconditionResult:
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


def _explain_missing_failover(window: Window) -> str:
    """Return the end of a sentence. It names silent replicas, and suggests a longer wait if that could help."""
    roles = {sample.node: sample.role for sample in window.samples if sample.node not in window.nodes}
    silent = sorted(node for node, role in roles.items() if role is None)
    text = f", and {', '.join(silent)} did not answer" if silent else ""
    if window.observed.manual_failover or (silent and Role.REPLICA not in roles.values()):
        return text
    return f"{text}; --failover-timeout sets the wait"


def _returned(window: Window) -> PreconditionResult:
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


def _ran_long_enough(window: Window) -> PreconditionResult:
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


def _caught_up(window: Window) -> PreconditionResult:
    """Check that each node has everything that the primary had at the start of the time window."""
    if not (window.has_named_start or window.observed.has_peers):
        # A lag is known only relative to a primary, so the window begins just after one has reported its offset.
        reports_ns = [sample.at_ns for sample in window.samples if sample.role is Role.PRIMARY]
        if not reports_ns:
            return window.fact(f"no node was the primary {window.when}", met=False)
        window = replace(window, from_ns=reports_ns[0] + _LAG_RESOLUTION_NS)
    behind = [node for node in window.nodes if not has_caught_up(replace(window, nodes=(node,)))]
    # Without a primary, the samples do not show which writes a node has.
    verb, past_tense = ("rejoin", "rejoined") if window.observed.has_peers else ("catch up", "caught up")
    if behind:
        return window.fact(f"{', '.join(behind)} did not {verb} {window.when}", met=False)
    return window.fact(f"{window.who} {past_tense} {window.when}", met=bool(window.nodes))


def _restored(window: Window) -> PreconditionResult:
    """Check that each erased node reports that it has its data back, so that it counts as a copy again."""
    reports = {sample.node: sample.counts for sample in window.answers}
    if window.nodes and all(reports.get(node) for node in window.nodes):
        return window.fact(f"{window.who} restored its data {window.when}", met=True)
    never_reported = all(sample.counts is None for sample in window.observed.samples)
    if never_reported and window.up_s() >= window.condition.seconds:
        return window.impossible(
            "the replacement of nodes was not tested, because the adapter's `status` does not report in `counts` "
            "when an erased node has its data back"
        )
    return window.fact(f"{window.who} did not restore its data {window.when}", met=False)


def _rebuilding(window: Window) -> PreconditionResult:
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


def _just_voted(window: Window) -> PreconditionResult:
    """Check that a fault took effect after the votes for a new primary, but before its first write."""
    count = len(window.acknowledged())
    text = f"the new primary had acknowledged {plural(count, 'write')} before {label(window.injection)}"
    return window.fact(text, met=not count, applies=not count)


def _longer_log(window: Window) -> PreconditionResult:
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


def _kept_waiting(window: Window) -> PreconditionResult:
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


_EVALUATORS: Mapping[ConditionKind, Callable[[Window], PreconditionResult]] = {
    ConditionKind.ACKNOWLEDGED: _acknowledged,
    ConditionKind.TRIED: write_conditions.tried,
    ConditionKind.STORED_ALONE: write_conditions.stored_alone,
    **dict.fromkeys(COUNTED_WORK, _worked),
    ConditionKind.SUCCESSOR: _successor,
    ConditionKind.REPLACED: _replaced,
    ConditionKind.REPLACED_IF_SAFE: _replaced,
    ConditionKind.RETURNED: _returned,
    ConditionKind.RAN: _ran_long_enough,
    ConditionKind.CAUGHT_UP: _caught_up,
    ConditionKind.RESTORED: _restored,
    ConditionKind.REBUILDING: _rebuilding,
    ConditionKind.TOOK_EFFECT: effect_conditions.took_effect,
    ConditionKind.NEEDED_ROOM: effect_conditions.needed_room,
    ConditionKind.INTERRUPTED: effect_conditions.interrupted,
    ConditionKind.OUT_OF_ROOM: effect_conditions.ran_out_of_room,
    ConditionKind.STORED_AGAIN: effect_conditions.stored_again,
    ConditionKind.TORN: effect_conditions.torn,
    ConditionKind.SHORTENED: effect_conditions.shortened,
    ConditionKind.JUST_VOTED: _just_voted,
    ConditionKind.LONGER_LOG: _longer_log,
    ConditionKind.KEPT_WAITING: _kept_waiting,
}
