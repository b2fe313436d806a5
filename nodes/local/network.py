"""The network of a local cluster: addresses, the bridge, and the cables to the machines.

The bridge is in the harness's network namespace, together with the clients. A machine's bridge port is outside
the machine, so a cut needs no help from the machine and survives its reboot. Links are cut by MAC address, and a
machine keeps its MAC address across reboots.

Neighbour entries are static. With ARP, a partition would soon drop only broadcasts, which are not evidence for
any one link. After the heal, the kernel would also wait before it resolved the address again.
"""

import asyncio
import json
import socket
import time
from collections.abc import Awaitable, Callable, Collection, Iterable
from functools import partial
from pathlib import Path

from msgspec import Struct

from harness.api.machine import CLIENTS
from harness.errors import NodeError
from nodes.linux import kernel
from nodes.linux.boot import Boot
from nodes.linux.command import run_setup
from nodes.linux.programs import feed

BRIDGE = "br0"
INTERFACE = "eth0"
"""The name of the interface inside each machine."""

_PLUG_S = 20.0
_SHOW = ("ip", "-json", "-details", "link", "show", "dev")
_CLIENTS_INDEX = 254
MAX_MACHINES = _CLIENTS_INDEX - 1


class BridgePort(Struct, frozen=True, kw_only=True):
    """The addresses of a machine or of the clients. `interface` is the name on the bridge's side."""

    name: str
    interface: str
    mac: str
    ipv4: str
    ipv6: str

    def address(self, ip: int) -> str:
        """Return the address of version 4 or 6."""
        return self.ipv4 if ip == 4 else self.ipv6


class BridgeCable:
    """A veth pair between the bridge and one machine (`nodes.linux.hardware.Cable`).

    Each boot gets a new pair. `on_new_pair` runs before the machine can send through it.
    """

    def __init__(
        self, port: BridgePort, everyone: Collection[BridgePort], on_new_pair: Callable[[], Awaitable[None]]
    ) -> None:
        self._port = port
        self._everyone = everyone
        self._on_new_pair = on_new_pair

    async def plug(self, boot: Boot) -> None:
        """Create the pair, set the machine's addresses, and wait until packets get through.

        The kernel drops packets for a moment after the interfaces come up, and a lost SYN costs a whole second.
        """
        await feed(cable_batch(self._port, boot.pid), "ip", "-batch", "-")
        await self._on_new_pair()
        addresses = machine_batch(self._port, self._everyone, versions=ip_versions())
        await run_setup(boot, "ip", "-batch", "-", stdin=addresses, failure="has no network")
        await wait_until_open(boot.name, partial(self._is_open, boot))

    async def pull(self) -> None:
        """Take the bridge's end down."""
        if _exists(self._port.interface):
            kernel.set_link(self._port.interface, up=False)

    async def remove(self) -> None:
        """Delete the pair. Orphaned connections may keep the old namespace alive, and must reach nobody."""
        await delete_interface(self._port.interface)

    async def _is_open(self, boot: Boot) -> bool:
        (inner,) = json.loads(await run_setup(boot, *_SHOW, INTERFACE, failure="has no network"))
        return inner["operstate"] == "UP" and await forwards(self._port.interface)


async def forwards(interface: str) -> bool:
    """Return whether a port of the bridge passes frames."""
    (port,) = json.loads(await feed("", *_SHOW, interface))
    return bool(port["operstate"] == "UP" and port["linkinfo"]["info_slave_data"]["state"] == "forwarding")


async def wait_until_open(name: str, is_open: Callable[[], Awaitable[bool]]) -> None:
    """Wait until the new cable of `name` passes frames; raises NodeError."""
    deadline = time.monotonic() + _PLUG_S
    while not await is_open():
        if time.monotonic() > deadline:
            raise NodeError(f"{name} has no network: its interface gets no carrier")
        await asyncio.sleep(0.002)


def ports(names: Iterable[str]) -> dict[str, BridgePort]:
    """Return the ports of the machines, in order, and of the clients."""
    indexed = {name: index for index, name in enumerate(names, start=1)}
    return {name: _port(name, index) for name, index in {**indexed, CLIENTS: _CLIENTS_INDEX}.items()}


def bridge_batch(everyone: Collection[BridgePort], *, versions: Collection[int]) -> str:
    """Return the `ip` commands that create the bridge, with the clients' addresses."""
    clients = next(port for port in everyone if port.name == CLIENTS)
    create = f"link add {BRIDGE} address {clients.mac} type bridge mcast_snooping 0"
    return "\n".join([create, *_addresses(BRIDGE, clients, everyone, versions)])


def cable_batch(port: BridgePort, pid: int) -> str:
    """Return the `ip` commands that connect the bridge to the network namespace of process `pid`."""
    return "\n".join(
        [
            f"link add {port.interface} type veth peer name {INTERFACE} address {port.mac} netns {pid}",
            f"link set {port.interface} addrgenmode none",
            f"link set {port.interface} master {BRIDGE} up",
        ]
    )


def machine_batch(port: BridgePort, everyone: Collection[BridgePort], *, versions: Collection[int]) -> str:
    """Return the `ip` commands that set a machine's addresses, to be run on the machine."""
    return "\n".join(["link set lo up", *_addresses(INTERFACE, port, everyone, versions)])


def _addresses(
    interface: str, port: BridgePort, everyone: Collection[BridgePort], versions: Collection[int]
) -> list[str]:
    own = {4: f"{port.ipv4}/24", 6: f"{port.ipv6}/64 nodad"}
    return [
        f"link set {interface} addrgenmode none",
        *(f"address add {own[version]} dev {interface}" for version in versions),
        f"link set {interface} up",
        *(
            f"neighbour replace {other.address(version)} lladdr {other.mac} dev {interface} nud permanent"
            for other in everyone
            if other is not port
            for version in versions
        ),
    ]


def ip_versions() -> tuple[int, ...]:
    """Return the IP versions that this kernel supports."""
    return (4, 6) if Path("/proc/sys/net/ipv6").exists() else (4,)


async def delete_interface(name: str) -> None:
    """Delete a network interface, if it exists."""
    if _exists(name):
        await feed(f"link delete {name}", "ip", "-batch", "-")


def _exists(interface: str) -> bool:
    return any(name == interface for _, name in socket.if_nameindex())


def _port(name: str, index: int) -> BridgePort:
    return BridgePort(
        name=name,
        interface=BRIDGE if name == CLIENTS else f"port{index}",
        mac=f"02:ac:ed:00:00:{index:02x}",
        ipv4=f"10.77.0.{index}",
        ipv6=f"fd77::{index:x}",
    )
