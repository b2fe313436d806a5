"""A failover manager for systems that have one primary and cannot replace it by themselves.

An adapter implements `ReplicatedServer` for one node, and `ReplicaGroup` does the rest:

1. Monitor: ask the primary for its log position several times a second, over the network that the clients use.
2. Fence: if the primary stops answering, kill it so that it acknowledges no more writes.
3. Choose: wait until so many caught-up replicas answer that one of them must have every write that the
   replication mode guarantees. Then detach the replicas and select the one with the longest log.
4. Promote that replica.
5. Rejoin: replicas whose log is a prefix of the new primary's log follow it. All other nodes are cloned again.

A replica is *stranded* if the primary has removed the part of the log that it needs next. If the adapter can
recognize that, the group clones such a replica again.

In a switchover, the old primary is not killed. It stops acknowledging writes, sends the rest of its log to its
successor, and then follows the successor without being cloned.

For the interface `Backups`, `restore_cluster` gives one node the restored data, and clones the others from it. For
the interface `Membership`, `step_down`, `remove` and `add` take a node out of the group and bring it back.

A *position* is the end of a node's log, as a number that can be compared between nodes. The *epoch* counts the
primaries, starting at 1. To *clone* a node is to replace its data with a copy of the primary's. A node is *caught
up* once it has reached the primary's position in the current epoch. A node that is *left alone* is not killed in a
failover, so that a fault can test an old primary that keeps accepting writes.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Final, NamedTuple, Protocol, cast

from harness.api.background import BackgroundWork
from harness.api.capabilities import Pausable
from harness.api.contract import Contract, Failover
from harness.api.events import Medium
from harness.api.machine import Machine, Process
from harness.api.servers import WAIT_S
from harness.api.system import OnRepair, OnWork
from harness.errors import NodeError, OperationFailed, PluginError, UsageError
from harness.plugins import require_methods
from harness.tasks import cancel_and_wait, polls, together

_POLL_S = 0.1
_RETRY_S = 0.5

_DIVERGED = "its data was missing or may have diverged"
_STRANDED = "Acked's thresholds or operations had removed the log that it needed"


class ReplicatedServer(Protocol):
    """The server on one node. A method raises NodeError if it fails, and may then be called again."""

    machine: Machine

    async def has_data(self) -> bool:
        """Return whether the disk holds what the server needs to start."""

    async def start(self, primary: Machine) -> Process:
        """Start the server without waiting for it. The first primary also creates its empty database here."""

    async def kill(self) -> None:
        """End all processes of the server at once, even paused ones. Do nothing if none runs."""

    async def clone(self, primary: Machine) -> None:
        """Copy the primary's data to this stopped server. If the server fetches a copy itself, just erase it."""

    async def position(self) -> int:
        """Return the log position that the server would have if promoted. Must answer within about a second."""

    async def detach(self) -> None:
        """Stop receiving from the old primary, so that the position no longer changes."""

    async def promote(self) -> None:
        """Apply all received entries and begin to accept writes. Also called after each start of a primary."""

    async def follow(self, primary: Machine) -> None:
        """Replicate from `primary`. Also called after each start of a replica."""


class Demotable(Protocol):
    """A `ReplicatedServer` that supports switchovers."""

    async def demote(self, successor: Machine) -> int:
        """Stop acknowledging writes, and return the final log position. The server may shut down to do so.

        If the switchover fails, `promote` undoes this.
        """


class GroupRoles(NamedTuple):
    """What a `ReplicaGroup` knows at a moment when no node's role or data is being replaced."""

    primary: str
    epoch: int
    caught_up: frozenset[str]
    log_starts: Mapping[str, int]


class _Member:
    """One node, and the task that brings it into its role.

    An idle "marker" process runs next to the server, and faults kill or pause both. When the group stops the
    server to clone it, the marker keeps running. This distinguishes a node that is being cloned from one that
    has crashed.
    """

    def __init__(
        self, server: ReplicatedServer, clone: Callable[[ReplicatedServer, Machine], Awaitable[None]]
    ) -> None:
        self._clone = clone
        require_methods(server, ReplicatedServer)
        self.server = server
        self.machine = server.machine
        self.needs_clone = False  # its data is missing or may have diverged from the primary's
        self.stranded = False  # it needs a clone only because the primary has removed a log
        self.caught_up = False  # it has reached the primary's position in the current epoch
        self.log_start = 0  # a clone may be unable to serve the log before this position
        self.is_restored = False  # its data was replaced, and `log_start` is unknown until its server answers
        self.primary_epoch = (
            0  # the epoch in which it was the primary, or 0 if its data has since been replaced
        )
        self.removed = False  # see `ReplicaGroup.remove`
        self.left_alone = False  # see `ReplicaGroup.leave_alone`
        self.problem = ""  # the last error that kept it from taking its role
        self.joining: asyncio.Task[None] | None = None
        self._process: Process | None = None
        self._process_watcher: asyncio.Task[None] | None = None

    @property
    def up(self) -> bool:
        """Whether the node has been started, and neither its marker nor its server has exited since."""
        return self._process_watcher is not None and not self._process_watcher.done()

    @property
    def running(self) -> bool:
        """Whether the node is up and its server's process runs. This is false during a clone."""
        return self.up and self._process is not None and self._process.returncode is None

    @property
    def stale(self) -> bool:
        """Whether the node still acts as primary although it has been replaced."""
        return self.left_alone and self.needs_clone and bool(self.primary_epoch)

    async def boot(self) -> None:
        """Start the marker and begin to watch the node's processes. The server is not started."""
        await self.close()
        self._process = None
        marker = await self.machine.start(ReplicaGroup.MARKER, ["sleep", "infinity"])
        self._process_watcher = asyncio.create_task(self._watch_processes(marker))

    async def launch(self, primary: Machine) -> None:
        """Start the server, unless it has been started already."""
        if self._process is None:
            await self.server.kill()  # an interrupted start may have left a process
            self._process = await self.server.start(primary)
            if not self._process:
                raise UsageError(f"`start` of {type(self.server).__name__} must return the process")

    async def kill(self) -> None:
        self._process = None
        if await self.machine.alive():
            await self.server.kill()

    async def distrust(self) -> None:
        """Stop relying on the node's data."""
        await self.interrupt()
        self.needs_clone = True
        self.caught_up = False
        self.primary_epoch = 0

    async def join(self, primary: _Member, *, retry: bool) -> None:
        """Bring the node into its role. Without `retry`, an error is raised if the server has not started."""
        async for _ in polls(every_s=_RETRY_S):
            try:
                await self._outlast_pause()
                await self._take_role(primary)
                self.problem = ""
                return
            except NodeError as error:
                if not retry and self._process is None:
                    raise
                self.problem = str(error)

    async def detach(self) -> None:
        await self.interrupt()
        await self.server.detach()

    async def hand_over(self, successor: _Member) -> int:
        """Demote this primary, wait until `successor` has its whole log, and return the log's final position."""
        # Stop watching the process. `demote` may shut the server down, which must not mark the node as down.
        process = self._process
        self._process = None
        try:
            async with asyncio.timeout(WAIT_S):
                end = await cast(Demotable, self.server).demote(successor.machine)
                await successor.reach(end)
        except (NodeError, TimeoutError) as error:
            why = str(error) or f"{successor.machine.name} did not catch up within {WAIT_S:g} s"
            raise OperationFailed(f"{self.machine.name} stays the primary: {why}") from error
        finally:
            self._process = process if process and process.returncode is None else None
        return end

    async def interrupt(self) -> None:
        """Cancel the task that brings the node into its role."""
        joining = self.joining
        self.joining = None
        await _cancel(joining)

    async def close(self) -> None:
        await _cancel(self._process_watcher)
        await self.interrupt()

    async def _take_role(self, primary: _Member) -> None:
        """Clone the node if necessary, start its server, and promote it or let it follow `primary` and catch up.

        A `stale` node is started as a primary again. `reach(0)` waits until a server answers with any position.
        """
        if self.stale:
            primary = self
        elif self.needs_clone:
            self.primary_epoch = 0
            if self is primary:
                raise NodeError("the primary has lost its data and is waiting for a failover")
            await self.kill()
            await primary.reach(0)
            await self._clone(self.server, primary.machine)
            self.log_start = await primary.reach(0)
            self.needs_clone = False
            self.stranded = False
            await self._outlast_pause()  # if started during a pause fault, the server would run unpaused
        await self.launch(primary.machine)
        position = await self.reach(0)
        if self.is_restored:
            self.log_start = position
            self.is_restored = False
        if self is primary:
            await self.server.promote()
        else:
            await self.server.follow(primary.machine)
            await self.reach(await primary.reach(0))
        self.caught_up = not self.needs_clone

    async def _outlast_pause(self) -> None:
        async for _ in polls(every_s=_RETRY_S):
            if not isinstance(self.machine, Pausable) or not await self.machine.stopped():
                return

    async def reach(self, wanted: int) -> int:
        """Wait until the server answers with at least this position, and return its position."""
        async for _ in polls(every_s=_POLL_S):
            with contextlib.suppress(NodeError):
                position = await self.server.position()
                if position >= wanted:
                    break
        return position

    async def _watch_processes(self, marker: Process) -> None:
        """Mark the node as down when the marker or the server exits. The group never restarts it by itself."""
        while marker.returncode is None and (self._process is None or self._process.returncode is None):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_POLL_S):
                    await marker.wait()
        await self.interrupt()
        with contextlib.suppress(NodeError):
            await marker.stop()


class ReplicaGroup:
    """Manages a primary and its replicas.

    An adapter delegates its methods `start`, `form`, `promote`, `compare` and `disconnect` to the group. The first
    server is the initial primary. If `contract` specifies automatic failover, the group replaces a primary that
    has not answered for `silence_s`. Clients should connect to the node named by the attribute `primary`. The
    attribute `epoch` increases with each promotion. Pass `System.report_repair` as `on_repair`, so that reports
    name each node that had to be cloned again. If a clone copies the primary's data, pass `System.report_work` as
    `on_work`, which counts it as a snapshot transfer.

    `is_stranded` receives the names of a replica and of the primary. It returns whether the replica can reach the
    primary, which no longer has the log that it needs, and may raise NodeError. Pass it only if Acked causes the
    removal of logs in this run, as `SystemConfig.thresholds` shows.
    """

    OPERATOR: Final = "Acked's operator"
    """The value for `Switchover.switchover_by` if switchovers are performed by this group, not by the system."""

    MARKER: Final = "node-marker"
    """The name of the idle process next to each server. `System.stop` must also end this process."""

    before_clone: Callable[[str], Awaitable[None]] | None = None
    """Acked sets this, to examine a node before the group replaces its data."""

    def __init__(
        self,
        servers: Iterable[ReplicatedServer],
        contract: Contract,
        *,
        silence_s: float = 2.0,
        on_repair: OnRepair | None = None,
        on_work: OnWork | None = None,
        is_stranded: Callable[[str, str], Awaitable[bool]] | None = None,
    ) -> None:
        self._members = {server.machine.name: _Member(server, self._clone) for server in servers}
        self._on_repair = on_repair
        self._on_work = on_work
        self._is_stranded = is_stranded
        self._contract = contract
        self._silence_s = silence_s
        self._lock = asyncio.Lock()
        self._watchers: list[asyncio.Task[None]] = []
        self._formed = False
        self.primary = next(iter(self._members))
        self.epoch = 1

    @staticmethod
    def of(system: object) -> ReplicaGroup | None:
        """Return the group that a system keeps in one of its attributes, if any."""
        return next((value for value in vars(system).values() if isinstance(value, ReplicaGroup)), None)

    def epoch_of(self, node: str) -> int:
        """Return a node's `NodeStatus.epoch`. A replica reports the current epoch only once it has caught up."""
        member = self._members[node]
        return self.epoch if member.caught_up or node == self.primary else member.primary_epoch

    def caught_up(self, node: str) -> bool:
        """Return whether a failover may rely on the node's log (`NodeStatus.counts`)."""
        return self._members[node].caught_up

    def joining(self) -> tuple[str, ...]:
        """Return the nodes that are still starting or catching up (`NodeStatus.joining`)."""
        return tuple(
            name for name, member in self._members.items() if member.joining and not member.joining.done()
        )

    def problems(self) -> str:
        """Return the errors that keep nodes from rejoining, for the primary's `NodeStatus.note`."""
        return "; ".join(member.problem for member in self._members.values() if member.problem)

    def why_not_started(self, node: str) -> str:
        """Return why the group has not yet started a node's server, or "" if it has."""
        member = self._members.get(node)
        if member is None or not member.up or member.running or not member.needs_clone:
            return ""
        return member.problem or f"{node} is waiting for a copy of the data of {self.primary}"

    def roles(self) -> GroupRoles | None:
        """Return the current roles, or None while they are changing or a node needs to be cloned."""
        members = self._members
        if self._lock.locked() or any(member.needs_clone or member.left_alone for member in members.values()):
            return None
        log_starts = {name: member.log_start for name, member in members.items()}
        return GroupRoles(self.primary, self.epoch, frozenset(filter(self.caught_up, members)), log_starts)

    async def restore(self, roles: GroupRoles) -> None:
        """Return to earlier roles. All nodes must be down, and must have the disks that they had then."""
        async with self._lock:
            self.primary = roles.primary
            self.epoch = roles.epoch
            for name, old in self._members.items():
                await old.close()
                member = _Member(old.server, self._clone)
                member.caught_up = name in roles.caught_up
                member.log_start = roles.log_starts[name]
                self._members[name] = member

    async def start(self, node: str) -> None:
        """Start a node in its current role. If the node must be cloned first, that happens in the background."""
        member = self._members[node]
        async with self._lock:
            if member.running:  # only a process next to the server was killed
                return
            await member.boot()
            if (self._formed or node != self.primary) and not await member.server.has_data():
                member.needs_clone = True
                member.primary_epoch = 0
            if member.needs_clone or self._contract.copies.replica_storage is Medium.MEMORY:
                member.caught_up = False
            if member.stale or not member.needs_clone:
                await member.launch(self._members[node if member.stale else self.primary].machine)
            self._join(member)

    async def form(self) -> None:
        """Wait until all replicas follow the initial primary, then begin to monitor the primary."""
        await together(member.joining for member in self._members.values() if member.joining)
        self._formed = True
        if self._contract.failover.kind is Failover.AUTOMATIC:
            self._watchers.append(asyncio.create_task(self._watch()))
        if self._is_stranded:
            self._watchers.append(asyncio.create_task(self._watch_replicas(self._is_stranded)))

    async def compare(self, one: str, other: str) -> int | None:
        """Return how far `one` is ahead of `other`, or None if one of the logs may have diverged."""
        first = self._members[one]
        second = self._members[other]
        if first.needs_clone or second.needs_clone:
            return None
        return await first.server.position() - await second.server.position()

    async def promote(self, node: str) -> None:
        """Fail over to `node`, however far behind it is. Raises OperationFailed if it cannot be promoted."""
        await self._move_to(node, planned=False)

    async def switch_over(self, node: str) -> None:
        """Make a `Demotable` primary hand over to `node`. Raises OperationFailed if the primary keeps its role."""
        require_methods(self._members[node].server, Demotable)
        await self._move_to(node, planned=True)

    def members(self) -> tuple[str, ...]:
        """Return the nodes that are not removed."""
        return tuple(name for name, member in self._members.items() if not member.removed)

    async def step_down(self, node: str) -> None:
        """If `node` is the primary, switch over to the replica with the longest log, and let `node` follow it.

        Raises OperationFailed if the node keeps its role.
        """
        if node != self.primary:
            return
        member = self._members[node]
        require_methods(member.server, Demotable)

        def choose(positions: Mapping[str, int]) -> str | None:
            # The second choice also sees the demoted primary, and a failover may have preceded the first.
            replicas = [name for name in positions if name != node and self.caught_up(name)]
            return max(replicas, key=positions.__getitem__) if replicas and node == self.primary else None

        if not member.running or not await self._fail_over(choose, planned=True):
            raise OperationFailed(f"{node} is the primary, and cannot hand over to a replica")
        if member.joining:
            await asyncio.wait({member.joining}, timeout=WAIT_S)

    async def remove(self, node: str) -> None:
        """Stop managing a replica until `add` is called. It is never promoted, and its server is left as it is.

        Raises OperationFailed if the node is the primary.
        """
        member = self._members[node]
        async with self._lock:
            if node == self.primary:
                raise OperationFailed(f"{node} is the primary")
            member.removed = True
            await member.distrust()

    def add(self, node: str) -> None:
        """Undo `remove` for a node that is down. It is cloned after its next `start`."""
        self._members[node].removed = False

    def leave_alone(self, *nodes: str) -> None:
        """Stop monitoring and fencing these nodes until `take_back` is called.

        If one of them is the primary, it keeps acting as primary even after a failover has replaced it.
        """
        for node in nodes:
            self._members[node].left_alone = True

    async def detach(self, replicas: Iterable[str]) -> None:
        """Detach the replicas so that their logs can be compared. Call `leave_alone` for the primary first."""
        async with self._lock:
            if self._members[self.primary].left_alone:
                await together(self._members[node].detach() for node in replicas)

    async def take_back(self, node: str) -> bool:
        """Undo `leave_alone`. If the node is a replaced primary, stop it, begin to clone it, and return True."""
        member = self._members[node]
        async with self._lock:
            replaced = member.stale
            if replaced:
                await member.interrupt()
                await member.kill()
            member.left_alone = False
            self._join(*(member for member in self._members.values() if not member.joining))
            return replaced

    async def replace_data(self, node: str, replace: Callable[[], Awaitable[None]]) -> int:
        """Stop a server, await `replace`, start the server, and return its position.

        If the node is the primary, a new epoch begins, and all replicas are cloned from the new data.
        """
        member = self._members[node]
        async with self._lock:
            if not member.up:
                raise OperationFailed(f"{node} is down")
            affected = list(self._members.values()) if node == self.primary else [member]
            try:
                for outdated in affected:
                    await outdated.distrust()
                    await outdated.kill()
                await self._give_data(member, replace)
            finally:
                self._join(*affected)
        return await member.reach(0)

    async def restore_cluster[T](self, restore: Callable[[], Awaitable[T]]) -> T:
        """Await `restore`, which puts data on the blank disk of the node `primary`, and return its result.

        All nodes must be down, also afterwards. The group flushes the restored disk. After the next calls of
        `start`, that node is the primary of a new epoch, and the other nodes are cloned from it.
        """
        async with self._lock:
            for member in self._members.values():
                await member.close()
                await member.distrust()
            return await self._give_data(self._members[self.primary], restore)

    async def disconnect(self) -> None:
        """End all background work."""
        try:
            await together(map(_cancel, self._watchers))
        finally:
            await together(member.close() for member in self._members.values())

    async def _give_data[T](self, member: _Member, replace: Callable[[], Awaitable[T]]) -> T:
        """Await `replace`, after which a node needs no clone. If it is the primary, begin a new epoch."""
        result = await replace()
        await _flush_replaced_data(member.machine)
        member.needs_clone = False
        member.is_restored = True
        if member is self._members[self.primary]:
            self.epoch += 1
        return result

    async def _clone(self, server: ReplicatedServer, primary: Machine) -> None:
        machine = server.machine
        stranded = self._members[machine.name].stranded
        if self.before_clone and self._formed and not stranded and await server.has_data():
            await self.before_clone(machine.name)
        await server.clone(primary)
        if not self._formed:  # the first clone replaces nothing, and a flush would defeat `unflushed_setup`
            return
        if self._on_repair:
            why = _STRANDED if stranded else _DIVERGED
            self._on_repair(machine.name, f"rebuilt it from the primary, because {why}")
        if self._on_work:
            self._on_work(machine.name, BackgroundWork.SNAPSHOT_TRANSFER, 1)
        await _flush_replaced_data(machine)

    def _join(self, *members: _Member) -> None:
        for member in members:
            if member.up and not member.removed:
                joining = member.join(self._members[self.primary], retry=self._formed)
                member.joining = asyncio.create_task(joining)

    async def _watch(self) -> None:
        """Fail over whenever the primary has not answered for `silence_s`."""
        while True:
            epoch = self.epoch
            try:
                async with asyncio.timeout(self._silence_s):
                    # After `leave_alone`, the primary is treated as unresponsive.
                    async for _ in polls(every_s=_POLL_S):
                        if not self._members[self.primary].left_alone:
                            break
                    await self._members[self.primary].reach(0)
            except TimeoutError:
                # Do nothing if the primary was replaced during the wait, or another operation is in progress.
                if epoch == self.epoch and not self._lock.locked():
                    with contextlib.suppress(NodeError):
                        await self._fail_over(self._safe_choice)
            await asyncio.sleep(2 * _POLL_S)

    async def _watch_replicas(self, is_stranded: Callable[[str, str], Awaitable[bool]]) -> None:
        """Clone each replica that is stranded."""
        while True:
            await asyncio.sleep(_RETRY_S)
            for name, member in self._members.items():
                epoch = self.epoch
                with contextlib.suppress(NodeError):
                    if self._follows(member) and await is_stranded(name, self.primary):
                        await self._clone_stranded(member, epoch)

    def _follows(self, member: _Member) -> bool:
        """Return whether a node runs as the replica of a running primary that is not about to be replaced."""
        primary = self._members[self.primary]
        is_replica = member is not primary and member.running and not member.needs_clone
        return is_replica and primary.running and not primary.left_alone

    async def _clone_stranded(self, member: _Member, epoch: int) -> None:
        """Begin to clone a replica, unless the roles have changed since it was found stranded in `epoch`."""
        if self.before_clone:  # the server still runs, which most checks require
            await self.before_clone(member.machine.name)
        async with self._lock:
            if epoch == self.epoch and self._follows(member):
                await member.interrupt()
                member.needs_clone = True
                member.stranded = True
                member.caught_up = False
                self._join(member)

    def _safe_choice(self, positions: Mapping[str, int]) -> str | None:
        """Return the replica with the longest log, or None if all these replicas might lack a guaranteed write."""
        if not self._contract.cover_all_writes(tuple(filter(self.caught_up, positions))):
            return None
        return max(positions, key=positions.__getitem__)

    async def _move_to(self, node: str, *, planned: bool) -> None:
        if node == self.primary:
            raise OperationFailed(f"{node} is the primary already")
        if not await self._fail_over(lambda positions: node if node in positions else None, planned=planned):
            raise OperationFailed(f"{node} does not answer as a replica")

    async def _fail_over(
        self, choose: Callable[[Mapping[str, int]], str | None], *, planned: bool = False
    ) -> bool:
        """Promote the replica that `choose` picks. If it picks none, the old primary keeps its role."""
        async with self._lock:
            replicas = (name for name, member in self._members.items() if member.up and name != self.primary)
            # Choose twice. The first choice changes nothing, so the old primary is fenced only if it has a
            # successor. The second uses the final positions, after the replicas have been detached.
            positions = await self._positions(replicas, detach=False)
            chosen = choose(positions)
            if chosen is None:
                return False
            old = self._members[self.primary]
            demoted_positions = {}
            try:
                await together(member.interrupt() for member in self._members.values())
                if planned:
                    demoted_positions[self.primary] = await old.hand_over(self._members[chosen])
                elif not old.left_alone:
                    await old.kill()
                positions = await self._positions(positions, detach=True) | demoted_positions
                chosen = choose(positions)
                if chosen is None:
                    return False
                old.primary_epoch = 0 if planned or old.needs_clone else self.epoch
                self.primary = chosen
                self.epoch += 1
                # A replica can follow only from a position that the new primary's log contains.
                can_follow = range(self._members[chosen].log_start, positions[chosen] + 1)
                for name, member in self._members.items():
                    member.needs_clone = name != chosen and positions.get(name, -1) not in can_follow
                    member.caught_up = False
                await self._members[chosen].server.promote()
                return True
            finally:
                self._join(*self._members.values())

    async def _positions(self, replicas: Iterable[str], *, detach: bool) -> dict[str, int]:
        """Return the log position of each replica that answers and needs no clone."""

        async def ask(name: str) -> tuple[str, int | None]:
            server = self._members[name].server
            try:
                if detach:
                    await server.detach()
                return name, await server.position()
            except NodeError:
                return name, None

        answers = await together(ask(name) for name in replicas if not self._members[name].needs_clone)
        return {name: position for name, position in answers if position is not None}


async def _flush_replaced_data(machine: Machine) -> None:
    """Flush the disk of a stopped server, so that a power cut cannot bring back a log that may have diverged."""
    await machine.flush(machine.directory, file_system=True)


async def _cancel(task: asyncio.Task[None] | None) -> None:
    """Cancel a task. Raise PluginError if the task had already failed because of a bug in the adapter."""
    error = await cancel_and_wait(task) if task else None
    if error is not None and not isinstance(error, NodeError):
        raise PluginError(f"the adapter's failover ended with {type(error).__name__}: {error}") from error
