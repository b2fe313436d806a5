"""How far a run has got. The run appends a line to this file, and every live view shows the last line."""

import os
from pathlib import Path

import msgspec
from msgspec import Struct

from harness.api.observer import StatusSample
from harness.record.result import Latency

FILE = "progress.jsonl"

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
    failed: int = 0
    unknown: int = 0
    latency: Latency = Latency()
    faults: tuple[str, ...] = ()
    nodes: tuple[StatusSample, ...] = ()


def latest(folder: Path) -> RunProgress | None:
    """Return the last complete line of a run's progress, or None if there is no readable one."""
    try:
        with (folder / FILE).open("rb") as file:
            file.seek(max(0, file.seek(0, os.SEEK_END) - _TAIL_BYTES))
            *_, last, _ = file.read(_TAIL_BYTES).rsplit(b"\n", 2)
        return msgspec.json.decode(last, type=RunProgress)
    except (OSError, ValueError, RecursionError, msgspec.DecodeError):
        return None
