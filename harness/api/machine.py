"""The interface of machines and clusters.

Every backend implements `Machine` and `Cluster`. Each optional capability is a separate protocol, which
callers test with `isinstance`. `Cluster.missing` explains why a capability is unavailable.
"""

import signal
from abc import abstractmethod
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple, Protocol, runtime_checkable

from msgspec import Struct

from harness.errors import MissingError
from harness.history.history import Time

CLIENTS = "clients"
"""The name of the harness's own end of the network."""

MACHINE = "machine"
"""The value of `UnexpectedExit.process` if the whole machine died."""

Capability = Callable[..., object]
"""A protocol of machines or of their network, or an optional method such as `System.promote`."""

Link = tuple[str, str]
"""A direction of traffic: (from, to), machine names or CLIENTS."""

OnLine = Callable[[int, bytes], None]
"""Receives the arrival time (CLOCK_MONOTONIC, ns) and the text of each output line, without the newline."""

OnMachineLine = Callable[[str, int, bytes], None]
"""Like OnLine, with the machine's name as the first argument."""


class UnexpectedExit(Struct, frozen=True, kw_only=True):
    """The unexpected end of a supervised process: no fault or `stop` ended it, and no caller waited for it.

    A negative `status` is a signal. `last_line` is the line of its last output that gives the reason, and `log`
    is a path within the run's directory. A machine reports `at_ns` as CLOCK_MONOTONIC, and the run converts it to
    time since its origin.
    """

    node: str
    process: str
    at_ns: int
    status: int
    last_line: str = ""
    log: str = ""

    @property
    def description(self) -> str:
        """What happened, in one line without the time."""
        if self.process == MACHINE:
            what = f"the machine {self.node} is gone, with all that ran on it"
        else:
            what = f"{self.process} on {self.node} {_ending(self.status)}"
        detail = f": {self.last_line}" if self.last_line else ""
        return f"{what}{detail}" + (f" ({self.log})" if self.log else "")


def _ending(status: int) -> str:
    if status >= 0:
        return f"exited with status {status}"
    try:
        return f"was killed by {signal.Signals(-status).name}"
    except ValueError:
        return f"was killed by signal {-status}"


OnUnexpectedExit = Callable[[UnexpectedExit], None]
"""Receives each death as soon as it is known."""


class ClockSample(Struct, frozen=True, kw_only=True):
    """One comparison of a machine's monotonic clock with the harness's clock.

    At harness time `at_ns`, the machine was ahead by `ahead_ns` ± `error_ns`. The error is half the round trip,
    which is a strict bound (Cristian, 1989). `start` identifies the boot, because each boot resets the clock. A
    machine is sampled after each boot before anything runs on it.
    """

    at_ns: int
    ahead_ns: int
    error_ns: int
    start: str = ""


OnClock = Callable[[str, ClockSample], None]
"""Receives a machine's name and a sample of its clock."""

DISK_MB = 256
"""The default size of a machine's disk."""

LOG_LIMIT_MB = 64
"""The default size limit of a log."""

LOG_CUT = "--- acked: this log is not complete"
"""The start of the line that marks a gap in a log."""


class ClusterConfig(Struct, frozen=True, kw_only=True):
    """The input from which a backend builds a cluster.

    Process output goes to `directory/logs/<machine>/`, and the machines' working files go to
    `directory/machines/`. A log that reaches `log_limit_mb` ends with a LOG_CUT line. The same limit applies to
    each `Machine.get`.

    `ports` are the system's TCP ports by name. Machines that share their
    network with other servers must keep the run away from those: `up` and `Machine.start` raise NodeError if a
    stranger listens on one of the ports, and `on_stranger` receives the same message if one begins to.

    `needs` are the capabilities that the run's faults need, or None if the faults are not known in advance. A
    cluster may leave out the preparation of any other capability. `disk_mb` is the size of each machine's disk.

    `on_line` receives the standard output of all supervised processes, which is then left out of the logs.
    `on_clock` receives periodic samples from machines that have their own clocks. All callbacks run on the event
    loop, and must neither block nor raise.
    """

    names: tuple[str, ...]
    directory: Path
    ip: int = 4
    seed: int = 0
    log_limit_mb: int = LOG_LIMIT_MB
    disk_mb: int = DISK_MB
    needs: frozenset[Capability] | None = frozenset()
    ports: Mapping[str, int] = {}
    on_stranger: Callable[[str], None] | None = None
    on_line: OnMachineLine | None = None
    on_unexpected_exit: OnUnexpectedExit | None = None
    on_clock: OnClock | None = None


class Completed(Struct, frozen=True, kw_only=True):
    """A command that ended: its exit status and what it printed."""

    returncode: int
    stdout: bytes
    stderr: bytes


class Process(Protocol):
    """A supervised process: its output is kept in a log and passed on line by line."""

    @property
    def name(self) -> str:
        """The name under which it was started."""

    @property
    def returncode(self) -> int | None:
        """Its exit status (negative: the signal), or None while it runs."""

    async def wait(self) -> int:
        """Wait for the process and return its exit status. Its end is then not reported as a `UnexpectedExit`."""

    async def stop(self, *, grace_s: float = 2.0) -> None:
        """Ask it to end (SIGTERM), and kill it after `grace_s`."""


class Machine(Protocol):
    """A host that runs one member of the cluster.

    `directory` is an absolute path on the machine for the system's data: it survives kills and, as far as
    it was flushed, power cuts. `address` is reachable from every machine and from the clients.
    """

    @property
    def name(self) -> str:
        """Its name in the cluster (n1, n2, …)."""

    @property
    def address(self) -> str:
        """Its IP address on the cluster's network."""

    @property
    def directory(self) -> str:
        """Where the system keeps its data."""

    @abstractmethod
    async def run(
        self,
        argv: Sequence[str],
        *,
        stdin: bytes = b"",
        timeout_s: float = 30.0,
        env: Mapping[str, str] | None = None,
    ) -> Completed:
        """Run a command to completion. Raises NodeError if the command can't start or times out."""

    @abstractmethod
    async def put(self, local: Path, remote: str) -> None:
        """Copy a file to the machine, and create any missing directories."""

    @abstractmethod
    async def get(self, remote: str, local: Path) -> None:
        """Copy a file or a directory from the machine. Raises NodeError beyond the size limit."""

    @abstractmethod
    async def exists(self, remote: str) -> bool:
        """Return whether a path exists on the machine."""

    @abstractmethod
    async def flush(self, remote: str, *, file_system: bool = False) -> None:
        """Make a file durable, or the names in a directory. With `file_system`, flush the whole disk that holds it.

        Flush only what you wrote, or you save writes that the server would lose. Never run the program `sync`:
        some builds flush the disks of all local machines. Raises NodeError.
        """

    @abstractmethod
    async def start(
        self,
        name: str,
        argv: Sequence[str],
        *,
        env: Mapping[str, str] | None = None,
        on_line: OnLine | None = None,
    ) -> Process:
        """Start a supervised process; its standard output and error go to the machine's log of that name.

        Lines of standard output are also given to `on_line` as they arrive.
        """

    @abstractmethod
    async def alive(self) -> Collection[int]:
        """Return the ids of all processes that now run on the machine for the system under test."""

    @abstractmethod
    async def terminate(self, name: str = "", *, by: int = signal.SIGTERM) -> None:
        """Send a signal that asks processes to end, without waiting for them. Their end is then no `UnexpectedExit`.

        It goes to all processes, or to those that `NamedProcesses` finds by `name`. With 0, nothing is sent.
        """


@runtime_checkable
class UserDirectories(Protocol):
    """A machine with data directories for servers that drop root, and so can't enter `directory`."""

    async def directory_of(self, user: str) -> str:
        """Create a private directory for a user on the machine's disk, and return its path.

        Call this before each start of the server, because a wipe removes the directory. Raises NodeError, for
        example if the user does not exist.
        """


class Elsewhere(Struct, frozen=True):
    """`why` these machines lack a capability, and the `backends` that have it."""

    why: str
    backends: Sequence[str]

    def __str__(self) -> str:
        return f"{self.why}: use backend: {' or '.join(self.backends)}" if self.backends else self.why


class Cluster(Protocol):
    """All machines of one run and the network between them."""

    exposed: str = ""
    """Why other hosts can connect, whose writes would look like invented data. Valid after `up`."""

    patience_s: float = 0.0
    """The `Backend.patience_s` of these machines."""

    @property
    def backend(self) -> str:
        """Return the name of the backend: `local`, `sim`, `ssh`, `vagrant`."""

    @property
    def machines(self) -> Mapping[str, Machine]:
        """Return the machines by name, in order (n1, n2, …)."""

    @property
    def missing(self) -> Mapping[str, str | Elsewhere]:
        """The reason and the fix for each missing capability, by the name of its protocol.

        An entry overrides `isinstance`, and may first appear during `up`.
        """

    async def up(self) -> None:
        """Start all machines."""

    async def down(self) -> None:
        """End all machines and remove everything that `up` made. Safe to call twice and after a failure."""

    def reach(self, source: str, target: str, *, timeout_s: float = 0.5) -> Awaitable[bool]:
        """Probe whether a packet gets from `source` to `target` and back.

        The probe is independent of any injector. `source` may be CLIENTS.
        """


@runtime_checkable
class OwnFiles(Protocol):
    """A machine that does not share the harness's file system. Software must be copied to it first."""

    @property
    def python(self) -> str:
        """The command for Python 3.11 or newer on the machine."""

    @property
    def software(self) -> str:
        """A directory for the system's software, which every user can enter. It survives power cuts and wipes."""


@runtime_checkable
class Watched(Protocol):
    """A cluster that notices when a machine becomes permanently unreachable without a fault."""

    async def lost(self) -> str:
        """Wait until a machine is lost, and return a message about it."""


@runtime_checkable
class OwnTime(Protocol):
    """A cluster that runs in simulated time. Process output arrives without delay."""

    @property
    def time(self) -> Time:
        """The source of the simulated time."""


def describe_unexpected_exits(unexpected_exits: Iterable[UnexpectedExit]) -> tuple[str, ...]:
    """Return a line for each death, with its time."""
    return tuple(
        f"at {unexpected_exit.at_ns / 1e9:.3f} s {unexpected_exit.description}"
        for unexpected_exit in unexpected_exits
    )


class Check(NamedTuple):
    """One check of the host. `detail` gives the finding or the fix. Nothing runs if a `needed` one fails."""

    what: str
    ok: bool
    detail: str
    needed: bool = False


def require(checks: Iterable[Check]) -> None:
    """Raise MissingError with a line for each needed check that failed."""
    if failed := [check.detail for check in checks if check.needed and not check.ok]:
        raise MissingError("\n".join(failed))
