"""The base class of adapters for systems in which every node accepts writes."""

import asyncio
from collections.abc import Collection

from harness.api.contract import Contract, CopyRules, Failover, FailoverRules, Mode, Permit, ReadRules
from harness.api.events import Medium
from harness.api.system import NodeStatus, Role, System, Timeout
from harness.errors import SettingError, UsageError


class LeaderlessSystem(System):
    """A system without a primary, or one that hides its primary from clients. It runs the workload `set`.

    An adapter must define `ports`, `copies`, `on_disk`, `start` and `client`. Its mode is only a name for reports.
    """

    modes: Collection[Mode] = (Mode.QUORUM,)
    timeouts: tuple[Timeout, ...] = ()

    copies: int
    """The number of nodes that have stored a write when it is acknowledged."""

    on_disk: bool
    """Whether those nodes have flushed the write. If not, a power cut may destroy their copies."""

    def contract(self) -> Contract:
        """Return the contract that `copies` and `on_disk` describe. Raises SettingError for too few nodes."""
        nodes = self.config.nodes
        if not 1 <= self.copies <= len(nodes):
            raise SettingError("nodes", f"`copies` is {self.copies}, but must be from 1 to {len(nodes)}")
        if not self.ports:
            raise UsageError(f"the `ports` of {self.name} must begin with the port for clients")
        medium = Medium.DISK if self.on_disk else Medium.MEMORY
        place = "on disk" if self.on_disk else "in the page cache"
        return Contract(
            mode=self.config.mode,
            nodes=nodes,
            copies=CopyRules(count=self.copies, replica_storage=medium, any_majority=True),
            failover=FailoverRules(kind=Failover.NONE),
            reads=ReadRules(stale_reads=True),
            permits=(Permit.COPIES_LOST,),
            guarantee=f"{place} on {self.copies} of {len(nodes)} nodes",
        )

    async def status(self, node: str) -> NodeStatus:
        """Report `Role.PEER` if the node is ready. By default, this connects to the first of `ports`."""
        port = next(iter(self.ports.values()))
        _, writer = await asyncio.open_connection(self.machines[node].address, port)
        writer.close()
        return NodeStatus(role=Role.PEER)

    async def route(self, turn: int, current: str | None) -> str:
        """Return each node in turn. The clients of a run do not ask, because each is assigned to a node."""
        return self.config.nodes[turn % len(self.config.nodes)]
