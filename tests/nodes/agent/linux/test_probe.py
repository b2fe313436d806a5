"""The state of the probe's socket decides whether a peer answers."""

import asyncio
import socket
import time
from collections.abc import Iterator

import pytest

from nodes.agent.linux.probe import connects


@pytest.fixture
def listener() -> Iterator[socket.socket]:
    with socket.create_server(("127.0.0.1", 0), backlog=1) as one:
        yield one


async def answers(address: tuple[str, int], *, timeout_s: float = 5.0) -> bool:
    return await connects(*address, timeout_s=timeout_s)


def test_an_accepted_or_refused_connection_counts_as_an_answer(listener: socket.socket) -> None:
    address = listener.getsockname()
    assert asyncio.run(answers(address))
    listener.close()
    assert asyncio.run(answers(address))


def test_a_silent_port_is_no_answer(listener: socket.socket) -> None:
    """Who has as many connections waiting as it takes says nothing to further ones."""
    address = listener.getsockname()

    async def scenario() -> None:
        filling = [socket.socket() for _ in range(4)]
        try:
            for one in filling:
                one.setblocking(False)
                one.connect_ex(address)
            begun = time.monotonic()
            assert not await answers(address, timeout_s=0.2)
            assert time.monotonic() - begun >= 0.2, "it was waited for"
        finally:
            for one in filling:
                one.close()

    asyncio.run(scenario())


def test_having_no_way_to_send_is_no_answer() -> None:
    assert not asyncio.run(connects("255.255.255.255", 1, timeout_s=5.0))


def test_an_answer_counts_though_the_event_loop_sees_it_only_at_the_timeout(
    listener: socket.socket,
) -> None:
    async def scenario() -> None:
        probing = asyncio.create_task(answers(listener.getsockname(), timeout_s=0.05))
        # As on a machine on which others have all of the processor:
        asyncio.get_running_loop().call_soon(time.sleep, 0.2)
        assert await probing

    asyncio.run(scenario())
