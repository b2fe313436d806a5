"""The progress of a run. The phases fill it in, and the judge reads it."""

from collections.abc import Mapping
from pathlib import Path

from msgspec import Struct

from harness.api.configuration import ServerSetting
from harness.api.machine import Death
from harness.api.system import Inspection, ServerOrigin
from harness.history import json_lines
from harness.record.result import Saturation

FILE = "course.json"


class RunState(Struct, kw_only=True):
    """How far a run got. Times are nanoseconds since the history's origin, and None means "not reached".

    The clients ran from `started_ns` to `stopped_ns`. `unsettled` says why the final reads may not show the final
    state. `installed` names the third-party checkers that were installed during the run.
    `harness.api.RecordedRun` and `harness.record.result.RunResult` explain the other fields.
    """

    started_ns: int | None = None
    stopped_ns: int | None = None
    final_cut_ns: int = 0
    first_primary: str | None = None
    last_primary: str | None = None
    recovered: bool | None = None
    protected: bool | None = None
    survivor: str | None = None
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
    deaths: tuple[Death, ...] = ()
    saturation: Saturation | None = None
    sealed: bool = False
    installed: tuple[str, ...] = ()
    version: str = ""
    server: ServerOrigin | None = None
    settings: tuple[ServerSetting, ...] = ()
    seconds: Mapping[str, float] = {}


def read(folder: Path) -> RunState | None:
    """Return the saved state, or None if the harness was killed before it could save it."""
    path = folder / FILE
    return json_lines.read_record(path, RunState) if path.exists() else None
