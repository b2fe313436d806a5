"""Injects packet faults between local machines, by diverting the affected links through the program `relay`.

The machines are connected by a Linux bridge, and the relay is attached to an extra port of it. An nftables rule on
the sender's interface redirects each frame to the relay. The relay then passes the frame to the bridge, where
partitions apply as usual. Broadcasts, multicasts and the frames of links without a fault are not diverted.
"""

import asyncio
import pickle
import socket
import subprocess
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from typing import Any

from harness import interpreter
from harness.api.capabilities import PacketCounts, PacketFaults
from harness.api.machine import CLIENTS, Link
from harness.errors import HarnessError
from harness.tasks import run_to_completion
from nodes.agent.linux.programs import feed, last_line, nft
from nodes.backends.links import PacketNetwork
from nodes.backends.local import network
from nodes.backends.local.network import BRIDGE, BridgeCable, BridgePort, BridgeSwitch

_PORT = "relay-port"
_INTERFACE = "relay"
_NO_RULES = ("table netdev relay", "delete table netdev relay")  # create it first, in case it is missing

_CABLE = f"""\
link add {_PORT} gso_max_segs 1 type veth peer name {_INTERFACE}
link set {_PORT} addrgenmode none master {BRIDGE}
link set {_PORT} type bridge_slave learning off
link set {_INTERFACE} addrgenmode none
"""
"""Commands that create the relay's veth pair. `gso_max_segs 1` limits each frame to one TCP segment."""

_NO_FLOODS = f"""\
table bridge relay {{
  chain postrouting {{
    type filter hook postrouting priority 0;
    oifname "{_PORT}" drop
  }}
}}"""


class BridgeShaper(BridgeSwitch):
    """A switch that can also shape links (delay, drop or throttle packets) and clog them (queue all packets)."""

    def __init__(self, ports: Mapping[str, BridgePort], seed: int) -> None:
        super().__init__(ports)
        self._seed = seed
        self._relay: subprocess.Popen[bytes] | None = None
        self._calling = asyncio.Lock()
        self._diverted = frozenset[Link]()

    def cable(self, name: str) -> BridgeCable:
        """Return the veth pair of a machine. Faults on the machine's links stay active across reboots."""
        return BridgeCable(self.ports[name], self.ports.values(), self._renew_rules)

    async def shape(self, key: str, links: Collection[Link], faults: PacketFaults) -> None:
        await run_to_completion(self._impair(PacketNetwork.shape, key, list(links), faults))

    async def unshape(self, key: str) -> None:
        await run_to_completion(self._impair(PacketNetwork.unshape, key))

    async def shaped(self) -> Mapping[Link, PacketCounts]:
        return await run_to_completion(self._count(PacketNetwork.shaped))

    async def clog(self, key: str, links: Collection[Link]) -> None:
        await run_to_completion(self._impair(PacketNetwork.clog, key, list(links)))

    async def unclog(self, key: str) -> None:
        await run_to_completion(self._impair(PacketNetwork.unclog, key))

    async def held(self) -> Mapping[Link, int]:
        return await run_to_completion(self._count(PacketNetwork.held))

    async def _count(self, method: Callable[..., object]) -> Mapping[Link, Any]:
        async with self._calling:
            return await self._call(method) if self._relay else {}

    async def _impair(self, method: Callable[..., object], *arguments: object) -> None:
        """Call a method of the relay's `PacketNetwork`, and then divert exactly the links that have a fault."""
        async with self._calling:
            if self._relay is None:
                await self._start_relay()
            links = frozenset[Link]()  # if the relay has crashed, divert nothing
            try:
                await self._call(method, *arguments)
                shaped = await self._call(PacketNetwork.shaped)
                held = await self._call(PacketNetwork.held)
                links = frozenset((*shaped, *held))
            finally:
                await self._divert(links)

    async def _call(self, method: Callable[..., object], *arguments: object) -> Any:
        return await asyncio.to_thread(self._exchange, (method, arguments))

    def _exchange(self, message: object) -> Any:
        relay = self._relay
        assert relay and relay.stdin and relay.stdout and relay.stderr, "the relay was started with pipes"
        try:
            pickle.dump(message, relay.stdin)
            relay.stdin.flush()
            return pickle.load(relay.stdout)
        except (BrokenPipeError, EOFError) as error:
            why = last_line(relay.stderr.read()) or f"status {relay.wait()}"
            raise HarnessError(f"the packet relay has exited: {why}") from error

    async def _start_relay(self) -> None:
        await feed(_CABLE, "ip", "-batch", "-")
        await nft(_NO_FLOODS)
        await feed(f"link set {_PORT} up\nlink set {_INTERFACE} up", "ip", "-batch", "-")
        pipe = subprocess.PIPE
        argv = interpreter.command("-m", "nodes.backends.local.relay")
        self._relay = await asyncio.to_thread(subprocess.Popen, argv, stdin=pipe, stdout=pipe, stderr=pipe)
        await asyncio.to_thread(self._exchange, (_INTERFACE, self.ports, self._seed))
        await network.wait_until_open("the relay", lambda: network.forwards(_PORT))

    async def _stop_relay(self) -> None:
        relay = self._relay
        self._relay = None
        self._diverted = frozenset()
        if relay is not None:
            with suppress(BrokenPipeError), relay:
                relay.kill()
            await nft("delete table bridge relay", *_NO_RULES)
        await network.delete_interface(_PORT)

    async def _renew_rules(self) -> None:
        """Create the rules again, because a machine has booted and has a new interface."""
        async with self._calling:
            if self._diverted:
                await self._divert(self._diverted)

    async def _divert(self, links: frozenset[Link]) -> None:
        self._diverted = links
        interfaces = socket.if_nameindex()
        present = {name for _, name in interfaces}
        chains = (self._chain(port) for port in self.ports.values() if port.interface in present)
        try:
            await nft(*_NO_RULES, "table netdev relay {", *chains, "}")
        except HarnessError:
            if socket.if_nameindex() == interfaces:
                raise
            await self._divert(links)  # retry, because a power cut has just removed an interface

    def _chain(self, sender: BridgePort) -> str:
        receivers = sorted(
            self.ports[target].mac for source, target in self._diverted if source == sender.name
        )
        if not receivers:
            return ""
        # The clients send from the bridge itself. A machine's frames arrive on its port of the bridge.
        hook = "egress" if sender.name == CLIENTS else "ingress"
        return f"""\
chain {sender.interface} {{
  type filter hook {hook} device "{sender.interface}" priority 0;
  ether saddr {sender.mac} ether daddr {{ {", ".join(receivers)} }} fwd to "{_PORT}"
}}"""
