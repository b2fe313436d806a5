import asyncio
import itertools
from collections.abc import Awaitable, Callable
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest

from faults import network, operator, probes, process
from faults.network import Partition
from faults.operator import Promote
from faults.packets import Flaky
from faults.power import PowerCut
from faults.process import Kill, Pause, Slow
from harness.api.injection import Evidence, idle
from harness.api.machine import CLIENTS
from harness.errors import NodeError
from tests.support.fakes.cluster import FakeWorld

N1 = ("n1",)


def run(scenario: Callable[[], Awaitable[None]]) -> None:
    asyncio.run(scenario())


def all_shown(evidence_items: tuple[object, ...]) -> bool:
    return bool(evidence_items) and all(evidence.shown for evidence in evidence_items)  # type: ignore[attr-defined]


def test_a_partition_is_confirmed_by_probes_and_by_the_traffic_that_it_dropped() -> None:
    async def scenario() -> None:
        world, fault = FakeWorld(), Partition({"shape": "primary-cut-off"})
        assert all_shown(await fault.inject(world, N1))
        (nothing,) = await fault.evidence(world, N1)
        assert nothing.idle
        world.net.traffic(("n1", "n2"), (CLIENTS, "n1"), (CLIENTS, "n1"))
        (evidence,) = await fault.evidence(world, N1)
        assert evidence.shown
        assert evidence.what.startswith("3 packets dropped: clients -> n1 2, n1 -> clients 0, n1 -> n2 1,")
        assert all_shown(await fault.heal(world, N1))
        assert not world.net.cuts
        assert all_shown(await fault.heal(world, N1))

    run(scenario)


def test_a_partition_that_leaks_lacks_evidence() -> None:
    async def scenario() -> None:
        world, fault = FakeWorld(), Partition({"shape": "isolated"})
        world.net.leaks = True
        closed, opened = await fault.inject(world, N1)
        assert not closed.shown
        assert closed.what == "pings show that these links are not cut: n1 - n2, n1 - n3"
        assert opened.shown

    run(scenario)


def test_links_that_should_be_open_but_are_blocked_are_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(network, "_OPEN_S", 0)
    monkeypatch.setattr(probes, "_REOPENED_S", 0)

    async def scenario() -> None:
        world, fault = FakeWorld(), Partition({"shape": "isolated"})
        world.net.stuck = True
        closed, opened = await fault.inject(world, N1)
        assert closed.shown
        assert not opened.shown
        (healed,) = await fault.heal(world, N1)
        assert not healed.shown
        assert healed.what == "pings show that these links are not open again: n1 - n2, n1 - n3"

    run(scenario)


def test_a_shape_that_cuts_nothing_is_idle() -> None:
    async def scenario() -> None:
        world, fault = FakeWorld(2), Partition({"shape": "majority-ring"})
        (evidence,) = await fault.inject(world, N1)
        assert evidence.idle
        assert await fault.evidence(world, N1) == ()
        assert all_shown(await fault.heal(world, N1))

    run(scenario)


def test_packets_dropped_by_an_earlier_partition_are_no_evidence() -> None:
    async def scenario() -> None:
        world = FakeWorld()
        one, other = Partition({"shape": "isolated"}), Partition({"shape": "isolated"})
        await one.inject(world, N1)
        world.net.traffic(("n1", "n2"))
        await other.inject(world, N1)
        assert not all_shown(await other.evidence(world, N1))
        world.net.traffic(("n1", "n2"))
        (evidence,) = await other.evidence(world, N1)
        assert evidence.shown
        assert evidence.what.startswith("1 packet dropped")
        (evidence,) = await one.evidence(world, N1)
        assert evidence.what.startswith("2 packets dropped")

    run(scenario)


def test_partitions_of_the_same_links_heal_one_by_one() -> None:
    async def scenario() -> None:
        world = FakeWorld()
        one, other = Partition({"shape": "isolated"}), Partition({"shape": "isolated"})
        assert all_shown(await one.inject(world, N1))
        assert all_shown(await other.inject(world, N1))
        (healed,) = await one.heal(world, N1)
        assert healed.shown
        assert healed.what == "healed; other faults still cut these links"
        assert not await world.net.reach("n1", "n2")
        assert all_shown(await other.heal(world, N1))
        assert await world.net.reach("n1", "n2")

    run(scenario)


def test_a_partition_does_not_expect_answers_of_machines_without_power() -> None:
    async def scenario() -> None:
        world, cut, power = FakeWorld(), Partition({"shape": "isolated"}), PowerCut({})
        await power.inject(world, ("n2",))
        _, opened = await cut.inject(world, N1)
        assert opened.shown
        assert "n2" not in opened.what
        (healed,) = await cut.heal(world, N1)
        assert healed.shown
        assert healed.what == "pings show that these links are open again: n1 - n3"

    run(scenario)


def test_heal_of_a_partition_succeeds_after_a_cancelled_injection() -> None:
    async def scenario(steps: int) -> bool:
        world, fault = FakeWorld(), Partition({"shape": "halves"})
        injection = asyncio.create_task(fault.inject(world, N1))
        for _ in range(steps):
            await asyncio.sleep(0)
        finished = injection.done()
        injection.cancel()
        await asyncio.wait([injection])
        assert all_shown(await fault.heal(world, N1))
        assert not world.net.cuts
        return finished

    assert not asyncio.run(scenario(0))
    assert any(asyncio.run(scenario(steps)) for steps in itertools.count(1))


def test_a_pause_is_confirmed_only_while_the_node_stays_stopped_until_the_heal() -> None:
    async def scenario() -> None:
        world, fault = FakeWorld(), Pause({})
        assert all_shown(await fault.inject(world, N1))
        assert all_shown(await fault.evidence(world, N1))
        await world["n1"].resume()
        (early,) = await fault.evidence(world, N1)
        assert not early.shown
        await world["n1"].pause()
        assert all_shown(await fault.heal(world, N1))
        assert not world["n1"].is_paused
        assert all_shown(await fault.heal(world, N1))

    run(scenario)


def test_of_several_pauses_the_last_to_heal_wakes_the_node() -> None:
    async def scenario() -> None:
        world = FakeWorld()
        first, second, third = Pause({}), Pause({}), Pause({})
        for pause in (first, second):
            assert all_shown(await pause.inject(world, N1))
        let_go, _ = await second.heal(world, N1)
        assert let_go == Evidence(what="n1: healed; another fault still keeps it stopped", shown=True)
        assert world["n1"].is_paused, "it went on, and the next pause hid that from the evidence of the first"
        assert all_shown(await third.inject(world, N1))
        assert all_shown(await first.evidence(world, N1))
        assert all_shown(await first.heal(world, N1))
        assert world["n1"].is_paused
        assert all_shown(await third.evidence(world, N1))
        assert all_shown(await third.heal(world, N1))
        assert not world["n1"].is_paused
        assert all_shown(await third.heal(world, N1))

    run(scenario)


def test_healing_a_slow_fault_does_not_wake_a_paused_node() -> None:
    async def scenario() -> None:
        world, slow, pause = FakeWorld(), Slow({"share": 0.5, "period_s": 0.02}), Pause({})
        await slow.inject(world, N1)
        assert all_shown(await slow.evidence(world, N1))
        assert all_shown(await pause.inject(world, N1))
        assert all_shown(await slow.heal(world, N1))
        assert all_shown(await pause.evidence(world, N1))
        assert all_shown(await pause.heal(world, N1))
        assert not world["n1"].is_paused

    run(scenario)


def test_a_node_killed_during_a_pause_starts_only_after_it() -> None:
    async def scenario() -> None:
        world, pause, kill = FakeWorld(), Pause({}), Kill({})
        for fault in (pause, kill):
            assert all_shown(await fault.inject(world, N1))
        (killed,) = await kill.heal(world, N1)
        assert killed.what == "n1 released; another fault still keeps it down"
        assert not world["n1"].running
        assert all_shown(await pause.evidence(world, N1))
        assert all_shown(await pause.heal(world, N1))
        assert world["n1"].running

    run(scenario)


def test_a_pause_gets_no_evidence_from_processes_that_started_meanwhile() -> None:
    async def scenario() -> None:
        world, pause = FakeWorld(), Pause({})
        assert all_shown(await pause.inject(world, N1))
        world["n1"].running = {99}
        (evidence,) = await pause.evidence(world, N1)
        assert "started meanwhile" in evidence.what
        assert not evidence.shown

    run(scenario)


def test_a_resume_is_confirmed_though_the_node_is_briefly_seen_stopped(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def scenario(looks: int) -> None:
        world, pause, seen = FakeWorld(), Pause({}), itertools.count(1)
        await pause.inject(world, N1)

        async def traced() -> bool:
            return next(seen) < looks

        monkeypatch.setattr(world["n1"], "stopped", traced)
        assert all_shown(await pause.heal(world, N1)) is (looks < 99)

    asyncio.run(scenario(4))
    monkeypatch.setattr(process, "_RESUME_WAIT_S", 0)
    asyncio.run(scenario(99))


def test_a_resume_that_failed_is_tried_again() -> None:
    async def scenario() -> None:
        world, pause = FakeWorld(), Pause({})
        await pause.inject(world, N1)
        world["n1"].fails.add("resume")
        with pytest.raises(NodeError):
            await pause.heal(world, N1)
        assert all_shown(await pause.heal(world, N1))
        assert not world["n1"].is_paused

    run(scenario)


def test_a_pause_is_idle_without_processes_but_stays_confirmed_after_a_kill() -> None:
    async def scenario() -> None:
        world, fault = FakeWorld(), Pause({})
        await fault.inject(world, N1)
        await world["n1"].kill()
        assert all_shown(await fault.evidence(world, N1))
        (evidence,) = await Pause({}).inject(world, N1)
        assert evidence == idle("nothing ran on n1", "n1")

    run(scenario)


def test_slow_pauses_and_resumes_the_node_until_the_heal() -> None:
    async def scenario() -> None:
        world, fault = FakeWorld(), Slow({"share": 0.5, "period_s": 0.02})
        await fault.inject(world, ("n1", "n2"))
        assert all_shown(await fault.evidence(world, ("n1", "n2")))
        assert {"pause", "resume"} <= set(world["n2"].calls)
        assert all_shown(await fault.heal(world, ("n1", "n2")))
        assert not world["n1"].is_paused
        calls = len(world["n1"].calls)
        await asyncio.sleep(0.1)
        assert len(world["n1"].calls) == calls, "it goes on after the heal"
        assert all_shown(await fault.heal(world, ("n1", "n2")))

    run(scenario)


@pytest.mark.parametrize("looks", [1, 2, 5])
def test_slowing_is_seen_however_few_stops_there_were(looks: int) -> None:
    """Looks at any moment may all fall into stops, where these take most of the time."""

    async def scenario() -> None:
        world, fault = FakeWorld(), Slow({"share": 0.94, "period_s": 0.02})
        await fault.inject(world, N1)
        await asyncio.sleep(0.02 * (looks - 1))
        assert all_shown(await fault.evidence(world, N1))
        await fault.heal(world, N1)

    run(scenario)


def test_slow_is_idle_on_a_paused_or_crashed_node() -> None:
    async def scenario() -> None:
        world, pause, kill = FakeWorld(), Pause({}), Kill({})
        await pause.inject(world, N1)
        await kill.inject(world, ("n2",))
        fault = Slow({"share": 0.5, "period_s": 0.02})
        await fault.inject(world, ("n1", "n2"))
        assert await fault.evidence(world, ("n1", "n2")) == (
            idle("n1 was paused by another fault the whole time", "n1"),
            idle("nothing ran on n2", "n2"),
        )
        await fault.heal(world, ("n1", "n2"))
        assert world["n1"].is_paused

    run(scenario)


def test_an_idle_pause_does_not_keep_a_later_pause_from_healing() -> None:
    async def scenario() -> None:
        world, kill, early, late = FakeWorld(), Kill({}), Pause({}), Pause({})
        await kill.inject(world, N1)
        await early.inject(world, N1)
        await kill.heal(world, N1)
        assert await early.evidence(world, N1) == ()
        await late.inject(world, N1)
        await late.heal(world, N1)
        assert not world["n1"].is_paused
        assert all_shown(await early.heal(world, N1))

    run(scenario)


def test_a_slow_fault_that_broke_off_is_reported_and_healed() -> None:
    async def scenario() -> None:
        world, fault = FakeWorld(), Slow({"share": 0.5, "period_s": 0.02})
        world["n1"].fails.add("pause")
        await fault.inject(world, N1)
        (evidence,) = await fault.evidence(world, N1)
        assert not evidence.shown and not evidence.idle
        assert evidence.what == "n1: the slowdown failed: n1: pause failed"
        assert all_shown(await fault.heal(world, N1))

    run(scenario)


def test_a_promotion_is_confirmed_by_the_node_itself() -> None:
    async def scenario() -> None:
        world, fault = FakeWorld(), Promote({"force": True})
        (evidence,) = await fault.inject(world, ("n2",))
        assert world.sut.promoted == ("n2", True)
        assert evidence.shown
        assert evidence.what == "n2 reports that it is the primary, epoch 2"
        (healed,) = await fault.heal(world, ("n2",))
        assert healed.shown
        for targets in ((), ("n1", "n2")):
            with pytest.raises(NodeError, match="a promotion needs one target"):
                await fault.inject(world, targets)

    run(scenario)


def test_a_promotion_that_the_node_does_not_confirm_lacks_evidence(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(operator, "_PROMOTED_S", 0)

    async def scenario() -> None:
        world = FakeWorld()
        world.sut.listens = False
        (evidence,) = await Promote({}).inject(world, ("n2",))
        assert not evidence.shown
        assert world.sut.promoted == ("n2", False)

    run(scenario)


class Starting:
    """A node that answers only from the `ready`th question on, and then obeys or refuses."""

    def __init__(
        self, monkeypatch: pytest.MonkeyPatch, world: FakeWorld, *, ready: int, refuses: bool
    ) -> None:
        self.asked = self.heard = 0
        self._ready, self._refuses = ready, refuses
        self._promote, self._status = world.sut.promote, world.sut.status
        monkeypatch.setattr(world.sut, "promote", self.promote)
        monkeypatch.setattr(world.sut, "status", self.status)

    def _answer(self) -> None:
        self.asked += 1
        if self.asked < self._ready:
            raise NodeError("connection refused")

    async def status(self, node: str) -> object:
        self._answer()
        return await self._status(node)

    async def promote(self, node: str, *, force: bool = False) -> None:
        self._answer()
        self.heard += 1
        if self._refuses:
            raise NodeError("its disk is new")
        await self._promote(node, force=force)


@pytest.mark.parametrize("ready", range(1, 7))
def test_a_node_that_is_just_starting_is_promoted_once_it_answers(
    monkeypatch: pytest.MonkeyPatch, ready: int
) -> None:
    monkeypatch.setattr(operator, "_POLL_S", 0)

    async def scenario() -> None:
        world = FakeWorld()
        node = Starting(monkeypatch, world, ready=ready, refuses=False)
        assert all_shown(await Promote({}).inject(world, ("n2",)))
        assert node.heard == 1
        node = Starting(monkeypatch, world, ready=ready, refuses=True)
        with pytest.raises(NodeError, match="its disk is new"):
            await Promote({}).inject(world, ("n1",))
        assert node.heard <= 2

    run(scenario)


def test_a_node_that_never_answers_is_not_waited_for_for_ever(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(operator, "_PROMOTED_S", 0)

    async def scenario() -> None:
        world = FakeWorld()
        Starting(monkeypatch, world, ready=99, refuses=False)
        with pytest.raises(NodeError, match="connection refused"):
            await Promote({}).inject(world, ("n2",))

    run(scenario)


@pytest.mark.parametrize(("answered_s", "shown"), [(1000.02, True), (1000.019, False)])
def test_a_delay_is_confirmed_on_a_clock_of_whole_milliseconds(answered_s: float, shown: bool) -> None:
    """The clock of uvloop is such a clock, and 1000.02 - 1000 is less than 0.02."""

    async def inject() -> tuple[Evidence, ...]:
        loop: Any = asyncio.get_running_loop()
        loop.time = lambda: 1000.0

        async def reach(*pair: str, timeout_s: float) -> bool:
            loop.time = lambda: answered_s
            return True

        nothing = mock.AsyncMock()
        cluster = SimpleNamespace(
            machines=("n1", "n2"), reach=reach, shape=nothing, unshape=nothing, shaped=nothing
        )
        return await Flaky({"delay_ms": 10}).inject(SimpleNamespace(cluster=cluster), ("n1",))

    assert [evidence.shown for evidence in asyncio.run(inject())] == [shown]
