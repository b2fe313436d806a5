"""The client of NATS ends a call that the driver does not end at its first cancellation."""

import asyncio
import contextlib
from unittest.mock import AsyncMock, Mock

import pytest

from nodes.systems.nats import NatsClient


@pytest.mark.parametrize("method", ["connect", "request"])
def test_a_request_ends_although_the_driver_ignores_a_cancellation(
    method: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def append() -> None:
        queueing = asyncio.Event()

        async def ignore(*_: object, **__: object) -> None:
            queueing.set()
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.Future()
            await asyncio.Future()

        client = NatsClient(Mock(address="10.0.0.1"), port=1)
        connection = Mock(**{"connect": AsyncMock(), method: ignore})
        monkeypatch.setattr("nodes.systems.nats.Connection", lambda: connection)
        call = asyncio.create_task(client.append("k", 1))
        await queueing.wait()
        call.cancel()
        await asyncio.wait([call], timeout=30)
        call.result()

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(append())
