"""Backs up and restores one MySQL or MariaDB server, as their manuals describe a point-in-time recovery.

A backup is a directory with a consistent dump, which names the GTIDs that it contains. A restore loads the dump
into a new data directory, converts the later transactions of the archived binary logs to SQL, and executes them.
It uses a temporary server that clients cannot reach. The transactions keep their GTIDs.
"""

import abc
import contextlib
import re
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import NamedTuple

from harness.api import Machine, MissingError, NodeError, OperationFailed, Restore
from harness.tasks import polls
from harness.text import plural
from nodes.systems.mysql.archive import ArchivedLog, BinlogArchive, is_dropped, logs_after
from nodes.systems.mysql.server import BinlogServer
from nodes.systems.sql.account import COMMAND_S
from nodes.systems.sql.system import BackedUpServer

DUMP = "dump.sql"
_TERM = "term"
"""The file of a backup that holds the last term whose history its source is known to share."""

_CLIENT_OPTIONS = (
    "--socket=socket",
    "--user=operator",
    "--binary-mode",
    "--skip-column-names",
    "--raw",
    "acked",
)
_REJECTION = re.compile(r"^ERROR(?! 20\d\d ).*|File '.*' not found \((Errcode:|OS errno) 2 .*", re.MULTILINE)
"""An error of a tool or of the server, or a missing log. The codes from 2000 on are those of a lost connection."""
_SHORTAGE = re.compile(r"No space left|is full|Input/output error|Read-only file system|[Oo]ut of memory")


class BackupTools(NamedTuple):
    """The names of the programs that take and restore a backup."""

    dump: str
    client: str
    binlog: str


class DumpedServer(BinlogServer, BackedUpServer):
    """A server that is backed up by a dump. `archive` is set only if the run archives the binary logs."""

    tools: BackupTools
    archive: BinlogArchive | None = None
    missing_tools: Mapping[str, str] = {}
    """A message for each of the `tools` that the build lacks. A run without backups does not need them."""
    _select_gtids: str
    """The statements that finish the load of a dump, and return the GTIDs that the server then has."""
    _skip_gtids: str
    """The option with which `tools.binlog` omits the transactions that a server with some GTIDs has."""
    _term = 0

    async def set_up(self) -> None:
        await super().set_up()
        for name in self.tools:
            try:
                if name not in self.programs:
                    await self._settings.build.program(self.machine, name)
            except MissingError as error:
                self.missing_tools = {**self.missing_tools, name: str(error)}

    async def promote(self) -> None:
        if self.archive:
            start = await self._logged()
            unlogged = await self._unlogged()
            if await self.archive.begin_term(self.account, start=start, unlogged=unlogged):
                self._term = len(self.archive.terms) - 1
        await super().promote()

    async def follow(self, primary: Machine) -> None:
        if self.archive:
            self._term = max(0, len(self.archive.terms) - 1)
        await super().follow(primary)

    async def back_up(self, source: Machine, name: str) -> None:
        if missing := self.missing_tools.get(self.tools.dump):
            raise NodeError(missing)
        await self.account.run("mkdir", "-p", name)
        if self.archive:
            await self.account.write(f"{name}/{_TERM}", str(self._term))
        login = (f"--host={source.address}", f"--port={self._port}", "--user=operator")
        snapshot = ("--single-transaction", "--routines", *self._dump_options())
        await self._run(self.tools.dump, *login, *snapshot, f"--result-file={name}/{DUMP}", "acked")

    async def restore(self, name: str) -> None:
        try:
            async with self._loaded(name):
                pass
        except OperationFailed as error:
            raise NodeError(str(error)) from error

    async def recover(self, name: str) -> Restore:
        """Like `restore`, but also replay the archived logs. Raises OperationFailed if a tool rejects a file."""
        if self.archive is None:
            async with self._loaded(name):
                return Restore(by=self.tools.dump)
        await self.archive.stop()
        term = int(await self.account.run("cat", f"{name}/{_TERM}"))
        async with self._loaded(name) as gtids:
            position = self._position_of(gtids)
            if is_dropped(self.archive.terms, term, position):
                return Restore(
                    by=f"{self.tools.dump} alone, because a later primary lacked a part of the dump"
                )
            logs = logs_after(self.archive.terms, position)
            if not logs:
                return Restore(
                    by=f"{self.tools.dump} alone, because no archived binary log continues the dump"
                )
            await self._replay(await self._upload_logs(name, logs), gtids, f"{name}/replay.sql")
        replayed = plural(logs[-1].end.offset - position, "archived transaction")
        return Restore(
            by=f"{self.tools.dump}, and {self.tools.binlog} with {replayed}", archived=logs[-1].end
        )

    @abc.abstractmethod
    def _dump_options(self) -> Sequence[str]:
        """Return further options for a dump. With a binary log, they must record the GTIDs of its snapshot."""

    @abc.abstractmethod
    def _position_of(self, gtids: str) -> int:
        """Return the position of a server that has these GTIDs."""

    async def _unlogged(self) -> int:
        """Return the number of transactions that the server has, but that its binary logs do not count."""
        return 0

    @contextlib.asynccontextmanager
    async def _loaded(self, name: str) -> AsyncIterator[str]:
        """Load a backup into a temporary server, and yield its GTIDs. Then make its data this server's data."""
        await self._create_for(name)
        await self.account.run("rm", "-f", "socket.lock")  # after a crash, it could name a reused PID
        private = ("--skip-networking", f"--socket={self.account.home}/socket")
        # No replica can confirm a commit, and the whole disk is flushed afterwards.
        no_waits = (
            f"--loose-{self._settings.source}_enabled=0",
            "--sync-binlog=0",
            "--innodb-flush-log-at-trx-commit=0",
        )
        server = await self._launch("new", *private, *no_waits)
        async for _ in polls(every_s=0.2):
            try:
                await self._query("DO 1")
                break
            except NodeError:
                if server.returncode is not None:
                    raise
        try:
            await self._execute_file(f"{name}/{DUMP}", "--init-command=SET sql_log_bin = 0")
            yield await self._query(self._select_gtids) if self._settings.has_binlog else ""
        except NodeError, OperationFailed:
            await self.kill()
            raise
        await server.stop(grace_s=COMMAND_S)
        if await server.wait() != 0:
            raise NodeError(f"{self.machine.name}: the temporary server did not shut down cleanly")
        await self._install_new()
        await self.account.run("rm", "-rf", name)

    async def _create_for(self, name: str) -> None:
        """Create the data directory `new`, into which the backup `name` will be loaded."""
        await self._create_empty()

    async def _upload_logs(self, directory: str, logs: Sequence[ArchivedLog]) -> list[str]:
        paths = []
        for number, archived in enumerate(logs, start=1):
            paths.append(f"{directory}/binlog.{number:06}")
            await self.account.upload(paths[-1], archived.log.content)
        return paths

    async def _replay(self, paths: Sequence[str], gtids: str, script: str) -> None:
        """Execute the transactions of some logs that are not among `gtids`, by way of the file `script`."""
        skipped = [f"{self._skip_gtids}={''.join(gtids.split())}"] if gtids else []
        options = ("--verify-binlog-checksum", f"--result-file={script}", *skipped)
        await self._process(self.tools.binlog, *options, *paths)
        await self._execute_file(script)

    async def _query(self, statements: str) -> str:
        return await self._run(self.tools.client, *_CLIENT_OPTIONS, f"--execute={statements}")

    async def _execute_file(self, path: str, *options: str) -> None:
        await self._process(self.tools.client, *options, *_CLIENT_OPTIONS, stdin_path=path)

    async def _process(self, tool: str, *options: str, stdin_path: str = "/dev/null") -> None:
        """Run a tool on a dump or on logs. Raise OperationFailed if it rejects them, and otherwise NodeError."""
        if missing := self.missing_tools.get(tool):
            raise NodeError(missing)
        program = self._settings.build.current(self.machine, tool)
        redirection = ("sh", "-c", 'exec "$@" <"$0"', stdin_path)
        command = self.account.command("LC_ALL=C", *redirection, program, "--no-defaults", *options)
        result = await self.machine.run(command, timeout_s=COMMAND_S, env={"MYSQL_PWD": self._password})
        if result.returncode == 0:
            return
        errors = result.stderr.decode(errors="replace")
        rejection = _REJECTION.search(errors)
        if rejection and not _SHORTAGE.search(errors):
            raise OperationFailed(f"{self.machine.name}: {tool} failed: {rejection[0]}")
        reason = " ".join(errors.splitlines()[-2:]) or f"status {result.returncode}"
        raise NodeError(f"{self.machine.name}: {tool} failed: {reason}")
