"""What faults of virtual machines do, seen from outside of them: each must take effect, and end at its heal."""

import asyncio
import itertools
import subprocess
import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from harness.api.capabilities import PacketFaults
from harness.api.machine import CLIENTS, ClusterConfig
from harness.disk_fault import DiskFault
from harness.errors import NodeError
from nodes.backends.vagrant.lifecycle import VirtualMachines
from nodes.backends.vagrant.machine import VagrantCluster, VagrantMachine
from tests.support.backends import disk_conformance
from tests.support.backends.disk_conformance import MS, write

SECOND = 1_000_000_000

Say = Callable[[str], str]


@pytest.fixture(scope="module", params=["second disk", "loop device"])
def vms(request: pytest.FixtureRequest, bring_up: Any) -> Iterator[VirtualMachines]:
    with bring_up(2, data_disk=request.param == "second disk") as made:
        yield made


@pytest.fixture(scope="module")
def runner(vms: VirtualMachines) -> Iterator[asyncio.Runner]:
    """The event loop of the connections to the machines. Its threads stay in the machines' network."""
    with asyncio.Runner() as runner:
        yield runner


@pytest.fixture(scope="module")
def cluster(
    vms: VirtualMachines, runner: asyncio.Runner, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[VagrantCluster]:
    async def up() -> VagrantCluster:
        made = VagrantCluster(
            ClusterConfig(names=("n1", "n2"), directory=tmp_path_factory.mktemp("run")), vms, patience_s=240
        )
        await made.up()
        return made

    made = runner.run(up())
    yield made
    runner.run(made.down())
    left = "test -e /var/lib/acked || sudo losetup --list | grep -q ."
    assert subprocess.run(["ssh", "-F", vms.ssh_config, "n1", left], check=False).returncode == 1


@pytest.fixture
def machine(cluster: VagrantCluster, runner: asyncio.Runner) -> VagrantMachine:
    """The first machine, with a blank machine."""
    machine = cluster.machines["n1"]
    assert isinstance(machine, VagrantMachine)
    runner.run(machine.wipe())
    return machine


@pytest.fixture
def say(machine: VagrantMachine, runner: asyncio.Runner) -> Say:
    """Run a script on the machine, in the directory of its machine."""

    return lambda script: runner.run(disk_conformance.say(machine, script))


def durable(say: Say, *, blocks: int) -> str:
    """Return the first letter of each block of the file, after the kernel has forgotten its page cache."""
    each = "dd if=log bs=1 skip=$((4096 * number)) count=1 2>/dev/null"
    return say(f"echo 3 >/proc/sys/vm/drop_caches; for number in $(seq 0 {blocks - 1}); do {each}; done")


@pytest.mark.parametrize("check", disk_conformance.CHECKS)
def test_each_disk_fault_passes_its_conformance_check(
    machine: VagrantMachine, runner: asyncio.Runner, check: Any
) -> None:
    runner.run(check(machine))


@pytest.mark.parametrize(
    ("script", "fails"),
    [("true", False), ("dd if=/dev/zero of=log bs=4096 count=1 conv=notrunc oflag=direct", True)],
    ids=["no write", "a write without a flush"],
)
def test_a_flush_error_counts_failed_writes_that_no_flush_reports(
    machine: VagrantMachine, runner: asyncio.Runner, say: Say, script: str, fails: bool
) -> None:
    say(write("a", block=0))
    before = runner.run(machine.disk_use(DiskFault.FLUSH_ERROR))
    runner.run(machine.break_disk("k", DiskFault.FLUSH_ERROR))
    assert ("Input/output error" in say(script)) == fails
    during = runner.run(machine.disk_use(DiskFault.FLUSH_ERROR))
    runner.run(machine.heal_disk("k"))
    after = runner.run(machine.disk_use(DiskFault.FLUSH_ERROR))
    assert (during > before, after > before) == (fails, fails)


def test_a_disk_has_one_kind_of_fault_at_a_time(machine: VagrantMachine, runner: asyncio.Runner) -> None:
    runner.run(machine.break_disk("k", DiskFault.FULL, amount=0))
    with pytest.raises(NodeError, match="at the same time"):  # a repair of the full disk would end the lie
        runner.run(machine.break_disk("other", DiskFault.LYING_FLUSH))
    runner.run(machine.heal_disk("k"))


def test_a_file_system_that_turned_read_only_is_repaired(
    machine: VagrantMachine, runner: asyncio.Runner, say: Say
) -> None:
    say(f"{write('a', block=0)}; sync .; mount -o remount,abort .")
    assert "Read-only" in runner.run(machine.probe_disk()).error
    assert "e2fsck" in runner.run(machine.repair_disk())
    assert runner.run(machine.probe_disk()).error == ""
    assert durable(say, blocks=1) == "a"


def test_a_repair_keeps_the_data_that_can_still_be_written(
    machine: VagrantMachine, runner: asyncio.Runner, say: Say
) -> None:
    say(write("a", block=0, flush=False))
    runner.run(machine.repair_disk())
    assert durable(say, blocks=1) == "a"


def test_bit_rot_flips_bits_of_durable_data(
    machine: VagrantMachine, runner: asyncio.Runner, say: Say
) -> None:
    say(write("a", block=0))
    before = say("sha256sum log")
    assert runner.run(machine.rot(1)) == 1
    assert say("sha256sum log") != before


def test_a_blank_disk_has_another_identity(machine: VagrantMachine, runner: asyncio.Runner, say: Say) -> None:
    say(write("a", block=0))
    before = runner.run(machine.disk_identity())
    runner.run(machine.wipe())
    assert runner.run(machine.disk_identity()) != before
    assert say("ls") == ""


def test_a_failed_write_exposes_no_data_from_before_a_wipe(
    machine: VagrantMachine, runner: asyncio.Runner, say: Say
) -> None:
    say("yes | head -c 200M >old; sync old")
    runner.run(machine.wipe())
    say(f"fallocate --length 1M log; {write('a', block=0)}; sync .")
    runner.run(machine.break_disk("k", DiskFault.FLUSH_ERROR))
    assert "Input/output error" in say(write("b", block=1))
    runner.run(machine.heal_disk("k"))
    runner.run(machine.repair_disk())
    assert durable(say, blocks=2) == "a\0"


def test_a_power_cut_keeps_only_flushed_data(
    cluster: VagrantCluster, machine: VagrantMachine, runner: asyncio.Runner, say: Say
) -> None:
    say(f"{write('a', block=0)}; sync .; {write('b', block=1, flush=False)}; echo x >unflushed")
    runner.run(machine.break_disk("k", DiskFault.LYING_FLUSH))
    say(write("l", block=0))
    effect_counts = runner.run(machine.disk_fault_counts())[DiskFault.LYING_FLUSH]
    assert effect_counts > 0

    async def outage() -> None:
        await machine.cut_power()
        assert not await machine.powered()
        assert not await machine.alive()
        assert not await cluster.reach(CLIENTS, "n1")
        assert not await cluster.reach("n1", "n2")
        assert await machine.heal_disk("k"), "it went with the power"
        await machine.restore_power()
        assert await machine.powered()
        assert await cluster.reach("n2", "n1", timeout_s=5.0)

    runner.run(outage())
    assert say("stat --format=%s log") == "4096\n"
    assert durable(say, blocks=1) == "a"
    assert say("ls") == "log\n"
    assert runner.run(machine.disk_fault_counts())[DiskFault.LYING_FLUSH] >= effect_counts
    assert runner.run(machine.probe_disk()).durable


def test_a_lost_write_cache_keeps_only_flushed_data(
    machine: VagrantMachine, runner: asyncio.Runner, say: Say
) -> None:
    say(f"{write('a', block=0)}; {write('b', block=1)}; sync .")
    runner.run(machine.break_disk("k", DiskFault.VOLATILE))
    say(write("A", block=0))
    # Written to the disk, but not flushed there: a write past the page cache, after the last flush.
    say(
        'head -c 4096 /dev/zero | tr "\\0" B | dd of=log bs=4096 seek=1 oflag=direct conv=notrunc iflag=fullblock'
    )
    runner.run(machine.cut_power())
    runner.run(machine.restore_power())
    assert durable(say, blocks=2) == "Ab"
    assert runner.run(machine.probe_disk()).durable


def test_clocks_jump_and_drift(machine: VagrantMachine, runner: asyncio.Runner) -> None:
    async def go() -> None:
        before = await machine.read_clocks()
        await machine.jump_clock(3600 * SECOND)
        after = await machine.read_clocks()
        ahead = (after.wall_ns - before.wall_ns) - (after.monotonic_ns - before.monotonic_ns)
        assert abs(ahead - 3600 * SECOND) < SECOND
        await machine.jump_clock(-3600 * SECOND)
        right = await rate(machine)
        await machine.set_drift("k", 100_000)
        assert (await rate(machine)) / right == pytest.approx(1.1, abs=0.04)
        await machine.set_drift("k", 0)
        assert (await rate(machine)) / right == pytest.approx(1.0, abs=0.04)

    runner.run(go())


def test_packet_delays_apply_by_direction_are_counted_and_end(
    cluster: VagrantCluster, runner: asyncio.Runner
) -> None:
    in_, out = (CLIENTS, "n1"), ("n1", CLIENTS)

    async def there_and_back_s() -> float:
        begun = time.monotonic()
        assert await cluster.reach(*in_, timeout_s=20.0)
        return time.monotonic() - begun

    async def go() -> None:
        await cluster.shape("one", [in_], PacketFaults(delay_ns=800 * MS))
        assert await there_and_back_s() >= 0.8
        await cluster.shape("other", [out], PacketFaults(delay_ns=900 * MS))
        assert await there_and_back_s() >= 1.7
        counted = await cluster.shaped()
        assert counted[in_].delayed >= 2
        assert counted[out].delayed >= 1
        await cluster.unshape("one")
        assert in_ not in await cluster.shaped()
        await cluster.unshape("other")
        assert await there_and_back_s() < 0.8

    runner.run(go())


def test_packets_are_repeated_on_all_links_at_once(cluster: VagrantCluster, runner: asyncio.Runner) -> None:
    """Kernels since 2025 refuse a netem that duplicates beside another one on a device."""
    links = list(itertools.permutations(["n1", "n2", CLIENTS], 2))

    async def go() -> None:
        await cluster.shape("k", links, PacketFaults(duplicate=0.5))
        for _ in range(10):
            for link in links:
                assert await cluster.reach(*link, timeout_s=20.0)
        counted = await cluster.shaped()
        assert all(counted[link].duplicated for link in links), counted
        await cluster.unshape("k")

    runner.run(go())


def test_a_partition_outlasts_a_power_cut(cluster: VagrantCluster, runner: asyncio.Runner) -> None:
    async def go() -> None:
        machine = cluster.machines["n2"]
        assert isinstance(machine, VagrantMachine)
        await cluster.cut("k", [("n1", "n2")])
        await machine.cut_power()
        await machine.restore_power()
        assert not await cluster.reach("n1", "n2", timeout_s=2.0)
        await cluster.restore_links("k")
        assert await cluster.reach("n1", "n2", timeout_s=5.0)

    runner.run(go())


async def rate(machine: VagrantMachine) -> float:
    """Return by how much a machine's monotonic clock goes on while ours goes on by one."""

    async def both() -> tuple[float, float]:
        begun = time.monotonic_ns()
        theirs = (await machine.read_clocks()).monotonic_ns
        return (begun + time.monotonic_ns()) / 2, theirs

    ours, theirs = await both()
    await asyncio.sleep(2)
    ours_later, theirs_later = await both()
    return (theirs_later - theirs) / (ours_later - ours)
