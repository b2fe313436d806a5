"""What a batch came to, as the sections that the terminal and the Markdown summary share.

Puts what the probe has measured beside what was guaranteed, in words that all reports share.
"""

import os
import shlex
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from harness.history.record.batch_result import (
    BatchFinding,
    BatchResult,
    ConfigAnswer,
    Counterexample,
    Explanation,
    ProbeAnswer,
    Section,
    TestCaseResult,
)
from harness.history.record.summary import RunSummary, compared_backends, side_by_side
from harness.report import overview, summary_text
from harness.text import plural

SCREEN_LINES = 20
"""A short summary has at most this many lines of sections."""

ANSWER = "Which failures lose acknowledged writes"

_SECTION_LINES = 5


def answer(result: BatchResult, directory: Path) -> Iterator[Section]:
    """Yield the sections that say what loses writes, and what was not asked. No summary shortens them."""
    yield from [section(result.probes)] if result.probes else ()
    yield from _losses(result, directory)
    yield from (each for each in (overview.waits(result), overview.inapplicable(result)) if each.lines)


def _losses(result: BatchResult, directory: Path) -> Iterator[Section]:
    if not (config := result.configuration):
        yield from [Section(ANSWER, result.answer.sentences)] if result.answer and result.answer.modes else ()
        return
    left_out = [f"Left out: {', '.join(config.left_out)}."] if config.left_out else []
    yield Section("The configuration", (setup(config), *config.cluster, *left_out))
    for each in config.explanations:
        lines = (f"{label:<7} {text}" for label, text in reasons(each))
        yield Section(
            f"{each.what[0].upper()}{each.what[1:]} ({each.fault_scenario}): {each.outcome}", tuple(lines)
        )
    if snippet := config.snippet:
        yield Section(f"The fix, in {directory / snippet.file}", tuple(snippet.text.strip().splitlines()))
    yield Section("Not tested", config.not_tested)


def setup(config: ConfigAnswer) -> str:
    """Say which mode a configuration means, and who fails over."""
    return (
        f"Mode {config.mode}: an acknowledged write must be {config.guarantee}. "
        f"Failover by {config.failover_by}."
    )


def caveats(result: BatchResult) -> tuple[str, ...]:
    """Return the warnings that stand beside the verdict."""
    return result.configuration.warnings if result.configuration else ()


def reasons(explanation: Explanation) -> Iterator[tuple[str, str]]:
    """Yield the lines of an explanation, each with its label. Causes with the same change stand together."""
    for change in dict.fromkeys(cause.change for cause in explanation.causes):
        for cause in (each for each in explanation.causes if each.change == change):
            yield "why", ": ".join(filter(None, (cause.setting, cause.effect)))
            yield from [("log", cause.log)] if cause.log else ()
        yield "change", change or "no setting prevents this"
    if not explanation.causes:
        yield "why", "Acked knows no setting behind this; the page of the run has the explanation"
    elif any(cause.change for cause in explanation.causes):
        yield (
            ("tried", explanation.trial) if explanation.trial else ("untried", "no run has tried the change")
        )


def sections(result: BatchResult, directory: Path) -> Iterator[Section]:
    """Yield the sections after the answer that have content. Their paths start with `directory`."""
    unchecked = [_test_cases_alike(group, directory) for group in overview.to_look_at(result)]
    for section in (
        *(
            Section(f"Finding {each.key}", tuple(_finding(each, directory, Path(result.directory))))
            for each in result.findings
            if not _is_explained(each, result.configuration)
        ),
        Section("Gaps that rule out a pass", result.gaps),
        Section("Test cases to look at", tuple(unchecked)),
        *result.sections,
        Section("Warnings", tuple(each for each in result.warnings if not each.endswith(caveats(result)))),
    ):
        if section.lines or section.rows:
            yield section


def tables(result: BatchResult) -> Iterator[Section]:
    """Yield what only a reader with room for it gets: the figures of the test cases, and how much they prove."""
    examples = overview.examples(result.test_cases)
    if backends := compared_backends(examples):
        rows = (
            (title, *(_in_short(on[backend]) if backend in on else "not run" for backend in backends))
            for title, on in side_by_side(examples).items()
        )
        yield Section("Side by side", columns=("test case", *backends), rows=tuple(rows))
    if comparison := result.comparison:
        rows = ((name, *map(str, values)) for name, values in comparison.rows.items())
        yield Section("What each mode costs", columns=("", *comparison.modes), rows=tuple(rows))
    if result.confidence:
        yield Section("Confidence", tuple(_confidence(result)))


def all_test_cases(result: BatchResult) -> Section:
    """Return the table of the test cases. The figures are those of each test case's example."""
    columns = ("test case", "verdict", "runs", *summary_text.STATISTICS)
    groups = result.answer.groups if result.answer else {}
    by_heading: dict[str, list[tuple[str, ...]]] = {heading: [] for heading in groups}
    for test_case in result.test_cases:
        fault = test_case.example and test_case.example.fault
        heading = next((heading for heading, names in groups.items() if fault in names), "other test cases")
        by_heading.setdefault(heading, []).append(
            (test_case.name, test_case.state.outcome, str(test_case.runs), *_statistics(test_case))
        )
    rows: list[tuple[str, ...]] = []
    for heading, test_cases in by_heading.items():
        if test_cases and len(by_heading) > 1:
            rows.append((heading.upper(), *[""] * (len(columns) - 1)))
        rows += test_cases
    return Section("All test cases", columns=columns, rows=tuple(rows))


def one_screen(full: Iterable[Section]) -> Iterator[Section]:
    """Shorten sections to `SCREEN_LINES` in all. Tables are left out."""
    wanted = [each for each in full if each.lines]
    room = SCREEN_LINES
    for number, section in enumerate(wanted):
        if room < 3:
            yield Section(f"The report has {plural(len(wanted) - number, 'more section')}.")
            return
        most, lines = min(_SECTION_LINES, room - 1), section.lines
        if len(lines) > most:
            lines = (*lines[: most - 1], f"… and {plural(len(lines) - most + 1, 'more line')} in the report")
        room -= 1 + len(lines)
        yield Section(section.title, lines)


def size(shortest: Counterexample) -> str:
    """Return the size of a counterexample, like "1 fault and 3 operations"."""
    operations = "" if shortest.operations is None else f" and {plural(shortest.operations, 'operation')}"
    return plural(shortest.faults, "fault") + operations


def shrinking(shortest: Counterexample) -> str:
    """Say how far a finding was shrunk, and how often the result repeats."""
    text = f"{'Shrunk to' if shortest.complete else 'The shortest so far has'} {size(shortest)}"
    repeats = plural(shortest.repeats, "further run")
    return text + (f"; it recurred in {shortest.repeated} of {repeats}" if shortest.repeats else "")


def where(finding: BatchFinding) -> str:
    """Say in which runs a finding occurred, and what it lost."""
    named = finding.seeds[: overview.MOST_NAMED]
    seeds = f"seed{'s' * (len(named) > 1)} {', '.join(map(str, named))}" + ", …" * (finding.runs > len(named))
    lost = f", which lost {plural(finding.lost, 'acknowledged write')}" if finding.lost else ""
    return f"In {plural(finding.runs, 'run')} of {finding.system or 'the system'} ({seeds}){lost}"


def again(path: Path) -> str:
    """Return the command that runs a scenario file, or all those in a directory."""
    return f"acked run {shlex.quote(os.path.normpath(path))}" + ("" if path.suffix == ".yaml" else "/*.yaml")


def _is_explained(finding: BatchFinding, config: ConfigAnswer | None) -> bool:
    """An explanation of lost writes does not mention the other violations of its run, nor any shrinking."""
    explanations = config.explanations if config else ()
    explained = {each.test_case for each in explanations if finding.lost or not each.lost}
    return explained.issuperset(finding.test_cases) and not (finding.shortest and finding.shortest.complete)


def _finding(finding: BatchFinding, directory: Path, home: Path) -> Iterator[str]:
    yield f"{finding.title}. {finding.sentence}".strip()
    yield f"{where(finding)}. Test cases: {overview.some(finding.test_cases)}."
    if finding.notes:
        yield " ".join(finding.notes)
    if shortest := finding.shortest:
        yield f"{shrinking(shortest)}. Again: {again(directory / shortest.file)}"
    if (run := (shortest and shortest.run) or finding.example.directory) and (home / run).is_dir():
        yield f"Page: {os.path.normpath(directory / run / 'report.html')}"


def _test_cases_alike(test_cases: Sequence[TestCaseResult], directory: Path) -> str:
    test_case, run = test_cases[0], test_cases[0].example
    text = ". ".join(filter(None, (test_case.headline, test_case.why)))
    if run and run.first_try:
        text = ("" if run.flaky else f"{text.rstrip('.')}. ") + summary_text.first_try(run.first_try)
    kept = f" ({directory / run.directory})" if run and run.directory and not run.skipped else ""
    return f"{overview.some([each.name for each in test_cases])}: {test_case.state.outcome}: {text}{kept}"


def _confidence(result: BatchResult) -> Iterator[str]:
    shared = overview.shared_weaknesses(result.confidence)
    for name, sure in result.confidence.items():
        own = (each for each in sure.weaknesses if each not in shared)
        yield " ".join((f"{name}: {sure.sentence or sure.tally}.", *own))
    if shared:
        yield " ".join(("All of them:", *shared))


def _in_short(run: RunSummary) -> str:
    return run.outcome + ("" if run.skipped else f", {plural(run.failovers, 'failover')}")


def _statistics(test_case: TestCaseResult) -> Iterable[str]:
    run = test_case.example
    return summary_text.statistics(run) if run and not run.skipped else ["-"] * len(summary_text.STATISTICS)


TITLE = "What an acknowledgement waits for"

_LIMIT = (
    "The probe can refute a guarantee, not prove it: a server may wait for the wrong flush. "
    "Crashes test that."
)
_MORE = (
    "More than the guarantee is no finding: a node that is stuck in one flush may confirm nothing meanwhile."
)


def section(probes: Sequence[ProbeAnswer]) -> Section:
    """Return a small table for each probe, and then the notes."""
    rows: list[tuple[str, ...]] = []
    for probe in probes:
        for index, each in enumerate(probe.measurement.copies):
            measured = each.behaviour + f" ({each.evidence})" * (each.measured is not None)
            rows.append(("" if index else probe.title, each.copy, each.guarantee, measured))
    lines = (*conclusions(probes), *notes(probes))
    return Section(TITLE, lines, ("mode", "copy", "guaranteed", "measured"), tuple(rows))


def conclusions(probes: Sequence[ProbeAnswer]) -> Iterator[str]:
    """Say how each system behaves, and when its primary stops waiting."""
    usual = [each for each in probes if probes[1:] and _is_as_guaranteed(each)]
    if usual:
        yield f"Measured as guaranteed: {', '.join(each.title for each in usual)}."
    for each in probes:
        who = f"In {each.title}, this server" if probes[1:] else "This server"
        yield from () if each in usual else [f"{who} {each.measurement.conclusion}."]
        yield from (
            [f"{each.title}: " * bool(probes[1:]) + each.without_replicas] if each.without_replicas else ()
        )


def notes(probes: Sequence[ProbeAnswer]) -> Iterator[str]:
    """Yield what a reader must know about all these measurements, each once."""
    copies = [each for probe in probes for each in probe.measurement.copies]
    yield from dict.fromkeys(f"Not measured: {each.evidence}." for each in copies if each.measured is None)
    yield from dict.fromkeys(f"{each.rstrip('.')}." for probe in probes for each in probe.measurement.caveats)
    yield from [_MORE] if any(each.measurement.exceeds for each in probes) else ()
    yield _LIMIT


def _is_as_guaranteed(probe: ProbeAnswer) -> bool:
    return all(each.measured == each.guaranteed for each in probe.measurement.copies)
