"""Disk faults: destroyed disks, flipped bits, full disks, and flushes that fail, are slow, stall or do nothing.

As evidence that a fault took effect, each disk counts the affected writes and flushes. Where possible, Acked also
probes the disk by writing and flushing a small file.

A fault returns `Evidence`, an observation whose field `shown` says whether it confirms the injection or the heal.
`idle` creates evidence that the fault certainly had no effect. The method `evidence` is called just before the
heal.

`NodeFault` calls `_inject_on` and `_heal_on` for all targets concurrently. A heal may follow an interrupted
injection, and may be repeated, so `_touched` contains the nodes on which there is something to undo. `_downtime`
keeps other faults from restarting a node between `begin` and `end`, and `end` restarts its server. `self.key`
distinguishes an injection from others on the same disk.

`in_matrix` lists the scenarios of `acked verify --fault`, and `in_fuzzing` says how `acked fuzz` generates the
fault. The target `holder` is the replica that has confirmed the most writes.
"""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Mapping
from itertools import islice
from typing import Annotated, Any

from msgspec import Meta
from msgspec.structs import replace

from faults.base import NodeFault, as_capability, confirmed, ensure_running, is_off, server_pids
from harness.api.capabilities import ShowsShortWrites
from harness.api.fault import (
    Capability,
    CountsDiskUse,
    DiskFault,
    DiskProbe,
    Draws,
    Effect,
    Evidence,
    FaultyDisk,
    HasSimulatedTime,
    NodeError,
    Options,
    ReleasesEarlierFlushes,
    RepairableDisk,
    RottingDisk,
    SettingError,
    StallsFlushes,
    WipeableDisk,
    World,
    idle,
    status_of,
    together,
)
from harness.api.fault_scenario import FaultScenario, single_faults
from harness.api.planning import MANY, ONE, FuzzSpec, InjectionSpec
from harness.api.workload import TEMPORARY
from harness.limits import LARGEST_NUMBER
from harness.tasks import polls
from harness.text import first_few, plural


class DiskLoss(NodeFault):
    """Replaces the disks of all targets with blank disks at the same time. Healing restarts the servers.

    Healing does not restore the data. The system must copy it from the other nodes.
    """

    needs: tuple[Capability, ...] = (WipeableDisk,)
    effects: tuple[Effect, ...] = (Effect.KILLED, Effect.DISK_LOST)
    in_fuzzing: FuzzSpec | None = FuzzSpec()
    in_matrix: Mapping[str, FaultScenario] | None = single_faults("primary", "replica", "holder")

    async def suits(self, world: World, name: str) -> bool:
        """Return True, because a disk can be destroyed whether or not a server is running."""
        return True

    async def inject(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        for name in targets:
            await self._downtime.begin(world, name)
        return await super().inject(world, targets)

    async def _heal_on(self, world: World, name: str) -> Evidence:
        if name in self._touched:  # the injection was interrupted, so the machine may have no disk
            await self._replace(world, name)
        return await self._downtime.end(world, name)

    async def _replace(self, world: World, name: str) -> None:
        target = as_capability(world.machine(name), WipeableDisk)
        self._touched.add(name)
        await target.wipe()
        self._touched.discard(name)

    async def _inject_on(self, world: World, name: str) -> tuple[Evidence, ...]:
        target = as_capability(world.machine(name), WipeableDisk)
        async with world.alone(name, "disk"):
            before = await target.disk_identity()
            pids_before = set(await world.machine(name).alive())
            await self._replace(world, name)
            after = await target.disk_identity()
        remaining_pids = pids_before & set(await world.machine(name).alive())
        survived = f"{name}: {len(remaining_pids)} of {len(pids_before)} processes survived"
        return (
            Evidence(what=f"{name}: disk {before} was replaced by {after}", shown=before != after),
            Evidence(what=survived, shown=not remaining_pids),
        )


def _draw_rot(draws: Draws, nodes: int) -> InjectionSpec:
    return InjectionSpec(target=draws.choice(ONE), options={"bits": draws.choice((1, 1, 1, 8))})


class _RotOptions(Options, frozen=True):
    bits: Annotated[int, Meta(ge=1, le=100_000, description="the number of bits to flip")] = 1
    record: Annotated[
        bool,
        Meta(description="flip one bit of a recently acknowledged record that is not the last in its log"),
    ] = False


_RECENT_WRITES = 200
"""The option `record` looks for the keys of this many writes."""


class BitRot(NodeFault):
    """Flips bits in data that is already on disk.

    Healing does not repair the data. If the server refuses to work, Acked rebuilds the node from the others
    after the heal. In `steps`, this fault is healed at once unless it has a name.
    """

    needs = (RottingDisk,)
    in_fuzzing = FuzzSpec(injection=_draw_rot, covered=False, extra=0.12)
    in_matrix = single_faults("primary", "replica", "holder")

    def __init__(self, options: Mapping[str, Any]) -> None:
        rot = _RotOptions.read(options)
        if rot.record and rot.bits > 1:
            raise SettingError("bits", "bits cannot be combined with the option `record`")
        self._bits = rot.bits
        self._record = rot.record
        self.effects = (Effect.BIT_FLIPPED if self._bits == 1 else Effect.DISK_DAMAGED,)

    async def _inject_on(self, world: World, name: str) -> Evidence:
        try:
            async with world.alone(name, "disk"):
                damage = await self._flip(world, name)
        except NodeError:
            if not await is_off(world, name):
                raise
            return idle(f"{name} is off, so its disk cannot be read", name)
        if not damage:
            return idle(f"{name} has nothing on its disk", name)
        return confirmed(f"{name}: {damage}")

    async def _heal_on(self, world: World, name: str) -> Evidence:
        return confirmed(f"{name}: the damage is not undone")

    async def _flip(self, world: World, name: str) -> str:
        """Flip the bits, and return a description of the damage, or "" if the disk has no data."""
        target = as_capability(world.machine(name), RottingDisk)
        missed = ""
        if self._record:
            # A delete would hide the damage to a temporary key.
            lasting_keys = (key for key in reversed(world.written_keys) if not key.startswith(TEMPORARY))
            keys = tuple(dict.fromkeys(islice(lasting_keys, _RECENT_WRITES)))
            if place := await target.rot_record(keys):
                return f"1 bit of a recent record flipped, at {place}"
            missed = " at random, because no file shows recent keys"
        flipped = await target.rot(self._bits)
        return f"{plural(flipped, 'bit')} of its files flipped{missed}" if flipped else ""


_MS = 1_000_000
_EXIT_WAIT_S = 3.0
"""A server that refuses to run on a damaged disk is expected to exit within this time."""
_POLL_S = 0.05
_MORE_PROBES = 4
"""How many times to repeat a disk probe that fails after healing. A probe may be slow because the host is busy."""
_EFFECT_WAIT_S = 2.0
"""How long an injection waits for the fault to affect a write or a flush of the server."""


class BrokenDisk(NodeFault):
    """The base class of faults that make the targets' disks misbehave until the fault is healed.

    `inject` returns once the fault has affected the server, or after `_within_s` seconds. A subclass may set
    `_shown_by` to a function that takes a disk probe and returns whether the fault is active.
    """

    needs = (FaultyDisk,)
    fault: DiskFault
    effects: tuple[Effect, ...]
    in_matrix = single_faults("primary", "replica", "holder")
    _amount = 0
    _within_s = _EFFECT_WAIT_S

    def __init__(self, options: Mapping[str, Any]) -> None:
        super().__init__(options)
        self._shown_by: Callable[[DiskProbe], bool] | None = None
        self._hits_before: dict[str, int] = {}
        """For each node, how often this type of fault had affected the server before the injection."""
        self._use_before: dict[str, int] = {}
        """For each node, how many requests that the fault could affect had been made before the injection."""
        self._shown_by_probe: set[str] = set()
        """The nodes on which a disk probe confirmed the injection."""
        self._no_other_fault: dict[str, bool] = {}
        """The result of `_remove_fault` for each node on which the fault has ended."""
        self._repairing: set[str] = set()
        """The nodes whose repair has begun but not finished. A repeated heal continues it."""
        self.spared: set[str] = set()
        """The nodes on which the fault is known to have had no effect."""

    async def inject(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        evidence_items = await super().inject(world, targets)
        await self._wait_for_effect(world, targets)
        return evidence_items

    async def evidence(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        return await together(self._collect_evidence(world, name) for name in targets)

    async def _restart(self, world: World, name: str) -> tuple[Evidence, ...]:
        """Restart the server if the fault may have made it exit."""
        if Effect.DISK_FAILED not in self.effects:
            return ()
        if name not in self.spared and not isinstance(world.cluster, HasSimulatedTime):
            await _keeps_running(world, name)  # a real server may still be shutting down after the error
        return (await ensure_running(world, name),)

    async def _inject_on(self, world: World, name: str) -> tuple[Evidence, ...]:
        disk = as_capability(world.machine(name), FaultyDisk)
        self._hits_before[name] = (await disk.disk_fault_counts())[self.fault]
        if isinstance(disk, CountsDiskUse):
            self._use_before[name] = await disk.disk_use(self.fault)
        await disk.break_disk(self.key, self.fault, amount=self._amount)
        return await self._probe_injection(world, name)

    async def _probe_injection(self, world: World, name: str) -> tuple[Evidence, ...]:
        if self._shown_by is None:
            return ()
        probe = await _probe(world, name)
        if probe is None:
            return ()
        if self._shows(probe):
            self._shown_by_probe.add(name)
        return (Evidence(what=f"{name}: {_describe(probe)}", shown=name in self._shown_by_probe),)

    def _shows(self, probe: DiskProbe) -> bool:
        return self._shown_by is not None and self._shown_by(probe)

    async def _wait_for_effect(self, world: World, targets: tuple[str, ...]) -> None:
        """Wait until the fault has affected all targets. If the first one stops, the others may get no writes."""
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + self._within_s
        while loop.time() < deadline_s:
            hits = await together(self._count_hits(world, name) for name in targets)
            targets = tuple(name for name, count in zip(targets, hits, strict=True) if not count)
            if not targets:
                return
            if any(hits):
                deadline_s = min(deadline_s, loop.time() + _EFFECT_WAIT_S)
            await asyncio.sleep(_POLL_S)

    async def _count_hits(self, world: World, name: str) -> int:
        """Return how often the fault has affected a request of the server since the injection."""
        counts = await as_capability(world.machine(name), FaultyDisk).disk_fault_counts()
        return counts[self.fault] - self._hits_before[name]

    async def _collect_evidence(self, world: World, name: str) -> Evidence:
        """Return whether the fault affected the server.

        If it did not, the fault is idle only if a probe confirmed it or if `_unused` returns True. Otherwise the
        injection may have failed, and remains unconfirmed.
        """
        if not await self._count_hits(world, name):
            # End the fault first, so that it cannot affect a request after the final count.
            await self._remove_fault(world, name)
        count = await self._count_hits(world, name)
        what = f"{name}: {self.fault}, {plural(count, 'time')}"
        if count > 0:
            return confirmed(what)
        if not count and (name in self._shown_by_probe or await self._unused(world, name)):
            self.spared.add(name)
            return idle(what, name)
        return Evidence(what=what, shown=False, node=name)

    async def _unused(self, world: World, name: str) -> bool:
        """Return whether the server is known to have made no disk request that the fault could affect."""
        disk = as_capability(world.machine(name), FaultyDisk)
        return isinstance(disk, CountsDiskUse) and await disk.disk_use(self.fault) == self._use_before[name]

    async def _heal_on(self, world: World, name: str) -> tuple[Evidence, ...]:
        """End the fault, repair the file system if necessary, probe the disk, and restart the server.

        If another fault of the same type is still active, nothing is repaired, and the probe's result is ignored.
        """
        no_other_fault = await self._remove_fault(world, name)
        unseen = confirmed(f"{name} has no power; its disk was not checked")
        if await is_off(world, name) and name not in self._repairing:
            return (unseen,)
        repairs = await self._repair(world, name) if no_other_fault else ()
        probe = await _probe(world, name)
        if no_other_fault:
            for _ in range(_MORE_PROBES):
                if probe is not None and self._shows(probe):
                    probe = await _probe(world, name)
        if probe is None:
            return (*repairs, unseen)
        healthy = not probe.error and not self._shows(probe)
        evidence = Evidence(what=f"{name}: {_describe(probe)}", shown=healthy)
        if not no_other_fault:
            evidence = confirmed(f"{name}: healed; another fault still affects its disk")
        return (*repairs, evidence, *await self._restart(world, name))

    async def _repair(self, world: World, name: str) -> tuple[Evidence, ...]:
        """Check and remount the file system if a disk error may have left it unusable."""
        machine = world.machine(name)
        if Effect.DISK_FAILED not in self.effects or not isinstance(machine, RepairableDisk):
            return ()
        if name not in self._repairing and not await _unless_off(world, name, machine.disk_needs_repair):
            return ()
        self._repairing.add(name)
        await self._downtime.begin(world, name)
        output = await machine.repair_disk()
        started = await self._downtime.end(world, name)
        self._repairing.discard(name)
        what = (
            f"{name}: its processes were killed, and its file system was checked and mounted again: {output}"
        )
        return confirmed(what), started

    async def _remove_fault(self, world: World, name: str) -> bool:
        """End the fault on a node, and return False if another fault still affects the disk. Idempotent."""
        if name not in self._no_other_fault:
            self._no_other_fault[name] = await as_capability(world.machine(name), FaultyDisk).heal_disk(
                self.key
            )
        return self._no_other_fault[name]


class FlushError(BrokenDisk):
    """Makes a flush fail with EIO, so that its data does not reach the disk.

    If the server exits, healing restarts it without a reboot, so the page cache still has that data.

    On the local backend and with Compose, the fault targets a write whose loss matters. It waits up to a second
    for a write that fills a block, and then fails writes until a process receives the error. It also fails the
    next write of that block if that would repair it, so a server may log two errors. Direct I/O is targeted after
    1.2 seconds. On virtual machines, all writes outside ext4's journal fail until a flush has returned the error.
    In the simulator, exactly the next flush fails.
    """

    fault = DiskFault.FLUSH_ERROR
    effects = (Effect.DISK_FAILED,)
    in_fuzzing = FuzzSpec()


def _draw_full_disk(draws: Draws, nodes: int) -> InjectionSpec:
    """Generate a disk-full fault that lasts long enough for the server to need a new file."""
    free_kb = draws.choice((0, 0, 2, 6, 12, 24))
    return InjectionSpec(target=draws.choice(ONE), options={"free_kb": free_kb}, for_s=6.0)


class _FullOptions(Options, frozen=True):
    free_kb: Annotated[int, Meta(ge=0, le=LARGEST_NUMBER, description="how much free space is left")] = 0
    within_s: Annotated[
        float, Meta(gt=0, lt=30, description="how long to wait for the server to need more space")
    ] = _EFFECT_WAIT_S


_REFILLS = 3
"""How often a disk is filled again, because a running server may delete a file just after the disk was filled."""


class DiskFull(BrokenDisk):
    """Leaves little or no free space on the disks of the targets."""

    fault = DiskFault.FULL
    effects = (Effect.DISK_FAILED,)
    in_fuzzing = FuzzSpec(injection=_draw_full_disk)

    def __init__(self, options: Mapping[str, Any]) -> None:
        full = _FullOptions.read(options)
        super().__init__({})
        self._amount = full.free_kb * 1024
        self._within_s = full.within_s
        self._shown_by = None if full.free_kb else lambda probe: probe.full
        self._exited: dict[str, bool] = {}
        """For each real server that was running at the injection, whether it has exited by itself."""
        self._free_space: dict[str, Evidence] = {}
        """The disk probes that found free space. A server may release some when its own write fails."""
        self._refused: set[str] = set()
        self._shortened: set[str] = set()
        """The nodes for which there is already evidence of refused space, and of a short write."""

    async def inject(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        evidence_items = await super().inject(world, targets)
        return *evidence_items, *await self._new_refusals(world, targets)

    async def evidence(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        return *await self._new_refusals(world, targets), *await super().evidence(world, targets)

    async def _new_refusals(self, world: World, targets: tuple[str, ...]) -> list[Evidence]:
        """Return evidence for each disk that has refused space or shortened a write since the last call."""
        evidence_items = []
        for name in targets:
            if name in self._shortened or not await self._count_hits(world, name):
                continue
            machine = world.machine(name)
            shortened = await machine.shortened_files() if isinstance(machine, ShowsShortWrites) else ()
            refusal = Evidence(what=f"the disk of {name} filled up", shown=True, refused_space=True)
            if shortened:
                self._shortened.add(name)
                remark = f"shortening a write to {first_few(shortened, 2)}"
                what = f"{refusal.what}, {remark}"
                evidence_items.append(replace(refusal, what=what, remark=remark, short_writes=len(shortened)))
            elif name not in self._refused:
                evidence_items.append(refusal)
            self._refused.add(name)
        return evidence_items

    async def _inject_on(self, world: World, name: str) -> tuple[Evidence, ...]:
        if not isinstance(world.cluster, HasSimulatedTime) and await server_pids(world, name):
            self._exited[name] = False
        probes = await super()._inject_on(world, name)
        for _ in range(_REFILLS):
            found_space = probes and not probes[0].shown
            if not found_space or name not in self._exited or await super()._count_hits(world, name):
                break
            disk = as_capability(world.machine(name), FaultyDisk)
            await disk.heal_disk(self.key)
            await disk.break_disk(self.key, self.fault, amount=self._amount)
            probes = await self._probe_injection(world, name)
        if probes and not probes[0].shown:
            self._free_space[name] = probes[0]
            return ()
        return probes

    async def _collect_evidence(self, world: World, name: str) -> Evidence:
        if name in self._free_space and not await super()._count_hits(world, name):
            return self._free_space[name]
        return await super()._collect_evidence(world, name)

    async def _count_hits(self, world: World, name: str) -> int:
        """Also count the server's exit. A write that partly fits is short, and no system call reports an error."""
        if self._exited.get(name) is False:
            self._exited[name] = not await server_pids(world, name) and name not in await world.down()
        return await super()._count_hits(world, name) or int(self._exited.get(name, False))

    async def _unused(self, world: World, name: str) -> bool:
        return self._amount > 0 or await super()._unused(world, name)


def _draw_slowdown(draws: Draws, nodes: int) -> InjectionSpec:
    return InjectionSpec(target=draws.choice(ONE + MANY), options={"delay_ms": draws.choice((20, 100, 1000))})


class _SlowOptions(Options, frozen=True):
    delay_ms: Annotated[float, Meta(gt=0, lt=10_000, description="the delay added to each flush")] = 100


class SlowDisk(BrokenDisk):
    """Makes each flush take longer. If the power is cut during a flush, the data being flushed is lost."""

    fault = DiskFault.SLOW
    effects = (Effect.SLOWED,)
    in_fuzzing = FuzzSpec(injection=_draw_slowdown)

    def __init__(self, options: Mapping[str, Any]) -> None:
        self._amount = round(_SlowOptions.read(options).delay_ms * _MS)
        super().__init__({})
        self._shown_by = lambda probe: probe.took_ns >= self._amount


def _draw_stall(draws: Draws, nodes: int) -> InjectionSpec:
    targets = (*ONE, "replicas", "replicas", "all") if nodes > 1 else ("primary",)
    return InjectionSpec(target=draws.choice(targets))


_RELEASED_SHARE = 0.2
"""After a flush was released, a stall continues for this share of its duration, so that replies can arrive. In
the probe, that is longer than the usual latency of a write."""


class _StallOptions(Options, frozen=True):
    release_flush: Annotated[
        int,
        Meta(
            ge=0,
            le=LARGEST_NUMBER,
            description="on the local backend, stall only from the disk's n-th flush on, and let that flush "
            "finish shortly before the heal; 0 stalls all flushes",
        ),
    ] = 0


class FlushStall(NodeFault):
    """Blocks all flushes on the targets until the fault is healed.

    A write that is both invoked and acknowledged during the stall cannot have been flushed on a target. This is
    true even if the server never attempts a flush, so the stall still counts as effective in that case. The
    evidence records how long the stall lasted, because another fault on the same node may end it early.
    """

    needs = (StallsFlushes,)
    effects = (Effect.SLOWED, Effect.FLUSHES_STALLED)
    internal_options = (*NodeFault.internal_options, "release_flush")
    in_fuzzing = FuzzSpec(injection=_draw_stall)
    in_matrix = single_faults("primary", "replica", "holder")

    def __init__(self, options: Mapping[str, Any]) -> None:
        self._release_flush = _StallOptions.read(options).release_flush
        self._began_ns = self._injected_ns = 0
        self._let_through: set[str] = set()
        """The nodes whose first flushes were not stalled."""

    async def inject(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        self._began_ns = time.monotonic_ns()
        evidence_items = await super().inject(world, targets)
        self._injected_ns = time.monotonic_ns()
        return evidence_items

    async def _inject_on(self, world: World, name: str) -> tuple[Evidence, ...]:
        await as_capability(world.machine(name), StallsFlushes).stall_flushes(self.key)
        if self._release_flush > 1 and await self._release(world, name, self._release_flush - 1) is not None:
            self._let_through.add(name)
        return ()

    async def _release(self, world: World, name: str, more: int) -> int | None:
        """Let the flushes of the data that has reached the disk finish, and `more` flushes after those.

        Return when the last of that data reached the disk. Return None and release nothing if `release_flush` is
        not set, if the machine cannot release single flushes, or if another stall is active.
        """
        machine = world.machine(name)
        if self._release_flush and isinstance(machine, ReleasesEarlierFlushes):
            return await machine.release_earlier_flushes(self.key, more=more)
        return None

    async def evidence(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        return await together(self._collect_evidence(world, name) for name in targets)

    async def _collect_evidence(self, world: World, name: str) -> Evidence:
        """Return how long the stall has lasted. With `release_flush`, first let the waiting flush finish.

        That tests group commit, because writes that arrived during the flush must keep waiting. In the `Stall`,
        `for_ns` is then the time for which no flush finished, which is 0 if the first flushes were let through.
        `later_from_ns` and `later_for_ns` delimit the time in which newly written data could not become durable.
        """
        lasted_ns = time.monotonic_ns() - self._began_ns
        if (written_ns := await self._release(world, name, 0)) is not None:
            await asyncio.sleep(_RELEASED_SHARE * lasted_ns / 1e9)
        stall = await as_capability(world.machine(name), StallsFlushes).flushes_stalled(self.key)
        if not stall.for_ns or (name in self._let_through and written_ns is None):
            return idle(f"{name}: another fault prevented the flush stall", name)
        what = f"{name}: no flush could finish for {stall.for_ns / _MS:,.0f} ms"
        if written_ns is not None:
            what += f", except those up to flush {self._release_flush}"
            stall = replace(
                stall,
                for_ns=0 if name in self._let_through else min(lasted_ns, stall.for_ns),
                later_from_ns=max(0, written_ns - self._injected_ns),
                later_for_ns=stall.for_ns,
            )
        elif self._release_flush:
            what += ", and none could be released separately"
        what += f". {stall.caveat}" if stall.caveat else ""
        return Evidence(what=what, shown=True, node=name, stall=stall)

    async def _heal_on(self, world: World, name: str) -> Evidence:
        no_other_fault = await as_capability(world.machine(name), StallsFlushes).release_flushes(self.key)
        state = "flushes finish again" if no_other_fault else "healed; another fault still stalls its flushes"
        return confirmed(f"{name}: {state}")


class LyingFlush(BrokenDisk):
    """Lets flushes succeed without making anything durable.

    If a server refuses to work on the damaged disk, Acked rebuilds the node from the others.
    """

    fault = DiskFault.LYING_FLUSH
    effects = (Effect.FLUSHES_LIED,)
    in_fuzzing = FuzzSpec(covered=False)

    def __init__(self, options: Mapping[str, Any]) -> None:
        super().__init__(options)
        self._shown_by = lambda probe: not probe.durable


async def _keeps_running(world: World, name: str) -> bool:
    """Return whether the server keeps running. A server may exit soon after it starts if its disk is damaged."""
    async for _ in polls(every_s=_POLL_S, within_s=_EXIT_WAIT_S):
        if not await server_pids(world, name):
            return False
        with contextlib.suppress(NodeError):
            await status_of(world.system, name)
            break
    return True


async def _probe(world: World, name: str) -> DiskProbe | None:
    return await _unless_off(world, name, as_capability(world.machine(name), FaultyDisk).probe_disk)


async def _unless_off[T](world: World, name: str, ask: Callable[[], Awaitable[T]]) -> T | None:
    if await is_off(world, name):
        return None
    try:
        return await ask()
    except NodeError:
        if await is_off(world, name):
            return None
        raise


def _describe(probe: DiskProbe) -> str:
    if probe.error:
        return f"a disk probe failed: {probe.error}"
    room = " found no free space; a write that needs no new space" if probe.full else ""
    durability = "is durable" if probe.durable else "is not durable"
    return f"a disk probe{room} was flushed in {probe.took_ns / 1e6:.1f} ms and {durability}"
