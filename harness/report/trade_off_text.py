"""Defines the table and the chart that compare what the modes guarantee, cost and lose.

A `TradeOff` holds the results of one mode, and becomes one row. A `Measure` is one column, such as the latency
with a slow replica. `table` has all columns, and `_in_short` is narrow enough for a terminal.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from operator import attrgetter
from typing import NamedTuple

from msgspec.structs import replace
lazy import networkx as nx

from harness.record.batch_result import BatchResult, MeasuredValue, TestCaseResult, TestCaseState, TradeOff
from harness.report import document, latency_text, overview, summary_text
from harness.report.document import (
    Block,
    Field,
    Fields,
    Figure,
    Kind,
    Level,
    Paragraph,
    Span,
    Table,
    Text,
    aside,
)
from harness.report.links import Links
from harness.report.summary_text import seconds
from harness.scenario.builtin.latency import PAUSE_S, PAUSED_SHARE
from harness.text import milliseconds
from harness.verdict import Verdict

QUESTION = "What does each mode cost, and how much can it lose?"
GUARANTEE = "An acknowledged write is"

_SAME = "same"
_ALIKE = "\N{ALMOST EQUAL TO}"
_MARK = "\N{DAGGER}"
"""Marks a latency that was measured on a busy host or on emulated processors."""


class Measure(NamedTuple):
    """A column of measured values."""

    heading: str
    value_of: Callable[[TradeOff], MeasuredValue | None]
    """Returns this column's value for one mode."""
    chart_heading: str = ""
    """Empty if the chart does not show the column."""
    short_heading: str = ""
    """The heading in the short table, if the column is a latency."""


def blocks(result: BatchResult, links: Links) -> Iterator[Block]:
    """Yield the comparison of the modes. `result.comparison.trade_offs` must not be empty."""
    trade_offs = result.comparison.trade_offs
    guarantees = [
        Field(trade_off.mode, _guarantee(trade_off)) for trade_off in trade_offs if trade_off.guarantee
    ]
    if guarantees and any(trade_off.latency or trade_off.mode_settings for trade_off in trade_offs):
        yield Paragraph(f"{GUARANTEE}:", level=Level.DIGEST)
        yield Fields(guarantees, level=Level.DIGEST)
    if needs_table(trade_offs):
        yield _in_short(trade_offs)
    yield table(result, links)
    charted = [measure for measure in measures(trade_offs) if measure.chart_heading]
    if charted and len(trade_offs) > 1:
        bars = {measure.chart_heading: list(_bars(measure, trade_offs)) for measure in charted}
        yield Figure("trade_offs.html", {"modes": [trade_off.mode for trade_off in trade_offs], "bars": bars})


def _guarantee(trade_off: TradeOff) -> Text:
    changes = f"Acked set {trade_off.mode_settings}" if trade_off.mode_settings else ""
    return (trade_off.guarantee, aside(changes)) if trade_off.guarantee or changes else ""


def needs_table(trade_offs: Sequence[TradeOff]) -> bool:
    """Return whether the default output has more to compare than `in_a_sentence` can say."""
    return len(trade_offs) > 1 or any(trade_off.latency for trade_off in trade_offs)


def table(result: BatchResult, links: Links) -> Table:
    """Return the table of what each mode guarantees, costs and loses."""
    test_cases = {case.name: case for case in result.test_cases}
    names = [trade_off.mode for trade_off in result.comparison.trade_offs]
    rows = []
    for trade_off in result.comparison.trade_offs:
        row: dict[str, Text] = {"Mode": trade_off.mode, GUARANTEE: _guarantee(trade_off)}
        for measure in measures(result.comparison.trade_offs):
            value = measure.value_of(trade_off)
            if value and measure.short_heading:
                value = replace(value, detail=_latency_remark(value, trade_off, names))
            row[measure.heading] = (
                _entry(measure, value, test_cases.get(value.test_case), links) if value else "not run"
            )
        rows.append(row)
    modes = document.table(QUESTION, rows, (*_notes(result), *_named_scenarios(result)), missing="varies")
    return replace(modes, level=Level.DETAIL, name="modes", style="modes")


def _in_short(trade_offs: Sequence[TradeOff]) -> Table:
    """Return the latencies, the worst loss and the RTO of each mode. `trade_offs` must not be empty."""
    rows = []
    latencies = [measure for measure in measures(trade_offs) if measure.short_heading]
    for trade_off in trade_offs:
        row: dict[str, str | None] = {"": trade_off.mode}
        for measure in latencies:
            value = measure.value_of(trade_off)
            row[measure.short_heading] = _latency_in_short(value) if value else None
        row |= _loss_in_short(trade_off.worst_loss)
        row["RTO"] = trade_off.rto.text if trade_off.rto else None
        rows.append(row)
    notes = list(_legend(trade_offs, latencies))
    short = document.table("Cost and risk", rows if notes else [], notes, missing="-")
    return replace(short, compact=True, level=Level.DIGEST)


def _latency_in_short(value: MeasuredValue) -> str:
    """The legend has the unit, so that all columns fit into a terminal."""
    text = _text(value, _SAME).replace(" ms", "").replace("writes stop", "stopped")
    return _marked(value, text)


def _marked(value: MeasuredValue, text: str) -> str:
    return f"{text}{_MARK}" if value.disturbances else text


def _disturbances(trade_offs: Sequence[TradeOff]) -> str:
    """Return the legend of the mark, or "" if no latency has it."""
    values = (measure.value_of(trade_off) for measure in measures(trade_offs) for trade_off in trade_offs)
    kinds = sorted({kind for value in values if value for kind in value.disturbances})
    return f"{_MARK} {', '.join(kinds)}" if kinds else ""


def _text(value: MeasuredValue, same: str) -> str:
    """Return the text of a value. A latency that a fault has not changed measurably is replaced with `same`."""
    return value.text.replace(milliseconds(value.number), same) if value.as_healthy else value.text


def _legend(trade_offs: Sequence[TradeOff], latencies: Sequence[Measure]) -> Iterator[str]:
    """Yield what the values of the short table mean, and which of its latencies cannot be told apart."""
    if latencies:
        yield f"Median ms at a {trade_offs[0].round_trip_ms:g} ms round trip"
        yield f"slow: {PAUSED_SHARE:.0%} paused"
    if any(trade_off.worst_loss for trade_off in trade_offs):
        if sources := {
            trade_off.rto.detail for trade_off in trade_offs if trade_off.rto and trade_off.rto.detail
        }:
            yield f"RTO: {sources.pop() if len(sources) == 1 else 'in one scenario each'}"
        yield "RPO: span of the worst loss"
    if disturbances := _disturbances(trade_offs):
        yield disturbances
    columns_by_groups = defaultdict(list)
    for measure in latencies:
        columns_by_groups[_alike_in_short(measure, trade_offs)].append(measure.short_heading)
    alike = [f"{groups} ({', '.join(columns)})" for groups, columns in columns_by_groups.items() if groups]
    if alike:
        yield f"Cannot be told apart: {'; '.join(alike)}"


def _alike_in_short(measure: Measure, trade_offs: Sequence[TradeOff]) -> str:
    """Name the largest groups in which a column cannot tell any two modes apart, or return ""."""
    modes = [trade_off.mode for trade_off in trade_offs]
    values = {trade_off.mode: measure.value_of(trade_off) for trade_off in trade_offs}
    pairs = [(mode, other) for mode, value in values.items() if value for other in value.alike]
    groups = [sorted(group, key=modes.index) for group in nx.find_cliques(nx.Graph(pairs))]
    groups.sort(key=lambda group: [modes.index(mode) for mode in group])
    return ", ".join(_name_group(group, modes) for group in groups)


def _name_group(group: Sequence[str], modes: Sequence[str], separator: str = " = ") -> str:
    match [mode for mode in modes if mode not in group]:
        case []:
            return "all"
        case [other] if len(group) > 2:
            return f"all but {other}"
    return separator.join(group)


def in_a_sentence(trade_off: TradeOff, *, beside_restores: bool = False) -> str:
    """Return the RPO of a mode's worst loss and its RTO, or "" if neither was measured."""
    rpo = "RPO of the mode" if beside_restores else "RPO"
    phrases = []
    loss = trade_off.worst_loss
    if loss and loss.rpo:
        lag = f" ({summary_text.lag(loss.rpo.lag)})" if loss.rpo.lag else ""
        phrases.append(f"{rpo}: {seconds(loss.rpo.seconds)} {loss.detail}{lag}.")
    elif loss and loss.number == 0:
        phrases.append(f"{rpo}: 0 s.")
    if trade_off.rto:
        phrases.append(f"RTO: {f'{trade_off.rto.text} {trade_off.rto.detail}'.strip()}.")
    return " ".join(phrases)


def measures(trade_offs: Sequence[TradeOff]) -> list[Measure]:
    """Return the measures whose scenario was selected for at least one mode. `trade_offs` must not be empty."""
    healthy_heading = f"Latency at a round trip of {trade_offs[0].round_trip_ms:g} ms"
    all_measures = (
        Measure(healthy_heading, attrgetter("latency"), healthy_heading, "healthy"),
        Measure("Its 99th percentile", attrgetter("p99"), short_heading="p99"),
        Measure("With a slow replica", attrgetter("with_slow_replica"), short_heading="slow"),
        Measure("With a dead replica", attrgetter("with_dead_replica"), short_heading="dead"),
        Measure(
            "Lost when the primary is destroyed",
            attrgetter("lost_with_primary"),
            "RPO when the primary is destroyed",
        ),
        Measure(
            "Lost if replicas also lose power",
            attrgetter("lost_with_power"),
            "RPO if replicas also lose power",
        ),
        Measure("Highest RPO in any scenario", attrgetter("worst_loss")),
        Measure("Writes resumed after (RTO)", attrgetter("rto")),
    )
    return [measure for measure in all_measures if any(map(measure.value_of, trade_offs))]


def _bars(measure: Measure, trade_offs: Sequence[TradeOff]) -> Iterator[tuple[str, float]]:
    """Yield the label of each mode's bar, and its length as a fraction of the longest bar."""
    # All columns of losses share one scale.
    charted = (other for other in measures(trade_offs) if other.chart_heading)
    alike = [other for other in charted if other.short_heading == measure.short_heading]
    longest_s = max(_bar(other, other.value_of(trade_off))[1] for other in alike for trade_off in trade_offs)
    for trade_off in trade_offs:
        label, length_s = _bar(measure, measure.value_of(trade_off))
        yield label, length_s / longest_s if length_s else 0.0


def _bar(measure: Measure, value: MeasuredValue | None) -> tuple[str, float]:
    """Return the label and the length, in seconds, of a latency or an RPO."""
    if value is None:
        return "not run", 0.0
    if value.rpo:
        return seconds(value.rpo.seconds), value.rpo.seconds
    return _marked(value, value.text), (value.number or 0.0) if measure.short_heading else 0.0


def _latency_remark(value: MeasuredValue, trade_off: TradeOff, modes: Sequence[str]) -> str:
    """Return what stands below a latency. The page of the run has the number of writes behind each median."""
    if value.number is None:
        return value.detail
    if value.as_healthy:
        return milliseconds(value.number)
    others = [mode for mode in modes if mode != trade_off.mode]
    names = _name_group(value.alike, others, ", ") if len(others) > 1 else ", ".join(value.alike)
    alike = f"{_ALIKE} {names}" if value.alike else ""
    return "; ".join(filter(None, (value.detail if value is trade_off.p99 else "", alike)))


def _entry(measure: Measure, value: MeasuredValue, test_case: TestCaseResult | None, links: Links) -> Text:
    text = _marked(value, _text(value, f"{_SAME} as healthy"))
    remarks = [value.detail]
    if value.rpo:
        text = f"RPO {seconds(value.rpo.seconds)}"
        remarks = [f"{value.text} {value.detail}", summary_text.lag(value.rpo.lag) if value.rpo.lag else ""]
    has_failed = test_case and test_case.state is TestCaseState.FAILING
    failure = Span(" ✘ failed" if has_failed else "", Kind.STRONG, Verdict.FAILED)
    block = latency_text.NAME if measure.short_heading else ""
    return links.to_test_case(text, test_case, block), failure, *map(aside, remarks)


def _loss_in_short(loss: MeasuredValue | None) -> dict[str, str | None]:
    if loss is None or loss.number is None:
        return {"lost": "?" if loss else None, "RPO": None, "lag": None}
    rpo = loss.rpo
    without_rpo = "?" if loss.number else "0 s"
    return {
        "lost": f"{loss.number:,.0f}",
        "RPO": seconds(rpo.seconds) if rpo else without_rpo,
        "lag": seconds(rpo.lag.seconds) if rpo and rpo.lag else "-",
    }


def _named_scenarios(result: BatchResult) -> Iterator[str]:
    """Describe the fault scenarios that caused the worst losses."""
    descriptions = result.comparison.losses.fault_scenarios if result.comparison.losses else {}
    worst = {
        trade_off.worst_loss.test_case for trade_off in result.comparison.trade_offs if trade_off.worst_loss
    }
    for name in dict.fromkeys(case.row for case in result.test_cases if case.name in worst):
        if name in descriptions:
            yield f"In {name}, {descriptions[name][0]}."


def _notes(result: BatchResult) -> Iterator[str]:
    """Yield sentences that say what the values mean."""
    trade_offs = result.comparison.trade_offs
    has_replicas = any(run.has_replicas for run in overview.examples(result.test_cases) if run.acknowledged)
    if any(trade_off.worst_loss for trade_off in trade_offs):
        rpo = "The RPO (recovery point objective) is the time span of the lost writes."
        longer = (
            "It grows with the isolation or the lag. "
            "A mode that permits losses can lose more than it did here, even if it lost nothing."
        )
        yield f"{rpo} {longer}" if has_replicas else rpo
    if any(trade_off.rto for trade_off in trade_offs):
        yield (
            "The RTO (recovery time objective) is the longest time without an acknowledged write in the one "
            "scenario that it names. "
            "If writes need the failed node, it includes the wait until Acked restored that node."
        )
    if any(trade_off.lost_with_primary for trade_off in trade_offs):
        yield "A destroyed primary loses its power and disk."
    if len(trade_offs) > 1 and any(trade_off.lost_with_power for trade_off in trade_offs):
        yield "Only as many replicas lose power as a mode waits for, or all if it waits for none."
    if any(trade_off.latency for trade_off in trade_offs):
        yield (
            "A latency is the median of the writes, with a delay added between the nodes. "
            f"The slow replica is paused {PAUSED_SHARE:.0%} of the time, for {PAUSE_S:g} s at a stretch."
        )
        if any(
            value and value.alike for trade_off in trade_offs for value in (trade_off.latency, trade_off.p99)
        ):
            yield f"{_ALIKE} names the modes from which a latency cannot be told apart."
        if disturbances := _disturbances(trade_offs):
            yield f"{disturbances}: this latency is probably higher than on idle hardware."
    else:
        yield "These runs did not measure the latency."
