"""Coordinates faults that act on the same node.

Several faults may keep a node down or paused at the same time. The node is restarted or resumed only when the
last of these faults releases it, so that healing one fault never undoes another.

`harness.api.fault.World` documents the public methods. In them, `name` is a node, and `by` identifies the fault.
The coordinator tracks three things that a fault can do to a node:

- A *hold* keeps the whole node from being restarted, until `release`.
- A *partial kill* ends only the processes with a given name, until `restore_process`.
- A *pause* freezes the node's processes, until `resume`.

A *supervised* process is one that was started through the machine, as opposed to a child of such a process. The
*marker* is an idle process that `ReplicaGroup` runs next to each server. The first name in
`Traits.database_processes`, if there is one, is the server's main process.

A start after a storage fault may fail without failing the heal, because `harness.run.recover.rebuilds` takes
over. A server may refuse a damaged disk, and an erased node may be unable to rejoin while other nodes are down.
"""

import asyncio
import signal
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import NamedTuple, Protocol, cast

from harness.api import runbook
from harness.api.capabilities import NamedProcesses, Pausable, PowerControl
from harness.api.fault import Pin
from harness.api.injection import Effect, Injection
from harness.api.machine import Cluster, HasSimulatedTime, Machine, Process
from harness.api.replica_group import ReplicaGroup
from harness.api.system import System, database_pids, status_of
from harness.errors import HarnessError, NodeError, OperationFailed
from harness.tasks import cancel_and_wait, together

_REJOIN_S = 2.0
"""The start of an erased node is postponed if it takes longer than this while other nodes are down."""


class DowntimeListener(Protocol):
    """Receives calls when faults stop and restart a node. The methods must not block or raise."""

    def before_downtime(self, node: str) -> None:
        """Called when a fault is about to take a node down."""

    def before_restart(self, node: str) -> None:
        """Called when the adapter is about to restart a node."""


class _PartialKill(NamedTuple):
    """The supervised processes that a fault killed and spared. `server` means that it took the server down."""

    killed: Collection[Process] = ()
    spared: Collection[Process] = ()
    server: bool = False


class FaultCoordinator:
    """Implements `harness.api.fault.World`, the interface through which faults act on the cluster."""

    def __init__(
        self,
        *,
        cluster: Cluster,
        system: System,
        written_keys: Sequence[str] = (),
        injections: Callable[[], Sequence[Injection]] = tuple,
        refusable: Collection[Effect] = (),
    ) -> None:
        """`injections` returns the records so far. A server may refuse to start after an effect in `refusable`."""
        self.cluster = cluster
        self.system = system
        self.pins: list[Pin] = []
        self.removed: dict[str, Callable[[], Awaitable[None]]] = {}
        self.listener: DowntimeListener | None = None
        self.around_start: Callable[[str, Callable[[], Awaitable[None]]], Awaitable[None]] | None = None
        """If set, it restarts each node that has kept its disk. It receives the node and the adapter's start."""
        self.written_keys = written_keys
        self.postponed: set[str] = set()
        """The erased nodes that must be started when the other nodes are back."""
        self._injections = injections
        self._refusable = refusable
        self._rejoins: Counter[str] = Counter()
        """The number of erasures after which each node has been started."""
        self._holds: Counter[str] = Counter()
        """The number of faults that keep each node down."""
        self._kills: defaultdict[str, dict[object, _PartialKill]] = defaultdict(dict)
        """The partial kills that are active on each node, by fault."""
        self._to_restart: defaultdict[str, list[Process]] = defaultdict(list)
        """The processes of healed partial kills. They are started when the node's last hold is released."""
        self._locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._pausing: defaultdict[str, set[object]] = defaultdict(set)
        """The faults that keep each node paused."""
        self._pause_locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._part_locks: defaultdict[tuple[str, str], asyncio.Lock] = defaultdict(asyncio.Lock)

    def machine(self, name: str) -> Machine:
        return self.cluster.machines[name]

    async def hold(self, name: str) -> None:
        async with self._locks[name]:
            if self.listener and not self._holds[name]:
                self.listener.before_downtime(name)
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
            if name in self.removed and not await self._add_member(name):
                return False
            if self._kills[name] or self._to_restart[name]:
                return await self._start_missing(name)
            if not await self.runs(name):
                return await self._start(name)
            # A postponed start may have launched the server, but not joined it. A `ReplicaGroup` joins it anyway.
            if (
                name in self.postponed
                and isinstance(machine, NamedProcesses)
                and not ReplicaGroup.of(self.system)
            ):
                running = [
                    process.name for process in machine.supervised().values() if process.returncode is None
                ]
                with machine.skip_starts(running):
                    return await self._start(name)
            return True

    def storage_fault(self, name: str) -> Injection | None:
        injections = self._injections()
        erased_ns = max(runbook.erasures(injections, name), default=-1)
        faults = (fault for fault in injections if name in fault.targets and fault.from_ns > erased_ns)
        refusable = (
            fault
            for fault in faults
            if fault.has_effect(*self._refusable) and not self._is_overcome(fault, name)
        )
        return max(refusable, key=lambda fault: fault.from_ns, default=None)

    async def kill_process(self, name: str, process: str, by: object) -> Collection[int]:
        machine = cast(NamedProcesses, self.machine(name))
        async with self._locks[name]:
            running = [proc for proc in machine.supervised().values() if proc.returncode is None]
            pids = await machine.find_processes(process, kill=True)
            if not pids:
                return pids
            killed = [proc for proc in running if proc.returncode == -signal.SIGKILL]
            spared = [proc for proc in running if proc not in killed and proc.name != ReplicaGroup.MARKER]
            # The server was killed if its main process was, or if no supervised process but the marker is left.
            killed_server = any(
                not spared or proc.name in self.system.traits.database_processes[:1] for proc in killed
            )
            server_is_down = killed_server or not await self.machine(name).alive()
            self._kills[name][by] = _PartialKill(killed, spared, server_is_down)
            # A quick heal must not find a marker that the adapter is about to stop.
            marker = machine.supervised().get(ReplicaGroup.MARKER)
            if killed_server and marker:
                await marker.stop(grace_s=0)
            return pids

    async def restore_process(self, name: str, by: object) -> bool:
        # The `release` that matches this hold restarts the processes, unless another fault holds the node.
        await self.hold(name)
        killed, spared, _ = self._kills[name].pop(by, _PartialKill())
        # A process may have failed because it needed a killed process, as a wrapper script does.
        self._to_restart[name] += [*killed, *(proc for proc in spared if (proc.returncode or 0) > 0)]
        return await self.release(name)

    async def runs(self, name: str) -> bool:
        """Return whether a database process runs on a node. A coordination service such as etcd does not count."""
        return bool(await database_pids(self.system, self.cluster.machines[name]))

    async def down(self) -> frozenset[str]:
        held = tuple(name for name, faults in self._holds.items() if faults)
        held += tuple(name for name, kills in self._kills.items() if kills)
        held += tuple(sorted(self.postponed))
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

    def _is_overcome(self, fault: Injection, name: str) -> bool:
        """Return whether a failed request can no longer explain a refusal.

        The first power cut after it shows what has reached the disk. A refusal after the second has another cause.
        """
        cuts = (
            cut for cut in self._injections() if cut.has_effect(Effect.MEMORY_LOST) and name in cut.targets
        )
        return fault.has_effect(Effect.DISK_FAILED) and sum(cut.from_ns > fault.from_ns for cut in cuts) > 1

    async def _add_member(self, name: str) -> bool:
        """Add a removed node to the cluster. If the cluster cannot do that now, postpone the node's start."""
        try:
            await self.removed[name]()
        except NodeError, OperationFailed:
            self.postponed.add(name)
            return False
        self.postponed.discard(name)
        return True

    async def _start(self, name: str) -> bool:
        """Start the server. Return False if it stays down because of a storage fault."""
        if self.listener:
            self.listener.before_restart(name)
        erasures = len(runbook.erasures(self._injections(), name))
        if erasures > self._rejoins[name] and not isinstance(self.cluster, HasSimulatedTime):
            if not await self._rejoin(name):
                self.postponed.add(name)
                return False
            # After an error, a postponed node stays postponed, so that the operator tries again.
            self.postponed.discard(name)
            self._rejoins[name] = erasures
            return True
        start = partial(self.system.start, self.machine(name))
        try:
            await (self.around_start(name, start) if self.around_start else start())
        except NodeError:
            if self.storage_fault(name):
                return False
            raise
        return True

    async def _rejoin(self, name: str) -> bool:
        """Start an erased node. Return False if the adapter's procedure seems to need a node that is down.

        Waiting for the procedure would delay the later steps of the scenario, which bring that node back.
        """
        start = asyncio.create_task(self.system.start(self.machine(name)))
        try:
            while not start.done():
                await asyncio.wait({start}, timeout=_REJOIN_S + self.cluster.patience_s / 4)
                is_stuck = not start.done() or isinstance(start.exception(), NodeError)
                if is_stuck and (any(self._holds.values()) or any(self._pausing.values())):
                    return False
        finally:
            await cancel_and_wait(start)
        start.result()
        return True

    async def _start_missing(self, name: str) -> bool:
        """Start the processes that no fault keeps down any longer. Return False if the server must stay down.

        The adapter starts a server, because the node's role may have changed. Any other process gets its previous
        command, because `System.start` may change files that the running server uses.
        """
        machine = cast(NamedProcesses, self.machine(name))
        kills = self._kills[name].values()
        before = machine.supervised()
        server_stays_down = any(kill.server for kill in kills)
        missing = [process.name for process in before.values() if process in self._to_restart[name]]
        if not server_stays_down and await self._lacks_server(name, missing):
            running = [process.name for process in before.values() if process.returncode is None]
            with machine.skip_starts([*running, *(proc.name for kill in kills for proc in kill.killed)]):
                await self.system.start(self.machine(name))
        if machine.supervised() == before:  # the adapter has started nothing
            await together(map(machine.restart, missing))
        self._to_restart[name].clear()
        return not server_stays_down

    async def _lacks_server(self, name: str, missing: Collection[str]) -> bool:
        """Return whether the adapter must start the server. `missing` names the processes to be restarted."""
        if (
            missing and not self.system.traits.database_processes
        ):  # only a request shows which process is the server
            try:
                await status_of(self.system, name)
            except NodeError:
                return True
        server_missing = any(server in missing for server in self.system.traits.database_processes[:1])
        return server_missing or not await self.runs(name)

    def _pausable(self, name: str) -> Pausable:
        machine = self.cluster.machines[name]
        if not isinstance(machine, Pausable):
            raise HarnessError(f"{name} cannot be paused")
        return machine
