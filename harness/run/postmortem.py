"""The phase after the last reads: collect evidence from the machines, and check that the adapter still works."""

import asyncio

from harness.api import Effect, System
from harness.api.capabilities import ShowsShortWrites, TearsWrites
from harness.api.run_state import (
    PartialWrites,
    Postmortem,
)
from harness.api.runbook import POWER_CUT, affected_nodes
from harness.errors import PluginError
from harness.run.context import RunContext
from harness.run.monitors import hangs
from harness.run.phase import Phase
from harness.run.read import inspections
from harness.tasks import together

DISCONNECT_S = 5.0


class PostmortemPhase(Phase[Postmortem]):
    """Counts the partial writes, lists the crash points, fetches the logs, and checks the adapter."""

    def __init__(self, run: RunContext) -> None:
        super().__init__(Postmortem())
        self._run = run

    async def execute(self) -> Postmortem:
        """Collect the evidence. An error in one part does not prevent the later ones."""
        run = self._run
        self._establish(partial_writes=_count_partial_writes(run))
        if run.traced:
            with run.incidents.continue_after_errors():
                self._establish(crash_points=await inspections.list_crash_points(run))
        for feature in run.features:
            self._result = feature.amend_postmortem(self._result)
        with run.incidents.continue_after_errors():
            await fetch_logs(run)
        if not run.simulated and not run.interrupts.abort.is_set():
            with run.incidents.continue_after_errors():
                await self._check_adapter()
        return self.result

    async def _check_adapter(self) -> None:
        """Raise PluginError if the adapter has hung or crashed, so that this is not reported as a failed recovery.

        This may kill servers.
        """
        run = self._run
        state = run.state
        try:
            await run.with_grace(run.watchdog.require_ended())
            if state.recovery.has_failed:
                # While it waits for its disk, a server can answer reads and still block a query for its status.
                waiting = affected_nodes(run.injections.injections, (Effect.DISK_FAILED,))
                responsive = set(state.reading.readable).difference(waiting)
                await run.with_grace(
                    hangs.check_status_timeouts(run.system, run.cluster, run.nodes, responsive)
                )
                await run.with_grace(disconnect(run.system))  # re-raises errors of background tasks
        except PluginError:
            self._establish(adapter_failed=True)
            raise


async def fetch_logs(run: RunContext) -> None:
    """Copy the system's log files from the machines."""
    with run.phase("logs"):
        machines = run.cluster.machines.values()
        await run.with_grace(together(inspections.fetch_log_files(run, machine) for machine in machines))
        for feature in run.features:
            await run.with_grace(feature.save_logs())


async def disconnect(system: System) -> None:
    """Close the connections that the system's adapter uses to query the status of nodes."""
    async with asyncio.timeout(DISCONNECT_S):
        await system.disconnect()


def _count_partial_writes(run: RunContext) -> PartialWrites | None:
    """Add up the torn and short writes in the evidence of the run's injections."""
    injections = run.injections.injections
    filled_disk = any(injection.fault == "disk-full" for injection in injections)
    lost_power = any(injection.fault == POWER_CUT for injection in injections)
    if run.simulated or not (filled_disk or lost_power):
        return None
    machine = next(iter(run.cluster.machines.values()))
    torn = sum(evidence.torn_writes for injection in injections for evidence in injection.healed)
    short = sum(evidence.short_writes for injection in injections for evidence in injection.injected)
    recorded_ids = {injection.id for injection in injections}  # none is from a round that never began
    steps = (step for id_, step in enumerate(run.scenario.injections) if id_ in recorded_ids)
    return PartialWrites(
        torn=torn if isinstance(machine, TearsWrites) else None,
        short=short if filled_disk and isinstance(machine, ShowsShortWrites) else None,
        intended=any(step.options.get("tear") for step in steps),
    )
