"""Measures the progress of a run, and writes it into the run's folder for the live view."""

import contextlib
import time
from collections import Counter, deque
from collections.abc import Callable, Iterator

import msgspec
from typing_extensions import override

from harness import plugins
from harness.api import Episode, System
from harness.api.observer import Observer, StatusSample
from harness.errors import FolderError
from harness.history.clock import Clock
from harness.history.operation import Operation, Outcome
from harness.history.spool import LineFile, Spool
from harness.record import progress
from harness.record.progress import RunProgress
from harness.record.recording import Recording
from harness.record.result import P99_WRITES, Latency
from harness.run.sampling import EVERY_S, ReportedStatus

_WINDOW_NS = 10**9
_MOST_LATENCIES = 2000


@contextlib.contextmanager
def recorded(run: Recording, warn: Callable[[str], None]) -> Iterator[Observer]:
    """Yield an observer that records the run's progress and passes on warnings. May raise FolderError."""
    spool = Spool()
    log = ProgressLog(run, spool.open(run.folder / progress.FILE), warn)
    try:
        spool.start()
        yield log
    finally:
        with contextlib.suppress(FolderError):  # the run itself reports a full disk
            spool.close()


class ProgressLog(Observer):
    """Appends a `RunProgress` to a file four times a second, and whenever a phase or a fault begins or ends."""

    def __init__(self, run: Recording, file: LineFile, warn: Callable[[str], None]) -> None:
        self._run, self._file, self._warn = run, file, warn
        self._phase, self._phase_ns, self._written_s = "", 0, 0.0
        self._writes: Counter[Outcome] = Counter()
        self._done = 0
        self._done_at = deque([(0, 0)])
        self._latencies: deque[tuple[int, int]] = deque(maxlen=_MOST_LATENCIES)
        self._faults: dict[int, Episode] = {}
        self._nodes: dict[str, StatusSample] = {}
        self._reported: ReportedStatus | None = None

    @override
    def on_start(self, clock: Clock, *, simulated: bool) -> None:
        self._clock = clock
        if simulated and plugins.implements(system := self._run.system, System.report):
            self._reported = ReportedStatus(system, system.contract().nodes)

    @override
    def on_phase(self, name: str) -> None:
        self._phase, self._phase_ns = name, self._clock.now_ns()
        if name == "judge":  # nobody asks the nodes any more
            self._nodes.clear()
        self._write()

    @override
    def on_return(self, operation: Operation) -> None:
        elements = self._run.workload.writes(operation)
        self._writes[operation.outcome] += bool(elements)
        if operation.outcome is Outcome.OK and operation.return_ns is not None:
            self._done += 1
            if elements:
                self._latencies.append((operation.return_ns, operation.return_ns - operation.call_ns))
        self._write_if_due()

    @override
    def on_episode(self, episode: Episode) -> None:
        if episode.until_ns is None and episode.error is None and not episode.idle:
            self._faults[episode.id] = episode
        else:
            self._faults.pop(episode.id, None)
        self._write()

    @override
    def on_status(self, samples: tuple[StatusSample, ...]) -> None:
        self._nodes.update((sample.node, sample) for sample in samples)
        self._write_if_due()

    @override
    def on_report(self, node: str, line: bytes) -> None:
        if self._reported is not None:
            self._reported.take(node, line)
            if samples := self._reported.due(self._clock.now_ns(), self._faults.values()):
                self.on_status(samples)

    @override
    def on_warning(self, text: str) -> None:
        self._warn(text)

    def _write_if_due(self) -> None:
        if time.monotonic() - self._written_s >= EVERY_S:
            self._write()

    def _write(self) -> None:
        self._written_s, now_ns, scenario = time.monotonic(), self._clock.now_ns(), self._run.scenario
        left_s = max(0.0, scenario.time_limit_s - (now_ns - self._phase_ns) / 1e9)
        recent = sorted(took_ns / 1e9 for at_ns, took_ns in self._latencies if at_ns >= now_ns - _WINDOW_NS)
        p50, p99 = (recent[int(share * len(recent))] if recent else None for share in (0.5, 0.99))
        faults = (f"{each.fault} of {'+'.join(each.targets)}" for each in self._faults.values())
        line = RunProgress(
            name=scenario.name,
            phase=self._phase,
            left_s=round(left_s, 1) if self._phase == "run" else None,
            rate=self._rate(now_ns),
            acknowledged=self._writes[Outcome.OK],
            failed=self._writes[Outcome.FAIL],
            unknown=self._writes[Outcome.INFO],
            latency=Latency(p50=p50, p99=p99 if len(recent) >= P99_WRITES else None),
            faults=tuple(each.removesuffix(" of ") for each in faults),
            nodes=tuple(sorted(self._nodes.values(), key=lambda each: (len(each.node), each.node))),
        )
        with contextlib.suppress(FolderError):
            self._file.append(msgspec.json.encode(line))

    def _rate(self, now_ns: int) -> float:
        self._done_at.append((now_ns, self._done))
        while self._done_at[1][0] <= max(now_ns - _WINDOW_NS, min(self._phase_ns, now_ns - 1)):
            self._done_at.popleft()
        since_ns, before = self._done_at[0]
        return round((self._done - before) / max(EVERY_S, (now_ns - since_ns) / 1e9), 1)
