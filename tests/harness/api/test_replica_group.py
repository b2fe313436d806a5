"""A mistake in a `ReplicatedServer` is rejected at startup. In a failover, it would look like a database bug."""

import asyncio
from pathlib import Path
from typing import Any
from unittest.mock import DEFAULT, AsyncMock

import pytest

from harness import api

OUTLINE = (Path(__file__).parents[3] / "docs/examples/replica_group.py").read_text()


def group_of(text: str) -> api.ReplicaGroup:
    names: dict[str, Any] = {"api": api}
    exec(text, names)  # noqa: S102
    machine = AsyncMock()
    machine.name = "n1"
    return api.ReplicaGroup([names["MyServer"](machine)], api.contract_for(api.Mode.ASYNC, ("n1",)))


@pytest.mark.parametrize("bases", ["", "api.ReplicatedServer"])
@pytest.mark.parametrize(
    "slip", ["async def detatch(self)", "def detach(self)", "async def detach(self, old)"]
)
def test_a_method_that_the_group_cannot_call_is_refused(slip: str, bases: str) -> None:
    sound = OUTLINE.replace("MyServer:", f"MyServer({bases}):")
    group_of(sound)
    with pytest.raises(api.UsageError, match=r"MyServer .*`async def detach\(self\)`"):
        group_of(sound.replace("async def detach(self)", slip))


def test_a_start_that_returns_no_process_is_refused() -> None:
    with pytest.raises(api.UsageError, match="`start` of MyServer must return the process"):
        asyncio.run(group_of(OUTLINE).start("n1"))


def test_a_node_that_is_paused_during_its_clone_starts_only_afterwards(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("harness.api.replica_group.require_methods", lambda *_: None)
    servers = {name: AsyncMock(api.ReplicatedServer) for name in ("n1", "n2")}
    for name, server in servers.items():
        server.machine = AsyncMock(pause=AsyncMock(), resume=AsyncMock(), stopped=AsyncMock())
        server.machine.name = name
        server.machine.start.return_value = AsyncMock(returncode=None, wait=asyncio.Event().wait)
        server.position.return_value = 0
        server.has_data.return_value = False
        server.start.return_value.returncode = None
    replica, paused = servers["n2"], list[bool]()
    replica.clone.side_effect = lambda primary: paused.append(True)
    replica.machine.stopped.side_effect = lambda: bool(paused) and paused.pop()
    replica.start.side_effect = lambda primary: pytest.fail("started during the pause") if paused else DEFAULT

    async def scenario() -> None:
        group = api.ReplicaGroup(servers.values(), api.contract_for(api.Mode.ASYNC, tuple(servers)))
        await group.start("n2")
        await group.form()
        await group.disconnect()

    asyncio.run(scenario())
    assert (replica.clone.call_count, replica.start.call_count, paused) == (1, 1, [])


def test_the_group_says_why_it_has_not_started_a_server(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("harness.api.replica_group.require_methods", lambda *_: None)
    servers = {name: AsyncMock(api.ReplicatedServer) for name in ("n1", "n2")}
    for name, server in servers.items():
        server.machine = AsyncMock()
        server.machine.name = name
        server.machine.start.return_value = AsyncMock(returncode=None, wait=asyncio.Event().wait)
        server.position.side_effect = api.NodeError("no answer")
        server.has_data.return_value = False
        server.start.return_value.returncode = None

    async def scenario() -> list[str]:
        group = api.ReplicaGroup(servers.values(), api.contract_for(api.Mode.ASYNC, tuple(servers)))
        for name in servers:
            await group.start(name)
        reasons = [group.why_not_started(name) for name in servers]
        await group.disconnect()
        return reasons

    assert asyncio.run(scenario()) == ["", "n2 is waiting for a copy of the data of n1"]


def test_a_replaced_primary_is_examined_before_it_is_cloned(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("harness.api.replica_group.require_methods", lambda *_: None)
    servers = {name: AsyncMock(api.ReplicatedServer) for name in ("n1", "n2")}
    events: asyncio.Queue[str] = asyncio.Queue()
    for name, server in servers.items():
        server.machine = AsyncMock(stopped=AsyncMock(return_value=False))
        server.machine.name = name
        server.machine.start.return_value = AsyncMock(returncode=None, wait=asyncio.Event().wait)
        server.position.return_value = 0
        server.start.return_value.returncode = None
        server.clone.side_effect = lambda primary: events.put_nowait("clone")

    async def scenario() -> list[str]:
        contract = api.contract_for(api.Mode.ASYNC, tuple(servers), failover=api.Failover.MANUAL)
        group = api.ReplicaGroup(servers.values(), contract)
        group.before_clone = events.put
        for name in servers:
            await group.start(name)
        await group.form()
        await group.promote("n2")
        order = [await asyncio.wait_for(events.get(), 60) for _ in range(2)]
        await group.disconnect()
        return order

    assert asyncio.run(scenario()) == ["n1", "clone"]
