"""Tests a network link with a TCP connect, independently of the code that creates partitions."""

import asyncio
import errno
import select
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from nodes.agent.linux import kernel


async def connects(address: str, port: int, *, timeout_s: float, netns: int | None = None) -> bool:
    """Return whether `address` is reachable, which means that it either accepts or refuses a connection.

    If `netns` is given, connect from the network namespace with that file descriptor.
    """
    return await _connect(address, port, timeout_s, netns) in (0, errno.ECONNREFUSED)


async def accepts(address: str, port: int, *, timeout_s: float) -> bool:
    """Return whether `address` accepts a connection. No data is sent."""
    return await _connect(address, port, timeout_s, None) == 0


async def _connect(address: str, port: int, timeout_s: float, netns: int | None) -> int:
    with _socket_in(netns, socket.AF_INET6 if ":" in address else socket.AF_INET) as probe:
        probe.setblocking(False)
        code = probe.connect_ex((address, port))
        if code == errno.EINPROGRESS and await _becomes_writable(probe, timeout_s):
            code = probe.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        return code


async def _becomes_writable(probe: socket.socket, timeout_s: float) -> bool:
    loop = asyncio.get_running_loop()
    writable = asyncio.Event()
    loop.add_writer(probe, writable.set)
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await writable.wait()
    finally:
        loop.remove_writer(probe)
    poll = select.poll()  # a busy event loop may time out although the peer has answered
    poll.register(probe, select.POLLOUT)
    return bool(poll.poll(0))


def _socket_in(netns: int | None, family: socket.AddressFamily) -> socket.socket:
    if netns is None:
        return socket.socket(family)
    # A socket belongs to the namespace in which it was created. Create it in a temporary thread, so that an error
    # cannot leave the calling thread in the wrong namespace. This blocks the event loop for about 0.1 ms.

    def create() -> socket.socket:
        kernel.setns(netns, kernel.CLONE_NEWNET)
        return socket.socket(family)

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(create).result()
