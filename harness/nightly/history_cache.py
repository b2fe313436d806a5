"""Brings the earlier nights up to date for tonight, without reading all their journals again.

One file in the folder of all nights has an entry for each of them. An entry holds nothing that the journals do not
say. A night is read again if it has changed or has no entry, as after damage to the file.
"""

import contextlib
import hashlib
import zlib
from collections.abc import Iterator, Sequence
from datetime import datetime
from pathlib import Path

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from harness import files
from harness.batch import batch_directory
from harness.batch.retention import KeptRun, Pruner
from harness.errors import AckedError
from harness.nightly import directories, history_page
from harness.nightly.history import NightHistory, history_of
from harness.nightly.history_page import NightColumn
from harness.nightly.plan import NightPlan

FILE = ".earlier.msgpack.z"


class _Entry(Struct, frozen=True, kw_only=True):
    """A nightly run, its column of the history page, and the directories that the plan may prune."""

    history: NightHistory
    column: NightColumn
    kept: tuple[KeptRun, ...]


def recall_and_prune(nights: Sequence[Path], plan: NightPlan, now: datetime) -> tuple[NightHistory, Pruner]:
    """Return what the `nights` before the last one amount to, and prune all of them. The caller holds the lock."""
    *before, tonight = nights
    root, earlier, entries = tonight.parent, NightHistory(), {}
    cached = _load(root / FILE)
    for folder in before:
        stamp = _stamp(folder, plan)
        entry = cached.get(stamp) or _read(folder, plan, earlier)
        earlier = earlier.then(entry.history)
        directories.remove_if_old(folder, plan, now)
        entries[stamp] = replace(entry, kept=tuple(run for run in entry.kept if (root / run.folder).is_dir()))
    pruner = Pruner(root, plan.keep, plan.known, (run for each in entries.values() for run in each.kept))
    if plan.made((night := batch_directory.read(tonight)).record):
        pruner.add_batch(night)
    pruner.prune(now)
    with contextlib.suppress(AckedError):  # on a full disk, the next start reads the nights again
        files.write(root / FILE, zlib.compress(msgspec.msgpack.encode(entries), 1))
    return earlier, pruner


def recall_all(root: Path, plan: NightPlan) -> Iterator[tuple[Path, NightHistory, NightColumn]]:
    """Yield the directory, the history and the column of each nightly run in `root`, oldest first."""
    cached, earlier = _load(root / FILE), NightHistory()
    for folder in directories.nights_in(root):
        if entry := cached.get(_stamp(folder, plan)):
            history, column = entry.history, entry.column
        else:
            night = batch_directory.read(folder)
            history, column = history_of(night), history_page.column_of(night, earlier)
        yield folder, history, column
        earlier = earlier.then(history)


def _load(path: Path) -> dict[str, _Entry]:
    """Return the entries by their stamp. zlib's checksum shows damage that would still decode."""
    with contextlib.suppress(OSError, zlib.error, msgspec.DecodeError):
        if path.is_file():
            return msgspec.msgpack.decode(zlib.decompress(path.read_bytes()), type=dict[str, _Entry])
    return {}


def _read(folder: Path, plan: NightPlan, earlier: NightHistory) -> _Entry:
    night, pruner = batch_directory.read(folder), Pruner(folder.parent, plan.keep, plan.known)
    if plan.made(night.record):
        pruner.add_batch(night)
    column = history_page.column_of(night, earlier)
    return _Entry(history=history_of(night), column=column, kept=tuple(pruner.kept.values()))


def _stamp(night: Path, plan: NightPlan) -> str:
    """Return a text that changes when a night goes on or a file changes its size, but not when it is restored."""
    records = sorted(
        (*night.glob(batch_directory.JOURNAL), *night.glob(f"{batch_directory.SHORTEST}/*.json"))
    )
    sizes = [(path.name, path.lstat().st_size) for path in records]
    state = night.name, batch_directory.record_in(night), sizes, plan.name, plan.known
    return hashlib.sha256(ascii(state).encode()).hexdigest()[:16]
