"""A simulated process can die at any step of what it does, and then nothing more of it happens."""

import asyncio
import contextlib
from pathlib import Path

import pytest

from harness.api.capabilities import Point
from harness.api.machine import UnexpectedExit
from nodes.backends.sim.loop import ProcessExited
from nodes.backends.sim.process import HANDING_OVER_NS, SimulatedProcess
from tests.support.sim.disk_spec import read_file
from tests.support.sim.little_cluster import Line, Little, Pair, World, within

LOG = Path("/data/log")
FOREVER = 1e6


async def writes(process: SimulatedProcess) -> None:
    """Write ten bytes, each with a flush, and put down how far it came."""
    files = process.files
    files.make_directory(LOG.parent)
    descriptor = files.open(LOG, create=True)
    files.sync_directory(LOG.parent)
    for number in range(10):
        files.write(descriptor, bytes([number]), number)
        await flushed(process, descriptor)
        process.report(b"%d" % number)
    await asyncio.sleep(FOREVER)


async def flushed(process: SimulatedProcess, descriptor: int) -> None:
    """Flush a file and wait for the end of it."""
    end = asyncio.Event()
    process.flush(descriptor, lambda _: end.set())
    await end.wait()


def crash(world: World, point: Point, *, count: int, power: bool) -> tuple[list[int], bytes | None, int]:
    """Let `writes` crash; return what it reported, what was durable at once, and how many processes died."""

    async def scenario(little: Little) -> tuple[list[int], bytes | None, int]:
        machine, printed = little["n1"], list[int]()
        crashing = asyncio.create_task(machine.crash_at(point, count=count, power=power, within_s=60))
        await asyncio.sleep(0)
        process = await little.start("n1", writes)
        process._on_line = (lambda at_ns, line: printed.append(int(line)),)
        victims = await crashing
        assert await machine.alive() == ()
        assert await machine.powered() is not power
        return printed, machine.disk.durable_bytes(LOG), len(victims)

    return world.run(scenario)


@pytest.mark.parametrize("power", [False, True])
@pytest.mark.parametrize(
    ("point", "durable"),
    [
        # The first write and flush are of the log; making its name durable is a flush as well.
        (Point.WRITE, bytes(range(3))),
        (Point.FLUSHED, bytes(range(4))),
    ],
)
def test_a_crash_happens_in_the_middle_of_a_step(
    world: World, point: Point, durable: bytes, power: bool
) -> None:
    printed, kept, victims = crash(world, point, count=4, power=power)
    assert victims == 1
    assert printed == [0, 1, 2], "it died before it printed the fourth"
    assert kept is not None
    assert kept.startswith(durable)
    if not power:
        assert kept == durable


def test_before_a_flush_begins_nothing_of_it_is_durable(world: World) -> None:
    printed, kept, _ = crash(world, Point.FLUSH, count=3, power=False)
    assert (printed, kept) == ([0], b"\0")


def test_a_crash_point_that_is_not_reached_kills_nothing(world: World) -> None:
    async def scenario(little: Little) -> None:
        await little.start("n1", writes)
        assert await little["n1"].crash_at(Point.REPLY, count=1, power=False, within_s=1) == ()
        assert len(await little["n1"].alive()) == 1

    world.run(scenario)


def test_a_crash_point_reached_at_the_very_end_of_the_wait_still_kills(world: World) -> None:
    async def idle(process: SimulatedProcess) -> None:
        await asyncio.sleep(FOREVER)

    async def scenario(little: Little) -> None:
        process, machine = await little.start("n1", idle), little["n1"]

        def step() -> None:
            with contextlib.suppress(ProcessExited):
                process.reach(Point.WRITE)

        asyncio.get_running_loop().call_later(1, step)
        assert len(await machine.crash_at(Point.WRITE, count=1, power=False, within_s=1)) == 1
        assert await machine.alive() == ()

    world.run(scenario)


def test_a_crash_before_an_answer_keeps_it_from_the_client(world: World) -> None:
    async def scenario(little: Little) -> None:
        class Echo(Line):
            def data_received(self, data: bytes) -> None:
                self.transport.write(data)

        await little.listen("n1", Echo)
        near = await little.connect("n1", Line)
        near.transport.write(b"1")
        await within(1, lambda: near.heard)
        crashing = asyncio.create_task(little["n1"].crash_at(Point.REPLY, count=1, power=False, within_s=1))
        await asyncio.sleep(0)
        near.transport.write(b"2")
        assert len(await crashing) == 1
        await within(1, lambda: near.over is not None)
        assert near.heard == b"1"

    world.run(scenario)


def test_a_dead_process_does_nothing_as_it_ends(world: World) -> None:
    async def scenario(little: Little) -> None:
        machine = little["n1"]

        async def tidy(process: SimulatedProcess) -> None:
            process.files.make_directory(LOG.parent)
            descriptor = process.files.open(LOG, create=True)
            try:
                await asyncio.sleep(FOREVER)
            finally:
                process.files.write(descriptor, b"farewell", 0)

        await little.start("n1", tidy)
        await asyncio.sleep(1)
        trap = asyncio.create_task(machine.crash_at(Point.WRITE, count=1, power=True, within_s=5))
        await asyncio.sleep(0)
        await machine.kill()
        assert read_file(machine.disk, LOG) == b""
        assert await trap == (), "the write of a dead process is no step"

    world.run(scenario)


def test_a_kill_keeps_the_page_cache_and_frees_files(world: World) -> None:
    async def scenario(little: Little) -> None:
        machine = little["n1"]

        async def holds(process: SimulatedProcess) -> None:
            process.files.make_directory(LOG.parent)
            descriptor = process.files.lock(LOG)
            process.files.write(descriptor, b"cached", 0)
            await asyncio.sleep(FOREVER)

        for _ in range(2):
            await little.start("n1", holds)
            await asyncio.sleep(1)
            assert len(await machine.alive()) == 1
            await machine.kill()
        assert read_file(machine.disk, LOG) == b"cached"

    world.run(scenario)


def test_a_flush_under_way_crashes_with_its_process(world: World) -> None:
    async def scenario(little: Little) -> None:
        async def flushes(process: SimulatedProcess) -> None:
            process.files.make_directory(LOG.parent)
            descriptor = process.files.open(LOG, create=True)
            process.files.sync_directory(LOG.parent)
            process.files.write(descriptor, b"abc", 0)
            little.begun = True  # type: ignore[attr-defined]
            await flushed(process, descriptor)

        await little.start("n1", flushes)
        await within(1, lambda: hasattr(little, "begun"))
        await little["n1"].kill()
        await asyncio.sleep(1)
        assert little["n1"].disk.durable_bytes(LOG) == b""

    world.run(scenario)


def test_while_a_process_hands_over_work_step_by_step_it_hears_others(world: World) -> None:
    async def scenario(little: Little) -> None:
        order: list[str] = []

        async def works(process: SimulatedProcess) -> None:
            loop = asyncio.get_running_loop()
            loop.call_later(HANDING_OVER_NS / 1e9, order.append, "heard")
            for _ in range(3):
                process.work(lambda: None, lambda *_: None)
                order.append("step")
                await asyncio.sleep(0)

        await little.start("n1", works)
        await within(1, lambda: len(order) == 4)
        assert order != ["step", "step", "step", "heard"]

    world.run(scenario)


def test_a_process_that_ends_by_itself_is_reported_as_an_unexpected_exit(world: World) -> None:
    async def scenario(little: Little) -> list[UnexpectedExit]:
        unexpected_exits: list[UnexpectedExit] = []
        little["n1"]._kernel._on_unexpected_exit = unexpected_exits.append

        async def fails(process: SimulatedProcess) -> None:
            raise ValueError("no")

        await little.start("n1", fails)
        await asyncio.sleep(1)
        return unexpected_exits

    (unexpected_exit,) = world.run(scenario)
    assert (
        unexpected_exit.node,
        unexpected_exit.process,
        unexpected_exit.status,
        unexpected_exit.last_line,
    ) == ("n1", "p", 1, "ValueError: no")


def test_the_end_of_a_process_closes_its_connections(world: World) -> None:
    async def scenario(little: Little) -> None:
        pair = await Pair(little).open()
        await pair.process.stop()
        await within(1, lambda: pair.near.over is not None)
        assert await pair.process.wait() == -15

    world.run(scenario)


@pytest.mark.parametrize("fault", ["kill", "cut_power", "wipe", "crash_at"])
def test_no_report_is_dated_after_the_fault_that_ended_its_process(world: World, fault: str) -> None:
    reported_ns: list[int] = []

    async def busy(process: SimulatedProcess) -> None:
        await asyncio.sleep(1)
        process.spent_ns += 10**9
        reported_ns.append(process.kernel.loop.time_ns())
        process.reach(Point.WRITE)
        await asyncio.sleep(FOREVER)

    async def scenario(little: Little) -> int:
        process = await little.start("n1", busy)
        if fault == "crash_at":
            await little["n1"].crash_at(Point.WRITE, count=1, power=True, within_s=60)
        else:
            await asyncio.sleep(1.5)
            await getattr(little["n1"], fault)()
        return process.kernel.loop.time_ns()

    assert world.run(scenario) >= reported_ns[0]
