import asyncio
from collections.abc import Awaitable, Callable

import pytest

from faults.disk import DiskLoss
from faults.power import PowerCut
from faults.process import Kill
from harness.api.fault import Fault
from harness.api.injection import idle
from harness.errors import NodeError
from harness.tasks import together
from tests.support.fakes.cluster import FakeWorld

N1 = ("n1",)
FAULTS = [Kill, PowerCut, DiskLoss]


def run(scenario: Callable[[], Awaitable[None]]) -> None:
    asyncio.run(scenario())


@pytest.mark.parametrize("make", FAULTS)
def test_a_fault_takes_the_system_down_and_starts_it_again(make: Callable[..., Fault]) -> None:
    async def scenario() -> None:
        world, fault = FakeWorld(), make({})
        old = set(world["n1"].running)
        others = set(world["n2"].running)
        evidence_items = await fault.inject(world, N1)
        assert evidence_items
        assert all(evidence.shown for evidence in evidence_items), evidence_items
        assert not world["n1"].running
        healed = await fault.heal(world, N1)
        assert all(evidence.shown for evidence in healed), healed
        assert world["n1"].running
        assert not world["n1"].running & old
        assert world["n1"].calls.count("start") == 1
        assert world["n2"].running == others
        assert await fault.heal(world, N1) == healed[-1:], "healing twice starts nothing twice"
        assert world["n1"].calls.count("start") == 1

    run(scenario)


@pytest.mark.parametrize("first", FAULTS)
@pytest.mark.parametrize("second", FAULTS)
def test_only_the_last_fault_to_heal_starts_the_system(
    first: Callable[..., Fault], second: Callable[..., Fault]
) -> None:
    async def scenario() -> None:
        world, one, other = FakeWorld(), first({}), second({})
        await one.inject(world, N1)
        await other.inject(world, N1)
        healed = await one.heal(world, N1)
        assert all(evidence.shown for evidence in healed), healed
        assert "another fault still keeps it down" in healed[-1].what
        assert "start" not in world["n1"].calls
        assert all(evidence.shown for evidence in await other.heal(world, N1))
        assert world["n1"].calls.count("start") == 1
        assert world["n1"].running

    run(scenario)


def test_a_kill_that_heals_while_the_power_is_off_does_not_fail() -> None:
    async def scenario() -> None:
        world, kill, power = FakeWorld(), Kill({}), PowerCut({})
        await power.inject(world, N1)
        (evidence,) = await kill.inject(world, N1)
        assert not evidence.shown, "there was nothing to kill"
        (healed,) = await kill.heal(world, N1)
        assert healed.shown
        assert not world["n1"].running
        await power.heal(world, N1)
        assert world["n1"].running

    run(scenario)


@pytest.mark.parametrize(("make", "call"), [(Kill, "kill"), (PowerCut, "cut_power"), (DiskLoss, "wipe")])
def test_heal_restores_all_nodes_after_a_failed_injection(make: Callable[..., Fault], call: str) -> None:
    async def scenario() -> None:
        world, fault = FakeWorld(), make({})
        world["n2"].fails.add(call)
        with pytest.raises(NodeError, match=f"n2: {call} failed"):
            await fault.inject(world, ("n1", "n2", "n3"))
        for name in ("n1", "n3"):
            assert not world[name].running, "the others were broken all the same"
        healed = await fault.heal(world, ("n1", "n2", "n3"))
        assert all(evidence.shown for evidence in healed), healed
        for name in ("n1", "n2", "n3"):
            assert world[name].running
            assert world[name].on
            assert world[name].calls.count("start") == 1

    run(scenario)


@pytest.mark.parametrize("make", FAULTS)
def test_heal_succeeds_before_any_injection(make: Callable[..., Fault]) -> None:
    async def scenario() -> None:
        world, fault = FakeWorld(), make({})
        before = set(world["n1"].running)
        (evidence,) = await fault.heal(world, N1)
        assert evidence.shown
        assert world["n1"].running == before
        assert world["n1"].calls == []

    run(scenario)


@pytest.mark.parametrize("make", FAULTS)
def test_heal_succeeds_after_a_cancelled_injection(make: Callable[..., Fault]) -> None:
    async def scenario(steps: int) -> bool:
        world, fault = FakeWorld(), make({})
        injection = asyncio.create_task(fault.inject(world, ("n1", "n2")))  # type: ignore[arg-type]
        for _ in range(steps):
            await asyncio.sleep(0)
        finished = injection.done()
        injection.cancel()
        await asyncio.wait([injection])
        healed = await fault.heal(world, ("n1", "n2"))
        assert all(evidence.shown for evidence in healed), healed
        for name in ("n1", "n2"):
            assert world[name].running
            assert world[name].on
        return finished

    steps = 0
    while not asyncio.run(scenario(steps)):
        steps += 1
    assert steps > 1, "it was cancelled in the middle at least once"


@pytest.mark.parametrize("make", FAULTS)
def test_a_failed_start_is_tried_again(make: Callable[..., Fault]) -> None:
    async def scenario() -> None:
        world, fault = FakeWorld(), make({})
        await fault.inject(world, N1)
        world["n1"].fails.add("start")
        with pytest.raises(NodeError, match="n1: start failed"):
            await fault.heal(world, N1)
        healed = await fault.heal(world, N1)
        assert all(evidence.shown for evidence in healed), healed
        assert world["n1"].running

    run(scenario)


def test_a_machine_that_did_not_get_its_power_back_is_tried_again() -> None:
    async def scenario() -> None:
        world, fault = FakeWorld(), PowerCut({})
        await fault.inject(world, N1)
        world["n1"].fails.add("restore_power")
        with pytest.raises(NodeError):
            await fault.heal(world, N1)
        assert not world["n1"].on
        assert all(evidence.shown for evidence in await fault.heal(world, N1))
        assert world["n1"].running

    run(scenario)


def test_a_power_cut_of_a_machine_that_is_already_off_is_idle_and_leaves_it_off() -> None:
    async def scenario() -> None:
        world, one, other = FakeWorld(), PowerCut({}), PowerCut({})
        await one.inject(world, N1)
        assert not await other.suits(world, "n1")
        assert await other.inject(world, N1) == (idle("n1 was already powered off", "n1"),)
        assert await other.evidence(world, N1) == ()
        await other.heal(world, N1)
        assert not world["n1"].on, "the power is the other fault's to restore"
        await one.heal(world, N1)
        assert world["n1"].running

    run(scenario)


def test_a_power_cut_that_ended_early_is_noticed() -> None:
    async def scenario() -> None:
        world, fault = FakeWorld(), PowerCut({})
        await fault.inject(world, N1)
        assert all(evidence.shown for evidence in await fault.evidence(world, N1))
        world["n1"].on = True
        assert not all(evidence.shown for evidence in await fault.evidence(world, N1))

    run(scenario)


def test_a_kill_is_idle_if_nothing_runs() -> None:
    async def scenario() -> None:
        world, fault = FakeWorld(), Kill({})
        world["n1"].running = set()
        assert await fault.inject(world, N1) == (idle("nothing ran on n1", "n1"),)

    run(scenario)


def test_a_power_cut_destroys_the_memory_that_a_kill_has_left() -> None:
    async def scenario() -> None:
        world, kill, cut = FakeWorld(), Kill({}), PowerCut({})
        await kill.inject(world, N1)
        assert await cut.suits(world, "n1")
        assert not await PowerCut({"at": "flush"}).suits(world, "n1"), "it comes to no step any more"
        assert all(evidence.shown for evidence in await cut.inject(world, N1))

    run(scenario)


def test_the_heal_fails_if_the_system_crashes_at_its_start() -> None:
    async def scenario() -> None:
        world, fault = FakeWorld(), Kill({})

        async def die(machine: object) -> None:
            pass

        await fault.inject(world, N1)
        world.sut.start = die
        (evidence,) = await fault.heal(world, N1)
        assert not evidence.shown
        assert evidence.what == "nothing runs on n1 after its start"

    run(scenario)


@pytest.mark.parametrize("make", [Kill, DiskLoss])
def test_the_heal_fails_if_the_machine_is_gone(make: Callable[..., Fault]) -> None:
    async def scenario() -> None:
        world, fault = FakeWorld(), make({})
        world["n1"].on, world["n1"].running = False, set()
        await fault.inject(world, N1)
        for _ in range(2):
            with pytest.raises(NodeError, match="n1: it is powered off, although no fault keeps it off"):
                await fault.heal(world, N1)

    run(scenario)


def test_only_one_fault_at_a_time_traces_a_machine_for_crash_points(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        world, looking = FakeWorld(), asyncio.Lock()

        async def crash_at(self: object, point: object, **_: object) -> tuple[int, ...]:
            assert not looking.locked(), "ptrace: Operation not permitted"
            async with looking:
                await asyncio.sleep(0)
            return ()

        monkeypatch.setattr(type(world["n1"]), "crash_at", crash_at, raising=False)
        faults = [make({"at": "flush"}) for make in (Kill, PowerCut, Kill)]
        for (evidence,) in await together(fault.inject(world, N1) for fault in faults):
            assert evidence.idle

    run(scenario)


def test_one_fault_at_a_time_replaces_a_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        world = FakeWorld()
        machine = world["n1"]
        wipe, identity, missing = machine.wipe, machine.disk_identity, False

        async def replaced() -> None:
            nonlocal missing
            missing = True
            await asyncio.sleep(0)
            await wipe()
            missing = False

        async def looked_at() -> str:
            await asyncio.sleep(0)
            if missing:
                raise FileNotFoundError
            return await identity()

        monkeypatch.setattr(machine, "wipe", replaced)
        monkeypatch.setattr(machine, "disk_identity", looked_at)
        faults = [DiskLoss({}) for _ in range(4)]
        for evidence_items in await together(fault.inject(world, N1) for fault in faults):
            assert all(evidence.shown for evidence in evidence_items), evidence_items

    run(scenario)


def test_a_wipe_that_was_interrupted_is_done_again_at_the_heal() -> None:
    async def scenario() -> None:
        world, fault = FakeWorld(), DiskLoss({})
        world["n1"].fails.add("wipe")
        with pytest.raises(NodeError, match="n1: wipe failed"):
            await fault.inject(world, N1)
        world["n1"].fails.add("wipe")
        with pytest.raises(NodeError, match="n1: wipe failed"):
            await fault.heal(world, N1)
        assert all(evidence.shown for evidence in await fault.heal(world, N1))
        assert world["n1"].calls == ["wipe", "wipe", "wipe", "start"]
        assert all(evidence.shown for evidence in await fault.heal(world, N1))
        assert world["n1"].calls.count("wipe") == 3, "what is whole is left alone"

    run(scenario)
