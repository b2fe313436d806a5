"""Coordinates faults that act on the same node.

Several faults may keep a node down or paused at the same time. The node is restarted or resumed only when the
last of these faults releases it, so that healing one fault never undoes another.
"""

import asyncio
from collections import Counter, defaultdict
from contextlib import AbstractAsyncContextManager

from harness.api.capabilities import Pausable, PowerControl
from harness.api.fault import Pin
from harness.api.machine import Cluster, Machine
from harness.api.system import System, database_pids
from harness.errors import HarnessError, NodeError
from harness.tasks import together


class FaultCoordinator:
    """Implements `harness.api.World`, the interface through which faults act on the cluster."""

    def __init__(self, *, cluster: Cluster, system: System) -> None:
        self.cluster = cluster
        self.system = system
        self.pins: list[Pin] = []
        self._holds: Counter[str] = Counter()
        self._locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._pausing: defaultdict[str, set[object]] = defaultdict(set)
        self._pause_locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._part_locks: defaultdict[tuple[str, str], asyncio.Lock] = defaultdict(asyncio.Lock)

    def machine(self, name: str) -> Machine:
        return self.cluster.machines[name]

    async def hold(self, name: str) -> None:
        async with self._locks[name]:
            self._holds[name] += 1

    async def release(self, name: str) -> bool:
        async with self._locks[name]:
            if self._holds[name] == 0:
                raise HarnessError(f"{name} was released more often than it was held")
            self._holds[name] -= 1
            machine = self.cluster.machines[name]
            if self._holds[name]:
                return False
            if isinstance(machine, PowerControl) and not await machine.powered():
                raise NodeError(f"cannot start {name}: it is powered off, although no fault keeps it off")
            if not await self.runs(name):
                await self.system.start(machine)
            return True

    async def runs(self, name: str) -> bool:
        """Return whether a database process runs on a node. A coordination service such as etcd does not count."""
        return bool(await database_pids(self.system, self.cluster.machines[name]))

    async def down(self) -> frozenset[str]:
        """Return the nodes that a fault keeps down and on which no database process runs."""
        held = tuple(name for name, faults in self._holds.items() if faults)
        running = await together(map(self.runs, held))
        return frozenset(name for name, runs in zip(held, running, strict=True) if not runs)

    async def pause(self, name: str, by: object) -> None:
        machine = self._pausable(name)
        async with self._pause_locks[name]:
            self._pausing[name].add(by)
            await machine.pause()

    async def resume(self, name: str, by: object) -> bool:
        machine = self._pausable(name)
        async with self._pause_locks[name]:
            self._pausing[name].discard(by)
            if self._pausing[name]:
                return False
            await machine.resume()
            return True

    def alone(self, name: str, part: str) -> AbstractAsyncContextManager[None]:
        return self._part_locks[name, part]

    def _pausable(self, name: str) -> Pausable:
        machine = self.cluster.machines[name]
        if not isinstance(machine, Pausable):
            raise HarnessError(f"{name} cannot be paused")
        return machine
