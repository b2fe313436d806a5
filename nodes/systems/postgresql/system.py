"""The system `postgresql`: one primary and its streaming standbys.

Acked itself initializes, starts, clones and promotes the servers. For failover by Patroni, see `patroni.py`.
"""

import asyncio
from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from harness import api
from harness.api import Machine
from harness.api.configuration import Deployment, Fix, Procedure, Risk
from harness.api.servers import FAILOVER_AFTER_S, FailoverAfter
from harness.tasks import cancel_and_wait
from nodes.systems import known_bad, server_messages, unknown_options
from nodes.systems.configuration import roles
from nodes.systems.postgresql import background, recovery, spool
from nodes.systems.postgresql.archive import WalArchive
from nodes.systems.postgresql.configuration import (
    DIALECT,
    NAMES,
    OPERATIONAL_RISKS,
    REFUSAL,
    UNSEEN_SETTINGS_RISK,
    archive_risks,
    commit_risks,
    flushes_commits,
    standby_risks,
)
from nodes.systems.postgresql.fixes import postgresql_procedure
from nodes.systems.postgresql.node import INTENDED_PANIC, SEGMENT, may_end_within_record
from nodes.systems.postgresql.server import PostgresServer
from nodes.systems.postgresql.settings import UNFLUSHED_COMMITS, PostgresOptions, PostgresSettings
from nodes.systems.sql.system import BACKUP_OPERATIONS, BackedUpSystem, FailoverKind

_BACKGROUND_OPERATIONS = ("switch_wal", "checkpoint", "vacuum")
_OPERATIONS = {
    **BACKUP_OPERATIONS,
    **dict.fromkeys(("cancel_waits", "empty_standby_names", *_BACKGROUND_OPERATIONS), ()),
}
_WORK: Mapping[api.BackgroundWork, str | api.Counted] = {
    **background.MESSAGES,
    api.BackgroundWork.SNAPSHOT_TRANSFER: api.Counted.BY_ADAPTER,
}


class _Options(PostgresOptions, frozen=True):
    failover: FailoverKind = "manual"
    failover_after_s: FailoverAfter = FAILOVER_AFTER_S


class PostgresSystem(
    BackedUpSystem[PostgresServer], background.PostgresOperations[PostgresServer], api.Membership
):
    """PostgreSQL 13 or newer, with a primary and streaming standbys. Version 12 is supported on a single node."""

    name = "postgresql"
    operations = _OPERATIONS
    background_operations = _BACKGROUND_OPERATIONS
    background_work = _WORK
    traits = replace(
        BackedUpSystem.traits,
        overwritten_files=background.TABLE_FILES,
        known_bad_configurations=(known_bad.without_flushes(UNFLUSHED_COMMITS, k=None, failover="manual"),),
    )
    read_config = DIALECT.read
    refusal = REFUSAL
    intended_exits = (INTENDED_PANIC,)
    corruption_messages = server_messages.POSTGRESQL_CORRUPTION
    modes = (api.Mode.ASYNC, api.Mode.SEMI_SYNC, api.Mode.SEMI_SYNC_MEMORY, api.Mode.SYNC, api.Mode.QUORUM)

    def __init__(self, config: api.SystemConfig) -> None:
        super().__init__(config)
        options = _Options.read(config.settings)
        self._settings = PostgresSettings(config, options, api.Failover(options.failover))
        self._configure(self._settings, options.isolation)
        self._contract = self._contract.with_storage(
            flushed_survives_restart=flushes_commits(self._settings.parameters.values)
        )
        self._fail_over_after(options.failover_after_s)
        # Each base backup ends two segments of 1 MB, and must not remove those that another new standby needs.
        kept_mb = max(2, 2 * len(config.nodes) - 3)
        self.traits = replace(self.traits, thresholds=background.thresholds(kept_mb))
        self._cluster = tuple(self._name_standbys()) if config.configuration else ()
        self._archive = WalArchive()
        self._collectors: list[asyncio.Task[None]] = []

    async def setup(self, cluster: api.Cluster) -> None:
        await super().setup(cluster)
        if not self.backups_planned:
            self._settings.use_no_archive()
        elif self._settings.use_archive(spool.ARCHIVE_COMMAND):
            for server in self._servers.values():
                server.on_timeline = lambda timeline: self._archive.begin_timeline(
                    timeline, self._group.epoch
                )
                self._collectors.append(asyncio.create_task(spool.collect(server.account, self._archive)))

    async def disconnect(self) -> None:
        errors = await api.together(map(cancel_and_wait, self._collectors))
        self._collectors.clear()
        await super().disconnect()
        for error in filter(None, errors):
            raise error

    async def status(self, node: str) -> api.NodeStatus:
        """Return a server's status, with a `flushed` offset only if a restart cannot decrease it."""
        status = await super().status(node)
        if may_end_within_record(status):
            return replace(status, flushed=None)
        if status.flushed is None or not status.counts:
            return status
        # A restarted server has now replayed its WAL. Once it has caught up, its offset no longer shows a loss.
        return replace(status, joining=tuple(other for other in status.joining if other != node))

    async def stop(self, node: str) -> None:
        await self.machines[node].terminate(api.ReplicaGroup.MARKER)
        await self._servers[node].stop()

    def deployment(self) -> Deployment:
        return self._settings.parameters.deployment(self._cluster, omitted=self._settings.omitted)

    async def settings(self, node: str) -> Sequence[api.ServerSetting]:
        return self._settings.parameters.describe(await self._servers[node].show())

    def risks(self) -> Iterator[Risk]:
        values = self._settings.parameters.values
        yield from (*commit_risks(values), *standby_risks(values), *archive_risks(values))
        if self.contract().copies.count > 1:
            yield from OPERATIONAL_RISKS
        yield UNSEEN_SETTINGS_RISK

    def procedure(self, fix: Fix) -> Procedure:
        return postgresql_procedure(self._settings, fix)

    def settings_for(self, mode: api.Mode) -> Fix:
        return self._settings.changes_for(mode)

    async def remove_member(self, node: str) -> str:
        """Remove a node from `synchronous_standby_names`, and end its connection. A primary first hands over.

        Acked's standbys have no replication slots that would have to be dropped.
        """
        names = self._settings.standbys
        await self._group.step_down(node)
        if names.confirming_without(node, self._group.primary) < self._contract.copies.count - 1:
            raise api.OperationFailed(f"{NAMES} lists too few other standbys, so commits would block")
        await self._group.remove(node)
        names.remove(node)
        members = await self._apply_members()
        server = self._servers[node]
        try:
            await server.detach()
        except api.NodeError:
            # A standby that does not answer may still be connected, which matters only if it can confirm commits.
            if names.may_confirm(server.application_name) and await server.machine.alive():
                raise
        return members

    async def add_member(self, node: str) -> str:
        """List a node in `synchronous_standby_names` again. It is cloned from the primary when it starts."""
        self._settings.standbys.add(node)
        self._group.add(node)
        return await self._apply_members()

    async def cancel_waits(self, node: str) -> str:
        """Cancel the commits that wait for a standby. Each one then succeeds with a warning."""
        return await self._servers[node].cancel_waits()

    async def empty_standby_names(self, node: str) -> str:
        """Turn synchronous replication off until the node restarts. Waiting commits succeed without a warning."""
        server = self._servers[node]
        before = await server.admin.value("SHOW synchronous_standby_names")
        if not before:
            raise api.OperationFailed("synchronous_standby_names is empty already")
        await server.set_parameter("synchronous_standby_names", "")
        return f"synchronous_standby_names was {before}, and is now empty"

    async def switch_wal(self, node: str) -> str:
        """Make a primary begin a new WAL segment, provided that all standbys have reached the current one."""
        server = self._servers[node]
        await server.require_primary()
        if await server.position() // SEGMENT > await self._applied_everywhere() // SEGMENT:
            raise api.OperationFailed("a standby has not reached the current WAL segment")
        await server.maintain("SELECT pg_switch_wal()")
        return f"the WAL now ends at the offset {await server.position()}"

    async def _recover(self, server: PostgresServer, name: str) -> api.Restore:
        await server.restore(name)
        plan = self._archive.plan_recovery(await recovery.read_backup_end(server.account))
        start = await recovery.recover(server.account, f"{server.programs}/postgres", plan)
        self._archive.begin_timeline(start.timeline, self._group.epoch + 1)
        return recovery.describe_restore(plan, replayed=start.offset)

    async def _apply_members(self) -> str:
        """Update the primary's list of standbys and the standbys' names, and describe the members."""
        names = self._settings.standbys
        primary = self._servers[self._group.primary]
        await primary.update_standby_names()
        for node, name in names.assign(primary.machine.name).items():
            standby = self._servers[node]
            is_following = standby is not primary and self._group.caught_up(node)
            if is_following and standby.application_name != name:
                await standby.follow(primary.machine)
        shown = await primary.admin.value(f"SHOW {NAMES}")
        return f"the members are {', '.join(self._group.members())}, and {NAMES} is '{shown}'"

    def _removes_logs(self) -> bool:
        """With `archive_timeout`, the WAL that the primary keeps for the standbys covers only about a minute."""
        return self.backups_planned or super()._removes_logs()

    async def _is_stranded(self, replica: str, primary: str) -> bool:
        standby = self._servers[replica]
        if await self._servers[primary].wal_start() <= await standby.position():
            return False
        # An isolated standby cannot be cloned, and must remain available for a failover.
        await standby.reach(self.machines[primary])
        return True

    def _name_standbys(self) -> Iterator[str]:
        """Describe the initial roles and standby names. Raises SettingError if commits would block forever."""
        names = self._settings.standbys
        contract = self._settings.contract
        primary, *standbys = contract.nodes
        k = contract.copies.count - 1
        given = names.assign(primary)
        confirming = [node for node in standbys if names.may_confirm(given[node])]
        if len(confirming) < k:
            why = f"waits for {k} standbys, but its list covers only {len(confirming)}. Add more names, or *"
            raise self._settings.parameters.refusal(NAMES, why)
        named = (node if given[node] == node else f"{node} (as {given[node]})" for node in standbys)
        yield roles((primary, *named), "standby")
        if k:
            unused = f" No node is named {', '.join(names.unused())}." if names.unused() else ""
            among = f"{k} of " if k < len(confirming) else ""
            yield f"A commit waits for {among}{', '.join(confirming)}.{unused}"
        if any(given[node] != node for node in standbys):
            yield "After a failover, Acked gives these names to the standbys of the new primary."

    async def _make_server(self, machine: Machine, password: str) -> PostgresServer:
        server = PostgresServer(machine, self._settings, password, self.report_repair)
        await server.find_programs()
        files = self.config.configuration
        if files and not files.answers:  # otherwise a server has already accepted the files
            unknown = await server.find_unknown(unknown_options.names_to_check(DIALECT, files))
            unknown_options.refuse(DIALECT, unknown)
        return server
