"""Chooses the addresses of remote hosts, and injects partitions and packet faults between them.

A host may have several addresses. Each is probed to find one that the other hosts and Acked's clients can reach.
Addresses that several hosts have in common, such as that of a container bridge, are ignored.

A link is one direction between two hosts. The receiving host drops, delays and counts the link's packets. Packets
to the clients are handled by the sender instead, because Acked changes nothing on the clients' host.
Acked controls each remote host through a helper process, called the agent.

`KeyedSwitch` tracks the partitions. It has the blocked links in `_links`, and its `_update` calls `_apply` under
the lock `_changing`. A host's counters are reset when it loses power or when its packet faults change, so
`HostNetwork` adds the counts that it has saved before.
"""

import asyncio
import ipaddress
import itertools
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import partial
from typing import NamedTuple

import msgspec

from harness.api.capabilities import PacketCounts, PacketFaults
from harness.api.machine import CLIENTS, Link
from harness.errors import NodeError
from harness.tasks import run_to_completion, together
from nodes.agent.host import HostFacts, HostService, locate
from nodes.agent.injectors.netem import ShapedLink, qdisc
from nodes.backends.links import KeyedSwitch, combine

_ALL_PAIRS_UP_TO = 12
"""Up to this cluster size, every host probes all others. In a larger cluster, each probes only the next host."""

Probes = Mapping[Link, Mapping[str, str]]
"""Probe results, as `probes[link][target address] = source address as seen by the target`. Failures are absent."""


class AddressHint(NamedTuple):
    """The addresses that a host's name resolves to, or the one that the user gave (`explicit`)."""

    addresses: tuple[str, ...]
    explicit: bool = False


class HostAddresses(NamedTuple):
    """The addresses of one host."""

    identity: str
    """The host's answer to a probe, which shows that the probe reached the right host."""
    own: frozenset[str]
    """The addresses that no other host has."""
    candidates: tuple[str, ...]


class AddressMap(NamedTuple):
    """The addresses of a cluster. Each field is keyed by machine name."""

    address: Mapping[str, str]
    """The address that was chosen for the machine."""
    machines: Mapping[str, frozenset[str]]
    """All addresses from which the machine may send."""
    clients: Mapping[str, str]
    """The clients' address, as the machine sees it."""

    @property
    def everyone(self) -> frozenset[str]:
        """All addresses of the cluster and its clients."""
        return frozenset(self.clients.values()).union(*self.machines.values())


def list_candidates(facts: Sequence[HostFacts], hints: Sequence[AddressHint]) -> Iterator[HostAddresses]:
    """Yield the addresses to try for each host."""
    owners = Counter(address for host in facts for address in set(host["addresses"]))
    for host, (named, explicit) in zip(facts, hints, strict=True):
        own = [address for address in host["addresses"] if owners[address] == 1]
        # Behind NAT, a host's name resolves to an address that its servers cannot bind to. Rank that address last.
        ranked = dict.fromkeys([*(address for address in own if address in named), *own, *named])
        yield HostAddresses(host["identity"], frozenset(own), named if explicit else tuple(ranked))


async def choose_addresses(
    agents: Mapping[str, HostService], hosts: Mapping[str, HostAddresses], *, ip: int, port: int
) -> AddressMap:
    """Probe from all hosts and from the harness, and choose addresses that all of them can reach.

    If `ip` is 4, try IPv4 and then IPv6; otherwise try only IPv6. Raises NodeError if a host is unreachable or two
    hosts share an address.
    """
    names = list(hosts)
    few = len(names) <= _ALL_PAIRS_UP_TO
    links = list(itertools.permutations(names, 2) if few else itertools.pairwise([*names, names[0]]))
    links += [(CLIENTS, name) for name in names]
    locators = {CLIENTS: locate} | {name: agent.locate for name, agent in agents.items()}
    unreachable = []
    lacking = []
    versions = (4, 6) if ip == 4 else (6,)
    for version in versions:
        candidates = {
            name: [address for address in host.candidates if ipaddress.ip_address(address).version == version]
            for name, host in hosts.items()
        }
        if without := [name for name in names if not candidates[name]]:
            lacking.append(f"{without[0]} has no IPv{version} address of its own: set its `address`")
            continue
        # Start with each host's best candidate. It usually works, and probing unreachable addresses is slow.
        first = {name: addresses[:1] for name, addresses in candidates.items()}
        attempts = (first, candidates) if first != candidates else (first,)
        for tried in attempts:
            results = await together(
                locators[source](hosts[to].identity, tried[to], port) for source, to in links
            )
            probes = dict(zip(links, results, strict=True))
            best = {name: min(ips, key=partial(_failures, probes, name)) for name, ips in tried.items()}
            failed = [link for link in links if best[link[1]] not in probes[link]]
            if not failed:
                return address_map(hosts, best, probes)
        unreachable.append(_explain(failed, best, port))
    raise NodeError((unreachable + lacking)[0])


def address_map(hosts: Mapping[str, HostAddresses], chosen: Mapping[str, str], probes: Probes) -> AddressMap:
    """Build an `AddressMap`. Raises NodeError if two hosts share an address."""
    seen = {link: results[chosen[link[1]]] for link, results in probes.items()}
    clients = {name: seen[CLIENTS, name] for name in hosts}
    machines = {}
    for name, host in hosts.items():
        sources = (address for (source, _), address in seen.items() if source == name)
        machines[name] = host.own.difference(clients.values()) | {chosen[name], *sources}
    fix = "each needs an address of its own"
    for one, other in itertools.combinations(machines, 2):
        if shared := machines[one] & machines[other]:
            raise NodeError(f"{one} and {other} are both at {min(shared)}: {fix}")
    for (viewer, address), name in itertools.product(clients.items(), machines):
        if address in machines[name]:
            raise NodeError(f"{name} and the clients are both at {address}, as {viewer} sees it: {fix}")
    return AddressMap(chosen, machines, clients)


def _failures(probes: Probes, name: str, address: str) -> int:
    """Return from how many sources the probe of the host `name` at `address` has failed."""
    return sum(target == name and address not in results for (_, target), results in probes.items())


def _explain(failed: Sequence[Link], addresses: Mapping[str, str], port: int) -> str:
    for source, target in failed:
        if source == CLIENTS:
            return (
                f"{target} cannot be reached from this computer at {addresses[target]}, port {port}; "
                "open the host's firewall, or set another `address` for the host"
            )
    pairs = ", ".join(f"{source} - {target} ({addresses[target]})" for source, target in failed[:8])
    return f"no answer on port {port} between {pairs}: open the hosts' firewalls, or name other addresses"


class HostNetwork(KeyedSwitch):
    """Injects partitions with each host's firewall, and packet faults with netem. Set `addresses` before use."""

    addresses: AddressMap

    def __init__(self, agents: Mapping[str, HostService]) -> None:
        super().__init__([*agents, CLIENTS])
        self._agents = agents
        self._online = set(agents)
        self._cut_at = {name: set[Link]() for name in agents}
        """The links that each host's firewall currently blocks."""
        self._dropped: dict[Link, int] = {}
        """The latest result of `dropped` for each blocked link."""
        self._dropped_before_outage: dict[Link, int] = {}
        """The value of `_dropped` when the link's owner (see `_owner`) last lost power."""
        self._shaping = asyncio.Lock()
        self._faults: dict[str, dict[Link, PacketFaults]] = {}
        """The packet faults of each injection, by its key."""
        self._shaped_at = {name: dict[Link, PacketFaults]() for name in agents}
        """The combined packet faults that each host currently applies."""

        self._earlier_counts = defaultdict[Link, Counter[str]](Counter)
        """The netem counters of each link, summed up to the last change of its owner's packet faults."""

    async def host_down(self, name: str) -> None:
        """Record that a host has lost power, which erases its firewall rules. Its last packet counts are kept."""
        async with self._changing, self._shaping:
            self._online.discard(name)
            self._dropped_before_outage |= {link: self._dropped.get(link, 0) for link in self._cut_at[name]}
            self._cut_at[name] = set()
            self._shaped_at[name] = {}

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
        """Return the counts of each link with packet faults. Reordered packets are reported as delayed."""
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
        """Make each host that has power apply the current packet faults of the links that it owns."""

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
        """Return the addresses that `_owner(link)` sees for the other end of the link."""
        if CLIENTS in link:
            return [self.addresses.clients[_owner(link)]]
        return sorted(self.addresses.machines[link[0]])


def _owner(link: Link) -> str:
    """Return the machine that drops, shapes and counts the packets of a link."""
    sender, receiver = link
    return sender if receiver == CLIENTS else receiver


def _packet_counts(counts: Counter[str], faults: PacketFaults) -> PacketCounts:
    """Convert netem's counters. Packets that have left or are in the queue, but never arrived, are duplicates."""
    return PacketCounts(
        delayed=counts["sent"] if faults.delay_ns or faults.jitter_ns or faults.reorder else 0,
        lost=counts["lost"],
        duplicated=max(0, counts["sent"] + counts["lost"] + counts["held"] - counts["arrived"]),
        throttled=counts["sent"] if faults.bytes_per_s else 0,
    )
