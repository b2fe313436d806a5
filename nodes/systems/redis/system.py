"""Redis and Valkey: the settings, the contract that follows from them, and the roles of the nodes."""

from msgspec.structs import replace

from harness.api import (
    Cluster,
    Contract,
    Failover,
    Machine,
    Mode,
    NodeStatus,
    Options,
    Role,
    SettingError,
    SystemConfig,
    Visibility,
    contract_for,
)
from nodes.systems.redis.client import RedisClient, ReplicaWait
from nodes.systems.redis.failover import OperatedGroup, SentinelGroup, node_at
from nodes.systems.redis.server import RedisServer
from nodes.systems.releases import Build
from nodes.systems.servers import require_mode, server_parameters, until

_SETTINGS = ("failover", "failover_after_s", "wait", "wait_ms", "ignore_count", "parameters", "ports")
_RESERVED = ("bind", "port", "dir", "replicaof", "slaveof", "daemonize")


class RedisSystem:
    """One primary and its replicas. The first node is the first primary."""

    name = "redis"

    def __init__(self, config: SystemConfig) -> None:
        options = Options(config.settings, (*Build.SETTINGS, *_SETTINGS))
        self._build = Build(self.name, config.settings)
        self.origin = self._build.origin
        self._parameters = server_parameters(options, _RESERVED)
        self._failover = options.choice("failover", "manual", ("manual", "automatic", "sentinel"))
        self.ports = options.ports(
            server=6379, **({"sentinel": 26379} if self._failover == "sentinel" else {})
        )
        self._silence_s = options.number("failover_after_s", 2.0, above=0, below=3600)
        self._wait = ReplicaWait(
            replicas=options.whole("wait", 1 if config.mode is Mode.SEMI_SYNC_MEMORY else 0),
            timeout_ms=options.whole("wait_ms", 200),
            ignore_count=options.flag("ignore_count", False),
        )
        self.timers_s = (self._silence_s,)
        if self._wait.replicas >= len(config.nodes):
            raise SettingError("wait", f"wait must be less than the number of nodes, {len(config.nodes)}")
        if self._failover == "sentinel":
            require_mode(config, Mode.ASYNC, "Sentinel may promote any replica, so it")
        elif self._wait.replicas and not self._wait.ignore_count:
            require_mode(config, Mode.SEMI_SYNC_MEMORY, f"{self.name} with WAIT")
        else:
            require_mode(config, Mode.ASYNC, f"{self.name} without a checked WAIT")
        self._config = config
        self._servers: dict[str, RedisServer] = {}

    def contract(self) -> Contract:
        """Return the contract of the mode. Sentinel does not fence a primary, which may then serve stale reads."""
        contract = contract_for(
            self._config.mode,
            self._config.nodes,
            k=self._wait.replicas,
            visibility=Visibility.ON_APPLY,
            failover=Failover.MANUAL if self._failover == "manual" else Failover.AUTOMATIC,
        )
        return replace(contract, stale_reads=self._failover == "sentinel")

    async def setup(self, cluster: Cluster) -> None:
        """Find the server on each machine."""
        name, servers = f"{self.name}-server", {}
        for node, machine in cluster.machines.items():
            program = await self._build.program(machine, name)
            servers[node] = RedisServer(machine, program, self.ports["server"], self._parameters)
        self._group: OperatedGroup | SentinelGroup
        if self._failover == "sentinel":
            self._group = SentinelGroup(servers, port=self.ports["sentinel"], silence_s=self._silence_s)
        else:
            self._group = OperatedGroup(servers.values(), self.contract(), silence_s=self._silence_s)
        self._servers = servers

    async def start(self, machine: Machine) -> None:
        """Start a node in its current role."""
        await self._group.start(machine.name)

    async def form(self) -> None:
        """Wait until all replicas have their first copy."""

        async def online() -> bool:
            return len((await self.status(self._config.nodes[0])).replicas) == len(self._servers) - 1

        await self._group.form()
        await until("the replicas", online, timeout_s=None)

    async def status(self, node: str) -> NodeStatus:
        """Return the server's role and replication offset. Only nodes of the current stream have an offset."""
        info = await self._servers[node].info("replication")
        primary, epoch = await self._group.view(node)
        counts = self._group.caught_up(node) if isinstance(self._group, OperatedGroup) else None
        status = NodeStatus(role=Role.REPLICA, epoch=epoch, counts=counts)
        if info["role"] != "master":
            if info["master_link_status"] != "up":
                return replace(status, note="not connected to its primary")
            return replace(status, applied=int(info["slave_repl_offset"]))
        if node != primary:
            return replace(status, role=Role.UNKNOWN, note=f"does not follow {primary} yet")
        replicas = {}
        for line in (line for line in info.values() if "state=online" in line):
            fields = dict(field.split("=") for field in line.split(","))
            replicas[node_at(self._servers, fields["ip"])] = int(fields["offset"])
        return replace(status, role=Role.PRIMARY, applied=int(info["master_repl_offset"]), replicas=replicas)

    async def version(self, node: str) -> str:
        """Ask a server for its version. Valkey also reports the version of Redis that it imitates."""
        info = await self._servers[node].info("server")
        return info.get("valkey_version") or info["redis_version"]

    async def promote(self, node: str, *, force: bool = False) -> None:
        """Make `node` the primary. The servers never object, so `force` changes nothing."""
        await self._group.promote(node)

    async def compare(self, one: str, other: str) -> int | None:
        """Compare how many writes two nodes have."""
        return await self._group.compare(one, other)

    def client(self, *, process: int, node: str | None = None) -> RedisClient:
        """Return a client of `node`, or of the primary. The process number selects the Sentinel to ask."""

        async def locate() -> Machine:
            informant = self._config.nodes[process % len(self._servers)]
            return self._servers[node or (await self._group.view(informant))[0]].machine

        return RedisClient(locate, self.ports["server"], self._wait if self._wait.replicas else None)

    async def disconnect(self) -> None:
        """Stop watching the primary."""
        if self._servers and isinstance(self._group, OperatedGroup):
            await self._group.disconnect()


class ValkeySystem(RedisSystem):
    """Valkey, which has the commands and the parameters of Redis."""

    name = "valkey"
