"""Checks a run against the expectations of its scenario."""

from collections.abc import Mapping
from itertools import starmap
from typing import Any

from msgspec.structs import replace

from harness.api.checker import CheckResult, Finding, RecordedRun, result_of
from harness.api.diagnosis import Diagnosis
from harness.api.expectation import Answer, Results
from harness.judge.folding import steps_of
from harness.scenario import assembly
from harness.text import plural
from harness.verdict import Verdict


def check(expect: Mapping[str, Any], run: RecordedRun, results: Results) -> CheckResult:
    """Judge a run by a scenario's expectations; `results` are those of the other checkers."""
    answers = {
        name: expectation.answer(value, run, results)
        for name, (expectation, value) in assembly.expectations(expect).items()
    }
    as_expected = sum(answer.verdict is Verdict.HOLDS for answer in answers.values())
    figures = {figure: value for answer in answers.values() for figure, value in answer.figures.items()}
    summary = f"{as_expected} of {plural(len(answers), 'expectation')} met"
    return result_of("expectations", summary, starmap(_finding, answers.items()), figures=figures)


def _finding(name: str, answer: Answer) -> Finding:
    finding = Finding(verdict=answer.verdict, title=f"{name}: {answer.seen}", lines=answer.lines)
    if answer.verdict is Verdict.HOLDS:
        return finding
    outcome = "contradicts" if answer.verdict is Verdict.VIOLATED else "does not show"
    sentence = f"The run {outcome} what the scenario expects under '{name}'."
    plain = Diagnosis(clause=name, title=answer.seen, sentence=sentence, steps=steps_of(answer.lines))
    return replace(finding, diagnosis=answer.diagnosis or plain)


def count_failovers(run: RecordedRun) -> int:
    """Return `RunResult.failovers`, whether or not the scenario expects a failover."""
    return int(check({"failover": "shown"}, run, ()).figures.get("failovers", 0))
