"""The systems `redis` and `valkey`: one primary and its replicas, with optional failover by Sentinel.

Roles are managed by a *group*: `OperatedGroup` if Acked performs the failovers, and otherwise `SentinelGroup`. The
group's `view` returns the current primary and its epoch, as far as a node knows them.

Redis replicates asynchronously. The mode is `semi_sync_memory` only if clients follow each write with WAIT and
check its result, and Sentinel is not in use.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Annotated, Literal

from msgspec import Meta
from msgspec.structs import replace

from harness import api
from harness.api import Mode, Role
from harness.api.configuration import Deployment, Fix, Procedure, Risk
from harness.api.servers import (
    FAILOVER_AFTER_S,
    FailoverAfter,
    failover_timeouts,
    server_timeout,
    timeout_s,
    until,
)
from nodes.systems import known_bad, server_messages
from nodes.systems.configuration import Parameters, is_on, roles
from nodes.systems.redis import configuration, directives, snapshots
from nodes.systems.redis.client import RedisClient, ReplicaWait
from nodes.systems.redis.configuration import procedure
from nodes.systems.redis.server import PROCESS, OperatedGroup, RedisServer, SentinelGroup, node_at
from nodes.systems.releases import Build, ReleaseOptions, SystemWithBuild

_PRESETS = {"save": "", "appendonly": "yes", "appendfsync": "always"}
_THRESHOLDS = api.Thresholds(
    low={
        "parameters": {
            "auto-aof-rewrite-min-size": "8kb",
            "auto-aof-rewrite-percentage": 50,
            "repl-backlog-size": "16kb",
        }
    },
    middle={"parameters": {"auto-aof-rewrite-min-size": "64kb"}},
)
_BACKGROUND_WORK = {
    api.BackgroundWork.CHECKPOINT: "Background (AOF rewrite finished successfully|saving terminated with success)",
    api.BackgroundWork.LOG_REMOVAL: r"Removing the history file .*\.incr\.aof",
    api.BackgroundWork.SNAPSHOT_TRANSFER: "<-> REPLICA sync: Finished with success",
}


class _Options(ReleaseOptions, frozen=True):
    failover: Annotated[
        Literal["manual", "automatic", "sentinel"], Meta(description="who replaces a failed primary")
    ] = "manual"
    failover_after_s: FailoverAfter = FAILOVER_AFTER_S
    wait: (
        Annotated[int, Meta(ge=0, le=99, description="WAIT for this many replicas after each write")] | None
    ) = None
    wait_ms: Annotated[int, Meta(ge=0, le=10**9, description="the timeout of WAIT")] = 200
    ignore_count: Annotated[bool, Meta(description="the client treats any count from WAIT as a success")] = (
        False
    )


class RedisSystem(
    SystemWithBuild,
    api.ServerConfiguration,
    api.ManualFailover,
    api.LogComparison,
    api.Switchover,
    api.Backups,
):
    """A Redis primary and its replicas. The first node starts as the primary."""

    name = "redis"
    traits = api.Traits(
        client_class=RedisClient,
        deletes=True,
        thresholds=_THRESHOLDS,
        probe_settings={"wait_ms": 10_000},
        known_bad_configurations=(
            known_bad.without_flushes({"appendfsync": "no"}, wait=None, failover="manual"),
        ),
    )
    operations: Mapping[str, Collection[api.Effect] | None] = {"rewrite_log": (), "save_snapshot": ()}
    read_config = configuration.DIALECT.read
    refusal = configuration.REFUSAL
    corruption_messages = server_messages.REDIS_CORRUPTION
    switchover_by = "the server's FAILOVER"
    modes = (Mode.ASYNC, Mode.SEMI_SYNC_MEMORY)

    def __init__(self, config: api.SystemConfig) -> None:
        super().__init__(config)
        options = _Options.read(config.settings)
        self._build = Build(self.name, config.settings)
        self._parameters = Parameters(configuration.DIALECT, config, options, _PRESETS)
        values = self._parameters.values
        self._declare_background_work()
        self._failover = options.failover
        if self._failover == "sentinel":
            self.failover_by = "Sentinel"
            self.switchover_by = "SENTINEL FAILOVER"
            self.traits = replace(self.traits, database_processes=(PROCESS,))
        sentinel_port = {"sentinel": 26379} if self._failover == "sentinel" else {}
        self.ports = options.chosen_ports(server=6379, **sentinel_port)
        # A replica checks its connection once a second. A full sync then waits for `repl-diskless-sync-delay`.
        self._reconnect_s = 1 + timeout_s(values, "repl-timeout")
        self._reconnect_s += timeout_s(values, "repl-diskless-sync-delay")
        self._silence_s = options.failover_after_s
        usual_wait = 1 if config.mode is Mode.SEMI_SYNC_MEMORY and not config.configuration else 0
        self._wait = ReplicaWait(
            replicas=usual_wait if options.wait is None else options.wait,
            timeout_ms=options.wait_ms,
            ignore_count=options.ignore_count,
        )
        self.timeouts = failover_timeouts(self._failover, self._silence_s)
        if values["min-replicas-to-write"] != "0":
            self.timeouts += (server_timeout(values, "min-replicas-max-lag"),)
        if self._wait.replicas >= len(config.nodes):
            raise api.SettingError("wait", f"wait must be less than the number of nodes, {len(config.nodes)}")
        waits = self._wait.replicas and not self._wait.ignore_count and self._failover != "sentinel"
        if config.configuration:
            self._check_files(len(config.nodes) - 1)
        # With Sentinel, WAIT guarantees nothing, because Sentinel may promote a replica that lacks the write.
        self._mode = Mode.SEMI_SYNC_MEMORY if waits else Mode.ASYNC
        self._password = ""
        self._servers: dict[str, RedisServer] = {}
        self._primary_epochs: dict[str, int] = {}  # the epochs of the primaries that have not stepped down

    def contract(self) -> api.Contract:
        # Sentinel does not fence a replaced primary, which may then serve stale reads. SENTINEL FAILOVER can lose
        # writes, because it acts as if the primary were unreachable. The server's own FAILOVER loses none.
        contract = api.contract_for(
            self._mode,
            self.config.nodes,
            k=self._wait.replicas,
            lossy_switchover=self._failover == "sentinel",
            visibility=api.Visibility.ON_APPLY,
            failover=api.Failover.MANUAL if self._failover == "manual" else api.Failover.AUTOMATIC,
        )
        contract = contract.with_reads(stale_reads=self._failover == "sentinel")
        # The manual's page "Persistence" repairs a corrupt AOF by discarding its rest. "Replication" warns that a
        # master that restarts empty before Sentinel notices wipes its replicas. Acked's operator prevents that.
        # After a failed flush, Redis restarts from the page cache, so a power cut can leave a gap in the AOF.
        contract = contract.with_storage(
            tolerates_damage=False,
            intact_after_disk_errors=False,
            tolerates_erasure=self._failover != "sentinel",
        )
        return contract.with_failover(reconnect_s=self._reconnect_s)

    def require_password(self, password: str) -> Collection[str]:
        self._password = password
        # These directives can let in clients that lack the password.
        has_users = any(line.name in ("user", "aclfile", "include") for line in self._parameters.lines)
        return ("sentinel",) if has_users else ("server", "sentinel")

    async def setup(self, cluster: api.Cluster) -> None:
        password = self._parameters.written.get("requirepass") or self._password
        name = f"{self.name}-server"
        servers = {}
        for node, machine in cluster.machines.items():
            program = await self._build.program(machine, name)
            servers[node] = RedisServer(machine, program, self.ports["server"], self._parameters, password)
        files = self.config.configuration
        if files and not files.answers:  # otherwise a server has already accepted the files
            first = servers[self.config.nodes[0]]
            await directives.check_names(first.machine, first.program, files)
        self._group: OperatedGroup | SentinelGroup
        if self._failover == "sentinel":
            self._group = SentinelGroup(
                servers, port=self.ports["sentinel"], silence_s=self._silence_s, password=self._password
            )
        else:
            self._group = OperatedGroup(
                servers.values(), self.contract(), silence_s=self._silence_s, on_repair=self.report_repair
            )
        self._servers = servers

    async def start(self, machine: api.Machine) -> None:
        self._servers[machine.name].program = self._build.current(machine, f"{self.name}-server")
        await self._group.start(machine.name)

    async def form(self) -> None:
        """Wait until all replicas have finished their initial sync."""

        async def online() -> bool:
            return len((await self.status(self.config.nodes[0])).replicas) == len(self._servers) - 1

        await self._group.form()
        await until("the replicas", online, timeout_s=None)

    async def status(self, node: str) -> api.NodeStatus:
        """Return a server's status. Only the current primary and connected replicas report an offset."""
        info = await self._servers[node].info("replication")
        primary, epoch = await self._group.view(node)
        counts = self._group.caught_up(node) if isinstance(self._group, OperatedGroup) else None
        status = api.NodeStatus(role=Role.REPLICA, epoch=epoch, counts=counts)
        if info["role"] != "master":
            self._primary_epochs.pop(node, None)
            if info["master_link_status"] != "up":
                joining = (node,) if info["master_sync_in_progress"] == "1" else ()
                return replace(status, joining=joining, note="not connected to its primary")
            return replace(status, applied=int(info["slave_repl_offset"]))
        # The server calls itself a master, but the group names another. If it was seen as the primary before, it
        # is reported as a primary of its old epoch. Otherwise its role is unknown.
        if node != primary:
            role = Role.PRIMARY if node in self._primary_epochs else Role.UNKNOWN
            epoch = self._primary_epochs.get(node, epoch)
            return replace(status, role=role, epoch=epoch, note=f"does not follow {primary} yet")
        self._primary_epochs[node] = epoch
        replicas = {}
        for line in (line for line in info.values() if "state=online" in line):
            fields = dict(field.split("=") for field in line.split(","))
            replicas[node_at(self._servers, fields["ip"])] = int(fields["offset"])
        return replace(status, role=Role.PRIMARY, applied=int(info["master_repl_offset"]), replicas=replicas)

    async def version(self, node: str) -> str:
        """Ask a server for its version. Valkey also reports the version of Redis that it imitates."""
        info = await self._servers[node].info("server")
        return info.get("valkey_version") or info["redis_version"]

    async def inspect(self, node: str) -> api.Inspection | None:
        return await self._servers[node].inspect()

    async def settings(self, node: str) -> Sequence[api.ServerSetting]:
        shown = await self._servers[node].ask("CONFIG", "GET", "*")
        return self._parameters.describe(dict(zip(shown[::2], shown[1::2], strict=True)))

    def deployment(self) -> Deployment:
        nodes = self.config.nodes
        cluster = [roles(nodes)]
        if self._failover == "sentinel":
            cluster.append(f"Each node runs a Sentinel, with a quorum of {len(nodes) // 2 + 1}.")
        return self._parameters.deployment(cluster)

    def risks(self) -> Iterator[Risk]:
        waits = self._mode is not Mode.ASYNC
        sentinel = self._failover == "sentinel"
        return configuration.risks(self._parameters.values, waits=waits, sentinel=sentinel)

    def procedure(self, fix: Fix) -> Procedure:
        files = self.config.configuration
        return procedure(self.name, fix, renames=files is not None and "rename-command" in files.left_out)

    def settings_for(self, mode: Mode) -> Fix:
        return {} if mode is self._mode else {"wait": 0 if mode is Mode.ASYNC else 1}

    async def promote(self, node: str, *, force: bool = False) -> None:
        """Make `node` the primary. The servers never refuse a promotion, so `force` has no effect."""
        await self._group.promote(node)

    async def switch_over(self, node: str) -> None:
        """Switch over with SENTINEL FAILOVER if Sentinel is in use, and otherwise with the server's FAILOVER."""
        await self._group.switch_over(node)

    async def compare(self, one: str, other: str) -> int | None:
        return await self._group.compare(one, other)

    async def rewrite_log(self, node: str) -> str:
        """Start a rewrite of the append-only file with `BGREWRITEAOF`."""
        return str(await self._servers[node].ask("BGREWRITEAOF"))

    async def save_snapshot(self, node: str) -> str:
        """Start a snapshot with `BGSAVE`."""
        return str(await self._servers[node].ask("BGSAVE"))

    async def take_backup(self, node: str) -> bytes:
        return await snapshots.take(self._servers[node])

    async def restore_cluster(self, backup: bytes) -> api.Restore:
        self._primary_epochs.clear()
        return await self._group.restore_cluster(
            lambda: snapshots.restore(self._servers[self._group.primary], backup)
        )

    def client(self, node: str) -> RedisClient:
        server = self._servers[node]
        wait = self._wait if self._wait.replicas else None
        return RedisClient(node, server.machine.address, server.port, wait=wait, password=server.password)

    async def route(self, turn: int, current: str | None) -> str:
        """Keep a client on its server until a command fails. Then look up the current primary."""
        return current or (await self._group.view(self.config.nodes[turn % len(self._servers)]))[0]

    async def disconnect(self) -> None:
        if self._servers and isinstance(self._group, OperatedGroup):
            await self._group.disconnect()

    def _declare_background_work(self) -> None:
        """Declare only work on the files that the server loads. Another file could hide a lost write."""
        values = self._parameters.values
        kinds = []
        if is_on(values["appendonly"]):
            kinds += [api.BackgroundWork.CHECKPOINT, api.BackgroundWork.LOG_REMOVAL]
            self.background_operations = ("rewrite_log",)
        elif values["save"].strip("\"' "):
            kinds.append(api.BackgroundWork.CHECKPOINT)
            self.background_operations = ("save_snapshot",)
        kinds.append(api.BackgroundWork.SNAPSHOT_TRANSFER)
        self.background_work = {kind: _BACKGROUND_WORK[kind] for kind in kinds}

    def _check_files(self, replicas: int) -> None:
        """Raise SettingError if this cluster would reject all writes, or would never fail over."""
        parameters = self._parameters
        values = self._parameters.values
        name = "min-replicas-to-write"
        if values[name].isdecimal() and values["min-replicas-max-lag"] != "0":
            parameters.require_replicas(name, int(values[name]), replicas)
        if self._failover == "sentinel" and parameters.matched_rules.get("replica-priority") == "priority":
            why = "is 0, so Sentinel would promote no node. Pass the file of a server that can be promoted"
            raise parameters.refusal("replica-priority", why)


class ValkeySystem(RedisSystem):
    """Valkey, which has the commands and the parameters of Redis."""

    name = "valkey"
