"""Checks that a run tested something, so that a run in which nothing happened cannot pass.

A run is inconclusive if no client write was acknowledged, or if one of the scenario's preconditions was not met.
It is also inconclusive unless there is evidence that each fault took effect and was healed. However, an optional
or fuzzer-generated fault is allowed to be idle (to have no effect) if another fault in the run took effect.
A generated switchover may also remain unfinished if another fault was active at the same time.
A violation that a checker finds makes the run fail regardless of these conditions.

An `Injection` is the record of one fault. Its *evidence* consists of observations, each of which confirms an
effect (`shown`), rules one out (`idle`), or does neither. This module uses these properties of an injection:

- It is *proved* if the evidence confirms both that the fault took effect and that it was healed.
- It is *late* if the fault was injected only after the clients had stopped.
- `spared` lists the targets on which the fault had no effect.
- `compared` is set only for a promotion that Acked itself forced, which is not one of the planned faults.
- `repeats` is set for each repetition of a step, so only injections without it count as planned faults.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence

from msgspec.structs import replace

from harness.api.capabilities import SETUP, STARTING, CrashPoint, Point
from harness.api.checker import CheckResult, Finding, Uncertainty, inconclusive_finding, result_of
from harness.api.injection import RUN_ENDED, Effect, Evidence, Injection
from harness.api.machine import describe_unexpected_exits
from harness.api.run_state import RunState
from harness.api.runbook import SWITCHOVER
from harness.api.steps import Check, Inject, Sleep, Step, Steps, injection_ids, is_precondition, walk
from harness.api.system import OPERATOR_WAITS
from harness.record.result import FaultTally, PreconditionResult
from harness.record.run_directory import STEPS_FILE
from harness.record.step_log import WHOLE, StepOutcome, StepState
from harness.text import plural

NAME = "preconditions"

NOT_MET = "a precondition was not met"
"""The title of the finding about a wait or a check begins with this text."""


def check_preconditions(
    state: RunState | None,
    injections: Sequence[Injection],
    *,
    acknowledged: int,
    planned: int,
    optional: Collection[int] = (),
    preconditions: Sequence[PreconditionResult] = (),
    generated: bool = False,
    recovery_expected: bool = True,
    killed: bool = False,
) -> CheckResult:
    """Return `passed` if the run tested something, and otherwise `inconclusive` with the reasons.

    `acknowledged` is the number of acknowledged client writes, and `planned` the number of planned faults.
    `optional` contains the ids of the optional faults. `state` is None if the harness was killed during the run.
    `killed` is True if it was killed at any time before it saved a verdict.
    """
    findings = (
        *_state_findings(state, acknowledged, killed=killed),
        *_plan_findings(state, injections, planned, optional, generated=generated),
        *(
            inconclusive_finding(f"{NOT_MET}: {precondition.text}", uncertainty=Uncertainty.UNTESTED)
            for precondition in preconditions
            if precondition.applies and not precondition.met
        ),
        *_without_effect(state, injections, may_be_idle=generated or bool(optional)),
        *_recovery_findings(state, expected=recovery_expected),
    )
    faults = [injection for injection in injections if not injection.compared]
    healed = sum(map(_is_proved, faults))
    idle = sum(injection.idle for injection in faults)
    passed_summary = (
        f"{plural(acknowledged, 'client write')} acknowledged, {plural(healed, 'fault')} took effect"
    )
    if idle:
        passed_summary += f", {idle} had no effect"
    summary = findings[0].title if findings else passed_summary
    if len(findings) > 1:
        summary += f", and {len(findings) - 1} more"
    counts = {"injections": len(injections), "proved": healed, "idle": idle}
    return result_of(NAME, summary, findings, statistics={"acknowledged_by_clients": acknowledged, **counts})


def of_steps(steps: Steps, outcomes: Sequence[StepOutcome]) -> Iterator[PreconditionResult]:
    """Yield the results of the waits and checks without which the run cannot pass, in time order.

    Unless a wait has stopped the scenario, a last result says if the steps were not executed to their end.
    """
    required = {number: step for number, step in walk(steps) if is_precondition(step)}
    evaluated = [outcome for outcome in outcomes if outcome.number in required]
    met = {required[outcome.number] for outcome in evaluated if outcome.state is StepState.DONE}
    for outcome in evaluated:
        step = required[outcome.number]
        result = outcome.result
        is_met_elsewhere = _needs_one_round(step) and step in met
        if result and outcome.state is StepState.STOPPED:
            yield replace(result, text=f"{result.text}, so the scenario stopped at step {outcome.number}")
        elif result and (result.met or not is_met_elsewhere):
            yield result
    if steps and not _has_stopped(evaluated) and (why := _why_incomplete(steps, outcomes)):
        yield PreconditionResult(that="steps", met=False, text=why)


def _why_incomplete(steps: Steps, outcomes: Sequence[StepOutcome]) -> str | None:
    """Return why the log does not show that all necessary steps were executed, or None if it does."""
    if not outcomes or outcomes[-1].number != WHOLE:
        return f"{STEPS_FILE} does not show how the steps ended"
    unfinished = {outcome.number for outcome in outcomes if outcome.state is StepState.UNFINISHED}
    # A workload may run out of operations during a final sleep, as it may before the time limit.
    in_final_sleep = isinstance(steps[-1], Sleep) and str(len(steps)) in unfinished
    if WHOLE in unfinished and not in_final_sleep:
        return "the clients stopped before the steps had ended"
    required = {number: step for number, step in walk(steps) if is_precondition(step)}
    ended = {outcome.number for outcome in outcomes if outcome.state is not StepState.UNFINISHED}
    evaluated = {required.get(outcome.number) for outcome in outcomes if outcome.result}
    for number, step in required.items():
        if number not in ended:
            return f"the run ended before step {number} had ended"
        if _needs_one_round(step) and step not in evaluated:
            return f"step {number} was skipped in every round"
    return None


def _needs_one_round(step: Step) -> bool:
    return isinstance(step, Check) and step.any_round


def optional_injections(steps: Steps, outcomes: Sequence[StepOutcome]) -> set[int]:
    """Return the ids of the injections that may have no effect: optional ones, and those that a wait prevented."""
    begun = {outcome.number for outcome in outcomes if outcome.injections}
    skipped = {outcome.number for outcome in outcomes if outcome.state is StepState.SKIPPED}
    ids = injection_ids(steps)
    prevented = (set(ids) if _has_stopped(outcomes) else skipped) - begun
    injections = ((number, step) for number, step in walk(steps) if isinstance(step, Inject))
    return {ids[number] for number, step in injections if step.optional or number in prevented}


def _has_stopped(outcomes: Sequence[StepOutcome]) -> bool:
    return any(outcome.state is StepState.STOPPED for outcome in outcomes)


def count_moments(points: Iterable[CrashPoint]) -> tuple[int, int]:
    """Return how many moments of the points were tested, and how many they have."""
    tested = [moment.at in point.tested for point in points for moment in point.moments]
    return sum(tested), len(tested)


def of_crash_points(points: Sequence[CrashPoint]) -> PreconditionResult:
    """Return whether a search has cut the power at a crash point of a server that had finished starting.

    A crash point is a file operation of a server (see `harness.run.crash_points`). Its role is `SETUP` or
    `STARTING` if the server had not yet reported a status since its first or a later start.
    """
    after_setup = [point for point in points if point.role != SETUP]
    met = any(point.tested and point.role != STARTING for point in after_setup)
    tested, recurring = count_moments(point for point in after_setup if point.recurs)
    share = f"{tested} of the {recurring} recurring moments"
    if tested < recurring:
        share = f"only {share}"
    text = f"the power was cut at {share} just before or after a file operation"
    tested, others = count_moments(point for point in after_setup if not point.recurs)
    if others:
        text += f", and at {tested} of {others} that did not recur"
    if not points:
        text = "the servers made no traceable file operation on their disks"
    elif not met:
        text += ", and never after a server had started"
    elif not any(
        point.at in (Point.CREATE, Point.RENAME, Point.DELETE) and point.role != STARTING
        for point in after_setup
    ):
        text += (
            "; no running server created, renamed or deleted a file, so snapshots were probably not tested"
        )
    return PreconditionResult(that="crash-points", met=met, text=text, applies=bool(points))


def tally(
    planned: Sequence[Inject], injections: Sequence[Injection], optional: Collection[int] = ()
) -> FaultTally:
    """Count the planned faults by outcome.

    An optional fault is left out of the `idle` list, unless it is a type of disk failure that no server ever met.
    """
    faults = [fault for fault in injections if not fault.compared and not fault.never_injected]
    # A `promote` step that found no replica safe to promote does not count as skipped.
    declined = [fault for fault in injections if fault.never_injected and OPERATOR_WAITS in str(fault.error)]
    began = Counter(fault.fault for fault in (*faults, *declined) if fault.repeats is None)
    missing = Counter(step.fault for step in planned) - began
    effective = {fault.fault for fault in faults if fault.injection_proven}
    untested = {fault.fault for fault in faults if Effect.DISK_FAILED in (fault.effects or ())} - effective
    notable = (fault for fault in faults if fault.step not in optional or fault.fault in untested)
    idle = tuple(fault.fault for fault in notable if fault.idle)
    unproved = tuple(fault.fault for fault in faults if not (fault.idle or _is_proved(fault)))
    return FaultTally(
        waited=bool(declined),
        proved=sum(map(_is_proved, faults)),
        skipped=tuple(missing.elements()),
        idle=idle,
        partial=tuple(sorted(effective.intersection((*missing, *idle)))),
        unproved=unproved,
    )


def _is_proved(injection: Injection) -> bool:
    return injection.injection_proven and injection.heal_proven


def _state_findings(state: RunState | None, acknowledged: int, *, killed: bool) -> Iterator[Finding]:
    if state is None:
        yield inconclusive_finding("the harness was killed before the run was over", label="harness-killed")
    elif killed:
        yield inconclusive_finding(
            "the harness was killed before it had checked the run", label="harness-killed"
        )
    elif state.interrupted:
        yield inconclusive_finding("the run was interrupted", uncertainty=Uncertainty.UNTESTED)
    if not acknowledged:
        yield inconclusive_finding("no client write was acknowledged", uncertainty=Uncertainty.UNTESTED)


def _plan_findings(
    state: RunState | None,
    injections: Sequence[Injection],
    planned: int,
    optional: Collection[int],
    *,
    generated: bool,
) -> Iterator[Finding]:
    """Yield a finding for each fault that is missing, failed, or lacks evidence of its effect or its heal."""
    stopped_ns = _stopped_ns(state)
    for injection in injections:
        if generated and _is_disrupted_switchover(injection, injections, stopped_ns):
            continue
        may_miss = generated or injection.step in optional
        if not (injection.idle and may_miss) and not _is_surplus_round(injection, stopped_ns):
            late = _is_late(injection, stopped_ns)
            yield from _injection_findings(injection, late=late, generated=generated, may_miss=may_miss)
        if injection.injected_ns is not None and not injection.heal_proven:
            title = f"nothing shows that {_label(injection)} was healed"
            yield inconclusive_finding(
                title,
                *_negative_evidence(injection.healed),
                label=f"not-healed/{injection.fault}",
                uncertainty=Uncertainty.TIMEOUT,
            )
    faults = [injection for injection in injections if not injection.compared]
    if (missing := planned - sum(fault.repeats is None for fault in faults)) > 0:
        yield inconclusive_finding(
            f"{missing} of {planned} faults were never injected", uncertainty=Uncertainty.UNTESTED
        )


def _without_effect(
    state: RunState | None, injections: Sequence[Injection], *, may_be_idle: bool
) -> Iterator[Finding]:
    """Yield a finding if single faults were allowed to have no effect, but none of them had one."""
    faults = [injection for injection in injections if not injection.compared]
    all_ineffective = all(fault.idle or _is_late(fault, _stopped_ns(state)) for fault in faults)
    if may_be_idle and faults and all_ineffective:
        missed = (what for injection in faults for what in _negative_evidence(injection.injected))
        yield inconclusive_finding(
            "no fault had any effect while the clients ran", *missed, uncertainty=Uncertainty.UNTESTED
        )


def _stopped_ns(state: RunState | None) -> int | None:
    return None if state is None else state.final_cut_ns or state.stopped_ns


def _is_disrupted_switchover(switch: Injection, faults: Sequence[Injection], stopped_ns: int | None) -> bool:
    """Return whether a switchover is unconfirmed, had no error, and overlapped a fault that took effect."""
    if switch.fault != SWITCHOVER or switch.injection_proven or switch.error:
        return False
    from_ns = switch.from_ns
    until_ns = switch.until_ns or 0
    others = (other for other in faults if other.injection_proven and not _is_late(other, stopped_ns))
    return any(other.from_ns <= until_ns and from_ns <= (other.until_ns or 0) for other in others)


def _is_surplus_round(injection: Injection, stopped_ns: int | None) -> bool:
    """Return whether a step in the background began a further round just as the run ended."""
    if injection.repeats is None:
        return False
    return injection.error == RUN_ENDED if injection.error else _is_late(injection, stopped_ns)


def _is_late(injection: Injection, stopped_ns: int | None) -> bool:
    return (
        stopped_ns is not None and injection.injected_ns is not None and injection.injected_ns >= stopped_ns
    )


def _recovery_findings(state: RunState | None, *, expected: bool) -> Iterator[Finding]:
    """Yield the findings about the recovery. Unless it was `expected`, a failed recovery is no finding."""
    if state is None or state.stopped_ns is None:
        return
    if len(state.primaries) > 1:
        names = " and ".join(state.primaries)
        yield inconclusive_finding(
            f"split brain: {names} remained primaries after the faults were healed", label="split-brain"
        )
    if state.recovered is False:
        if not expected:
            return
        yield inconclusive_finding(
            "the system did not recover: no write was acknowledged after the faults were healed",
            *filter(None, [state.unsettled]),
            *describe_unexpected_exits(state.unexpected_exits),
            label="no-recovery",
            uncertainty=Uncertainty.TIMEOUT,
        )
    elif state.recovered is None:
        yield inconclusive_finding(
            "the run ended before it was known whether the system recovers",
            uncertainty=Uncertainty.NO_FINAL_STATE,
        )
    if state.unsettled:
        exits = describe_unexpected_exits(state.unexpected_exits)
        first_reason, *other_reasons = state.unsettled.split("; ", 1)
        yield inconclusive_finding(
            f"the nodes did not settle: {first_reason}",
            *other_reasons,
            *exits,
            label="not-settled",
            uncertainty=Uncertainty.TIMEOUT,
        )


def _injection_findings(
    injection: Injection, *, late: bool, generated: bool, may_miss: bool
) -> Iterator[Finding]:
    """Yield the reasons why an injection did not test what it should.

    A fault that the user planned must affect all its targets while the clients run. A generated fault may be
    late. A switchover may miss some of its targets, and so may any fault if `may_miss` is true.
    """
    what = _label(injection)
    if injection.never_injected:
        yield inconclusive_finding(
            f"{what} was never injected: {injection.error}", uncertainty=Uncertainty.UNTESTED
        )
    elif injection.error is not None:
        uncertainty = Uncertainty.TIMEOUT if injection.injection_proven else Uncertainty.UNTESTED
        label = f"fault-error/{injection.fault}" if injection.injection_proven else ""
        yield inconclusive_finding(
            f"{what} went wrong", injection.error, label=label, uncertainty=uncertainty
        )
    if injection.injected_ns is None:
        if injection.error is None:
            yield inconclusive_finding(f"{what} was never injected", uncertainty=Uncertainty.UNTESTED)
    elif not injection.injection_proven or (
        injection.spared and not (may_miss or injection.has_effect(Effect.SWITCHED_OVER))
    ):
        yield inconclusive_finding(
            f"nothing shows that {what} took effect",
            *_negative_evidence(injection.injected),
            uncertainty=Uncertainty.UNTESTED,
        )
    elif late and not generated and not injection.compared:
        yield inconclusive_finding(
            f"{what} was injected only after the clients had stopped", uncertainty=Uncertainty.UNTESTED
        )


def _label(injection: Injection) -> str:
    nodes = ", ".join(injection.intended_targets)
    return f"{injection.fault} on {nodes}" if nodes else injection.fault


def _negative_evidence(evidence_items: Sequence[Evidence]) -> tuple[str, ...]:
    return tuple(evidence.what for evidence in evidence_items if not evidence.shown)
