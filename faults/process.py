"""Process faults: servers that are killed, shut down, paused, or slowed down by repeated pauses.

A fault returns `Evidence`, an observation whose field `shown` says whether it confirms the injection or the heal.
`idle` creates evidence that the fault certainly had no effect. The method `evidence` is called just before the
heal. `in_matrix` lists the scenarios of `acked verify --fault`, and `in_fuzzing` says how `acked fuzz` generates
the fault. The target `holder` is the replica that has confirmed the most writes.

`NodeFault` calls `_inject_on` and `_heal_on` for all targets concurrently. `_downtime` keeps other faults from
restarting a node between `begin` and `end`, and `end` restarts its server. If the old server still runs then,
`end` kills it first, unless `spare` was called. `TriggeredFault` parses the option `at`. If it names a *crash
point*, a moment such as a flush at which the server is killed, `_point` contains the options for that.

A *coordinator* is a separate service on a node, such as Patroni's etcd. `database_pids` leaves out its processes.
"""

import asyncio
import re
from collections.abc import Collection, Mapping
from typing import Annotated, Any

from msgspec import Meta

from faults import base
from faults.base import NodeFault, as_capability, confirmed, listing, server_pids
from harness.api.fault import (
    Capability,
    Draws,
    Effect,
    Evidence,
    Fault,
    Killable,
    NamedProcesses,
    NodeError,
    OperationFailed,
    Options,
    Pausable,
    Point,
    SettingError,
    World,
    database_pids,
    idle,
    interfaces,
    together,
)
from harness.api.fault_scenario import single_faults
from harness.api.options import HARMLESS
from harness.api.planning import MANY, ONE, FuzzSpec, InjectionSpec
from harness.api.servers import until
from harness.tasks import polls

_LONGEST_PERIOD_S = 5.0
"""The longest pause-and-resume cycle of `Slow`. A longer cycle could make the injection time out."""

_RESUME_WAIT_S = 2.0
"""How long to wait for a machine to resume. Other faults may briefly stop or trace its processes."""

_RESPAWN_WAIT_S = 20.0
"""How long a heal waits for a killed child process to be restarted by its parent."""

_RESUME_POLL_S = 0.01
_EXIT_POLL_S = 0.05


class _ProcessFault(Fault):
    _keep_coordinator = False

    async def suits(self, world: World, name: str) -> bool:
        """Return whether a node runs a process that the fault would affect."""
        pids = await (server_pids(world, name) if self._keep_coordinator else world.machine(name).alive())
        return bool(pids)


class _KillOptions(base.CrashOptions, frozen=True):
    process: Annotated[str, HARMLESS, Meta(description="kill only the processes with this name")] = ""
    keep_coordinator: Annotated[
        bool, Meta(description="do not kill a coordinator, such as Patroni's etcd")
    ] = False


class Kill(_ProcessFault, base.TriggeredFault, NodeFault):
    """Kills every process of the targets at once. Healing restarts the servers.

    Unlike a power cut, a kill preserves the page cache and closes connections. The option `process` kills only the
    named process, and healing leaves the other processes running. If Acked did not start the named process itself,
    its parent must restart it. Otherwise the run is inconclusive.
    """

    needs: tuple[Capability, ...] = (Killable,)
    effects: tuple[Effect, ...] = (Effect.KILLED,)
    internal_options = (*Fault.internal_options, "keep_coordinator")
    in_fuzzing = FuzzSpec(injection=base.draw_crash, crash=True, triggered=True)
    in_matrix = single_faults("primary", "replica", "holder", "all")
    _crash_points = tuple(Point)

    def __init__(self, options: Mapping[str, Any]) -> None:
        parsed = _KillOptions.read(options)
        self._read_moment(options, parsed)
        self._process = parsed.process
        self._keep_coordinator = parsed.keep_coordinator
        if self._keep_coordinator and (self._process or parsed.at):
            raise SettingError("keep_coordinator", "keep_coordinator cannot be combined with process or at")
        if self._process and parsed.at:
            raise SettingError("process", "`process` cannot be combined with `at`, which kills all processes")
        if self._process:
            self.needs += (NamedProcesses,)
            self.effects = (Effect.PARTLY_KILLED, Effect.SLOWED, Effect.NETWORK_CUT)

    async def _inject_on(self, world: World, name: str) -> Evidence:
        if not self._process:
            return await self._kill(world, name)
        self._touched.add(name)
        victims = await world.kill_process(name, self._process, self)
        if not victims:
            self._touched.remove(name)
            return idle(f"no process on {name} is called {self._process}", name)
        return await _exit_evidence(world, name, victims)

    async def _heal_on(self, world: World, name: str) -> Evidence:
        """Restart the server or, with the option `process`, wait until Acked or a parent restarts that process.

        `_touched` contains only the nodes on which a named process was killed.
        """
        if name not in self._touched:
            return await self._downtime.end(world, name)
        machine = as_capability(world.machine(name), NamedProcesses)
        supervised_before = machine.supervised().values()
        async for _ in polls(every_s=_EXIT_POLL_S, within_s=_RESPAWN_WAIT_S):
            released = await world.restore_process(name, self)
            if started := [
                process.name for process in machine.supervised().values() if process not in supervised_before
            ]:
                what = f"{name}: Acked started {', '.join(started)} again"
                return Evidence(what=what, shown=bool(await world.machine(name).alive()))
            if pids := sorted(await machine.find_processes(self._process)):
                return confirmed(f"{name}: {self._process} runs again, {listing(pids)}")
            if not released:
                return confirmed(f"{name} released; another fault still keeps it down")
        what = f"{name}: no parent process has restarted {self._process}, and Acked cannot start it"
        return Evidence(what=what, shown=False)

    async def _kill(self, world: World, name: str) -> Evidence:
        await self._downtime.begin(world, name)
        target = as_capability(world.machine(name), Killable)
        if self._keep_coordinator:
            victims = await server_pids(world, name, kill=True)
        elif self._point is None:
            victims = await target.kill()
        else:
            victims = await self._point.crash(world, name, power=False)
        if self._point and not victims:
            self._downtime.spare(name)
        if not victims:
            return idle(self._point.missed(name) if self._point else f"nothing ran on {name}", name)
        return await _exit_evidence(world, name, victims)


class _StopOptions(Options, frozen=True):
    grace_s: Annotated[
        float, Meta(gt=0, lt=25, description="kill the server if it is still running after this time")
    ] = 20.0
    upgrade: Annotated[
        bool,
        Meta(description="restart the server with the release in the setting `upgrade_to`, if there is one"),
    ] = True


def _draw_some_nodes(draws: Draws, nodes: int) -> InjectionSpec:
    return InjectionSpec(target=draws.choice((*ONE, "replicas", "minority")))


class Stop(_ProcessFault, NodeFault):
    """Shuts down the targets' servers as their service unit would, by default with SIGTERM. Healing restarts them.

    A coordinator, such as Patroni's etcd, keeps running. Slow machines get more than `grace_s` seconds to stop.
    """

    needs: tuple[Capability, ...] = (Killable,)
    effects: tuple[Effect, ...] = (Effect.KILLED, Effect.SHUT_DOWN)
    in_fuzzing = FuzzSpec(injection=_draw_some_nodes)
    in_matrix = single_faults("primary", "replica", "all")
    _keep_coordinator = True

    def __init__(self, options: Mapping[str, Any]) -> None:
        parsed = _StopOptions.read(options)
        self._grace_s = parsed.grace_s
        self._upgrades = parsed.upgrade

    async def _inject_on(self, world: World, name: str) -> Evidence:
        await self._downtime.begin(world, name)
        pids = await server_pids(world, name)
        if not pids:
            return idle(f"nothing ran on {name}", name)
        failure = await self._shut_down(world, name)
        if failure is None:
            return confirmed(f"{name} has shut down: {listing(sorted(pids))} gone")
        self.effects = (Effect.KILLED, Effect.STOP_TIMED_OUT)
        remaining_pids = await server_pids(world, name, kill=True)
        killed = await _exit_evidence(world, name, remaining_pids or pids)
        return Evidence(
            what=f"{failure}, so Acked killed it. {killed.what}", shown=killed.shown, remark=failure
        )

    async def _heal_on(self, world: World, name: str) -> tuple[Evidence, ...]:
        """Restart the server. If the adapter first upgrades it to another release, confirm the new version."""
        release = ""
        if self._upgrades and isinstance(world.system, interfaces.Maintenance):
            release = await world.system.upgrade(name)
        started = await self._downtime.end(world, name)
        if not release:
            return (started,)
        try:
            version = await until(f"the version of {name}", lambda: world.system.version(name))
        except NodeError:  # if the node never comes back, the checkers report it
            what = f"{name} was upgraded to {release}, and does not answer yet"
            return started, Evidence(what=what, shown=True, version=release)
        # The answer may contain more than the release, but 15.18 is not 15.1.
        is_release = re.search(rf"(?<![0-9.]){re.escape(release)}(?![0-9])", version) is not None
        expected = "" if is_release else f", but it was upgraded to {release}"
        what = f"{name} reports that it runs {version} now{expected}"
        return started, Evidence(what=what, shown=is_release, version=version)

    async def _shut_down(self, world: World, name: str) -> str | None:
        """Shut down the server and wait for it to exit. Return None on success, or the reason for the failure."""
        system = world.system
        machine = world.machine(name)
        grace_s = self._grace_s + world.cluster.patience_s / 4
        for process in system.traits.database_processes or ("",):
            # Signal 0 kills nothing. It only tells the backend to expect this process to exit.
            await machine.terminate(process, by=0)
        try:
            async with asyncio.timeout(grace_s):
                await system.stop(name)
                async for _ in polls(every_s=_EXIT_POLL_S):
                    if not await database_pids(system, machine):
                        break
        except TimeoutError:
            return f"{name} had not shut down after {grace_s:g} s"
        except (NodeError, OperationFailed, OSError) as error:
            return f"{name} could not be shut down: {error}"
        return None


async def _exit_evidence(world: World, name: str, victims: Collection[int]) -> Evidence:
    if remaining_pids := sorted(set(victims) & set(await world.machine(name).alive())):
        return Evidence(what=f"{name}: {listing(remaining_pids)} survived", shown=False)
    return confirmed(f"{name}: {listing(sorted(victims))} gone")


class Pause(_ProcessFault, base.TriggeredFault, NodeFault):
    """Pauses every process of the targets with SIGSTOP until the fault is healed.

    The kernel still accepts packets, which the processes handle when they resume. If pauses overlap, the machine
    resumes when the last pause is healed. A process that is killed while paused is restarted only after the pause
    has ended.
    """

    needs: tuple[Capability, ...] = (Pausable,)
    effects = (Effect.PAUSED,)
    in_fuzzing = FuzzSpec(injection=_draw_some_nodes, triggered=True)
    in_matrix = single_faults("primary", "replica", "holder")

    def __init__(self, options: Mapping[str, Any]) -> None:
        self._read_moment(options, base.MomentOptions.read(options))
        self._paused_pids: dict[str, frozenset[int]] = {}

    async def evidence(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        paused = (name for name in targets if name in self._paused_pids)
        return await together(self._still_paused_evidence(world, name) for name in paused)

    async def _inject_on(self, world: World, name: str) -> Evidence:
        await self._downtime.begin(world, name)
        self._downtime.spare(name)
        await world.pause(name, self)
        pids = sorted(await world.machine(name).alive())
        if not pids:
            await world.resume(name, self)
            return idle(f"nothing ran on {name}", name)
        self._paused_pids[name] = frozenset(pids)
        if await as_capability(world.machine(name), Pausable).stopped():
            return confirmed(f"{name}: {listing(pids)} stopped")
        return Evidence(what=f"{name}: not all of {listing(pids)} stopped", shown=False)

    async def _heal_on(self, world: World, name: str) -> tuple[Evidence, Evidence]:
        return await _resume(world, name, by=self), await self._downtime.end(world, name)

    async def _still_paused_evidence(self, world: World, name: str) -> Evidence:
        pids = frozenset(await world.machine(name).alive())
        if not pids:
            return confirmed(f"{name} went down before it could resume")
        if started := sorted(pids - self._paused_pids[name]):
            return Evidence(what=f"{name}: {listing(started)} started meanwhile", shown=False)
        if await as_capability(world.machine(name), Pausable).stopped():
            return confirmed(f"{name} is still paused")
        return Evidence(what=f"{name} resumed before the heal", shown=False)


def _draw_slowdown(draws: Draws, nodes: int) -> InjectionSpec:
    options = {"share": draws.choice((0.5, 0.8)), "period_s": draws.choice((0.05, 0.2, 0.2, 1.0))}
    return InjectionSpec(target=draws.choice(ONE + MANY), options=options)


class _SlowOptions(Options, frozen=True):
    share: Annotated[
        float,
        Meta(gt=0.05, lt=0.95, description="the fraction of each cycle for which the processes are paused"),
    ] = 0.5
    period_s: Annotated[float, Meta(gt=0.01, lt=_LONGEST_PERIOD_S, description="the length of one cycle")] = (
        0.2
    )


class Slow(_ProcessFault):
    """Slows down the targets by repeatedly pausing their processes, like an overloaded or swapping host."""

    needs: tuple[Capability, ...] = (Pausable,)
    effects = (Effect.SLOWED,)
    in_fuzzing = FuzzSpec(injection=_draw_slowdown, covered=False)
    in_matrix = single_faults("primary", "replica", "holder")

    def __init__(self, options: Mapping[str, Any]) -> None:
        parsed = _SlowOptions.read(options)
        self._share = parsed.share
        self._period_s = parsed.period_s
        self._cycles: dict[str, _PauseCycle] = {}

    async def inject(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        for name in targets:
            self._cycles[name] = _PauseCycle(world, name, self, share=self._share, period_s=self._period_s)
        await together(cycle.wait_for_first_round() for cycle in self._cycles.values())
        return ()

    async def evidence(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        return tuple(cycle.evidence() for cycle in self._cycles.values())

    async def heal(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        cycles = self._cycles
        self._cycles = {}
        await together(cycle.end() for cycle in cycles.values())
        return await together(_resume(world, name, by=self) for name in targets)


class _PauseCycle:
    """A task that repeatedly pauses and resumes one machine, and verifies each change of state."""

    def __init__(self, world: World, name: str, by: object, *, share: float, period_s: float) -> None:
        self._world = world
        self._name = name
        self._by = by
        self._target = as_capability(world.machine(name), Pausable)
        self._share = share
        self._period_s = period_s
        self._rounds = self._rounds_with_processes = self._resumes = 0
        self._seen_paused = self._seen_running = 0
        self._longest_pause_s = 0.0
        self._first_round_done = asyncio.Event()
        self._task = asyncio.create_task(self._cycle())

    async def wait_for_first_round(self) -> None:
        first = asyncio.create_task(self._first_round_done.wait())
        try:
            await asyncio.wait([first, self._task], return_when=asyncio.FIRST_COMPLETED)
        finally:
            first.cancel()

    def evidence(self) -> Evidence:
        if self._task.done():
            return Evidence(what=f"{self._name}: the slowdown failed: {self._task.exception()}", shown=False)
        if not self._rounds_with_processes:
            return idle(f"nothing ran on {self._name}", self._name)
        if not self._resumes:
            return idle(f"{self._name} was paused by another fault the whole time", self._name)
        what = (
            f"{self._name} was stopped {self._rounds} times, for up to {self._longest_pause_s:.2f} s, and was "
            f"observed paused {self._seen_paused} times and running {self._seen_running} times"
        )
        return Evidence(what=what, shown=self._seen_paused > 0 and self._seen_running > 0)

    async def end(self) -> None:
        """Cancel the task; the machine may be left stopped."""
        self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)

    async def _cycle(self) -> None:
        machine = self._world.machine(self._name)
        loop = asyncio.get_running_loop()
        pause_s = self._share * self._period_s
        while True:
            began_s = loop.time()
            await self._world.pause(self._name, self._by)
            paused_at_s = loop.time()
            self._rounds += 1
            if await machine.alive():
                self._rounds_with_processes += 1
            if await self._target.stopped():
                self._seen_paused += 1
            # The observations are part of the pause, because they take long on a slow machine.
            await asyncio.sleep(pause_s - (loop.time() - paused_at_s))
            is_resumed = await self._world.resume(self._name, self._by)
            took_s = loop.time() - began_s
            self._longest_pause_s = max(self._longest_pause_s, took_s)
            if is_resumed:
                self._resumes += 1
                if await machine.alive() and not await self._target.stopped():
                    self._seen_running += 1
            self._first_round_done.set()
            # If the pause took too long, the whole period grows. Otherwise the target would hardly run at all.
            overrun_s = round(took_s - pause_s, 3)
            await asyncio.sleep((1 - self._share) * (self._period_s + overrun_s / self._share))


async def _resume(world: World, name: str, *, by: object) -> Evidence:
    if not await world.resume(name, by):
        return confirmed(f"{name}: healed; another fault still keeps it stopped")
    async for _ in polls(every_s=_RESUME_POLL_S, within_s=_RESUME_WAIT_S):
        if not await as_capability(world.machine(name), Pausable).stopped():
            return confirmed(f"{name} is no longer paused")
    return Evidence(what=f"{name} is still paused", shown=False)
