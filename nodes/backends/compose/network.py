"""Partitions between containers. The rules are on Docker's bridges, so they survive the restart of a container."""

import itertools
import json
from collections.abc import Collection, Iterable, Iterator, Mapping

from harness.api.machine import Link
from nodes.agent.linux.programs import feed, nft
from nodes.backends.links import KeyedSwitch
from nodes.backends.local.network import PROBE_PORT

_TABLE = f"""\
table bridge acked {{
  set links {{ typeof ip saddr . ip daddr; counter; }}
  set probed {{ typeof ip saddr . ip daddr; }}
  set unplugged {{ typeof ip saddr; }}
  chain filter {{
    tcp dport {PROBE_PORT} ip saddr . ip daddr @probed drop
    tcp sport {PROBE_PORT} ip saddr . ip daddr @probed drop
    ip saddr . ip daddr @links drop
    ip saddr @unplugged drop
    ip daddr @unplugged drop
  }}
  chain received {{ type filter hook prerouting priority -400; jump filter; }}
  chain sent {{ type filter hook output priority 0; jump filter; }}
}}"""


class AddressSwitch(KeyedSwitch):
    """Drops IPv4 packets by their addresses. Acked's own reachability probes are dropped but not counted."""

    _addresses: Mapping[str, Collection[str]]
    _applied = frozenset[Link]()

    async def dropped(self) -> Mapping[Link, int]:
        listing = json.loads(await feed("", "nft", "-j", "list", "set", "bridge", "acked", "links"))
        (elements,) = (entry["set"].get("elem", []) for entry in listing["nftables"] if "set" in entry)
        counts = {
            tuple(item["elem"]["val"]["concat"]): item["elem"]["counter"]["packets"] for item in elements
        }
        return {link: sum(counts.get(pair, 0) for pair in self._pairs(link)) for link in self._applied}

    async def plug(self, name: str, *, connected: bool) -> None:
        """Connect or disconnect a machine. Idempotent."""
        element = f"element bridge acked unplugged {{ {', '.join(self._addresses[name])} }}"
        await nft(f"add {element}", *[f"delete {element}"] * connected)

    async def _create_table(self, addresses: Mapping[str, Collection[str]]) -> None:
        self._addresses = addresses
        await nft(_TABLE)

    async def _apply(self, links: frozenset[Link]) -> None:
        await nft(
            *self._commands("add", links - self._applied), *self._commands("delete", self._applied - links)
        )
        self._applied = links

    def _commands(self, verb: str, links: Iterable[Link]) -> Iterator[str]:
        for link, name in itertools.product(links, ("links", "probed")):
            yield f"{verb} element bridge acked {name} {{ {', '.join(map(' . '.join, self._pairs(link)))} }}"

    def _pairs(self, link: Link) -> Iterable[tuple[str, str]]:
        return itertools.product(self._addresses[link[0]], self._addresses[link[1]])
