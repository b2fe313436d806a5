"""The two files that record how far a run got.

`course.json` holds a `RunState`, which is saved at the end of the run for the checkers. `progress.jsonl` receives
a `RunProgress` line periodically during the run, and progress displays show its last line.
"""

import os
from collections.abc import Mapping
from pathlib import Path

import msgspec
from msgspec import Struct

from harness import files
from harness.api.capabilities import CrashPoint
from harness.api.configuration import ServerSetting
from harness.api.interfaces import Inspection, ServerOrigin
from harness.api.machine import UnexpectedExit
from harness.api.progress import StatusSample
from harness.api.server_failures import Absence
from harness.api.system import Repair
from harness.history import json_lines
from harness.record.result import Latency, Saturation

STATE_FILE = "course.json"


class RunState(Struct, kw_only=True):
    """How far a run got. Times are nanoseconds since the run began, or None if it never reached that point.

    The clients ran from `started_ns` to `stopped_ns`. Fields without a docstring are described in
    `harness.api.checker.RecordedRun` or `harness.record.result.RunResult`.
    """

    started_ns: int | None = None
    stopped_ns: int | None = None
    final_cut_ns: int = 0
    reread_ns: int = 0
    first_primary: str | None = None
    last_primary: str | None = None
    recovered: bool | None = None
    protected: bool | None = None
    final_primary: str | None = None
    read_through: tuple[str, ...] = ()
    primaries: tuple[str, ...] = ()
    """The nodes of a user's deployment that accepted writes at the end of its recovery."""
    counted: tuple[str, ...] = ()
    stalled_primary: str | None = None
    settled: bool | None = False
    catching_up: Mapping[str, int | None] = {}
    inspections: Mapping[str, Inspection] = {}
    unsettled: str | None = None
    """Why the reads at the end of the run may not show the final state."""
    skipped: str | None = None
    unsupported: bool = False
    left_out: Mapping[int, str] = {}
    """The indexes of the fault steps that the backend skipped, each with the reason."""
    interrupted: bool = False
    cut_short: bool = False
    error: str | None = None
    error_type: str = ""
    failed_observers: Mapping[str, str] = {}
    """The first error of each observer that did not work, by the observer's name."""
    port_conflict: bool = False
    """True if an unrelated server took a node's port, so the history may contain answers from that server."""
    blocked: bool = False
    """True if the run was ended because the adapter blocked the event loop."""
    warnings: tuple[str, ...] = ()
    caveats: tuple[str, ...] = ()
    unexpected_exits: tuple[UnexpectedExit, ...] = ()
    absences: tuple[Absence, ...] = ()
    first_start_s: float = 0.0
    """How long the servers took from their first start until each of them had a role."""
    restarted: tuple[str, ...] = ()
    repairs: tuple[Repair, ...] = ()
    saturation: Saturation | None = None
    crash_points: tuple[CrashPoint, ...] = ()
    sealed: bool = False
    installed: tuple[str, ...] = ()
    """The third-party checkers that were installed at the time of the run."""
    version: str = ""
    server: ServerOrigin | None = None
    settings: tuple[ServerSetting, ...] = ()
    seconds: Mapping[str, float] = {}


def read(directory: Path) -> RunState | None:
    """Return the saved state, or None if the harness was killed before it could save it."""
    path = directory / STATE_FILE
    return json_lines.read_record(path, RunState) if path.exists() else None


PROGRESS_FILE = "progress.jsonl"

_TAIL_BYTES = 1 << 16


class RunProgress(Struct, frozen=True, kw_only=True):
    """A snapshot of a run in progress. It contains no verdict.

    `left_s` is how much longer the clients will run, or None while they are not running. `rate` (successful
    operations per second) and `latency` (of acknowledged writes) are measured over about the last second.
    """

    name: str
    phase: str
    left_s: float | None = None
    rate: float = 0.0
    acknowledged: int = 0
    failed_operations: int = 0
    unknown: int = 0
    latency: Latency = Latency()
    faults: tuple[str, ...] = ()
    nodes: tuple[StatusSample, ...] = ()


def latest(directory: Path) -> RunProgress | None:
    """Return the last complete line of a run's progress, or None if there is no readable one."""
    try:
        with files.open_to_read(directory / PROGRESS_FILE) as file:
            file.seek(max(0, file.seek(0, os.SEEK_END) - _TAIL_BYTES))
            *_, last, _ = file.read(_TAIL_BYTES).rsplit(b"\n", 2)
        return msgspec.json.decode(last, type=RunProgress)
    except (OSError, ValueError, RecursionError, msgspec.DecodeError):
        return None
