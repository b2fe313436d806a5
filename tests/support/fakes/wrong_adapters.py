"""Adapters of the reference store, each with one mistake or its fix."""

import asyncio
from typing import Any

from msgspec.structs import replace

from harness.api import (
    Contract,
    NodeError,
    NodeStatus,
    Reply,
    SystemConfig,
    Timeout,
    Traits,
    Visibility,
    wait_for_roles,
)
from harness.api.clients import RoutedClient
from nodes.systems.reference import ReferenceSystem


class Slow(ReferenceSystem):
    def __init__(self, config: SystemConfig) -> None:
        super().__init__(replace(config, settings={"lease_ms": 5000, "election_ms": 6000}))


class ShortTimeout(Slow):
    def __init__(self, config: SystemConfig) -> None:
        super().__init__(config)
        self.timeouts = (Timeout("heartbeat", 0.5),)


class NoTimeout(ReferenceSystem):
    def __init__(self, config: SystemConfig) -> None:
        super().__init__(config)
        self.timeouts = ()


class EagerStore(ReferenceSystem):
    def __init__(self, config: SystemConfig) -> None:
        super().__init__(replace(config, settings={"visibility": "on_apply"}))


class EagerGet(EagerStore):
    def contract(self) -> Contract:
        return super().contract().with_reads(visibility=Visibility.ON_ACK, peek_shows_pending_writes=True)


class EagerPeek(ReferenceSystem):
    """`peek` also shows what was last sent to its node."""

    _sent: tuple[str, int] = ("", 0)

    def client(self, node: str) -> Any:
        client: Any = super().client(node)
        append, peek = client.append, client.peek

        async def noting(key: str, element: int) -> Any:
            self._sent = node, element
            return await append(key, element)

        async def eager(keys: list[str]) -> Reply:
            (found,) = (await peek(keys)).value
            return Reply(value=[[*found, self._sent[1]] if self._sent[0] == node else found])

        client.append, client.peek = noting, eager
        return client


class DeclaredEagerPeek(EagerPeek):
    def contract(self) -> Contract:
        return super().contract().with_reads(peek_shows_pending_writes=True)


class Manual(ReferenceSystem):
    def __init__(self, config: SystemConfig) -> None:
        super().__init__(replace(config, settings={"failover": "manual"}))


class Backwards(Manual):
    async def compare(self, one: str, other: str) -> int:
        return await super().compare(other, one)


class NeverBehind(Manual):
    async def compare(self, one: str, other: str) -> int:
        return int(await super().compare(one, other) > 0)


class Raises(Manual):
    async def version(self, node: str) -> str:
        raise KeyError(node)


class NeverReturns(ReferenceSystem):
    async def status(self, node: str) -> NodeStatus:
        try:
            return await super().status(node)
        except asyncio.CancelledError:
            await asyncio.Event().wait()
            raise


class SpoiltConnection(ReferenceSystem):
    _spoilt = False

    async def status(self, node: str) -> NodeStatus:
        if self._spoilt and node == "n3":
            await asyncio.Event().wait()
        try:
            return await super().status(node)
        except asyncio.CancelledError:
            self._spoilt = True
            raise


class RoutedByStatus(ReferenceSystem):
    """Sound. Its primary changes between two steps, as it may after any pause."""

    def routed_client(self, process: int) -> Any:
        return RoutedClient(self.client, self.route, process)

    async def version(self, node: str) -> str:
        machine: Any = self.machines[node]
        await machine.pause()
        await asyncio.sleep(10)
        await machine.resume()
        return "1"


class NeverHandsOver(ReferenceSystem):
    async def switch_over(self, node: str) -> None:
        """Report a success, and do nothing."""


class TextAsEpoch(ReferenceSystem):
    async def status(self, node: str) -> NodeStatus:
        return replace(await super().status(node), epoch="1")


class WrongWorkload(ReferenceSystem):
    traits = Traits(scenario_defaults={"workload": "mixed"})

    def routed_client(self, process: int) -> Any:
        client: Any = super().routed_client(process)
        client.increment = None
        return client


class HangsAfterStop(ReferenceSystem):
    """The second restart, which follows the clean shutdown, leaves a server that never answers."""

    _starts = 0

    async def start(self, machine: Any) -> None:
        await super().start(machine)
        self._starts += 1
        if self._starts == len(self.machines) + 2:
            await machine.pause()


class NeverAdds(ReferenceSystem):
    async def add_member(self, node: str) -> str:
        raise NodeError("there is no such command")


class StaleBackups(ReferenceSystem):
    """Every backup is a copy of one that was taken before the first write."""

    async def form(self) -> None:
        await super().form()
        await wait_for_roles(self)
        self._first_backup = await super().take_backup("n1")

    async def take_backup(self, node: str) -> bytes:
        return self._first_backup
