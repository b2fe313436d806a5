"""Adapts a search to its machines, which are simulated or run real processes."""

from pathlib import Path
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from harness import defaults
from harness.api.planted_bug import BUG, Bug
from harness.api.system import System
from harness.errors import UsageError
from harness.run import abilities
from harness.scenario import assembly
from harness.scenario.planned_faults import in_search
from harness.scenario.scenario import Scenario
from harness.search import fault_plans, worker
from harness.search.attempts import Try, TryResult
from harness.search.drawn_scenarios import Aim
from harness.search.rehearsal import Rehearsal
from harness.search.search import Search, TrySource
from harness.verify import availability, verification

SPAN_S: Final = 4.0
LAST_S: Final = 1.2
"""In a real run the clients work for `SPAN_S`, and no fault begins in the last `LAST_S`."""

RATE: Final = 300.0
"""Operations per second in a real run. At a high rate, more operations meet a fault."""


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
        below = str(request.scenario.settings.get(BUG, "store"))
        return worker.run(
            request, folder=self.keep and self.keep.parent, keep=self.keep and self.keep / below
        )


def lacking_abilities(kind: str, scenario: Scenario | None = None) -> tuple[str, ...]:
    """Ask a kind of machines which abilities it lacks here.

    Raises UsageError if the machines do not work at all, or lack the programs for `scenario`.
    """
    if verification.runs_on_hosts(kind):
        raise UsageError(f"--machines {kind}: a search does not run on your hosts")
    needed = (each for fault in in_search() for each in fault_plans.needs(fault).values())
    subjects = {
        each.__name__: (each,)
        for each in (*abilities.BUILT_IN, *needed)
        if each.__module__ != System.__module__
    }
    answers = availability.on_kind(kind, {"": scenario or (), **subjects})
    if answers[""].works is False:
        raise UsageError(f"on {kind} machines: {answers[''].why}")
    return tuple(sorted(name for name in subjects if answers[name].works is False))
