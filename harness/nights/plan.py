"""The plan of a night. `plan_file` reads it from YAML, and `docs/how-to/run-every-night.md` explains it."""

from msgspec import Struct
from msgspec.structs import replace

from harness.batch.known import KnownFinding
from harness.batch.records import BatchRecord, NightCell
from harness.batch.retention import KeepPolicy
from harness.scenario import assembly
from harness.scenario.scenario import Scenario
from harness.search import drawn_scenarios, machines
from harness.search.drawn_scenarios import Aim

DAY_S = 86_400
USUAL_SHRINK = 0.2


class CellList(Struct, frozen=True, forbid_unknown_fields=True):
    """The output of `acked nightly --list --json`."""

    cells: tuple[NightCell, ...]


class PlannedCell(Struct, frozen=True, kw_only=True):
    """A cell with everything that its runs need. `new_seeds` is None if only the budget limits them.

    With an `aim`, each seed draws its own scenario, and `scenario` is only one of them. A `provoked` cell has a
    planted bug, and passes once a seed is violated.
    """

    cell: NightCell
    scenario: Scenario
    commit: str = ""
    share: float = 1.0
    fixed_seeds: tuple[int, ...] = (1,)
    new_seeds: int | None = None
    aim: Aim | None = None
    provoked: bool = False
    guards: str = ""

    def scenario_of(self, seed: int) -> Scenario:
        """Return the scenario of a seed."""
        return drawn_scenarios.scenario(seed, self.aim) if self.aim else replace(self.scenario, seed=seed)

    @property
    def name(self) -> str:
        """The name of the cell."""
        return self.cell.name

    @property
    def least_s(self) -> float:
        """The real time that a run takes at least."""
        return 1.0 if assembly.is_simulator(self.scenario.machines) else self.scenario.time_limit_s


class NightsPolicy(KeepPolicy, frozen=True, kw_only=True):
    """How much room the folders of runs may take, and how long runs and whole nights stay."""

    size_bytes: int = 2 * 10**9
    passed_s: float = 2 * DAY_S
    failed_s: float = 30 * DAY_S
    nights_s: int = 180 * DAY_S


class NightPlan(Struct, frozen=True, kw_only=True):
    """What a night runs, and within which limits. `shrink` is the part of the budget that shrinking may take."""

    name: str
    budget_s: float
    jobs: int = 1
    run_limit_s: float | None = None
    shrink: float = USUAL_SHRINK
    allow_skipped: bool = False
    keep: NightsPolicy = NightsPolicy()
    known: tuple[KnownFinding, ...] = ()
    cells: tuple[PlannedCell, ...]

    def made(self, record: BatchRecord) -> bool:
        """Return whether a plan of this name ran the night. Only then may this plan's policy prune it."""
        return record.plan == self.name

    def fit_to_host(self) -> "NightPlan":
        """Return the plan that generates only the faults that this host can inject. Raises UsageError."""
        cells = (
            replace(each, aim=machines.fit(each.aim, () if each.provoked else each.aim.faults))
            if each.aim
            else each
            for each in self.cells
        )
        return replace(self, cells=tuple(cells))

    def limit_s(self, cell: PlannedCell) -> float:
        """Return the time after which a run counts as hung."""
        waits_s = sum(step.longest_wait_s for step in cell.scenario.faults)
        waits_s += cell.scenario.recovery_s if cell.aim or cell.scenario.final_power_cut else 0
        return self.run_limit_s or cell.least_s + waits_s + max(30.0, self.budget_s / 4)
