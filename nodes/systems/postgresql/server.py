"""A PostgreSQL server that Acked itself initializes, starts, clones and promotes."""

import asyncio
import re
import signal
from functools import partial
from itertools import starmap

import psycopg
from psycopg import sql

from harness.api import Machine, NodeError, Process, sharing
from harness.api.servers import WAIT_S
from nodes.systems.postgresql.client import PostgresClient
from nodes.systems.postgresql.configuration import DELAY, line
from nodes.systems.postgresql.node import PostgresNode, initdb, packaged_program, prepare_cluster
from nodes.systems.sql.connections import AdminPool
from nodes.systems.sql.empty_folder import EmptyFolders
from nodes.systems.sql.system import BackedUpServer

_CHECKPOINT_BYTES = 114
"""The least size of a checkpoint's record in the WAL."""


class PostgresServer(PostgresNode, BackedUpServer):
    """Keeps its cluster in the folder `data`. Each start writes the configuration anew and undoes ALTER SYSTEM."""

    _created = False
    _process: Process

    async def start(self, primary: Machine) -> Process:
        if not await self.has_data():
            await self._create()
        parameters = self._settings.parameters.written | {
            "listen_addresses": self.machine.address,
            "port": str(self._settings.ports["server"]),
            "cluster_name": self.machine.name,
            "primary_conninfo": "" if primary is self.machine else self._primary_conninfo(primary),
        }
        await self.account.write("data/postgresql.conf", "".join(starmap(line, parameters.items())))
        # After a power cut another process may have the id that is in postmaster.pid.
        await self.account.run("rm", "-f", "data/postmaster.pid", "data/postgresql.auto.conf")
        if primary is not self.machine and not await self.account.has("data/standby.signal"):
            await self.account.run("dd", "if=/dev/null", "of=data/standby.signal", "conv=fsync")
        await self.admin.close()
        self._process = await self.account.start("postgres", f"{self.programs}/postgres", "-D", "data")
        return self._process

    async def stop(self) -> None:
        """Ask for a fast shutdown, as the service units do. SIGTERM would wait for all clients to leave."""
        await self.machine.terminate("postgres", by=signal.SIGINT)

    async def demote(self, successor: Machine) -> int:
        """Shut down. The server first sends all WAL to its standbys, and its last record is a checkpoint."""
        try:
            await self.stop()
            await self._process.wait()
        except asyncio.CancelledError:
            await self.kill()  # nothing can call off a shutdown
            raise
        control = await self.account.run("env", "LC_ALL=C", await self._tool("pg_controldata"), "data")
        if not (found := re.search(r"state: +shut down\n.*\n.*checkpoint location: +(\w+)/(\w+)", control)):
            raise NodeError(f"{self.machine.name} has not shut down cleanly")
        return (int(found[1], 16) << 32) + int(found[2], 16) + _CHECKPOINT_BYTES

    async def kill(self) -> None:
        # Backends outlive their postmaster, and may go on acknowledging.
        await self.account.kill("/postgres -D data", "postgres: ")

    async def back_up(self, source: Machine, name: str) -> None:
        program = await self._tool("pg_basebackup")
        keepalives = "keepalives_idle=2 keepalives_interval=1 keepalives_count=3"
        options = ("--checkpoint=fast", "--no-sync", "--no-manifest", "--pgdata=partial")
        await self.account.run("rm", "-rf", name, "partial")
        await self.account.run(program, *options, f"--dbname={self._address_of(source)} {keepalives}")
        await self.account.run("mv", "partial", name)

    async def restore(self, name: str) -> None:
        await self.account.replace_data(name)

    async def clone(self, primary: Machine) -> None:
        await super().clone(primary)
        # A clone hides a commit that was waiting during the backup, until a later transaction ends. So end one.
        source = AdminPool(
            primary.name, lambda: PostgresClient(self._conninfo("postgres", primary)), psycopg.Error
        )
        await source.execute("SELECT set_config('synchronous_commit', 'local', false), txid_current()")
        await source.close()

    async def position(self) -> int:
        if (flushed := (await self.status()).flushed) is None:
            raise NodeError(f"{self.machine.name} is still replaying its own WAL")
        return flushed

    async def detach(self) -> None:
        await self.set_parameter("primary_conninfo", "")
        if DELAY in self._settings.parameters.written:  # only a replay that goes on ends the WAL receiver
            await self.set_parameter(DELAY, "0")
        await self.admin.wait_for("the WAL receiver to end", "SELECT count(*) = 0 FROM pg_stat_wal_receiver")

    async def promote(self) -> None:
        await self.admin.execute("SELECT pg_promote(wait => false) WHERE pg_is_in_recovery()")
        await self.admin.wait_for("the promotion", "SELECT NOT pg_is_in_recovery()")

    async def follow(self, primary: Machine) -> None:
        if DELAY in self._settings.parameters.written:
            await self.admin.execute(f"ALTER SYSTEM RESET {DELAY}", timeout_s=WAIT_S)
        await self.set_parameter("primary_conninfo", self._primary_conninfo(primary))

    async def _tool(self, name: str) -> str:
        """Return the path of a program. If the build lacks it, take the machine's own."""
        path = f"{self.programs}/{name}"
        return path if await self.machine.exists(path) else await packaged_program(self.machine, name)

    async def _create(self) -> None:
        """Only a run's first cluster may be a copy. A later one needs a system identifier of its own."""
        initialize = partial(initdb, self.account, self.programs, "new")
        if sharing.is_on() and self.machine.name == self._settings.contract.nodes[0] and not self._created:
            await EmptyFolders().make(self.account, "new", (self.programs,), initialize)
        else:
            await initialize()
        self._created = True
        await prepare_cluster(self.account, self.programs, "new", self._password, self.schema())
        await self.restore("new")  # this flushes, even if the server will run with fsync off

    def _primary_conninfo(self, primary: Machine) -> str:
        # No time-out covers the WAL receiver's handshake. Only a probe shows that the primary has lost its power
        # and restarted meanwhile. The high count leaves it to `wal_receiver_timeout` to end a silent connection.
        keepalives = "keepalives_idle=2 keepalives_interval=2 keepalives_count=127"
        name = self._settings.standbys.assign(primary.name)[self.machine.name]
        return f"{self._address_of(primary)} {keepalives} application_name='{name}'"

    async def set_parameter(self, name: str, value: str) -> None:
        """Change a parameter of the running server, and wait until the server shows the new value."""
        change = sql.SQL("ALTER SYSTEM SET {} = {}").format(sql.Identifier(name), value)
        await self.admin.execute(change.as_string(), timeout_s=WAIT_S)
        await self.admin.execute("SELECT pg_reload_conf()")
        await self.admin.wait_for(f"the new {name}", "SELECT current_setting(%s) = %s", name, value)
