"""Plans the cells of a verification, runs them, and merges their verdicts.

Each cell is an `acked run` process, so a crash or a hang is an `error` of that cell only. The folder of a
verification has a run folder for each cell in `cells/`, and a summary in `verify.json`.
"""

import asyncio
import contextlib
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

import msgspec
from msgspec import Struct

from harness import files, interpreter, ownership, plugins
from harness.api.contract import Failover, Mode
from harness.api.hosts import OnHosts
from harness.api.machine import SlowMachines
from harness.api.system import Promotes
from harness.errors import AckedError, SettingError, UsageError
from harness.masking import Mask
from harness.record import run_folder, summary
from harness.record.result import RunResult
from harness.record.summary import FirstTry, RunSummary, VerifyResult
from harness.report import certainty, overview
from harness.run.interrupts import Interrupts
from harness.run.readiness import CATCH_UP_S
from harness.scenario import assembly, scenario_file
from harness.scenario.scenario import Scenario
from harness.verdict import Verdict, exit_code, merge
from harness.verify import comparison, matrix, processes
from harness.verify.matrix import Cell, Plan

GRACE_S = 60.0
"""The time that a cell gets beyond its scenario's limits, for start-up, healing and analysis on a busy host."""


class CellResult(Struct, frozen=True, kw_only=True):
    """A finished cell, with its result, folder and duration."""

    cell: Cell
    result: RunResult
    folder: Path
    seconds: float
    first_try: FirstTry | None = None

    def summary(self) -> RunSummary:
        """Return the summary of the run, with the cell's place in the matrix."""
        return msgspec.structs.replace(
            summary.summarise(self.result, folder=self.folder),
            name=self.cell.name,
            title=self.cell.title,
            machines=self.cell.scenario.machines,
            fault=self.cell.fault,
            variant=self.cell.variant,
            first_try=self.first_try,
            flaky=self.first_try is not None and self.result.verdict is Verdict.HOLDS,
        )


class CellWatcher:
    """Receives the progress of a verification. This base class ignores it."""

    def started(self, cell: Cell) -> None:
        """A cell has started."""

    def ended(self, done: CellResult, number: int, total: int) -> None:
        """A cell has ended. Now `number` of `total` cells are done."""


Command = Callable[[Path, Path], Sequence[str]]
"""Takes a scenario file and a run folder, and returns the argv of the cell's process."""


def worker(scenario: Path, folder: Path, *, options: Sequence[str] = ()) -> Sequence[str]:
    """Return the `acked run` command of a cell, with additional `options`."""
    run = interpreter.command("-m", "harness", "run", str(scenario))
    return (*run, *options, "--json", "--folder", str(folder))


def with_hosts(cells: Sequence[Cell], options: Sequence[str]) -> Command:
    """Return a command that passes the host `options` to the cells whose machines run on hosts."""
    on_hosts = {cell.name for cell in cells if runs_on_hosts(cell.scenario.machines)}

    def command(scenario: Path, folder: Path) -> Sequence[str]:
        return worker(scenario, folder, options=options if scenario.stem in on_hosts else ())

    return command


def plan_cells(plan: Plan) -> tuple[Cell, ...]:
    """Return the cells of a plan, including the textbook cases; raises UsageError or PluginError."""
    for option, group, name in (
        *(("machines", "acked.machines", kind) for kind in plan.machines),
        ("system", "acked.systems", plan.system),
    ):
        try:
            plugins.load(group, name)
        except UsageError as error:
            raise UsageError(f"--{option} {name}: {error}") from error
    plan = msgspec.structs.replace(plan, failover=_failover(plan))
    textbook = [
        scenario_file.parse(text, f"textbook/{name}") for name, text in matrix.textbook_texts(plan.system)
    ]
    cells = (*matrix.cells(plan, textbook), *comparison.cells(plan))
    folders = Counter(cell.name + suffix for cell in cells for suffix in ("", summary.AGAIN))
    if clash := next((name for name, count in folders.items() if count > 1), None):
        raise UsageError(
            f"a scenario is called {clash}, but Acked needs that name for another run: rename it"
        )
    with contextlib.suppress(SettingError):  # a refused setting only skips the cells that use it
        assembly.system(cells[0].scenario)
    return cells


def matrix_scenario(cluster: Scenario, fault: str) -> Scenario:
    """Return the matrix cell of a `NAME:VARIANT` for the system, mode, nodes and time limit of `cluster`."""
    failover = _failover_of(cluster)
    plan = Plan(
        modes=(cluster.mode,),
        faults=(fault,),
        nodes=cluster.nodes,
        system=cluster.system,
        failover={cluster.mode: failover} if failover else {},
        time_limit_s=cluster.time_limit_s,
    )
    return matrix.cells(plan, ())[0].scenario


def _failover(plan: Plan) -> Mapping[Mode, Failover]:
    """Return the system's kind of failover in each mode that has one."""
    modes = plan.modes or tuple(Mode)
    scenarios = [Scenario(name=mode, mode=mode, nodes=plan.nodes, system=plan.system) for mode in modes]
    found = {scenario.mode: _failover_of(scenario) for scenario in scenarios}
    return {mode: failover for mode, failover in found.items() if failover is not None}


def _failover_of(scenario: Scenario) -> Failover | None:
    """Return the kind of failover; None if the system can't fail over or refuses the scenario."""
    try:
        system = assembly.system(scenario)
        failover = assembly.contract(system).failover
    except (SettingError, AckedError):  # each cell reports the error
        return None
    return failover if failover is not Failover.MANUAL or isinstance(system, Promotes) else None


async def run_cells(
    cells: Sequence[Cell],
    folder: Path,
    *,
    jobs: int,
    watcher: CellWatcher,
    interrupts: Interrupts,
    command: Command | None = None,
) -> tuple[list[CellResult], bool]:
    """Run cells, `jobs` at a time. Return their results in order, and whether an interrupt cut any cell short.

    After the first interrupt no more cells start, and the running cells heal their faults and judge their records.
    The second interrupt kills them. A cell that an interrupt left without a result counts as not run.

    Raises FolderError or UsageError if `folder` is not writable at the start. If the disk fills up later, the
    affected cells end in an error.
    """
    done = {cell.name: refused for cell in cells if (refused := _refused(cell, folder))}
    for number, refused in enumerate(done.values(), 1):
        watcher.ended(refused, number, len(cells))
    by_name = {cell.name: cell for cell in cells if cell.name not in done}
    running = processes.Pool(jobs, on_start=lambda job: watcher.started(by_name[job.name]))
    with files.storing(folder):
        work = [_job(cell, folder, command or worker) for cell in by_name.values()]
    relay = asyncio.create_task(_relay(interrupts, running))
    try:
        async for ended in running.run(work):
            cell = by_name[ended.job.name]
            result = _result(cell, ended, _cell_folder(folder, cell), interrupted=running.interrupted)
            if result is None:
                continue
            done[cell.name] = CellResult(
                cell=cell, result=result, folder=_cell_folder(folder, cell), seconds=ended.seconds
            )
            watcher.ended(done[cell.name], len(done), len(cells))
    finally:
        relay.cancel()
    cut_short = len(done) < len(cells) or any(each.result.interrupted for each in done.values())
    return [done[cell.name] for cell in cells if cell.name in done], running.interrupted and cut_short


async def _relay(interrupts: Interrupts, running: processes.Pool) -> None:
    for event in (interrupts.stop, interrupts.abort):
        await event.wait()
        running.interrupt()


def conclude(
    plan: Plan,
    cells: Sequence[Cell],
    done: Sequence[CellResult],
    *,
    folder: Path,
    interrupted: bool,
    allow_skipped: bool,
    seconds: float,
) -> VerifyResult:
    """Merge the results of the cells into the result of the verification."""
    ran = {each.cell.name for each in done}
    not_run = tuple(cell.name for cell in cells if cell.name not in ran)
    verdict = overall([each.result for each in done], allow_skipped=allow_skipped, complete=not not_run)
    without = without_failover(done)
    if without and plan.expect_no_loss:
        verdict = merge((verdict, Verdict.INCONCLUSIVE))
    summaries = tuple(each.summary() for each in done)
    return VerifyResult(
        verdict=verdict,
        headline="; ".join(map(str, overview.counts(summaries, not_run))),
        seed=plan.seed,
        interrupted=interrupted,
        allow_skipped=allow_skipped,
        expect_no_loss=plan.expect_no_loss,
        failovers=sum(each.result.failovers for each in done),
        without_failover=without,
        certainty=certainty.by_mode(summaries),
        comparison=comparison.of([(each.cell, each.result) for each in done], plan.machines[0]),
        cells=summaries,
        not_run=not_run,
        seconds=round(seconds, 1),
        folder=str(folder),
    )


def without_failover(done: Sequence[CellResult]) -> Mapping[str, str]:
    """Return the modes that saw no failover, each with the reason. Skipped and failed cells are ignored."""
    by_mode: dict[str, list[CellResult]] = {}
    for each in done:
        if not each.result.skipped and not each.result.error:
            by_mode.setdefault(each.result.mode, []).append(each)
    return {
        mode: _why_no_failover([each.cell for each in ran])
        for mode, ran in by_mode.items()
        if not any(each.result.failovers for each in ran)
    }


def _why_no_failover(cells: Sequence[Cell]) -> str:
    if tried := [cell.name for cell in cells if cell.fault == matrix.FAILOVER]:
        return f"no node took over: see {', '.join(tried)}"
    if all(_failover_of(cell.scenario) is None for cell in cells):
        return "the system needs an operator to fail over, but has no `promote` method"
    return f"no fault caused one: add --fault {matrix.FAILOVER}"


def overall(run_results: Sequence[RunResult], *, allow_skipped: bool, complete: bool = True) -> Verdict:
    """Merge the verdicts of the cells.

    A skipped cell makes the verdict inconclusive, unless `allow_skipped` is set. The verdict is also inconclusive
    if no cell remains, or if an interrupt kept some cells from running.
    """
    verdicts = [each.verdict for each in run_results if not (allow_skipped and each.skipped)]
    if not complete:
        verdicts.append(Verdict.INCONCLUSIVE)
    return merge(verdicts)


def _cell_folder(folder: Path, cell: Cell) -> Path:
    return folder / "cells" / cell.name


def _refused(cell: Cell, folder: Path) -> CellResult | None:
    """Return the result of a cell that can't start: skipped if the system refuses a setting, else an error."""
    try:
        assembly.system(cell.scenario)
        return None
    except SettingError as error:
        result = _unjudged(cell, skipped=f"{cell.scenario.system} refuses {error.field}: {error}")
    except AckedError as error:
        result = _unjudged(cell, error=str(error))
    return CellResult(cell=cell, result=result, folder=_cell_folder(folder, cell), seconds=0.0)


def _unjudged(cell: Cell, *, skipped: str | None = None, error: str | None = None) -> RunResult:
    verdict = Verdict.INCONCLUSIVE if skipped else Verdict.ERROR
    mode, seed, mask = cell.scenario.mode, cell.scenario.seed, Mask(cell.scenario)
    return RunResult(
        name=cell.name,
        verdict=verdict,
        mode=mode,
        seed=seed,
        skipped=skipped and mask.text(skipped),
        error=error and mask.text(error),
    )


def _job(cell: Cell, folder: Path, command: Command) -> processes.Job:
    """Write the scenario of a cell and return the job that runs it."""
    home = folder / "cells"
    ownership.claim(_cell_folder(folder, cell))
    home.mkdir(parents=True, exist_ok=True)
    scenario = ownership.claim(home / f"{cell.name}.yaml")
    scenario.write_text(scenario_file.dump(cell.scenario), encoding="utf-8")
    # The recovery time counts twice: before and after an operator's promotion.
    bounds_s = cell.scenario.ready_s + cell.scenario.time_limit_s + 2 * cell.scenario.recovery_s
    bounds_s += assembly.patience_of_run_s(cell.scenario) + CATCH_UP_S
    return processes.Job(
        name=cell.name,
        argv=tuple(command(scenario, _cell_folder(folder, cell))),
        stdout=home / f"{cell.name}.stdout",
        stderr=home / f"{cell.name}.stderr",
        deadline_s=bounds_s + GRACE_S,
        lane=cell.scenario.machines if is_exclusive(cell.scenario.machines) else "",
    )


def runs_on_hosts(machines: str) -> bool:
    """Return whether a kind of machines runs on hosts that the user names."""
    return isinstance(plugins.load("acked.machines", machines), OnHosts)


def is_exclusive(machines: str) -> bool:
    """Return whether a kind of machines allows only one run at a time."""
    return runs_on_hosts(machines) or isinstance(plugins.load("acked.machines", machines), SlowMachines)


def _result(cell: Cell, ended: processes.JobResult, folder: Path, *, interrupted: bool) -> RunResult | None:
    """Return the result that a cell recorded, or an error if the exit status contradicts that result.

    A recorded violation stands, whatever happened to the process afterwards. After an interrupt, the result of a
    killed process stands too, and a missing result gives None.
    """
    result, why = _recorded(folder)
    if result is not None:
        agreed = ended.returncode == exit_code(result.verdict, interrupted=result.interrupted)
        excused = result.verdict is Verdict.VIOLATED or (interrupted and ended.killed)
        if (agreed and not ended.timed_out) or excused:
            return result
    elif interrupted and ended.failure is None:
        return None
    if ended.failure is not None:
        why = ended.failure
    elif ended.timed_out:
        why = f"killed: it had not ended after {ended.job.deadline_s:.0f} s"
    elif ended.returncode < 0:
        why = f"killed by signal {-ended.returncode}"
    elif result is not None:
        why = f"exit status {ended.returncode} does not fit its result, {result.verdict}"
    else:
        why = f"exit status {ended.returncode}, {why}"
    return _unjudged(cell, error=": ".join(filter(None, (why, ended.tail()))))


def _recorded(folder: Path) -> tuple[RunResult | None, str]:
    """Return a cell's recorded result, or None and the reason."""
    try:
        return msgspec.json.decode((folder / run_folder.RESULTS_FILE).read_bytes(), type=RunResult), ""
    except FileNotFoundError:
        return None, "no results"
    except OSError as error:
        return None, f"unreadable results ({error.strerror})"
    except msgspec.DecodeError as error:
        return None, f"unreadable results ({error})"
