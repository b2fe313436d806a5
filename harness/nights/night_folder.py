"""Reads and writes the folders of nights.

nights/20260131T021700Z/        one night
    shard-1-of-2.json           a Shard
    shard-1-of-2.jsonl          a NightRun on each line
    shard-1-of-2.acked-files.txt    the files that the shard made
    shortest/*.json, *.yaml     a Shortest, and its scenario as a file
    cells/CELL-sSEED/           the folder of a run, until it is pruned
    night.json, junit.xml, summary.md       the reports, which are made from the files above

Shards never write the same record, so copying their folders over each other merges them.
"""

import hashlib
import os
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import TypeVar

import msgspec
from msgspec import Struct

from harness import files, ownership
from harness.errors import DamagedError
from harness.history import json_lines
from harness.nights.records import Night, NightRun, Shard, Shortest
from harness.record.run_folder import LATEST
from harness.text import escaped, plural

T = TypeVar("T", bound=Struct)

SHARDS = "shard-*-of-*.json"
JOURNALS = "shard-*-of-*.jsonl"
SHORTEST = "shortest"
CELLS = "cells"


def nights_in(root: Path) -> list[Path]:
    """Return the folders in `root` that have a readable shard, oldest night first.

    `latest` never counts, although `scp -r` and artifact stores turn that link into a copy of the newest night.
    """
    found = [
        (min(shard.started for shard in shards), folder)
        for folder in root.glob("*")
        if folder.name != LATEST and not folder.is_symlink() and (shards := shards_in(folder))
    ]
    return [folder for _, folder in sorted(found)]


def shards_in(folder: Path) -> tuple[Shard, ...]:
    """Return the readable shards of a night."""
    return tuple(_records(folder, SHARDS, Shard, []))


def read(folder: Path) -> Night:
    """Read a night, which may still be running. Raises DamagedError only if no shard is readable."""
    damaged: list[str] = []
    shards = tuple(_records(folder, SHARDS, Shard, damaged))
    if not shards:
        raise DamagedError(damaged[0] if damaged else f"{folder}: not the folder of a night")
    journals = {path: list(_runs(path, damaged)) for path in _regular(folder, JOURNALS)}
    for shard in shards:
        path = _journal(folder, shard)
        if (found := _count(journals.get(path, ()), shard)) < shard.runs:
            damaged.append(f"{path}: holds only {found} of {plural(shard.runs, 'run')}")
        elif shard.missing:
            damaged.append(f"{path}: had lost {plural(shard.missing, 'run')} when the night resumed")
        elif shard.finished and path in journals and json_lines.is_torn(path):
            damaged.append(f"{path}: its last line is incomplete")
    runs = (run for journal in journals.values() for run in journal)
    return Night(
        name=escaped(folder.name),
        shards=shards,
        runs=tuple(sorted(runs, key=lambda run: run.started)),
        shortest=tuple(_records(folder, f"{SHORTEST}/*.json", Shortest, damaged)),
        damaged=tuple(damaged),
    )


def missing_runs(folder: Path, shard: Shard) -> int:
    """Return how many runs a shard's journal has lost. A second run of their seeds might miss a violation."""
    return max(0, shard.runs - _count(_runs(_journal(folder, shard), []), shard))


def save_shard(folder: Path, shard: Shard) -> None:
    """Replace the record of a shard."""
    files.write_json(_shard_file(folder, shard), shard)


def add_run(folder: Path, shard: Shard, run: NightRun) -> None:
    """Append a run to the shard's journal. An incomplete last line, which a crash can leave, is dropped."""
    path = _journal(folder, shard)
    flags = os.O_RDWR | os.O_CREAT | os.O_APPEND | os.O_NOFOLLOW
    with files.storing(path), os.fdopen(os.open(ownership.claim(path), flags, 0o666), "a+b") as journal:
        if journal.tell() and os.pread(journal.fileno(), 1, journal.tell() - 1) != b"\n":
            journal.truncate(path.read_bytes().rfind(b"\n") + 1)
        journal.write(msgspec.json.encode(run) + b"\n")
        journal.flush()
        os.fsync(journal.fileno())


def shortest_file(cell: str, key: str) -> Path:
    """Return the path of a shortest scenario, relative to the night's folder."""
    return Path(SHORTEST, f"{cell}-{hashlib.sha256(key.encode()).hexdigest()[:8]}.yaml")


def save_shortest(folder: Path, shortest: Shortest, scenario: str) -> None:
    """Save a shortest scenario and its record, unless the night has a shorter one from before a crash."""
    path = folder / shortest_file(shortest.cell, shortest.key)
    for old in _records(path.parent, f"{path.stem}.json", Shortest, []):
        if old.size < shortest.size:
            files.write_json(
                path.with_suffix(".json"), msgspec.structs.replace(old, complete=shortest.complete)
            )
            return
    with files.storing(path):
        ownership.claim(path.parent).mkdir(exist_ok=True)
    files.write(path, scenario.encode())
    files.write_json(path.with_suffix(".json"), shortest)


def _shard_file(folder: Path, shard: Shard) -> Path:
    return folder / f"shard-{shard.number}-of-{shard.of}.json"


def _journal(folder: Path, shard: Shard) -> Path:
    return _shard_file(folder, shard).with_suffix(".jsonl")


def _count(runs: Iterable[NightRun], shard: Shard) -> int:
    """Count the different runs of planned cells. A damaged line can still be well-formed."""
    planned = {cell.name for cell in shard.cells}
    return len({(run.cell, run.summary.seed) for run in runs if run.cell in planned})


def _regular(folder: Path, pattern: str) -> list[Path]:
    return sorted(path for path in folder.glob(pattern) if path.is_file() and not path.is_symlink())


def _records(folder: Path, pattern: str, kind: type[T], damaged: list[str]) -> Iterator[T]:
    for path in _regular(folder, pattern):
        try:
            yield json_lines.read_record(path, kind)
        except DamagedError as error:
            damaged.append(str(error))


def _runs(path: Path, damaged: list[str]) -> Iterator[NightRun]:
    try:
        yield from (run for _, run in json_lines.read(path, NightRun, on_damage=damaged.append))
    except DamagedError as error:
        damaged.append(str(error))
