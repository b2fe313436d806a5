"""What a batch came to, as the sections that the terminal and the Markdown summary share.

Puts what the probe has measured beside what was promised, in words that all reports share.
"""

import os
import shlex
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from harness.history.record.batch_result import (
    BatchFinding,
    BatchResult,
    CellResult,
    ConfigAnswer,
    Counterexample,
    Explanation,
    ProbeAnswer,
    Section,
)
from harness.history.record.summary import RunSummary, compared_backends, side_by_side
from harness.report import overview, summary_text
from harness.text import plural

SCREEN_LINES = 20
"""A short summary has at most this many lines of sections."""

ANSWER = "Which failures lose acknowledged writes"

_SECTION_LINES = 5


def answer(result: BatchResult, folder: Path) -> Iterator[Section]:
    """Yield the sections that say what loses writes, and what was not asked. No summary shortens them."""
    yield from [section(result.probes)] if result.probes else ()
    yield from _losses(result, folder)
    yield from (each for each in (overview.waits(result), overview.inapplicable(result)) if each.lines)


def _losses(result: BatchResult, folder: Path) -> Iterator[Section]:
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
        yield Section(f"The remedy, in {folder / snippet.file}", tuple(snippet.text.strip().splitlines()))
    yield Section("Not tested", config.not_tested)


def setup(config: ConfigAnswer) -> str:
    """Say which mode a configuration means, and who fails over."""
    return f"Mode {config.mode}: an acknowledged write must be {config.promise}. Failover by {config.failover_by}."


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
        yield "why", "Acked knows no setting behind this; the page of the run has the story"
    elif any(cause.change for cause in explanation.causes):
        yield (
            ("tried", explanation.trial) if explanation.trial else ("untried", "no run has tried the change")
        )


def sections(result: BatchResult, folder: Path) -> Iterator[Section]:
    """Yield the sections after the answer that have content. Their paths start with `folder`."""
    unjudged = [_cells_alike(group, folder) for group in overview.to_look_at(result)]
    for section in (
        *(
            Section(f"Finding {each.key}", tuple(_finding(each, folder, Path(result.folder))))
            for each in result.findings
            if not _is_explained(each, result.configuration)
        ),
        Section("Gaps that rule out a pass", result.gaps),
        Section("Cells to look at", tuple(unjudged)),
        *result.sections,
        Section("Warnings", tuple(each for each in result.warnings if not each.endswith(caveats(result)))),
    ):
        if section.lines or section.rows:
            yield section


def tables(result: BatchResult) -> Iterator[Section]:
    """Yield what only a reader with room for it gets: the figures of the cells, and how much they prove."""
    examples = overview.examples(result.cells)
    if backends := compared_backends(examples):
        rows = (
            (title, *(_in_short(on[backend]) if backend in on else "not run" for backend in backends))
            for title, on in side_by_side(examples).items()
        )
        yield Section("Side by side", columns=("cell", *backends), rows=tuple(rows))
    if comparison := result.comparison:
        rows = ((name, *map(str, values)) for name, values in comparison.rows.items())
        yield Section("What each mode costs", columns=("", *comparison.modes), rows=tuple(rows))
    if result.certainty:
        yield Section("Certainty", tuple(_certainty(result)))


def all_cells(result: BatchResult) -> Section:
    """Return the table of the cells. The figures are those of each cell's example."""
    columns = ("cell", "verdict", "runs", *summary_text.FIGURES)
    groups = result.answer.groups if result.answer else {}
    by_heading: dict[str, list[tuple[str, ...]]] = {heading: [] for heading in groups}
    for cell in result.cells:
        fault = cell.example and cell.example.fault
        heading = next((heading for heading, names in groups.items() if fault in names), "other cells")
        by_heading.setdefault(heading, []).append(
            (cell.name, cell.state.outcome, str(cell.runs), *_figures(cell))
        )
    rows: list[tuple[str, ...]] = []
    for heading, cells in by_heading.items():
        if cells and len(by_heading) > 1:
            rows.append((heading.upper(), *[""] * (len(columns) - 1)))
        rows += cells
    return Section("All cells", columns=columns, rows=tuple(rows))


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
    """Return the command that runs a scenario file, or all those in a folder."""
    return f"acked run {shlex.quote(os.path.normpath(path))}" + ("" if path.suffix == ".yaml" else "/*.yaml")


def _is_explained(finding: BatchFinding, config: ConfigAnswer | None) -> bool:
    """An explanation of lost writes does not mention the other violations of its run, nor any shrinking."""
    explanations = config.explanations if config else ()
    explained = {each.cell for each in explanations if finding.lost or not each.lost}
    return explained.issuperset(finding.cells) and not (finding.shortest and finding.shortest.complete)


def _finding(finding: BatchFinding, folder: Path, home: Path) -> Iterator[str]:
    yield f"{finding.title}. {finding.sentence}".strip()
    yield f"{where(finding)}. Cells: {overview.some(finding.cells)}."
    if finding.notes:
        yield " ".join(finding.notes)
    if shortest := finding.shortest:
        yield f"{shrinking(shortest)}. Again: {again(folder / shortest.file)}"
    if (run := (shortest and shortest.run) or finding.example.folder) and (home / run).is_dir():
        yield f"Page: {os.path.normpath(folder / run / 'report.html')}"


def _cells_alike(cells: Sequence[CellResult], folder: Path) -> str:
    cell, run = cells[0], cells[0].example
    text = ". ".join(filter(None, (cell.headline, cell.why)))
    if run and run.first_try:
        text = ("" if run.flaky else f"{text.rstrip('.')}. ") + summary_text.first_try(run.first_try)
    kept = f" ({folder / run.folder})" if run and run.folder and not run.skipped else ""
    return f"{overview.some([each.name for each in cells])}: {cell.state.outcome}: {text}{kept}"


def _certainty(result: BatchResult) -> Iterator[str]:
    shared = overview.shared_weaknesses(result.certainty)
    for name, sure in result.certainty.items():
        own = (each for each in sure.weaknesses if each not in shared)
        yield " ".join((f"{name}: {sure.sentence or sure.tally}.", *own))
    if shared:
        yield " ".join(("All of them:", *shared))


def _in_short(run: RunSummary) -> str:
    return run.outcome + ("" if run.skipped else f", {plural(run.failovers, 'failover')}")


def _figures(cell: CellResult) -> Iterable[str]:
    run = cell.example
    return summary_text.figures(run) if run and not run.skipped else ["-"] * len(summary_text.FIGURES)


TITLE = "What an acknowledgement waits for"

_LIMIT = (
    "The probe can refute a promise, not prove it: a server may wait for the wrong flush. Crashes test that."
)
_MORE = (
    "More than the promise is no finding: a node that is stuck in one flush may confirm nothing meanwhile."
)


def section(probes: Sequence[ProbeAnswer]) -> Section:
    """Return a small table for each probe, and then the notes."""
    rows: list[tuple[str, ...]] = []
    for probe in probes:
        for index, each in enumerate(probe.measurement.copies):
            measured = each.behaviour + f" ({each.evidence})" * (each.measured is not None)
            rows.append(("" if index else probe.title, each.copy, each.promise, measured))
    lines = (*conclusions(probes), *notes(probes))
    return Section(TITLE, lines, ("mode", "copy", "promised", "measured"), tuple(rows))


def conclusions(probes: Sequence[ProbeAnswer]) -> Iterator[str]:
    """Say how each system behaves, and when its primary stops waiting."""
    usual = [each for each in probes if probes[1:] and _is_as_promised(each)]
    if usual:
        yield f"Measured as promised: {', '.join(each.title for each in usual)}."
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


def _is_as_promised(probe: ProbeAnswer) -> bool:
    return all(each.measured == each.promised for each in probe.measurement.copies)
