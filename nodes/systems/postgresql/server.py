"""The server of one node of the system `postgresql`, which `ReplicaGroup` starts, clones and promotes."""

import asyncio
import re
import signal
from collections.abc import Callable
from functools import partial
from itertools import starmap

import psycopg

from harness import api
from harness.api import Machine, sharing
from harness.api.servers import WAIT_S
from harness.api.system import OnRepair
from nodes.systems.postgresql import spool
from nodes.systems.postgresql.archive import timeline_of
from nodes.systems.postgresql.client import PostgresClient
from nodes.systems.postgresql.configuration import DELAY, NAMES, line
from nodes.systems.postgresql.node import (
    PostgresNode,
    alter_system,
    initdb,
    packaged_program,
    parse_lsn,
    prepare_cluster,
    promote_standby,
)
from nodes.systems.postgresql.settings import PostgresSettings
from nodes.systems.sql.account import DataDirectoryCache
from nodes.systems.sql.connections import AdminPool
from nodes.systems.sql.system import BackedUpServer

_CHECKPOINT_BYTES = 114
"""The minimum size of a checkpoint record in the WAL."""

_NEWEST_TIMELINE = """
SELECT coalesce(max(name), '00000001') FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{8}[.]history$'
HAVING pg_is_in_recovery()
"""
"""A promotion begins the timeline after this one. A primary returns no row."""

_EMPTY_COMMIT = (
    "SELECT set_config('synchronous_commit', 'local', false), pg_logical_emit_message(true, 'acked', '')"
)
_NEWEST_UNARCHIVED = "SELECT max(name) FROM pg_ls_archive_statusdir() WHERE name ~ '^[0-9A-F]{24}[.]ready$'"
_ARCHIVED_OR_FAILING = """
SELECT last_failed_time > coalesce(last_archived_time, '-infinity')
    OR NOT EXISTS (SELECT FROM pg_ls_archive_statusdir() WHERE name = %s)
FROM pg_stat_archiver
"""

DELETE_UNUSABLE_LOCK_FILE = """
[ -e "$0" ] || exit 0
read -r pid < "$0"
case $pid in
  '' | *[!0-9]*) problem="is empty or damaged" ;;
  *) [ "$pid" != $$ ] && kill -0 "$pid" 2> /dev/null || exit 0
     problem="names the PID of another process" ;;
esac
rm "$0" && echo "$problem"
"""
"""A script that deletes the lock file `$0` and prints why, if PostgreSQL would refuse to start with it.

PostgreSQL itself replaces the file of a process that no longer exists (see CreateLockFile in miscinit.c).
"""


class PostgresServer(PostgresNode, BackedUpServer):
    """One server, with its files in `data`. Each start rewrites the configuration and undoes ALTER SYSTEM."""

    on_timeline: Callable[[int], None] | None = None
    """Set this if the server archives its WAL. It receives the number of a timeline that is about to begin."""
    application_name = ""
    """The name under which this standby was last told to connect to its primary."""
    _standby_names: str | None = None
    """The value of `synchronous_standby_names` that the server was last given, or None if that is unknown."""
    _created = False
    _process: api.Process

    def __init__(
        self, machine: Machine, settings: PostgresSettings, password: str, on_repair: OnRepair
    ) -> None:
        super().__init__(machine, settings, password)
        self._on_repair = on_repair

    async def start(self, primary: Machine) -> api.Process:
        if not await self.has_data():
            await self._create()
        self._standby_names = self._settings.standbys.setting
        parameters = self._settings.parameters.written | {
            NAMES: self._standby_names,
            "listen_addresses": self.machine.address,
            "port": str(self._settings.ports["server"]),
            "cluster_name": self.machine.name,
            "primary_conninfo": "" if primary is self.machine else self._primary_conninfo(primary),
        }
        await self.account.write("data/postgresql.conf", "".join(starmap(line, parameters.items())))
        await self.account.run("rm", "-f", "data/postgresql.auto.conf")
        if problem := await self.account.run("sh", "-c", DELETE_UNUSABLE_LOCK_FILE, "data/postmaster.pid"):
            what = (
                f"deleted the lock file postmaster.pid, because PostgreSQL refuses to start if it {problem}"
            )
            self._on_repair(self.machine.name, what)
        if primary is not self.machine and not await self.account.has("data/standby.signal"):
            await self.account.run("dd", "if=/dev/null", "of=data/standby.signal", "conv=fsync")
        if self.on_timeline:
            await spool.empty_spool(self.account)
        await self.admin.close()
        self._process = await self.account.start("postgres", f"{self.programs}/postgres", "-D", "data")
        return self._process

    async def stop(self) -> None:
        """Request a fast shutdown, as the systemd units do. SIGTERM would wait for all clients to disconnect."""
        await self.machine.terminate("postgres", by=signal.SIGINT)

    async def demote(self, successor: Machine) -> int:
        """Shut down cleanly, which sends all WAL to the standbys. Return the end of the shutdown checkpoint."""
        try:
            await self.stop()
            await self._process.wait()
        except asyncio.CancelledError:
            await self.kill()  # a shutdown cannot be canceled
            raise
        control = await self.account.run("env", "LC_ALL=C", await self._tool("pg_controldata"), "data")
        match = re.search(r"state: +shut down\n.*\n.*checkpoint location: +(\w+/\w+)", control)
        if not match:
            raise api.NodeError(f"{self.machine.name} has not shut down cleanly")
        return parse_lsn(match[1]) + _CHECKPOINT_BYTES

    async def kill(self) -> None:
        # Kill the backends too, because they outlive the postmaster and could still acknowledge commits.
        await self.account.kill("/postgres -D data", "postgres: ")
        if self.on_timeline:
            await self.account.kill(spool.COMMAND_PROCESS)

    async def back_up(self, source: Machine, name: str) -> None:
        program = await self._tool("pg_basebackup")
        keepalives = "keepalives_idle=2 keepalives_interval=1 keepalives_count=3"
        options = ["--checkpoint=fast", "--manifest-checksums=none", f"--pgdata={name}.partial"]
        if not self._settings.unflushed_setup:  # `restore` flushes the backup
            options.append("--no-sync")
        if not self._settings.can_stream_wal(for_clone=source is not self.machine):
            options.append("--wal-method=fetch")
        await self.account.run("rm", "-rf", name, f"{name}.partial")
        await self.account.run(program, *options, f"--dbname={self._address_of(source)} {keepalives}")
        await self.account.run("mv", f"{name}.partial", name)

    async def restore(self, name: str) -> None:
        await self.account.replace_data(name, flush=not self._settings.unflushed_setup)

    async def clone(self, primary: Machine) -> None:
        await super().clone(primary)
        # If a commit was waiting for a standby during the backup, it stays invisible on the clone until another
        # transaction ends on the primary. Run a transaction that changes no data to make it visible. It writes a
        # message to the WAL, because its commit would otherwise be asynchronous, and the clone could reach the
        # primary's flushed offset without it.
        conninfo = self._conninfo("postgres", primary)
        source = AdminPool(primary.name, lambda: PostgresClient(conninfo), psycopg.Error)
        try:
            await source.execute(_EMPTY_COMMIT)
            # The clone archives only later segments, so a failover to it must not leave earlier ones unarchived.
            if self.on_timeline and self._settings.standbys_archive:
                newest = await source.value(_NEWEST_UNARCHIVED)
                await source.wait_for("the WAL to be archived", _ARCHIVED_OR_FAILING, newest)
        finally:
            await source.close()

    async def position(self) -> int:
        if (flushed := (await self.status()).flushed) is None:
            raise api.NodeError(f"{self.machine.name} is still replaying its own WAL")
        return flushed

    async def detach(self) -> None:
        await self.set_parameter("primary_conninfo", "")
        # PostgreSQL does not stop the WAL receiver while replay is delayed.
        if DELAY in self._settings.parameters.written:
            await self.set_parameter(DELAY, "0")
        await self.admin.wait_for("the WAL receiver to end", "SELECT count(*) = 0 FROM pg_stat_wal_receiver")

    async def promote(self) -> None:
        await self.update_standby_names()
        if self.on_timeline and (newest := await self.admin.value(_NEWEST_TIMELINE)):
            self.on_timeline(timeline_of(newest) + 1)
        await promote_standby(self.admin)

    async def follow(self, primary: Machine) -> None:
        if DELAY in self._settings.parameters.written:
            await self.admin.execute(f"ALTER SYSTEM RESET {DELAY}", timeout_s=WAIT_S)
        await self.set_parameter("primary_conninfo", self._primary_conninfo(primary))
        self.application_name = self._settings.standbys.current[self.machine.name]

    async def update_standby_names(self) -> None:
        """Change `synchronous_standby_names` if a member has been removed or added since it was last set."""
        names = self._settings.standbys.setting
        if names != self._standby_names:
            self._standby_names = None
            await self.set_parameter(NAMES, names)
            self._standby_names = names

    async def reach(self, primary: Machine) -> None:
        """Raise NodeError unless this node can connect to the server on `primary`."""
        await self.account.run(await self._tool("pg_isready"), f"--dbname={self._address_of(primary)}")

    async def _tool(self, name: str) -> str:
        path = f"{self.programs}/{name}"
        return path if await self.machine.exists(path) else await packaged_program(self.machine, name)

    async def _create(self) -> None:
        """Create the data directory. A run copies at most one from the cache, as each needs its own system ID."""
        tools_flush = self._settings.unflushed_setup
        initialize = partial(initdb, self.account, self.programs, "new", flush=tools_flush)
        is_first = self.machine.name == self._settings.contract.nodes[0] and not self._created
        if sharing.is_on() and is_first and not tools_flush:
            await DataDirectoryCache().make(self.account, "new", (self.programs,), initialize)
        else:
            await initialize()
        self._created = True
        await prepare_cluster(
            self.account, self.programs, "new", self._password, self.schema(), flush=tools_flush
        )
        await self.restore("new")  # the files are now durable, even if the server will run with fsync off

    def _primary_conninfo(self, primary: Machine) -> str:
        # If the primary reboots during the WAL receiver's handshake, only a TCP keepalive detects the reboot.
        # `keepalives_count` is high so that `wal_receiver_timeout`, not TCP, ends a silent connection.
        keepalives = "keepalives_idle=2 keepalives_interval=2 keepalives_count=127"
        name = self._settings.standbys.assign(primary.name)[self.machine.name]
        return f"{self._address_of(primary)} {keepalives} application_name='{name}'"

    async def set_parameter(self, name: str, value: str) -> None:
        """Change a parameter of the running server, and wait until the server shows the new value."""
        await alter_system(self.admin, name, value)
        await self.admin.wait_for(f"the new {name}", "SELECT current_setting(%s) = %s", name, value)
