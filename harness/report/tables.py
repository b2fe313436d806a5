"""Defines the tables and the counts that summarize the test cases of a batch.

A *batch* is a set of runs, grouped into *test cases*. Each test case has a `state`, which `counts` if it affects
the verdict, and one representative run, `example`. In the *matrix*, its `row` is a fault scenario and its `column`
is a mode. Other test cases have an empty `row`. The rows `PROBE` and `LATENCY` have tables of their own, in
`probe_text` and `trade_off_text`.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence

from msgspec.structs import replace

from harness.api.losses import CONSISTENT
from harness.record.batch_result import (
    SUMMED,
    BatchResult,
    TestCaseResult,
    TestCaseState,
)
from harness.record.result import Latency
from harness.record.summary import RunSummary
from harness.report import failures, summary_text
from harness.report.document import BREAK, Entry, Kind, Row, Span, Table, Text, aside, joined, on_page, table
from harness.report.links import Links
from harness.report.summary_text import seconds
from harness.scenario.builtin.latency import LATENCY
from harness.scenario.builtin.probe import PROBE
from harness.text import milliseconds, plural, upper_first
from harness.verdict import NOT_APPLICABLE, Verdict

FAILURE = Span("!", Kind.SYMBOL, Verdict.FAILED)

_NOT_APPLICABLE = ("-", f" {NOT_APPLICABLE}")
_INAPPLICABLE = Entry("-", legend=(_NOT_APPLICABLE,))
_UNSELECTED = Entry(".", legend=(". not selected, or in another shard",))
_PERMITTED = ("*", " permitted by the mode")
_CONSISTENT = ("+", f" {CONSISTENT}")
_INCONCLUSIVE = ("?", " inconclusive")
_FAULTS = "Faults"
_DIFFERENT_FAULTS = "Some scenarios adapt their faults to the mode."

_COUNTED_AS = {
    TestCaseState.ERROR: "ended in an error",
    TestCaseState.KNOWN: "had only known findings",
    TestCaseState.FLAKY: "passed on retry",
    TestCaseState.WAITING: "deferred",
}


def matrix(
    title: str,
    entries: Mapping[tuple[str, str], Entry],
    notes: Iterable[str] = (),
    missing: Entry = _INAPPLICABLE,
) -> Table:
    """Return a table of short values whose keys are (row, column). Its first column has no heading."""
    rows: list[Row] = [
        {"": name, **{column: entries.get((name, column)) for _, column in entries}}
        for name in dict.fromkeys(name for name, _ in entries)
    ]
    return replace(table(title, rows, notes, missing), compact=True, style="matrix")


def _statistics(run: RunSummary, *, with_failovers: bool) -> Row:
    """Return the columns with the statistics of a run."""
    all_permitted = run.lost and run.lost == run.permitted and run.looked_for == run.acknowledged
    losses = run.brief_loss if all_permitted and not run.restores else summary_text.losses(run)
    rpo = seconds(run.rpo.seconds) if run.lost and run.rpo else summary_text.rpo(run.rpo)
    return {
        "acknowledged": f"{run.acknowledged:,}",
        "losses": losses,
        "failovers": str(run.failovers) if with_failovers else None,
        "RPO": rpo,
        "RTO": seconds(run.rto),
        "p50": milliseconds(run.timing.latency.p50),
        "p99": milliseconds(run.timing.latency.p99),
    }


def all_test_cases(result: BatchResult, links: Links) -> Table:
    """Return the table of all test cases, under the headings of their fault scenarios."""
    with_failovers = result.has_primary
    groups = result.comparison.losses.groups if result.comparison.losses else {}
    by_heading: dict[str, list[Row]] = {heading: [] for heading in groups}
    for test_case in result.test_cases:
        heading = next(
            (heading for heading, names in groups.items() if test_case.row in names), "other test cases"
        )
        row = {
            "test case": (links.to_test_case(test_case.name, test_case), on_page(_about(test_case, links))),
            "verdict": _badge(test_case, result, links),
            "runs": str(test_case.runs),
            **_sums(test_case, with_failovers=with_failovers),
        }
        by_heading.setdefault(heading, []).append(row)
    rows: list[Row] = []
    for heading, members in by_heading.items():
        if members and len(by_heading) > 1:
            rows.append({"test case": heading.upper()})
        rows += members
    return replace(table("All test cases", rows), name="list")


def side_by_side(result: BatchResult, links: Links) -> Table:
    """Return the table of the test cases that ran on several backends, with a column for each backend."""
    by_title = defaultdict[str, dict[str, Text]](dict)
    for case in result.test_cases:
        if run := case.example:
            by_title[case.title][run.backend] = (_badge(case, result, links), aside(_in_short(run)))
    rows: list[Row] = [
        {"test case": title, **by_backend} for title, by_backend in by_title.items() if len(by_backend) > 1
    ]
    return replace(table("Side by side", rows, missing="not run"), style="comparison")


def combinations(result: BatchResult, links: Links) -> Table:
    """Return the table of the combinations that each test case has covered."""
    test_cases = {case.name: case for case in result.test_cases}
    rows: list[Row] = [
        {
            "test case": links.to_test_case(coverage.test_case, test_cases.get(coverage.test_case)),
            "runs": on_page(_each_run(coverage.directories, links)),
            "effective rounds": f"{coverage.effective_rounds} of {coverage.rounds}",
            "pairs": f"{coverage.covered_pairs} of {coverage.possible_pairs}",
            "triples": f"{coverage.covered_triples:,} of {coverage.possible_triples:,}",
            "values never reached": "; ".join(coverage.never_reached) or "none",
        }
        for coverage in result.combinations
    ]
    return table("Combinations", rows)


def _each_run(directories: Iterable[str], links: Links) -> Text:
    """Return a numbered link to each run that has a page."""
    with_page = enumerate((directory for directory in directories if directory in links.with_pages), 1)
    return joined((links.to_run(f"run {number}", directory) for number, directory in with_page), ", ")


def counts(result: BatchResult) -> dict[TestCaseState, str]:
    """Return a phrase such as "99 passed" for each state, the most severe first. Fuzzing counts seeds."""
    verdicts = Counter(result.verdicts) - Counter(result.known_verdicts)
    seeds = {TestCaseState.of(verdict): count for verdict, count in verdicts.items()}
    if result.verdicts and result.known_verdicts:
        seeds[TestCaseState.KNOWN] = sum(result.known_verdicts.values())
    return describe_counts(seeds or Counter(case.state for case in result.test_cases))


def describe_counts(by_state: Mapping[TestCaseState, int]) -> dict[TestCaseState, str]:
    """Like `counts`, for states that have already been counted."""
    return {
        state: f"{by_state[state]} {_COUNTED_AS.get(state, state.outcome)}"
        for state in TestCaseState
        if state in by_state
    }


def crash_count(result: BatchResult) -> str:
    """Return a phrase such as "2 runs with a tolerated crash", or "" if there was no such crash."""
    return f"{plural(result.crashes.runs, 'run')} with a tolerated crash" if result.crashes.runs else ""


def in_matrix(test_cases: Sequence[TestCaseResult]) -> list[TestCaseResult]:
    """Return the test cases that the table of lost writes shows."""
    return [case for case in test_cases if case.row not in ("", PROBE, LATENCY)]


def losses(result: BatchResult, links: Links) -> Table:
    """Return the matrix with the number of lost writes for each scenario and mode. A page describes each row."""
    shown = in_matrix(result.test_cases)
    entries = {}
    for case in shown:
        entry = _loss(case)
        entries[case.row, case.column] = replace(
            entry,
            text=links.to_test_case(entry.text, case),
            hint=f"{case.name}: {case.headline}",
            style="lost" if case.example and case.example.lost else "",
        )
    scenarios = result.comparison.losses.fault_scenarios if result.comparison.losses else {}
    for row in dict.fromkeys(case.row for case in shown):
        entries[row, _FAULTS] = Entry(on_page(upper_first(scenarios[row][0])) if row in scenarios else "")
    modes = {case.example.mode for case in shown if case.example}
    counts = matrix("Writes lost", entries, [_DIFFERENT_FAULTS] if len(modes) > 1 else [], _UNSELECTED)
    return replace(counts, name="matrix", column_styles={_FAULTS: "description"})


def _badge(test_case: TestCaseResult, result: BatchResult, links: Links) -> Text:
    verdict = None if result.excludes(test_case) else test_case.state.verdict
    return links.to_test_case(Span(str(test_case.state.outcome), Kind.BADGE, verdict), test_case)


def _about(test_case: TestCaseResult, links: Links) -> Text:
    """Return what follows the name of a test case: which run represents it, and what happened in that run."""
    run = test_case.example
    if run is None:
        return BREAK, test_case.headline
    if test_case.runs > 1:
        which = f"{test_case.alike} of {test_case.runs} runs, such as seed {run.seed}"
    else:
        which = "" if test_case.row else run.mode
    which = " · ".join(filter(None, (which, run.made_on)))
    left_out = summary_text.left_out(run) if test_case.row else ""
    retry = (BREAK, failures.first_attempt(run, links)) if run.first_attempt else ""
    return " ", Span(which, Kind.SOFT), BREAK, test_case.headline, retry, aside(left_out)


def _sums(test_case: TestCaseResult, *, with_failovers: bool) -> Row:
    """Return the statistics of a test case. Of several runs, it shows the sums, and omits the times."""
    run = test_case.example
    if run is None or run.skipped:
        return {}
    if test_case.totals.runs > 1:
        run = replace(run, **{name: getattr(test_case.totals, name) for name in (*SUMMED, "restores")})
        timing = replace(run.timing, latency=Latency())
        run = replace(run, lost=run.lost if run.looked_for else None, rpo=None, rto=None, timing=timing)
    return _statistics(run, with_failovers=with_failovers)


def _in_short(run: RunSummary) -> str:
    if run.skipped:
        return ""
    changes = f", {summary_text.primary_changes(run)}" if run.has_primary else ""
    return f"{run.brief_loss}{changes}, RTO {seconds(run.rto)}, p50 {milliseconds(run.timing.latency.p50)}"


def _loss(test_case: TestCaseResult) -> Entry:
    """Return the number of lost writes, followed by the symbol of each legend line that applies."""
    state = test_case.state
    run = test_case.example
    lost = run.lost if run else None
    if state is TestCaseState.WAITING:
        return Entry(_COUNTED_AS[state])
    if not state.counts and not lost:
        return _INAPPLICABLE
    if state in (TestCaseState.NOT_RUN, TestCaseState.ERROR):
        return Entry(state.outcome, state.verdict if test_case.counts else None)
    if state is TestCaseState.FAILING and run and (entry := _other_violation(run)):
        return entry
    symbols: dict[tuple[Text, str], object] = {
        (FAILURE, " failed"): state is TestCaseState.FAILING,
        _INCONCLUSIVE: state is TestCaseState.INCONCLUSIVE,
        _permission(test_case.totals.assumed): lost and state in (TestCaseState.PASSING, TestCaseState.FLAKY),
        ("#", " known finding"): state is TestCaseState.KNOWN,
        ("~", " passed on retry"): state is TestCaseState.FLAKY,
        _NOT_APPLICABLE: not state.counts,
    }
    legend = tuple(line for line, applies in symbols.items() if applies)
    text = ("unknown" if lost is None else str(lost), *(symbol for symbol, _ in legend))
    return Entry(text, state.verdict if state.counts else None, legend)


def _permission(assumed: int) -> tuple[str, str]:
    return _CONSISTENT if assumed else _PERMITTED


def _other_violation(run: RunSummary) -> Entry | None:
    """Return the entry of a failed run, unless it was not checked for lost writes or failed because of them."""
    if run.lost is None or run.forbidden or (run.lost and run.expected_no_loss):
        return None
    other = ("other", FAILURE)
    legend = (other, " a violation other than a lost write")
    if any(restore.missing for restore in run.restores):
        other = ("restore", FAILURE)
        legend = (other, " a restore lacked writes that it had to contain")
    if not run.lost:
        return Entry(other, Verdict.FAILED, (legend,))
    of_losses = _permission(run.assumed) if run.lost == run.permitted else _INCONCLUSIVE
    return Entry((f"{run.lost}{of_losses[0]} ", other), Verdict.FAILED, (of_losses, legend))
