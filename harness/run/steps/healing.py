"""Creates the nemesis of a run, and ends the faults that it has injected."""

import asyncio
import contextlib
from functools import partial

from harness.api import runbook
from harness.api.conditions import ConditionKind
from harness.api.system import (
    STATUS_S,
)
from harness.randomness import Draws
from harness.run.context import RunContext
from harness.run.interrupts import call_when_set
from harness.run.read import final_reads, restore_reads
from harness.run.steps.nemesis import Nemesis
from harness.run.steps.targets import SILENT_S, Targets
from harness.run.workload.traffic import MOST_SINGLE_WRITES


def new_nemesis(run: RunContext) -> Nemesis:
    """Return a nemesis that records its injections in this run."""

    def pause_clients(draws: Draws) -> contextlib.AbstractAsyncContextManager[None]:
        needs_latency = ConditionKind.OVERDUE in run.condition_kinds
        single_writes = 1 + draws.below(MOST_SINGLE_WRITES) if needs_latency else 0
        return run.traffic.rest(run.scenario.operation_timeout_s, single_writes)

    targets = Targets(
        run.system,
        tuple(run.cluster.machines),
        primary=run.state.startup.first_primary,
        silent_s=STATUS_S if run.patience_s else SILENT_S,
        runs=run.world.runs,
        down=run.world.down,
        sampled=run.sampled.items,
        damaged=lambda: runbook.affected_nodes(run.injections.injections, runbook.DESTROYS_DATA),
    )
    return Nemesis(
        run.world,
        targets,
        run.clock,
        run.injections,
        run.scenario.seed,
        run.next_injection_id,
        run.patience_s,
        restart_s=2 * (run.state.startup.first_start_s or 0),
        pause_clients=pause_clients,
        on_promoted=partial(final_reads.read_promoted, run) if run.observed else None,
        read_nodes=partial(restore_reads.read_before, run),
        on_restored=partial(restore_reads.evaluate_after, run),
    )


async def heal(run: RunContext) -> None:
    """Heal every fault that is still active. A second Ctrl-C cancels any injection that is in progress."""
    if run.nemesis is None or not (run.sequencer or run.nemesis.has_faults):
        return
    watcher = asyncio.create_task(call_when_set(run.interrupts.abort, run.nemesis.interrupt))
    try:
        with run.phase("heal"):
            await end_steps(run, run.nemesis)
    finally:
        watcher.cancel()


async def end_steps(run: RunContext, nemesis: Nemesis) -> None:
    """End the steps, if they are still running, and heal all faults."""
    sequencer = run.sequencer
    run.sequencer = None
    try:
        if sequencer:
            await sequencer.close()
    finally:
        await nemesis.heal_all()
