"""The base class of adapters, and the records that its methods exchange with Acked.

Acked finds an adapter by its entry point (group `acked.systems`) or by path (`./mine.py:MySystem`).
"""

import asyncio
import enum
from abc import abstractmethod
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import Any, Protocol

from msgspec import Struct
from msgspec.structs import replace

from harness.api.capabilities import Killable, NamedProcesses
from harness.api.clients import RoutedClient
from harness.api.configuration import Configuration, Deployment, Fix, Procedure, Risk, ServerSetting
from harness.api.contract import Contract, Mode
from harness.api.events import NodeEvent
from harness.api.injection import Effect
from harness.api.machine import DISK_MB, Cluster, Machine
from harness.api.options import Options
from harness.api.planning import Bug, Control, OwnFaultScenario, Setup, Wanted
from harness.errors import NodeError, OperationFailed, SettingError, UsageError
from harness.plugins import Plugin
from harness.randomness import Draws
from harness.tasks import together

MOST_ADVANCED = "most-advanced"
"""The role of the replica with the most data after the primary has died."""
LEAST_ADVANCED = "least-advanced"
"""The role of the replica with the least data."""
OPERATOR_WAITS = "the operator waits for"
"""Begins the reason why no replica is a safe `SUCCESSOR`."""
SUCCESSOR = "successor"
"""The role of the replica that may safely replace a primary which still has its disk."""

STATUS_S = 3.0
"""The timeout of `System.status`."""


class SystemConfig(Struct, frozen=True, kw_only=True):
    """The scenario's input for a system. The system must refuse unknown `settings`.

    `nodes` are the machine names, in order. Use `seed` for any random choice. Only a `ConfigurableSystem`
    gets a `configuration`.
    """

    mode: Mode
    nodes: tuple[str, ...]
    settings: Mapping[str, Any]
    seed: int
    configuration: Configuration | None = None


class Role(enum.StrEnum):
    """What a node says it is."""

    PRIMARY = "primary"
    """It leads, and takes writes now."""
    REPLICA = "replica"
    """It holds data, and follows a primary or waits for one."""
    WITNESS = "witness"
    """It votes, and holds no data."""
    UNKNOWN = "unknown"
    """Anything else, such as a candidate or a node that still loads its data."""


class NodeStatus(Struct, frozen=True, kw_only=True):
    """A node's current view of itself. Leave an offset None if the system has no such offset.

    A primary fills `replicas` with the offset that each replica has confirmed, and sets `degraded` while it
    requires fewer copies than its mode. `counts` says whether an election may rely on the node's log, which is
    false after a wipe, for example. `note` says what the node is waiting for. `applied` counts only what reads
    can show. `joining` names the nodes, this one or others, that have no offset because they still fetch or load
    their data. A primary that waits for certain replicas, and not for just any, names them as `awaited`.
    A node `needs_operator` while it has no quorum and may never find one. Once all nodes have said so for ten
    seconds, Acked forces the promotion of the most advanced.
    """

    role: Role
    epoch: int = 0
    flushed: int | None = None
    applied: int | None = None
    replicas: Mapping[str, int] = {}
    degraded: bool = False
    counts: bool | None = None
    joining: tuple[str, ...] = ()
    awaited: tuple[str, ...] = ()
    needs_operator: bool = False
    note: str = ""


class Timeout(Struct, frozen=True):
    """A timeout that changes who acknowledges writes or who leads.

    With `unit_s`, `name` is a setting that counts in that unit, such as `parameters.timeout`. Acked can then
    shorten it.
    """

    name: str
    seconds: float
    unit_s: float | None = None


class ServerOrigin(Struct, frozen=True, kw_only=True):
    """Where a server came from.

    `program` is its path on the machine, and `sha256` the hash of that file. `package_sha256` is the hash of the
    package that `source` names, if Acked has fetched that package.
    """

    source: str
    program: str
    sha256: str
    package_sha256: str | None = None


class Inspection(Struct, frozen=True, kw_only=True):
    """What the tool `by` found in a node's files: a line for each piece of `damage`."""

    by: str
    damage: tuple[str, ...] = ()


class Client(Protocol):
    """The connection of one client process to one node. A client needs no base class.

    The client needs a coroutine method for each operation that the workload uses. A method returns a `Reply`, or
    raises OperationFailed for a definite failure. Any other exception leaves the outcome unknown.

    - `append(key, element)` adds to a list, `add(key, element)` to a set, and `put(key, value)` writes a register.
    - `get(key)` reads as an application does. It fails on a node that can't answer for the primary.
    - `cas(key, old, new)` replies whether it changed the value.
    - `increment(key, by)` replies with the new value.
    - `txn([(f, key, value), ...])` runs puts, adds, appends, increments and gets, and fills in the gets.
    - `peek(keys)` replies with this node's values, however stale. With `txn`, they must be one snapshot.
    - `get_within(key, max_lag_ms)` reads from this node, and fails if the node may lag more than that.
    """

    async def close(self) -> None:
        """Drop the connection; never raises."""


class System(Plugin):
    """The base class of an adapter, which tells Acked how to run a replicated system.

    Every verdict rests on `modes`, `ports`, `timeouts`, `contract`, `start`, `status` and `client`, so these
    have no default. Set an attribute on the class or in `__init__`. Never block the event loop.
    """

    entry_point_group = "acked.systems"

    # Required

    modes: Collection[Mode]
    """The modes that the system has. Set this on the class. Acked refuses all other modes."""

    ports: Mapping[str, int]
    """All TCP ports on which a node may listen, by name. Acked keeps the run away from other servers on them."""

    timeouts: tuple[Timeout, ...]
    """Every timeout that changes who acknowledges writes or who leads, or `()`. Failures outlast them.

    A loss behind a timeout that is missing here stays hidden. List a lease and an election first.
    """

    def __init__(self, config: SystemConfig) -> None:
        """Refuse a mode that the system lacks, and keep `self.config`.

        Call this first. Then read `config.settings`, or raise SettingError. Leave files and sockets to `setup`,
        because Acked also builds the system to judge a recorded run.
        """
        if not (modes := tuple(getattr(self, "modes", ()))):
            raise UsageError(
                f"{self.name} lacks `modes`: give its class a line such as modes = (Mode.ASYNC,)"
            )
        if config.mode not in modes and config.configuration is None:
            raise SettingError("mode", f"{self.name} has no mode {config.mode}", modes)
        if type(self).__init__ is System.__init__:
            Options.read(config.settings)
        self.config = config
        self.machines: Mapping[str, Machine] = {}
        self._last_statuses: dict[str, NodeStatus] = {}

    @abstractmethod
    def contract(self) -> Contract:
        """Return what the system guarantees with this mode and these settings. Begin with `contract_for`."""

    @abstractmethod
    async def start(self, machine: Machine) -> None:
        """Start one node, without waiting for it: at first, and again after a kill, a power cut or a lost disk."""

    @abstractmethod
    async def status(self, node: str) -> NodeStatus:
        """Ask a node for its role and offsets. NodeError, OperationFailed and OSError mean that it is silent.

        Acked asks four times a second, and cancels a call after three seconds. Calls may overlap.
        """

    @abstractmethod
    def client(self, node: str) -> Client:
        """Return a new client that talks only to `node`. It connects at its first operation."""

    # Start and end

    @cached_property
    def name(self) -> str:
        """The system's name in reports. By default it is the name of the class."""
        return type(self).__name__

    disk_mb: int = DISK_MB
    """The size of each machine's disk in MiB, unless the scenario sets one."""

    key_bytes: int = 0
    """A length of keys that the clients can store. `disk-fills` pads its keys to it, to use up spare room."""

    async def setup(self, cluster: Cluster) -> None:
        """Prepare the machines, once, before anything runs. From now on, `self.machines` has them by name."""

    async def form(self) -> None:
        """Join the nodes and create the clients' table, once, after the first `start` on every machine.

        The servers may not answer yet. Afterwards, Acked waits until every node has its role and the first write.
        """

    async def disconnect(self) -> None:
        """Close the adapter's own connections within a few seconds. It may run twice, or without `setup`."""

    # Clients

    client_class: type | None = None
    """The class of the clients. With it, Acked refuses a workload that they lack before it starts anything."""

    reusable_clients: bool = False
    """A client stays usable after a timeout has cancelled its call. A scenario's `keep_clients` needs that."""

    async def route(self, turn: int, current: str | None) -> str:
        """Return the node that gets a client's next operation, unless the workload names a node.

        By default a client stays with its node until an operation fails there, or until the node's `status` is no
        longer primary. It then goes to the newest primary. `current` has answered the client's last operation.
        `turn` is the client's number plus its failed operations, which can spread clients over the nodes.
        """
        statuses = self._last_statuses
        if current in statuses and statuses[current].role is Role.PRIMARY:
            return current
        if (primary := primary_of(statuses)) is None:
            raise OperationFailed("no node says that it is the primary")
        return primary

    def routed_client(self, process: int) -> Client:
        """Return a client that follows `route`. Replace this to test a driver that finds the primary itself."""
        return RoutedClient(self.client, self.route, process)

    # What operators do

    pinned: Collection[str] = ()
    """The nodes that the fault `pin-clients` keeps from the operator. A replaced primary keeps its old role."""

    async def stop(self, node: str) -> None:
        """Ask a node's server to shut down, as its service unit does. Acked waits for the end of its processes.

        By default SIGTERM goes to all processes, or to the first of the `database_processes`.
        """
        await self.machines[node].terminate(*self.database_processes[:1])

    async def upgrade(self, node: str) -> str:
        """Give a node another release after a `stop`, and return its version. By default the release stays."""
        return ""

    async def switch_over(self, node: str) -> None:
        """Make the living primary hand over to `node`, as the manual says. Without this, Acked offers none.

        Raise OperationFailed if the primary surely keeps its role, and NodeError if that is unknown. No write may
        be lost, unless the contract has a `lossy_switchover`.
        """
        raise NotImplementedError

    switchover_by: str = "the adapter"
    """Who carries out `switch_over`, for the report: the system's own command, or "Acked's operator"."""

    async def promote(self, node: str, *, force: bool = False) -> None:
        """Make `node` the primary, even if it lags. Without this, Acked skips every manual failover.

        `force` overrides the system's refusals. Raise OperationFailed if the node was surely not promoted, and
        NodeError if that is unknown.
        """
        raise NotImplementedError

    async def compare(self, one: str, other: str) -> int | None:
        """Return how far the log of `one` is ahead of that of `other`, or None if they may have diverged.

        Only the sign matters. Count every entry that the node would keep as the primary, applied or not. Either
        node may be the old primary. Raise NodeError if one is silent. Without this, `NodeStatus.flushed` decides,
        and Acked promotes no node to rescue a cluster at the end of a run.
        """
        raise NotImplementedError

    operations: Mapping[str, Collection[Effect]] = {}
    """The methods for the fault `operate`, each with its effects on the node. `()` excuses no loss.

    Each is a coroutine `method(node, **args)`. It returns one sentence about what it observed, or a sentence for
    each node that it struck, by name. It raises OperationFailed if it surely changed nothing.
    """

    database_processes: tuple[str, ...] = ()
    """The database's processes, the main one first, if the machines also run a coordinator such as etcd.

    Some faults end only these. `start` must then leave a running coordinator alone.
    """

    # For the record

    async def version(self, node: str) -> str:
        """Ask a running node for its exact version, or raise NodeError. By default the report names none."""
        return ""

    async def origin(self, node: str) -> ServerOrigin | None:
        """Say where a node's server came from, or raise NodeError. By default the report does not say."""
        return None

    async def settings(self, node: str) -> Sequence[ServerSetting]:
        """Ask the first primary for the settings that bear on durability, or raise NodeError. By default none."""
        return ()

    def log_files(self, machine: Machine) -> tuple[str, ...]:
        """Return paths on the machine to save with the run. Acked always saves the output of the processes."""
        return ()

    unsafe_settings: tuple[str, ...] | None = None
    """On the class: the settings that can run code, so that a recorded run needs `--trust`. None means all."""

    # More evidence

    async def open_copy(self, node: str) -> None:
        """Make a replica answer the final reads, if clients can't read replicas. By default they can."""

    async def inspect(self, node: str) -> Inspection | None:
        """Check a node's files at the end with the system's own tool, or raise NodeError."""
        return None

    def report(self, node: str, line: bytes, origin_ns: int) -> NodeEvent | None:
        """Convert a line of a node's standard output to an event, or to None. Acked then knows every copy.

        The nodes must print each `NodeEvent` before they act on it. Its time is the node's CLOCK_MONOTONIC minus
        `origin_ns`. Without this, Acked judges by statuses and faults.
        """
        raise NotImplementedError

    async def identity(self, node: str) -> str:
        """Return a text that changes with the server behind an endpoint, but not when that server restarts.

        Raise NodeError while no server takes writes. Without this, Acked skips the fault `failover-command`.
        """
        raise NotImplementedError

    # For verify and fuzz, on the class

    fault_scenarios: Mapping[str, OwnFaultScenario] = {}
    """More fault scenarios for the matrix, by name. A built-in one keeps its name."""

    controls: Sequence[Control] = ()
    """The modes that must lose writes in a fault scenario of the matrix before any other mode can pass it."""

    examples: Path | None = None
    """A directory of scenario files, which `acked verify --full` runs."""

    planted_bugs: Mapping[str, Bug] = {}
    """The bugs that the system plants when the setting `bug` names one."""

    crash_settings: Mapping[str, Any] = {}
    """The settings with which a short run soon needs more disk space, for the scenario with a full disk."""

    probe_settings: Mapping[str, Any] = {}
    """The settings with which the client waits ten seconds for an answer, if it has a timeout of its own."""

    simulated_program: str = ""
    """The module that `start` runs, if the system can be simulated. The backend `sim` runs only the store.

    Acked samples no statuses in a simulation, so such a system needs its own `route` or `routed_client`.
    """

    @staticmethod
    def draw_setup(draws: Draws, wanted: Wanted) -> Setup:
        """Draw the settings and the load of one scenario of a search. Without this, only the faults vary."""
        raise NotImplementedError


class ConfigurableSystem(System):
    """A system that also reads its server's own files, for `--config`.

    With `SystemConfig.configuration`, the system ignores `SystemConfig.mode`: its contract names the mode that
    follows from the settings. `setup` and `start` must also work on a cluster of only the first machine.
    """

    refusal: str
    """On the class: a pattern for the output in which a server refuses its settings. Group 1 is the reason."""

    failover_by: str = ""
    """Who replaces a primary if the contract's failover is automatic; empty if Acked does."""

    @staticmethod
    @abstractmethod
    def read_config(files: Sequence[Path]) -> Configuration:
        """Read files and their includes; later ones win. Raise UsageError, which quotes no text of a file."""

    @abstractmethod
    async def settings(self, node: str) -> Sequence[ServerSetting]:
        """Also return the settings that Acked needs. Raise UsageError if the server would refuse the files."""

    @abstractmethod
    def deployment(self) -> Deployment:
        """Describe the cluster that Acked builds from the configuration."""

    @abstractmethod
    async def which_release(self, node: str) -> str:
        """Say which version has refused a file, and how to run another. Empty if `setup` has found no server."""

    @abstractmethod
    def risks(self) -> Iterable[Risk]:
        """Yield the risks of these settings, the gravest first."""

    @abstractmethod
    def procedure(self, fix: Fix) -> Procedure:
        """Return the steps that lead from these settings to those of a fix."""


async def set_up(system: System, cluster: Cluster) -> None:
    """Give a system its machines, and let it prepare them."""
    system.machines = cluster.machines
    await system.setup(cluster)


async def status_of(system: System, node: str) -> NodeStatus:
    """Return a node's status within three seconds, or raise NodeError. `System.route` follows these answers."""
    try:
        async with asyncio.timeout(STATUS_S):
            status = await system.status(node)
    except (NodeError, OSError, OperationFailed) as error:
        if last := system._last_statuses.get(node):  # any primary that answers now outranks this node
            system._last_statuses[node] = replace(last, epoch=-1)
        if isinstance(error, NodeError):
            raise
        raise NodeError(f"{node}: {str(error) or 'timed out'}") from error
    # The newest answer comes first, so that a living primary outranks a dead one of the same epoch.
    system._last_statuses = {node: status} | system._last_statuses | {node: status}
    return status


async def database_pids(system: System, machine: Machine, *, kill: bool = False) -> Collection[int]:
    """Return the ids of a machine's processes, without those of a coordinator. With `kill`, end them."""
    if (names := system.database_processes) and isinstance(machine, NamedProcesses):
        return {pid for name in names for pid in await machine.find_processes(name, kill=kill)}
    return await (machine.kill() if kill and isinstance(machine, Killable) else machine.alive())


async def wait_for_roles(system: System) -> None:
    """Wait until every node has a role, and none is joining. The scenario's `ready_s` limits a start."""
    while await find_unready(system):  # noqa: ASYNC110 - only a request shows the change
        await asyncio.sleep(0.1)


async def find_unready(system: System) -> list[str]:
    """Return a phrase for each node that is silent, has no role, or is joining."""

    async def ask(node: str) -> str:
        try:
            status = await status_of(system, node)
        except NodeError:
            return f"{node} is silent"
        if status.role is Role.UNKNOWN:
            return f"{node} has no role" + (f" ({status.note})" if status.note else "")
        return f"{status.joining[0]} is still joining" if status.joining else ""

    return list(dict.fromkeys(filter(None, await together(map(ask, system.machines)))))


def shortest_timeout_s(system: System) -> float:
    """Return the time within which no timeout of a system fires. An unlisted one may fire after ten seconds."""
    return min([10.0, *(timeout.seconds for timeout in system.timeouts if timeout.seconds)])


def primary_of(statuses: Mapping[str, NodeStatus]) -> str | None:
    """Return the primary with the highest epoch. A fenced node may still claim to be the primary."""
    primaries = [node for node, status in statuses.items() if status.role is Role.PRIMARY]
    return max(primaries, key=lambda node: statuses[node].epoch, default=None)
