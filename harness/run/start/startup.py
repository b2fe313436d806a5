"""The second phase: start the system, and wait until it acknowledges a write."""

import asyncio

from harness import plugins
from harness.api import wait_for_roles
from harness.api.backups import Backups
from harness.api.interfaces import ColdStandby, Diagnostics, ServerConfiguration
from harness.api.run_state import Skip, Startup
from harness.api.system import (
    find_unready,
    receive_work,
    set_up,
)
from harness.errors import NodeError
from harness.files import safe_io
from harness.record.run_directory import CONTRACT_FILE, LOGS
from harness.run.context import RunContext
from harness.run.interrupts import Interrupted, unless
from harness.run.monitors.status import describe_status_errors
from harness.run.phase import Phase
from harness.run.read import inspections
from harness.run.start import capabilities, inventory
from harness.run.start.readiness import wait_for_copies, write_through_all, write_until_acknowledged
from harness.run.workload.session import Session, harness_session
from harness.scenario import added_settings
from harness.tasks import Deadline, together

WRITEBACK_S = 30.0
"""By default, Linux flushes a file by itself after this time (`vm.dirty_expire_centisecs`)."""

_OTHER_VERSION_S = 10.0


class StartupPhase(Phase[Startup]):
    """Sets up and starts the system, and records what its servers report about themselves."""

    def __init__(self, run: RunContext) -> None:
        super().__init__(Startup())
        self._run = run

    async def execute(self) -> Startup:
        """Wait until every node has its role and a first write has been replicated.

        Raises NodeError if a process exits, or if this takes longer than the scenario's `ready_s`.
        """
        run = self._run
        self._establish(files=inventory.files(run.scenario), left_out=inventory.left_out(run.scenario))
        try:
            with run.phase("start"):
                await unless(run.interrupts.stop.wait(), self._start())
            if self.result.skip:
                return self.result
            for feature in run.features:
                if skip := await run.with_grace(feature.before_clients()):
                    self._establish(skip=skip)
        finally:
            if run.scenario.unflushed_setup and run.disk_was_flushed and not self.result.setup_flushed_by:
                adapter = "the adapter, which must not flush a whole disk if `config.unflushed_setup` is true"
                self._establish(setup_flushed_by=adapter)
        return self.result

    async def _start(self) -> None:
        """Start the system and record its first primary, or raise a NodeError that says why it did not come up."""
        run = self._run
        system = run.system
        if isinstance(system, Backups):
            system.backups_planned = run.uses_backups
        async with harness_session(run) as session:
            if warning := await set_up(system, run.cluster, on_repair=run.incidents.record_repair):
                run.incidents.warn(warning)
            # Only now does the system know its server's version.
            if reason := capabilities.lacking(run.plan.values(), cluster=run.cluster, system=system):
                self._establish(skip=Skip(reason=reason))
                return
            receive_work(system, run.background.record)
            inspections.watch_clones(run)
            try:
                primary = await unless(run.process_exited.wait(), self._start_until_writable(session))
            except (NodeError, Interrupted) as error:
                unexpected_exits = "; ".join(
                    unexpected_exit.description for unexpected_exit in run.state.incidents.unexpected_exits
                )
                why = unexpected_exits if isinstance(error, Interrupted) else str(error)
                if not unexpected_exits and not run.state.termination.port_conflict:
                    why = "; ".join((why, *await describe_status_errors(system, run.nodes)))
                raise NodeError(
                    f"{system.name} did not come up: {why}; logs: {run.directory / LOGS}"
                ) from error
            self._establish(first_primary=primary)
        await self._record_server_details()

    async def _start_until_writable(self, session: Session) -> str | None:
        """Start the servers, form the cluster, and wait until it acknowledges writes. Return any primary."""
        run = self._run
        ready_s = run.scenario.ready_s
        deadline = Deadline(ready_s)
        timeout = asyncio.timeout(ready_s)
        formed = False
        try:
            async with timeout:
                await together(run.system.start(machine) for machine in run.cluster.machines.values())
                await run.system.form()
                formed = True
                if not run.simulated:  # in a simulation, an extra request would change the run's history
                    await wait_for_roles(run.system)
        except TimeoutError as error:
            why = f"starting took more than {ready_s:g} s" if timeout.expired() else str(error) or "timed out"
            unready = await find_unready(run.system) if formed else ()
            raise NodeError("; ".join((why, *unready))) from error
        self._establish(first_start_s=ready_s - deadline.left_s)
        await run.workload.prepare_system(run.system, run.scenario.recovery_s)
        left_s = max(0.0, deadline.left_s)
        primary = None
        if run.contract.has_primary:
            primary = await write_until_acknowledged(run, session, run.first_writes, left_s)
        elif errors := await write_through_all(run, session, run.first_writes, left_s):
            raise NodeError("; ".join(errors.values()))
        if primary and not run.simulated:
            await wait_for_copies(run, primary, deadline.left_s)
        if run.scenario.unflushed_setup and ready_s - deadline.left_s > WRITEBACK_S:
            self._establish(
                setup_flushed_by=f"the kernel, because that start took more than {WRITEBACK_S:g} s"
            )
        return primary

    async def _record_server_details(self) -> None:
        """Record the version, the origin and the settings of one server. If it does not report one, only warn."""
        run = self._run
        system = run.system
        node = self.result.first_primary or run.nodes[0]
        try:
            self._establish(version=await asyncio.wait_for(system.version(node), run.scenario.ready_s))
        except (NodeError, TimeoutError) as error:
            run.incidents.warn(f"{node} did not report its version: {str(error) or 'timed out'}")
        if self.result.version and not (run.simulated or isinstance(system, ColdStandby)):
            versions = await together(self._version_of(other) for other in run.nodes if other != node)
            self._establish(other_versions=tuple(sorted(set(versions) - {"", self.result.version})))
        if isinstance(system, Diagnostics):
            try:
                self._establish(server=await asyncio.wait_for(system.origin(node), run.scenario.ready_s))
            except (NodeError, TimeoutError) as error:
                run.incidents.warn(
                    f"the origin of the server on {node} is unknown: {str(error) or 'timed out'}"
                )
        if run.scenario.config and isinstance(system, ServerConfiguration):
            deployment = system.deployment()
            warnings = filter(None, (run.scenario.config.outdated, *deployment.warnings))
            run.incidents.record_caveats(warnings, deployment.omitted)
        if isinstance(system, Diagnostics) and plugins.implements(system, Diagnostics.settings):
            try:
                reported = inventory.with_relative_origins(await system.settings(node))
                settings = added_settings.mark_origins(run.scenario, system.traits.thresholds, reported)
                self._establish(settings=run.mask.record(settings))
            except NodeError as error:
                run.incidents.warn(f"{node} did not report its settings: {error}")
            safe_io.write_json(
                run.directory / CONTRACT_FILE, {"contract": system.contract(), "timeouts": system.timeouts}
            )
        unreported = inventory.unreported_settings(run.scenario, self.result.settings, run.mask)
        self._establish(unreported_settings=unreported)

    async def _version_of(self, node: str) -> str:
        """Return "" if the node does not answer. It may run no server, as a witness does."""
        try:
            return await asyncio.wait_for(self._run.system.version(node), _OTHER_VERSION_S)
        except NodeError, TimeoutError:
            return ""
