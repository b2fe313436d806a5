"""Checks a run against the expectations of its scenario."""

from collections.abc import Mapping
from typing import Any

from msgspec import UNSET, UnsetType

from harness.api.checker import CheckResult, Finding, RecordedRun
from harness.api.diagnosis import Diagnosis
from harness.api.expectation import Answer, Results
from harness.judge.folding import steps_of
from harness.scenario import assembly
from harness.text import plural
from harness.verdict import Verdict, merge


def check(expect: Mapping[str, Any], run: RecordedRun, results: Results) -> CheckResult:
    """Judge a run by a scenario's expectations; `results` are those of the other checkers."""
    answers = {
        name: expectation.answer(value, run, results)
        for name, (expectation, value) in assembly.expectations(expect).items()
    }
    as_expected = sum(answer.verdict is Verdict.HOLDS for answer in answers.values())
    return CheckResult(
        checker="expectations",
        verdict=merge((Verdict.HOLDS, *(answer.verdict for answer in answers.values()))),
        summary=f"{as_expected} of {plural(len(answers), 'expectation')} met",
        findings=tuple(
            Finding(
                verdict=answer.verdict,
                title=f"{name}: {answer.seen}",
                lines=answer.lines,
                diagnosis=_diagnosis(name, answer),
            )
            for name, answer in answers.items()
        ),
        figures={figure: value for answer in answers.values() for figure, value in answer.figures.items()},
    )


def _diagnosis(name: str, answer: Answer) -> Diagnosis | UnsetType:
    if answer.verdict is Verdict.HOLDS:
        return UNSET
    outcome = "contradicts" if answer.verdict is Verdict.VIOLATED else "does not show"
    sentence = f"The run {outcome} what the scenario expects under '{name}'."
    return answer.diagnosis or Diagnosis(
        clause=name, title=answer.seen, sentence=sentence, steps=steps_of(answer.lines)
    )


def count_failovers(run: RecordedRun) -> int:
    """Return `RunResult.failovers`, whether or not the scenario expects a failover."""
    return int(check({"failover": "shown"}, run, ()).figures.get("failovers", 0))
