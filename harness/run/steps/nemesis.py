"""The nemesis, which injects and heals faults on request. `harness.run.steps.sequencer` decides when.

Each injection runs in a task of its own, so faults can overlap. Once an injection has begun, its fault is always
healed, even after an error or an interrupt. An error in a fault is recorded and does not stop the run, but that
fault does not count as having taken effect.

The task of an injection proceeds as follows:

1. It resolves its target to nodes. If the fault has a *trigger*, which is a point at which a simulated node is
   stopped, it waits until one of these nodes reaches that point, and targets only that node.
2. It injects the fault. With `quiet`, the clients are paused during 1 and 2.
3. It waits until the heal is requested. A promotion, a switchover, a backup or a restore does not wait.
4. It collects *evidence*, which consists of observations of whether the fault took effect.
5. It heals the fault.

An `Injection` is immutable, so each change is recorded in the log as a new version with the same id.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from msgspec.structs import replace

from harness import plugins
from harness.api.backups import Backups
from harness.api.capabilities import StopsAtTriggers, Trigger
from harness.api.fault import Fault, World, effects_of
from harness.api.injection import DAMAGE, Effect, Evidence, Injection, Omission, idle
from harness.api.replica_group import ReplicaGroup
from harness.api.steps import ANONYMOUS, SUCCESSOR, Inject, parts_of
from harness.errors import AckedError, NodeError, PluginError
from harness.history.history import Clock
from harness.masking import Mask
from harness.randomness import Draws, derive
from harness.record.recording import InjectionLog
from harness.run.interrupts import Interrupted, unless
from harness.run.steps.targets import NoSafeSuccessor, ResolvedTargets, Suits, Targets, anyone, retry
from harness.tasks import cancel_and_wait, refuse_stray_cancellation
from harness.text import plural

INJECT_S = 30.0
HEAL_S = 30.0
"""The timeout of one attempt to heal."""

HEAL_ATTEMPTS = 3
HEAL_PAUSE_S = 0.5

_UNITS = {"s": "s", "ms": "ms", "kb": "KiB", "kbps": "kbit/s"}


Plan = Mapping[int, tuple[Inject, Fault]]
"""The steps of a scenario that inject a fault, each with that fault, by the id of the step's first injection."""


@dataclass(eq=False)
class ActiveFault:
    """An injection that the nemesis has begun. Canceling a call of its methods does not affect the injection."""

    id: int
    step: Inject
    fault: Fault
    log: InjectionLog
    resolved: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when the search for targets has ended, or when the nodes are being watched for the trigger."""
    injected: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when the fault is in effect, or when the injection has failed."""
    heal_requested: asyncio.Event = field(default_factory=asyncio.Event)
    ended: asyncio.Event = field(default_factory=asyncio.Event)

    @property
    def injection(self) -> Injection | None:
        """The latest record of the injection. There is none during the search for targets."""
        return self.log.get(self.id)

    @property
    def went_wrong(self) -> bool:
        """Whether the fault could not be injected, or has ended without evidence of its heal."""
        injection = self.injection
        may_be_omitted = self.step.optional or self.fault.trigger
        if injection is None or (injection.never_injected and may_be_omitted):
            return False
        return bool(injection.error) or (self.ended.is_set() and not injection.heal_proven)

    async def wait(self) -> None:
        """Wait until the fault is in effect, or until the injection has failed."""
        await self.injected.wait()

    async def heal(self) -> None:
        """Heal the fault, and wait for the result. If it has no targets yet, it is never injected."""
        self.heal_requested.set()
        await self.ended.wait()


@dataclass
class Nemesis:
    """Injects and heals the faults of one run."""

    world: World
    targets: Targets
    clock: Clock
    log: InjectionLog
    seed: int
    next_id: Callable[[], int]
    """Returns an unused id for an injection."""
    patience_s: float = 0.0
    """The time that is added to timeouts on slow backends."""
    restart_s: float = 0.0
    """The time that is added to the timeout of a heal, because an adapter may wait for its server to start."""
    on_promoted: Callable[[str], Coroutine[Any, Any, None]] | None = None
    """Awaited for each node that an injection has promoted."""
    read_nodes: Callable[[tuple[str, ...]], Coroutine[Any, Any, None]] | None = None
    """Awaited with the targets of a fault that needs `Backups`, just before the injection."""
    on_restored: Callable[[], Coroutine[Any, Any, None]] | None = None
    """Awaited when the servers have been started after a restore."""
    pause_clients: Callable[[Draws], contextlib.AbstractAsyncContextManager[object]] = contextlib.nullcontext
    """Pauses the clients during an injection whose step sets `quiet`."""

    def __post_init__(self) -> None:
        self._inject_s = INJECT_S + self.patience_s
        self._heal_s = HEAL_S + max(self.patience_s, self.restart_s)
        self._tasks: dict[ActiveFault, asyncio.Task[None]] = {}
        self._inject_tasks: set[asyncio.Task[tuple[Evidence, ...]]] = set()
        self._ending = asyncio.Event()
        """Set while all faults are being healed."""

    @property
    def has_faults(self) -> bool:
        """Whether an injection has begun since the last complete call of `heal_all`."""
        return bool(self._tasks)

    def begin(
        self, step: Inject, fault: Fault, *, id_: int | None = None, repeats: int | None = None
    ) -> ActiveFault:
        """Begin to inject a fault. By default it gets a new id. `Injection` explains `repeats`."""
        active = ActiveFault(self.next_id() if id_ is None else id_, step, fault, self.log)
        self._tasks[active] = asyncio.create_task(self._run(active, repeats))
        return active

    def record_omission(self, id_: int, step: Inject, fault: Fault, why: str) -> None:
        """Record that a step never began to inject its fault."""
        self.log.record(_never_injected(self._planned(id_, step, fault), why))

    def begin_healing(self) -> None:
        """Request the heal of all faults, without waiting for it."""
        self._ending.set()
        for active in self._tasks:
            active.heal_requested.set()

    async def heal_all(self) -> None:
        """Heal all active faults concurrently.

        An injection in progress finishes first, unless `interrupt` cancels it. If the caller is cancelled, healing
        continues in the background. Call this method again to wait for it to finish.
        """
        self.begin_healing()
        if self._tasks:
            await asyncio.wait(self._tasks.values())
        self._ending.clear()
        tasks = tuple(self._tasks.values())
        self._tasks.clear()
        for task in tasks:
            task.result()

    def interrupt(self) -> None:
        """Cancel the injections in progress, so that healing starts immediately."""
        self.begin_healing()
        for injection in self._inject_tasks:
            injection.cancel()

    def _planned(self, id_: int, step: Inject, fault: Fault) -> Injection:
        return Injection(
            id=id_,
            name=_public_name(step),
            fault=step.fault,
            targets=(),
            detail=", ".join(_describe_options(step, fault)),
            effects=effects_of(fault),
            from_ns=self.clock.now_ns(),
        )

    async def _run(self, active: ActiveFault, repeats: int | None) -> None:
        """Perform an injection. However it ends, release the tasks that wait for it."""
        try:
            planned = replace(self._planned(active.id, active.step, active.fault), repeats=repeats)
            await self._inject_and_heal(active, planned)
        finally:
            active.resolved.set()
            active.injected.set()
            active.ended.set()

    async def _inject_and_heal(self, active: ActiveFault, planned: Injection) -> None:
        """Inject a fault, keep it active, and collect its evidence. Heal it even if the injection fails."""
        draws = Draws(derive(self.seed, "targets", active.id))
        injection = None
        try:
            async with self.pause_clients(draws) if active.step.quiet else contextlib.nullcontext():
                injection = await self._resolve(active, planned, draws)
                if injection is None:
                    return
                self.log.record(injection)
                injection = await self._inject(injection, active.fault)
            if injection.injected_ns is None:
                return
            active.injected.set()
            if injection.has_effect(Effect.PROMOTED) and injection.injection_proven:
                await self._after_promotion(injection)
            elif Backups not in active.fault.needs and _lasts_until_healed(
                active.step, planned.effects or ()
            ):
                await active.heal_requested.wait()
            injection = await self._collect_evidence(injection, active.fault)
        finally:
            if injection is not None:
                await self._heal(injection, active.fault)
        if injection.has_restored and self.on_restored:
            with contextlib.suppress(Interrupted):
                await unless(self._ending.wait(), self.on_restored())

    async def _resolve(self, active: ActiveFault, planned: Injection, draws: Draws) -> Injection | None:
        """Return the injection with its targets. If it has none, record the reason and return None."""
        step = active.step
        fault = active.fault
        try:
            if {"others", "next"}.intersection(step.target_parts):
                await unless(active.heal_requested.wait(), self._await_names(active))
            target = fault.target() if step.target is None else step.target
            with refuse_stray_cancellation("the search for targets"):
                resolved = await unless(
                    active.heal_requested.wait(), self._find_targets(target, active, draws)
                )
            if Backups in fault.needs and self.read_nodes:
                await unless(active.heal_requested.wait(), self.read_nodes(resolved.nodes))
        except Interrupted:
            if self._ending.is_set():
                why = "the run ended before its targets were found"
                self.log.record(_never_injected(planned, why, Omission.RUN_ENDED))
            else:
                self.log.record(_never_injected(planned, "it was healed before its targets were found"))
            return None
        except NoSafeSuccessor as error:
            self.log.record(_never_injected(planned, f"no target: {error}", Omission.NO_SAFE_SUCCESSOR))
            return None
        except NodeError as error:
            self.log.record(_never_injected(planned, f"no target: {error}"))
            return None
        except Exception as error:
            self.log.record(replace(planned, error=f"no target: {_describe_error(error)}"))
            return None
        if planned.name:
            self.targets.bind(planned.name, resolved.nodes)
        active.resolved.set()
        return replace(
            planned,
            aim=resolved.nodes[0] if fault.trigger else target,
            targets=resolved.nodes,
            primary=resolved.primary,
            candidates=resolved.candidates,
            still_primary=resolved.still_primary,
            from_ns=self.clock.now_ns(),
        )

    async def _await_names(self, active: ActiveFault) -> None:
        """Wait until the concurrent injections that precede this one have bound their names."""
        for other in tuple(self._tasks):
            if other.id < active.id and _public_name(other.step) and not other.fault.trigger:
                await other.resolved.wait()

    async def _find_targets(self, target: str | None, active: ActiveFault, draws: Draws) -> ResolvedTargets:
        """Resolve a target, preferring the nodes that suit the fault. By default, those are the running nodes."""

        async def is_alive(name: str) -> bool:
            return bool(await self.world.machine(name).alive())

        fault = active.fault
        if fault.trigger:
            watched = await self._search(target or "all", draws)
            active.resolved.set()
            return await self._await_trigger(fault.trigger, watched)
        if not plugins.implements(fault, Fault.suits):
            return await self._search(target, draws, is_alive)
        suits = partial(fault.suits, self.world)
        resolved = await self._search(target, draws, suits)
        await self.targets.wait_until_suitable(resolved.nodes, suits)
        return resolved

    async def _search(self, target: str | None, draws: Draws, suits: Suits = anyone) -> ResolvedTargets:
        """Resolve a target. To find a successor, detach the replicas first, so that their logs stop growing."""
        if SUCCESSOR not in parts_of(target):
            return await self.targets.resolve(target, draws, suits)

        async def detach_and_resolve() -> ResolvedTargets:
            intact = await self.targets.intact_replicas()
            if group := ReplicaGroup.of(self.targets.system):
                await group.detach(intact)
            return await self.targets.resolve(target, draws, suits, intact)

        await self.targets.statuses()  # learn which primary is being replaced
        return await retry(detach_and_resolve)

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


def _public_name(step: Inject) -> str | None:
    return None if step.name is None or step.name.startswith(ANONYMOUS) else step.name


def _describe_options(step: Inject, fault: Fault) -> Iterator[str]:
    for option, value in Mask().record(step.options).items():
        if option in fault.internal_options:
            continue
        name = str(option).replace("_", " ")
        what, _, unit = name.rpartition(" ")
        if isinstance(value, bool):
            yield f"{'with' if value else 'without'} {name}"
        else:
            yield f"{what}: {value} {_UNITS[unit]}" if what and unit in _UNITS else f"{name}: {value}"


def _lasts_until_healed(step: Inject, effects: tuple[Effect, ...]) -> bool:
    """Return False for a switchover, and for damage that no step can heal, which would prevent a rebuild."""
    only_damages = bool(effects) and all(effect in DAMAGE for effect in effects)
    if only_damages:
        return step.name is not None
    return Effect.SWITCHED_OVER not in effects


def _never_injected(injection: Injection, why: str, omission: Omission = Omission.OTHER) -> Injection:
    return replace(injection, error=why, omission=omission, injected=(idle(why),))


def _without_spared(injection: Injection) -> Injection:
    """Move the targets on which the fault had no effect to `spared`. Add other affected nodes to `targets`."""
    nodes = {evidence.node for evidence in injection.injected if evidence.idle}
    spared = tuple(node for node in injection.targets if node in nodes or None in nodes)
    observed = (item.node for item in injection.injected if item.shown and item.node)
    affected = dict.fromkeys((*injection.targets, *observed))
    return replace(injection, targets=tuple(node for node in affected if node not in spared), spared=spared)


async def _within(
    seconds: float, action: Callable[[], Awaitable[tuple[Evidence, ...] | None]], what: str
) -> tuple[Evidence, ...]:
    """Call a method of a fault with a time limit, and return its evidence."""
    limit = asyncio.timeout(seconds)
    try:
        with refuse_stray_cancellation(what):
            async with limit:
                evidence_items = await action()
    except TimeoutError as error:
        if limit.expired():
            raise TimeoutError(f"{what} took more than {seconds:g} s") from error
        raise
    if evidence_items is None:
        raise PluginError(f"{what} returned None instead of a tuple of Evidence")
    return evidence_items


def _describe_error(error: Exception) -> str:
    return str(error) if isinstance(error, AckedError | TimeoutError) else f"{type(error).__name__}: {error}"
