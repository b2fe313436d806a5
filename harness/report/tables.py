"""Computes the compact tables and the counts with which the terminal and the HTML page summarize a batch.

A *batch* is a set of runs, grouped into *test cases*. Each test case has a `state`, which `counts` if it affects
the verdict, and one representative run, `example`. In the *matrix*, its `row` is a fault scenario and its `column`
is a mode. Other test cases have an empty `row`.

The row `PROBE` is a run that stalls flushes to measure which copies of a write an acknowledgement waits for. It
yields a `MeasuredCopy` for each type of copy, and has a table of its own (`waits_for`), as does the row
`LATENCY` (`costs`).
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from harness.api.configuration import Copy, MeasuredCopy, detectable_percent
from harness.record.batch_result import (
    BatchResult,
    ProbeAnswer,
    TestCaseResult,
    TestCaseState,
    TradeOff,
)
from harness.record.summary import RunSummary
from harness.report import summary_text
from harness.scenario.builtin.latency import LATENCY
from harness.scenario.builtin.probe import PROBE
from harness.verdict import NOT_APPLICABLE, Verdict


class Entry(NamedTuple):
    """One value in a `Table`."""

    text: str
    verdict: Verdict | None = None
    """None if the value does not affect the verdict. A permitted loss has the verdict `passed`."""
    legend: tuple[str, ...] = ()
    """An explanation of each symbol in `text`."""
    test_case: TestCaseResult | None = None


class Table(NamedTuple):
    """A table that compares the modes. Every row has one entry for each column."""

    title: str
    columns: tuple[str, ...]
    rows: Mapping[str, tuple[Entry, ...]]
    notes: tuple[str, ...] = ()

    @property
    def legend(self) -> list[str]:
        """The explanations of the symbols that occur in the table, followed by the `notes`."""
        symbols = {line for row in self.rows.values() for entry in row for line in entry.legend}
        return [*sorted(symbols), *self.notes]


_INAPPLICABLE = Entry("-", legend=(f"- {NOT_APPLICABLE}",))
_UNSELECTED = Entry(".", legend=(". not selected, or in another shard",))
_PERMITTED = "* permitted by the mode"
_INCONCLUSIVE = "? inconclusive"
_DIFFERENT_FAULTS = "Some scenarios adapt their faults to the mode."

_COUNTED_AS = {
    TestCaseState.ERROR: "ended in an error",
    TestCaseState.KNOWN: "had only known findings",
    TestCaseState.FLAKY: "passed on retry",
    TestCaseState.WAITING: "deferred",
}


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


def losses(test_cases: Sequence[TestCaseResult]) -> Table:
    """Return the number of lost writes for each scenario and mode."""
    entries = {
        (case.row, case.column): _loss(case) for case in test_cases if case.row not in ("", PROBE, LATENCY)
    }
    table = _table("Writes lost", entries, missing=_UNSELECTED)
    modes = {case.example.mode for case in test_cases if case.row in table.rows and case.example}
    return table._replace(notes=(_DIFFERENT_FAULTS,)) if len(modes) > 1 else table


def costs(trade_offs: Sequence[TradeOff]) -> Table:
    """Return the median latency of writes in each mode, with healthy nodes and with a slow or a dead replica."""
    entries = {}
    for trade_off in trade_offs:
        for label, value in (
            ("healthy nodes", trade_off.latency),
            ("a slow replica", trade_off.with_slow_replica),
            ("a dead replica", trade_off.with_dead_replica),
        ):
            if value:
                entries[trade_off.mode, label] = Entry(value.text)
    if not entries:
        return _table("", entries)
    return _table(f"Median latency of a write, at a round trip of {trade_offs[0].round_trip_ms} ms", entries)


def waits_for(probes: Sequence[ProbeAnswer]) -> Table:
    """Return the copies for which each mode waits before it acknowledges a write."""
    entries = {
        (str(copy.copy), probe.title): _wait(copy) for probe in probes for copy in probe.measurement.copies
    }
    table = _table("An acknowledgement waits for", entries)
    copies = [
        copy for probe in probes for copy in probe.measurement.copies if copy.guaranteed and copy.samples
    ]
    samples = min((copy.samples for copy in copies), default=0)
    if not samples:
        return table
    percent = detectable_percent(samples)
    note = f"At least {samples} stalls per guarantee (would detect a miss rate above {percent}%)"
    counts = [copy.group_commit_samples for copy in copies if copy.copy is not Copy.REPLICA_MEMORY]
    if fewest := min(counts, default=0):
        note += f", and {fewest} for group commit ({detectable_percent(fewest)}%)"
    else:
        note += f", but group commit was {'only partly' if any(counts) else 'not'} tested"
    return table._replace(notes=(note,))


def _table(title: str, entries: Mapping[tuple[str, str], Entry], missing: Entry = _INAPPLICABLE) -> Table:
    columns = tuple(dict.fromkeys(column for _, column in entries))
    rows = {row: tuple(entries.get((row, column), missing) for column in columns) for row, _ in entries}
    return Table(title, columns, rows)


def _loss(test_case: TestCaseResult) -> Entry:
    """Return the number of lost writes, followed by the first character of each legend line that applies."""
    state = test_case.state
    run = test_case.example
    lost = run.lost if run else None
    if state is TestCaseState.WAITING:
        return Entry(_COUNTED_AS[state], test_case=test_case)
    if not state.counts and not lost:
        return _INAPPLICABLE._replace(test_case=test_case)
    if state in (TestCaseState.NOT_RUN, TestCaseState.ERROR):
        return Entry(state.outcome, state.verdict if test_case.counts else None, test_case=test_case)
    if state is TestCaseState.FAILING and run and (entry := _other_violation(run)):
        return entry._replace(test_case=test_case)
    symbols = {
        "! failed": state is TestCaseState.FAILING,
        _INCONCLUSIVE: state is TestCaseState.INCONCLUSIVE,
        _PERMITTED: lost and state in (TestCaseState.PASSING, TestCaseState.FLAKY),
        "# known finding": state is TestCaseState.KNOWN,
        "~ passed on retry": state is TestCaseState.FLAKY,
        _INAPPLICABLE.legend[0]: not state.counts,
    }
    legend = tuple(line for line, applies in symbols.items() if applies)
    text = ("unknown" if lost is None else str(lost)) + "".join(line[0] for line in legend)
    return Entry(text, state.verdict if state.counts else None, legend, test_case)


def _other_violation(run: RunSummary) -> Entry | None:
    """Return the entry of a failed run, unless it was not checked for lost writes or failed because of them."""
    if run.lost is None or run.forbidden or (run.lost and summary_text.only_unexpected(run)):
        return None
    legend = "other! a violation other than a lost write"
    if not run.lost:
        return Entry("other!", Verdict.FAILED, (legend,))
    of_losses = _PERMITTED if run.lost == run.permitted else _INCONCLUSIVE
    return Entry(f"{run.lost}{of_losses[0]} other!", Verdict.FAILED, (of_losses, legend))


def _wait(copy: MeasuredCopy) -> Entry:
    """Return the entry for one type of copy. `copy.measured` is the number of copies that were waited for."""
    if copy.measured is None:
        return Entry("?", Verdict.INCONCLUSIVE if copy.state == "missed" else None, ("? not measured",))
    if copy.state == "broken":
        return Entry("too few!" if copy.measured else "no!", Verdict.FAILED, ("! less than guaranteed",))
    if not copy.measured:
        return Entry("no", Verdict.PASSED)
    if not copy.waited_for:  # a result of release 0.7
        return Entry(copy.behaviour, Verdict.PASSED)
    if copy.or_replica:
        return Entry("yes+", Verdict.PASSED, ("+ or for one more replica's disk",))
    if copy.measured == copy.nodes:
        return Entry("yes" if copy.nodes == 1 else "all", Verdict.PASSED)
    return Entry(copy.waited_for, Verdict.PASSED)
