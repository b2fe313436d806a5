"""What a batch records. These small records stay after the folders of the runs have been pruned."""

import math
from collections.abc import Mapping
from datetime import datetime
from pathlib import Path
from typing import Annotated

from msgspec import Meta, Struct

from harness.batch.known import KnownFinding
from harness.record.summary import RunSummary

NIGHTLY = "nightly"

Moment = Annotated[datetime, Meta(tz=True)]

FileName = Annotated[str, Meta(pattern=r"^[A-Za-z0-9][A-Za-z0-9._-]*$")]
"""A name that can't lead out of its folder, even if the record comes from elsewhere."""


class NightCell(Struct, frozen=True, kw_only=True):
    """One scenario on one system and one kind of machines.

    `name` identifies the cell from night to night, so it includes neither a version nor a setting. `system` is the
    plan's name for the system. Cells that take turns share a `rotation`, which is the number of their entry.
    """

    name: FileName
    scenario: str
    system: str
    mode: str
    machines: str
    rotation: int | None = None


class JournalEntry(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A finished run. The folders in `summary` are relative to the batch's folder, and may have been pruned.

    `drawn` says that a search tried this seed. `commit` is that of the system's source, if the suite names the
    source. `seconds` is real time, including a second try. A run that `hung` was stopped at its time limit. A
    `provoked` run was meant to be violated. `features` is the coverage that guides a search, and `digest` is the
    hash of a simulation's recording.
    """

    cell: FileName
    started: Moment
    seconds: float
    commit: str = ""
    hung: bool = False
    drawn: bool = False
    provoked: bool = False
    guards: str = ""
    """The failure whose control this run is."""
    features: tuple[str, ...] = ()
    digest: str = ""
    summary: RunSummary


class BatchRecord(Struct, frozen=True, kw_only=True):
    """What a batch tests, and its progress.

    In a nightly run, `cells` lists the planned test cases. `harness` is the version of Acked, with the commit if
    Acked runs from a checkout. `digest` covers everything that the suite must keep for the batch to resume, and
    `tested` is the fingerprint of the code. `starts` is above 1 after a resume. The journal must hold at least
    `runs` runs. `missing` counts the runs that it had lost when the batch resumed.
    """

    command: str = NIGHTLY
    plan: str = ""
    digest: str = ""
    tested: str = ""
    harness: str
    cells: tuple[NightCell, ...] = ()
    fixed_seeds: Mapping[str, tuple[int, ...]] = {}
    known: tuple[KnownFinding, ...] = ()
    allow_skipped: bool = False
    started: Moment
    updated: Moment
    finished: bool = False
    starts: int = 1
    runs: int = 0
    missing: int = 0
    budget_s: float | None
    spent_s: float = 0.0
    shrinking_s: float = 0.0


class Shortest(Struct, frozen=True, kw_only=True):
    """The shortest scenario that showed the finding `key` on one system.

    `operations` is None unless the scenario lists its operations. `complete` is false if shrinking stopped early.
    On real machines, `repeated` of `repeats` further runs showed the finding.
    """

    key: str
    system: str
    cell: FileName
    faults: int
    operations: int | None
    time_limit_s: float
    complete: bool
    repeated: int = 0
    repeats: int = 0

    @property
    def size(self) -> tuple[float, ...]:
        """What orders scenarios from the shortest to the longest."""
        return self.faults, math.inf if self.operations is None else self.operations, self.time_limit_s


class Batch(Struct, frozen=True, kw_only=True):
    """The records in a batch's folder. `damaged` describes the files and lines that could not be read.

    Only the runner knows whether the batch was `interrupted`, and which `failure` kept it from going on.
    """

    name: str
    folder: Path = Path()
    record: BatchRecord
    runs: tuple[JournalEntry, ...] = ()
    shortest: tuple[Shortest, ...] = ()
    damaged: tuple[str, ...] = ()
    interrupted: bool = False
    failure: str | None = None
