"""What a supervisor does just before its host loses power. The pipes are real, and PID 1 is a stand-in."""

import asyncio
import os
import signal
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from nodes.agent.linux.boot import Child
from nodes.agent.linux.processes import Supervisor


class LastWords:
    """A boot whose process prints until a signal comes. The event loop gets no turn to read that."""

    async def spawn(self, argv: object, env: object, stdio: tuple[int, int, int], **_: object) -> Child:
        self.outputs = [os.dup(fd) for fd in stdio[1:]]
        return Child(2, asyncio.get_running_loop().create_future())

    async def signal(self, to: int, number: int) -> None:
        self.signalled = to, number
        for fd, text in zip(self.outputs, (b"stored", b"warning"), strict=True):
            os.write(fd, text)
            os.close(fd)


def test_a_freeze_stops_all_processes_and_then_sends_their_last_output() -> None:
    async def freeze() -> None:
        boot, events = LastWords(), list[dict[str, Any]]()
        supervisor = Supervisor(SimpleNamespace(boot=boot, powered_boot=lambda: boot), events.append, Path())
        await supervisor.start(0, "server", ["server"], {})
        await supervisor.freeze()
        assert boot.signalled == (-1, signal.SIGSTOP)
        assert [event["data"] for event in events if event["data"]] == [b"stored", b"warning"]

    asyncio.run(freeze())


def test_a_freeze_of_a_machine_without_power_does_nothing() -> None:
    events: list[dict[str, Any]] = []
    asyncio.run(Supervisor(SimpleNamespace(boot=None), events.append, Path()).freeze())
    assert not events
