"""Reads from the log of a scenario's steps whether its preconditions were met, and which faults are optional.

A *precondition* is a wait or a check without which the run cannot pass. A step inside a `repeat` has an outcome
for each round. It must be met in every round, unless it is a check with `any_round`.

Each `StepOutcome` in the log names its step by a *number*, which is a string. The last outcome has the number
`WHOLE`, and says how the list of steps as a whole ended. A wait *stops* the scenario if it times out and the
scenario cannot continue without it.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from harness.api.steps import Check, Inject, Sleep, Step, Steps, injection_ids, is_precondition, walk
from harness.record.result import PreconditionResult
from harness.record.run_directory import STEPS_FILE
from harness.record.step_log import WHOLE, StepOutcome, StepState, in_surplus_rounds


def preconditions_of(steps: Steps, outcomes: Sequence[StepOutcome]) -> Iterator[PreconditionResult]:
    """Yield the results of the waits and checks without which the run cannot pass, in time order.

    Unless a wait has stopped the scenario, a last result says if the steps were not executed to their end.
    """
    required_by_number = {number: step for number, step in walk(steps) if is_precondition(step)}
    required_outcomes = [outcome for outcome in outcomes if outcome.number in required_by_number]
    steps_met_once = {
        required_by_number[outcome.number] for outcome in required_outcomes if outcome.state is StepState.DONE
    }
    for outcome in required_outcomes:
        step = required_by_number[outcome.number]
        result = outcome.result
        is_met_in_another_round = _is_met_by_any_round(step) and step in steps_met_once
        if result and outcome.state is StepState.STOPPED and not result.possible:
            yield replace(result, applies=False)  # the later steps depend on the event, so nothing was tested
        elif result and outcome.state is StepState.STOPPED:
            yield replace(result, text=f"{result.text}, so the scenario stopped at step {outcome.number}")
        elif result and (result.met or not is_met_in_another_round):
            yield result
    if steps and not _has_stopped(required_outcomes) and (why := _why_incomplete(steps, outcomes)):
        yield PreconditionResult(that="steps", met=False, text=why)


def _why_incomplete(steps: Steps, outcomes: Sequence[StepOutcome]) -> str | None:
    """Return why the log does not show that all necessary steps were executed, or None if it does."""
    if not outcomes or outcomes[-1].number != WHOLE:
        return f"{STEPS_FILE} does not show how the steps ended"
    unfinished_numbers = {outcome.number for outcome in outcomes if outcome.state is StepState.UNFINISHED}
    # A workload may run out of operations during a final sleep, as it may before the time limit.
    in_final_sleep = isinstance(steps[-1], Sleep) and str(len(steps)) in unfinished_numbers
    if WHOLE in unfinished_numbers and not in_final_sleep:
        return "the clients stopped before the steps had ended"
    required_by_number = {number: step for number, step in walk(steps) if is_precondition(step)}
    ended_numbers = {outcome.number for outcome in outcomes if outcome.state is not StepState.UNFINISHED}
    evaluated_steps = {required_by_number.get(outcome.number) for outcome in outcomes if outcome.result}
    surplus_numbers = in_surplus_rounds(steps, outcomes)
    for number, step in required_by_number.items():
        if number in surplus_numbers:
            continue
        if number not in ended_numbers:
            return f"the run ended before step {number} had ended"
        if _is_met_by_any_round(step) and step not in evaluated_steps:
            return f"step {number} was skipped in every round"
    return None


def _is_met_by_any_round(step: Step) -> bool:
    return isinstance(step, Check) and step.any_round


def surplus_injections(steps: Steps, outcomes: Sequence[StepOutcome]) -> set[int]:
    """Return the ids of the injections in the rounds that never began. The run has no record of them."""
    surplus_numbers = in_surplus_rounds(steps, outcomes)
    return {id_ for number, id_ in injection_ids(steps).items() if number in surplus_numbers}


def optional_injections(steps: Steps, outcomes: Sequence[StepOutcome]) -> set[int]:
    """Return the ids of the injections that may have no effect: optional ones, and those that a wait prevented."""
    begun_numbers = {outcome.number for outcome in outcomes if outcome.injections}
    skipped_numbers = {outcome.number for outcome in outcomes if outcome.state is StepState.SKIPPED}
    ids_by_number = injection_ids(steps)
    # A stop prevents every injection that had not begun. Otherwise only the skipped ones were prevented.
    preventable = set(ids_by_number) if _has_stopped(outcomes) else skipped_numbers
    prevented_numbers = preventable - begun_numbers
    inject_steps = ((number, step) for number, step in walk(steps) if isinstance(step, Inject))
    return {
        ids_by_number[number] for number, step in inject_steps if step.optional or number in prevented_numbers
    }


def _has_stopped(outcomes: Sequence[StepOutcome]) -> bool:
    return any(outcome.state is StepState.STOPPED for outcome in outcomes)
