"""Helpers for tests that run the store's server on loopback."""

import asyncio
import socket
import time
from collections.abc import Awaitable, Callable


def free_ports(count: int) -> list[int]:
    held = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports: list[int] = [one.getsockname()[1] for one in held]
    for one in held:
        one.close()
    return ports


async def eventually(check: Callable[[], Awaitable[bool]], what: str, *, within_s: float = 20.0) -> None:
    deadline = time.monotonic() + within_s
    while not await check():
        assert time.monotonic() < deadline, f"never happened: {what}"
        await asyncio.sleep(0.05)
