"""Reads from the log of a scenario's steps which rounds were effective, and in which round a violation began.

A round is *effective* if it ran to its end, each of its injections took effect, and each of its conditions was
met. An *operation* is an injection without effects, such as a backup, that runs in parallel with other steps. It
need not succeed, because their faults may make it fail. If it ends before a fault begins, the round has not tested
its choice `moment`, and is reported without it.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from harness.api.injection import Injection
from harness.api.steps import Inject, Parallel, Round, Step, numbered, walk
from harness.history.history import History
from harness.record.result import ROUNDS, PreconditionResult, RootCause, RoundResult, RunResult, ranges
from harness.record.step_log import StepOutcome, StepState
from harness.scenario.scenario import Scenario
from harness.text import plural
from harness.verdict import Verdict


def results_of(
    scenario: Scenario, outcomes: Sequence[StepOutcome], injections: Sequence[Injection]
) -> tuple[RoundResult, ...]:
    """Return the result of each round that began."""
    by_id = {injection.id: injection for injection in injections}
    by_round = defaultdict(list)
    for outcome in outcomes:
        by_round[outcome.number.partition(".")[0]].append(outcome)
    results = []
    rounds = ((number, step) for number, step in numbered(scenario.steps) if isinstance(step, Round))
    for position, (number, step) in enumerate(rounds, 1):
        round_outcomes = by_round[number]
        if all(outcome.state is StepState.SKIPPED for outcome in round_outcomes):
            continue
        steps = dict(walk(step.steps, number))
        has_ended = round_outcomes[-1].number == number
        operations = _operations_of(round_outcomes, steps, by_id)
        required = (outcome for outcome in round_outcomes if outcome.number not in operations)
        is_effective = has_ended and all(
            _has_succeeded(outcome, steps.get(outcome.number), by_id) for outcome in required
        )
        choices = dict(step.choices)
        if scenario.level:
            choices["thresholds"] = scenario.level.value
        if not all(_meets_fault(operation, injections) for operation in operations.values()):
            choices.pop("moment", None)
        results.append(
            RoundResult(
                number=position,
                choices=choices,
                from_ns=min(outcome.from_ns for outcome in round_outcomes),
                until_ns=round_outcomes[-1].until_ns,
                effective=is_effective,
            )
        )
    return tuple(results)


def precondition_of(rounds: Sequence[RoundResult]) -> PreconditionResult:
    """Return the precondition of a scenario with rounds: at least one of them must have been effective."""
    count = sum(round_.effective for round_ in rounds)
    text = f"{count} of {plural(len(rounds), 'round')} took effect"
    return PreconditionResult(that=ROUNDS, met=count > 0, text=text)


def with_rounds(result: RunResult, rounds: Sequence[RoundResult], history: History) -> RunResult:
    """Return the result with its rounds, and with the round of each violation."""
    by_id = {injection.id: injection for injection in result.injections}

    def with_round(cause: RootCause) -> RootCause:
        if cause.verdict is not Verdict.FAILED:
            return cause
        for at_ns in _evidence_times(cause, by_id, history):
            for round_ in reversed(rounds):  # a round ends at the instant at which the next one begins
                if round_.from_ns <= at_ns <= round_.until_ns:
                    return replace(cause, round=round_.number)
        return cause

    return replace(result, rounds=tuple(rounds), causes=tuple(map(with_round, result.causes)))


def _operations_of(
    outcomes: Sequence[StepOutcome], steps: Mapping[str, Step], by_id: Mapping[int, Injection]
) -> dict[str, Injection]:
    """Return the operations of a round by the numbers of their steps."""
    parallel = tuple(f"{number}." for number, step in steps.items() if isinstance(step, Parallel))
    operations = {}
    for outcome in outcomes:
        if outcome.number.startswith(parallel) and isinstance(steps[outcome.number], Inject):
            for injection in filter(None, map(by_id.get, outcome.injections)):
                if injection.effects == ():
                    operations[outcome.number] = injection
    return operations


def _meets_fault(operation: Injection, injections: Sequence[Injection]) -> bool:
    faults = (fault for fault in injections if fault.effects and fault.injection_proven)
    return any(operation.from_ns <= fault.from_ns <= (operation.injected_ns or 0) for fault in faults)


def _has_succeeded(outcome: StepOutcome, step: object, by_id: Mapping[int, Injection]) -> bool:
    if outcome.state is not StepState.DONE or not isinstance(step, Inject):
        return outcome.state is StepState.DONE
    injection = by_id.get(outcome.injections[0])
    if injection is None or not injection.injection_proven:
        return False
    return not step.options.get("tear") or any(evidence.torn_writes for evidence in injection.healed)


def _evidence_times(cause: RootCause, by_id: Mapping[int, Injection], history: History) -> Iterator[int]:
    """Yield the times that show where a violation began, the most reliable first.

    The first ones lie outside all rounds if only the final reads have shown the violation. The suspected faults
    precede the operations, because a write may be many rounds older than its loss.
    """
    moments_ns = [line.at_ns for line in cause.lines if line.decisive] + [cause.lost_ns]
    yield from sorted(at_ns for at_ns in moments_ns if at_ns is not None)
    yield from (by_id[id_].from_ns for id_ in cause.injections if id_ in by_id)
    operations = history.with_ids([ids[0] for ids in ranges(cause.operations)])
    yield from sorted(operation.return_ns or operation.call_ns for operation in operations)
    yield from (line.at_ns for line in reversed(cause.lines) if line.at_ns is not None)
