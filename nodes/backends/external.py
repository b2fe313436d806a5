"""Machines that Acked neither starts nor enters, such as those of a managed database.

The system's settings say how to connect. The only fault is a command of the user's (`faults.operator`).
"""

from collections.abc import Collection, Mapping
from typing import Any, NoReturn

from typing_extensions import override

from harness.api import Backend, Cluster, ClusterConfig, Machine, UsageError


class ExternalMachine(Machine):
    """A name for an endpoint. Everything that needs a shell raises UsageError."""

    name = ""

    def __init__(self, name: str) -> None:
        self.name = name

    @override
    async def alive(self) -> Collection[int]:
        return ()

    def _no_shell(self, *_: Any, **__: Any) -> NoReturn:
        raise UsageError(ExternalBackend.no_shell)

    run = put = get = exists = flush = start = terminate = _no_shell
    address = directory = property(_no_shell)


class ExternalBackend(Backend):
    """The addresses of servers that somebody else runs."""

    no_shell = "external machines have no shell: use a system that only connects, such as `managed`"

    @override
    def cluster(self, config: ClusterConfig) -> Cluster:
        return ExternalCluster(config)


class ExternalCluster(Cluster):
    """Endpoints. The clients use the network of the harness's host."""

    backend = "external"
    machines: Mapping[str, Machine] = {}
    missing: Mapping[str, str] = {}

    def __init__(self, config: ClusterConfig) -> None:
        self.machines = {name: ExternalMachine(name) for name in config.names}

    async def up(self) -> None:
        """Start nothing: the servers run already."""

    async def down(self) -> None:
        """Leave the servers running."""

    @override
    async def reach(self, source: str, target: str, *, timeout_s: float = 0.5) -> bool:
        raise UsageError("the network of external machines can't be probed")
