"""Collects the crash points of a run, and cuts the power at them if the scenario sets `crash_points_s`.

The search works in rounds. A round sets a trap for a few crash points, and ends with a power cut of all nodes when
one node is caught. In a system that elects its primary, damage to that node would normally be repaired unnoticed.
Such a system therefore runs with a bare majority: the caught node restarts with the nodes that missed the last
round, and the others stay down. The caught node then has the newest log, so its data decides. Each round also
causes a recovery, an election and a catch-up, which is where the rare operations are.
"""

import asyncio
import contextlib
import dataclasses
import math
import posixpath
from collections import Counter
from collections.abc import Sequence
from typing import Any, NamedTuple

from msgspec.structs import replace

from harness.api import Failover, Mode, Role
from harness.api.capabilities import FILE_OPERATIONS, SETUP, CrashPoint, Moment, Point
from harness.api.runbook import POWER_CUT
from harness.api.steps import FaultStep
from harness.api.system import shortest_timeout_s
from harness.run.context import RunContext
from harness.run.nemesis import FaultSchedule
from harness.run.status import ask
from harness.scenario import assembly
from harness.tasks import together
from harness.text import first_few

_WAIT_S = 2.0
"""The shortest time for which a round waits for its points while the system acknowledges writes."""
_POLL_S = 0.05
_SETTLED = (Role.PRIMARY, Role.REPLICA)
_MOST_MISSES = 2
_FOLLOW_UPS = 6
"""The number of rounds that cut the power some time after a suspicious rename."""
_MOST_EXITS = 3
"""The search ends after this many unexpected exits, and the recovery phase shows whether the servers can start."""


async def collect(run: RunContext) -> tuple[CrashPoint, ...]:
    """Return the points that any node has reached, sorted by file. Raises HarnessError if a tracer has failed."""
    merged: dict[tuple[str, str, str], CrashPoint] = {}
    for points in await together(machine.crash_points() for machine in run.traced.values()):
        for point in points:
            key = (run.mask.text(point.file), point.at, point.role)
            known = merged.get(key, replace(point, file=key[0], count=0, tested=()))
            merged[key] = replace(
                known,
                count=known.count + point.count,
                suspicion=known.suspicion or point.suspicion,
                tested=known.tested + point.tested,
            )
    return tuple(merged[key] for key in sorted(merged))


class Trap(NamedTuple):
    """The moments at which a round may end. With `after`, it is set only on a node that has missed a round."""

    moments: Sequence[Moment]
    after: Moment | None = None


class Planner:
    """Chooses the trap of each round. `misses` counts the rounds that have waited for a moment in vain."""

    def __init__(self) -> None:
        self.misses: Counter[Moment] = Counter()
        self._rounds = 0

    def choose(self, points: Sequence[CrashPoint], nodes: int) -> Trap | None:
        """Return the trap for the next round, or None if no untested moment is likely to be reached."""
        pair, settles = divmod(self._rounds, 2)
        self._rounds += 1
        unsafe = {point.file for point in points if point.at is Point.RENAME and point.suspicion}
        in_elections: Counter[str] = Counter()
        for point in points:
            if point.at is Point.RENAME and point.file in unsafe and point.role in (SETUP, Role.UNKNOWN):
                in_elections[point.file] += point.count
        if max(in_elections.values(), default=0) > nodes and pair < _FOLLOW_UPS and not settles:
            # A file that nodes replace repeatedly while they have no role may hold a vote. Its loss does most harm
            # after the node has used it, which is just before the next flush.
            ((file, _),) = in_elections.most_common(1)
            flushed = {point.file for point in points if point.at is Point.FLUSH}
            others = sorted(other for other in flushed if posixpath.basename(file) not in other)
            return Trap([Moment(Point.FLUSH, other) for other in others], Moment(Point.RENAMED, file))
        ranked = self.rank(points)
        likely = [moment for moment in ranked if self.misses[moment] < _MOST_MISSES]
        # Every other round lets the system elect a primary and acknowledge writes, which makes damage permanent.
        best = ([moment for moment in likely if settles and moment.role in _SETTLED] or likely)[:3]
        # A moment that was missed is rare, so it can stay in the trap without taking the turn of the others.
        return Trap([*best, *filter(self.misses.get, ranked)]) if best else None

    def rank(self, points: Sequence[CrashPoint]) -> list[Moment]:
        """Return the untested moments. Suspicious and rare ones come first, and those like a tested one last."""
        tested = [Moment(at, point.file, point.role) for point in points for at in point.tested]
        costs: dict[Moment, float] = {}
        for point in points:
            for at in (FILE_OPERATIONS[point.at], point.at):
                if (moment := Moment(at, point.file, point.role)) not in tested and point.role != SETUP:
                    alike = sum(1 + 3 * (other.at is at) for other in tested if other.file == point.file)
                    in_role = sum(other.role == point.role for other in tested)
                    suspicious = bool(point.suspicion) and at is not point.at
                    costs[moment] = (
                        alike + in_role / 2 + math.log10(point.count) + 3 * (self.misses[moment] - suspicious)
                    )
        return sorted(costs, key=costs.__getitem__)


class Search:
    """Performs the rounds of one run. `schedule` is a template that is copied for each power cut."""

    def __init__(self, run: RunContext, schedule: FaultSchedule) -> None:
        self._run = run
        self._schedule = schedule
        self._planner = Planner()
        self._now_s = asyncio.get_running_loop().time
        self._end_s = self._now_s() + run.scenario.crash_points_s
        contract = run.system.contract()
        elects = contract.mode is Mode.QUORUM and contract.failover.kind is Failover.AUTOMATIC
        self._size = len(run.traced) - contract.spare * elects
        self._exits = 0
        """The number of unexpected exits before the current round."""
        self._head_start_s = 0.0
        """How much later the caught node restarts, so that another node asks for its vote first."""
        self._cuts: dict[str, FaultSchedule] = {}
        """The nodes without power, in the order in which they will restart."""

    async def run(self) -> None:
        """Search until the time is up or no point is left. Nodes that are still down return with the last heal."""
        run = self._run
        nodes = tuple(self._run.traced)
        await self._cut(dict.fromkeys(nodes[self._size :]))
        # The first round lasts until a file is replaced or deleted, which shows how far apart snapshots are.
        began_s = self._now_s()
        snapshot = Trap([Moment(at, role=role) for at in (Point.RENAMED, Point.DELETED) for role in _SETTLED])
        replaced = await self._round(snapshot, nodes[: self._size], run.scenario.crash_points_s / 6)
        wait_s = max(_WAIT_S, (self._now_s() - began_s) / 2 * replaced)
        while self._now_s() < self._end_s and len(run.state.unexpected_exits) < _MOST_EXITS:
            if not (trap := self._planner.choose(await collect(run), len(nodes))):
                break
            if not await self._round(trap, tuple(self._cuts)[: self._size], wait_s) and not trap.after:
                self._planner.misses.update(trap.moments)
        points = [point for point in await collect(run) if point.suspicion and point.role != SETUP]
        if suspicions := dict.fromkeys(f"{point.at} of {point.file} ({point.suspicion})" for point in points):
            run.warn(
                f"suspicious file operations, which alone are no violation: {first_few(list(suspicions), 2)}"
            )
        await together(self._cuts.pop(node).heal_all() for node in tuple(self._cuts)[: self._size])
        with contextlib.suppress(TimeoutError):
            run.writing.clear()
            await asyncio.wait_for(run.writing.wait(), 2 * _WAIT_S)

    async def _round(self, trap: Trap, nodes: Sequence[str], wait_s: float) -> bool:
        """Start `nodes`, and cut their power at a crash point. Return whether it was one of the trap's moments."""
        run = self._run
        self._exits = len(self._run.state.unexpected_exits)
        run.writing.clear()
        try:
            frozen = await self._set(trap, nodes[1:2] or nodes if trap.after else nodes)
            if not await self._start(nodes, frozen):
                frozen = await self._set(trap, nodes)
            reached = caught = await self._wait(frozen, wait_s)
            if not reached:
                others = Trap(self._planner.rank(await collect(run)))
                caught = await self._wait(await self._set(others, nodes), _WAIT_S / 4)
            if not caught and self._now_s() >= self._end_s:
                return False
            await ask(run.system, tuple(node for node in nodes if node not in caught), within_s=2 * _POLL_S)
            await self._cut({**caught, **{node: None for node in nodes if node not in caught}})
            # Until a write is acknowledged, the same nodes restart, so that earlier damage still counts.
            staying = (
                nodes if caught and not (run.writing.is_set() or trap.after) else [*caught, nodes[0]][:1]
            )
            self._cuts = {node: self._cuts[node] for node in staying} | self._cuts
            self._head_start_s = shortest_timeout_s(run.system) / 3 if trap.after else 0.0
            return bool(reached)
        finally:
            await self._set(Trap(()), nodes)

    async def _set(self, trap: Trap, nodes: Sequence[str]) -> dict[str, asyncio.Future[Moment]]:
        return {node: await self._run.traced[node].freeze_at(*trap) for node in nodes}

    async def _start(self, nodes: Sequence[str], frozen: dict[str, asyncio.Future[Moment]]) -> bool:
        """Restart the nodes. If the adapter keeps waiting for a frozen node, remove the trap and return False."""

        async def start(node: str) -> None:
            await asyncio.sleep(self._head_start_s * (node == nodes[0]))
            await self._cuts.pop(node).heal_all()

        started = asyncio.ensure_future(together(start(node) for node in nodes if node in self._cuts))
        awaited: list[asyncio.Future[Any]] = [started, *frozen.values()]
        await asyncio.wait(awaited, return_when=asyncio.FIRST_COMPLETED)
        if not (in_time := bool((await asyncio.wait([started], timeout=_WAIT_S))[0])):
            await self._set(Trap(()), nodes)
        await started
        return in_time

    async def _wait(self, frozen: dict[str, asyncio.Future[Moment]], wait_s: float) -> dict[str, Moment]:
        """Return the caught nodes. Give up if a server exits, or after `wait_s` seconds of acknowledged writes."""
        run = self._run
        end_s = min(self._end_s, self._now_s() + run.scenario.recovery_s)
        while self._now_s() < end_s and len(run.state.unexpected_exits) == self._exits:
            if (await asyncio.wait(frozen.values(), timeout=_POLL_S, return_when=asyncio.FIRST_COMPLETED))[0]:
                break
            if run.writing.is_set():
                end_s = min(end_s, self._now_s() + wait_s)
        return {node: moment.result() for node, moment in frozen.items() if moment.done()}

    async def _cut(self, moments: dict[str, Moment | None]) -> None:
        """Cut the power of each node in an injection of its own, because the nodes return at different times."""
        run = self._run
        step = FaultStep(fault=POWER_CUT, at_s=0)
        for id_, (node, moment) in enumerate(moments.items(), run.next_injection_id()):
            # The node is frozen already, so the options only describe the moment in the record.
            described = replace(step, target=node, options=moment._asdict() if moment else {})
            cut = dataclasses.replace(self._schedule, plan=[(described, assembly.fault(step))], first_id=id_)
            self._cuts[node] = cut
            run.schedules.append(cut)
            cut.start(run.clock.now_ns())
        await together(self._cuts[node].wait_for_faults(due_by_s=math.inf) for node in moments)
