"""Derives the table for a cluster, and divides the time limit of `combinations` among runs.

A run has one level of thresholds, so a test case needs several runs. They also differ in how they are checked. The
disk log cannot replay an instant before a promotion or an upgrade, and cannot withhold a node once a copy has been
destroyed. The rounds that do none of this get runs of their own, with a disk log. The others end with a power cut.

A round with a backup ends by restoring it, which may lose the latest writes, and would hide that a fault had lost
them before. These rounds therefore get a run of their own too, and no other run ever restores a backup.

How long a round takes is known only afterwards. Each run gets as many rounds as would fit on a fast host, and
begins none after its `combinations_s`.
"""

import functools
import itertools
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field

from msgspec.structs import replace

from harness import plugins
from harness.api.backend import Backend
from harness.api.background import Level
from harness.api.capabilities import CrashPoints, LoggedDisk, TracesFiles
from harness.api.fault_scenario import PIN, ScenarioTiming
from harness.api.runbook import PROMOTE
from harness.api.steps import Inject, Round
from harness.api.system import System, has_levels
from harness.randomness import Draws, derive
from harness.scenario import assembly
from harness.scenario.builtin import mixed_versions
from harness.scenario.builtin.combinations import covering, rounds
from harness.scenario.builtin.combinations.covering import Covering, TableSize
from harness.scenario.builtin.combinations.table import (
    BACKUP,
    FAULTS,
    REMOVE,
    RESTORE,
    TORN_WRITE,
    Combination,
    Duration,
    Moment,
    Table,
)
from harness.scenario.builtin.fault_scenarios import why_power_cut_is_not_covered
from harness.scenario.scenario import Scenario

_REFERENCE_S = 60.0
_SLOW_REFERENCE_S = 300.0
_OTHER_SYSTEM_S = 600.0
"""The default time limits of a test case. On slow machines, a single round can take a minute."""

_LEAST_RUN_S = 60.0
"""The time is divided among further runs only if each has this long, because a start is expensive."""

_RESTORING_SHARE = 1 / 6
"""The share of the time for the rounds with a backup."""

_LEAST_ROUND_S = 1.0
"""The time that a round takes on a fast host, apart from the duration of its fault."""

_PATIENT_S = 3.0
"""With a disk log, the clients wait at least this long, so that a request outlasts a replica's restart."""


@dataclass
class Share:
    """The part of a test case that one run performs."""

    title: str
    """Distinguishes the run from the others of its test case."""
    level: Level | None
    is_logged: bool
    limit_s: float
    rounds: list[Round] = field(default_factory=list)

    def applied_to(self, scenario: Scenario) -> Scenario:
        """Return the scenario with the fields that the rounds need."""
        key_bytes = assembly.system(scenario).key_bytes
        # Long keys make records cross block boundaries, and soon need more disk space.
        has_long_keys = key_bytes and scenario.workload in ("append", "mixed", "set")
        options = {"key_bytes": key_bytes} if has_long_keys else {}
        return replace(
            scenario,
            level=self.level,
            disk_log=self.is_logged or scenario.disk_log,
            combinations_s=round(self.limit_s, 1),
            operation_timeout_s=max(scenario.operation_timeout_s, _PATIENT_S if self.is_logged else 0),
            workload_options={**options, **scenario.workload_options},
        )


def table_of(scenario: Scenario, lacking: Collection[str] = ()) -> Table:
    """Return the table for a cluster. `lacking` names the capabilities that only this host lacks."""
    system = assembly.system(scenario)
    lacking = {*lacking, *(need.__name__ for need in plugins.load(Backend, scenario.backend).lacks)}
    names = {PIN, PROMOTE, BACKUP, RESTORE, REMOVE, *(fault.name for fault in FAULTS)}
    moments = [Moment.AT_ONCE, Moment.CATCH_UP, Moment.ELECTION]
    if CrashPoints.__name__ not in lacking:
        moments.append(Moment.BEFORE_FLUSH)
    is_traced = TracesFiles.__name__ not in lacking
    if is_traced:
        moments.append(Moment.BACKGROUND_WORK)
    moments += (Moment.BACKUP, Moment.MEMBER_CHANGE)
    if mixed_versions.can_mix(system):
        moments.append(Moment.MIXED_VERSIONS)
    contract = system.contract()
    table = Table(
        contract=contract,
        injectable=frozenset(name for name in names if _can_inject(name, system, lacking)),
        # Only a tracer can stop a server in the middle of a write.
        faults=tuple(fault for fault in FAULTS if is_traced or fault is not TORN_WRITE),
        moments=tuple(moments),
        levels=tuple(Level) if has_levels(system) and not scenario.level else (scenario.level,),
        can_log=LoggedDisk.__name__ not in lacking and not why_power_cut_is_not_covered(contract),
    )
    return _shared(table)


@functools.lru_cache(maxsize=32)
def size_of(table: Table) -> TableSize:
    """Return what the rounds of a table could cover."""
    return covering.size_of(table.combinations)


def divide(scenario: Scenario, table: Table, timing: ScenarioTiming, *, in_one_run: bool) -> Sequence[Share]:
    """Return the runs of a test case with their rounds. With `in_one_run`, the seed chooses one kind of run."""
    draws = Draws(derive(scenario.seed, "combinations", scenario.mode))
    limit_s = scenario.combinations_s or _default_limit_s(timing)
    has_backups = any(row.moment is Moment.BACKUP for row in table.combinations)
    if has_backups and not in_one_run:
        restoring_s = _RESTORING_SHARE * limit_s
        shares = _without_restores(table, timing, draws, limit_s - restoring_s, in_one_run=False)
        return [*shares, _with_restores(table, timing, draws, restoring_s)]
    if has_backups and draws.chance(_RESTORING_SHARE):
        return [_with_restores(table, timing, draws, limit_s)]
    return _without_restores(table, timing, draws, limit_s, in_one_run=in_one_run)


def _with_restores(table: Table, timing: ScenarioTiming, draws: Draws, limit_s: float) -> Share:
    rows = [row for row in table.combinations if row.moment is Moment.BACKUP]
    share = Share("restored", draws.choice(table.levels), is_logged=False, limit_s=limit_s)
    _deal(rows, [share], table, timing, draws)
    return share


def _without_restores(
    table: Table, timing: ScenarioTiming, draws: Draws, limit_s: float, *, in_one_run: bool
) -> list[Share]:
    rows_by_logging = _by_logging(table)
    loggings = [draws.choice(list(rows_by_logging))] if in_one_run else list(rows_by_logging)
    least_s = max(_LEAST_RUN_S, 4 * rounds.duration_s(Duration.LONG, timing))
    runs_of_each = 1 if in_one_run else int(limit_s / len(loggings) / least_s)
    runs_of_each = max(1, min(len(Level), runs_of_each))
    run_s = limit_s / len(loggings) / runs_of_each
    levels = itertools.cycle(draws.shuffled(table.levels))
    shares = []
    for is_logged in loggings:
        shares_of_kind = []
        for number in range(1, runs_of_each + 1):
            level = next(levels)
            title = str(level if len(table.levels) > 1 else number)
            shares_of_kind.append(Share(f"{title}-logged" if is_logged else title, level, is_logged, run_s))
        _deal(rows_by_logging[is_logged], shares_of_kind, table, timing, draws)
        shares += shares_of_kind
    return shares


def _deal(
    rows: Sequence[Combination], shares: Sequence[Share], table: Table, timing: ScenarioTiming, draws: Draws
) -> None:
    """Give rounds to the runs in turn, so that they cover the combinations together.

    The long faults get at most half of a run's time, or else a system with long timeouts would have few rounds.
    """
    order = Covering(draws)
    candidates = [[row for row in rows if row.thresholds is share.level] for share in shares]
    short_candidates = [
        [row for row in share_rows if row.duration is Duration.SHORT] for share_rows in candidates
    ]
    planned_s = [0.0] * len(shares)
    long_s = [0.0] * len(shares)
    while min(planned_s) < shares[0].limit_s:
        index = planned_s.index(min(planned_s))
        share = shares[index]
        may_be_long = share.rounds and long_s[index] <= planned_s[index] / 2
        row = order.choose(candidates[index] if may_be_long else short_candidates[index])
        share.rounds.append(rounds.round_of(row, table, timing, draws))
        fault_s = rounds.duration_s(row.duration, timing)
        planned_s[index] += _LEAST_ROUND_S + fault_s
        if row.duration is Duration.LONG:
            long_s[index] += fault_s


def _by_logging(table: Table) -> dict[bool, list[Combination]]:
    """Group the combinations without a backup by whether their runs have a disk log."""
    groups: dict[bool, list[Combination]] = {}
    for row in table.combinations:
        if row.moment is Moment.BACKUP:
            continue
        promotes = table.is_manual and row.replaces_primary
        can_replay = not (row.destroys_copy or promotes or row.moment is Moment.MIXED_VERSIONS)
        groups.setdefault(table.can_log and can_replay, []).append(row)
    return groups


def _default_limit_s(timing: ScenarioTiming) -> float:
    if timing.real_database:
        return _OTHER_SYSTEM_S
    return _SLOW_REFERENCE_S if timing.slow_backend else _REFERENCE_S


def _can_inject(fault: str, system: System, lacking: Collection[str]) -> bool:
    return all(
        isinstance(system, need) if issubclass(need, plugins.Interface) else need.__name__ not in lacking
        for need in assembly.fault(Inject(fault)).needs
    )


@functools.lru_cache(maxsize=32)
def _shared(table: Table) -> Table:
    """Return an equal table from an earlier call if there is one, which has already listed its combinations."""
    return table
