"""The progress of a run. The phases fill it in, and the judge reads it.

How far a run has got. The run appends a line to this file, and every live view shows the last line.
"""

import os
from collections.abc import Mapping
from pathlib import Path

import msgspec
from msgspec import Struct

from harness.api.configuration import ServerSetting
from harness.api.machine import UnexpectedExit
from harness.api.observer import StatusSample
from harness.api.system import Inspection, ServerOrigin
from harness.history import json_lines
from harness.history.record.result import Latency, Saturation

STATE_FILE = "course.json"


class RunState(Struct, kw_only=True):
    """How far a run got. Times are nanoseconds since the history's origin, and None means "not reached".

    The clients ran from `started_ns` to `stopped_ns`. `unsettled` says why the final reads may not show the final
    state. `installed` names the third-party checkers that were installed during the run.
    `harness.api.RecordedRun` and `harness.history.record.result.RunResult` explain the other fields.
    """

    started_ns: int | None = None
    stopped_ns: int | None = None
    final_cut_ns: int = 0
    first_primary: str | None = None
    last_primary: str | None = None
    recovered: bool | None = None
    protected: bool | None = None
    final_primary: str | None = None
    counted: tuple[str, ...] = ()
    stalled_primary: str | None = None
    settled: bool | None = False
    catching_up: Mapping[str, int | None] = {}
    inspections: Mapping[str, Inspection] = {}
    unsettled: str | None = None
    skipped: str | None = None
    left_out: Mapping[int, str] = {}
    """The numbers of the steps that these machines did without, each with the reason."""
    interrupted: bool = False
    cut_short: bool = False
    error: str | None = None
    stranger: bool = False
    """Whether another server took a port of the system. The history may then hold that server's answers."""
    warnings: tuple[str, ...] = ()
    unexpected_exits: tuple[UnexpectedExit, ...] = ()
    saturation: Saturation | None = None
    sealed: bool = False
    installed: tuple[str, ...] = ()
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
    """The state of a run at one moment. Nothing in it is a verdict.

    `left_s` is the time that the clients still have, and None while they don't run. `rate` counts successful
    operations a second, and `latency` is that of acknowledged writes; both cover about the last second.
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
        with (directory / PROGRESS_FILE).open("rb") as file:
            file.seek(max(0, file.seek(0, os.SEEK_END) - _TAIL_BYTES))
            *_, last, _ = file.read(_TAIL_BYTES).rsplit(b"\n", 2)
        return msgspec.json.decode(last, type=RunProgress)
    except (OSError, ValueError, RecursionError, msgspec.DecodeError):
        return None
