"""The sequence chart of a run: time goes down, with one column for the clients and one for each node.

The chart folds events that a node repeats. Of a long run it shows the rows around the faults and around the steps
of the gravest cause.
"""

from bisect import bisect_left, bisect_right, insort
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import groupby
from operator import attrgetter
from typing import Final, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from harness.api.events import NodeEvent, Stored
from harness.history.operation import Operation
from harness.record.causes import RootCause, ranges
from harness.record.recording import Recording
from harness.report import sequence_rows
from harness.report.sequence_rows import CLIENTS, Row
from harness.scenario import assembly
from harness.text import brief, plural
from harness.verdict import Verdict

T = TypeVar("T")

MOST_ROWS: Final = 80
"""A run with up to this many rows is shown in full."""
EXCERPT_ROWS: Final = 36
"""The number of rows that remain of a longer run."""
MOST_EVENTS: Final = 20_000
"""If there are more operations or node events than this, only those near the story become rows."""
MOST_FAULTS: Final = 5
"""The chart marks at most this many faults of a cause, and adds as many that are near the story."""
MOST_REPEATS: Final = 5
"""The chart folds an event that a node reports more often than this."""


class Gap(Struct, frozen=True, kw_only=True):
    """Omitted rows. They are not counted in a very long run."""

    rows: int | None

    @property
    def text(self) -> str:
        """The words that stand for the rows."""
        return f"{'rows' if self.rows is None else plural(self.rows, 'row')} left out"


class Chart(Struct, frozen=True, kw_only=True):
    """The rows of a run, and the causes of its violations. The marks in the rows are about the first cause."""

    columns: tuple[str, ...]
    rows: tuple[Row | Gap, ...]
    violations: tuple[RootCause, ...]


def of(recording: Recording, causes: Iterable[RootCause]) -> Chart:
    """Return the chart of a judged run; raises DamagedError or UsageError if the recording can't be read."""
    violations = tuple(cause for cause in causes if cause.verdict is Verdict.VIOLATED)
    moments_ns = [step.at_ns for cause in violations[:1] for step in cause.steps if step.at_ns is not None]
    moments_ns += [cause.lost_ns for cause in violations[:1] if cause.lost_ns is not None]
    operations, events = recording.history.operations, recording.reports.events
    cited = recording.history.with_ids(_cited_operations(violations[0]) if violations else ())
    for operation in cited:
        moments_ns += [
            operation.call_ns,
            operation.return_ns or operation.call_ns,
            *_copied_ns(operation, events),
        ]
    faults = list(sequence_rows.faults(recording.episodes))
    stopped_ns = recording.state.stopped_ns if recording.state else None
    if long := max(len(operations), len(events)) > MOST_EVENTS:
        centres_ns = [*moments_ns, *(row.at_ns for row in faults)]
        called = _nearest(operations, attrgetter("call_ns"), centres_ns)
        returned = _nearest(operations, lambda op: op.return_ns or op.call_ns, centres_ns)
        operations = recording.history.with_ids(op.id for op in (*cited, *called, *returned))
        stopped_ns = None  # a part of the final reads would look like a node's whole state
        events = _nearest(events, attrgetter("at_ns"), centres_ns)
    rows = [
        *faults,
        *sequence_rows.operations(operations, recording.workload, stopped_ns),
        *(sequence_rows.node_rows(events) if events else sequence_rows.role_changes(recording.statuses)),
    ]
    rows.sort(key=lambda row: row.at_ns)
    rows = fold_repeats(rows) if events and not long else rows
    rows = marked(rows, violations[0]) if violations else rows
    shown = around(rows, moments_ns, EXCERPT_ROWS) if long or len(rows) > MOST_ROWS else rows
    return Chart(
        columns=(CLIENTS, *assembly.node_names(recording.scenario.nodes)),
        rows=tuple(Gap(rows=None) if long and isinstance(row, Gap) else row for row in shown),
        violations=violations,
    )


def _copied_ns(operation: Operation, events: Iterable[NodeEvent]) -> Iterator[int]:
    """Yield the times at which nodes stored the operation's log entry."""
    for event in events:
        if (
            isinstance(event, Stored)
            and event.epoch == operation.epoch
            and event.first <= (operation.offset or -1) <= event.last
        ):
            yield event.at_ns


def _nearest(items: Sequence[T], time_of: Callable[[T], int], centres_ns: Sequence[int]) -> tuple[T, ...]:
    """Return more of the items on each side of each centre than an excerpt can show, by time."""
    ordered, chosen = sorted(items, key=time_of), set[int]()
    for centre_ns in centres_ns:
        place = bisect_left(ordered, centre_ns, key=time_of)
        chosen.update(range(max(0, place - MOST_ROWS), min(len(ordered), place + MOST_ROWS)))
    return tuple(ordered[place] for place in sorted(chosen))


def marked(rows: Sequence[Row], cause: RootCause) -> list[Row]:
    """Mark the faults and the operations of a cause in time-sorted rows, and add a row for its decisive step."""
    rows, lost, broken_ns = list(rows), list(ranges(cause.lost)), None

    def mark(index: int, text: str) -> None:
        rows[index] = replace(rows[index], marks=(*rows[index].marks, text))

    for step in cause.steps:
        if step.decisive and step.at_ns is not None:
            broken_ns = step.at_ns
            row = Row(at_ns=broken_ns, who=None, kind="decisive", text=brief(step.text))
            insort(rows, row, key=lambda row: row.at_ns)
    faults = dict.fromkeys(cause.episodes[1:MOST_FAULTS], "a fault that contributes")
    faults |= dict.fromkeys(cause.episodes[:1], "the fault that matters")
    for index, row in enumerate(rows):
        if row.kind == "ok" and row.operation is not None and _among(lost, row.operation):
            rows[index] = replace(row, kind="lost", text=f"{row.text} (lost)")
        if row.episode in faults:
            mark(index, faults.pop(row.episode))
    last_rows = {row.operation: index for index, row in enumerate(rows)}
    for operation, text in _cited_operations(cause).items():
        if (last := last_rows.get(operation)) is not None:
            rows[last] = replace(rows[last], kind="wrong")
            mark(last, text)
    what, certain_ns = ("violation", broken_ns) if cause.lost_ns is None else ("loss", cause.lost_ns)
    if certain_ns is not None and (before := bisect_left(rows, certain_ns, key=lambda row: row.at_ns)):
        mark(before - 1, f"the last row before the {what} became certain")
    return rows


def _cited_operations(cause: RootCause) -> dict[int, str]:
    """Return the marks of operations by id."""
    marks = (
        (cause.operation, "the operation that shows the violation"),
        (cause.lost_write, "the lost write"),
    )
    return {operation: text for operation, text in marks if operation is not None}


def _among(ascending: Sequence[range], number: int) -> bool:
    after = bisect_right(ascending, number, key=lambda each: each.start)
    return after > 0 and number in ascending[after - 1]


def fold_repeats(rows: Iterable[Row]) -> list[Row]:
    """Keep only the first two and the last of an event that a node repeats many times."""
    rows = list(rows)
    total = Counter((row.who, row.text) for row in rows if row.kind in ("routine", "major"))
    seen: Counter[tuple[str | None, str]] = Counter()
    kept = []
    for row in rows:
        what = (row.who, row.text)
        seen[what] += 1
        if total[what] <= MOST_REPEATS or seen[what] <= 2:
            kept.append(row)
        elif seen[what] == total[what]:
            kept.append(replace(row, text=f"{row.text}, {total[what]} times in all"))
    return kept


def around(rows: Sequence[Row], moments_ns: Iterable[int], most: int) -> tuple[Row | Gap, ...]:
    """Reduce time-sorted rows to `most`: marked rows, final reads, and the rows nearest to moments and faults."""
    times_ns = [row.at_ns for row in rows]
    cited = {row.operation for row in rows if row.kind == "wrong"}
    pinned = {
        at for at, row in enumerate(rows) if row.marks or row.kind == "decisive" or row.operation in cited
    }
    story = sorted(pinned | {bisect_left(times_ns, at_ns) for at_ns in moments_ns})
    faults = sorted(
        (at for at, row in enumerate(rows) if row.kind == "fault"), key=lambda at: _distance(story, at)
    )
    episodes = list(dict.fromkeys(rows[at].episode for at in faults))[:MOST_FAULTS]
    faults = sorted(at for at in faults if rows[at].episode in episodes)

    def far(index: int) -> tuple[bool, int]:
        nearest = min(_distance(story, index), 2 * _distance(faults, index) + 1)  # the story gets more room
        return index not in pinned, 1 if rows[index].kind == "read" else nearest

    kept = set(sorted(range(len(rows)), key=far)[:most])
    parts: list[Row | Gap] = []
    for shown, indices in groupby(range(len(rows)), key=kept.__contains__):
        if shown:
            parts.extend(rows[index] for index in indices)
        else:
            parts.append(Gap(rows=sum(1 for _ in indices)))
    return tuple(parts)


def _distance(centres: Sequence[int], index: int) -> int:
    """Return the distance from an index to the nearest of the sorted `centres`."""
    after = bisect_left(centres, index)
    return min((abs(centre - index) for centre in centres[max(0, after - 1) : after + 1]), default=1 << 62)
