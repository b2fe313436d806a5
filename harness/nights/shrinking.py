"""Looks for the shortest scenario that shows a finding. This runs as a process that the night can kill.

A finding that recurs in simulation is shrunk there, down to single operations. Any other finding needs a real run
for each step, so only faults and time are removed. Every saved scenario has shown the finding's key.
"""

import sys
from functools import partial
from pathlib import Path

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from harness import defaults, ownership
from harness.masking import Mask
from harness.nights import night_folder
from harness.nights.records import NightCell, Shortest
from harness.scenario import assembly, scenario_file
from harness.scenario.scenario import Scenario
from harness.search import attempts, real_runs, shrink
from harness.search.attempts import Try, TryResult
from harness.verdict import Verdict

SIMULATED_SEEDS = 3
"""A real run's seed means nothing in simulation, so several seeds get a chance."""


class ShrinkOrder(Struct, frozen=True, kw_only=True):
    """A finding to shrink. `night` is the folder of the night, and `options` go to `acked run`."""

    night: str
    cell: NightCell
    key: str
    scenario: Scenario
    options: tuple[str, ...] = ()

    def save(self, scenario: Scenario, *, complete: bool = False) -> None:
        """Save a scenario as the shortest so far."""
        shortest = measured(
            scenario, self.key, system=self.cell.system, cell=self.cell.name, complete=complete
        )
        night_folder.save_shortest(Path(self.night), shortest, scenario_file.dump(scenario))


def measured(scenario: Scenario, key: str, *, system: str, cell: str, complete: bool = False) -> Shortest:
    """Return the record of a scenario that shows the finding `key`."""
    calls = scenario.workload_options["calls"] if scenario.workload == shrink.SCRIPT else None
    return Shortest(
        key=key,
        system=system,
        cell=cell,
        machines=scenario.machines,
        faults=len(scenario.faults),
        operations=None if calls is None else len(calls),
        time_limit_s=scenario.time_limit_s,
        complete=complete,
        scenario=scenario_file.dump(Mask(scenario).record(scenario)),
    )


def shrink_finding(order: ShrinkOrder) -> None:
    """Shrink a finding, and save each improvement."""
    ownership.resume(Path(order.night))
    order.save(_in_simulation(order) or _with_real_runs(order), complete=True)


def _in_simulation(order: ShrinkOrder) -> Scenario | None:
    if not assembly.can_simulate(order.scenario.system):
        return None
    for seed in (order.scenario.seed, *range(1, SIMULATED_SEEDS)):
        result = attempts.attempt(
            Try(seed=seed, scenario=replace(order.scenario, machines=defaults.SIMULATOR, seed=seed))
        )
        if order.key in dict(result.violations):
            return shrink.shrink(result, key=order.key, on_smaller=order.save).scenario
    return None


def _with_real_runs(order: ShrinkOrder) -> Scenario:
    found = TryResult(
        seed=order.scenario.seed,
        scenario=order.scenario,
        verdict=Verdict.VIOLATED,
        violations=((order.key, ""),),
    )
    run = partial(real_runs.attempt, place=Path(order.night), options=order.options)
    return shrink.shrink(found, on_smaller=order.save, run=run).scenario


if __name__ == "__main__":
    shrink_finding(msgspec.json.decode(Path(sys.argv[1]).read_bytes(), type=ShrinkOrder))
