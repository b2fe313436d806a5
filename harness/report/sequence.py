"""Builds the sequence chart of a run, and formats it as text.

In the chart, time runs downward, with one column for the clients and one for each node. The rows show client
operations, faults and node events (records that a node emits, such as "elected" or "stored entry 7"). For a long
run, the chart shows only the rows near the faults and near the events that led to the most severe violation.

A violation is a `RootCause`. Its `lines` are the timed events that led to it, and the guarantee was violated at
the `decisive` line. It *cites* up to two operations: the one that shows the violation, and a lost write.
`build_chart` creates the rows, marks those of the first violation (`mark_cause`), and selects the rows to show
(`excerpt`). These functions also use `Row.kind` to recognize rows: `wrong` is the last row of a cited operation,
and `read` is a node's final state.
"""

import sys
import textwrap
from bisect import bisect_left, bisect_right, insort
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from functools import reduce
from itertools import groupby
from operator import and_
from typing import Any, Final, TypeGuard, assert_never

from msgspec import Struct
from msgspec.structs import replace
lazy import numpy as np

from harness.analysis import run_analysis
from harness.api.events import NodeEvent, Stored
from harness.api.injection import Injection
from harness.api.progress import StatusSample
from harness.api.system import Role
from harness.api.workload import Workload, is_final_read
from harness.history.operation import Operation, Outcome
from harness.record.recording import Recording
from harness.record.result import RootCause, ranges
from harness.report import summary_text
from harness.text import brief, plural
from harness.verdict import Verdict
lazy from harness.history.columns import Ints

CLIENTS: Final = "clients"
MOST_VALUES: Final = 12
"""The maximum number of values that a row shows from the result of a read."""


class Row(Struct, frozen=True, kw_only=True):
    """One row of the chart."""

    at_ns: int
    who: str | None
    """The column: a node's name or `CLIENTS`. If it is None, the row spans all columns."""
    kind: str
    """The row's CSS class, such as `call`, `ok`, `lost` or `fault`."""
    text: str
    operation: int | None = None
    injection: int | None = None
    """The id of the fault injection that starts or ends in this row."""
    marks: tuple[str, ...] = ()
    """Notes that explain the row's role in a violation."""


def operation_rows(history: Iterable[Operation], workload: Workload, stopped_ns: int | None) -> Iterator[Row]:
    """Yield a row for each invocation and each response. Both rows carry the operation's id."""
    final: list[Operation] = []
    others: list[Operation] = []
    for operation in history:
        if stopped_ns is not None and is_final_read(operation, node=operation.node, stopped_ns=stopped_ns):
            final.append(operation)
        else:
            others.append(operation)
    others.sort(key=lambda operation: operation.call_ns)
    for operation in others:
        number = operation.id
        name = f"{number} (the harness)" if operation.process < 0 else f"{number}"
        text = f"→ {name}: {operation.f} {' '.join(map(_argument, operation.args))}"
        call = Row(at_ns=operation.call_ns, who=CLIENTS, kind="call", text=brief(text), operation=number)
        yield call
        if operation.return_ns is not None:
            text = f"← {number}: {_response(operation, workload)}"
            yield replace(call, at_ns=operation.return_ns, kind=str(operation.outcome), text=brief(text))
    yield from _final_reads(final, workload)


def _final_reads(reads: Sequence[Operation], workload: Workload) -> Iterator[Row]:
    """Yield each node's final state. If many values are on all nodes, those values are counted, not listed."""
    seen: dict[str, Counter[str]] = {}
    at_ns: dict[str, int] = {}
    for read in reads:
        assert read.node is not None, "a final read asks one node"
        seen.setdefault(read.node, Counter()).update(f"{key}={value}" for key, value in workload.sees(read))
        at_ns[read.node] = read.return_ns or read.call_ns
    shared = reduce(and_, seen.values()) if len(seen) > 1 else Counter()
    if shared.total() <= MOST_VALUES:
        shared = Counter()
    for node, values in seen.items():
        own = list((values - shared).elements())
        parts = [f"{shared.total()} values common to all"] if shared else []
        parts += own[:MOST_VALUES]
        if len(own) > MOST_VALUES:
            parts.append(f"{len(own) - MOST_VALUES} more")
        text = f"final read: {', '.join(parts) or 'nothing'}"
        yield Row(at_ns=at_ns[node], who=node, kind="read", text=brief(text))


def _response(operation: Operation, workload: Workload) -> str:
    match operation.outcome:
        case Outcome.OK:
            index = (operation.epoch, operation.offset)
            where = "" if None in index else " {}:{}".format(*index)
            value = _value(operation, is_write=bool(workload.writes(operation)))
            shown = f" = {value}" if value else ""
            degraded = ", degraded" if operation.degraded else ""
            return f"{operation.f} ok, {operation.node}{where}{degraded}{shown}"
        case Outcome.FAIL:
            return f"{operation.f} refused"
        case Outcome.INFO:
            return f"{operation.f} unknown"
        case _:
            assert_never(operation.outcome)


def _value(operation: Operation, *, is_write: bool) -> str:
    """Format the value of a response. For a transaction, show only what it read. For a plain write, return ""."""
    value = operation.value
    asked = operation.args[0] if operation.args else None
    if value is None and is_write:
        return ""
    if _is_transaction(asked) and _is_transaction(value) and len(asked) == len(value):
        # A micro-operation is a read if its last element, the value, was None in the request.
        read = [micro_op for micro_op, before in zip(value, asked, strict=True) if before[-1] is None]
        return "; ".join(" ".join((*map(str, micro_op[:-1]), _short(micro_op[-1]))) for micro_op in read)
    if _is_key_list(asked) and isinstance(value, list | tuple) and len(asked) == len(value):
        return "; ".join(f"{key} {_short(item)}" for key, item in zip(asked, value, strict=True))
    return _short(value)


def _short(value: Any) -> str:
    if not isinstance(value, list | tuple) or len(value) <= MOST_VALUES:
        return str(value)
    half = MOST_VALUES // 2
    ends = [*map(str, value[:half]), f"… {len(value) - 2 * half} more …", *map(str, value[-half:])]
    return f"[{', '.join(ends)}]"


def _argument(argument: Any) -> str:
    if _is_transaction(argument):
        return "; ".join(
            " ".join(str(part) for part in micro_op if part is not None) for micro_op in argument
        )
    return ", ".join(argument) if _is_key_list(argument) else _short(argument)


def _is_key_list(value: Any) -> TypeGuard[Sequence[str]]:
    return isinstance(value, list | tuple) and bool(value) and all(isinstance(part, str) for part in value)


def _is_transaction(value: Any) -> TypeGuard[Sequence[Sequence[Any]]]:
    return (
        isinstance(value, list | tuple)
        and bool(value)
        and all(isinstance(micro_op, list | tuple) and bool(micro_op) for micro_op in value)
    )


def node_rows(events: Iterable[NodeEvent]) -> Iterator[Row]:
    """Yield the rows of node events."""
    for event in events:
        if text := summary_text.describe(event):
            kind = "routine" if summary_text.is_routine(event) else "major"
            yield Row(at_ns=event.at_ns, who=event.node, kind=kind, text=brief(text))


def role_changes(samples: Iterable[StatusSample]) -> Iterator[Row]:
    """Yield a row whenever a node's role changes between two status samples."""
    latest: dict[str, str] = {}
    for sample in samples:
        text = f"answers as {sample.role}" if sample.role else "does not answer"
        if latest.get(sample.node) != text:
            latest[sample.node] = text
            kind = "major" if sample.role is Role.PRIMARY else "routine"
            yield Row(at_ns=sample.at_ns, who=sample.node, kind=kind, text=text)


def fault_rows(injections: Iterable[Injection]) -> Iterator[Row]:
    """Yield a row for the start of each fault injection, and one for its end."""
    for injection in injections:
        what = f"{injection.fault} {', '.join(injection.intended_targets)}".rstrip()
        start = Row(at_ns=injection.from_ns, who=None, kind="fault", text=what, injection=injection.id)
        yield start
        if injection.healing_ns is not None:
            yield replace(start, at_ns=injection.healing_ns, text=f"end of {what}")


MOST_ROWS: Final = 80
"""A run with up to this many rows is shown in full."""
EXCERPT_ROWS: Final = 36
"""The number of rows that are shown for a longer run."""
MOST_EVENTS: Final = 20_000
"""If a run has more operations or node events than this, rows are built only near the violation and the faults."""
MOST_FAULTS: Final = 5
"""At most this many faults are marked as causes. A long run also shows rows around at most this many faults."""
MOST_REPEATS: Final = 5
"""If a node repeats an event more often than this, most of the repetitions are omitted."""


class Gap(Struct, frozen=True, kw_only=True):
    """A placeholder for omitted rows. `rows` is their number, or None if they were not counted."""

    rows: int | None

    @property
    def text(self) -> str:
        """The text that is shown in place of the rows."""
        return f"{'rows' if self.rows is None else plural(self.rows, 'row')} left out"


class Chart(Struct, frozen=True, kw_only=True):
    """The rows of a run, and its violations. `Row.marks` refers only to the first violation."""

    columns: tuple[str, ...]
    rows: tuple[Row | Gap, ...]
    violations: tuple[RootCause, ...]


def build_chart(recording: Recording, causes: Iterable[RootCause]) -> Chart:
    """Return the chart of a checked run. Raises DamagedError or UsageError if the recording cannot be read."""
    violations = tuple(cause for cause in causes if cause.verdict is Verdict.FAILED)
    # The times around which a long run shows its rows.
    moments_ns = [line.at_ns for cause in violations[:1] for line in cause.lines if line.at_ns is not None]
    moments_ns += [cause.lost_ns for cause in violations[:1] if cause.lost_ns is not None]
    operations: Iterable[Operation] = recording.history
    events = recording.reports.events
    cited = recording.history.with_ids(_cited_operations(violations[0]) if violations else ())
    for operation in cited:
        end_ns = operation.return_ns or operation.call_ns
        moments_ns += [operation.call_ns, end_ns, *_copied_ns(operation, events)]
    faults = list(fault_rows(recording.injections))
    stopped_ns = recording.state.workload.stopped_ns if recording.state else None
    is_long = max(len(recording.history), len(events)) > MOST_EVENTS
    if is_long:
        centres_ns = [*moments_ns, *(row.at_ns for row in faults)]
        columns = recording.history.columns
        near = (_nearest(times_ns, centres_ns) for times_ns in (columns.call_ns, columns.end_ns))
        near_ids = columns.id[np.concatenate(tuple(near))].tolist()
        operations = recording.history.with_ids((*near_ids, *(op.id for op in cited)))
        stopped_ns = None  # Do not summarize the final reads, because only some of them were selected.
        events_ns = np.array([event.at_ns for event in events], np.int64)
        events = tuple(events[index] for index in _nearest(events_ns, centres_ns))
    changes = node_rows(events) if events else role_changes(recording.statuses)
    rows = [*faults, *operation_rows(operations, recording.workload, stopped_ns), *changes]
    rows.sort(key=lambda row: row.at_ns)
    if events and not is_long:
        rows = collapse_repeats(rows)
    if violations:
        rows = mark_cause(rows, violations[0])
    shown = excerpt(rows, moments_ns, EXCERPT_ROWS) if is_long or len(rows) > MOST_ROWS else rows
    return Chart(
        columns=(CLIENTS, *recording.scenario.machine_names),
        rows=tuple(Gap(rows=None) if is_long and isinstance(row, Gap) else row for row in shown),
        violations=violations,
    )


def _copied_ns(operation: Operation, events: Iterable[NodeEvent]) -> Iterator[int]:
    """Yield each time at which a node reported that it had stored the operation's log entry."""
    for event in events:
        if (
            isinstance(event, Stored)
            and event.epoch == operation.epoch
            and event.first <= (operation.offset or -1) <= event.last
        ):
            yield event.at_ns


def _nearest(times_ns: Ints, centres_ns: Sequence[int]) -> Ints:
    """Return the indexes of the `MOST_ROWS` times before and after each of the centres, sorted by time."""
    order = np.argsort(times_ns, kind="stable")
    chosen = np.zeros(len(order), np.bool_)
    for index in np.searchsorted(times_ns, centres_ns, sorter=order).tolist():
        chosen[max(0, index - MOST_ROWS) : index + MOST_ROWS] = True
    return order[chosen]


def mark_cause(rows: Sequence[Row], cause: RootCause) -> list[Row]:
    """Mark the faults and operations involved in a violation, and insert a row for the event that caused it."""
    rows = list(rows)
    lost = list(ranges(cause.lost))
    broken_ns = None

    def mark(index: int, text: str) -> None:
        rows[index] = replace(rows[index], marks=(*rows[index].marks, text))

    for line in cause.lines:
        if line.decisive and line.at_ns is not None:
            broken_ns = line.at_ns
            row = Row(at_ns=broken_ns, who=None, kind="decisive", text=brief(line.text))
            insort(rows, row, key=lambda row: row.at_ns)
    faults = dict.fromkeys(cause.injections[1:MOST_FAULTS], "a fault that may contribute")
    faults |= dict.fromkeys(cause.injections[:1], "the most likely cause of the violation")
    for index, row in enumerate(rows):
        if row.kind == "ok" and row.operation is not None and _among(lost, row.operation):
            rows[index] = replace(row, kind="lost", text=f"{row.text} (lost)")
        if row.injection in faults:
            mark(index, faults.pop(row.injection))
    last_rows = {row.operation: index for index, row in enumerate(rows)}
    for operation, text in _cited_operations(cause).items():
        if (last := last_rows.get(operation)) is not None:
            rows[last] = replace(rows[last], kind="wrong")
            mark(last, text)
    what, certain_ns = ("violation", broken_ns) if cause.lost_ns is None else ("loss", cause.lost_ns)
    if certain_ns is not None:
        rows_before = bisect_left(rows, certain_ns, key=lambda row: row.at_ns)
        if rows_before:
            mark(rows_before - 1, f"the last row before the {what} became certain")
    return rows


def _cited_operations(cause: RootCause) -> dict[int, str]:
    marks = (
        (cause.operation, "the operation that shows the violation"),
        (cause.lost_write, "the lost write"),
    )
    return {operation: text for operation, text in marks if operation is not None}


def _among(ascending: Sequence[range], number: int) -> bool:
    after = bisect_right(ascending, number, key=lambda span: span.start)
    return after > 0 and number in ascending[after - 1]


def collapse_repeats(rows: Iterable[Row]) -> list[Row]:
    """Collapse each frequently repeated node event to its first two occurrences and its last."""
    rows = list(rows)
    total = Counter((row.who, row.text) for row in rows if row.kind in ("routine", "major"))
    seen: Counter[tuple[str | None, str]] = Counter()
    collapsed = []
    for row in rows:
        what = (row.who, row.text)
        seen[what] += 1
        if total[what] <= MOST_REPEATS or seen[what] <= 2:
            collapsed.append(row)
        elif seen[what] == total[what]:
            collapsed.append(replace(row, text=f"{row.text}, {total[what]} times in all"))
    return collapsed


def excerpt(rows: Sequence[Row], moments_ns: Iterable[int], most: int) -> tuple[Row | Gap, ...]:
    """Select at most `most` of the time-sorted rows, and replace the rest with gaps.

    Marked rows are selected first. Next come the final reads, and the rows close to a fault or to `moments_ns`.
    """
    times_ns = [row.at_ns for row in rows]
    cited = {row.operation for row in rows if row.kind == "wrong"}
    pinned = {
        index
        for index, row in enumerate(rows)
        if row.marks or row.kind == "decisive" or row.operation in cited
    }
    explanation = sorted(pinned | {bisect_left(times_ns, at_ns) for at_ns in moments_ns})
    faults = sorted(
        (index for index, row in enumerate(rows) if row.kind == "fault"),
        key=lambda index: _distance(explanation, index),
    )
    injections = list(dict.fromkeys(rows[index].injection for index in faults))[:MOST_FAULTS]
    faults = sorted(index for index in faults if rows[index].injection in injections)

    def priority(index: int) -> tuple[bool, int]:
        # Distances to faults count double, so that more rows are shown near the violation than near the faults.
        nearest = min(_distance(explanation, index), 2 * _distance(faults, index) + 1)
        return index not in pinned, 1 if rows[index].kind == "read" else nearest

    nearest = set(sorted(range(len(rows)), key=priority)[:most])
    parts: list[Row | Gap] = []
    for shown, indices in groupby(range(len(rows)), key=nearest.__contains__):
        if shown:
            parts.extend(rows[index] for index in indices)
        else:
            parts.append(Gap(rows=sum(1 for _ in indices)))
    return tuple(parts)


def _distance(centres: Sequence[int], index: int) -> int:
    """Return the distance from `index` to the nearest of the sorted `centres`, or else a huge number."""
    after = bisect_left(centres, index)
    return min((abs(centre - index) for centre in centres[max(0, after - 1) : after + 1]), default=1 << 62)


WIDTH: Final = 24
MOST_EXPLANATIONS: Final = 3

_NARROWEST = 14

_TIME = 11


def chart_of(recording: Recording) -> Chart:
    """Check a recorded run again, and return its chart."""
    return build_chart(recording, run_analysis.analyze(recording).causes)


def format_chart(chart: Chart, width: int = sys.maxsize) -> str:
    """Return a chart as text."""
    return "\n".join([*rows(chart, width), *_violations(chart)]) + "\n"


def rows(chart: Chart, width: int) -> Iterator[str]:
    """Yield the chart's lines. If the columns do not fit into `width`, prefix each line with its node instead."""
    column_width = min(WIDTH, (width - _TIME) // len(chart.columns) - 1)
    words = (word for row in chart.rows if isinstance(row, Row) and row.who for word in row.text.split())
    single_column = column_width < WIDTH and column_width < max((_NARROWEST, *map(len, words)))
    yield "   time s" + ("" if single_column else "  " + _side_by_side(chart.columns, column_width))
    for row in chart.rows:
        if isinstance(row, Gap):
            yield f"{'…':>9}  ({row.text})"
            continue
        time = f"{row.at_ns / 1e9:9.4f}  "
        if row.who is None:
            yield time + f"─── {row.text} ".ljust((column_width + 1) * len(chart.columns), "─")
        elif single_column:
            yield f"{time}{row.who:<7}  {row.text}"
        else:
            for part in textwrap.wrap(
                row.text, column_width, break_long_words=False, break_on_hyphens=False
            ) or [""]:
                yield time + _side_by_side(
                    [part if name == row.who else "│" for name in chart.columns], column_width
                )
                time = " " * _TIME
        yield from (f"{'':{_TIME}}▲ {mark}" for mark in row.marks)


def _side_by_side(row_texts: Sequence[str], width: int) -> str:
    return " ".join(text.ljust(width) for text in row_texts).rstrip()


def _violations(chart: Chart) -> Iterator[str]:
    for cause in chart.violations[:MOST_EXPLANATIONS]:
        yield ""
        yield f"FAILED, reported by {cause.checker}: {brief(cause.title)}"
        yield from (f"  {brief(line)}" for line in (cause.sentence, *cause.consequences) if line)
    if len(chart.violations) > MOST_EXPLANATIONS:
        yield ""
        yield f"{plural(len(chart.violations) - MOST_EXPLANATIONS, 'more violation')}; see the report"
