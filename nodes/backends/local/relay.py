"""A process that delays, drops and queues Ethernet frames, to inject packet faults between local machines.

The module `shaper` starts it. The relay reads frames from a packet socket, applies the faults as modeled by
`PacketNetwork`, and writes the frames back. A packet socket needs neither netem nor /dev/net/tun, so the relay
also works without root.

Standard input carries pickled objects. The first holds the arguments of `Relay`, and each later one is a request
to call a `PacketNetwork` method. The relay replies on standard output, and exits when its input closes.
"""

import asyncio
import errno
import heapq
import itertools
import os
import pickle
import random
import select
import socket
import sys
import time
from collections.abc import Mapping
from contextlib import suppress
from functools import partial

from harness.randomness import derive
from nodes.backends.links import PacketLink, PacketNetwork
from nodes.backends.local.network import PROBE_PORT, BridgePort

_ETH_P_ALL = 3
_SOL_PACKET = 263
_PACKET_VNET_HDR = 15
_SO_RCVBUFFORCE = 33
_HEADER = 10
"""The length of the virtio header before each frame. It tells the kernel which checksum remains to be computed."""
_BUFFER_BYTES = 16 << 20
_MOST_BEFORE_CALL = 256
"""The most waiting frames that are handled before a call, which a flood must not delay."""
_TCP = {b"\x08\x00": (23, 34), b"\x86\xdd": (20, 54)}
"""The offsets of the protocol field and of the TCP ports in a frame, by EtherType (IPv4 and IPv6)."""
_PROBE_PORT = PROBE_PORT.to_bytes(2)


class Relay:
    """Passes the frames that arrive on `interface` through a `PacketNetwork`."""

    def __init__(self, interface: str, ports: Mapping[str, BridgePort], seed: int) -> None:
        self._network = PacketNetwork(lambda name: random.Random(derive(seed, name)), base_ns=0, spread_ns=0)
        self._names = {bytes.fromhex(port.mac.replace(":", "")): port.name for port in ports.values()}
        self._waiting: list[tuple[int, int, PacketLink, bytes, bool]] = []
        self._order = itertools.count()
        self._socket = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
        self._socket.setsockopt(_SOL_PACKET, _PACKET_VNET_HDR, 1)
        for option in (socket.SO_RCVBUF, _SO_RCVBUFFORCE):
            with suppress(PermissionError):
                self._socket.setsockopt(socket.SOL_SOCKET, option, _BUFFER_BYTES)
        self._socket.bind((interface, _ETH_P_ALL))

    def serve(self) -> None:
        """Relay frames and answer calls. Raises EOFError when the input ends."""
        while True:
            # select has microsecond resolution. asyncio uses epoll, which rounds timeouts up to a millisecond.
            wait_s = max(0, self._waiting[0][0] - time.monotonic_ns()) / 1e9 if self._waiting else None
            ready, _, _ = select.select([self._socket, sys.stdin], [], [], wait_s)
            if self._socket in ready:
                self._receive()
            if sys.stdin in ready:
                self._answer()
            while self._waiting and self._waiting[0][0] <= time.monotonic_ns():
                self._deliver(*heapq.heappop(self._waiting)[2:])

    def _receive(self) -> None:
        data = self._socket.recv(1 << 17)
        frame = data[_HEADER:]
        link = self._network.between(self._names[frame[6:12]], self._names[frame[:6]])
        probe = _is_probe(frame)
        for at_ns in link.arrivals(time.monotonic_ns(), len(frame), probe=probe):
            heapq.heappush(self._waiting, (at_ns, next(self._order), link, data, probe))

    def _receive_waiting(self) -> None:
        """Handle the frames that were sent before a call, so that the counts in its answer include them."""
        for _ in range(_MOST_BEFORE_CALL):
            ready = select.select([self._socket], [], [], 0)[0]
            if not ready:
                return
            self._receive()

    def _deliver(self, link: PacketLink, data: bytes, probe: bool) -> None:
        if link.clogs:
            link.when_open(partial(self._send, data), probe=probe)
        else:
            self._send(data)

    def _send(self, data: bytes) -> None:
        try:
            self._socket.send(data)
        except OSError as error:
            if error.errno != errno.ENOBUFS:  # a full queue drops frames, as on any network
                raise

    def _answer(self) -> None:
        method, arguments = pickle.load(sys.stdin.buffer)
        self._receive_waiting()
        result = asyncio.run(method(self._network, *arguments))
        self._release_healed()
        _reply(result)

    def _release_healed(self) -> None:
        """Deliver the queued frames of healed links now, so that delays end when the fault does."""
        waiting = sorted(self._waiting)
        self._waiting = []
        for at_ns, order, link, data, probe in waiting:
            if link.shapes:
                self._waiting.append((at_ns, order, link, data, probe))
            else:
                link.free_ns = 0
                self._deliver(link, data, probe)


def _reply(result: object) -> None:
    pickle.dump(result, sys.stdout.buffer)
    sys.stdout.buffer.flush()


def _is_probe(frame: bytes) -> bool:
    if (places := _TCP.get(frame[12:14])) is None:
        return False
    protocol, ports = places
    both = frame[ports : ports + 2], frame[ports + 2 : ports + 4]
    return _PROBE_PORT in both and frame[protocol] == socket.IPPROTO_TCP


if __name__ == "__main__":
    relay = Relay(*pickle.load(sys.stdin.buffer))
    with suppress(PermissionError):  # real-time priority keeps busy servers from delaying the relay
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    _reply(None)
    with suppress(EOFError):
        relay.serve()
