"""ZooKeeper as a system under test (docs/reference/systems.md).

Each list of the workload is a znode. Each element is a sequential child znode named `<element>_<sequence number>`.
"""

import asyncio
import contextlib
import logging
from collections.abc import Sequence
from typing import Any
from urllib.parse import quote

from kazoo.client import KazooClient
from kazoo.exceptions import NoNodeError

from harness import api
from harness.api.servers import asking, describe_given, endpoint, server_parameters, timeout_s, write_file
from harness.tasks import polls
from nodes.systems.releases import Build, ReleaseOptions, SystemWithBuild

_DEBIAN_JARS = ("/usr/share/java/zookeeper.jar", "/usr/share/java/slf4j-simple.jar")
_MAIN = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
_JVM = ("-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData")
"""Options for a small JVM that starts quickly. It must not write to /tmp, which the nodes may share."""

_RESERVED = ("datadir", "clientport", "clientportaddress", "admin.enableserver")
_PRESETS = {"preAllocSize": 1024, "tickTime": 500, "initLimit": 20, "syncLimit": 5}

_SESSION_S = 40.0
_CONNECT_S = 0.5


class _LastWarning(logging.Logger):
    """Stores the driver's last warning, which is the only place where the driver says why it cannot connect."""

    text = "no answer"

    def handle(self, record: logging.LogRecord) -> None:
        self.text = record.getMessage()


class ZooKeeperClient:
    """A session with one server. The driver reconnects in its own threads, but never repeats a request."""

    def __init__(self, machine: api.Machine, *, port: int) -> None:
        self._node = machine.name
        self._warning = _LastWarning(__name__, logging.WARNING)
        retry = {"max_tries": -1, "delay": 0.5, "backoff": 1}
        self._driver = KazooClient(
            endpoint(machine, port), timeout=_SESSION_S, connection_retry=retry, logger=self._warning
        )
        self._driver.start_async()

    async def append(self, key: str, element: int) -> api.Reply:
        """Create a sequential child. The `Reply` names no node, because this server may not be the leader."""
        await self._call("create_async", f"{_path(key)}/{element}_", sequence=True, makepath=True)
        return api.Reply()

    async def get(self, key: str) -> api.Reply:
        """Let the server catch up with its leader (`sync`), then read a list."""
        await self._call("sync_async", "/")
        return api.Reply(value=await self._read(key), node=self._node)

    async def peek(self, keys: Sequence[str]) -> api.Reply:
        return api.Reply(value=[await self._read(key) for key in keys], node=self._node)

    async def close(self) -> None:
        """End the session in a background thread, because closing blocks while the server is unresponsive."""

        def stop() -> None:
            self._driver.stop()
            self._driver.close()

        self._driver.handler.spawn(stop)

    async def _read(self, key: str) -> list[int]:
        try:
            children = await self._call("get_children_async", _path(key))
        except NoNodeError:
            return []
        return [int(name.partition("_")[0]) for name in sorted(children, key=lambda name: name[-10:])]

    async def _call(self, method: str, path: str, **options: bool) -> Any:
        loop = asyncio.get_running_loop()
        done = asyncio.Event()
        async for _ in polls(every_s=0.02, within_s=_CONNECT_S):
            if self._driver.connected:
                break
        else:
            raise api.OperationFailed(f"cannot connect to {self._node}: {self._warning.text}")

        def wake(_: object) -> None:
            with contextlib.suppress(RuntimeError):  # the run is over, and its loop is closed
                loop.call_soon_threadsafe(done.set)

        result = getattr(self._driver, method)(path, **options)
        result.rawlink(wake)
        await done.wait()
        return result.get_nowait()


_THRESHOLDS = api.Thresholds(
    low={"parameters": {"snapCount": 400}},
    middle={"parameters": {"snapCount": 1200}},
    high={"parameters": {"snapCount": 100_000}},
)
_BACKGROUND_WORK = {
    api.BackgroundWork.CHECKPOINT: "Snapshot taken in ",
    api.BackgroundWork.LOG_REMOVAL: r"^Removing file: .*/log\.[0-9a-f]+",
    api.BackgroundWork.SNAPSHOT_TRANSFER: "Getting a snapshot from leader",
    api.BackgroundWork.LOG_TRUNCATION: "Truncating log to get in sync with the leader",
}


class ZooKeeperSystem(SystemWithBuild):
    """A ZooKeeper ensemble. The clients are spread over all servers."""

    name = "zookeeper"
    traits = api.Traits(client_class=ZooKeeperClient, thresholds=_THRESHOLDS)
    background_work = _BACKGROUND_WORK
    modes = (api.Mode.QUORUM,)
    corruption_messages = ("IOException: CRC check failed",)

    def __init__(self, config: api.SystemConfig) -> None:
        super().__init__(config)
        options = ReleaseOptions.read(config.settings)
        self._build = Build(self.name, config.settings)
        self._parameters = server_parameters(options, _RESERVED)
        if self._parameters.get("forceSync", "yes") not in ("yes", "no"):
            raise api.SettingError(
                "parameters", "forceSync must be yes or no: ZooKeeper treats all other values as yes"
            )
        self.ports = options.chosen_ports(client=2181, quorum=2888, election=3888)
        written = {**_PRESETS, **self._parameters}
        silence_s = timeout_s(written, "tickTime", unit_s=0.001) * timeout_s(written, "syncLimit")
        self.timeouts = (api.Timeout("tickTime × syncLimit", silence_s),)
        self._java: dict[str, str] = {}

    def contract(self) -> api.Contract:
        """Return the guarantees: writes are on the disks of a majority. Reads may be stale, even after `sync`."""
        contract = api.contract_for(api.Mode.QUORUM, self.config.nodes, any_majority=True)
        # The Administrator's Guide has a procedure for a corrupt log ("Troubleshooting"). It warns that a server
        # without data votes, and can elect a leader that lacks transactions ("db existence validation").
        contract = contract.with_storage(tolerates_damage=True, tolerates_erasure=False)
        return contract.with_failover(election_terms=False).with_reads(stale_reads=True)

    async def settings(self, node: str) -> Sequence[api.ServerSetting]:
        return describe_given(self._parameters, presets=_PRESETS, defaults={"forceSync": "yes"})

    async def setup(self, cluster: api.Cluster) -> None:
        """Find the server's jars on each machine, in Debian's package or in `lib/` of the user's build."""
        for node, machine in cluster.machines.items():
            await self._build.program(machine, _DEBIAN_JARS[0], in_build="zookeeper-[0-9]*.jar")
            self._java[node] = await Build("java", {}).program(machine, "java")

    async def start(self, machine: api.Machine) -> None:
        """Start a server. With an empty disk, it keeps its old ID and fetches a snapshot from the leader."""
        path = f"{machine.directory}/zoo.cfg"
        number = self.config.nodes.index(machine.name) + 1
        await write_file(machine, f"{machine.directory}/myid", str(number))
        await write_file(machine, path, self._configuration(machine))
        directory = await self._build.directory_on(machine)
        jars = (f"{directory}/lib/*", f"{directory}/conf") if directory else _DEBIAN_JARS
        await machine.start(
            "zookeeper", [self._java[machine.name], *_JVM, "-cp", ":".join(jars), _MAIN, path]
        )

    async def form(self) -> None:
        """Wait for all servers. Then flush the disks, because ZooKeeper does not flush its first snapshot."""
        await api.wait_for_roles(self)
        if not self.config.unflushed_setup:
            for machine in self.machines.values():
                await machine.flush(machine.directory, file_system=True)

    async def status(self, node: str) -> api.NodeStatus:
        """Return the server's role and its last zxid, whose upper half is the epoch."""
        report = await self._server_stats(node)
        if "Mode" not in report:
            return api.NodeStatus(role=api.Role.UNKNOWN, note="not part of a quorum")
        role = api.Role.PRIMARY if report["Mode"] in ("leader", "standalone") else api.Role.REPLICA
        zxid = int(report["Zxid"], 16)
        return api.NodeStatus(role=role, epoch=zxid >> 32, applied=zxid)

    async def version(self, node: str) -> str:
        if version := (await self._server_stats(node)).get("Zookeeper version"):
            return version.partition("-")[0]
        raise api.NodeError(f"{node} is not part of a quorum")

    def client(self, node: str) -> ZooKeeperClient:
        return ZooKeeperClient(self.machines[node], port=self.ports["client"])

    async def route(self, turn: int, current: str | None) -> str:
        return self.config.nodes[turn % len(self.machines)]

    def _configuration(self, machine: api.Machine) -> str:
        settings = {
            "dataDir": machine.directory,
            "clientPort": self.ports["client"],
            "clientPortAddress": machine.address,
            "admin.enableServer": "false",
            "maxClientCnxns": 0,  # all clients have the same address
            "maxSessionTimeout": int(_SESSION_S * 1000),
            **_PRESETS,
            **self._parameters,
        }
        for number, peer in enumerate(self.machines.values(), start=1):
            settings[f"server.{number}"] = f"{endpoint(peer, self.ports['quorum'])}:{self.ports['election']}"
        return "".join(f"{name}={value}\n" for name, value in settings.items())

    async def _server_stats(self, node: str) -> dict[str, str]:
        async with asking(node):
            reader, writer = await asyncio.open_connection(self.machines[node].address, self.ports["client"])
            with contextlib.closing(writer):
                writer.write(b"srvr")
                lines = (await reader.read()).decode(errors="replace").splitlines()
        return dict(line.split(": ", 1) for line in lines if ": " in line)


def _path(key: str) -> str:
    """Return the znode of a list. An ordinary key stays readable, so that `bit-rot` can find its records."""
    return f"/key-{quote(key, safe='')}"
