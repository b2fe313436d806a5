"""Test Acked itself against the planted bugs.

The test passes if Acked finds the planted bugs and reports no violation in the correct store. The correct store
runs 200 seeds, unless you give --seeds or --silence.

With --controls, Acked instead runs each failure of the matrix against a system that must fail it.
"""

from typing import Any

import click
from click.core import ParameterSource

from harness import plugins
from harness.cli import batch_options, batches, options
from harness.cli.batch_options import BatchOptions
from harness.cli.batches import SuiteDefaults
from harness.cli.options import COUNT, SECONDS
from harness.errors import UsageError
from harness.scenario import assembly, defaults
from harness.search import aims, machines
from harness.search.selftest import SelfTesting, SelfTestPlan
from harness.verify import matrix
from harness.verify.controls import ControlRuns

CORRECT_STORE_SEEDS = 200
CANARY_SEEDS = 40
REAL_CANARY_SEEDS = 12

REAL_SHARE = 0.9
"""The share of the bugs that Acked must find with real processes, where a seed does not determine the run."""


@click.command(help=__doc__)
@click.option("--bug", "names", multiple=True, metavar="NAME", help="Only this planted bug (repeatable).")
@click.option(
    "--time", "time_s", type=SECONDS, default=600.0, metavar="S", help="Seconds of runs for each bug."
)
@click.option("--bug-seeds", type=COUNT, help="Number of seeds for each bug. [default: no limit]")
@click.option("--seeds", "silence", type=COUNT, help="Number of seeds for the correct store.")
@click.option(
    "--silence", "silence_s", type=SECONDS, metavar="S", help="Seconds of runs for the correct store."
)
@click.option("--seed", "first", type=options.SEED, default=1, help="The first seed.")
@click.option(
    "--unaided", is_flag=True, help="Give the search no hint of the modes and faults that a bug needs."
)
@click.option(
    "--blind", multiple=True, metavar="CHECKER", help="Ignore this checker's findings (repeatable)."
)
@click.option("--controls", is_flag=True, help="Run the system's controls, instead of a search.")
@click.option(
    "--failure", "failures", multiple=True, metavar="NAME", help="Only this failure's controls (repeatable)."
)
@options.repeat
@batch_options.add()
def command(*, batch: BatchOptions, controls: bool, first: int, **given: Any) -> int:
    context, system = click.get_current_context(), batch.system or defaults.SYSTEM
    of_controls = {name: given.pop(name) for name in ("failures", "repeat")}
    for option in context.command.params:
        unused = option.name in (given if controls else of_controls)
        if unused and context.get_parameter_source(str(option.name)) is not ParameterSource.DEFAULT:
            raise UsageError(f"{option.opts[0]} {'does not go with' if controls else 'needs'} --controls")
    if controls:
        return _run_controls(batch, system, first, **of_controls)
    return _hunt(batch, system, first=first, **given)


def _run_controls(batch: BatchOptions, system: str, seed: int, failures: tuple[str, ...], repeat: int) -> int:
    matrix.refuse_changes(batch.changes)
    usual = defaults.SIMULATOR if assembly.can_simulate(system) else defaults.MACHINES
    kind = batch.one_kind or (defaults.ON_HOSTS if batch.hosts else usual)
    plan = matrix.Plan(system=system, machines=(kind,), failures=failures, seed=seed)
    suite, jobs = ControlRuns(plan, batch.changes, repeat=repeat), matrix.usual_jobs(plan, options.cpus())
    return batches.execute(suite, batch, SuiteDefaults("controls", seed, suite.runs, len(suite.runs), jobs))


def _hunt(batch: BatchOptions, system: str, names: tuple[str, ...], **given: Any) -> int:
    bugs = tuple(aims.of(name, system).name for name in dict.fromkeys(names)) or tuple(aims.bugs(system))
    if not bugs:
        raise UsageError(f"--system {system}: it has no planted bugs")
    for checker in given["blind"]:
        aims.one_of(checker, plugins.installed("acked.checkers"), "--blind")
    if given["silence"] is None and given["silence_s"] is None:
        given["silence"] = CORRECT_STORE_SEEDS
    aim = aims.aim(system=system, machines=batch.one_kind, changes=batch.changes, patient=False)
    batches.check_kind(aim.machines, batch)
    simulated = assembly.is_simulator(aim.machines)
    plan = SelfTestPlan(
        aim=machines.fit(aim),
        bugs=bugs,
        canary=CANARY_SEEDS if simulated else REAL_CANARY_SEEDS,
        share=1.0 if simulated else REAL_SHARE,
        **given,
    )
    chosen = SuiteDefaults("selftest", plan.first, plan, shrink=simulated)
    return batches.execute(SelfTesting(plan), batch, chosen)
