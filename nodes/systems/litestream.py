"""SQLite with Litestream as a system under test (docs/reference/systems.md).

The database is on a single node. Litestream replicates it to a directory outside that node's disk. If the disk is
destroyed, the node restores the database from that directory.
"""

import json
from collections.abc import Callable, Mapping, Sequence
from itertools import batched
from urllib.parse import quote

from harness import api
from harness.api.capabilities import Pausable
from harness.api.servers import describe_given, output_of, server_parameters, until, write_file
from nodes.systems import server_messages
from nodes.systems.releases import Build, ReleaseOptions, SystemWithBuild
from nodes.systems.sqlite.server import SALT_BYTES, SALT_OFFSET

_SCHEMA = "PRAGMA journal_mode = WAL; CREATE TABLE elements (list BLOB, element INTEGER);"


class SqliteProgramClient:
    """Runs the program `sqlite3` on the node for each operation. After any error, the outcome is unknown."""

    def __init__(self, machine: api.Machine, is_running: Callable[[], bool]) -> None:
        self._machine = machine
        self._is_running = is_running

    async def append(self, key: str, element: int) -> api.Reply:
        # Faults spare the commands of `Machine.run`, but a real application would share the fate of its node.
        if not self._is_running():
            raise api.OperationFailed(f"{self._machine.name} is down")
        if isinstance(self._machine, Pausable) and await self._machine.stopped():
            raise api.OperationFailed(f"{self._machine.name} is paused")
        await self.execute(f"INSERT INTO elements VALUES ({_literal(key)}, {element:d});")
        return api.Reply(node=self._machine.name)

    async def get(self, key: str) -> api.Reply:
        (elements,) = await self._read([key])
        return api.Reply(value=elements, node=self._machine.name)

    async def peek(self, keys: Sequence[str]) -> api.Reply:
        return api.Reply(value=await self._read(keys), node=self._machine.name)

    async def close(self) -> None:
        """Do nothing, because each operation opens and closes its own connection."""

    async def execute(self, statement: str) -> list[int]:
        """Run a statement and return the integers that it selects. Fails if the database file does not exist."""
        database = f"file:{quote(_database(self._machine))}?mode=rw"
        argv = ("sqlite3", "-init", "/dev/null", "-bail", "-separator", " ", database)
        script = f".timeout 1000\nPRAGMA synchronous = FULL;\n{statement}\n"
        output = await output_of(self._machine, *argv, stdin=script.encode())
        return [int(word) for word in output.split()]

    async def _read(self, keys: Sequence[str]) -> list[list[int]]:
        """Read all keys with one query, because a program for each key would exceed the client's timeout."""
        lists: list[list[int]] = [[] for _ in keys]
        if keys:
            wanted = ", ".join(f"({index}, {_literal(key)})" for index, key in enumerate(keys))
            numbers = await self.execute(
                f"WITH wanted (number, list) AS (VALUES {wanted}) "
                "SELECT number, element FROM elements JOIN wanted USING (list) ORDER BY elements.rowid;"
            )
            for index, element in batched(numbers, 2, strict=True):
                lists[index].append(element)
        return lists


_THRESHOLDS = api.Thresholds(
    low={"parameters": {"min-checkpoint-page-count": 20}},
    middle={"parameters": {"min-checkpoint-page-count": 500}},
    high={"parameters": {"min-checkpoint-page-count": 10_000}},
)
_BACKGROUND_WORK: Mapping[api.BackgroundWork, str | api.Counted] = {
    api.BackgroundWork.CHECKPOINT: api.Counted.BY_ADAPTER,
    api.BackgroundWork.LOG_REMOVAL: api.Counted.NEVER,
    api.BackgroundWork.COMPACTION: 'msg="compaction complete"',
}


class LitestreamSystem(SystemWithBuild):
    """One SQLite database, and the Litestream process that replicates it."""

    name = "litestream"
    traits = api.Traits(
        client_class=SqliteProgramClient, thresholds=_THRESHOLDS, scenario_defaults={"nodes": 1}
    )
    background_work = _BACKGROUND_WORK
    key_bytes = 1500
    modes = (api.Mode.ASYNC,)
    timeouts = ()
    corruption_messages = server_messages.SQLITE_CORRUPTION

    def __init__(self, config: api.SystemConfig) -> None:
        super().__init__(config)
        options = ReleaseOptions.read(config.settings)
        if len(config.nodes) != 1:
            raise api.SettingError("nodes", f"litestream has one node, not {len(config.nodes)}", ("1",))
        self._build = Build(self.name, config.settings)
        self._parameters = server_parameters(options, ("path", "replica"))
        self.ports = options.chosen_ports()
        self._process: api.Process | None = None
        self._salt = b""

    def contract(self) -> api.Contract:
        # SQLite trusts its disk. An erased node returns with `litestream restore`, as the manual describes.
        contract = api.contract_for(api.Mode.ASYNC, self.config.nodes)
        return contract.with_storage(tolerates_damage=False, tolerates_erasure=True)

    async def settings(self, node: str) -> Sequence[api.ServerSetting]:
        sqlite = {"journal_mode": "wal", "synchronous": "full"}
        return describe_given(self._parameters, presets=sqlite, defaults={"replica.sync-interval": "1s"})

    async def setup(self, cluster: api.Cluster) -> None:
        machine = cluster.machines[self.config.nodes[0]]
        self._machine = machine
        await super().setup(cluster)
        sqlite = await Build("sqlite", {}).program(machine, "sqlite3")
        await output_of(machine, sqlite, "-init", "/dev/null", _database(machine), _SCHEMA)
        if isinstance(machine, api.OwnFiles):
            self._replica = f"{machine.software}/litestream-replica"
            await output_of(machine, "rm", "-rf", self._replica)
        else:  # this directory survives the loss of the node's disk, but is removed with the machine
            self._replica = f"{machine.directory}-replica"

    async def start(self, machine: api.Machine) -> None:
        """Restore the database if it is missing, then replicate it."""
        path = f"{machine.directory}/litestream.yml"
        database = _database(machine)
        entry = {"path": database, "replica": {"path": self._replica}, **self._parameters}
        await write_file(machine, path, json.dumps({"dbs": [entry]}))
        self._program = self._build.current(machine, "litestream")
        if not await machine.exists(database):
            await output_of(machine, self._program, "restore", "-config", path, database)
            self.report_repair(machine.name, "restored the missing database with `litestream restore`")
        self._salt = b""
        self._process = await machine.start("litestream", [self._program, "replicate", "-config", path])

    async def form(self) -> None:
        """Wait until Litestream has written its first file to the replica directory."""
        find = ("find", self._replica, "-type", "f", "!", "-name", "*.tmp")
        await until("the first copy", lambda: output_of(self._machine, *find), timeout_s=None)

    async def status(self, node: str) -> api.NodeStatus:
        """Report the node as the primary, with the number of rows as its log position."""
        if not self._is_running():
            raise api.NodeError(f"{node}: litestream is not running")
        (rows,) = await self.client(node).execute("SELECT count(*) FROM elements;")
        await self._count_checkpoint()
        return api.NodeStatus(role=api.Role.PRIMARY, applied=rows)

    async def version(self, node: str) -> str:
        return (await output_of(self._machine, self._program, "version")).decode().strip()

    async def inspect(self, node: str) -> api.Inspection:
        check = ("-init", "/dev/null", "-readonly", _database(self._machine), "PRAGMA integrity_check;")
        result = await self._machine.run(["sqlite3", *check])
        output = (result.stdout + result.stderr).decode(errors="replace").strip()
        if result.returncode and not any(message in output for message in self.corruption_messages):
            raise api.NodeError(f"{node}: sqlite3 failed: {output}")
        return api.Inspection(
            by="integrity_check", damage=() if output == "ok" else tuple(output.splitlines())
        )

    def client(self, node: str) -> SqliteProgramClient:
        return SqliteProgramClient(self._machine, self._is_running)

    async def disconnect(self) -> None:
        if self._process is not None:
            await self._process.stop()

    async def _count_checkpoint(self) -> None:
        """Report a change of the salt in the WAL's header, which follows each complete checkpoint."""
        wal = f"{_database(self._machine)}-wal"
        result = await self._machine.run(["head", f"--bytes={SALT_OFFSET + SALT_BYTES}", wal])
        if salt := result.stdout[SALT_OFFSET:]:
            if self._salt and salt != self._salt:
                self.report_work(self._machine.name, api.BackgroundWork.CHECKPOINT)
            self._salt = salt

    def _is_running(self) -> bool:
        return self._process is not None and self._process.returncode is None


def _database(machine: api.Machine) -> str:
    return f"{machine.directory}/acked.db"


def _literal(key: str) -> str:
    return f"x'{key.encode().hex()}'"
