"""Packet faults: how they combine, their netem commands, and their counts."""

import asyncio
from collections.abc import Mapping
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from harness.api.capabilities import PacketFaults
from harness.api.machine import CLIENTS
from nodes.agent.injectors.netem import ShapedLink, qdisc, tc_batch
from nodes.backends.links import combine
from nodes.backends.ssh.network import AddressMap, HostNetwork

MS = 1_000_000
ADDRESSES = {CLIENTS: "192.168.56.1", "n1": "192.168.56.11", "n2": "192.168.56.12"}


def words(shaping: PacketFaults) -> str:
    return qdisc(msgspec.structs.asdict(shaping))


def test_the_netem_command_has_only_the_requested_faults() -> None:
    assert words(PacketFaults()) == "netem limit 10000"
    assert words(PacketFaults(delay_ns=200 * MS)) == "netem limit 10000 delay 200000us"
    assert (
        words(PacketFaults(loss=0.02, duplicate=0.01)) == "netem limit 10000 loss 2.0000% duplicate 1.0000%"
    )
    assert words(PacketFaults(bytes_per_s=1000)) == "netem limit 10000 rate 8000bit"


def test_jitter_only_adds_to_the_delay() -> None:
    assert (
        words(PacketFaults(delay_ns=20 * MS, jitter_ns=20 * MS)) == "netem limit 10000 delay 30000us 10000us"
    )


def test_reordering_adds_the_delay_that_netem_needs() -> None:
    assert words(PacketFaults(reorder=0.05)) == "netem limit 10000 delay 10000us reorder 5.0000%"


def test_shaping_of_several_keys_adds_up() -> None:
    both = combine(
        [
            PacketFaults(delay_ns=5, loss=0.5, bytes_per_s=100),
            PacketFaults(delay_ns=7, loss=0.5, bytes_per_s=50),
            PacketFaults(),
        ]
    )
    assert both == PacketFaults(delay_ns=12, loss=0.75, bytes_per_s=50)


def test_incoming_packets_go_through_a_queue_for_their_sender() -> None:
    batch = tc_batch(
        ["eth1"], [(["10.0.0.1"], True, "netem delay 1us"), (["fd00::2"], True, "netem loss 1%")]
    )
    lines = batch.splitlines()
    assert "qdisc add dev eth1 clsact" in lines
    assert "qdisc add dev acked-way1 root netem loss 1%" in lines
    assert any("ip src 10.0.0.1/32 action mirred egress redirect dev acked-way0" in line for line in lines)
    assert any("ip6 src fd00::2/128 action mirred egress redirect dev acked-way1" in line for line in lines)


def test_packets_to_the_clients_get_their_own_queue() -> None:
    lines = tc_batch(["eth1"], [(["10.0.0.9"], False, "netem delay 1us")]).splitlines()
    on_the_card = [line for line in lines if "dev eth1" in line]
    assert on_the_card[0] == "qdisc add dev eth1 clsact"
    assert all("egress" in line for line in on_the_card[1:])
    assert any("dst 10.0.0.9/32 action mirred egress redirect dev acked-way0" in line for line in lines)


def test_all_addresses_of_a_sender_lead_to_its_queue() -> None:
    lines = tc_batch(["eth1"], [(["10.0.0.1", "10.0.0.2"], True, "netem delay 1us")]).splitlines()
    assert sum("redirect dev acked-way0" in line for line in lines) == 2
    assert sum("netem" in line for line in lines) == 1


def test_each_card_leads_to_the_same_queue() -> None:
    lines = tc_batch(["eth0", "eth1"], [(["10.0.0.1"], True, "netem delay 1us")]).splitlines()
    assert [line.split()[3] for line in lines if "redirect dev acked-way0" in line] == ["eth0", "eth1"]
    assert sum("netem" in line for line in lines) == 1


def test_the_harness_connection_is_exempted_before_any_other_filter() -> None:
    lines = tc_batch(["eth1"], [(["10.0.0.9"], True, "netem loss 1%")], [("10.0.0.9", 22)]).splitlines()
    spared = [line for line in lines if "flowid 1:1" in line]
    assert ["ingress" in line for line in spared] == [True, False]
    assert "match ip src 10.0.0.9/32" in spared[0] and "match ip dport 22" in spared[0]
    numbers = [int(line.split(" prio ")[1].split()[0]) for line in lines if "filter add dev eth1" in line]
    assert numbers == sorted(numbers)


def test_no_shaping_gives_an_empty_tc_batch() -> None:
    assert tc_batch(["eth1"], []) == ""


class Recorded:
    """An agent that notes what it is asked, and counts ten packets more at each look."""

    def __init__(self) -> None:
        self.lines: list[ShapedLink] = []
        self.changes = 0
        self._sent = 0

    async def shape(self, links: list[ShapedLink]) -> None:
        self.lines, self.changes, self._sent = links, self.changes + 1, 0

    async def cut(self, incoming: list[str], outgoing: list[str]) -> None:
        self._sent = 0

    async def dropped(self) -> dict[str, dict[str, int]]:
        self._sent += 10
        return {"from": dict.fromkeys(ADDRESSES.values(), self._sent)}

    async def packet_counts(self, links: list[ShapedLink]) -> list[dict[str, int]]:
        assert links == self.lines, "only shaped links are counted"
        self._sent += 10
        return [{"sent": self._sent, "lost": 1, "held": 0, "arrived": self._sent - 2} for _ in links]


def network_of(agents: Mapping[str, Recorded]) -> HostNetwork:
    hosts: Any = {name: SimpleNamespace(injectors=agent, firewall=agent) for name, agent in agents.items()}
    network = HostNetwork(hosts)
    own = {name: frozenset({ADDRESSES[name]}) for name in agents}
    network.addresses = AddressMap(ADDRESSES, own, dict.fromkeys(agents, ADDRESSES[CLIENTS]))
    return network


@pytest.fixture
def agents() -> dict[str, Recorded]:
    return {"n1": Recorded(), "n2": Recorded()}


def test_a_link_has_its_shaping_at_the_receiver_and_that_of_clients_at_the_sender(
    agents: dict[str, Recorded],
) -> None:
    async def go() -> None:
        await network_of(agents).shape(
            "k", [("n1", "n2"), (CLIENTS, "n1"), ("n1", CLIENTS)], PacketFaults(loss=0.5)
        )

    asyncio.run(go())
    netem = "netem limit 10000 loss 50.0000%"
    assert agents["n2"].lines == [(["192.168.56.11"], True, netem)]
    assert sorted(agents["n1"].lines) == [
        (["192.168.56.1"], False, netem),
        (["192.168.56.1"], True, netem),
    ]


def test_machines_whose_shaping_stays_are_left_alone(agents: dict[str, Recorded]) -> None:
    async def go() -> None:
        shaping = network_of(agents)
        await shaping.shape("one", [("n1", "n2")], PacketFaults(delay_ns=MS))
        await shaping.shape("other", [("n2", "n1")], PacketFaults(delay_ns=MS))
        await shaping.unshape("other")
        await shaping.unshape("other")

    asyncio.run(go())
    assert agents["n2"].changes == 1
    assert agents["n1"].changes == 2
    assert agents["n1"].lines == []


def test_counts_go_on_when_other_shaping_is_added(agents: dict[str, Recorded]) -> None:
    async def go() -> list[int]:
        shaping, link = network_of(agents), ("n1", "n2")
        await shaping.shape("one", [link], PacketFaults(delay_ns=MS))
        counts = [(await shaping.shaped())[link].delayed]
        await shaping.shape("other", [link], PacketFaults(delay_ns=MS))
        counts.append((await shaping.shaped())[link].delayed)
        await shaping.unshape("one")
        counts.append((await shaping.shaped())[link].delayed)
        return counts

    assert asyncio.run(go()) == [10, 30, 50]


def test_a_host_without_power_is_not_called_and_catches_up_later(agents: dict[str, Recorded]) -> None:
    async def go() -> None:
        network, link = network_of(agents), ("n1", "n2")
        await network.shape("one", [link], PacketFaults(delay_ns=MS))
        await network.host_down("n2")
        await network.shape("other", [link], PacketFaults(delay_ns=MS))
        assert (await network.shaped(), agents["n2"].changes) == ({}, 1)
        await network.host_up("n2")

    asyncio.run(go())
    assert agents["n2"].lines == [(["192.168.56.11"], True, "netem limit 10000 delay 2000us")]


def test_duplicates_are_counted_as_packets_sent_minus_packets_received(agents: dict[str, Recorded]) -> None:
    async def go() -> int:
        shaping, link = network_of(agents), ("n1", "n2")
        await shaping.shape("one", [link], PacketFaults(duplicate=0.5))
        return (await shaping.shaped())[link].duplicated

    assert asyncio.run(go()) == 3


def test_a_power_cut_does_not_lower_the_count_of_dropped_packets(agents: dict[str, Recorded]) -> None:
    async def go() -> list[int]:
        network, link = network_of(agents), ("n1", "n2")
        await network.cut("one", [link])
        counts = [(await network.dropped())[link]]
        for change in (network.host_down, network.host_up):
            await change("n2")
            counts.append((await network.dropped())[link])
        await network.restore_links("one")
        await network.cut("other", [link])
        return [*counts, (await network.dropped())[link]]

    assert asyncio.run(go()) == [10, 10, 20, 10]
