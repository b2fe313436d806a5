"""The faults of a machine's disk: by key, adding up, counted, probed, and over when nobody wants them any more."""

from pathlib import Path

import pytest

from harness.disk_fault import DiskFault
from harness.errors import NodeError
from tests.support.sim.little_cluster import Little, World

FILE = Path("/data/f")


def create_file(little: Little, data: bytes = b"x" * 1000) -> None:
    """Let the system have a durable file."""
    little["n1"].disk.write_file(FILE, data)


def write_and_flush(little: Little, data: bytes, *, at: int = 0) -> None:
    files = little["n1"].disk.view("test")
    descriptor = files.open(FILE)
    try:
        files.write(descriptor, data, at)
        files.sync(descriptor)
    finally:
        little["n1"].disk.release("test")


def test_a_probe_of_a_healthy_disk_is_durable_and_leaves_nothing(world: World) -> None:
    async def scenario(little: Little) -> None:
        before = little["n1"].disk.contents()
        probe = await little["n1"].probe_disk()
        assert (probe.error, probe.durable) == ("", True)
        assert little.loop.time_ns() >= probe.took_ns > 0
        assert little["n1"].disk.contents() == before
        await little["n1"].cut_power()
        with pytest.raises(NodeError, match="no power"):
            await little["n1"].probe_disk()

    world.run(scenario)


def test_a_lying_flush_ends_with_its_last_key_and_then_flushes_the_data(world: World) -> None:
    async def scenario(little: Little) -> None:
        machine = little["n1"]
        create_file(little, b"old")
        await machine.break_disk("a", DiskFault.LYING_FLUSH)
        await machine.break_disk("b", DiskFault.LYING_FLUSH)
        assert not (await machine.probe_disk()).durable
        assert (await machine.disk_fault_counts())[DiskFault.LYING_FLUSH] == 0, "a probe does not count"
        write_and_flush(little, b"new")
        assert (await machine.disk_fault_counts())[DiskFault.LYING_FLUSH] == 1
        assert not await machine.heal_disk("a")
        assert machine.disk.durable_bytes(FILE) == b"old"
        assert await machine.heal_disk("b")
        assert machine.disk.durable_bytes(FILE) == b"new"
        assert (await machine.probe_disk()).durable
        assert await machine.heal_disk("b"), "twice is no harm"

    world.run(scenario)


def test_a_flush_error_affects_the_system_and_no_probe(world: World) -> None:
    async def scenario(little: Little) -> None:
        machine = little["n1"]
        create_file(little)
        await machine.break_disk("a", DiskFault.FLUSH_ERROR)
        assert (await machine.probe_disk()).error == ""
        with pytest.raises(OSError, match="Input/output error"):
            write_and_flush(little, b"new")
        assert (await machine.disk_fault_counts())[DiskFault.FLUSH_ERROR] == 1
        write_and_flush(little, b"new")
        assert await machine.heal_disk("a")

    world.run(scenario)


def test_a_healed_fault_that_never_took_effect_has_no_effect(world: World) -> None:
    async def scenario(little: Little) -> None:
        machine = little["n1"]
        create_file(little)
        await machine.break_disk("a", DiskFault.FLUSH_ERROR)
        assert await machine.heal_disk("a")
        write_and_flush(little, b"new")
        assert machine.disk.durable_bytes(FILE)[:3] == b"new"
        assert set((await machine.disk_fault_counts()).values()) == {0}

    world.run(scenario)


def test_a_full_disk_has_what_is_free_and_no_more(world: World) -> None:
    async def scenario(little: Little) -> None:
        machine = little["n1"]
        create_file(little)
        await machine.break_disk("a", DiskFault.FULL, amount=100)
        await machine.break_disk("b", DiskFault.FULL, amount=1 << 20)
        assert (await machine.probe_disk()).full
        write_and_flush(little, b"x" * 100, at=1000)
        with pytest.raises(OSError, match="No space"):
            write_and_flush(little, b"x", at=1100)
        assert (await machine.disk_fault_counts())[DiskFault.FULL] == 1
        assert not await machine.heal_disk("a")
        write_and_flush(little, b"x", at=1100)
        assert await machine.heal_disk("b")

    world.run(scenario)


def test_slow_flushes_add_up(world: World) -> None:
    async def scenario(little: Little) -> None:
        machine = little["n1"]
        sound = (await machine.probe_disk()).took_ns
        for key in "ab":
            await machine.break_disk(key, DiskFault.SLOW, amount=1000)
        assert (await machine.probe_disk()).took_ns == sound + 2000
        assert not await machine.heal_disk("a")
        assert (await machine.probe_disk()).took_ns == sound + 1000
        assert (await machine.disk_fault_counts())[DiskFault.SLOW] == 0

    world.run(scenario)


def test_bit_rot_flips_bits_at_once_and_only_if_the_disk_has_data(world: World) -> None:
    async def scenario(little: Little) -> None:
        machine = little["n1"]
        assert await machine.rot(1) == 0
        create_file(little, bytes(100) + b"\xff" * 900)
        assert await machine.rot(3) == 3
        assert machine.disk.durable_bytes(FILE) != bytes(100) + b"\xff" * 900

    world.run(scenario)
