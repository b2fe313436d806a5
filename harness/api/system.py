"""The base class of adapters, and the records that its methods exchange with Acked.

An adapter is a subclass of `System` that tells Acked how to start a database, how to talk to it, and what it
guarantees. Acked finds an adapter by its entry point (group `acked.systems`) or by path (`./mine.py:MySystem`).
"""

import asyncio
import enum
from abc import abstractmethod
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import Any, NamedTuple, Protocol

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from harness.api.capabilities import Killable, NamedProcesses
from harness.api.clients import RoutedClient
from harness.api.compose import Compose
from harness.api.configuration import Configuration, Deployment, Fix, Procedure, Risk, ServerSetting
from harness.api.contract import Contract, Guarantee, Mode
from harness.api.events import NodeEvent
from harness.api.fault_scenario import FaultScenario
from harness.api.injection import Effect
from harness.api.machine import DISK_MB, Cluster, Machine
from harness.api.options import Options
from harness.api.planning import Bug, KnownBadConfiguration, Setup, SetupConstraints
from harness.api.protocol import ProtocolSimulator
from harness.api.server_failures import Absence
from harness.errors import NodeError, OperationFailed, PluginError, SettingError, UsageError
from harness.history.recorder import to_builtin
from harness.plugins import Plugin
from harness.randomness import Draws
from harness.tasks import together

OPERATOR_WAITS = "the operator waits for"
"""The prefix of the error message that is used when no replica is safe to promote."""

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
    """The user's own configuration. Only a `ConfigurableSystem` receives one."""
    compose: Compose | None = None
    """The user's own deployment. Only the system `compose` receives one."""
    ready_s: float = 60.0
    """How long the system may take to start."""


class Role(enum.StrEnum):
    """The role that a node reports for itself."""

    PRIMARY = "primary"
    """The node is the leader and currently accepts writes."""
    REPLICA = "replica"
    """The node stores data, and follows a primary or waits for one."""
    WITNESS = "witness"
    """The node votes in elections, but stores no data."""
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
    """Whether an election may rely on the node's log. This is false after its disk was wiped, for example."""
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


class ServerOrigin(Struct, frozen=True, kw_only=True):
    """Identifies the server binary that was tested."""

    source: str
    """Where the binary came from, such as a package."""
    program: str
    sha256: str
    package_sha256: str | None = None
    """The hash of the package, if Acked downloaded it."""


class Inspection(Struct, frozen=True, kw_only=True):
    """The result of checking a node's files. `by` names the tool, and `damage` has one line for each problem."""

    by: str
    damage: tuple[str, ...] = ()


class Repair(Struct, frozen=True, kw_only=True):
    """An operator's step that the adapter performed so that a node could start or rejoin."""

    node: str
    at_ns: int
    """The time since the run began."""
    what: str
    """What the adapter did, such as "deleted the empty lock file"."""


OnRepair = Callable[[str, str], None]
"""Receives the name of a node, and what was done to repair it."""


class Client(Protocol):
    """The connection of one client process to one node. A client needs no base class.

    The client needs a coroutine method for each operation that the workload uses. A method returns a `Reply`, or
    raises OperationFailed for a definite failure. Any other exception leaves the outcome unknown.

    - `append(key, element)` appends to a list, `add(key, element)` adds to a set, and `put(key, value)` writes a
      register.
    - `get(key)` reads as an application would. It must fail on a node that cannot serve the primary's data.
    - `cas(key, old, new)` returns whether it changed the value.
    - `increment(key, by)` returns the new value.
    - `txn([(f, key, value), ...])` runs the list as a transaction, and returns it with the values read filled in.
    - `peek(keys)` returns this node's values, even if they are stale. If the client implements `txn`, the values
      must come from a single snapshot.
    - `get_within(key, max_lag_ms)` reads from this node, and fails if the node may lag by more than `max_lag_ms`.
    """

    async def close(self) -> None:
        """Close the connection. This method must not raise."""


class System(Plugin):
    """The base class of an adapter, which tells Acked how to run a replicated system.

    An adapter must define `modes`, `ports`, `timeouts`, `contract`, `start`, `status` and `client`. They have no
    defaults, because every verdict depends on them. Attributes can be set on the class or in `__init__`. Methods
    must never block the event loop: call a synchronous driver with `asyncio.to_thread`.
    """

    entry_point_group = "acked.systems"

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

    def __init__(self, config: SystemConfig) -> None:
        """Check that the system supports the mode, and store `self.config`.

        In a subclass, call this first. Then read `config.settings`, and raise SettingError if one is invalid. Open
        files and sockets only in `setup`, because Acked also instantiates the adapter to analyze a recorded run.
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

    # Systems whose replication the adapter does not control

    knows_mode: bool = True
    """If false, the contract's mode is a placeholder. Reports omit it, and it makes no scenario inapplicable.
    The fuzzer then destroys disks only on request. Set this on the class."""

    failover_deadline_s: float = 0.0
    """If set, `timeouts` are only estimates. Fault scenarios then wait up to this long for the failover itself."""

    def choose_checkers(self, guarantee: Guarantee | None) -> Sequence[str] | None:
        """Return the names of the checkers to run, or None for all that suit the workload."""
        return None

    async def primary_lags(self, primary: str) -> bool:
        """Return whether the primary lacks data of another node that accepts writes by design.

        Define this only if replicas need not recover. Acked then waits for a single primary, and reads only it.
        """
        raise NotImplementedError

    # Setup and teardown

    @cached_property
    def name(self) -> str:
        """The system's name in reports. By default it is the name of the class."""
        return type(self).__name__

    disk_mb: int = DISK_MB
    """The size of each machine's disk in MiB, unless the scenario sets one."""

    key_bytes: int = 0
    """A key length in bytes that the system accepts. Acked pads keys to this length when it must fill a disk."""

    async def setup(self, cluster: Cluster) -> None:
        """Prepare the machines. Called once, before any node starts. `self.machines` is available from here on."""

    async def form(self) -> None:
        """Form the cluster and create the clients' table. Called once, after the first `start` on every machine.

        The servers may not be answering yet. After this method returns, Acked waits until every node has a role
        and has received an initial test write.
        """

    async def disconnect(self) -> None:
        """Close the adapter's own connections within a few seconds. May be called twice, or without `setup`."""

    # Clients

    client_class: type | None = None
    """The class of the clients. If set, Acked rejects a workload with unsupported operations before the run."""

    reusable_clients: bool = False
    """Whether a client remains usable after a timeout. The scenario field `keep_clients` requires this."""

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
        if (primary := primary_of(statuses)) is None:
            raise OperationFailed("no node reports that it is the primary")
        return primary

    def routed_client(self, process: int) -> Client:
        """Return a client that follows `route`. Override this to test a driver that finds the primary itself."""
        return RoutedClient(self.client, self.route, process)

    # Operator actions

    pinned: Collection[str] = ()
    """The nodes to which the fault `pin-clients` currently pins clients. The adapter must not fence or reconfigure
    them, so a pinned primary keeps acting as primary even after it has been replaced."""

    _on_repair: OnRepair | None = None

    def report_repair(self, node: str, what: str) -> None:
        """Call this after an operator's step without which `node` could not start or rejoin. Do not override it.

        `what` is a phrase such as "deleted the empty lock file". Reports show it as a note next to the verdict.
        Perform only steps that the system's manual documents, and only when they are needed.
        """
        if self._on_repair:
            self._on_repair(node, what)

    async def stop(self, node: str) -> None:
        """Ask a node's server to shut down, as its service unit would. Acked waits until its processes exit.

        By default SIGTERM goes to all processes, or to the first of the `database_processes`.
        """
        await self.machines[node].terminate(*self.database_processes[:1])

    async def upgrade(self, node: str) -> str:
        """Install another release on a stopped node, and return its version. By default nothing is changed."""
        return ""

    async def switch_over(self, node: str) -> None:
        """Make the running primary hand over to `node`, following the system's documented procedure.

        Raise OperationFailed if the primary certainly kept its role, and NodeError if the outcome is unknown.
        Without this method, Acked tests no switchover.
        """
        raise NotImplementedError

    switchover_by: str = "the adapter"
    """Who performs `switch_over`, as shown in the report: the system's own command, or "Acked's operator"."""

    async def promote(self, node: str, *, force: bool = False) -> None:
        """Make `node` the primary, even if it lags. Without this method, Acked skips every manual failover.

        With `force`, override the system's safety checks. Raise OperationFailed if the node was certainly not
        promoted, and NodeError if the outcome is unknown.
        """
        raise NotImplementedError

    async def compare(self, one: str, other: str) -> int | None:
        """Return how far the log of `one` is ahead of the log of `other`, or None if they may have diverged.

        Only the sign matters. Count every entry that a node would keep if it were promoted, even if the entry is
        not applied yet. Either node may be the old primary. Raise NodeError if a node does not answer.

        Without this method, Acked compares `NodeStatus.flushed`, and does not promote a node when a run ends
        without a primary.
        """
        raise NotImplementedError

    operations: Mapping[str, Collection[Effect]] = {}
    """The methods that the fault `operate` may invoke, and their effects. A method without effects must not cause
    any lost writes.

    Each method is a coroutine `method(node, **args)`. It returns a sentence that describes what it observed, or a
    mapping from each affected node to such a sentence, or a tuple of `Evidence`. It raises OperationFailed if it
    certainly changed nothing.
    """

    database_processes: tuple[str, ...] = ()
    """The names of the database's processes, main process first. Set this if a coordinator such as etcd also runs.

    Some faults kill only these processes, so `start` must not restart a coordinator that is still running.
    """

    intended_exits: Sequence[str] = ()
    """Regular expressions for the exits that are part of the server's design, such as those of fencing.

    They are searched in the line that Acked quotes for an exit. A matching exit is no crash and no finding, but
    the server must still return after the faults. Of the fatal signals, only SIGABRT can be intended.
    """

    # Information for the report

    async def version(self, node: str) -> str:
        """Return the exact version of a running node, or raise NodeError. By default the report has no version."""
        return ""

    async def origin(self, node: str) -> ServerOrigin | None:
        """Return where a node's server binary came from, or raise NodeError. By default the report omits this."""
        return None

    async def settings(self, node: str) -> Sequence[ServerSetting]:
        """Return the settings that affect durability, or raise NodeError. `node` is the initial primary."""
        return ()

    def log_files(self, machine: Machine) -> tuple[str, ...]:
        """Return paths on the machine to save with the run. Acked always saves the output of the processes."""
        return ()

    # Additional evidence

    async def open_copy(self, node: str) -> None:
        """Make a replica readable for the final reads. Needed only if clients normally cannot read replicas."""

    async def inspect(self, node: str) -> Inspection | None:
        """Check a node's files with the system's own tool at the end of the run, or raise NodeError."""
        return None

    def report(self, node: str, line: bytes, origin_ns: int) -> NodeEvent | None:
        """Convert a line of a node's standard output to a `NodeEvent`, or return None to ignore the line.

        Node events, such as "stored entry 5" or "was elected", let Acked track every copy of a write. A node must
        print each event before it acts on it. An event's time is the node's CLOCK_MONOTONIC minus `origin_ns`.
        Without this method, Acked relies on status samples and on the injected faults.
        """
        raise NotImplementedError

    async def identity(self, node: str) -> str:
        """Return an id of the server behind a node's endpoint. It must change on failover, but not on restart.

        Raise NodeError while no server accepts writes. Without this method, Acked skips the fault
        `failover-command`.
        """
        raise NotImplementedError

    # Used by `acked verify` and `acked fuzz`. Set these on the class.

    fault_scenarios: Mapping[str, FaultScenario] = {}
    """Additional fault scenarios for `acked verify`, by name. They cannot replace built-in scenarios."""

    known_bad_configurations: Sequence[KnownBadConfiguration] = ()
    """Modes that are known to lose writes in a given scenario."""

    title: str = ""
    """The name in the first line of the output, if it differs from the name that users type."""

    examples: Path | None = None
    """A directory of scenario files, which `acked verify --full` runs."""

    planted_bugs: Mapping[str, Bug] = {}
    """The deliberate bugs that the setting `bug` can enable, to test that Acked finds them."""

    snapshot_settings: Mapping[str, Any] = {}
    """Settings for the scenario `crash-points`. They should cause a snapshot every few hundred writes."""

    crash_settings: Mapping[str, Any] = {}
    """Settings for the full-disk scenario. They should make the server allocate new disk space quickly."""

    probe_settings: Mapping[str, Any] = {}
    """Settings for the probe, a run that stalls flushes to see which copies an acknowledgement waits for. They
    must set any client timeout to ten seconds."""

    triggers: tuple[str, ...] = ()
    """The moments in the protocol at which the simulator can inject a fault, such as `before-send-append`."""

    only_backend: str = ""
    """The name of a backend, if the system can run on no other."""

    simulated_program: str = ""
    """The Python module that `start` runs, if the backend `sim` can simulate the system. Such a system must
    override `route` or `routed_client`, because the defaults rely on status polling, which simulations omit."""

    def why_not_applicable(self, scenario: str, nodes: int) -> str:
        """Return why Acked must not run a fault scenario, which needs this many data nodes, or "" to run it."""
        return ""

    @staticmethod
    def draw_setup(draws: Draws, wanted: SetupConstraints) -> Setup:
        """Generate a fuzzing scenario's settings and workload. Without this method, only the faults vary."""
        raise NotImplementedError

    @staticmethod
    def protocol_simulator() -> ProtocolSimulator | None:
        """Return a simulator of the system's protocol, if it has one, for `acked verify` and `acked fuzz`."""
        return None


class ConfigurableSystem(System):
    """An adapter that can also read the server's own configuration files, for `--config`.

    If `SystemConfig.configuration` is set, the adapter ignores `SystemConfig.mode` and derives the contract's mode
    from the settings. `setup` and `start` must also work on a cluster that consists of only the first machine.
    """

    refusal: str
    """A regular expression for the output of a server that rejects its settings. Group 1 captures the reason."""

    failover_by: str = ""
    """Who replaces a failed primary if the contract's failover is automatic. Empty if Acked does."""

    @staticmethod
    @abstractmethod
    def read_config(files: Sequence[Path]) -> Configuration:
        """Read the files and their includes. Later files take precedence. Errors must not quote their contents."""

    @abstractmethod
    async def settings(self, node: str) -> Sequence[ServerSetting]:
        """Return the settings that affect durability, and any others from which the adapter derives its contract.

        Raise UsageError if the configuration is invalid.
        """

    @abstractmethod
    def deployment(self) -> Deployment:
        """Describe the cluster that Acked builds from the configuration."""

    @abstractmethod
    async def which_release(self, node: str) -> str:
        """Return which server version is in use and how to select another, or "" if there is no server.

        Acked shows this text if the server rejects the configuration.
        """

    @abstractmethod
    def risks(self) -> Iterable[Risk]:
        """Yield the risks of these settings, the most severe first."""

    @abstractmethod
    def procedure(self, fix: Fix) -> Procedure:
        """Return the steps that change the current settings to the settings in `fix`."""


class RecoveryWait(NamedTuple):
    """What a `DeployedSystem` needs to wait for its servers after the faults."""

    recovery_s: float
    warn: Callable[[str], None]
    """Records a note that does not affect the verdict."""
    find_shortage: Callable[[float], str]
    """Returns `Absence.shortage` for a wait that ends now, and that has lasted this many seconds."""


class DeployedSystem(System):
    """An adapter for a deployment whose nodes are not known until it has been started once."""

    undiscovered: Path | None
    """The file that describes the deployment, or None if the scenario already records the machines' roles."""

    @abstractmethod
    def export_secrets(self) -> Mapping[str, Any]:
        """Move secrets into this process's environment, and return the scenario fields without them."""

    @abstractmethod
    async def discover(self) -> tuple[Mapping[str, Any], Sequence[str]]:
        """Return the scenario fields that record the role of each machine, and lines that describe the roles."""

    @abstractmethod
    async def caveats(self) -> Sequence[str]:
        """Return sentences about what was changed or left untested in the deployment, which is running."""

    @abstractmethod
    async def describe_wait(self) -> str:
        """Return a clause that says why `setup` or `discover` has not returned yet. Secrets must be masked."""

    @abstractmethod
    async def find_erased_replicas(self) -> Sequence[Absence]:
        """Return the replicas if all of them have deleted their own data while the primary is down."""

    @abstractmethod
    async def wait_for_servers(self, wait: RecoveryWait) -> Sequence[Absence]:
        """After the faults, wait for the database, its manager and its proxies. Return those that stay away."""

    @abstractmethod
    async def wait_for_replicas(self, replicas: Sequence[str], wait: RecoveryWait) -> Sequence[Absence]:
        """Wait until `replicas` have the writes made since `wait_for_servers`. Return those that lack them."""

    @abstractmethod
    def fields_for_retry(self) -> Mapping[str, Any]:
        """Return the scenario fields that give the deployment more time to settle when a run is retried."""


async def set_up(system: System, cluster: Cluster, *, on_repair: OnRepair | None = None) -> None:
    """Give a system its machines, and let it prepare them. `on_repair` receives each `System.report_repair`."""
    system._on_repair = on_repair
    system.machines = cluster.machines
    await system.setup(cluster)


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
    system._last_statuses = {node: status} | system._last_statuses | {node: status}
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
    if (names := system.database_processes) and isinstance(machine, NamedProcesses):
        return {pid for name in names for pid in await machine.find_processes(name, kill=kill)}
    return await (machine.kill() if kill and isinstance(machine, Killable) else machine.alive())


async def wait_for_roles(system: System) -> None:
    """Wait until every node has a role and none is joining. The caller must limit the wait."""
    while await find_unready(system):  # noqa: ASYNC110 - the nodes must be polled
        await asyncio.sleep(0.1)


async def find_unready(system: System) -> list[str]:
    """Return a description of each node that does not answer, has no role, or is still joining."""

    async def ask(node: str) -> str:
        try:
            status = await status_of(system, node)
        except NodeError:
            return f"{node} does not answer"
        if status.role is Role.UNKNOWN:
            return f"{node} has no role" + (f" ({status.note})" if status.note else "")
        return f"{status.joining[0]} is still joining" if status.joining else ""

    return list(dict.fromkeys(filter(None, await together(map(ask, system.machines)))))


def shortest_timeout_s(system: System) -> float:
    """Return the system's shortest timeout, but at most ten seconds."""
    return min([10.0, *(timeout.seconds for timeout in system.timeouts if timeout.seconds)])


def primary_of(statuses: Mapping[str, NodeStatus]) -> str | None:
    """Return the primary with the highest epoch, since a replaced primary may still report that role."""
    primaries = [node for node, status in statuses.items() if status.role is Role.PRIMARY]
    return max(primaries, key=lambda node: statuses[node].epoch, default=None)
