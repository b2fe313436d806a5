"""Builds the data for the timeline on a run's page (the template `timeline.html`).

Some systems record *node events*, such as "elected" or "stored entry 7". If these are available, roles and
replication lag are derived from them, because they are more precise than periodic status samples.

The timeline has *lanes* (`Track`) for the nodes and the faults, and charts of the operations and the lag. A *pin*
marks an event that led to a violation in a lane of its own. The `causes` of a run are the root causes of what its
checkers reported. They refer to operations by packed ids, such as "4-9,11". The module `operations` selects the
operations that the page describes individually (`singles`), and counts the others. The scripts in
`templates/timeline/` read the keys of `details`, so change them together.
"""

import base64
import datetime
import zlib
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from heapq import merge

import msgspec
import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from harness.api import events
from harness.api.injection import Injection
from harness.api.progress import StatusSample
from harness.api.system import Role, System
from harness.history.columns import Ints
from harness.history.history import History
from harness.history.operation import Operation
from harness.record.recording import Recording
from harness.record.result import RootCause, RunResult, ranges
from harness.report.timeline import lanes, operations
from harness.report.timeline.lanes import NodeFacts, Track, TrackSpan, safe_label
from harness.report.timeline.operations import LAYERS, PlottedOperations
from harness.text import brief
from harness.verdict import Verdict

MOST_PINS = 10
MOST_LOST = 5000

_LATEST_NS = 2**52
"""The largest time that JavaScript numbers safely represent, about 52 days."""


class TimeAxis(Struct, frozen=True, kw_only=True):
    """The time range of the timeline. `unix_ms` is the wall-clock time at the start of the run, if known."""

    start_ns: int
    end_ns: int
    unix_ms: int | None

    def wall_time(self, at_ns: int) -> list[str]:
        """Return the date and the time of day in UTC."""
        since = datetime.timedelta(milliseconds=(self.unix_ms or 0) + at_ns // 1_000_000)
        return (datetime.datetime(1970, 1, 1) + since).isoformat(timespec="milliseconds").split("T")


class LostWrite(Struct, frozen=True, kw_only=True):
    """A row of the table of lost writes. `at_ns` is the time of its acknowledgement."""

    at_ns: int
    id: int
    node: str
    call: str


class Timeline(Struct, frozen=True, kw_only=True):
    """The labels and legends of a timeline, and the data from which the page's scripts draw it."""

    axis: TimeAxis
    tracks: Sequence[Track]
    lagging: Sequence[str]
    """The nodes that have a line in the lag panel."""
    names: Sequence[str]
    """The operation names by which the reader can filter."""
    outcomes: Mapping[str, tuple[str, int]]
    """The label and the number of operations for each outcome in `LAYERS`."""
    operations: int
    singles: int
    """The number of operations that the page describes individually."""
    lost: Sequence[LostWrite]
    """The first `MOST_LOST` of the `lost_count` lost writes."""
    lost_count: int
    details: str
    """The lanes (`tracks`) and the individually described operations, as zlib-compressed JSON in Base64."""
    counts: str
    """A histogram of all other operations, compressed with zlib and encoded in Base64."""

    @property
    def looks(self) -> set[str]:
        """The CSS classes that occur in the lanes. The legend lists only these."""
        return {look for _, span in self.entries for look in span.look.split()}

    @property
    def entries(self) -> list[tuple[Track, TrackSpan]]:
        """The periods and instants of all lanes in the visible time range, each with its lane, sorted by time."""
        entries = [(track, span) for track in self.tracks for span in (*track.moments, *track.periods)]
        inside = (entry for entry in entries if entry[1].until_ns >= self.axis.start_ns)
        return sorted(inside, key=lambda entry: entry[1].from_ns)


def of_run(recording: Recording, result: RunResult, system: System | None) -> Timeline | None:
    """Return the timeline of a run, or None if it is empty. If `system` is None, node events are ignored."""
    history = recording.history
    state = recording.state
    axis = _axis(history, result.injections, result.causes, state.workload.started_ns if state else None)
    if axis is None:
        return None
    names = tuple(dict.fromkeys(sample.node for sample in recording.statuses))
    facts = NodeFacts(
        names=names, samples=recording.statuses, unexpected_exits=result.state.incidents.unexpected_exits
    )
    if system and history.origin:
        names = recording.scenario.machine_names
        # Sample each node about 8,000 times, but at most every 10 ms.
        every_ns = max(10_000_000, axis.end_ns // 8000)
        facts = replace(facts, names=names, reported=recording.reports.events)
        if facts.reported:
            ticks_ns = range(every_ns, axis.end_ns, every_ns)
            facts = replace(facts, samples=list(samples(facts.reported, system.contract().nodes, ticks_ns)))
    agreed = any(
        check.checker == "convergence" and check.outcome == Verdict.PASSED for check in result.checks
    )
    # If all nodes ended with the same data, a node that acknowledged a lost write must have dropped it.
    if agreed and not facts.reported:
        dropped = dict[str, list[int]]()
        for op in _lost_writes(history, result.causes):
            if op.node is not None and op.return_ns is not None:
                dropped.setdefault(op.node, []).append(op.return_ns)
        facts = replace(facts, dropped_ns=dropped)
    return _timeline(history, axis, result, facts)


def _axis(
    history: History, injections: Sequence[Injection], causes: Sequence[RootCause], started_ns: int | None
) -> TimeAxis | None:
    """Return a range that covers the clients' work, the lost writes, the faults and the explanations, or None."""
    if not len(history):
        return None
    if started_ns is None:
        started_ns = int(history.columns.call_ns.min())
    times_ns = [started_ns, int(history.columns.end_ns.max())]
    times_ns += (op.call_ns for op in _lost_writes(history, causes))
    times_ns += (injection.until_ns or injection.from_ns for injection in injections)
    times_ns += (line.at_ns for cause in causes for line in cause.lines if line.at_ns is not None)
    start_ns = min(times_ns)
    end_ns = max(times_ns)
    if not 0 <= start_ns <= end_ns < _LATEST_NS:
        return None
    margin_ns = max(5, (end_ns - start_ns) // 100)
    unix_ms = history.origin.unix_ms if history.origin else None
    return TimeAxis(start_ns=start_ns, end_ns=end_ns + margin_ns, unix_ms=unix_ms)


def _timeline(history: History, axis: TimeAxis, result: RunResult, facts: NodeFacts) -> Timeline:
    injections = result.injections
    causes = result.causes
    violations = _rows(history, (cause.lost for cause in causes if cause.verdict is Verdict.FAILED))
    plotted = PlottedOperations.of(history, _rows(history, (cause.lost for cause in causes)), violations)
    of_nodes = {node: lanes.of_node(node, facts, injections, axis.end_ns) for node in facts.names}
    explanation = _explanation(history, causes)
    rows = [*explanation, *of_nodes.values(), *lanes.of_faults(injections, axis.end_ns)]
    lags = lanes.lag_lines(facts.samples, of_nodes, axis.start_ns, axis.end_ns)
    cited = _rows(history, (str(cause.operation) for cause in causes if cause.operation is not None))
    named = np.concatenate((cited, _rows(history, (cause.operations for cause in causes))))
    findings_ns = plotted.at_ns[cited].tolist()
    findings_ns += (moment.from_ns for row in explanation for moment in row.moments)
    faults_ns = [
        at_ns for fault in injections for at_ns in (fault.from_ns, fault.until_ns) if at_ns is not None
    ]
    singles, texts = operations.select_detailed(
        history, plotted, named=named, findings_ns=findings_ns, faults_ns=faults_ns
    )
    first_slice_ns, slice_ns, counts = operations.count_operations(plotted, without=singles)
    details = {
        "start": axis.start_ns,
        "end": axis.end_ns,
        "unixMs": axis.unix_ms,
        "tracks": rows,
        "lag": lags,
        "outcomes": list(LAYERS.values()),
        "decades": operations.decades(plotted),
        "firstSlice": first_slice_ns,
        "slice": slice_ns,
        "levelsADecade": operations.LEVELS_A_DECADE,
        "gaps": np.diff(plotted.at_ns[singles], prepend=0).tolist(),
        "took": plotted.took_ns[singles].tolist(),
        "series": plotted.series[singles].tolist(),
        "texts": texts,
        "keys": operations.rows_by_key(history.columns.at(singles)),
    }
    lost = sorted(_lost_writes(history, causes), key=lambda op: op.return_ns or op.call_ns)
    totals = np.bincount(plotted.layer[plotted.at_ns >= axis.start_ns], minlength=len(LAYERS)).tolist()
    outcomes = {layer: (name, total) for (layer, name), total in zip(LAYERS.items(), totals, strict=True)}
    return Timeline(
        axis=axis,
        tracks=rows,
        lagging=lags.nodes if lags else (),
        names=plotted.names,
        outcomes=outcomes,
        operations=len(history),
        singles=len(singles),
        lost=list(map(_lost_write, lost[:MOST_LOST])),
        lost_count=len(lost),
        details=base64.b64encode(zlib.compress(msgspec.json.encode(details))).decode(),
        counts=base64.b64encode(counts).decode(),
    )


def _explanation(history: History, causes: Sequence[RootCause]) -> list[Track]:
    """Return a lane that marks the events that led to the first violation. It also marks the other violations."""
    pins = []
    for index, cause in enumerate(causes[:MOST_PINS]):
        timed = [
            (number, line.at_ns, line) for number, line in enumerate(cause.lines, 1) if line.at_ns is not None
        ]
        decisive = "tl-pin tl-decisive" if cause.verdict is Verdict.FAILED else "tl-pin"
        if timed and index == 0:
            for number, at_ns, line in timed[:MOST_PINS]:
                look = decisive if line.decisive else "tl-pin"
                pins.append(TrackSpan(at_ns, at_ns, look, str(number), safe_label(brief(line.text))))
        else:
            times_ns = [at_ns for _, at_ns, line in timed if line.decisive]
            cited = () if cause.operation is None else (cause.operation,)
            times_ns += [op.return_ns or op.call_ns for op in history.with_ids(cited)]
            label = safe_label(brief(cause.title))
            pins += (TrackSpan(at_ns, at_ns, decisive, "!", label) for at_ns in times_ns[:1])
    pins.sort(key=lambda pin: pin.from_ns)
    return [Track(kind="explanation", name="finding", moments=pins)] if pins else []


def _lost_writes(history: History, causes: Sequence[RootCause]) -> list[Operation]:
    return list(history.columns.at(_rows(history, (cause.lost for cause in causes))))


def _lost_write(op: Operation) -> LostWrite:
    node = safe_label(op.node or "", 40)
    return LostWrite(at_ns=op.return_ns or op.call_ns, id=op.id, node=node, call=operations.describe_call(op))


def _rows(history: History, packed_ids: Iterable[str]) -> Ints:
    """Return the indices in `history` of the operations with these ids."""
    id_ranges = [span for ids in packed_ids for span in ranges(ids)]
    ids = history.columns.id
    # An id lies in a range if more ranges have begun than have ended at that id.
    begun = np.searchsorted(sorted(span.start for span in id_ranges), ids, side="right")
    ended = np.searchsorted(sorted(span.stop for span in id_ranges), ids, side="right")
    return np.flatnonzero(begun > ended)


def samples(
    reported: Sequence[events.NodeEvent], holders: Sequence[str], ticks_ns: range
) -> Iterator[StatusSample]:
    """Derive status samples from node events.

    Every node is sampled at each time in `ticks_ns`, and also whenever its state changes. `holders` are the nodes
    that store data. Any other node is a witness.
    """
    logs = _Logs(holders)
    both: tuple[Sequence[events.NodeEvent | int], ...] = (reported, ticks_ns)
    for item in merge(*both, key=lambda item: item if isinstance(item, int) else item.at_ns):
        if isinstance(item, int):
            yield from (logs.sample(item, node) for node in logs.states)
        elif logs.apply(item):
            yield logs.sample(item.at_ns, item.node)


class _Logs:
    """Tracks each node's role, and its position in the log of the most recently elected primary."""

    def __init__(self, holders: Sequence[str]) -> None:
        self.states: dict[str, tuple[Role, int, bool]] = {}
        self._ends = dict.fromkeys(holders, 0)
        self._applied: dict[str, int] = {}
        """The last applied offset of each node. A node that reports none is assumed to apply entries at once."""
        self._epoch = self._inherited = 0
        self._written: list[tuple[int, int]] = []
        """(offset, time) pairs that record when each offset of the primary's log was first stored on any node."""

    def apply(self, event: events.NodeEvent) -> bool:
        """Process an event, and return whether it changed the node's role, epoch or degraded flag."""
        follower = Role.REPLICA if event.node in self._ends else Role.WITNESS
        before = self.states.get(event.node)
        role, epoch, degraded = before or (follower, 0, False)
        match event:
            case events.Stored():
                epoch = max(epoch, event.epoch)
                self._move_end(event, event.epoch, max(event.last, self._ends.get(event.node, 0)))
            case events.Applied():
                self._applied[event.node] = event.offset
            case events.Started():
                self._applied.pop(event.node, None)
                role = follower
                epoch = event.log_epoch
                degraded = False
                self._move_end(event, event.log_epoch, event.log_offset)
            case events.Truncated():
                epoch = event.follows or epoch
                self._move_end(event, event.epoch, event.first - 1)
            case events.Elected():
                role = Role.PRIMARY
                epoch = event.epoch
                self._epoch = event.epoch
                self._inherited = event.log_offset
                self._ends = {node: min(end, event.log_offset) for node, end in self._ends.items()}
                del self._written[self._count_written_up_to(event.log_offset) :]
            case events.SteppedDown():
                role = follower
                degraded = False
            case events.Degraded() | events.Restored():
                degraded = isinstance(event, events.Degraded)
        self.states[event.node] = (role, epoch, degraded)
        return self.states[event.node] != before

    def sample(self, at_ns: int, node: str) -> StatusSample:
        """Return a node's status. Its lag is the time between its first missing entry and the newest entry.

        An entry that the node has stored but not applied counts as missing once another node has applied it.
        """
        role, epoch, degraded = self.states[node]
        lag_s = None
        if role is Role.REPLICA:
            end = self._ends[node]
            furthest = max(self._applied.values(), default=0)
            if (applied := self._applied.get(node, furthest)) < furthest:
                end = min(end, applied)
            written = self._written
            lacking = self._count_written_up_to(end)
            lag_s = (written[-1][1] - written[lacking][1]) / 1e9 if lacking < len(written) else 0.0
        return StatusSample(at_ns=at_ns, node=node, role=role, epoch=epoch, lag_s=lag_s, degraded=degraded)

    def _move_end(self, event: events.NodeEvent, epoch: int, offset: int) -> None:
        """Set the end of a node's log, as far as it matches the log of the newest primary.

        That primary's log ended at `_inherited` when it was elected, so entries of older epochs beyond that offset
        do not count.
        """
        if event.node in self._ends:
            end = offset if epoch >= self._epoch else min(offset, self._inherited)
            self._ends[event.node] = end
            if not self._written or end > self._written[-1][0]:
                self._written.append((end, event.at_ns))

    def _count_written_up_to(self, offset: int) -> int:
        return bisect_right(self._written, offset, key=lambda written: written[0])
