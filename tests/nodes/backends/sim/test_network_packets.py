"""What a link does to packets, as they see it."""

import asyncio
import itertools
import statistics

import pytest

from harness.api.capabilities import PacketCounts, PacketFaults
from nodes.backends.links import BASE_NS, SPREAD_NS, PacketLink, PacketNetwork, combine
from nodes.backends.sim.random_streams import RandomStreams

MS = 1_000_000
MANY = 5000


def link(faults: PacketFaults | None = None, *, seed: int = 1) -> PacketLink:
    found = PacketNetwork(RandomStreams(seed).stream).between("n1", "n2")
    found.set_faults("a", faults)
    return found


def times(one: PacketLink, *, size: int = 100, every_ns: int = MS) -> list[list[int]]:
    """Return how long each of many packets takes, once for each of its arrivals."""
    return [
        [at_ns - sent_ns for at_ns in one.arrivals(sent_ns, size)]
        for sent_ns in range(0, MANY * every_ns, every_ns)
    ]


def test_a_healthy_link_has_a_base_latency_with_a_long_tail() -> None:
    taken = [one for (one,) in times(link())]
    assert min(taken) >= BASE_NS
    assert statistics.mean(taken) == pytest.approx(BASE_NS + SPREAD_NS, rel=0.1)
    assert statistics.median(taken) < statistics.mean(taken), "short for most, long for few"


def test_the_same_seed_gives_the_same_times_and_each_direction_has_its_own() -> None:
    assert times(link(seed=3)) == times(link(seed=3)) != times(link(seed=4))
    links = PacketNetwork(RandomStreams(1).stream)
    assert times(links.between("n1", "n2")) != times(links.between("n2", "n1"))


def test_a_link_draws_the_same_whatever_happens_on_others() -> None:
    alone, among = PacketNetwork(RandomStreams(1).stream), PacketNetwork(RandomStreams(1).stream)
    times(among.between("n1", "n3"))
    assert times(alone.between("n1", "n2")) == times(among.between("n1", "n2"))


def test_delay_and_jitter_set_the_minimum_and_mean_latency() -> None:
    one = link(PacketFaults(delay_ns=50 * MS, jitter_ns=20 * MS))
    taken = [found for (found,) in times(one)]
    assert min(taken) >= 50 * MS
    assert statistics.mean(taken) == pytest.approx(60 * MS, rel=0.05)
    assert one.counts == PacketCounts(delayed=MANY)


@pytest.mark.parametrize("share", [0.01, 0.3])
def test_loss_drops_its_share_of_packets_and_counts_them(share: float) -> None:
    one = link(PacketFaults(loss=share))
    lost = sum(not found for found in times(one))
    assert lost == pytest.approx(MANY * share, rel=0.3)
    assert one.counts == PacketCounts(lost=lost)


def test_duplication_repeats_its_share_of_packets_and_counts_them() -> None:
    one = link(PacketFaults(duplicate=0.2))
    twice = sum(len(found) == 2 for found in times(one))
    assert twice == pytest.approx(MANY * 0.2, rel=0.1)
    assert one.counts == PacketCounts(duplicated=twice)


def test_reordering_lets_later_packets_pass() -> None:
    sent = [number * MS for number in range(MANY)]

    def overtaken(one: PacketLink) -> int:
        arrived = [one.arrivals(at_ns, 100)[0] for at_ns in sent]
        return sum(later < earlier for earlier, later in itertools.pairwise(arrived))

    one = link(PacketFaults(reorder=0.2))
    assert overtaken(one) > MANY * 0.05 > overtaken(link()) * 10
    assert one.counts == PacketCounts(reordered=pytest.approx(MANY * 0.2, rel=0.1))


def test_bandwidth_is_shared_by_all_packets_of_a_link() -> None:
    one = link(PacketFaults(bytes_per_s=100_000))
    arrived = [one.arrivals(0, 1000)[0] for _ in range(100)]
    assert arrived[-1] == pytest.approx(1_000 * MS, rel=0.01), "100 packets of 10 ms each"
    assert one.counts.throttled == 99, "all but the first had to wait"


def test_a_bandwidth_limit_does_not_delay_packets_after_an_idle_period() -> None:
    one = link(PacketFaults(bytes_per_s=100_000))
    one.arrivals(0, 1000)
    assert one.arrivals(100 * MS, 1000)[0] < 112 * MS


def test_shapes_add_up_and_end_one_by_one() -> None:
    one = link(PacketFaults(delay_ns=10 * MS, loss=0.5))
    one.set_faults("b", PacketFaults(delay_ns=5 * MS, loss=0.5, bytes_per_s=7))
    assert combine(one.shapes.values()) == PacketFaults(delay_ns=15 * MS, loss=0.75, bytes_per_s=7)
    one.set_faults("a", None)
    one.set_faults("b", None)
    one.set_faults("b", None)
    assert not one.shapes
    assert all(len(found) == 1 for found in times(one))


def test_probes_are_treated_alike_and_not_counted() -> None:
    one = link(PacketFaults(delay_ns=MS, loss=0.5, duplicate=0.5, reorder=0.5, bytes_per_s=1000))
    found = [one.arrivals(0, 100, probe=True) for _ in range(100)]
    assert {len(arrivals) for arrivals in found} == {0, 1, 2}
    assert one.counts == PacketCounts()
    one.drop(probe=True)
    one.when_open(lambda: None, probe=True)
    assert (one.dropped, one.held) == (0, 0)


def test_a_clog_releases_packets_in_order_when_its_last_key_is_removed() -> None:
    links, heard = PacketNetwork(RandomStreams(1).stream), list[int]()
    for key in ("a", "b"):
        asyncio.run(links.clog(key, [("n1", "n2")]))
    one = links.between("n1", "n2")
    for number in range(3):
        one.when_open(lambda number=number: heard.append(number))
    assert asyncio.run(links.held()) == {("n1", "n2"): 3}
    asyncio.run(links.unclog("a"))
    assert heard == []
    asyncio.run(links.unclog("b"))
    assert (heard, asyncio.run(links.held())) == ([0, 1, 2], {})


def test_only_links_that_are_cut_report_dropped_packets() -> None:
    links = PacketNetwork(RandomStreams(1).stream)
    asyncio.run(links.cut("a", [("n1", "n2")]))
    links.between("n1", "n2").drop()
    assert asyncio.run(links.dropped()) == {("n1", "n2"): 1}
    asyncio.run(links.restore_links("a"))
    assert asyncio.run(links.dropped()) == {}
