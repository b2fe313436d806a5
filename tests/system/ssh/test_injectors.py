"""What hosts let go wrong, against real sshds in namespaces: their network, where it can; never their clock."""

import asyncio
import time
from collections.abc import Sequence
from pathlib import Path

import pytest
from msgspec.structs import replace

from harness.api.capabilities import PacketFaults
from harness.api.machine import CLIENTS, ClusterConfig
from nodes.agent.injectors.netem import ShapedLink
from nodes.agent.linux.programs import feed
from nodes.backends.local.backend import LocalCluster
from nodes.backends.local.network import BRIDGE, ports
from nodes.backends.ssh.cluster import SshCluster
from tests.support.backends.local_cluster import on_cluster, until
from tests.support.backends.ssh_lab import Lab

pytestmark = pytest.mark.needs("SSH hosts")

MS = 1_000_000
_CLIENTS_ADDRESS = "10.77.0.254"
_TRAFFIC = "tc qdisc show; tc filter show dev eth0 ingress; tc filter show dev eth0 egress; ip -brief link"


async def up(lab: Lab) -> SshCluster:
    names = tuple(lab.cluster.machines)
    cluster = SshCluster(ClusterConfig(names=names, directory=lab.directory / "run"), lab.hosts())
    await cluster.up()
    return cluster


async def counts_at_rest(cluster: SshCluster, links: Sequence[ShapedLink]) -> list[dict[str, int]]:
    """Return n1's counters once they stand still. They are read one by one, while a probe may still be closing."""
    before = None
    while (counts := await cluster.machines["n1"].host.injectors.packet_counts(links)) != before:
        before = counts
    return counts


async def connect(cluster: SshCluster, source: str, target: str) -> None:
    assert await cluster.reach(source, target, timeout_s=20.0)


async def shaping(local: LocalCluster) -> None:
    """The kernel's netem delays the requested links; a kernel without it is reported, with the reason."""
    lab = await Lab.build(local)
    before = await lab.run("n1", ["sh", "-c", _TRAFFIC])
    cluster = await up(lab)
    try:
        if why := cluster.missing.get("TrafficShaper"):
            assert why.startswith("n1: its kernel has no netem (modules sch_netem and ifb): "), why
            return
        await cluster.shape(
            "k", [("n2", "n1"), (CLIENTS, "n1"), ("n1", CLIENTS)], PacketFaults(delay_ns=300 * MS)
        )
        assert "delay 300" in await lab.run("n1", ["sh", "-c", _TRAFFIC])
        assert "netem" not in await lab.run("n2", ["sh", "-c", _TRAFFIC])
        await connect(cluster, "n2", "n1")
        await connect(cluster, CLIENTS, "n1")
        counted = await cluster.shaped()
        assert counted["n2", "n1"].delayed > 0 and counted["n1", CLIENTS].delayed > 0
        await cluster.unshape("k")
        assert await lab.run("n1", ["sh", "-c", _TRAFFIC]) == before
    finally:
        await cluster.down()
    assert await lab.run("n1", ["sh", "-c", _TRAFFIC]) == before


def test_shaping_uses_netem_where_the_host_has_it(tmp_path: Path) -> None:
    on_cluster(shaping, tmp_path, machines=2)


async def queues(local: LocalCluster) -> None:
    """All but netem itself: a queue that this kernel has is in its place."""
    lab = await Lab.build(local)
    before = await lab.run("n1", ["sh", "-c", _TRAFFIC])
    cluster = await up(lab)
    try:
        n1, n2, clients = (
            cluster.machines["n1"].host.injectors,
            local.machines["n2"].address,
            _CLIENTS_ADDRESS,
        )
        slow = "tbf rate 8kbit burst 100 latency 20s"
        lines = [
            ([n2], True, slow),
            ([clients], True, "pfifo limit 100"),
            ([clients], False, "pfifo limit 100"),
        ]
        await n1.shape(lines)
        await connect(cluster, "n2", "n1")
        await connect(cluster, CLIENTS, "n1")
        slowed, inward, outward = await counts_at_rest(cluster, lines)
        assert slowed["arrived"] >= slowed["sent"] > 0
        assert inward["arrived"] == inward["sent"] > 0 and outward["arrived"] == outward["sent"] > 0
        seen = inward["arrived"]
        for _ in range(20):
            await cluster.machines["n1"].alive()
        _, inward, _ = await n1.packet_counts(lines)
        assert inward["arrived"] == seen, "what belongs to the harness's own connection is spared"
        await n1.shape([])
        assert await lab.run("n1", ["sh", "-c", _TRAFFIC]) == before
        await n1.shape(lines)
    finally:
        await cluster.down()
    assert await lab.run("n1", ["sh", "-c", _TRAFFIC]) == before, "the end of a run ends it, too"


def test_packets_are_led_through_queues_of_our_own_and_nothing_stays(tmp_path: Path) -> None:
    on_cluster(queues, tmp_path, machines=2)


async def two_cards(local: LocalCluster) -> None:
    """Packets for the address of one card come by another one of the same network, as Linux has it."""
    lab = await Lab.build(local)
    second = "10.77.0.101"
    await lab.run("n1", ["ip", "link", "add", "eth1", "type", "bridge"])
    await lab.run("n1", ["sh", "-c", f"ip address add {second}/24 dev eth1 && ip link set eth1 up"])
    mac = ports(["n1"])["n1"].mac
    known = ["neighbour", "replace", second, "lladdr", mac, "nud", "permanent", "dev"]
    await lab.run("n2", ["ip", *known, "eth0"])
    await feed("", "ip", *known, BRIDGE)
    first, *others = lab.hosts().hosts
    hosts = replace(lab.hosts(), hosts=(replace(first, address=second), *others))
    cluster = SshCluster(ClusterConfig(names=("n1", "n2"), directory=lab.directory / "run"), hosts)
    try:
        await cluster.up()
        assert cluster.machines["n1"].address == second
        lines = [([local.machines["n2"].address], True, "pfifo limit 100")]
        await cluster.machines["n1"].host.injectors.shape(lines)
        assert await cluster.reach("n2", "n1")
        (counted,) = await counts_at_rest(cluster, lines)
        assert counted["arrived"] == counted["sent"] > 0, counted
        own = await lab.run("n1", ["ip", "-oneline", "address", "show", "dev", "acked-way0"])
        assert not own, "a queue's device with an address sends packets of its own"
        await cluster.cut("k", [("n2", "n1")])
        assert not await cluster.reach("n2", "n1")
    finally:
        await cluster.down()


@pytest.mark.long
def test_packets_that_come_by_another_card_have_the_same_shaping(tmp_path: Path) -> None:
    on_cluster(two_cards, tmp_path, machines=2)


async def killed(local: LocalCluster) -> None:
    lab = await Lab.build(local)
    before = await lab.run("n1", ["sh", "-c", _TRAFFIC])
    cluster = await up(lab)
    try:
        peer = _CLIENTS_ADDRESS
        await cluster.machines["n1"].host.injectors.shape([([peer], True, "pfifo limit 100")])
        assert "acked-way0" in await lab.run("n1", ["sh", "-c", _TRAFFIC])
        await lab.run("n1", ["sh", "-c", "pkill -KILL -n -f '[a]cked/agent-.* serve'"])

        async def healed() -> bool:
            return await lab.run("n1", ["sh", "-c", _TRAFFIC]) == before

        await until(healed, "whoever watches over the agent removes the queues")
    finally:
        await asyncio.gather(cluster.down(), return_exceptions=True)


def test_an_agent_that_is_killed_leaves_no_shaping_behind(tmp_path: Path) -> None:
    on_cluster(killed, tmp_path, machines=1)


async def foreign(local: LocalCluster) -> None:
    lab = await Lab.build(local)
    await lab.run("n1", ["tc", "qdisc", "add", "dev", "eth0", "clsact"])
    cluster = await up(lab)
    try:
        assert cluster.missing["TrafficShaper"] == (
            "n1: eth0 already has other filters (tc qdisc show dev eth0): remove them"
        )
    finally:
        await cluster.down()
    assert "clsact" in await lab.run("n1", ["tc", "qdisc", "show", "dev", "eth0"])


def test_a_card_that_somebody_else_filters_is_left_alone(tmp_path: Path) -> None:
    on_cluster(foreign, tmp_path, machines=1)


async def clocks(local: LocalCluster) -> None:
    lab = await Lab.build(local)
    (lab.directory / "jump.yaml").write_text(
        "name: jump\nmode: sync\ntime_limit_s: 1\nfaults: [{clock-jump: {}, at_s: 0.2, for_s: 0.2}]\n"
    )
    begun = time.time() - time.monotonic()
    done = await lab.run_command(
        "run", "jump.yaml", "--nodes-file", str(lab.nodes_file()), "--directory", "run"
    )
    assert done.code == 2, done
    wanted = (
        "clock-jump needs machines with clocks of their own, but n1: it runs in namespaces, as a container"
    )
    assert wanted in " ".join((done.out + done.err).split()), done
    assert abs(time.time() - time.monotonic() - begun) < 1


def test_a_clock_that_others_share_is_never_set(tmp_path: Path) -> None:
    on_cluster(clocks, tmp_path, machines=3)
