"""The base class of adapters, and the records that its methods exchange with Acked.

An adapter is a subclass of `System` that tells Acked how to start a database, how to talk to it, and what it
guarantees. Acked finds an adapter by its entry point (group `acked.systems`) or by path (`./mine.py:MySystem`).
"""

import asyncio
import contextlib
import enum
from abc import abstractmethod
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import Any, ClassVar

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from harness.api.background import BackgroundWork, Counted, Level, Thresholds
from harness.api.builtin_interfaces import PlantedBugs, Simulated, UnknownReplication
from harness.api.capabilities import Killable, NamedProcesses
from harness.api.clients import Client, RoutedClient
from harness.api.compose import Compose
from harness.api.configuration import Configuration
from harness.api.contract import Contract, Mode
from harness.api.fault_scenario import FaultScenario
from harness.api.interfaces import (
    ClientRouting,
    ColdStandby,
    Diagnostics,
    LogComparison,
    Maintenance,
    ManagedService,
    ManualFailover,
    NodeEvents,
    Switchover,
)
from harness.api.machine import DISK_MB, Cluster, Machine, RefusesOpenPorts
from harness.api.options import Options
from harness.api.planning import KnownBadConfiguration
from harness.errors import NodeError, OperationFailed, PluginError, SettingError, UsageError
from harness.history.recorder import to_builtin
from harness.masking import new_password
from harness.plugins import Plugin
from harness.tasks import polls, together

STATUS_S = 3.0


class SystemConfig(Struct, frozen=True, kw_only=True):
    """The parts of a scenario that an adapter receives."""

    mode: Mode
    nodes: tuple[str, ...]
    settings: Mapping[str, Any]
    """The scenario's settings. The adapter must reject unknown names."""
    seed: int
    """Use this seed for any random choice."""
    configuration: Configuration | None = None
    """The user's own configuration. Only an adapter with `ServerConfiguration` receives one."""
    compose: Compose | None = None
    """The user's own deployment. Only the system `compose` receives one."""
    ready_s: float = 60.0
    """How long the system may take to start."""
    unflushed_setup: bool = False
    """If true, run setup tools with their default flushing, and flush only files that you wrote or copied."""
    thresholds: Level | None = None
    """The level of `Traits.thresholds` that `settings` include, if any."""


class Role(enum.StrEnum):
    """The role that a node reports for itself."""

    PRIMARY = "primary"
    """The node is the leader and currently accepts writes."""
    REPLICA = "replica"
    """The node stores data, and follows a primary or waits for one."""
    WITNESS = "witness"
    """The node votes in elections, but stores no data."""
    PEER = "peer"
    """The node accepts writes in a system without a primary."""
    UNKNOWN = "unknown"
    """Any other state, such as a candidate or a node that is still loading its data."""


class NodeStatus(Struct, frozen=True, kw_only=True):
    """A node's current view of itself. Only `role` is required."""

    role: Role
    epoch: int = 0
    """A number that increases with each new primary, like Raft's term. 0 if unknown, as during a start."""
    flushed: int | None = None
    """The offset up to which the node's log is on disk."""
    applied: int | None = None
    """The offset up to which writes are visible to reads."""
    replicas: Mapping[str, int] = {}
    """On a primary: the offset that each replica has confirmed."""
    degraded: bool = False
    """On a primary: it currently requires fewer copies than its mode guarantees."""
    counts: bool | None = None
    """Whether an election may rely on the node's log. This is false after its disk was wiped, for example.
    Without a primary: whether the node has restored its share of the data since it was last erased."""
    joining: tuple[str, ...] = ()
    """The nodes that are still fetching or loading data and have no offset yet. May include this node."""
    awaited: tuple[str, ...] = ()
    """On a primary: the specific replicas that must confirm a write. Empty if any replica will do."""
    needs_operator: bool = False
    """The node has no quorum and may never regain one by itself. When all nodes have reported this for ten
    seconds, Acked forces the promotion of the most advanced node."""
    note: str = ""
    """What the node is waiting for."""


class Timeout(Struct, frozen=True):
    """A timeout after which the system may change its primary, or the replicas that must confirm a write.

    Acked can shorten the timeout if `unit_s` is given. `name` must then be the name of a setting, such as
    `parameters.timeout`, and `unit_s` is the unit of that setting in seconds.
    """

    name: str
    seconds: float
    unit_s: float | None = None


class Repair(Struct, frozen=True, kw_only=True):
    """An operator's action that the adapter performed so that a node could start or rejoin."""

    node: str
    at_ns: int
    """The time since the run began."""
    what: str
    """What the adapter did, such as "deleted the empty lock file"."""
    expected: bool = False
    """True if the node was rebuilt because it refused data that Acked had damaged. Only the run reports that."""


OnRepair = Callable[[str, str], None]
"""Receives the name of a node, and what was done to repair it."""

OnWork = Callable[[str, BackgroundWork, int], None]
"""Receives the name of a node, a kind of work, and how often the node has just completed it."""


INSTANCE_TRAITS = (
    "client_class",
    "reusable_clients",
    "database_processes",
    "thresholds",
    "probe_settings",
)
"""The fields of `Traits` that Acked reads from an instance. It reads the others from the class."""


class Traits(Struct, frozen=True, kw_only=True):
    """Optional facts about a system, and hints for `acked verify` and `acked fuzz`.

    Set `System.traits` on the class. An instance may replace only the first three and the last two fields.
    """

    client_class: type | None = None
    """The class of the clients. If set, Acked rejects a workload with unsupported operations before the run."""

    reusable_clients: bool = False
    """Whether a client remains usable after a timeout. The scenario field `keep_clients` requires this."""

    database_processes: tuple[str, ...] = ()
    """The names of the database's processes, main process first. Set this if a coordinator such as etcd also runs.

    Some faults kill only these processes, so `System.start` must not restart a coordinator that is still running.
    """

    deletes: bool = False
    """Whether the default workload uses the client's `delete`, unless a subclass overrides only its `append`."""

    title: str = ""
    """The name in the first line of the output, if it differs from the name that users type."""

    only_backend: str = ""
    """The name of a backend, if the system can run on no other."""

    scenario_defaults: Mapping[str, Any] = {}
    """Defaults for the scenario fields `nodes`, `ready_s`, `recovery_s`, `operation_timeout_s` and `workload`."""

    fault_scenarios: Mapping[str, FaultScenario] = {}
    """Additional fault scenarios for `acked verify`, by name. They cannot replace built-in scenarios."""

    known_bad_configurations: Sequence[KnownBadConfiguration] = ()
    """Modes, planted bugs and settings that are known to lose writes in a given scenario."""

    examples: Path | None = None
    """A directory of scenario files, which `acked verify --full` runs."""

    overwritten_files: str = ""
    """A pattern for the files whose pages a checkpoint overwrites, such as `*.ibd`. `#` stands for a number.

    The scenario `crash-points` then begins with power cuts that can tear a page of these files.
    Without a pattern, these cuts tear only direct writes (O_DIRECT), in any file.
    """

    growing_log_settings: Mapping[str, Any] = {}
    """Settings with which the server appends to a long log file instead of preallocating it. The scenario
    `partial-writes` adds them, because a full disk can shorten only such a write."""

    thresholds: Thresholds = Thresholds()
    """The settings that determine how often the server does background work, at three levels."""

    probe_settings: Mapping[str, Any] = {}
    """Settings for the probe, a run that stalls flushes to see which copies an acknowledgement waits for. They
    must set any client timeout to ten seconds. The scenario `brief-failovers` uses them too."""


class System(Plugin):
    """The base class of an adapter, which tells Acked how to run a replicated system.

    An adapter must define `modes`, `ports`, `timeouts`, `contract`, `start`, `status` and `client`. They have no
    defaults, because every verdict depends on them. Attributes can be set on the class or in `__init__`. Methods
    must never block the event loop: call a synchronous driver with `asyncio.to_thread`.

    For each optional capability, also derive from an interface, such as `ManualFailover`.
    """

    entry_point_group = "acked.systems"
    # The names of `ServerConfiguration` are not reserved, because `--config` itself rejects an adapter without it.
    _interfaces = (
        ManualFailover,
        LogComparison,
        Switchover,
        ClientRouting,
        NodeEvents,
        Diagnostics,
        Maintenance,
        ColdStandby,
        ManagedService,
        PlantedBugs,
        Simulated,
        UnknownReplication,
    )
    _misplaced_attributes: ClassVar[Mapping[str, str]] = {
        # If these three were ignored, the servers would silently run without the settings.
        "snapshot_settings": "write `traits = Traits(thresholds=Thresholds(low=...))` instead",
        "crash_settings": "write `traits = Traits(thresholds=Thresholds(middle=...))` instead",
        "long_log_settings": "write `traits = Traits(thresholds=Thresholds(high=...))` instead",
        **{field: f"write `traits = Traits({field}=...)` instead" for field in Traits.__struct_fields__},
    }
    _on_repair: OnRepair | None = None
    _on_work: OnWork | None = None

    # Required

    modes: Collection[Mode]
    """The replication modes that the system supports. Set this on the class. Acked rejects all other modes."""

    ports: Mapping[str, int]
    """All TCP ports on which a node may listen, by name. Acked checks that no other server uses them."""

    timeouts: tuple[Timeout, ...]
    """Every timeout after which the system may change its primary or its required replicas, or `()` if none.

    Acked makes faults last longer than these timeouts. If you omit a timeout, Acked cannot find losses that occur
    only after it expires. List lease and election timeouts first.
    """

    def __init_subclass__(cls) -> None:
        super().__init_subclass__()
        if not isinstance(cls.traits, Traits):
            raise TypeError(f"the `traits` of {cls.__name__} must be a Traits, not {cls.traits!r}")

    def __init__(self, config: SystemConfig) -> None:
        """Check that the system supports the mode, and store `self.config`.

        In a subclass, call this first. Then read `config.settings`, and raise SettingError if one is invalid. Open
        files and sockets only in `setup`, because Acked also instantiates the adapter to analyze a recorded run.
        """
        modes = tuple(getattr(self, "modes", ()))
        if not modes:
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
        """Start one node without waiting for it. Also called to restart it after a kill, a power cut or a wipe.

        After a fault has killed only the server, `machine.start` skips the processes that are still running.
        """

    @abstractmethod
    async def status(self, node: str) -> NodeStatus:
        """Ask a node for its role and offsets. Raise NodeError, OperationFailed or OSError if it does not answer.

        Acked calls this four times a second, and cancels a call after three seconds. Calls may overlap.
        """

    @abstractmethod
    def client(self, node: str) -> Client:
        """Return a new client that talks only to `node`. The client should connect at its first operation."""

    # Optional

    @cached_property
    def name(self) -> str:
        """The system's name in reports. By default it is the name of the class."""
        return type(self).__name__

    disk_mb: int = DISK_MB
    """The size of each machine's disk in MiB, unless the scenario sets one."""

    key_bytes: int = 0
    """A key length in bytes that the system accepts. Acked pads keys to this length when it must fill a disk."""

    intended_exits: Sequence[str] = ()
    """Regular expressions for the exits that are part of the server's design, such as those of fencing.

    They are searched in the line that Acked quotes for an exit. A matching exit is no crash and no finding, but
    the server must still return after the faults. Of the fatal signals, only SIGABRT can be intended.
    """

    corruption_messages: Sequence[str] = ()
    """Regular expressions for the log lines in which the server reports that its files are corrupt.

    Such a line is a violation, unless a fault permits it. Do not match messages about what the server repairs
    without a loss, such as the torn end of its log.
    """

    copy_messages: Sequence[tuple[str, str]] = ()
    """Pairs of regular expressions for the log lines that begin and complete a copy of another node's files.

    Between the two lines, `corruption_messages` are no violation. Set this if a server may start on half a copy.
    """

    background_work: Mapping[BackgroundWork, str | Counted] = {}
    """Each kind of background work that the server has, with a regular expression for the line that completes it.

    Acked searches the output of the node's processes. A line counts once, unless the expression has named groups
    that match numbers. It then counts as their sum. If the server prints no such line, give a `Counted` instead.
    """

    traits: Traits = Traits()
    """Further facts about the system, and hints for `acked verify` and `acked fuzz`."""

    def require_password(self, password: str) -> Collection[str]:
        """Make the servers require a password, and return the names of the `ports` that then reject other clients.

        Called before `setup`, and only if a firewall cannot close the ports of the user's hosts. Acked then
        refuses to run if any port is missing from the result. Never put the password on a command line.
        """
        return ()

    async def setup(self, cluster: Cluster) -> None:
        """Prepare the machines. Called once, before any node starts. `self.machines` is available from here on."""

    async def form(self) -> None:
        """Form the cluster and create the clients' table. Called once, after the first `start` on every machine.

        The servers may not be answering yet. After this method returns, Acked waits until every node has a role
        and has received an initial test write.
        """

    async def disconnect(self) -> None:
        """Close the adapter's own connections within a few seconds. May be called twice, or without `setup`."""

    async def route(self, turn: int, current: str | None) -> str:
        """Return the node that receives a client's next operation. Not called if the workload names a node.

        `current` is the node that answered the client's last operation, if any. `turn` is the client's number plus
        the number of its failed operations; use it to spread clients over the nodes. By default, a client keeps
        its node until an operation fails or the node is no longer primary. The client then moves to the primary
        with the highest epoch.
        """
        statuses = self._last_statuses
        if current in statuses and statuses[current].role is Role.PRIMARY:
            return current
        primary = primary_of(statuses)
        if primary is None:
            raise OperationFailed("no node reports that it is the primary")
        return primary

    def report_repair(self, node: str, what: str) -> None:
        """Call this after an operator's action without which `node` could not start or rejoin. Do not override it.

        `what` is a phrase such as "deleted the empty lock file". Reports show it as a note next to the verdict.
        Perform only actions that the system's manual documents, and only when they are needed.
        """
        if self._on_repair:
            self._on_repair(node, what)

    def report_work(self, node: str, kind: BackgroundWork, times: int = 1) -> None:
        """Call this when the server or its files show work that is `Counted.BY_ADAPTER`. Do not override it."""
        if self._on_work:
            self._on_work(node, kind, times)

    async def stop(self, node: str) -> None:
        """Ask a node's server to shut down, as its service unit would. Acked waits until its processes exit.

        By default SIGTERM goes to all processes, or to the first of `Traits.database_processes`.
        """
        await self.machines[node].terminate(*self.traits.database_processes[:1])

    async def version(self, node: str) -> str:
        """Return the exact version of a running node, or raise NodeError. By default the report has no version."""
        return ""


async def set_up(system: System, cluster: Cluster, *, on_repair: OnRepair | None = None) -> str:
    """Give a system its machines, and let it prepare them. `on_repair` receives each `System.report_repair`.

    Return a warning if ports stay open to other hosts, or "". Raises UsageError if the cluster forbids that.
    """
    warning = _protect_ports(system, cluster) if cluster.exposed else ""
    receive_repairs(system, on_repair)
    system.machines = cluster.machines
    await system.setup(cluster)
    return warning


def _protect_ports(system: System, cluster: Cluster) -> str:
    protected = system.require_password(new_password())
    open_ports = [f"{port} ({name})" for name, port in system.ports.items() if name not in protected]
    if not open_ports:
        return ""
    noun = "port" if len(open_ports) == 1 else "ports"
    reach = f"{noun} {', '.join(open_ports)} of {system.name} without a password ({cluster.exposed})"
    if isinstance(cluster, RefusesOpenPorts) and not cluster.allows_open_ports:
        raise UsageError(
            f"other hosts could use {reach}: use hosts on which Acked has root, nft and cgroup v2, "
            "or set `allow_open_ports: true` in the file of --nodes-file"
        )
    return f"other hosts can use {reach}"


def receive_repairs(system: System, on_repair: OnRepair | None) -> None:
    """Pass each later `System.report_repair` to `on_repair`."""
    system._on_repair = on_repair


def receive_work(system: System, on_work: OnWork) -> None:
    """Pass each later `System.report_work` to `on_work`."""
    system._on_work = on_work


def background_operations(system: System, level: Level | None) -> Sequence[str]:
    """Return the names of the adapter's methods with which Acked starts background work at a level."""
    may_operate = level in (Level.LOW, Level.MIDDLE) and not isinstance(system, ManagedService)
    return system.background_operations if may_operate and isinstance(system, Maintenance) else ()


def has_levels(system: System) -> bool:
    """Return whether the scenario field `thresholds` changes a setting of the system, or starts an operation."""
    return any(system.traits.thresholds.at(level) or background_operations(system, level) for level in Level)


def routed_client(system: System, process: int) -> Client:
    """Return a new client that finds its node through the system's own driver, or else through `System.route`."""
    if isinstance(system, ClientRouting):
        return system.routed_client(process)
    return RoutedClient(system.client, system.route, process)


async def status_of(system: System, node: str) -> NodeStatus:
    """Return a node's status, and cache it for `System.route`. Raises NodeError on failure or after 3 seconds.

    Raises PluginError if the adapter returns anything but a valid `NodeStatus`.
    """
    try:
        async with asyncio.timeout(STATUS_S):
            status = await system.status(node)
    except (NodeError, OSError, OperationFailed) as error:
        if last := system._last_statuses.get(node):  # from now on, prefer any primary that does answer
            system._last_statuses[node] = replace(last, epoch=-1)
        if isinstance(error, NodeError):
            raise
        raise NodeError(f"{node}: {str(error) or 'timed out'}") from error
    status = _validated(status)
    # Put the newest answer first, so that a running primary is preferred to a crashed primary of the same epoch.
    others = {other: last for other, last in system._last_statuses.items() if other != node}
    system._last_statuses = {node: status, **others}
    return status


def _validated(status: object) -> NodeStatus:
    """Return a copy of a status that contains only built-in types, so that it can be recorded."""
    if not isinstance(status, NodeStatus):
        raise PluginError(f"`status` must return a NodeStatus, but it returned {status!r:.100}")
    try:
        return msgspec.convert(msgspec.to_builtins(status, enc_hook=to_builtin), NodeStatus)
    except (TypeError, msgspec.ValidationError) as error:
        raise PluginError(f"`status` returned an invalid NodeStatus: {error}") from error


async def database_pids(system: System, machine: Machine, *, kill: bool = False) -> Collection[int]:
    """Return the ids of a machine's database processes, excluding any coordinator. With `kill`, kill them too."""
    names = system.traits.database_processes
    if names and isinstance(machine, NamedProcesses):
        return {pid for name in names for pid in await machine.find_processes(name, kill=kill)}
    if kill and isinstance(machine, Killable):
        return await machine.kill()
    return await machine.alive()


async def wait_for_roles(system: System) -> None:
    """Wait until every node has a role and none is joining. The caller must limit the wait."""
    async for _ in polls(every_s=0.1):
        if not await find_unready(system):
            return


async def find_unready(system: System) -> list[str]:
    """Return a description of each node that does not answer, has no role, or is still joining."""

    async def describe_problem(node: str) -> str:
        try:
            status = await status_of(system, node)
        except NodeError:
            return f"{node} does not answer"
        if status.role is Role.UNKNOWN:
            return f"{node} has no role" + (f" ({status.note})" if status.note else "")
        return f"{status.joining[0]} is still joining" if status.joining else ""

    problems = await together(describe_problem(node) for node in system.machines)
    return list(dict.fromkeys(problem for problem in problems if problem))


async def find_primary(system: System) -> str:
    """Ask all nodes, and return the primary with the highest epoch. Raises NodeError if none answers as one."""
    statuses = {}

    async def sample(node: str) -> None:
        with contextlib.suppress(NodeError):
            statuses[node] = await status_of(system, node)

    await together(map(sample, system.machines))
    if primary := primary_of(statuses):
        return primary
    raise NodeError("no node reports that it is the primary")


def shortest_timeout_s(system: System) -> float:
    """Return the system's shortest timeout, but at most ten seconds."""
    return min([10.0, *(timeout.seconds for timeout in system.timeouts if timeout.seconds)])


def primary_of(statuses: Mapping[str, NodeStatus]) -> str | None:
    """Return the primary with the highest epoch, since a replaced primary may still report that role."""
    primaries = [node for node, status in statuses.items() if status.role is Role.PRIMARY]
    return max(primaries, key=lambda node: statuses[node].epoch, default=None)
