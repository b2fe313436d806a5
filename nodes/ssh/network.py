"""Partitions and packet faults between remote hosts.

The receiver of a link drops or shapes its packets, and counts them. For a link to the clients the sender does
that, because Acked changes nothing on the host where it runs.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping

import msgspec

from harness.api.machine import CLIENTS, Link
from harness.api.network import PacketCounts, PacketFaults
from harness.tasks import run_to_completion, together
from nodes.agent.host import HostService
from nodes.injectors.netem import ShapedLink, qdisc
from nodes.ssh.addresses import AddressMap
from nodes.switch import KeyedSwitch, combine


class HostNetwork(KeyedSwitch):
    """A `Switch` and `TrafficShaper` that uses each host's firewall and netem. Set `addresses` before use.

    Each host changes atomically, and all hosts change at about the same time.
    """

    addresses: AddressMap

    def __init__(self, agents: Mapping[str, HostService]) -> None:
        super().__init__([*agents, CLIENTS])
        self._agents = agents
        self._online = set(agents)
        self._cut_at = {name: set[Link]() for name in agents}
        self._dropped: dict[Link, int] = {}
        self._dropped_before_outage: dict[Link, int] = {}
        self._shaping = asyncio.Lock()
        self._faults: dict[str, dict[Link, PacketFaults]] = {}
        self._shaped_at = {name: dict[Link, PacketFaults]() for name in agents}
        self._earlier_counts = defaultdict[Link, Counter[str]](Counter)

    async def host_down(self, name: str) -> None:
        """Stop calling a host that has lost power, and with it its rules. Its last known counts stay."""
        async with self._changing, self._shaping:
            self._online.discard(name)
            self._dropped_before_outage |= {link: self._dropped.get(link, 0) for link in self._cut_at[name]}
            self._cut_at[name], self._shaped_at[name] = set(), {}

    async def host_up(self, name: str) -> None:
        """Apply the current faults on a host that has booted again."""
        self._online.add(name)
        await run_to_completion(self._update())
        await run_to_completion(self._reshape())

    async def dropped(self) -> Mapping[Link, int]:
        counts = {link: self._dropped_before_outage.get(link, 0) for link in sorted(self._links)}

        async def count_at(name: str) -> None:
            dropped = await self._agents[name].firewall.dropped()
            for link in (link for link in counts if _owner(link) == name):
                by_peer = dropped["to" if link[1] == CLIENTS else "from"]
                counts[link] += sum(by_peer.get(peer, 0) for peer in self._peers(link))

        await together(map(count_at, sorted(self._online.intersection(map(_owner, counts)))))
        self._dropped |= counts
        return counts

    async def shape(self, key: str, links: Collection[Link], faults: PacketFaults) -> None:
        self._faults[key] = dict.fromkeys(links, faults)
        await run_to_completion(self._reshape())

    async def unshape(self, key: str) -> None:
        if self._faults.pop(key, None) is not None:
            await run_to_completion(self._reshape())

    async def shaped(self) -> Mapping[Link, PacketCounts]:
        """Return the counts of each shaped link. netem does not count reordered packets; they count as delayed."""
        async with self._shaping:
            return {
                link: _packet_counts(total, self._shaped_at[_owner(link)][link])
                for totals in await together(map(self._totals, self._agents))
                for link, total in totals.items()
            }

    async def _apply(self, links: frozenset[Link]) -> None:
        async def apply_at(name: str) -> None:
            own = {link for link in links if _owner(link) == name}
            if own != self._cut_at[name]:
                incoming = [peer for link in own if link[1] != CLIENTS for peer in self._peers(link)]
                outgoing = [peer for link in own if link[1] == CLIENTS for peer in self._peers(link)]
                await self._agents[name].firewall.cut(incoming, outgoing)
                self._cut_at[name] = own

        for counts in (self._dropped, self._dropped_before_outage):
            for link in counts.keys() - links:
                del counts[link]
        await together(map(apply_at, sorted(self._online)))

    async def _reshape(self) -> None:
        async def reshape_at(name: str) -> None:
            by_key = self._faults.values()
            own = sorted({link for faults in by_key for link in faults if _owner(link) == name})
            wanted = {link: combine([faults[link] for faults in by_key if link in faults]) for link in own}
            if wanted != self._shaped_at[name]:
                totals = await self._totals(name)
                await self._agents[name].injectors.shape(self._describe(wanted))  # resets the host's counters
                self._earlier_counts.update(totals)
                self._shaped_at[name] = wanted

        async with self._shaping:
            await together(map(reshape_at, sorted(self._online)))

    async def _totals(self, name: str) -> dict[Link, Counter[str]]:
        links = self._shaped_at[name]
        counts = await self._agents[name].injectors.packet_counts(self._describe(links)) if links else []
        return {
            link: self._earlier_counts[link] + Counter(new) for link, new in zip(links, counts, strict=True)
        }

    def _describe(self, links: Mapping[Link, PacketFaults]) -> list[ShapedLink]:
        return [
            (self._peers(link), link[1] != CLIENTS, qdisc(msgspec.structs.asdict(faults)))
            for link, faults in links.items()
        ]

    def _peers(self, link: Link) -> list[str]:
        """Return the addresses by which the owner of a link knows its other end."""
        if CLIENTS in link:
            return [self.addresses.clients[_owner(link)]]
        return sorted(self.addresses.machines[link[0]])


def _owner(link: Link) -> str:
    """Return the machine that drops, shapes and counts the packets of a link."""
    sender, receiver = link
    return sender if receiver == CLIENTS else receiver


def _packet_counts(counts: Counter[str], faults: PacketFaults) -> PacketCounts:
    return PacketCounts(
        delayed=counts["sent"] if faults.delay_ns or faults.jitter_ns or faults.reorder else 0,
        lost=counts["lost"],
        duplicated=max(0, counts["sent"] + counts["lost"] + counts["held"] - counts["arrived"]),
        throttled=counts["sent"] if faults.bytes_per_s else 0,
    )
