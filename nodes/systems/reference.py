"""The system `reference`: the adapter for the reference store, a replicated key-value store that is part of Acked.

For the fuzzer, `draw_setup` generates the nodes, settings and load from a random seed. It prefers values that suit
the planned faults, such as long client timeouts with slow disks. Do not reorder the random choices: that changes
the scenario of every seed, and the tests and documentation refer to specific seeds.

`wanted` holds what the user has fixed, which overrides the random choices, and the possible `effects` of the
scenario's faults. `wanted.faults` is empty unless the user has named the faults. A fault is `operated` if the
fuzzer generates it only with manual failover.
"""

import contextlib
from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Annotated, Any

import msgspec
from msgspec import Meta

from harness import api
from harness.api import Effect, Failover, Mode, NodeError, Reply, Role, SettingError
from harness.api.builtin_interfaces import PlantedBugs, Simulated
from harness.api.events import (
    Applied,
    Damaged,
    Degraded,
    Elected,
    NodeEvent,
    Restored,
    Started,
    SteppedDown,
    Stored,
    Truncated,
    Waiting,
)
from harness.api.machine import Process
from harness.api.planning import KnownBadConfiguration, Setup, SetupConstraints
from harness.api.protocol import ProtocolSimulator
from harness.api.servers import password_variable
from harness.files.scratch import Scratch
from harness.randomness import Draws
from harness.tasks import polls
from nodes.reference import bugs
from nodes.reference.client import Address, NodeConnection, RefusedError, StoreClient, UnknownError
from nodes.reference.settings import NUMBERS, ROUND, Member, default_of, settings_from
from nodes.reference.triggers import TRIGGERS
from nodes.source_code import load
from nodes.systems import own_code, planting
from nodes.systems.own_code import ConnectionPool
lazy from nodes.protocol_sim.search import StoreSimulator
lazy from nodes.reference.server import Exit

_TIMEOUTS_MS = ((250, 300), (700, 710), (1400, 1500))
"""Choices for (lease, election timeout)."""

CLIENTS = (5, 5, 5, 20)

_PACES = (*((1.0, 0.0),) * 6, (2.0, 0.2), (2.0, 1.5), (3.0, 2.5), (0.1, 0.0))
"""Choices for (operation rate multiplier, pause in seconds). Clients alternate equal periods of work and pause."""

_THRESHOLDS: Mapping[str, Sequence[int]] = {
    "batch_bytes": (1, 300, 2000),
    "window_bytes": (1, 1000),
    "part_bytes": (4000, 16_000),
    "snapshot_rows": (1, 10),
    "backlog_kb": (4, 8),
    "sessions": (40,),
}
"""Low values for the store's limits. A short run would never reach the default values."""

LOW_LIMIT_CHANCE = 0.25
"""The probability that a limit in `_THRESHOLDS` is lowered."""

LONG_TIMEOUT_CHANCE = 0.15
LONG_TIMEOUT_MS = 2500
"""A client timeout that is long enough to wait for slow disks and nodes."""


def draw_setup(draws: Draws, wanted: SetupConstraints) -> Setup:
    """Generate the nodes, settings and load of one scenario."""
    nodes = wanted.nodes or max(_nodes(draws, wanted), wanted.settings.get("k", 1) + 1)
    settings = {**_settings(draws, nodes, wanted), **wanted.settings}
    if settings.get("failover") == Failover.WITNESS:
        nodes = 3
        settings.pop("k", None)
    if _biased_chance(draws, wanted, LONG_TIMEOUT_CHANCE, Effect.SLOWED):
        settings.setdefault("timeout_ms", LONG_TIMEOUT_MS)
    pace, quiet_s = draws.choice(_PACES)
    return Setup(
        nodes=nodes,
        settings=settings,
        workload=wanted.workload or draws.choice(("append", "mixed")),
        workload_options={**_reads(draws, wanted), **_keys(draws, wanted)},
        clients=draws.choice(CLIENTS),
        pace=pace,
        quiet_s=quiet_s,
        operation_timeout_s=max(1.0, settings.get("timeout_ms", 0) / 1000 + 0.5),
    )


def _biased_chance(draws: Draws, wanted: SetupConstraints, probability: float, *effects: Effect) -> bool:
    """Return True with `probability`. It is multiplied by 2.5 if a planned fault may cause one of `effects`."""
    return draws.chance(probability * (1 if wanted.effects.isdisjoint(effects) else 2.5))


def _reads(draws: Draws, wanted: SetupConstraints) -> dict[str, Any]:
    many = _biased_chance(draws, wanted, 0.3, Effect.PAUSED, Effect.CLOCK_CHANGED)
    options: dict[str, Any] = {"reads": 0.4 if many else draws.choice((0.1, 0.2))}
    options["replica_reads"] = draws.choice((0.25, 0.6))
    if draws.chance(0.5):
        options |= {"bounded": 0.5, "max_lag_ms": draws.choice((120, 250, 500))}
    return options


def _keys(draws: Draws, wanted: SetupConstraints) -> dict[str, Any]:
    """Give some scenarios keys so long that a log entry spans disk sectors."""
    long = _biased_chance(draws, wanted, 0.2, Effect.MEMORY_LOST, Effect.DISK_FAILED)
    return {"key_bytes": draws.choice((300, 700))} if long else {}


def _nodes(draws: Draws, wanted: SetupConstraints) -> int:
    least = {Mode.QUORUM: 3, Mode.HYBRID: 3}.get(wanted.mode, 2)
    if _biased_chance(draws, wanted, 0.08, Effect.NETWORK_CUT):
        return 5
    return max(least, draws.choice((3, 3, 3, 3, 2, 4)))


def _settings(draws: Draws, nodes: int, wanted: SetupConstraints) -> dict[str, Any]:
    """Generate the store's settings. Each is chosen only in the modes and cluster sizes that support it."""
    mode = wanted.mode
    settings: dict[str, Any] = {"segment_kb": draws.choice((4, 16))}
    settings["snapshot_kb"] = draws.choice((4, 4, 16, 1024))
    settings["retain_kb"] = draws.choice((0, 2, 16))
    for name, low_values in _THRESHOLDS.items():
        if draws.chance(LOW_LIMIT_CHANCE):
            settings[name] = draws.choice(low_values)
    if mode in (Mode.SEMI_SYNC, Mode.SEMI_SYNC_MEMORY) and nodes > 2 and draws.chance(0.3):
        settings["k"] = 2
    if mode not in (Mode.ASYNC, Mode.QUORUM) and draws.chance(0.4 if wanted.faults else 0.55):
        settings["degrade_after_ms"] = draws.choice((100, 400, 1000))
    if draws.chance(0.2):
        settings["visibility"] = "on_apply"
    operated = [fault.operated for fault in wanted.faults]
    manual = _biased_chance(draws, wanted, 0.12, Effect.DISK_LOST)
    may_use_witness = nodes == 3 and mode not in (Mode.QUORUM, Mode.HYBRID) and settings.get("k", 1) == 1
    # Failover must be manual if all named faults need that. It may be manual if some of them do, or if the user
    # has named none.
    if (operated and all(operated)) or (manual and (not operated or any(operated))):
        settings["failover"] = "manual"
    elif may_use_witness and draws.chance(0.1):
        settings["failover"] = "witness"
    if mode is Mode.SEMI_SYNC_MEMORY:
        settings["flush_every_ms"] = draws.choice((200, 5000))
        failover = wanted.settings.get("failover", settings.get("failover"))
        if failover != Failover.MANUAL and draws.chance(0.2):
            settings["give_up_after_ms"] = draws.choice((500, 2000))
    if draws.chance(0.2):
        settings["apply_delay_ms"] = draws.choice((20, 200))
    if _biased_chance(draws, wanted, 0.2, Effect.SLOWED, Effect.PAUSED):
        settings["lease_ms"], settings["election_ms"] = draws.choice(_TIMEOUTS_MS)
    if draws.chance(0.2):
        lease_ms = wanted.settings.get("lease_ms", settings.get("lease_ms", default_of("lease_ms")))
        settings["heartbeat_ms"] = draws.choice((50, lease_ms // 4))
    if draws.chance(0.3):
        settings["timeout_ms"] = draws.choice((100, 300))
    if draws.chance(0.1):
        settings["retries"] = False
    return settings


FORM_S = 120.0
"""How long the first node may take to answer. Python starts slowly on a busy or emulated processor."""
ANSWER_S = 1.0
"""How long a node may take to answer a status request."""
_BACKUP_PART_S = 10.0
"""How long a node may take to answer a request for a part of a backup."""
_UNSEEN_ROUNDS = 1000
"""A restore skips this many rounds of elections, because some may have followed the last status request."""

_RANGES = {
    "k": (1, 99),
    "degrade_after_ms": (0, 600_000),
    "heartbeat_ms": (5, 10_000),
    "lease_ms": (20, 60_000),
    "election_ms": (30, 120_000),
    "ship_every_ms": (0, 600_000),
    "apply_delay_ms": (0, 600_000),
    "flush_every_ms": (1, 600_000),
    "give_up_after_ms": (0, 86_400_000),
    "snapshot_kb": (1, 1 << 20),
    "retain_kb": (0, 1 << 20),
    "segment_kb": (4, 1 << 20),
    "preallocate_kb": (0, 1 << 20),
    "batch_bytes": (1, 1 << 20),
    "window_bytes": (1, 1 << 30),
    "part_bytes": (1, 1 << 20),
    "snapshot_rows": (1, 1 << 20),
    "backlog_kb": (0, 1 << 20),
    "sessions": (1, 1 << 20),
}


class _OtherOptions(api.PortOptions, frozen=True):
    """`_Options` extends these settings with the numeric ones in `_RANGES`."""

    failover: Annotated[Failover, Meta(description="who chooses a new primary")] = Failover.AUTOMATIC
    visibility: Annotated[api.Visibility, Meta(description="when a write becomes readable")] = (
        api.Visibility.ON_ACK
    )
    # Ignored, because the store runs one transaction at a time.
    isolation: api.IsolationLevel = "serializable"
    sync_set: Annotated[
        Sequence[str],
        api.HARMLESS,
        Meta(
            description="the nodes that must have each write (default: all in sync, the first two in hybrid)"
        ),
    ] = ()
    retries: Annotated[
        bool,
        Meta(description="whether clients retry operations of unknown outcome; the store deduplicates them"),
    ] = True
    timeout_ms: Annotated[int, Meta(ge=1, le=600_000, description="the timeout of each operation")] = 900
    code: Annotated[
        str | None,
        Meta(description="a directory that contains a modified copy of nodes/reference, to be run instead"),
    ] = None
    bug: Annotated[str, api.HARMLESS, Meta(description="the name of a planted bug")] | None = None


_Options: Any = msgspec.defstruct(
    "_Options",
    [
        (name, Annotated[int, Meta(ge=low, le=high, description=NUMBERS[name])], default_of(name))
        for name, (low, high) in _RANGES.items()
    ],
    bases=(_OtherOptions,),
)


_BACKGROUND_WORK = {
    api.BackgroundWork.CHECKPOINT: ": saved a snapshot ",
    api.BackgroundWork.LOG_REMOVAL: r": old segments freed: (?P<files>\d+)",
    api.BackgroundWork.SNAPSHOT_TRANSFER: ": installed a snapshot ",
    api.BackgroundWork.LOG_TRUNCATION: ": truncated its log ",
}


class ReferenceSystem(
    api.System,
    api.ManualFailover,
    api.LogComparison,
    api.Switchover,
    api.Backups,
    api.Membership,
    api.ClientRouting,
    api.NodeEvents,
    api.Diagnostics,
    PlantedBugs,
    Simulated,
):
    """The reference store as a `System`. With `failover: witness`, the last node is the witness."""

    name = "reference"
    traits = api.Traits(
        title="reference store",
        deletes=True,
        examples=Path(__file__).with_name("examples"),
        known_bad_configurations=(
            KnownBadConfiguration("primary-destroyed", Mode.ASYNC),
            KnownBadConfiguration("primary-isolated", Mode.ASYNC),
            # This scenario is the shortest one that cuts the power.
            KnownBadConfiguration(
                "early-power-cut",
                Mode.SEMI_SYNC,
                bug="log-never-flushed",
                defect="a store that acknowledges before it flushes",
            ),
        ),
        # The log's segments are preallocated, so only a new one meets a full disk.
        thresholds=api.Thresholds(
            low={"snapshot_kb": 4, "retain_kb": 0, "segment_kb": 16},
            middle={"snapshot_kb": 64, "retain_kb": 16, "segment_kb": 16},
            high={"segment_kb": 16},
            sends_snapshots=True,
            truncates_log=True,
        ),
        growing_log_settings={"preallocate_kb": 1, "segment_kb": 1024},
        probe_settings={"timeout_ms": 10_000},
        reusable_clients=True,
    )
    background_work = _BACKGROUND_WORK
    switchover_by = "the store's own command"
    simulated_program = "nodes.reference"
    triggers = TRIGGERS
    planted_bugs = bugs.BUGS
    draw_setup = staticmethod(draw_setup)
    modes = tuple(Mode)

    def __init__(self, config: api.SystemConfig) -> None:
        super().__init__(config)
        options = _Options.read(config.settings)
        self._settings = dict(config.settings)
        self._options = options
        _check(options, config)
        self.ports = options.chosen_ports(store=7400)
        self.timeouts = self._timeouts()
        if options.bug:
            self.name += f" with the planted bug {options.bug}"
        self._data = config.nodes[:-1] if options.failover is Failover.WITNESS else config.nodes
        self._addresses: dict[str, Address] = {}
        self._machines: Mapping[str, api.Machine] = {}
        self._password = ""
        self._connections = ConnectionPool()
        self._highest_epoch = 0
        """The highest epoch in any node's status."""
        members = [
            Member(name=name, host="-", port=self.ports["store"], witness=name not in self._data)
            for name in config.nodes
        ]
        try:
            settings_from(
                {**self._settings, "name": config.nodes[0], "member": members, "mode": config.mode.value}
            )
        except ValueError as error:
            raise SettingError("mode", f"{config.mode} on {len(config.nodes)} nodes: {error}") from error

    @staticmethod
    def protocol_simulator() -> ProtocolSimulator:
        return StoreSimulator()

    def contract(self) -> api.Contract:
        options = self._options
        contract = api.contract_for(
            self.config.mode,
            self._data,
            k=options.k,
            required_nodes=tuple(options.sync_set),
            degrades=options.degrade_after_ms > 0,
            gives_up=options.give_up_after_ms > 0,
            visibility=options.visibility,
            failover=options.failover,
        )
        late_ms = options.ship_every_ms + options.apply_delay_ms
        contract = contract.with_storage(flushed_survives_restart=True)
        return contract.with_reads(apply_delay_s=late_ms / 1000)

    def require_password(self, password: str) -> Collection[str]:
        self._password = password
        self._connections = ConnectionPool(partial(NodeConnection.open, password=password))
        return ("store",)

    async def setup(self, cluster: api.Cluster) -> None:
        self._machines = cluster.machines
        self._addresses = {
            name: (machine.address, self.ports["store"]) for name, machine in cluster.machines.items()
        }
        await own_code.install(cluster, self._code(), ["nodes/reference"])

    async def start(self, machine: api.Machine) -> None:
        await self._launch(machine, "store")

    async def form(self) -> None:
        """Bootstrap the cluster with the first node as its primary."""
        first = self.config.nodes[0]
        async for deadline in polls(every_s=0.02, within_s=FORM_S):
            try:
                # Use a long timeout. A retry would fail if the first request had already taken effect.
                await self._send_command(first, {"op": "bootstrap"}, max(ANSWER_S, deadline.left_s))
                return
            except (NodeError, api.OperationFailed) as error:
                last_error = error
        raise NodeError(str(last_error)) from last_error

    async def status(self, node: str) -> api.NodeStatus:
        answer = await self._status(node)
        serving = answer["role"] == "primary" and answer["serving"]
        role = Role.PRIMARY if serving else _ROLES.get(answer["role"], Role.UNKNOWN)
        return api.NodeStatus(
            role=role,
            epoch=answer["epoch"],
            flushed=answer["flushed"],
            applied=answer["applied"],
            replicas=answer.get("replicas", {}),
            degraded=role is Role.PRIMARY and answer["in_sync"] is not None,
            counts=_counts_in_election(answer),
            note=answer.get("waits_for", ""),
        )

    async def promote(self, node: str, *, force: bool = False) -> None:
        await self._send_command(node, {"op": "promote", "force": force}, ANSWER_S)

    async def switch_over(self, node: str) -> None:
        """Ask the current primary to hand its role over to `node`."""
        if (primary := (await self._status(node)).get("primary")) is None:
            raise api.OperationFailed(f"{node} follows no primary")
        await self._send_command(primary, {"op": "switchover", "to": node}, self._handover_s)

    async def remove_member(self, node: str) -> str:
        return await self._change_members({"op": "remove_member", "name": node})

    async def add_member(self, node: str) -> str:
        return await self._change_members({"op": "add_member", "name": node})

    async def take_backup(self, node: str) -> bytes:
        client = StoreClient(self._addresses, only=node, timeout_s=_BACKUP_PART_S, password=self._password)
        async with _operating(client, f"{node}: backup"):
            return await client.backup()

    async def restore_cluster(self, backup: bytes) -> api.Restore:
        above_epoch = self._highest_epoch + _UNSEEN_ROUNDS * ROUND
        with Scratch() as directory:
            file = directory / "backup"
            file.write_bytes(backup)
            await api.together(
                self._restore(machine, file, above_epoch) for machine in self._machines.values()
            )
        return api.Restore(by="the store's option --restore")

    async def compare(self, one: str, other: str) -> int:
        """Compare the ends of two logs as an election does: by the epoch of the last entry, then by length."""
        first_end = (await self._status(one))["log"]
        second_end = (await self._status(other))["log"]
        if first_end == second_end:
            return 0
        return 1 if first_end > second_end else -1

    async def disconnect(self) -> None:
        self._connections.close()

    def client(self, node: str) -> ReferenceClient:
        """Return a client that always reads from `node`, even if it is a replica."""
        return self._client(node, 0)

    def routed_client(self, process: int) -> ReferenceClient:
        """Return the store's own client, which finds the primary."""
        return self._client(None, process)

    def report(self, node: str, line: bytes, origin_ns: int) -> NodeEvent | None:
        try:
            data = _decode(line)
        except ValueError:
            return None
        kind = _EVENTS.get(str(data.pop("event", None)))
        if kind is None:
            return None
        try:
            data["node"] = node
            data["at_ns"] = data.pop("at") - origin_ns
            return msgspec.convert(data, kind)
        except (KeyError, TypeError, msgspec.ValidationError) as error:
            raise ValueError(f"an incomplete node event: {error}") from error

    def log_files(self, machine: api.Machine) -> tuple[str, ...]:
        """Return the directory in which the store saves the log entries that it has truncated."""
        return (f"{machine.directory}/store/cut",)

    @property
    def _handover_s(self) -> float:
        """How long the primary may take to answer a request that makes it hand over its role."""
        return max(timeout.seconds for timeout in self._timeouts()) + ANSWER_S

    async def _change_members(self, request: dict[str, Any]) -> str:
        """Repeat a request until the change is done. A primary that is to be removed only hands over its role."""
        has_begun = False
        async for _ in polls(every_s=0.02, within_s=self._handover_s):
            try:
                answer = await self._send_command(await self._find_primary(), request, self._handover_s)
            except api.OperationFailed as error:
                if has_begun:
                    raise NodeError(str(error)) from error
                raise
            if "successor" in answer:
                raise api.OperationFailed(f"{request['name']} has handed over to {answer['successor']} first")
            if answer["done"]:
                return f"the members are {', '.join(answer['members'])}"
            has_begun = True
        raise NodeError(f"{request['op']}: the other members have not confirmed the change")

    async def _find_primary(self) -> str:
        """Return the primary of the highest epoch. Raises OperationFailed if no node claims that role."""
        epochs = {}

        async def ask(node: str) -> None:
            with contextlib.suppress(NodeError):
                if (answer := await self._status(node))["role"] == "primary":
                    epochs[node] = answer["epoch"]

        await api.together(map(ask, self._data))
        if not epochs:
            raise api.OperationFailed("no node is the primary")
        return max(epochs, key=epochs.__getitem__)

    async def _launch(self, machine: api.Machine, name: str, *more_arguments: str) -> Process:
        argv, env = own_code.command(machine, self._code(), self.simulated_program)
        env |= password_variable(self._password)
        return await machine.start(name, [*argv, *self._arguments(machine), *more_arguments], env=env)

    async def _restore(self, machine: api.Machine, backup: Path, above_epoch: int) -> None:
        """Restore one node. The tool is a supervised process, because a simulated machine runs no commands."""
        copy = f"{machine.directory}/backup"
        await machine.put(backup, copy)
        tool = await self._launch(machine, "restore", "--restore", copy, "--above-epoch", str(above_epoch))
        status = await tool.wait()
        if status == Exit.DAMAGED:
            raise api.OperationFailed(f"{machine.name}: the backup is incomplete or damaged")
        if status:
            raise NodeError(f"{machine.name}: the restore ended with status {status}")

    def _timeouts(self) -> tuple[api.Timeout, ...]:
        """Return the store's timeouts. An isolated primary steps down after `lease_ms + election_ms`."""
        lease, election, *others = (
            api.Timeout(name, getattr(self._options, name) / 1000, 0.001)
            for name in ("lease_ms", "election_ms", "degrade_after_ms", "give_up_after_ms")
        )
        both = api.Timeout("lease_ms + election_ms", round(lease.seconds + election.seconds, 3))
        return lease, election, both, *(timeout for timeout in others if timeout.seconds)

    def _client(self, node: str | None, process: int) -> ReferenceClient:
        code = load(self._code(), "client")
        session = f"p{process}" if node is None and self._options.retries else None
        timeout_s = self._options.timeout_ms / 1000
        client = code.StoreClient(
            self._addresses,
            only=node,
            timeout_s=timeout_s,
            session=session,
            first=process,
            password=self._password,
        )
        return ReferenceClient(client, refused=code.RefusedError, bound=node is not None)

    def _code(self) -> str:
        return planting.store_code(self._settings)

    async def _status(self, node: str) -> dict[str, Any]:
        try:
            address = self._addresses[node]
            answer = await self._connections.ask(address, {"op": "status"}, timeout_s=ANSWER_S)
            if not answer.get("ok"):
                raise UnknownError(answer.get("error"))
        except (OSError, TimeoutError, UnknownError) as error:
            raise NodeError(f"{node}: status: {str(error) or type(error).__name__}") from error
        self._highest_epoch = max(self._highest_epoch, answer["epoch"])
        return answer

    async def _send_command(self, node: str, body: dict[str, Any], timeout_s: float) -> dict[str, Any]:
        client = StoreClient(self._addresses, only=node, timeout_s=timeout_s, password=self._password)
        async with _operating(client, f"{node}: {body['op']}"):
            return await client.ask(body)

    def _arguments(self, machine: api.Machine) -> list[str]:
        options = ["--name", machine.name, "--data", f"{machine.directory}/store", "--events"]
        options += ["--mode", self.config.mode.value]
        for name, (host, port) in self._addresses.items():
            written = f"[{host}]" if ":" in host else host
            witness = ":witness" if name not in self._data else ""
            options += ["--member", f"{name}={written}:{port}{witness}"]
        for field, value in self._settings.items():
            if field in (*NUMBERS, "failover", "visibility"):
                options += [f"--{field.replace('_', '-')}", str(value)]
        if sync_set := self._options.sync_set:
            options += ["--sync-set", ",".join(sync_set)]
        return options


class ReferenceClient:
    """Performs the workloads' operations through the store's own client."""

    def __init__(self, client: StoreClient, *, refused: type[Exception], bound: bool) -> None:
        self._client = client
        self._refused = refused
        self._bound = bound

    async def close(self) -> None:
        await self._client.close()

    async def get(self, key: str) -> Reply:
        """Read a key from the node that this client is bound to, or from the primary if it is not bound."""
        return await self._do(self._client.get(key, replica=self._bound))

    async def get_within(self, key: str, max_lag_ms: float) -> Reply:
        """Read a key from this client's node. The read fails if the node lags by more than `max_lag_ms`."""
        return await self._do(self._client.get(key, replica=True, max_lag_ms=max_lag_ms))

    async def peek(self, keys: list[str]) -> Reply:
        return await self._do(self._client.peek(list(keys)))

    async def put(self, key: str, value: Any) -> Reply:
        return await self._write(op="put", key=key, value=value)

    async def cas(self, key: str, old: Any, new: Any) -> Reply:
        return await self._write(op="cas", key=key, old=old, new=new)

    async def add(self, key: str, element: Any) -> Reply:
        return await self._write(op="add", key=key, element=element)

    async def append(self, key: str, element: Any) -> Reply:
        return await self._write(op="append", key=key, element=element)

    async def delete(self, key: str) -> Reply:
        return await self._write(op="delete", key=key)

    async def increment(self, key: str, by: int) -> Reply:
        return await self._write(op="increment", key=key, by=by)

    async def txn(self, operations: list[Any]) -> Reply:
        return await self._write(op="txn", ops=[list(operation) for operation in operations])

    async def _write(self, **body: Any) -> Reply:
        return await self._do(self._client.write(body))

    async def _do(self, request: Any) -> Reply:
        try:
            answer = await request
        except self._refused as error:
            raise api.OperationFailed(str(error)) from error
        return Reply(
            value=answer.get("value"),
            node=answer.get("node"),
            epoch=answer.get("epoch"),
            offset=answer.get("offset"),
            degraded=answer.get("degraded", False),
        )


@contextlib.asynccontextmanager
async def _operating(client: StoreClient, what: str) -> AsyncIterator[None]:
    """Translate the errors of an operator's requests, and close the client afterward."""
    try:
        yield
    except RefusedError as error:
        raise api.OperationFailed(f"{what}: {error}") from error
    except UnknownError as error:
        raise NodeError(f"{what}: {error}") from error
    finally:
        await client.close()


def _counts_in_election(answer: Mapping[str, Any]) -> bool:
    """Return whether the node with this status can help to win an election. A witness votes without a log.

    `vouches` means that the node's log has every entry that it has acknowledged. `member` means that it may vote
    and is not still joining. `in_sync` is None unless the cluster has degraded to fewer copies, and then lists the
    nodes that are still in sync.
    """
    whole = answer["vouches"] or answer["role"] == "witness"
    return answer["member"] and whole and (answer["in_sync"] is None or answer["node"] in answer["in_sync"])


_decode = msgspec.json.Decoder(dict[str, Any]).decode

_ROLES = {"replica": Role.REPLICA, "witness": Role.WITNESS}

_EVENTS: dict[str, type[NodeEvent]] = {
    "stored": Stored,
    "elected": Elected,
    "stepped_down": SteppedDown,
    "waiting": Waiting,
    "truncated": Truncated,
    "started": Started,
    "applied": Applied,
    "degraded": Degraded,
    "restored": Restored,
    "damaged": Damaged,
}
"""The type of each event that a node writes to its log output, by name."""


def _check(options: _OtherOptions, config: api.SystemConfig) -> None:
    if unknown := [name for name in options.sync_set if name not in config.nodes]:
        raise SettingError("sync_set", f"no node is called {', '.join(unknown)}", config.nodes)
    if options.code is not None and not Path(options.code, "nodes", "reference").is_dir():
        raise SettingError("code", f"there is no nodes/reference in {options.code}")
    if options.bug is not None and options.bug not in bugs.BUGS:
        raise SettingError("bug", f"{options.bug!r} is not a planted bug", tuple(bugs.BUGS))
    if options.bug is not None and options.code is not None:
        raise SettingError("bug", "a bug can be planted only in the unmodified store: set either bug or code")
    if options.code is not None and not Path(options.code, "nodes", "__init__.py").is_file():
        # Python on a local machine would silently import the installed store instead.
        raise SettingError("code", f"there is no nodes/__init__.py in {options.code}: create an empty one")
    if options.failover is Failover.WITNESS and len(config.nodes) != 3:
        raise SettingError("failover", "witness needs three nodes: a pair and a witness")
    if config.mode in (Mode.ASYNC, Mode.QUORUM) and config.settings.get("degrade_after_ms"):
        raise SettingError("degrade_after_ms", f"{config.mode} cannot degrade to fewer copies")
    if config.mode not in (Mode.ASYNC, Mode.HYBRID) and config.settings.get("ship_every_ms"):
        raise SettingError("ship_every_ms", f"{config.mode} mode does not support batching")
