"""The nemesis, which injects and heals the faults of a scenario at their planned times.

A fault plan is a list of steps. Each step injects one fault, and is recorded as an `Injection`. The steps run in
separate tasks, so faults can overlap. Once an injection has begun, its fault is always healed, even after an error
or an interrupt. An error in a fault is recorded and does not stop the run, but that fault does not count as having
taken effect.

On slow backends, and in plans that wait for conditions, one step can take so long that later steps would overtake
it. In those runs, `StepOrder` postpones the later steps until the slow step has finished. A step with a
trigger postpones nothing, because a later step may be what causes the trigger. The heal of a `punctual` step
neither postpones other steps nor is postponed by them.

A step proceeds as follows:

1. It waits for its time `at_s`, for its preconditions `before`, and for its condition `when`.
2. It resolves its target to nodes. If the fault has a *trigger*, which is a point at which a simulated node is
   stopped, the step waits until one of these nodes reaches that point, and targets only that node.
3. It injects the fault. With `quiet`, the clients are paused meanwhile.
4. It waits for `for_s`, for its preconditions `during`, and for its condition `until`.
5. It collects *evidence*, which consists of observations of whether the fault took effect.
6. It heals the fault. With `repeat`, it then resolves its target again and continues at 3.

An `Injection` is immutable, so each change is recorded in the log as a new version with the same id.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Coroutine, Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeVar

from msgspec.structs import replace

from harness import plugins
from harness.api.capabilities import StopsAtTriggers, Trigger
from harness.api.fault import Fault, World, effects_of
from harness.api.injection import Effect, Evidence, Injection, idle
from harness.api.steps import WAIT_S, Condition, FaultStep, Precondition, PreconditionKind
from harness.errors import AckedError, NodeError
from harness.history.history import Clock
from harness.masking import Mask
from harness.randomness import Draws, derive
from harness.record.recording import InjectionLog
from harness.run.interrupts import Interrupted, unless
from harness.run.targets import ResolvedTargets, Targets
from harness.scenario import assembly
from harness.tasks import cancel_and_wait, refuse_stray_cancellation
from harness.text import plural

INJECT_S = 30.0
HEAL_S = 30.0
"""The timeout of one attempt to heal."""

HEAL_ATTEMPTS = 3
HEAL_PAUSE_S = 0.5
POLL_S = 0.05
_POLL_SHARE = 0.02

MOST_SINGLE_WRITES = 4
"""A step with `quiet` and `until: overdue` first admits up to this many writes. The number is random, so that a
repeated fault cannot stay in phase with something that the system does on every n-th write."""

_MISSED = {
    Condition.ACKNOWLEDGED: "no write was acknowledged",
    Condition.NEW_PRIMARY: "no new primary took over",
    Condition.VOTED: "no majority voted",
    Condition.CATCHING_UP: "the slowest replica did not start to catch up",
    Condition.OVERDUE: "no write became overdue",
    Condition.CAUGHT_UP: "not all replicas caught up",
    Condition.REPLICAS_RECOVERED: "not all replicas came back",
}

_UNITS = {"s": "s", "ms": "ms", "kb": "KiB", "kbps": "kbit/s"}

T = TypeVar("T")


class _NotRecoveredError(NodeError):
    """Nodes did not catch up within the time for which a step waits."""


@dataclass
class FaultSchedule:
    """Executes a fault plan. Step i of the plan becomes the injection with the id `first_id` + i."""

    plan: Sequence[tuple[FaultStep, Fault]]
    world: World
    targets: Targets
    clock: Clock
    log: InjectionLog
    seed: int
    wait_for: Callable[[Condition], Coroutine[Any, Any, None]]
    """Waits until a condition is true."""
    next_id: Callable[[], int]
    """Returns an unused id for a repetition of a step."""
    patience_s: float = 0.0
    """The time that is added to timeouts on slow backends."""
    restart_s: float = 0.0
    """The time that is added to the timeout of a heal, because an adapter may wait for its server to start."""
    first_id: int = 0
    on_promoted: Callable[[str], Coroutine[Any, Any, None]] | None = None
    """Awaited for each node that a step has promoted."""
    meets: Callable[[Precondition, Injection], bool] | None = None
    """Returns whether an injection can stop waiting for a precondition."""
    rest: Callable[[int], contextlib.AbstractAsyncContextManager[object]] = contextlib.nullcontext
    """Pauses the clients during an injection whose step sets `quiet`. See `Traffic.rest`."""

    def __post_init__(self) -> None:
        self._inject_s = INJECT_S + self.patience_s
        self._heal_s = HEAL_S + max(self.patience_s, self.restart_s)
        waits = any(step.longest_wait_s and not fault.trigger for step, fault in self.plan)
        self._in_order = bool(self.patience_s) or waits
        """Whether the steps wait for `StepOrder` instead of only for the clock."""
        self._steps = dict(enumerate(self.plan, self.first_id))
        self._injected = {id_: asyncio.Event() for id_ in self._steps}
        """For each step, an event that is set when its fault has been injected or the step has ended."""
        self._resolved = {id_: asyncio.Event() for id_ in self._steps}
        """For each step, an event that is set when its targets are known or the step has ended."""
        self._ending = asyncio.Event()
        """Set when all faults must be healed. It ends the waits of all steps."""
        self._tasks: list[asyncio.Task[None]] = []
        self._inject_tasks: set[asyncio.Task[tuple[Evidence, ...]]] = set()

    def start(self, start_ns: int) -> None:
        """Start all injections. The `at_s` of each step counts from `start_ns`."""
        now_s = (self.clock.now_ns() - start_ns) / 1e9
        moments = dict[Hashable, float]()
        for id_, (step, fault) in self._steps.items():
            if fault.trigger:
                continue
            moments[id_, "inject"] = step.at_s
            if step.for_s is not None and not step.punctual:
                moments[id_, "heal"] = _heal_at_s(step)
        self._order = StepOrder(moments, now_s=now_s)
        self._tasks = [asyncio.create_task(self._run_step(id_, start_ns)) for id_ in self._steps]

    async def wait_for_faults(self, *, due_by_s: float) -> None:
        """Wait until each fault that is planned before `due_by_s` has been injected or has failed."""
        for id_, (step, _) in self._steps.items():
            if step.at_s < due_by_s:
                await self._injected[id_].wait()

    async def reach(self, at_s: float) -> None:
        """Wait for the injections planned before `at_s`. With `StepOrder`, also wait for heals before `at_s`."""
        if self._in_order:
            await self._order.reach(at_s)
        else:
            await self.wait_for_faults(due_by_s=at_s)

    async def heal_all(self) -> None:
        """Start no more faults, and heal all active faults concurrently.

        An injection in progress finishes first, unless `interrupt` cancels it. If the caller is cancelled, healing
        continues in the background. Call this method again to wait for it to finish.
        """
        self._ending.set()
        if self._tasks:
            await asyncio.wait(self._tasks)
        for task in self._tasks:
            task.result()

    def interrupt(self) -> None:
        """Cancel the injections in progress, so that healing starts immediately."""
        self._ending.set()
        for injection in self._inject_tasks:
            injection.cancel()

    async def _run_step(self, id_: int, start_ns: int) -> None:
        """Perform a step. However it ends, release the tasks that wait for its injection or its heal."""
        try:
            await self._perform_step(id_, *self._steps[id_], start_ns)
        finally:
            self._resolved[id_].set()
            self._injected[id_].set()
            self._order.end((id_, "inject"))
            self._order.end((id_, "heal"))

    async def _perform_step(self, id_: int, step: FaultStep, fault: Fault, start_ns: int) -> None:
        """Wait until a step is due, find its targets, and inject and heal its fault.

        A step that cannot inject its fault is still recorded, with the reason. If `when` does not become true in
        time, an optional step is skipped, and any other step proceeds and notes that in its record.
        """
        due_s = step.at_s - (self.clock.now_ns() - start_ns) / 1e9
        ended = await self._ends_before(step.at_s, due_s)
        planned = Injection(
            id=id_,
            name=step.bind,
            fault=step.fault,
            targets=(),
            detail=", ".join(_describe_options(step, fault)),
            effects=effects_of(fault),
            from_ns=self.clock.now_ns(),
        )
        if ended:
            self.log.record(_never_injected(planned, "the run ended before the fault was due"))
            return
        try:
            if {"others", "next"}.intersection(step.target_parts):
                await self._await_names(id_, step)
            await self._await_turn(step, planned)
            if not await self._await_condition(step.when, step):
                if step.optional:
                    raise NodeError(_describe_miss(step, step.when))
                planned = _note_miss(planned, step, step.when)
            target = fault.target() if step.target is None else step.target
            draws = Draws(derive(self.seed, "targets", id_))
            # Writes during the search could undo what the preconditions have established.
            paused = step.quiet and step.before and not step.when
            async with self.rest(0) if paused else contextlib.nullcontext():
                with refuse_stray_cancellation("the search for targets"):
                    resolved = await unless(self._ending.wait(), self._find_targets(target, fault, draws))
        except Interrupted:
            self.log.record(_never_injected(planned, "the run ended before its targets were found"))
            return
        except _NotRecoveredError as error:
            self.log.record(_never_injected(planned, str(error)))
            return
        except NodeError as error:
            self.log.record(_never_injected(planned, f"no target: {error}"))
            return
        except Exception as error:
            self.log.record(replace(planned, error=f"no target: {_describe_error(error)}"))
            return
        if step.bind is not None:
            self.targets.bind(step.bind, resolved.nodes)
        self._resolved[id_].set()
        began_ns = self.clock.now_ns()
        first = _with_targets(replace(planned, aim=resolved.nodes[0] if fault.trigger else target), resolved)
        await self._inject_and_heal(first, step, fault, draws)
        with contextlib.suppress(Interrupted, NodeError, TimeoutError):
            await self._repeat(first, step, draws, began_ns)

    async def _repeat(self, first: Injection, step: FaultStep, draws: Draws, began_ns: int) -> None:
        """Repeat a step. Raises TimeoutError when its time is up, and NodeError if there is no target."""
        repeat = step.repeat
        if not repeat:
            return

        async def prepare(fault: Fault) -> ResolvedTargets:
            if step.when:  # the pause begins only when the system has recovered
                await self.wait_for(step.when)
            await asyncio.sleep(repeat.pause_s)
            if step.when:
                await self.wait_for(step.when)
            return await self._find_targets(first.aim, fault, draws)

        for _ in range(repeat.times):
            left_s = repeat.within_s - (self.clock.now_ns() - began_ns) / 1e9
            last = [logged for logged in self.log.injections if logged.step == first.id][-1]
            if left_s <= 0 or last.error or not last.heal_proven or self._ending.is_set():
                return
            fault = assembly.fault(step, self.world.system)
            search = _within(left_s, partial(prepare, fault), "the search for targets")
            resolved = await unless(self._ending.wait(), search)
            again = replace(first, id=self.next_id(), repeats=first.id, name=None)
            await self._inject_and_heal(_with_targets(again, resolved), step, fault, draws)

    async def _inject_and_heal(self, planned: Injection, step: FaultStep, fault: Fault, draws: Draws) -> None:
        """Inject a fault, keep it active, and collect its evidence. Heal it even if the injection fails."""
        injection = replace(planned, from_ns=self.clock.now_ns())
        self.log.record(injection)
        single_writes = 1 + draws.below(MOST_SINGLE_WRITES) if step.until is Condition.OVERDUE else 0
        try:
            async with self.rest(single_writes) if step.quiet else contextlib.nullcontext():
                if step.quiet:
                    injection = replace(injection, from_ns=self.clock.now_ns())
                injection = await self._inject(injection, fault)
            if injection.injected_ns is not None:
                self._injected[injection.step].set()
                self._order.end((injection.step, "inject"))
                if injection.has_effect(Effect.PROMOTED) and injection.injection_proven:
                    await self._after_promotion(injection)  # a promotion has no duration
                elif Effect.SWITCHED_OVER not in (planned.effects or ()):
                    on_schedule = planned.repeats is None and not (fault.trigger or step.punctual)
                    await self._ends_before(_heal_at_s(step) if on_schedule else None, step.for_s)
                observed = await self._keep_active(injection, step)
                injection = await self._collect_evidence(observed, fault)
        finally:
            await self._heal(injection, fault)

    async def _await_condition(self, condition: Condition | None, step: FaultStep) -> bool:
        """Wait for a condition, and return whether it became true in time. Raises Interrupted if the run ends."""
        with contextlib.suppress(TimeoutError):
            if condition is not None:
                async with asyncio.timeout(step.wait_s or WAIT_S):
                    await unless(self._ending.wait(), self.wait_for(condition))
            return True
        return False

    async def _await_preconditions(
        self, preconditions: tuple[Precondition, ...], step: FaultStep, injection: Injection
    ) -> bool:
        """Wait a limited time for preconditions, and return whether they were met."""
        began_ns = self.clock.now_ns()
        end_ns = began_ns + step.bound_s(preconditions) * 1e9
        while self.meets and self.clock.now_ns() < end_ns:
            if all(self.meets(condition, injection) for condition in preconditions if condition.awaited):
                return True
            # Each evaluation reads all writes so far, so it is repeated less often in a long wait.
            pause_s = max(POLL_S, _POLL_SHARE * (self.clock.now_ns() - began_ns) / 1e9)
            await unless(self._ending.wait(), asyncio.sleep(pause_s))
        return not (self.meets and preconditions)

    async def _await_names(self, id_: int, step: FaultStep) -> None:
        """Wait until the preceding steps with the same time have bound their names."""
        for other_id, (other, fault) in self._steps.items():
            if other_id < id_ and other.at_s == step.at_s and other.bind and not fault.trigger:
                await unless(self._ending.wait(), self._resolved[other_id].wait())

    async def _await_turn(self, step: FaultStep, planned: Injection) -> None:
        """Wait for a step's preconditions `before`. If they stay unmet, the run may still find a violation.

        If the step needs nodes that have caught up, end the plan instead, and raise `_NotRecoveredError`. More
        faults could destroy the last copy of a write, which would hide an earlier loss.
        """
        met = await self._await_preconditions(step.before, step, planned)
        if not met and any(condition.that is PreconditionKind.CAUGHT_UP for condition in step.before):
            self._ending.set()
            raise _NotRecoveredError(
                f"the cluster had not recovered {step.bound_s(step.before):g} s after earlier faults"
            )

    async def _keep_active(self, injection: Injection, step: FaultStep) -> Injection:
        """Wait for the step's `during` and `until`. Note an error or a missed `until` in the returned record."""
        try:
            await self._await_preconditions(step.during, step, injection)
            met = await self._await_condition(step.until, step)
            return injection if met else _note_miss(injection, step, step.until)
        except Interrupted:
            return injection
        except Exception as error:
            return replace(injection, error=f"until: {_describe_error(error)}")

    async def _find_targets(self, target: str | None, fault: Fault, draws: Draws) -> ResolvedTargets:
        """Resolve a target, preferring the nodes that suit the fault. By default, those are the running nodes."""

        async def is_alive(name: str) -> bool:
            return bool(await self.world.machine(name).alive())

        if fault.trigger:
            return await self._await_trigger(
                fault.trigger, await self.targets.resolve(target or "all", draws)
            )
        if not plugins.implements(fault, Fault.suits):
            return await self.targets.resolve(target, draws, is_alive)
        suits = partial(fault.suits, self.world)
        resolved = await self.targets.resolve(target, draws, suits)
        await self.targets.wait_until_suitable(resolved.nodes, suits)
        return resolved

    async def _await_trigger(self, trigger: Trigger, watched: ResolvedTargets) -> ResolvedTargets:
        assert isinstance(self.world.cluster, StopsAtTriggers), "a fault with a trigger needs this capability"
        if (node := await self.world.cluster.run_until(trigger, watched.nodes)) is None:
            raise NodeError(
                f"{', '.join(watched.nodes)} did not reach {trigger.at} {plural(trigger.count, 'time')} "
                f"within {trigger.within_s:g} s"
            )
        return ResolvedTargets(nodes=(node,))

    async def _collect_evidence(self, injection: Injection, fault: Fault) -> Injection:
        search = partial(fault.evidence, self.world, injection.targets)
        try:
            evidence_items = await _within(self._inject_s, search, "the search for evidence")
        except Exception as error:
            return replace(injection, error=f"evidence: {_describe_error(error)}")
        return _without_spared(replace(injection, injected=(*injection.injected, *evidence_items)))

    async def _after_promotion(self, injection: Injection) -> None:
        with contextlib.suppress(Interrupted):
            for node in injection.targets:
                if self.on_promoted:
                    await unless(self._ending.wait(), self.on_promoted(node))

    async def _inject(self, injection: Injection, fault: Fault) -> Injection:
        """Inject a fault in a task that `interrupt` can cancel. The result has either `injected_ns` or `error`."""
        limit_s = max(self._inject_s, fault.inject_s)
        task = asyncio.create_task(
            _within(limit_s, lambda: fault.inject(self.world, injection.targets), "the injection")
        )
        self._inject_tasks.add(task)
        try:
            await asyncio.wait({task})
        finally:
            self._inject_tasks.discard(task)
            await cancel_and_wait(task)
        try:
            evidence_items = task.result()
        except asyncio.CancelledError:
            injection = replace(injection, error="the injection was interrupted")
        except Exception as error:
            injection = replace(injection, error=f"inject: {_describe_error(error)}")
        else:
            if fault.trigger and any(evidence.shown for evidence in evidence_items):
                reached = Evidence(what=f"{injection.targets[0]} reached {fault.trigger.at}", shown=True)
                evidence_items = (reached, *evidence_items)
            injection = replace(
                injection, effects=effects_of(fault), injected=evidence_items, injected_ns=self.clock.now_ns()
            )
        self.log.record(injection)
        return injection

    async def _heal(self, injection: Injection, fault: Fault) -> None:
        """Heal a fault, with up to `HEAL_ATTEMPTS` attempts. If all of them fail, `until_ns` remains None."""
        injection = replace(injection, healing_ns=self.clock.now_ns())
        self.log.record(injection)
        targets = injection.intended_targets
        failures = [injection.error]
        for attempt in range(HEAL_ATTEMPTS):
            if attempt:
                await asyncio.sleep(HEAL_PAUSE_S)
            try:
                evidence_items = await _within(
                    self._heal_s, lambda: fault.heal(self.world, targets), "the heal"
                )
            except Exception as error:
                failures.append(f"heal: {_describe_error(error)}")
            else:
                self.log.record(replace(injection, healed=evidence_items, until_ns=self.clock.now_ns()))
                return
        self.log.record(replace(injection, error="; ".join(filter(None, dict.fromkeys(failures)))))

    async def _ends_before(self, at_s: float | None, seconds: float | None) -> bool:
        """Wait until the scenario's time is `at_s`, and return whether the run ended first.

        `seconds` is the expected length of the wait. If it is None, wait until the run ends. If `at_s` is
        None, wait exactly `seconds`.
        """
        if self._in_order and at_s is not None and seconds is not None:
            with contextlib.suppress(Interrupted):
                await unless(self._ending.wait(), self._order.reach(at_s))
            return self._ending.is_set()
        try:
            async with asyncio.timeout(seconds):  # `wait_for` rounds virtual time differently in Python 3.11
                await self._ending.wait()
        except TimeoutError:
            return False
        return True


def _with_targets(injection: Injection, resolved: ResolvedTargets) -> Injection:
    return replace(
        injection,
        targets=resolved.nodes,
        primary=resolved.primary,
        candidates=resolved.candidates,
        still_primary=resolved.still_primary,
    )


def _describe_options(step: FaultStep, fault: Fault) -> Iterator[str]:
    for option, value in Mask().record(step.options).items():
        if option in fault.internal_options:
            continue
        name = str(option).replace("_", " ")
        what, _, unit = name.rpartition(" ")
        if isinstance(value, bool):
            yield f"{'with' if value else 'without'} {name}"
        else:
            yield f"{what}: {value} {_UNITS[unit]}" if what and unit in _UNITS else f"{name}: {value}"


def _note_miss(injection: Injection, step: FaultStep, condition: Condition | None) -> Injection:
    details = (injection.detail, _describe_miss(step, condition))
    return replace(injection, detail=", ".join(filter(None, details)))


def _describe_miss(step: FaultStep, condition: Condition | None) -> str:
    assert condition is not None, "a wait without a condition cannot time out"
    return f"{_MISSED[condition]} within {step.wait_s or WAIT_S:g} s"


def _never_injected(injection: Injection, why: str) -> Injection:
    return replace(injection, error=why, injected=(idle(why),))


def _heal_at_s(step: FaultStep) -> float:
    """Return a time just before the fault's planned end, so that a heal precedes a simultaneous injection."""
    return max(step.at_s, round(step.at_s + (step.for_s or 0), 6) - 1e-7)


def _without_spared(injection: Injection) -> Injection:
    """Move the targets on which the fault had no effect to `spared`. Add other affected nodes to `targets`."""
    nodes = {evidence.node for evidence in injection.injected if evidence.idle}
    spared = tuple(node for node in injection.targets if node in nodes or None in nodes)
    observed = (item.node for item in injection.injected if item.shown and item.node)
    affected = dict.fromkeys((*injection.targets, *observed))
    return replace(injection, targets=tuple(node for node in affected if node not in spared), spared=spared)


async def _within(seconds: float, action: Callable[[], Awaitable[T]], what: str) -> T:
    limit = asyncio.timeout(seconds)
    try:
        with refuse_stray_cancellation(what):
            async with limit:
                return await action()
    except TimeoutError as error:
        if limit.expired():
            raise TimeoutError(f"{what} took more than {seconds:g} s") from error
        raise


def _describe_error(error: Exception) -> str:
    return str(error) if isinstance(error, AckedError | TimeoutError) else f"{type(error).__name__}: {error}"


class StepOrder:
    """Keeps actions in their planned order. `moments` maps each action to its planned time in seconds."""

    def __init__(self, moments: Mapping[Hashable, float], *, now_s: float) -> None:
        self._loop = asyncio.get_running_loop()
        self._moments = moments
        self._ended = {action: asyncio.Event() for action in moments}
        self._origin_s = self._loop.time() - now_s
        """The loop time that corresponds to time 0 of the plan. It moves forward whenever an action ends late."""

    async def reach(self, at_s: float) -> None:
        """Wait for all actions planned before `at_s`, and then until `at_s`. Late actions postpone that time."""
        for action, planned_s in self._moments.items():
            if planned_s < at_s:
                await self._ended[action].wait()
        await asyncio.sleep(self._origin_s + at_s - self._loop.time())

    def end(self, action: Hashable) -> None:
        """Record that an action has ended or will not take place. Idempotent."""
        if action in self._ended and not self._ended[action].is_set():
            self._origin_s = max(self._origin_s, self._loop.time() - self._moments[action])
            self._ended[action].set()
