"""Formats the result of a batch of runs as sections of text, for the terminal, Markdown and the HTML page.

`failures` and `details` yield all sections apart from those of the module `answers`. The other public functions
return their pieces, for the reports that arrange them differently.

Three terms recur. A *test case* is one scenario, which may be run several times. A *finding* is a violation that
one or more runs showed. A *probe* is a run that measures which copies of a write exist when it is acknowledged.

The `example` of a test case or a finding is one representative run, and `shortest` is a finding's shrunk scenario.
A *problem* is something that went wrong without being a violation. `BatchResult.configuration` is set only if the
user's own server configuration was tested. It has an `Explanation` for each fault scenario in which something went
wrong, with the responsible settings and the result of a `trial` of their fix.

Paths in a result are relative to the batch's directory. The parameter `directory` is the prefix with which they
are shown, and `actual_directory` is where to check that they exist.
"""

import os
import shlex
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from harness.record.batch_result import (
    BatchFinding,
    BatchProblem,
    BatchResult,
    ConfigAnswer,
    Counterexample,
    Explanation,
    ProbeAnswer,
    Section,
    TestCaseResult,
    TestCaseState,
)
from harness.report import background_text, next_steps, overview, summary_text, tables
from harness.text import plural

ANSWER = "Which scenarios lose acknowledged writes"
GAPS = "Why the result is incomplete"

_ADVICE_WITHOUT_FIX = (
    "If your application tolerates this, accept it as a known finding. "
    "If these faults cannot occur in your deployment, leave out the scenario with --exclude."
)


def failures(result: BatchResult, directory: Path) -> Iterator[Section]:
    """Yield the sections on what went wrong, some of which may be empty. Paths start with `directory`."""
    yield from _explanations(result, directory)
    for similar_findings in overview.by_known_issue(result.findings):
        finding = similar_findings[0]
        if not is_explained(finding, result.configuration):
            fields = (
                *describe_finding(similar_findings, directory),
                *_describe_files(finding, directory, Path(result.directory)),
            )
            yield Section(
                f"Finding: {finding.title}", tuple(f"{label}: {text}" for label, text in fields if text)
            )
    yield from problems(result, directory)
    attention_lines = (_describe_test_cases(group, directory) for group in overview.needing_attention(result))
    yield Section("Test cases that did not pass cleanly", tuple(attention_lines))


def details(result: BatchResult) -> Iterator[Section]:
    """Yield the sections that answer none of the report's questions, some of which may be empty."""
    yield totals(result)
    yield tables.losses(result.test_cases)
    yield Section(ANSWER, result.answer.sentences if result.answer and not result.configuration else ())
    if result.probes:
        yield measurements(result.probes)
    yield background_work(result)
    yield overview.waits(result)
    yield overview.inapplicable(result)
    yield from (section for section in result.sections if not section.limits_result)
    yield warnings(result)
    yield tables.side_by_side(result.test_cases)
    yield confidence(result)
    yield Section("Disks", tuple(summary_text.disk_notes(overview.examples(result.test_cases))))
    yield tables.all_test_cases(result)


def totals(result: BatchResult) -> Section:
    """Return the section with the counts of the test cases and of the writes."""
    lines = (result.headline, overview.describe_totals(result), result.protocol)
    return Section("Totals", tuple(filter(None, lines)))


def _explanations(result: BatchResult, directory: Path) -> Iterator[Section]:
    """Yield the sections on the losses of a user's configuration, and on their fix."""
    config = result.configuration
    if not config:
        return
    for explanation in config.explanations:
        lines = (f"{label:<7} {text}" for label, text in reasons(explanation))
        what = explanation.what
        title = f"{what[0].upper()}{what[1:]} ({explanation.fault_scenario}): {explanation.outcome}"
        yield Section(title, tuple(lines))
    yield from fix(result, directory)


def configuration(config: ConfigAnswer, *, with_setup: bool = True) -> Section:
    """Return the section that describes the cluster that Acked built from the user's files."""
    lines = (setup(config), *config.cluster) if with_setup else config.cluster
    return Section("Tested configuration", lines)


def fix(result: BatchResult, directory: Path) -> Iterator[Section]:
    """Yield the section that quotes the file with the suggested fix, if there is one."""
    snippet = result.configuration.snippet if result.configuration else None
    if snippet:
        yield Section(f"Suggested fix: {directory / snippet.file}", tuple(snippet.text.strip().splitlines()))


def setup(config: ConfigAnswer) -> str:
    """Describe the guarantee of a server configuration, and who performs its failovers."""
    if not config.failover_by:
        return "An acknowledged write must be on the server's disk."
    return (
        f"The mode is {config.mode}, so an acknowledged write must be {config.guarantee}. "
        f"Failovers are performed by {config.failover_by}."
    )


def warnings(result: BatchResult) -> Section:
    """Return the warnings of the runs, except for those in `caveats`."""
    return Section("Warnings", tuple(text for text in result.warnings if not text.endswith(caveats(result))))


def caveats(result: BatchResult) -> tuple[str, ...]:
    """Return the warnings that are shown next to the verdict."""
    return result.configuration.warnings if result.configuration else overview.caveats(result.test_cases)


def background_work(result: BatchResult) -> Section:
    """Return the table of the servers' background work."""
    return background_text.table(result.background_work)


def untested_work(result: BatchResult) -> tuple[str, ...]:
    """Return the notes on untested background work. A quick run already says that it tests only a small part."""
    return () if result.left_out else tuple(background_text.limits(result.background_work))


def reasons(explanation: Explanation) -> Iterator[tuple[str, str]]:
    """Yield (label, text) lines that explain a loss. Causes that are fixed by the same change are grouped."""
    for change in dict.fromkeys(cause.change for cause in explanation.causes):
        if explanation.is_recognized and not change:  # the known issue gives the cause
            continue
        for cause in (cause for cause in explanation.causes if cause.change == change):
            yield "why", ": ".join(filter(None, (cause.setting, cause.effect)))
            if cause.log:
                yield "log", cause.log
        yield "fix", change or "no setting prevents this"
        if not change:
            yield "next", _ADVICE_WITHOUT_FIX
    if not (explanation.causes or explanation.is_recognized):
        yield "fix", "Acked knows of no setting that causes this"
    elif any(cause.change for cause in explanation.causes):
        if explanation.trial:
            yield "tried", explanation.trial
        else:
            yield "untried", "the change has not been tested"


def problems(result: BatchResult, directory: Path) -> Iterator[Section]:
    """Yield the sections that list the problems and the tolerated crashes, with their keys."""
    unknown = [problem for problem in result.problems if problem.known_as is None]
    known = [problem for problem in result.problems if problem.known_as is not None]
    for title, listed in (
        ("Problems that prevent a pass", unknown),
        ("Known problems", known),
        ("Tolerated crashes", result.tolerated_crashes),
    ):
        yield Section(
            title, tuple(_describe_problem(problem, directory, Path(result.directory)) for problem in listed)
        )


def crash_count(result: BatchResult) -> str:
    """Return a phrase such as "2 runs with a tolerated crash", or "" if there was no such crash."""
    return f"{plural(result.crashed_runs, 'run')} with a tolerated crash" if result.crashed_runs else ""


def _describe_problem(problem: BatchProblem, directory: Path, actual_directory: Path) -> str:
    text = f"{problem.key}: {problem.title.rstrip('.')}. In {plural(problem.runs, 'run')} of "
    text += f"{overview.first_names(problem.test_cases)}, such as seed {problem.seeds[0]}"
    if problem.lost:
        text += f", with {plural(problem.lost, 'lost write')} in total"
    if problem.known_as:
        text += f"; known as {problem.known_as}"
    if problem.directory and (actual_directory / problem.directory).is_dir():
        text += f" ({os.path.normpath(directory / problem.directory)})"
    return f"{text}."


def shrinking(shortest: Counterexample) -> str:
    """Describe the size of a minimized failing scenario, and how often it reproduced the finding."""
    size = plural(shortest.rounds, "round") if shortest.rounds else plural(shortest.faults, "fault")
    size += "" if shortest.operations is None else f" and {plural(shortest.operations, 'operation')}"
    text = f"{'Shrunk to' if shortest.complete else 'The shortest scenario so far has'} {size}"
    repeats = plural(shortest.repeats, "further run")
    return text + (f"; it recurred in {shortest.repeated} of {repeats}" if shortest.repeats else "")


def describe_finding(similar_findings: Sequence[BatchFinding], directory: Path) -> Iterator[tuple[str, str]]:
    """Yield (label, text) lines on findings that resemble the same known issue. Only the first gets details."""
    finding, *others = similar_findings
    yield "result", finding.title
    yield "why", finding.sentence
    yield from (("log", line) for line in overview.logged(finding.example, finding.key))
    seen = f"{describe_occurrences(finding)}. Test cases: {overview.first_names(finding.test_cases)}."
    yield "seen", " ".join((seen, *finding.notes))
    yield "key", finding.key
    if finding.schedule:
        yield from (("step", line) for line in schedule_lines(finding))
        yield "repeat", rerun_command(directory / finding.schedule)
    else:
        yield from next_steps.of_run(finding.example, finding.key)
    for other in others:
        yield "also", f"{overview.first_names(other.test_cases)}: {other.title} ({other.key})"


def describe_occurrences(finding: BatchFinding) -> str:
    """Describe the runs in which a finding occurred, and the number of writes that they lost."""
    shown_seeds = finding.seeds[: overview.MOST_NAMED]
    seeds = f"{'seeds' if len(shown_seeds) > 1 else 'seed'} {', '.join(map(str, shown_seeds))}"
    if finding.runs > len(shown_seeds):
        seeds += ", …"
    lost = f", which lost {plural(finding.lost, 'acknowledged write')}" if finding.lost else ""
    text = f"In {plural(finding.runs, 'run')} of {finding.system or 'the system'} ({seeds}){lost}"
    example = finding.example
    return f"{text}. {example.name} ran in {example.made_on}" if example.made_on else text


def schedule_lines(finding: BatchFinding) -> list[str]:
    """Return the lines that lead to a finding of the protocol simulator."""
    return [line for cause in finding.example.causes for line in overview.explanation(cause)]


def rerun_command(path: Path) -> str:
    """Return the command that runs a scenario file, or all those in a directory."""
    return f"acked run {shlex.quote(os.path.normpath(path))}" + ("" if path.suffix else "/*.yaml")


def is_explained(finding: BatchFinding, config: ConfigAnswer | None) -> bool:
    """Return whether the sections on the configuration make a section for this finding unnecessary.

    Each of its test cases needs an explanation. One that is about lost writes counts only if the finding lost
    writes. A finding whose scenario was shrunk completely always keeps its section, as does a known one.
    """
    if finding.known_as or finding.example.resemblance(finding.key):
        return False
    explanations = config.explanations if config else ()
    explained_test_cases = {
        explanation.test_case for explanation in explanations if finding.lost or not explanation.lost
    }
    is_fully_shrunk = finding.shortest and finding.shortest.complete
    return explained_test_cases.issuperset(finding.test_cases) and not is_fully_shrunk


def _describe_files(
    finding: BatchFinding, directory: Path, actual_directory: Path
) -> Iterator[tuple[str, str]]:
    """Yield the lines on the shrunk scenario of a finding, and the path of the page of one of its runs."""
    if shortest := finding.shortest:
        yield "size", shrinking(shortest)
        yield "repeat", rerun_command(directory / shortest.file)
    run_directory = shortest.run if shortest and shortest.run else finding.example.directory
    if run_directory and (actual_directory / run_directory).is_dir():
        yield "report", os.path.normpath(directory / run_directory / "report.html")


def _describe_test_cases(test_cases: Sequence[TestCaseResult], directory: Path) -> str:
    """Return one line for test cases with the same state and headline, with the details of the first."""
    test_case = test_cases[0]
    run = test_case.example
    text = ". ".join(filter(None, (test_case.headline, test_case.why)))
    if run and run.first_attempt:
        text = "" if test_case.state is TestCaseState.FLAKY else f"{text.rstrip('.')}. "
        text += summary_text.first_attempt(run.first_attempt)
    if run:
        text = " ".join((text, *(advice for _, advice in next_steps.of_run(run))))
    path = f" ({directory / run.directory})" if run and run.directory and not run.skipped else ""
    names = overview.first_names([case.name for case in test_cases])
    return f"{names}: {test_case.state.outcome}: {text}{path}"


def confidence(result: BatchResult) -> Section:
    """Return the section on the statistical confidence."""
    shared = overview.shared_weaknesses(result.confidence)
    lines = []
    for name, estimate in result.confidence.items():
        own_weaknesses = (weakness for weakness in estimate.weaknesses if weakness not in shared)
        lines.append(" ".join((f"{name}: {estimate.sentence or estimate.tally}.", *own_weaknesses)))
    if shared:
        lines.append(" ".join(("For all estimates:", *shared)))
    return Section("Confidence", tuple(lines))


_PROBE_LIMITATION = (
    "The probe can refute a guarantee, not prove it: a server may wait for a flush of the wrong file. "
    "The crash scenarios test for that."
)
_MORE_COPIES_THAN_GUARANTEED = (
    "A server that waits for more copies than it guarantees is not in violation. "
    "The probe stalls flushes, and a node may send no confirmations during a stall."
)


def measurements(probes: Sequence[ProbeAnswer]) -> Section:
    """Return the section on the probes: a table of their measurements, followed by conclusions and notes."""
    rows = [
        {"mode": probe.title, **row} for probe in probes for row in tables.measured_copies(probe.measurement)
    ]
    return tables.table("What an acknowledgement waits for", rows, (*conclusions(probes), *notes(probes)))


def conclusions(probes: Sequence[ProbeAnswer]) -> Iterator[str]:
    """Yield each probe's conclusion and, if measured, how long the primary blocked without its replicas."""
    has_several = len(probes) > 1
    as_guaranteed = [probe for probe in probes if has_several and _is_as_guaranteed(probe)]
    if as_guaranteed:
        yield f"Measured as guaranteed: {', '.join(probe.title for probe in as_guaranteed)}."
    for probe in probes:
        subject = f"In {probe.title}, this server" if has_several else "This server"
        if probe not in as_guaranteed:
            yield f"{subject} {probe.measurement.conclusion}."
        if probe.without_replicas:
            yield f"{probe.title}: {probe.without_replicas}" if has_several else probe.without_replicas


def unmeasured(probes: Sequence[ProbeAnswer]) -> Iterable[str]:
    """Return each reason why a copy was not measured."""
    copies = [copy for probe in probes for copy in probe.measurement.copies]
    return dict.fromkeys(f"Not measured: {copy.evidence}." for copy in copies if copy.measured is None)


def notes(probes: Sequence[ProbeAnswer]) -> Iterator[str]:
    """Yield the limitations of the measurements, without duplicates."""
    yield from unmeasured(probes)
    yield from dict.fromkeys(f"{text.rstrip('.')}." for probe in probes for text in probe.measurement.caveats)
    if any(probe.measurement.exceeds for probe in probes):
        yield _MORE_COPIES_THAN_GUARANTEED
    yield _PROBE_LIMITATION


def _is_as_guaranteed(probe: ProbeAnswer) -> bool:
    return all(copy.measured == copy.guaranteed for copy in probe.measurement.copies)
