"""The optional interfaces of an adapter.

An adapter declares an optional capability by deriving from its interface as well as from `System`:

    class MySystem(System, ManualFailover, LogComparison): ...

Acked asks for a capability with `isinstance`. It rejects an adapter that lacks a required member of an interface,
and one that defines a member such as `promote` without deriving from its interface.
"""

from abc import abstractmethod
from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import Path

from msgspec import Struct

from harness.api.clients import Client
from harness.api.configuration import Configuration, Deployment, Fix, Procedure, Risk, ServerSetting
from harness.api.contract import Mode
from harness.api.events import NodeEvent
from harness.api.injection import Effect
from harness.api.machine import Machine
from harness.plugins import Interface

BY_THE_END = (1 << 62) - 1
"""The `Corruption.at_ns` of a check at the end of the run, and of a log line without a time."""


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


class Corruption(Struct, frozen=True, kw_only=True):
    """Evidence that the files of a node were corrupt at `at_ns`, which is the time since the run began."""

    node: str
    at_ns: int
    lines: tuple[str, ...]
    """The server's message, or the problems that the check found."""
    by: str = ""
    """The tool that checked the files. It is empty if the server itself reported the corruption."""
    place: str = ""
    """The file and the line number of the server's message."""
    in_unfinished_copy: bool = False
    """Whether the node had begun to copy the files of another node, and had not finished."""


class ManualFailover(Interface):
    """An operator can promote a node. Without this interface, Acked skips every manual failover."""

    pinned: Collection[str] = ()
    """The nodes to which the fault `pin-clients` currently pins clients. The adapter must not fence or reconfigure
    them, so a pinned primary keeps acting as primary even after it has been replaced."""

    @abstractmethod
    async def promote(self, node: str, *, force: bool = False) -> None:
        """Make `node` the primary, even if it lags.

        With `force`, override the system's safety checks. Raise OperationFailed if the node was certainly not
        promoted, and NodeError if the outcome is unknown.
        """


class LogComparison(Interface):
    """The adapter can tell which of two nodes has the longer log.

    Without this interface, Acked compares `NodeStatus.flushed`, and does not promote a node when a run ends
    without a primary.
    """

    @abstractmethod
    async def compare(self, one: str, other: str) -> int | None:
        """Return how far the log of `one` is ahead of the log of `other`, or None if they may have diverged.

        Only the sign matters. Count every entry that a node would keep if it were promoted, even if the entry is
        not applied yet. Either node may be the old primary. Raise NodeError if a node does not answer.
        """


class Switchover(Interface):
    """The running primary can hand over to a replica. Without this interface, Acked tests no switchover."""

    switchover_by: str = "the adapter"
    """Who performs `switch_over`, as shown in the report: the system's own command, or "Acked's operator"."""

    @abstractmethod
    async def switch_over(self, node: str) -> None:
        """Make the running primary hand over to `node`, following the system's documented procedure.

        Raise OperationFailed if the primary certainly kept its role, and NodeError if the outcome is unknown.
        """


class Membership(Interface):
    """An operator can remove a node from the cluster, and add it again. The fault `remove-member` needs this."""

    @abstractmethod
    async def remove_member(self, node: str) -> str:
        """Remove a node through the server's own interface, and return a sentence about the remaining members.

        The node may be the primary, and may be down. Do not stop its server. Succeed if the node is no member.
        Raise OperationFailed if it is certainly still a member, and NodeError if the outcome is unknown.
        """

    @abstractmethod
    async def add_member(self, node: str) -> str:
        """Add a stopped node with a blank disk as a new member, and return a sentence about the members.

        Acked calls this after `remove_member` has succeeded, and then calls `start`. After OperationFailed or
        NodeError, it calls this method again, so succeed if an earlier call has already added the node.
        """


class DependsOnVersion(Interface):
    """Whether the system supports an interface depends on the server's version, which `setup` finds out."""

    @abstractmethod
    def why_too_old(self, interface: type) -> str:
        """Return why the server lacks an interface and what to do. Return "" if it has it, or before `setup`."""


class ClientRouting(Interface):
    """The system's driver finds the primary itself, so Acked does not call `System.route`."""

    @abstractmethod
    def routed_client(self, process: int) -> Client:
        """Return a new client that chooses the node for each operation. `process` is the client's number."""


class NodeEvents(Interface):
    """The nodes print events, such as "stored entry 5", which let Acked track every copy of a write.

    Without this interface, Acked relies on status samples and on the injected faults.
    """

    @abstractmethod
    def report(self, node: str, line: bytes, origin_ns: int) -> NodeEvent | None:
        """Convert a line of a node's standard output to one of `harness.api.events`, or return None to ignore it.

        A node must print each event before it acts on it. An event's time is the node's CLOCK_MONOTONIC minus
        `origin_ns`.
        """


class Diagnostics(Interface):
    """The adapter gives further information about its servers. Override any of the methods."""

    async def origin(self, node: str) -> ServerOrigin | None:
        """Return where a node's server binary came from, or raise NodeError. By default the report omits this."""
        return None

    async def settings(self, node: str) -> Sequence[ServerSetting]:
        """Return the settings that affect durability, or raise NodeError. `node` is the initial primary."""
        return ()

    def log_files(self, machine: Machine) -> tuple[str, ...]:
        """Return paths on the machine to save with the run. Acked always saves the output of the processes."""
        return ()

    async def inspect(self, node: str) -> Inspection | None:
        """Check a node's files with the system's own tool, which must not repair them.

        Acked calls this at the end of a run, and before it rebuilds a node, so the server may be down. If the
        check fails, raise NodeError. Acked then repeats it, and a working node without a result makes the run
        inconclusive. If the check can never run, raise UnsupportedCheck, and the files are reported as not tested.
        A torn end that the server removes is no damage.
        """
        return None


class Maintenance(Interface):
    """The adapter can perform maintenance on a node. Override any of the members."""

    operations: Mapping[str, Collection[Effect] | None] = {}
    """The methods that the fault `operate` may invoke, and their effects, or None if those are unknown. A method
    without effects must not cause any lost writes.

    Each method is a coroutine `method(node, **args)`. It returns a sentence that describes what it observed, or a
    mapping from each affected node to such a sentence, or a tuple of `Evidence`. It raises OperationFailed if it
    certainly changed nothing.
    """

    background_operations: Sequence[str] = ()
    """Those `operations` that start background work, such as a checkpoint. They have no effects and no arguments.

    With low or middle `thresholds`, Acked calls them in this order again and again on every node, also during
    faults. A call may raise NodeError, OperationFailed or OSError, and is canceled after ten seconds.
    """

    def upgrades(self) -> bool:
        """Return whether `upgrade` installs another release. If so, the matrix tests mixed versions."""
        return False

    async def upgrade(self, node: str) -> str:
        """Install another release on a stopped node, and return its version. By default nothing is changed."""
        return ""


class ColdStandby(Interface):
    """Clients cannot read a replica until it has been opened."""

    @abstractmethod
    async def open_copy(self, node: str) -> None:
        """Make a replica readable for the final reads."""


class ManagedService(Interface):
    """A node is an endpoint whose server a provider replaces. The fault `failover-command` needs this."""

    @abstractmethod
    async def identity(self, node: str) -> str:
        """Return an id of the server behind a node's endpoint. It must change on failover, but not on restart.

        Raise NodeError while no server accepts writes.
        """


class ServerConfiguration(Diagnostics):
    """The adapter can read the server's own configuration files, for `--config`.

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
        """Return the instructions that change the current settings to the settings in `fix`."""

    def settings_for(self, mode: Mode) -> Fix:
        """Return the fewest changes to the current settings that select `mode`, for a comparison of modes.

        Return none if the settings already select it. Acked refuses a mode that the changes do not select.
        """
        return {}
