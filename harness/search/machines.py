"""Adapts a search to its machines, which are simulated or run real processes."""

from collections.abc import Collection
from typing import Final

from msgspec.structs import replace

from harness.api.planted_bug import BUG, Bug
from harness.errors import UsageError
from harness.run import abilities
from harness.scenario import assembly
from harness.scenario.planned_faults import in_search
from harness.search import drawn_scenarios, fault_steps
from harness.search.drawn_scenarios import Aim
from harness.search.rehearsal import Rehearsal
from harness.search.search import Search
from harness.verify import availability

SPAN_S: Final = 4.0
LAST_S: Final = 1.2
"""In a real run of a self-test the clients work for `SPAN_S`, and no fault begins in the last `LAST_S`."""

RATE: Final = 300.0
"""Operations per second in a real run. At a high rate, more operations meet a fault."""


def fit(aim: Aim, named: Collection[str] = ()) -> Aim:
    """Ask the machines which abilities they lack here, and return the aim without the faults that need those.

    Raises UsageError if the machines do not work, lack the system's programs, or can't do a fault that is `named`.
    """
    kind = aim.machines
    if assembly.is_simulator(kind):
        return aim
    if assembly.runs_on_hosts(kind):
        raise UsageError(f"--machines {kind}: a search does not run on your hosts")
    needed = (each for fault in in_search() for each in fault_steps.needs(fault).values())
    subjects = {each.__name__: (each,) for each in (*abilities.BUILT_IN, *needed) if isinstance(each, type)}
    sample = replace(drawn_scenarios.scenario(0, aim), faults=())
    answers = availability.on_kind(kind, {"": sample, **subjects})
    if answers[""].works is False:
        raise UsageError(f"on {kind} machines: {answers[''].why}")
    aim = replace(aim, lacking=tuple(sorted(name for name in subjects if answers[name].works is False)))
    if impossible := [name for name in named if name not in fault_steps.possible(aim.lacking)]:
        raise UsageError(f"--fault {impossible[0]}: {kind} machines can't do that here")
    return with_possible_faults(aim)


def with_possible_faults(aim: Aim) -> Aim:
    """Return the aim without the faults that its machines lack."""
    return replace(
        aim, faults=tuple(name for name in aim.faults if name in fault_steps.possible(aim.lacking))
    )


def missing_fault(bug: Bug, aim: Aim) -> str | None:
    """Return the fault that the bug needs and the aim's machines lack, if there is one."""
    possible = assembly.is_simulator(aim.machines) or bug.real in fault_steps.possible(aim.lacking)
    return None if possible or bug.real is True else bug.real


def search(aim: Aim, *, first: int, limit: int | None) -> Search | Rehearsal:
    """Return the search of a self-test. Real machines get short runs, and rehearsals of the bugs."""
    if assembly.is_simulator(aim.machines):
        return Search(aim, first=first, limit=limit)
    aim = replace(with_possible_faults(aim), span_s=SPAN_S, last_s=LAST_S, rate=RATE)
    rehearsed = BUG in aim.settings and assembly.can_simulate(aim.system)
    return (Rehearsal if rehearsed else Search)(aim, first=first, limit=limit)
