"""Reads the data of single nodes while the clients work, before replication can repair it.

The rounds of `combinations` and of `crash-points` both use a `NodeReader`. It reads a node at two times:

- At the end of a round. The keys that the round has written are then read into the history.
- When the node restarts, before it can reach its peers. The isolation is part of the node's downtime, and is no
  fault of its own. A server may refuse such reads, and is then no longer isolated.

If the system reports offsets, both also compare the node with the older writes, including the deletes. Those reads
would fill the history, so they only *screen* the node. The keys that look wrong are read again into the history,
between two reads of the newest writes that the node shows. A `NodeReading` refers to these operations, and
`checkers.consistency.node_reads` decides whether they are a violation.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from itertools import permutations, takewhile

from harness.api import Effect, NodeError
from harness.api.capabilities import Switch
from harness.api.progress import NodeReading
from harness.api.system import database_pids
from harness.api.workload import DELETED, TEMPORARY, Element
from harness.history.operation import Invocation, Operation, Outcome
from harness.run.context import RunContext
from harness.run.interrupts import Interrupted, unless
from harness.run.monitors.status import applied_offset, ask
from harness.run.workload.session import Session, harness_session
from harness.tasks import cancel_and_wait, polls, run_to_completion, together

_NEWEST_KEYS = 1000
_OLDER_KEYS = 1000
"""A node is screened for its newest keys, and for an evenly spaced sample of the others that varies each time."""

_WITNESS_KEYS = 4
"""The number of keys that show which writes a node's log contains."""

_LEAST_ISOLATION_S = 2.0
"""An isolated server has at least this long to answer."""

_POLL_S = 0.02

Offsets = Mapping[Element, int]
"""The offset of each acknowledged write."""


async def read_keys(run: RunContext, keys: Iterable[str], node: str) -> list[Operation] | None:
    """Read keys from a node into the history. Return None at the first failure, or if the clients have stopped."""
    return await perform_reads(run, run.workload.final_reads(keys, node))


async def perform_reads(
    run: RunContext, invocations: Iterable[Invocation], *, attempts: int = 1, least_timeout_s: float = 0.0
) -> list[Operation] | None:
    """Perform reads in turn while the clients work, each up to `attempts` times. Return like `read_keys`."""
    reads = []
    async with harness_session(run, least_timeout_s=least_timeout_s) as session:
        for invocation in invocations:
            for _ in range(attempts):
                if run.state.workload.stopped_ns is not None:  # the read would count as a final read
                    return None
                result = await session.perform(invocation)
                if result.reply is not None:
                    reads.append(result.operation)
                    break
            else:
                return None
    return reads


class NodeReader:
    """Reads the nodes of one run. The run must have `keeps_observations`."""

    def __init__(self, run: RunContext) -> None:
        self._run = run
        self.isolates = True
        """Clear this while the order in which nodes reach each other matters."""
        self._offsets: dict[Element, int] = {}
        """The acknowledged writes that have an offset, in the order of their replies."""
        self._last_indexed: Operation | None = None
        self._screenings = 0
        self._isolated_reads = 0
        self._refusals = 0
        self._start_needs_peers = False
        self._abandoned: dict[str, asyncio.Event] = {}

    async def read_round(self, since_ns: int, nodes: Sequence[str] | None = None) -> None:
        """Read the nodes, by default all of them, at the end of a round that began at `since_ns`."""
        run = self._run
        recent_writes = (write for write in run.writes.values() if (write.return_ns or 0) > since_ns)
        keys = tuple(dict.fromkeys(key for write in recent_writes for key, _ in run.workload.writes(write)))

        async def read(node: str) -> None:
            if await read_keys(run, keys, node) is not None and self._has_offsets():
                await self._examine(node, isolated=False)

        await together(map(read, run.nodes if nodes is None else nodes))

    @contextlib.contextmanager
    def reading_restarted_nodes(self) -> Iterator[None]:
        """During the block, read each node that a fault restarts before the node can reach its peers."""
        world = self._run.world
        self._run.open_readings()
        earlier = world.around_start
        world.around_start = self._start
        try:
            yield
        finally:
            world.around_start = earlier

    def abandon(self, node: str) -> None:
        """Stop waiting for an isolated node, because Acked has frozen it. That is no refusal."""
        if node in self._abandoned:
            self._abandoned[node].set()

    async def _start(self, node: str, start: Callable[[], Awaitable[None]]) -> None:
        run = self._run
        if not self._can_isolate():
            await start()
            return
        try:
            await self._start_isolated(node, start)
        except NodeError:
            if run.world.storage_fault(node):
                raise
            # The adapter may need the peers for a start. If the error has another cause, it occurs again.
            self._start_needs_peers = True
            await database_pids(run.system, run.cluster.machines[node], kill=True)
            await start()

    def _can_isolate(self) -> bool:
        run = self._run
        has_switch = isinstance(run.cluster, Switch) and Switch.__name__ not in run.cluster.missing
        # The evidence of a partition includes pings over the links that it leaves open.
        is_partitioned = any(
            injection.has_effect(Effect.NETWORK_CUT) and injection.until_ns is None and not injection.idle
            for injection in run.injections.injections
        )
        # A server that has been read in isolation before may only have been slow.
        refuses = self._start_needs_peers or self._refusals > self._isolated_reads
        return self.isolates and has_switch and not (is_partitioned or refuses) and self._has_offsets()

    async def _start_isolated(self, node: str, start: Callable[[], Awaitable[None]]) -> None:
        """Start and read a node concurrently, because the adapter's start may wait for the node's peers."""
        switch = self._run.cluster
        assert isinstance(switch, Switch), "`_can_isolate` requires it"
        key = f"reading-{node}"
        links = [link for link in permutations(self._run.cluster.machines, 2) if node in link]
        abandoned = self._abandoned[node] = asyncio.Event()
        started: asyncio.Future[None] | None = None
        try:
            try:
                await switch.cut(key, links)
                started = asyncio.ensure_future(start())
                with contextlib.suppress(Interrupted):
                    await unless(abandoned.wait(), self._read_isolated(node, started))
            finally:
                await run_to_completion(switch.restore_links(key))
            await started
        finally:
            if started:
                await cancel_and_wait(started)

    async def _read_isolated(self, node: str, started: asyncio.Future[None]) -> None:
        run = self._run
        within_s = max(_LEAST_ISOLATION_S, run.state.startup.first_start_s) + run.patience_s
        async for _ in polls(every_s=_POLL_S, within_s=within_s):
            if await self._examine(node, isolated=True):
                return
            if started.done() and (started.exception() or not await run.world.runs(node)):
                return
        self._refusals += 1

    def _has_offsets(self) -> bool:
        """Index the writes that were acknowledged since the last call, and return whether any has an offset."""
        run = self._run
        newest_first = takewhile(lambda write: write is not self._last_indexed, reversed(run.writes.values()))
        for write in reversed([write for write in newest_first if write.outcome is Outcome.OK]):
            self._last_indexed = write
            if write.epoch is not None and write.offset is not None:
                self._offsets.update(dict.fromkeys(run.workload.writes(write), write.offset))
        return bool(self._offsets) and run.contract.has_primary

    async def _examine(self, node: str, *, isolated: bool) -> bool:
        """Compare a node with the writes up to its applied offset. Return False if it did not answer."""
        run = self._run
        from_ns = run.clock.now_ns()
        status = (await ask(run.system, (node,))).get(node)
        if status is None or (applied := applied_offset(status)) is None:
            return False
        if status.counts is False or node in status.joining:  # the node knows that its data is incomplete
            return True
        self._screenings += 1
        expected = expected_writes(self._offsets, applied, self._screenings)
        async with harness_session(run) as session:
            shown = await self._screen(session, (key for key, _ in expected), node)
        if shown is None:
            return False
        witnesses = sorted(shown.intersection(expected), key=lambda write: (-expected[write], write))
        end = expected[witnesses[0]] if witnesses else 0
        compared = [write for write, offset in expected.items() if offset < end]
        reads: Sequence[Sequence[int]] | None = ((), (), ())
        if wrong_keys := find_wrong_keys(compared, shown):
            witness_keys = list(dict.fromkeys(key for key, _ in witnesses))[:_WITNESS_KEYS]
            reads = await self._read_in_turn(node, witness_keys, wrong_keys, witness_keys)
        if reads is None:
            return False
        before, suspected, after = map(tuple, reads)
        reading = NodeReading(
            node=node,
            from_ns=from_ns,
            isolated=isolated,
            applied=applied,
            compared=len(compared),
            before=before,
            suspected=suspected,
            after=after,
        )
        run.open_readings().record(reading)
        if isolated and expected:
            self._isolated_reads += 1
        return True

    async def _screen(self, session: Session, keys: Iterable[str], node: str) -> set[Element] | None:
        """Return the elements that a node has in these keys, without recording the reads. None if one fails."""
        workload = self._run.workload
        shown = set[Element]()
        for invocation in workload.final_reads(keys, node):
            read = await session.read_unrecorded(invocation)
            if read is None or read.node != node:
                return None
            shown.update(workload.sees(read))
        return shown

    async def _read_in_turn(self, node: str, *groups: Sequence[str]) -> list[list[int]] | None:
        """Read groups of keys into the history, and return the ids of each group's reads. None if one fails."""
        ids = []
        for keys in groups:
            reads = await read_keys(self._run, keys, node)
            if reads is None:
                return None
            ids.append([read.id for read in reads])
        return ids


def expected_writes(offsets: Offsets, applied: int, turn: int) -> Offsets:
    """Return the writes up to an offset for which a node is screened. `turn` varies the sample of older keys."""
    writes = {
        (key, value): offset
        for (key, value), offset in offsets.items()
        # A temporary key may be absent because of a delete whose outcome is unknown.
        if offset <= applied and (value == DELETED or not key.startswith(TEMPORARY))
    }
    newest_first = list(dict.fromkeys(key for key, _ in reversed(writes)))
    older = newest_first[_NEWEST_KEYS:]
    stride = 1 + len(older) // _OLDER_KEYS
    keys = {*newest_first[:_NEWEST_KEYS], *older[turn % stride :: stride]}
    return {write: offset for write, offset in writes.items() if write[0] in keys}


def find_wrong_keys(writes: Iterable[Element], shown: set[Element]) -> list[str]:
    """Return the keys that are shown although these writes deleted them, or that lack one of these writes."""
    shown_keys = {key for key, _ in shown}
    wrong = (
        key for key, value in writes if (key in shown_keys if value == DELETED else (key, value) not in shown)
    )
    return list(dict.fromkeys(wrong))
