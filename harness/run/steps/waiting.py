"""Waits for the conditions of steps, and checks them, during a run.

A wait for one of the `EVENTS` usually polls the nodes through `Targets`, which remembers the last known primary
and its epoch. Each call of `Targets.statuses` may update these two, so a wait for a new primary copies them first.
A wait for any other condition evaluates it repeatedly with `harness.run.steps.conditions`.
"""

import asyncio
import contextlib
from collections.abc import Mapping

from harness.api.capabilities import ShowsShortWrites, TearsWrites, TracesFiles
from harness.api.conditions import EVENTS, Condition, ConditionKind
from harness.api.contract import Failover
from harness.api.injection import Injection
from harness.api.steps import MOST_ADVANCED, Wait
from harness.api.system import NodeStatus, Role, primary_of, shortest_timeout_s
from harness.errors import NodeError
from harness.randomness import Draws, derive
from harness.record.result import PreconditionResult
from harness.run.context import RunContext
from harness.run.monitors.status import applied_offset
from harness.run.steps import conditions
from harness.run.steps.sequencer import Named
from harness.run.steps.targets import Targets
from harness.run.steps.window import Observed
from harness.tasks import polls

ASK_EVERY_S = 0.03
POLL_S = 0.05
_POLL_SHARE = 0.02

_BACKUP_SHARE = 0.5
"""A wait ends within this share of the duration of a backup, which leaves the next step time to inject a fault."""

_EVENT_TEXTS = {
    ConditionKind.NEXT_WRITE: ("writes were being acknowledged", "no write was acknowledged"),
    ConditionKind.NEW_PRIMARY: ("a new primary took over", "no new primary took over"),
    ConditionKind.VOTED: ("a majority voted", "no majority voted"),
    ConditionKind.CATCHING_UP: (
        "the slowest replica started to catch up",
        "the slowest replica did not start to catch up",
    ),
    ConditionKind.REPLICAS_RECOVERED: ("all replicas came back", "not all replicas came back"),
    ConditionKind.OVERDUE: ("a write became overdue", "no write became overdue"),
    ConditionKind.TRIGGERED: ("a node reached the trigger", "no node reached the trigger"),
    ConditionKind.BACKING_UP: ("a backup had begun", "no backup began"),
}
"""How to say that each event happened, and that it did not."""


class RunConditions:
    """Evaluates conditions on a run in progress."""

    def __init__(self, run: RunContext, targets: Targets) -> None:
        self._run = run
        self._targets = targets
        self._manual_failover = run.contract.failover.kind is Failover.MANUAL

    async def wait(self, step: Wait, named: Named) -> PreconditionResult:
        """Wait until the step's condition is met, or cannot be met within its time limit."""
        condition = step.condition
        limit_s = step.limit_s(self._run.scenario.recovery_s)
        if condition.kind not in EVENTS:
            return await self._poll(condition, named, limit_s)
        happened, missed = _EVENT_TEXTS[condition.kind]
        try:
            async with asyncio.timeout(limit_s):
                await self._await_event(condition, named)
        except TimeoutError:
            return PreconditionResult(that=condition.kind, met=False, text=f"{missed} within {limit_s:g} s")
        except NodeError as error:
            return PreconditionResult(that=condition.kind, met=False, text=self._run.mask.text(str(error)))
        return PreconditionResult(that=condition.kind, met=True, text=happened)

    def check(self, condition: Condition, named: Named, began_ns: int | None = None) -> PreconditionResult:
        """Evaluate a condition now. A step that waits passes the time at which it began."""
        run = self._run
        injections = {}
        for name in condition.names:
            if (injection := _injected(name, named)) is None:
                fault = f"'{named[name].step.fault}' fault" if name in named else "fault"
                return PreconditionResult(
                    that=condition.kind, met=False, text=f"the {fault} named '{name}' did not happen"
                )
            injections[name] = injection
        machine = run.cluster.machines[run.nodes[0]]
        can_trace = isinstance(machine, TracesFiles) and TracesFiles.__name__ not in run.cluster.missing
        observed = Observed(
            run.injections.injections,
            run.writes.values(),
            run.samples,
            run.nodes,
            run.state.startup.first_start_s,
            manual_failover=self._manual_failover,
            background_work=run.background.done,
            exits=run.state.incidents.unexpected_exits,
            start_s=run.scenario.ready_s,
            waits_for_tears=can_trace and isinstance(machine, TearsWrites),
            counts_short_writes=isinstance(machine, ShowsShortWrites),
        )
        return conditions.evaluate(condition, injections, observed, began_ns, run.clock.now_ns())

    async def _poll(self, condition: Condition, named: Named, limit_s: float) -> PreconditionResult:
        began_ns = self._run.clock.now_ns()
        while True:
            result = self.check(condition, named, began_ns)
            waited_s = (self._run.clock.now_ns() - began_ns) / 1e9
            is_hopeless = not result.possible or any(_has_failed(name, named) for name in condition.names)
            if result.met or is_hopeless or waited_s >= limit_s:
                return result
            # Each evaluation reads all writes so far, so it is repeated less often in a long wait.
            await asyncio.sleep(max(POLL_S, _POLL_SHARE * waited_s))

    async def _await_event(self, condition: Condition, named: Named) -> None:
        """Wait for an event without a time limit. Raises NodeError if it cannot happen."""
        run = self._run
        targets = self._targets
        match condition.kind:
            case ConditionKind.NEXT_WRITE:
                run.writing.clear()
                await run.writing.wait()
            case ConditionKind.NEW_PRIMARY:
                await _new_primary(run, targets)
            case ConditionKind.VOTED:
                targets.candidate = None
                targets.candidate = await _candidate(run, targets)
            case ConditionKind.CATCHING_UP:
                await _catching_up(run, targets)
            case ConditionKind.REPLICAS_RECOVERED:
                await _replicas_recovered(run, targets)
            case ConditionKind.OVERDUE:
                await run.traffic.wait_until_overdue(shortest_timeout_s(run.system) / 3)
            case ConditionKind.TRIGGERED:
                await _triggered(condition.of[0], named)
            case ConditionKind.BACKING_UP:
                await _backing_up(run, condition.of[0], named)
            case _:
                raise AssertionError(f"no event is implemented for the condition {condition.kind}")


def _injected(name: str, named: Named) -> Injection | None:
    """Return the injection with this name, if its fault has been injected."""
    injection = named[name].injection if name in named else None
    return injection if injection and injection.injected_ns is not None else None


def _has_failed(name: str, named: Named) -> bool:
    return name in named and named[name].ended.is_set() and not _injected(name, named)


async def _triggered(name: str, named: Named) -> None:
    if name in named:
        await named[name].wait()
    injection = _injected(name, named)
    if injection is None:
        raise NodeError("the fault was not triggered")
    # Unlike a missed trigger, a missed crash point is recorded as an injection, whose evidence shows no effect.
    if not (named[name].fault.trigger or any(evidence.shown for evidence in injection.injected)):
        raise NodeError("no node reached the crash point")


async def _backing_up(run: RunContext, name: str, named: Named) -> None:
    """Wait until a backup is likely to be in progress, whether it takes milliseconds or seconds."""
    if name in named:
        await named[name].resolved.wait()
    backup = named[name].injection if name in named else None
    if backup is None or backup.never_injected:
        raise NodeError("no backup began")
    previous_ns = 0
    for earlier in run.injections.injections:
        if earlier.injected_ns and earlier.backed_up_node:
            previous_ns = earlier.injected_ns - earlier.from_ns
    share = _BACKUP_SHARE * Draws(derive(run.scenario.seed, "backup", backup.id)).unit()
    await asyncio.sleep((backup.from_ns + share * previous_ns - run.clock.now_ns()) / 1e9)


async def _replicas_recovered(run: RunContext, targets: Targets) -> None:
    """Wait until all nodes except the last known primary are up, and every replica reports its log position."""
    while True:
        if await run.world.down() <= {targets.primary}:
            with contextlib.suppress(NodeError):
                await targets.extremes(MOST_ADVANCED)
                return
        await _pause_wait(run)


async def _new_primary(run: RunContext, targets: Targets) -> None:
    """Wait for a new primary. A node that still claims to be the primary of an older epoch does not count."""
    former = targets.primary
    epoch = targets.epoch
    while True:
        for node, status in (await targets.statuses()).items():
            same_epoch = epoch is None or epoch == status.epoch
            is_new = node != former if same_epoch else status.epoch > (epoch or 0)
            if status.role is Role.PRIMARY and is_new:
                return
        await _pause_wait(run)


async def _pause_wait(run: RunContext) -> None:
    """Sleep until the next status request. Raises NodeError if a feature knows that the wait must end."""
    for feature in run.features:
        await feature.check_wait()
    await asyncio.sleep(ASK_EVERY_S)


async def _candidate(run: RunContext, targets: Targets) -> str:
    """Wait until a majority has followed one node into a new epoch, and return that node.

    Some systems show no epoch during an election. Wait for their new primary instead.
    """
    former = targets.primary
    old_epoch = targets.epoch or 0
    # A node that was seen alone in a new epoch is taken to be the candidate that started that epoch.
    first_in_epoch = dict[int, str]()
    async for _ in polls(every_s=ASK_EVERY_S / 3):
        statuses = {node: status for node, status in (await targets.statuses()).items() if node != former}
        if primary := primary_of(statuses):
            return primary
        epoch = max((status.epoch for status in statuses.values()), default=0)
        members = [node for node, status in statuses.items() if status.epoch == epoch > old_epoch]
        if len(members) == 1:
            first_in_epoch[epoch] = members[0]
        elif epoch in first_in_epoch and run.contract.elects(members):
            break
    return first_in_epoch[epoch]


async def _catching_up(run: RunContext, targets: Targets) -> None:
    """Wait until the running node that is furthest behind has begun to catch up, or has nothing to catch up on."""
    goal = None
    first_offsets = dict[str, int]()
    async for _ in polls(every_s=ASK_EVERY_S):
        statuses = await targets.statuses()
        if not run.simulated:  # a busy server may never answer promptly, but the periodic samples wait for it
            statuses = {node: status for node, status in targets.sampled() if status} | dict(statuses)
        down = await run.world.down()
        if (primary := primary_of(statuses)) is not None:
            offsets = {node: _offset(statuses, node) for node in run.nodes if node not in down}
            if goal is None:
                goal = _offset(statuses, primary)
            slowest, offset = min(offsets.items(), key=lambda item: item[1], default=(primary, -1))
            joining = any(slowest in status.joining for status in statuses.values())
            if offset >= 0:
                first_offsets.setdefault(slowest, offset)
            advanced = offset > first_offsets.get(slowest, offset)
            if offset >= max(goal, 0) or joining or advanced:
                return


def _offset(statuses: Mapping[str, NodeStatus], node: str) -> int:
    """Return the offset up to which a node has applied the log, or -1 if that is unknown."""
    offset = applied_offset(statuses[node]) if node in statuses else None
    return -1 if offset is None else offset
