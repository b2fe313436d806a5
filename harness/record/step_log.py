"""Defines the lines of a run's log of steps. A step within a repeat has one line for each round."""

import enum
from collections.abc import Iterable

from msgspec import Struct

from harness.api.steps import Round, Steps, numbered, walk
from harness.history.operation import Int64
from harness.record.result import PreconditionResult

WHOLE = ""
"""The number of the main sequence as a whole. Its line comes last, so a log without it is incomplete."""


class StepState(enum.StrEnum):
    """How a step ended. A step that the run never reached has no line."""

    DONE = "done"
    """The step ended normally. For an injection or a heal, the `Injection` shows whether it had an effect."""
    UNMET = "not met"
    """The condition was not met, and the steps went on."""
    STOPPED = "stopped"
    """The condition was not met, which ended all steps."""
    SKIPPED = "skipped"
    UNFINISHED = "unfinished"
    """The run ended during the step."""


class StepOutcome(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One execution of a step that contains no others, or of a `Round`.

    Times are nanoseconds since the start of the run.
    """

    number: str
    """The step's number, as `harness.api.steps.walk` gives it."""
    state: StepState
    from_ns: Int64
    until_ns: Int64
    result: PreconditionResult | None = None
    """What a wait or a check found."""
    injections: tuple[int, ...] = ()
    """The ids of the injections that the step began or healed."""


def in_surplus_rounds(steps: Steps, outcomes: Iterable[StepOutcome]) -> set[str]:
    """Return the numbers of all steps within the rounds that never began. The run does not depend on them."""
    begun = {outcome.number.partition(".")[0] for outcome in outcomes}
    surplus = [(number, step) for number, step in numbered(steps) if number not in begun]
    return {
        nested
        for number, step in surplus
        if isinstance(step, Round)
        for nested, _ in walk(step.steps, number)
    }
