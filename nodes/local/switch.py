"""Cuts links on the bridge, by direction, and counts the dropped frames.

Every frame passes one nftables table of the family `bridge`, so IPv4, IPv6 and ARP are cut alike. Unicast frames
are matched by both MAC addresses. The counter of each link is the evidence that the cut hit traffic. Separate
rules drop the harness's probes, which are not evidence. Broadcasts and multicasts are matched by sender and
outgoing port, and are not counted.
"""

import json
from collections.abc import Iterable, Iterator, Mapping

from harness.api.machine import CLIENTS, Link
from nodes.linux.programs import feed, nft
from nodes.local.network import BridgePort
from nodes.switch import KeyedSwitch

PROBE_PORT = 1
"""Nothing listens on this port, so the receiving kernel answers a probe with a reset."""

_TABLE = f"""\
table bridge acked {{
  set links {{ typeof ether saddr . ether daddr; counter; }}
  set probed {{ typeof ether saddr . ether daddr; }}
  set flooded_to_machines {{ typeof ether saddr . meta oifname; }}
  set flooded_to_clients {{ typeof ether saddr; }}
  chain to_one {{
    tcp dport {PROBE_PORT} ether saddr . ether daddr @probed drop
    tcp sport {PROBE_PORT} ether saddr . ether daddr @probed drop
    ether saddr . ether daddr @links drop
  }}
  chain forward {{
    type filter hook forward priority 0;
    jump to_one
    ether saddr . meta oifname @flooded_to_machines drop
  }}
  chain output {{
    type filter hook output priority 0;
    jump to_one
    ether saddr . meta oifname @flooded_to_machines drop
  }}
  chain input {{
    type filter hook input priority 0;
    jump to_one
    ether saddr @flooded_to_clients drop
  }}
}}
"""


class BridgeSwitch(KeyedSwitch):
    """A `harness.api.network.Switch` whose changes are atomic."""

    def __init__(self, ports: Mapping[str, BridgePort]) -> None:
        super().__init__(ports)
        self.ports = ports
        self._applied: frozenset[Link] = frozenset()

    async def dropped(self) -> Mapping[Link, int]:
        listing = json.loads(await feed("", "nft", "-j", "list", "set", "bridge", "acked", "links"))
        (elements,) = (entry["set"].get("elem", []) for entry in listing["nftables"] if "set" in entry)
        names = {port.mac: name for name, port in self.ports.items()}
        counts = {}
        for element in elements:
            source, target = element["elem"]["val"]["concat"]
            counts[names[source], names[target]] = element["elem"]["counter"]["packets"]
        return counts

    async def _create_table(self) -> None:
        await nft(_TABLE)

    async def _delete_table(self) -> None:
        self._cuts.clear()
        self._applied = frozenset()
        await nft("table bridge acked", "delete table bridge acked")  # deleting a missing table is an error

    async def _apply(self, links: frozenset[Link]) -> None:
        await nft(
            *self._commands("add", links - self._applied), *self._commands("delete", self._applied - links)
        )
        self._applied = links

    def _commands(self, verb: str, links: Iterable[Link]) -> Iterator[str]:
        for link in sorted(links):
            source, target = (self.ports[name] for name in link)
            for name in ("links", "probed"):
                yield f"{verb} element bridge acked {name} {{ {source.mac} . {target.mac} }}"
            if target.name == CLIENTS:
                yield f"{verb} element bridge acked flooded_to_clients {{ {source.mac} }}"
            else:
                element = f'{source.mac} . "{target.interface}"'
                yield f"{verb} element bridge acked flooded_to_machines {{ {element} }}"
