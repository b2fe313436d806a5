"""Builds the table of a scenario's steps for the page of a run. One row summarizes all rounds of a step."""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from harness.api.injection import Injection
from harness.api.steps import Compound, Heal, Inject, Step, Steps, walk
from harness.record.step_log import StepOutcome, StepState, in_surplus_rounds
from harness.report.document import (
    BREAK,
    Entry,
    Fold,
    Kind,
    Level,
    Row,
    Section,
    Span,
    Text,
    code,
    joined,
    table,
)
from harness.report.run_faults import mark
from harness.report.summary_text import instant
from harness.scenario import step_file
from harness.text import plural
from harness.verdict import Verdict


class Ending(Struct, frozen=True):
    """How one execution of a step ended."""

    label: str
    succeeded: bool | None = None
    """None if the step neither succeeded nor failed, for example because it was skipped."""
    detail: str = ""


class StepRow(Struct, frozen=True, kw_only=True):
    """A step with its outcomes. A step that contains others has none."""

    number: str
    text: str
    from_ns: int | None
    """When the step began for the first time."""
    endings: Sequence[tuple[Ending, int]]
    """For each label, the last ending that has it, and the number of rounds that ended in this way."""
    stopped: bool
    """Whether the scenario stopped at this step."""


def rows(steps: Steps, outcomes: Sequence[StepOutcome], injections: Sequence[Injection]) -> Iterator[StepRow]:
    """Yield a row for each step, from top to bottom. A `round` that never began has only one row."""
    by_id = {injection.id: injection for injection in injections}
    by_number = defaultdict(list)
    for outcome in outcomes:
        by_number[outcome.number].append(outcome)
    surplus_numbers = in_surplus_rounds(steps, outcomes)
    for number, step in walk(steps):
        if number in surplus_numbers:
            continue
        rounds = by_number[number]
        endings = [_ending(step, outcome, by_id) for outcome in rounds]
        if not rounds and (not isinstance(step, Compound) or f"{number}.1" in surplus_numbers):
            endings = [Ending("not reached")]
        counts = Counter(ending.label for ending in endings)
        last = {ending.label: ending for ending in endings}
        yield StepRow(
            number=number,
            text=step_file.one_line(step),
            from_ns=rounds[0].from_ns if rounds else None,
            endings=[(last[label], count) for label, count in counts.items()],
            stopped=any(outcome.state is StepState.STOPPED for outcome in rounds),
        )


def section(steps: Sequence[StepRow], *, is_open: bool) -> Section:
    """Return the table of the steps. A long one starts collapsed, unless `is_open` is true."""
    title = "Steps of the scenario"
    styles = {"Step": "wide", "Began": "number soft", "Outcome": "wide"}
    whole = replace(table(title, list(map(_columns, steps))), style="scenario", column_styles=styles)
    folded = Section(
        plural(len(steps), "step"), [whole], Fold.open_if(is_open or len(steps) <= 30), style="more"
    )
    return Section(title, [folded], level=Level.PAGE, name="scenario")


def _columns(step: StepRow) -> Row:
    is_repeated = sum(rounds for _, rounds in step.endings) > 1
    outcomes = [_describe(ending, rounds, is_repeated=is_repeated) for ending, rounds in step.endings]
    if step.stopped:
        outcomes.append(Span("The scenario stopped here.", Kind.STRONG))
    indentation = "\N{EM SPACE}" * step.number.count(".")
    return {
        "No.": Entry(step.number, Verdict.INCONCLUSIVE if step.stopped else None, name=f"step-{step.number}"),
        "Step": (indentation, code(step.text)),
        "Began": "" if step.from_ns is None else instant(step.from_ns),
        "Outcome": joined(outcomes, BREAK),
    }


def _describe(ending: Ending, rounds: int, *, is_repeated: bool) -> Text:
    text = f"{ending.label} in {plural(rounds, 'round')}" if is_repeated else ending.label
    if ending.detail:
        text += f"; in the last of them: {ending.detail}" if rounds > 1 else f": {ending.detail}"
    return Span(text, Kind.SOFT) if ending.succeeded is None else (mark(succeeded=ending.succeeded), text)


def _ending(step: Step, outcome: StepOutcome, by_id: Mapping[int, Injection]) -> Ending:
    if result := outcome.result:
        if not result.applies:
            return Ending("not applicable", None, result.text)
        if not result.possible:
            return Ending("not tested", None, result.text)
        return Ending("met" if result.met else "not met", result.met, result.text)
    if outcome.state is not StepState.DONE or not isinstance(step, Inject | Heal):
        return Ending(outcome.state.value)
    injections = [by_id[id_] for id_ in outcome.injections if id_ in by_id]
    if not injections:
        return Ending("not confirmed", False)
    return _of_heal(injections) if isinstance(step, Heal) else _of_injection(injections[0])


def _of_injection(injection: Injection) -> Ending:
    if injection.injection_proven:
        return Ending("took effect", True, ", ".join(injection.confirmed_targets))
    detail = injection.error or ", ".join(injection.intended_targets)
    if injection.never_injected:
        return Ending("not injected", False, detail)
    return Ending("no effect" if injection.idle else "not confirmed", False, detail)


def _of_heal(injections: Sequence[Injection]) -> Ending:
    injected = [injection for injection in injections if not injection.never_injected]
    if not injected:
        return Ending("nothing to heal")
    is_healed = all(injection.heal_proven for injection in injected)
    return Ending("healed" if is_healed else "not confirmed", is_healed)
