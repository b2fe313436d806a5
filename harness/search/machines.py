"""Adapts a search to its machines, which are simulated or run real processes."""

from collections.abc import Collection

from msgspec.structs import replace

from harness.errors import UsageError
from harness.run import abilities
from harness.scenario import assembly
from harness.scenario.planned_faults import in_search
from harness.search import drawn_scenarios, fault_steps
from harness.search.drawn_scenarios import Aim
from harness.verify import availability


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
    return replace(
        aim, faults=tuple(name for name in aim.faults if name in fault_steps.possible(aim.lacking))
    )
