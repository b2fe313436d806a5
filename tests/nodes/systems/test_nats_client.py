"""The client of NATS ends a call that the driver does not end at its first cancellation."""

import asyncio
import contextlib
from unittest.mock import Mock

import pytest

from nodes.systems.nats import NatsClient


def test_a_request_ends_although_the_driver_ignores_a_cancellation() -> None:
    async def append() -> None:
        queueing = asyncio.Event()

        async def request(*_: object) -> None:
            queueing.set()
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.Future()
            await asyncio.Future()

        client = NatsClient(Mock(), port=1)
        client._connection = Mock(request=request)
        call = asyncio.create_task(client.append("k", 1))
        await queueing.wait()
        call.cancel()
        await asyncio.wait([call], timeout=30)
        call.result()

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(append())
