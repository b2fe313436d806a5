"""Runs the tries of a self-test, either in simulation or with real processes."""

import asyncio
from pathlib import Path
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from harness import defaults, ownership
from harness.api.planted_bug import BUG, Bug
from harness.api.system import System
from harness.errors import UsageError
from harness.record import run_folder
from harness.record.recording import Recording
from harness.run import abilities
from harness.run.interrupts import Interrupts
from harness.scenario import assembly
from harness.scenario.planned_faults import in_search
from harness.scratch import Scratch
from harness.search import attempts, fault_plans, worker
from harness.search.attempts import Try, TryResult
from harness.search.drawn_scenarios import Aim
from harness.search.rehearsal import Rehearsal
from harness.search.search import Search, TrySource
from harness.verdict import Verdict
from harness.verify import availability, verification
from harness.verify.matrix import Cell
from harness.verify.verification import CellWatcher

SPAN_S: Final = 4.0
LAST_S: Final = 1.2
"""In a real run the clients work for `SPAN_S`, and no fault begins in the last `LAST_S`."""

RATE: Final = 300.0
"""Operations per second in a real run. At a high rate, more operations meet a fault."""

TRY_S: Final = 300.0
"""The deadline of a real run, with room for a busy host."""


class SearchMachines(Struct, frozen=True):
    """The kind of machines that a self-test uses, and the names of the abilities that they are `lacking`.

    Violated and failed real runs are saved below `keep`.
    """

    kind: str = defaults.SIMULATOR
    keep: Path | None = None
    lacking: tuple[str, ...] = ()

    @property
    def simulated(self) -> bool:
        """Whether the seed determines a run."""
        return assembly.is_simulator(self.kind)

    def missing_fault(self, bug: Bug) -> str | None:
        """Return the fault that the bug needs and these machines lack, if there is one."""
        if self.simulated or bug.real is True or bug.real in fault_plans.possible(self.lacking):
            return None
        return bug.real

    def search(self, aim: Aim, *, first: int, limit: int | None) -> TrySource:
        """Return a search. Real machines get short runs, the faults that they support, and rehearsals of bugs."""
        if self.simulated:
            return Search(aim, first=first, limit=limit)
        faults = tuple(fault for fault in aim.faults if fault in fault_plans.possible(self.lacking))
        aim = replace(
            aim,
            machines=self.kind,
            lacking=self.lacking,
            faults=faults,
            span_s=SPAN_S,
            last_s=LAST_S,
            rate=RATE,
        )
        return (Rehearsal if BUG in aim.settings else Search)(aim, first=first, limit=limit)

    def run(self, request: Try) -> TryResult:
        """Run a try inside a worker."""
        scenario = request.scenario
        if assembly.is_simulator(scenario.machines):
            return worker.simulate(request)
        cell = Cell(name=f"seed-{request.seed}", fault=None, scenario=scenario)
        with worker.deadline(TRY_S + assembly.patience_of_run_s(scenario)), Scratch() as scratch:
            (done,), _ = asyncio.run(
                verification.run_cells(
                    [cell], scratch, jobs=1, watcher=CellWatcher(), interrupts=Interrupts()
                )
            )
            result = attempts.result_of(request, done.result, Recording(done.folder, scenario))
            if self.keep and result.verdict in (Verdict.VIOLATED, Verdict.ERROR):
                target = self.keep / str(scenario.settings.get(BUG, "store"))
                run_folder.remove_leftovers(scratch / "cells")  # the disks of a killed run
                ownership.resume(self.keep.parent)
                ownership.copy(scratch / "cells", target)
        return replace(result, seconds=done.seconds)


def lacking_abilities(kind: str) -> tuple[str, ...]:
    """Ask a kind of machines which abilities it lacks here. Raises UsageError if it does not work at all."""
    asked = {
        *abilities.BUILT_IN,
        *(each for fault in in_search() for each in fault_plans.needs(fault).values()),
    }
    subjects = {each.__name__: (each,) for each in asked if each.__module__ != System.__module__}
    answers = availability.on_kind(kind, {"": (), **subjects})
    if answers[""].works is False:
        raise UsageError(f"--machines {kind}: {answers[''].why}")
    return tuple(sorted(name for name in subjects if answers[name].works is False))
