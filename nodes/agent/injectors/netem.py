"""Delays, drops, duplicates and throttles packets with the kernel's netem.

A link is the traffic in one direction between this host and one peer. Filters on the host's interfaces redirect
each link's packets through a virtual device (ifb) with a netem queue. Packets are shaped on the receiving host, so
TCP reacts as it would to a real network. Only packets to the clients are shaped on the sending host.

Each link has its own device, because newer kernels do not let a netem queue that duplicates packets share a device
with another netem queue.
"""

import ipaddress
import itertools
import json
import socket
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from nodes.agent.linux.programs import call

_PREFIX = "acked-way"
_FIRST_FILTER = 1000
"""The priority of the first redirecting filter. Lower numbers are for filters that exempt SSH connections."""
_LIMIT = 10_000
"""How many packets a queue holds. netem drops the rest."""
_COUNTERS = (("sent", "packets"), ("lost", "drops"), ("held", "qlen"))
_HOOKS = ("ingress", "clsact")
_COOKIE = "cookie acced0"
"""A tag that identifies Acked's filters, even after the devices to which they redirect are gone."""


ShapedLink = tuple[Sequence[str], bool, str]
"""The addresses of a peer, whether the packets are incoming, and the qdisc, such as `netem delay 1000us`."""


def qdisc(faults: Mapping[str, Any]) -> str:
    """Return the netem qdisc for the fields of a `PacketFaults`.

    netem reorders by sending some packets without delay, so reordering always needs a delay.
    """
    delay_us = max(faults["delay_ns"] // 1000, 10_000 if faults["reorder"] else 0)
    jitter_us = faults["jitter_ns"] // 1000
    parts = [f"netem limit {_LIMIT}"]
    if delay_us or jitter_us:
        # netem's jitter is symmetric around the delay, whereas Acked's jitter only adds to it.
        jitter = f" {jitter_us // 2}us" if jitter_us else ""
        parts.append(f"delay {delay_us + jitter_us // 2}us{jitter}")
    for name in ("loss", "duplicate", "reorder"):
        if faults[name]:
            parts.append(f"{name} {faults[name] * 100:.4f}%")
    if faults["bytes_per_s"]:
        parts.append(f"rate {faults['bytes_per_s'] * 8}bit")
    return " ".join(parts)


def tc_batch(
    interfaces: Iterable[str], links: Sequence[ShapedLink], spared_paths: Collection[tuple[str, int]] = ()
) -> str:
    """Return the `tc` commands that shape `links`. `spared_paths` lists exempt (peer, local port) pairs."""
    if not links:
        return ""
    commands = [f"qdisc add dev {_device(number)} root {queue}" for number, (_, _, queue) in enumerate(links)]
    for nic in interfaces:
        commands += [f"qdisc add dev {nic} clsact", *_spare(nic, spared_paths), *_redirect(nic, links)]
    return "".join(f"{command}\n" for command in commands)


def _spare(nic: str, spared_paths: Iterable[tuple[str, int]]) -> Iterator[str]:
    sides = (("ingress", "src", "dport"), ("egress", "dst", "sport"))
    spared = itertools.product(sorted(spared_paths), sides)
    for prio, ((address, port), (hook, peer_address, local_port)) in enumerate(spared, start=1):
        version, protocol, bits = _family(address)
        # A matching filter without an action ends the search, and the packet passes unchanged.
        yield (
            f"filter add dev {nic} {hook} protocol {version} prio {prio} u32 "
            f"match {protocol} {peer_address} {address}/{bits} match {protocol} protocol 6 0xff "
            f"match {protocol} {local_port} {port} 0xffff flowid 1:1"
        )


def _redirect(nic: str, links: Iterable[ShapedLink]) -> Iterator[str]:
    for prio, number, inward, peer in _filters(links):
        hook, side = ("ingress", "src") if inward else ("egress", "dst")
        version, protocol, bits = _family(peer)
        yield (
            f"filter add dev {nic} {hook} protocol {version} prio {prio} u32 "
            f"match {protocol} {side} {peer}/{bits} action mirred egress redirect dev {_device(number)} {_COOKIE}"
        )


def interfaces_to(everyone: Iterable[str], address: str) -> list[str]:
    """Return the interfaces that may carry packets between `address` and the cluster.

    If two interfaces are on the same network, packets for the address of either may arrive on both.
    """
    sources = {address, *map(_source, everyone)}
    return [
        str(nic["ifname"])
        for nic in json.loads(call("ip", "-json", "address", "show"))
        if nic["ifname"] != "lo" and sources.intersection(info.get("local") for info in nic["addr_info"])
    ]


def _source(peer: str) -> str:
    """Return this host's source address for a peer; empty if there is no route, or if the peer is this host."""
    with socket.socket(socket.AF_INET6 if ":" in peer else socket.AF_INET, socket.SOCK_DGRAM) as sock:
        if sock.connect_ex((peer, 9)) != 0:  # a UDP connect sends nothing
            return ""
        source = str(sock.getsockname()[0])
        return "" if source == peer else source


def why_not(interfaces: Iterable[str]) -> str | None:
    """Return why packets on these interfaces cannot be shaped, or None. This tests netem on a temporary device."""
    try:
        for nic in interfaces:
            for queue in json.loads(call("tc", "-json", "qdisc", "show", "dev", nic)):
                if queue["kind"] in _HOOKS:
                    return f"{nic} already has other filters (tc qdisc show dev {nic}): remove them"
        call("ip", "link", "add", _device(0), "type", "ifb")
        try:
            call("tc", "qdisc", "add", "dev", _device(0), "root", "netem", "delay", "1us")
        finally:
            call("ip", "link", "del", _device(0))
    except FileNotFoundError as error:
        return f"{error.filename} is not installed: apt-get install iproute2 (or your system's package)"
    except RuntimeError as error:
        return f"its kernel has no netem (modules sch_netem and ifb): {str(error).splitlines()[-1]}"
    return None


def clear() -> None:
    """Remove all of Acked's filters and devices, including those of earlier agents. Idempotent."""
    for device in _redirected():
        call("tc", "qdisc", "del", "dev", device, "clsact")
    for name in _devices():
        call("ip", "link", "del", name)


def leftovers() -> list[str]:
    """Return the interfaces that have Acked's filters, and Acked's own devices."""
    return [*_redirected(), *_devices()]


def change(
    interfaces: Iterable[str], links: Sequence[ShapedLink], spared_paths: Collection[tuple[str, int]]
) -> None:
    """Replace all packet faults with those of `links`. Packets that are waiting in the old queues are lost."""
    clear()
    for number in range(len(links)):
        call("ip", "link", "add", _device(number), "type", "ifb")
        if Path("/proc/net/if_inet6").exists():
            # With an IPv6 address, the device would send packets of its own and distort the counts.
            call("ip", "link", "set", _device(number), "addrgenmode", "none")
        call("ip", "link", "set", _device(number), "up")
    if links:
        call("tc", "-batch", "-", text=tc_batch(interfaces, links, spared_paths))


def counts(interfaces: Collection[str], links: Sequence[ShapedLink]) -> list[dict[str, int]]:
    """Return for each link how many packets `arrived`, were `sent`, were `lost`, and are still `held`."""
    queues = {
        queue["dev"]: queue for queue in json.loads(call("tc", "-json", "-statistics", "qdisc", "show"))
    }
    arrived = {inward: _arrived(interfaces, inward) for inward in {inward for _, inward, _ in links}}
    result = [
        {name: queues.get(_device(number), {}).get(field, 0) for name, field in _COUNTERS} | {"arrived": 0}
        for number in range(len(links))
    ]
    for prio, number, inward, _ in _filters(links):
        result[number]["arrived"] += arrived[inward][prio]
    return result


def _filters(links: Iterable[ShapedLink]) -> Iterator[tuple[int, int, bool, str]]:
    """Yield each filter's priority, the index of its link, its direction and its peer."""
    priorities = itertools.count(_FIRST_FILTER)
    for number, (peers, inward, _) in enumerate(links):
        for peer in peers:
            yield next(priorities), number, inward, peer


def _device(number: int) -> str:
    return f"{_PREFIX}{number}"


def _family(address: str) -> tuple[str, str, int]:
    """Return the IP version as tc's `protocol` and `match` clauses spell it, and the address length in bits."""
    parsed = ipaddress.ip_address(address)
    return ("ip", "ip", 32) if parsed.version == 4 else ("ipv6", "ip6", 128)


def _devices() -> list[str]:
    return [name for _, name in socket.if_nameindex() if name.startswith(_PREFIX)]


def _redirected() -> list[str]:
    hooked = {
        queue["dev"] for queue in json.loads(call("tc", "-json", "qdisc", "show")) if queue["kind"] in _HOOKS
    }
    return [
        device
        for device in sorted(hooked)
        if any(_COOKIE in call("tc", "filter", "show", "dev", device, hook) for hook in ("ingress", "egress"))
    ]


def _arrived(interfaces: Iterable[str], inward: bool) -> Counter[int]:
    """Return how many packets each filter has redirected, by priority."""
    hook = "ingress" if inward else "egress"
    packets = Counter[int]()
    for nic in interfaces:
        filters = json.loads(call("tc", "-json", "-statistics", "filter", "show", "dev", nic, hook) or "[]")
        for rule in filters:
            for action in rule.get("options", {}).get("actions", []):
                packets[rule["pref"]] += action["stats"]["packets"]
    return packets
