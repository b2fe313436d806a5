"""Collects everything that the template `timeline.html` shows."""

import base64
import zlib
from collections.abc import Iterable, Mapping, Sequence

import msgspec
import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from harness.api.episode import Episode
from harness.api.system import System
from harness.history.history import History
from harness.history.operation import Operation
from harness.record.causes import RootCause, ranges
from harness.record.recording import Recording
from harness.record.result import RunResult
from harness.report.timeline import lag, lanes, operations, replay, still, tracks
from harness.report.timeline.lanes import NodeFacts
from harness.report.timeline.operations import LAYERS, Ints, Plotted
from harness.report.timeline.still import Panel, TimeAxis
from harness.report.timeline.tracks import Track, TrackSpan, shown
from harness.scenario import assembly
from harness.text import brief
from harness.verdict import Verdict

MOST_PINS = 10

_LATEST_NS = 2**52
"""The numbers of the page's scripts are exact up to this time, which is 52 days."""


class Timeline(Struct, frozen=True, kw_only=True):
    """The still picture, and the data for the scripts: `details` and `counts` are zlib streams in Base64."""

    axis: TimeAxis
    tracks: Sequence[Track]
    rates: Panel
    latency: Panel
    lag: Panel | None
    lagging: Sequence[str]
    names: Sequence[str]
    outcomes: Mapping[str, tuple[str, int]]
    """The name and the number of operations of each layer."""
    operations: int
    singles: int
    details: str
    counts: str

    @property
    def looks(self) -> set[str]:
        """The CSS classes that occur in the rows, for the legend."""
        return {look for _, each in self.entries for look in each.look.split()}

    @property
    def entries(self) -> list[tuple[Track, TrackSpan]]:
        """All periods and moments on the axis, by time."""
        found = [(track, each) for track in self.tracks for each in (*track.moments, *track.periods)]
        inside = (entry for entry in found if entry[1].until_ns >= self.axis.start_ns)
        return sorted(inside, key=lambda entry: entry[1].from_ns)


def of_run(recording: Recording, result: RunResult, system: System | None) -> Timeline | None:
    """Return the timeline of a run. Without its `system`, the nodes' reports are left out."""
    history, state = recording.history, recording.state
    axis = _axis(history, result.episodes, result.causes, state.started_ns if state else None)
    if axis is None:
        return None
    names = tuple(dict.fromkeys(sample.node for sample in recording.statuses))
    facts = NodeFacts(names=names, samples=recording.statuses, deaths=result.deaths)
    if system and history.origin:
        names = assembly.node_names(recording.scenario.nodes)
        every_ns = max(10_000_000, axis.end_ns // 8000)
        facts = replace(facts, names=names, reported=recording.reports.events)
        if facts.reported:
            ticks_ns = range(every_ns, axis.end_ns, every_ns)
            facts = replace(
                facts, samples=list(replay.samples(facts.reported, system.contract().nodes, ticks_ns))
            )
    agreed = any(check.checker == "convergence" and check.outcome == Verdict.HOLDS for check in result.checks)
    if agreed and not facts.reported:
        dropped = dict[str, list[int]]()
        for op in _lost_writes(history, result.causes):
            if op.node is not None and op.return_ns is not None:
                dropped.setdefault(op.node, []).append(op.return_ns)
        facts = replace(facts, dropped_ns=dropped)
    return _timeline(history, axis, result.episodes, result.causes, facts)


def _axis(
    history: History, episodes: Sequence[Episode], causes: Sequence[RootCause], started_ns: int | None
) -> TimeAxis | None:
    """Return the period from the start of the clients to the last event, or None if there is nothing to draw."""
    if not len(history):
        return None
    times_ns = [
        min(op.call_ns for op in history) if started_ns is None else started_ns,
        max(op.return_ns or op.call_ns for op in history),
        *(op.call_ns for op in _lost_writes(history, causes)),
        *(episode.until_ns or episode.from_ns for episode in episodes),
        *(step.at_ns for cause in causes for step in cause.steps if step.at_ns is not None),
    ]
    start_ns, end_ns = min(times_ns), max(times_ns)
    if not 0 <= start_ns <= end_ns < _LATEST_NS:
        return None
    return TimeAxis(
        start_ns=start_ns,
        end_ns=end_ns + max(5, (end_ns - start_ns) // 100),
        unix_ms=history.origin.unix_ms if history.origin else None,
    )


def _timeline(
    history: History,
    axis: TimeAxis,
    episodes: Sequence[Episode],
    causes: Sequence[RootCause],
    facts: NodeFacts,
) -> Timeline:
    plotted = Plotted.of(history, _rows(history, (cause.lost for cause in causes)))
    of_nodes = {node: lanes.of_node(node, facts, episodes, axis.end_ns) for node in facts.names}
    story = _story(history, causes)
    rows = [*story, *of_nodes.values(), *tracks.of_faults(episodes, axis.end_ns)]
    lags = lag.of(facts.samples, of_nodes, axis.start_ns, axis.end_ns)
    cited = _rows(history, (str(cause.operation) for cause in causes if cause.operation is not None))
    singles, texts = operations.singles(
        history,
        plotted,
        named=np.concatenate((cited, _rows(history, (cause.operations for cause in causes)))),
        findings_ns=[
            *plotted.at_ns[cited].tolist(),
            *(each.from_ns for row in story for each in row.moments),
        ],
        faults_ns=[
            at_ns for each in episodes for at_ns in (each.from_ns, each.until_ns) if at_ns is not None
        ],
    )
    first_slice_ns, slice_ns, counts = operations.counted(plotted, without=singles)
    details = {
        "start": axis.start_ns,
        "end": axis.end_ns,
        "unixMs": axis.unix_ms,
        "tracks": rows,
        "lag": lags,
        "leastLag": still.LEAST_LAG_NS,
        "outcomes": list(LAYERS.values()),
        "decades": still.decades(plotted),
        "firstSlice": first_slice_ns,
        "slice": slice_ns,
        "levelsADecade": operations.LEVELS_A_DECADE,
        "gaps": np.diff(plotted.at_ns[singles], prepend=0).tolist(),
        "took": plotted.took_ns[singles].tolist(),
        "series": plotted.series[singles].tolist(),
        "texts": texts,
    }
    totals = np.bincount(plotted.layer[plotted.at_ns >= axis.start_ns], minlength=len(LAYERS)).tolist()
    return Timeline(
        axis=axis,
        tracks=rows,
        rates=still.rates(plotted, axis),
        latency=still.latency(plotted, axis),
        lag=still.lag(lags, axis) if lags else None,
        lagging=lags.nodes if lags else (),
        names=plotted.names,
        outcomes={layer: (name, total) for (layer, name), total in zip(LAYERS.items(), totals, strict=True)},
        operations=len(history),
        singles=len(singles),
        details=base64.b64encode(zlib.compress(msgspec.json.encode(details))).decode(),
        counts=base64.b64encode(counts).decode(),
    )


def _story(history: History, causes: Sequence[RootCause]) -> list[Track]:
    """Return a row with the numbered steps of the first cause, and one mark for each other cause."""
    pins = []
    for place, cause in enumerate(causes[:MOST_PINS]):
        timed = [
            (number, step.at_ns, step) for number, step in enumerate(cause.steps, 1) if step.at_ns is not None
        ]
        decisive = "tl-pin tl-decisive" if cause.verdict is Verdict.VIOLATED else "tl-pin"
        if timed and not place:
            for number, at_ns, step in timed[:MOST_PINS]:
                look = decisive if step.decisive else "tl-pin"
                pins.append(TrackSpan(at_ns, at_ns, look, str(number), shown(brief(step.text))))
        else:
            times_ns = [at_ns for _, at_ns, step in timed if step.decisive]
            cited = () if cause.operation is None else (cause.operation,)
            times_ns += [op.return_ns or op.call_ns for op in history.with_ids(cited)]
            pins += (
                TrackSpan(at_ns, at_ns, decisive, "!", shown(brief(cause.title))) for at_ns in times_ns[:1]
            )
    pins.sort(key=lambda pin: pin.from_ns)
    return [Track(kind="story", name="finding", moments=pins)] if pins else []


def _lost_writes(history: History, causes: Sequence[RootCause]) -> list[Operation]:
    return [history.operations[row] for row in _rows(history, (cause.lost for cause in causes)).tolist()]


def _rows(history: History, packed_ids: Iterable[str]) -> Ints:
    """Return the rows of the operations with these ids."""
    found = [each for ids in packed_ids for each in ranges(ids)]
    ids = np.array([op.id for op in history], np.int64)
    begun = np.searchsorted(sorted(each.start for each in found), ids, side="right")
    ended = np.searchsorted(sorted(each.stop for each in found), ids, side="right")
    return np.flatnonzero(begun > ended)
