"""Records the node events of a run, and reads them back with their times converted to the harness's clock.

A node event is a line of standard output in which a node reports a change to its log or its role. The harness
stores each line with its arrival time in the run's directory, as `evidence/<node>.jsonl`, where wiping a node's
disk cannot destroy it. After the run, the system's adapter parses the lines. If any file reaches its size limit,
the run is checked without node events, because a missing event could change the verdict.

Each `ClockSample` measures the offset between a machine's clock and the harness's clock, with an error bound.
Clocks drift, so the error grows with the time between the sample and an event. Each event's time is converted with
the sample that gives the smallest error. A reboot resets the machine's clock, so each boot uses its own samples.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Sequence
from itertools import groupby
from operator import attrgetter
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from harness.api.events import NodeEvent
from harness.api.interfaces import NodeEvents
from harness.api.machine import LOG_LIMIT_MB, ClockSample
from harness.api.system import System
from harness.errors import DamagedError, DirectoryError
from harness.files import known_secrets
from harness.history import json_lines
from harness.history.history import Origin
from harness.history.operation import Int64
from harness.history.recorder import LineFile, Spool

DIRECTORY = "evidence"

_CLOCK = ".clock.jsonl"

NEAR = 0.8
"""The recorder warns when a file reaches this fraction of its limit."""


class NodeOutputLine(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One line of a node's output. `recv` is its arrival time, in nanoseconds since the start of the run.

    If `exact` is true, the line arrived without delay, and `recv` is used instead of the node's own timestamp.
    If `cut` is true, this is not a line but a marker that the file reached its size limit.
    """

    recv: Int64
    line: str
    exact: bool = False
    cut: bool = False


class RecordedEvents(NamedTuple):
    """The node events of a recorded run."""

    events: tuple[NodeEvent, ...] = ()
    """The events in time order. Empty unless `complete` is true."""
    clock_error_ns: int = 0
    """The maximum error in the time between two events on different nodes."""
    complete: bool = False
    """False if the system reports no events, or if a file reached its size limit."""
    cut_ns: int | None = None
    """The earliest time at which a file reached its size limit, or None."""
    before_cut: tuple[NodeEvent, ...] = ()
    """The events before `cut_ns`."""


class EvidenceRecorder:
    """Records each node's lines and clock samples between `start` and `close`.

    `take` and `take_clock` are callbacks for the cluster and never raise. The first write error is stored in
    `error`. `warn` is called when a file is nearly full, and `on_full` receives its name when it is full. `cut`
    lists the nodes whose files are full.
    """

    def __init__(
        self,
        *,
        limit_mb: int = LOG_LIMIT_MB,
        warn: Callable[[str], None] = lambda _: None,
        on_full: Callable[[str], None] = lambda _: None,
    ) -> None:
        self.error: DirectoryError | None = None
        self.cut: set[str] = set()
        self._files: dict[str, LineFile] = {}
        self._clocks: dict[str, LineFile] = {}
        self._sizes: dict[str, int] = {}
        self._limit_mb = limit_mb
        self._warn = warn
        self._on_full = on_full
        self._spool: Spool | None = None
        self._directory = Path()
        self._origin_ns = 0
        self._exact = self._limited = False
        self._encode = msgspec.json.Encoder().encode

    def start(
        self,
        spool: Spool,
        directory: Path,
        nodes: tuple[str, ...],
        origin: Origin,
        *,
        exact: bool = False,
        limited: bool = True,
    ) -> None:
        """Create one file per node. The size limit applies only if `limited` is true. Raises DirectoryError."""
        self._sizes = dict.fromkeys(nodes, 0)
        self._origin_ns = origin.monotonic_ns
        self._exact = exact
        self._limited = limited
        self._files = {node: spool.open(directory / DIRECTORY / f"{node}.jsonl") for node in nodes}
        self._spool = spool
        self._directory = directory / DIRECTORY

    def close(self) -> None:
        """Stop recording."""
        self._files = {}
        self._clocks = {}
        self._spool = None

    def take(self, node: str, monotonic_ns: int, line: bytes) -> None:
        """Record a line that arrived at `monotonic_ns`."""
        file = self._files.get(node)
        if file is None or node in self.cut:
            return
        text = known_secrets.remove_from_log(line).decode("utf-8", "backslashreplace")
        received_ns = monotonic_ns - self._origin_ns
        encoded = self._encode(NodeOutputLine(recv=received_ns, line=text, exact=self._exact))
        if self._limited and not self._has_room(node, len(encoded) + 1):
            encoded = self._encode(NodeOutputLine(recv=received_ns, line="", cut=True))
            self.cut.add(node)
        try:
            file.append(encoded)
        except DirectoryError as error:
            self.error = self.error or error

    def _has_room(self, node: str, size: int) -> bool:
        limit = self._limit_mb << 20
        before = self._sizes[node]
        after = before + size
        self._sizes[node] = after
        if after > limit:
            self._on_full(f"{DIRECTORY}/{node}.jsonl")
        elif before < NEAR * limit <= after:
            self._warn(f"the node events of {node} have reached {NEAR:.0%} of the {self._limit_mb} MB limit")
        return after <= limit

    def take_clock(self, node: str, sample: ClockSample) -> None:
        """Record a clock sample of a node."""
        if self._spool is None:
            return
        try:
            if node not in self._clocks:
                self._clocks[node] = self._spool.open(self._directory / f"{node}{_CLOCK}")
            aligned = replace(sample, at_ns=sample.at_ns - self._origin_ns)
            self._clocks[node].append(self._encode(aligned))
        except DirectoryError as error:
            self.error = self.error or error


def files(directory: Path) -> Sequence[Path]:
    """Return the files of node events in a run's directory."""
    everything = sorted((directory / DIRECTORY).glob("*.jsonl"))
    return [path for path in everything if not path.name.endswith(_CLOCK) and not path.is_symlink()]


def read(directory: Path, nodes: tuple[str, ...], system: System, origin: Origin) -> RecordedEvents:
    """Return the node events of a recorded run. There are none if the system reports none or a file is full.

    Times are converted to the harness's clock, and the events of each node keep their order. An incomplete last
    line is ignored, and other damage raises DamagedError.
    """
    if not isinstance(system, NodeEvents):
        return RecordedEvents()
    of_nodes = [_of_node(directory, node, system, origin) for node in nodes]
    events = sorted((event for reported in of_nodes for event in reported.events), key=attrgetter("at_ns"))
    errors_ns = sorted(reported.clock_error_ns for reported in of_nodes)
    clock_error_ns = sum(errors_ns[-2:])  # The time between two events has the errors of both nodes.
    cut_ns = min((reported.cut_ns for reported in of_nodes if reported.cut_ns is not None), default=None)
    if cut_ns is None:
        return RecordedEvents(tuple(events), clock_error_ns, complete=True)
    before_cut = tuple(event for event in events if event.at_ns < cut_ns)
    return RecordedEvents(clock_error_ns=clock_error_ns, cut_ns=cut_ns, before_cut=before_cut)


def _of_node(directory: Path, node: str, system: NodeEvents, origin: Origin) -> RecordedEvents:
    path = directory / DIRECTORY / f"{node}.jsonl"
    samples = json_lines.read_all(directory / DIRECTORY / f"{node}{_CLOCK}", ClockSample)
    alignment = Alignments(samples) if samples else None
    events: list[NodeEvent] = []
    last_ns = -1 << 62
    worst_ns = 0
    for number, output in json_lines.read(path, NodeOutputLine):
        if output.cut:
            return RecordedEvents(tuple(events), worst_ns, cut_ns=output.recv)
        try:
            event = system.report(node, output.line.encode(), origin.monotonic_ns)
        except Exception as error:
            raise DamagedError(
                f"{path}:{number}: the adapter cannot parse this node event: {type(error).__name__}: {error}"
            ) from error
        if event is None:
            continue
        at_ns = output.recv if output.exact else event.at_ns
        if alignment is not None:
            aligned_ns, error_ns = alignment.of(event.at_ns, heard_ns=output.recv)
            # An event happened before it arrived, and not before the node's previous event.
            at_ns = max(last_ns, min(aligned_ns, output.recv))
            last_ns = at_ns
            worst_ns = max(worst_ns, error_ns)
        events.append(event if at_ns == event.at_ns else replace(event, at_ns=at_ns))
    return RecordedEvents(tuple(events), worst_ns, complete=True)


DRIFT_PPM = 600
"""The maximum difference in speed between two clocks. NTP slews by up to 500 ppm, and quartz drifts by 50."""
_NEAREST = 8
"""How many samples before and after an event are considered for converting its time."""


class Alignment:
    """Converts a machine's clock readings during one boot to the harness's time. Requires at least one sample."""

    def __init__(self, samples: Sequence[ClockSample]) -> None:
        assert samples, "at least one clock sample is required"
        self._samples = sorted(samples, key=lambda sample: sample.at_ns + sample.ahead_ns)
        self._shown_ns = [sample.at_ns + sample.ahead_ns for sample in self._samples]

    def of(self, shown_ns: int) -> tuple[int, int]:
        """Return the harness's time at which the machine's clock showed `shown_ns`, and an error bound.

        The offset jumps if the machine is suspended or its clock is set. If `shown_ns` lies between the samples
        before and after such a jump, the error bound is at least the size of the jump.
        """
        index = bisect_left(self._shown_ns, shown_ns)
        near = range(max(0, index - _NEAREST), min(len(self._samples), index + _NEAREST))
        error_ns, best = min((self._bound(nearby, shown_ns), nearby) for nearby in near)
        if 0 < index < len(self._samples):
            error_ns = max(error_ns, self._contradiction(index))
        return shown_ns - self._samples[best].ahead_ns, error_ns

    def _bound(self, index: int, shown_ns: int) -> int:
        return self._samples[index].error_ns + _drift_ns(abs(shown_ns - self._shown_ns[index]))

    def _contradiction(self, index: int) -> int:
        """Return the change of offset from sample `index - 1` to `index`, or 0 if drift can explain it."""
        before = self._samples[index - 1]
        after = self._samples[index]
        differ_ns = abs(after.ahead_ns - before.ahead_ns)
        allowed_ns = before.error_ns + after.error_ns + _drift_ns(after.at_ns - before.at_ns)
        return differ_ns if differ_ns > allowed_ns else 0


class Alignments:
    """Converts a machine's clock readings across all its boots. Requires at least one sample."""

    def __init__(self, samples: Sequence[ClockSample]) -> None:
        by_time = sorted(samples, key=lambda sample: sample.at_ns)
        boots = [list(boot_samples) for _, boot_samples in groupby(by_time, key=lambda sample: sample.start)]
        self._begun_ns = [boot_samples[0].at_ns for boot_samples in boots]
        self._alignments = [Alignment(boot_samples) for boot_samples in boots]

    def of(self, shown_ns: int, *, heard_ns: int) -> tuple[int, int]:
        """Like `Alignment.of`, for an event that arrived at `heard_ns`."""
        boot = max(0, bisect_right(self._begun_ns, heard_ns) - 1)
        return self._alignments[boot].of(shown_ns)


def _drift_ns(passed_ns: int) -> int:
    return abs(passed_ns) * DRIFT_PPM // 1_000_000
