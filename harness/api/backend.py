"""The base class of the backends, such as `local` and `ssh`.

The user's own hosts, and how to log in to them.

These records hold no secrets. Passwords come from the environment (see `docs/how-to/use-your-hosts.md`).
"""

from abc import abstractmethod
from asyncio import AbstractEventLoop
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path

from msgspec import Struct

from harness.api.machine import Check, Cluster, ClusterConfig
from harness.api.planning import DefaultMatrix
from harness.plugins import Plugin


class Host(Struct, frozen=True, kw_only=True):
    """One host. An empty field takes its value from ssh_config or from the usual default.

    `host` is a name, an ssh_config alias or an IP address. `address` is the IP address on the cluster's network.
    Acked keeps all its files in `directory`. With `sudo`, the agent runs as root. `device` is a block device that
    Acked may overwrite and break. Only code that created the host can set it, and a file of hosts can't.
    """

    host: str
    user: str = ""
    port: int = 0
    identity: str = ""
    address: str = ""
    directory: str = ""
    python: str = "python3"
    sudo: bool = False
    device: str = ""

    @property
    def destination(self) -> str:
        """The host as user@host:port."""
        port = f":{self.port}" if self.port else ""
        user = f"{self.user}@" if self.user else ""
        return f"{user}[{self.host}]{port}" if ":" in self.host and port else f"{user}{self.host}{port}"


class Hosts(Struct, frozen=True, kw_only=True):
    """The hosts of a cluster in node order, and their common settings.

    `known_hosts` is a file of host keys that is used in addition to OpenSSH's files, and defaults to Acked's own
    file. `accept_new` adds unknown hosts to it. `ssh_config` replaces OpenSSH's configuration. Machines answer
    probes on `probe_port`. A machine heals itself after `patience_s` without contact to the harness.
    """

    hosts: tuple[Host, ...]
    known_hosts: str = ""
    accept_new: bool = False
    ssh_config: str = ""
    probe_port: int = 7399
    patience_s: float = 60.0


class Backend(Plugin):
    """Makes the cluster of each run. Acked calls the class without arguments."""

    entry_point_group = "acked.backends"

    no_shell: str = ""
    """On the class, if the nodes are only addresses of the user's servers: why a system can't run a program."""

    @abstractmethod
    def cluster(self, config: ClusterConfig) -> Cluster:
        """Return a cluster that is not up yet."""

    @property
    def patience_s(self) -> float:
        """The extra time that slow machines get for the start, each injection, each heal and the recovery.

        The scenario's time stands still during each injection and each heal, so its steps keep their order.
        """
        return 0.0

    def enter(self) -> None:
        """Prepare this process, once, before it starts any thread or event loop.

        May continue in a child process while the caller becomes its supervisor and exits with its status.
        """

    def refuse_directory(self, directory: Path) -> None:
        """Raise UsageError for a directory that the machines can't see. The directory may not exist yet."""

    def probe_host(self, directory: Path) -> Sequence[Check]:
        """Check this host, for `acked doctor` and before a batch. The empty `directory` lies beside the runs."""
        return ()

    def default_matrix(self) -> DefaultMatrix | None:
        """Return the part of the matrix that runs by default on this host, or None for all of it."""
        return None

    def provision(self, nodes: int, say: Callable[[str], None]) -> AbstractContextManager[None]:
        """Make and reserve machines that the runs of a command share, one run at a time. Raises an AckedError.

        At the end, remove those that this call made. `say` receives lines for the user.
        """
        return nullcontext()

    def new_event_loop(self) -> AbstractEventLoop:
        """Return the loop on which the seed determines the whole run. Only a simulator has this."""
        raise NotImplementedError

    def on_hosts(self, hosts: Hosts) -> "Backend":
        """Bind a backend that runs on the user's hosts to them. A cluster of n nodes uses the first n hosts."""
        raise NotImplementedError

    async def clean_up(self) -> Mapping[str, str]:
        """Remove the leftovers of any run from the hosts. Return an error for each host, empty on success."""
        raise NotImplementedError
