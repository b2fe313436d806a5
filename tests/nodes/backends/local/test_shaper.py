"""Packet faults and clogs of local machines, seen by the packets that arrive."""

import asyncio
import time
from pathlib import Path

import pytest

from harness.api.capabilities import PacketCounts, PacketFaults
from harness.api.machine import CLIENTS
from harness.errors import HarnessError
from nodes.backends.local.backend import LocalCluster
from tests.support.backends.any_user import HEAR, addresses, both_ways, impaired
from tests.support.backends.local_cluster import Lines, on_cluster, until

pytestmark = pytest.mark.needs("machines")

MS = 1_000_000
LINK = ("n1", "n2")
NUMBERS = list(range(100))
COUNT = """
import socket, sys
saying = socket.socket(type=socket.SOCK_DGRAM)
for number in range(100):
    saying.sendto(b"%d" % number, (sys.argv[1], 6000))
"""


def test_a_fault_is_one_way_and_of_both_ip_versions(tmp_path: Path) -> None:
    on_cluster(impaired, tmp_path)


async def each_fault(cluster: LocalCluster) -> None:
    lines, to = Lines(), addresses(cluster, "n2")[0]
    await cluster.machines["n2"].start("hear", ["python3", "-c", HEAR, to, to], on_line=lines)
    await lines.wait_for(b"ready")

    async def send(faults: PacketFaults) -> PacketCounts:
        lines.seen.clear()
        await cluster.shape("key", [LINK], faults)
        await cluster.machines["n1"].run(["python3", "-c", COUNT, to])
        return (await cluster.shaped())[LINK]

    async def arrived(count: int) -> list[int]:
        await until(lambda: len(lines.seen) == count, f"{count} packets arrive")
        return [int(line) for line in lines.seen]

    assert await send(PacketFaults(delay_ns=MS)) == PacketCounts(delayed=100)
    assert await arrived(100) == NUMBERS
    lost = (await send(PacketFaults(loss=0.3))).lost
    assert 10 < lost < 50 and len(set(await arrived(100 - lost))) == 100 - lost
    twice = (await send(PacketFaults(duplicate=0.3))).duplicated
    assert 10 < twice < 50 and set(await arrived(100 + twice)) == set(NUMBERS)
    assert (await send(PacketFaults(reorder=0.5))).reordered
    assert sorted(order := await arrived(100)) == NUMBERS != order
    for throttled in (99, 198):  # each time, only the first packet finds the link free
        assert (await send(PacketFaults(bytes_per_s=1))).throttled == throttled
        assert not lines.seen
        await cluster.unshape("key")
        assert await arrived(100) == NUMBERS, "the heal ends the backlog"
    await cluster.clog("key", [LINK])
    await send(PacketFaults())

    async def has_received_all() -> bool:
        return (await cluster.held()).get(LINK, 0) >= 100

    await until(has_received_all, "the relay receives 100 packets")
    held = await cluster.held()
    assert (held, lines.seen) == ({LINK: 100}, []), (held, lines.seen)
    await cluster.unclog("key")
    assert await arrived(100) == NUMBERS


def test_the_packet_counts_match_the_faults(tmp_path: Path) -> None:
    on_cluster(each_fault, tmp_path, machines=2)


async def took_s(cluster: LocalCluster, source: str, target: str) -> float:
    begun = time.monotonic()
    assert await cluster.reach(source, target, timeout_s=20)
    return time.monotonic() - begun


async def overlapping(cluster: LocalCluster) -> None:
    links = both_ways(LINK, (CLIENTS, "n1"))
    await cluster.shape("one", links, PacketFaults(delay_ns=20 * MS))
    await cluster.shape("other", links, PacketFaults(delay_ns=30 * MS))
    for source in ("n2", CLIENTS):
        assert await took_s(cluster, source, "n1") >= 0.1
    await cluster.cut("cut", [LINK, (CLIENTS, "n1")])
    assert not any(await asyncio.gather(cluster.reach("n2", "n1"), cluster.reach(CLIENTS, "n1")))
    await cluster.unshape("one")
    await cluster.restore_links("cut")
    await cluster.machines["n1"].wipe()  # a reboot gives the machine a new cable
    for source in ("n2", CLIENTS):
        assert await took_s(cluster, source, "n1") >= 0.06
    assert await cluster.shaped() == dict.fromkeys(links, PacketCounts()), "probes are no traffic"
    if "PowerControl" not in cluster.missing:
        await cluster.machines["n1"].cut_power()
        await cluster.unshape("other")
        await cluster.shape("third", [LINK], PacketFaults(delay_ns=50 * MS))
        await cluster.machines["n1"].restore_power()
        assert await took_s(cluster, "n2", "n1") >= 0.05
        assert await cluster.reach(CLIENTS, "n1", timeout_s=20)


@pytest.mark.parametrize("ip", [4, 6])
def test_faults_add_up_and_outlive_partitions_and_reboots(tmp_path: Path, ip: int) -> None:
    on_cluster(overlapping, tmp_path, machines=2, ip=ip)


async def dead_relay(cluster: LocalCluster) -> None:
    assert (await cluster.shaped(), await cluster.held(), cluster._relay) == ({}, {}, None)
    await cluster.shape("key", both_ways((CLIENTS, "n1")), PacketFaults())
    cluster._relay.kill()
    assert await cluster.reach("n1", "n2", timeout_s=20), "a healthy link needs no relay"
    with pytest.raises(HarnessError, match="packet relay has exited: status -9"):
        await cluster.unshape("key")
    assert await cluster.reach(CLIENTS, "n1", timeout_s=20)


def test_only_impaired_links_need_the_relay_and_its_unexpected_exit_is_an_error(tmp_path: Path) -> None:
    on_cluster(dead_relay, tmp_path, machines=2)
