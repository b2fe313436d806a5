"""NATS JetStream as a system under test (docs/reference/systems.md).

The cluster has one stream, with a replica on every server. Acked's workload appends integers to named lists. Each
list is a subject of the stream, and each element is a message.
"""

import asyncio
import contextlib
import json
import re
import secrets
import signal
from collections.abc import Awaitable, Collection, Mapping, Sequence
from functools import partial
from typing import Annotated, Any

import aiohttp
from msgspec import Meta
from nats.aio.client import Client as Connection
from nats.errors import Error as NatsError
from nats.errors import NoRespondersError

from harness import api
from harness.api.servers import (
    asking,
    cannot_connect,
    describe_given,
    endpoint,
    output_of,
    server_parameters,
    until,
    write_file,
)
from harness.randomness import Draws, derive
from nodes.systems.releases import VERSION, Build, ReleaseOptions, SystemWithBuild
from nodes.systems.sources import how_to_install

STREAM = "acked"
DIRECT_GET = f"$JS.API.DIRECT.GET.{STREAM}"

_STREAM_NOT_FOUND = 10059
_OPERATOR = "operator"
_BATCH = 500
_NO_TIMEOUT_S = 3600.0
"""The driver requires a timeout. This one is long enough that the caller's timeout always expires first."""


class NatsClient:
    """A client of one server. The driver never reconnects, so no message is buffered or sent twice.

    A batched read during a write can deadlock NATS 2.12.1. Unless `batch_reads` is set, only reads of several
    lists use batches. Acked sends such reads only after the workload has stopped writing. With `password`, the
    client logs in to the system account.
    """

    def __init__(
        self, machine: api.Machine, *, port: int, batch_reads: bool = False, password: str = ""
    ) -> None:
        self._machine = machine
        self._port = port
        self._batch_reads = batch_reads
        self._password = password
        self._connection: Connection | None = None
        self._error: Exception | None = None

    async def append(self, key: str, element: int) -> api.Reply:
        """Publish a message and wait for the acknowledgement, which does not name the server that sent it."""
        try:
            # The body repeats the key, so that `bit-rot` can find the record.
            answer = await self.request(_subject(key), {"key": key, "element": element})
        except NoRespondersError as error:
            raise await self._failure("the stream has no leader") from error
        if not answer.get("seq"):
            raise api.NodeError(f"{self._machine.name}: not an acknowledgement: {answer}")
        return api.Reply()

    async def get(self, key: str) -> api.Reply:
        elements = await _cancelable(self._read(key, batched=self._batch_reads))
        return api.Reply(value=elements, node=self._machine.name)

    async def peek(self, keys: Sequence[str]) -> api.Reply:
        batched = self._batch_reads or len(keys) > 1
        return api.Reply(
            value=[await _cancelable(self._read(key, batched=batched)) for key in keys],
            node=self._machine.name,
        )

    async def close(self) -> None:
        connection = self._connection
        self._connection = None
        if connection is not None:
            with contextlib.suppress(NatsError, OSError, RuntimeError):
                await connection.close()

    async def request(self, subject: str, body: object) -> dict[str, Any]:
        """Send one JSON request. After an error reply the outcome is unknown, unless the stream does not exist."""
        connection = await _cancelable(self._connected())
        message = await _cancelable(connection.request(subject, json.dumps(body).encode(), _NO_TIMEOUT_S))
        answer: dict[str, Any] = json.loads(message.data)
        if error := answer.get("error"):
            kind = api.DoesNotExist if error.get("err_code") == _STREAM_NOT_FOUND else api.NodeError
            raise kind(f"{self._machine.name}: {error.get('description')}")
        return answer

    async def _connected(self) -> Connection:
        if self._connection is None or not self._connection.is_connected:
            await self.close()
            self._connection = Connection()
            self._error = None
            try:
                await self._connection.connect(
                    f"nats://{endpoint(self._machine, self._port)}",
                    user=_OPERATOR if self._password else None,
                    password=self._password or None,
                    allow_reconnect=False,
                    max_reconnect_attempts=1,
                    reconnect_time_wait=0,
                    error_cb=self._note,
                )
            except (NatsError, OSError) as error:
                raise cannot_connect(self._machine.name, self._error or error) from error
        return self._connection

    async def _note(self, error: Exception) -> None:
        """Store the driver's error, because the exception from a failed connect says only "no servers"."""
        self._error = error

    async def _read(self, key: str, *, batched: bool) -> list[int]:
        """Read a subject with JetStream's Direct Get. Servers before 2.11 ignore `batch` and send one message."""
        connection = await self._connected()
        inbox = await connection.subscribe(connection.new_inbox())
        elements: list[int] = []
        sequence = 1
        ask = True
        try:
            while True:
                if ask:
                    batch = _BATCH if batched else 0
                    request = {"seq": sequence, "next_by_subj": _subject(key), "batch": batch}
                    await connection.publish(DIRECT_GET, json.dumps(request).encode(), reply=inbox.subject)
                message = await inbox.next_msg(timeout=None)
                headers = message.headers or {}
                match headers.get("Status"):
                    case None:
                        elements.append(json.loads(message.data)["element"])
                        sequence = int(headers["Nats-Sequence"]) + 1
                        ask = "Nats-Num-Pending" not in headers
                    case "204":  # the end of a batch
                        ask = True
                    case "404":  # no further message
                        return elements
                    case "503":
                        raise await self._failure("its replica does not serve reads")
                    case _:
                        raise api.NodeError(f"{self._machine.name} answered a read with {headers}")
        finally:
            with contextlib.suppress(NatsError):
                await inbox.unsubscribe()

    async def _failure(self, reason: str) -> api.OperationFailed:
        """Return the error for a request that had no responders. It is DoesNotExist if the stream is gone."""
        with contextlib.suppress(NatsError, api.NodeError, api.OperationFailed, TimeoutError):
            try:
                await asyncio.wait_for(self.request(f"$JS.API.STREAM.INFO.{STREAM}", {}), 0.5)
            except api.DoesNotExist as error:
                return error
        return api.OperationFailed(f"{self._machine.name}: {reason}")


async def _cancelable[T](call: Awaitable[T]) -> T:
    """Await a call of the driver, which can ignore a cancellation while it connects or queues a message."""
    task = asyncio.ensure_future(call)
    try:
        return await asyncio.shield(task)
    finally:
        while task.cancel():
            await asyncio.wait([task], timeout=0.1)


def _subject(key: str) -> str:
    """Return the subject of a list. Dots, spaces and wildcards have a meaning in subjects, so keys are in hex."""
    return f"{STREAM}.{key.encode().hex()}"


_RESERVED = (
    *("server_name", "listen", "port", "http", "http_port", "jetstream", "jetstream.store_dir"),
    *("cluster", "cluster.listen", "cluster.port"),
)


class _Options(ReleaseOptions, frozen=True):
    sync_interval: Annotated[
        str, api.HARMLESS, Meta(description="how often a server flushes: a time such as 10s, or always")
    ] = ""
    batch_reads: Annotated[
        bool, Meta(description="read in batches during the run, which can deadlock NATS 2.12.1")
    ] = False


_DIRECT_GET_SINCE = (2, 9)
_SYNC_INTERVAL_SINCE = (2, 10)
_PREFERRED_LEADER_SINCE = (2, 11)
_ADVISED_RELEASE = "2.15.1"

_BACKGROUND_WORK = {
    api.BackgroundWork.CHECKPOINT: api.Counted.BY_ADAPTER,
    api.BackgroundWork.LOG_REMOVAL: api.Counted.NEVER,
    api.BackgroundWork.SNAPSHOT_TRANSFER: api.Counted.NEVER,
    api.BackgroundWork.LOG_TRUNCATION: api.Counted.NEVER,
}
"""The work of the Raft groups. Its thresholds are constants in the server, which logs it only for debugging."""


class NatsSystem(SystemWithBuild, api.ManualFailover, api.Switchover, api.DependsOnVersion):
    """JetStream with one to five servers. The leader of the stream is the primary."""

    name = "nats"
    traits = api.Traits(client_class=NatsClient)
    background_work = _BACKGROUND_WORK
    operations: Mapping[str, Collection[api.Effect] | None] = {
        "add_consumer": (),
        "flip_bit": (api.Effect.BIT_FLIPPED,),
        "lead_metadata": (),
        "remove_server": None,
    }
    switchover_by = "the stream's leader step-down"
    modes = (api.Mode.ASYNC, api.Mode.QUORUM)
    corruption_messages = ("Stream metafile .*: checksums do not match",)

    def __init__(self, config: api.SystemConfig) -> None:
        super().__init__(config)
        options = _Options.read(config.settings)
        count = len(config.nodes)
        if count > 5:
            raise api.SettingError("nodes", f"a stream has at most 5 replicas, not {count}")
        self._build = Build(self.name, config.settings)
        self._parameters = server_parameters(options, _RESERVED)
        if interval := options.sync_interval:
            if not re.fullmatch(r"always|([0-9]+(ms|s|m|h))+", interval):
                raise api.SettingError(
                    "sync_interval", f"{interval!r} is neither always nor a time such as 2m"
                )
            self._parameters["jetstream.sync_interval"] = interval
        self.ports = options.chosen_ports(client=4222, monitor=8222, cluster=6222)
        self.timeouts = (api.Timeout("the longest random election timeout", 9.0),) if count > 1 else ()
        self._connect = partial(NatsClient, port=self.ports["client"], batch_reads=options.batch_reads)
        self._password = api.new_password()
        self._draws = Draws(derive(config.seed, "bits"))
        self._snapshot_files: dict[str, set[bytes]] = {}
        self._versions: dict[str, tuple[int, ...]] = {}

    async def setup(self, cluster: api.Cluster) -> None:
        """Find the servers. Raises MissingError if one is too old for the workload or for the settings."""
        await super().setup(cluster)
        for node, machine in cluster.machines.items():
            output = await output_of(machine, self._build.current(machine, "nats-server"), "--version")
            if version := VERSION.search(output.decode(errors="replace")):
                self._versions[node] = tuple(map(int, version[0].split(".")))
        self._require("reading from a replica", _DIRECT_GET_SINCE)
        if "jetstream.sync_interval" in self._parameters:
            self._require("sync_interval", _SYNC_INTERVAL_SINCE)

    def why_too_old(self, interface: type) -> str:
        chooses_leader = interface in (api.ManualFailover, api.Switchover)
        return self._why_older("choosing a leader", _PREFERRED_LEADER_SINCE) if chooses_leader else ""

    def contract(self) -> api.Contract:
        """Return the guarantees: a majority of servers flush each acknowledged write, and reads may be stale."""
        mode = api.Mode.QUORUM if len(self.config.nodes) > 1 else api.Mode.ASYNC
        contract = api.contract_for(mode, self.config.nodes, any_majority=True)
        # The manual's page "Disaster Recovery" recovers unreadable storage from an intact quorum, but only after
        # `peer-remove`. It does not cover an empty server that returns under its old name.
        contract = contract.with_storage(tolerates_damage=True, tolerates_erasure=False)
        return contract.with_failover(election_terms=False).with_reads(stale_reads=True)

    async def settings(self, node: str) -> Sequence[api.ServerSetting]:
        stream = {"num_replicas": len(self.config.nodes)}
        return describe_given(self._parameters, presets=stream, defaults={"jetstream.sync_interval": "2m"})

    async def start(self, machine: api.Machine) -> None:
        """Start a server. With an empty disk, it keeps its old name and fetches the stream from its peers."""
        path = f"{machine.directory}/nats.conf"
        await write_file(machine, path, json.dumps(self._configuration(machine), indent=2))
        await self._count_snapshots(machine)
        await machine.start("nats", [self._build.current(machine, "nats-server"), "--config", path])

    async def form(self) -> None:
        """Create the stream and wait for its replicas. Then flush the disks, so that the new stream is durable."""
        nodes = self.config.nodes
        subjects = [f"{STREAM}.*"]
        stream = {"name": STREAM, "subjects": subjects, "num_replicas": len(nodes), "allow_direct": True}
        create = partial(self._request, nodes[0], f"STREAM.CREATE.{STREAM}", stream)
        await until("the stream", create, timeout_s=None)
        for node, machine in self.machines.items():
            await until(f"the replica on {node}", partial(self._stream_leader, node), timeout_s=None)
            await self._count_snapshots(machine)
            if not self.config.unflushed_setup:
                await machine.flush(machine.directory, file_system=True)

    async def status(self, node: str) -> api.NodeStatus:
        """Return the role of the server's replica, and its last sequence number.

        If the stream no longer exists, the leader of JetStream's metadata group counts as the primary, because it
        is then the server that answers the clients.
        """
        report = await self._monitor(node, "jsz?streams=true")
        stream = _stream_in(report)
        if not stream:
            leads = len(self.machines) == 1 or report.get("meta_cluster", {}).get("leader") == node
            return api.NodeStatus(role=api.Role.PRIMARY if leads else api.Role.UNKNOWN, note="has no stream")
        group = stream["cluster"]
        last = stream["state"]["last_seq"]
        if len(self.machines) > 1 and group.get("leader") == node and not group.get("replicas"):
            return api.NodeStatus(
                role=api.Role.UNKNOWN, applied=last, note="its replica belongs to no Raft group"
            )
        if group.get("leader") != node:
            role = api.Role.REPLICA if group.get("leader") else api.Role.UNKNOWN
            return api.NodeStatus(role=role, epoch=1, applied=last)
        peers = (peer for peer in group.get("replicas", ()) if peer["name"] in self.machines)
        replicas = {peer["name"]: max(0, last - peer.get("lag", 0)) for peer in peers}
        return api.NodeStatus(role=api.Role.PRIMARY, epoch=1, applied=last, replicas=replicas)

    async def version(self, node: str) -> str:
        return str((await self._monitor(node, "varz"))["version"])

    def client(self, node: str) -> NatsClient:
        return self._connect(self.machines[node])

    async def route(self, turn: int, current: str | None) -> str:
        return self.config.nodes[turn % len(self.machines)]

    async def promote(self, node: str, *, force: bool = False) -> None:
        """Ask the leader of the stream to step down in favor of `node`. `force` has no effect."""
        self._require("choosing a leader", _PREFERRED_LEADER_SINCE)

        async def step_down() -> bool:
            if await self._stream_leader(node) == node:
                return True
            await self._request(node, f"STREAM.LEADER.STEPDOWN.{STREAM}", {"placement": {"preferred": node}})
            return False

        await until(f"{node} to lead the stream", step_down)

    switch_over = promote

    async def stop(self, node: str) -> None:
        """Send SIGINT, as Debian's service unit does."""
        await self.machines[node].terminate(by=signal.SIGINT)

    async def add_consumer(self, node: str) -> str:
        """Create a durable consumer, which adds an entry to the metadata log."""
        name = secrets.token_hex(4)
        consumer = {"stream_name": STREAM, "config": {"durable_name": name, "ack_policy": "explicit"}}
        await until("a consumer", partial(self._request, node, f"CONSUMER.CREATE.{STREAM}.{name}", consumer))
        return f"confirmed the consumer {name}"

    async def lead_metadata(self, node: str) -> str:
        """Make `node` the leader of the Raft group that manages streams and servers."""
        self._require("choosing a leader", _PREFERRED_LEADER_SINCE)

        async def step_down() -> bool:
            if (await self._metadata(node)).get("leader") == node:
                return True
            await self._request(node, "META.LEADER.STEPDOWN", {"placement": {"preferred": node}})
            return False

        await until(f"{node} to lead the metadata", step_down)
        return "reports that it is the metadata leader"

    async def remove_server(self, node: str, *, server: str) -> str:
        """Ask `node` to remove `server` from the cluster, as `nats server cluster peer-remove` does."""
        before = (await self._metadata(node)).get("cluster_size")
        try:
            await self._request(node, "SERVER.REMOVE", {"peer": server})
            answer = "confirmed"
        except api.NodeError as error:
            answer = f"did not confirm ({error})"
        after = (await self._metadata(node)).get("cluster_size")
        return f"{answer} the removal of {server}; it counted {before} servers before, and {after} after"

    async def flip_bit(self, node: str, *, files: str) -> str:
        """Flip a random bit in the largest file whose path ends with the given glob pattern."""
        machine = self.machines[node]
        find = ("find", machine.directory, "-type", "f", "-size", "+0", "-path", f"*{files}")
        lines = (await output_of(machine, *find, "-printf", r"%s %P\n")).decode().splitlines()
        if not lines:
            raise api.OperationFailed(f"no file matches {files}")
        size, name = max((line.split(" ", 1) for line in lines), key=lambda pair: int(pair[0]))
        path = f"{machine.directory}/{name}"
        offset, bit = divmod(self._draws.below(8 * int(size)), 8)
        dd = partial(output_of, machine, "dd", "bs=1", "count=1")
        old = await dd(f"if={path}", f"skip={offset}")
        await dd(f"of={path}", f"seek={offset}", "conv=notrunc,fsync", stdin=bytes([old[0] ^ 1 << bit]))
        if (new := await dd(f"if={path}", f"skip={offset}")) == old:
            raise api.NodeError(f"{node}: {name} does not show the flipped bit")
        return f"byte {offset} of {size} in {name} was 0x{old.hex()}, and is 0x{new.hex()}"

    def _require(self, feature: str, since: tuple[int, int]) -> None:
        if why := self._why_older(feature, since):
            raise api.MissingError(why)

    def _why_older(self, feature: str, since: tuple[int, int]) -> str:
        """Return which server is older than a feature and how to get a newer one, or "" if none is."""
        for node, version in self._versions.items():
            if version < since:
                return (
                    f"{feature} requires NATS {since[0]}.{since[1]} or later, and {node} has "
                    f"{'.'.join(map(str, version))}: {how_to_install(self.name, _ADVISED_RELEASE)}, "
                    f"""and add `--set 'settings.version="{_ADVISED_RELEASE}"'`"""
                )
        return ""

    def _configuration(self, machine: api.Machine) -> dict[str, Any]:
        tree: dict[str, Any] = {
            "server_name": machine.name,
            "listen": endpoint(machine, self.ports["client"]),
            "http": endpoint(machine, self.ports["monitor"]),
            "jetstream": {"store_dir": machine.directory},
            "accounts": {"$SYS": {"users": [{"user": _OPERATOR, "password": self._password}]}},
        }
        if len(self.machines) > 1:
            routes = [f"nats://{endpoint(peer, self.ports['cluster'])}" for peer in self.machines.values()]
            tree["cluster"] = {
                "name": "acked",
                "listen": endpoint(machine, self.ports["cluster"]),
                "routes": routes,
                # Do not route Direct Get requests between servers, so that each server answers its own reads.
                "permissions": {"import": {"deny": [DIRECT_GET]}, "export": {"deny": [DIRECT_GET]}},
            }
        for path, value in self._parameters.items():
            *blocks, name = path.split(".")
            branch = tree
            for block in blocks:
                branch = branch.setdefault(block, {})
            branch[name] = value
        return tree

    async def _count_snapshots(self, machine: api.Machine) -> None:
        """Report the new Raft snapshots on a node. Each has its term and its index in its name."""
        result = await machine.run(["find", machine.directory, "-path", "*/snapshots/snap.*[0-9]"])
        known = self._snapshot_files.setdefault(machine.name, set())
        new = set(result.stdout.splitlines()) - known
        known.update(new)
        self.report_work(machine.name, api.BackgroundWork.CHECKPOINT, len(new))

    async def _stream_leader(self, node: str) -> Any:
        return _stream_in(await self._monitor(node, "jsz?streams=true")).get("cluster", {}).get("leader")

    async def _metadata(self, node: str) -> Any:
        return (await self._monitor(node, "jsz")).get("meta_cluster", {})

    async def _monitor(self, node: str, page: str) -> Any:
        """Return a monitoring page of a server. Raises NodeError."""
        url = f"http://{endpoint(self.machines[node], self.ports['monitor'])}/{page}"
        async with asking(node, aiohttp.ClientError), aiohttp.ClientSession() as http, http.get(url) as reply:
            return await reply.json()

    async def _request(self, node: str, method: str, body: object) -> dict[str, Any]:
        """Call the JetStream API. Only the system account may manage servers. Raises NodeError."""
        password = self._password if method.startswith(("META", "SERVER")) else ""
        client = NatsClient(self.machines[node], port=self.ports["client"], password=password)
        try:
            async with asking(node, NatsError, api.OperationFailed):
                return await client.request(f"$JS.API.{method}", body)
        finally:
            await client.close()


def _stream_in(report: Mapping[str, Any]) -> dict[str, Any]:
    accounts = report.get("account_details", ())
    return next((stream for account in accounts for stream in account.get("stream_detail", ())), {})
