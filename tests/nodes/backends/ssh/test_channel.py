"""The channel to an agent, with the connection in the test's hands: cuts at bad moments, agents that are new."""

import asyncio
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from harness.api.machine import ClockSample
from harness.errors import NodeError
from nodes.agent.protocol import Frame, FrameDecoder, ReliableStream, encode
from nodes.backends.ssh import channel as channels
from nodes.backends.ssh.channel import AgentChannel, clock_sample


class Agent:
    """An agent in memory, which answers by `answer`."""

    def __init__(self) -> None:
        self.stream = ReliableStream()
        self.life = "first"
        self.refuses = False
        self.occupied = False
        self.overs = 0
        self.done: list[str] = []
        self.lines: list[Transport] = []

    def answer(self, message: dict[str, Any]) -> dict[str, Any]:
        self.done.append(message["call"])
        if message["call"] == "fail":
            return {"id": message["id"], "error": "DirectoryError", "text": "no room"}
        if message["call"] == "clock":
            return {"id": message["id"], "result": [5, "k"]}
        return {"id": message["id"], "result": message["call"]}


class Transport:
    """A connection to it."""

    def __init__(self, agent: Agent) -> None:
        self.agent = agent
        self.decoder = FrameDecoder()
        self.greeted = False
        self.closed = False
        self.deaf = False
        self.ended_first = False
        agent.lines.append(self)

    def start(self, on_frame: Callable[[int, Frame], None], on_end: Callable[[str], None]) -> None:
        self.on_frame, self.on_end = on_frame, on_end
        if self.agent.occupied:
            self.say(encode({"refused": "this machine is in use by another run"}))
            return
        self.say(encode({"instance": self.agent.life, "received": self.agent.stream.received}))

    def say(self, data: bytes) -> None:
        for frame in FrameDecoder().feed(data):
            self.on_frame(1, frame)

    def send(self, data: bytes) -> None:
        if self.closed or self.deaf:
            return
        for frame in self.decoder.feed(data):
            if "token" in frame:
                self.received = frame["received"]
                continue
            if frame.get("over"):
                self.agent.overs += 1
                self.on_end("over")
                continue
            message = self.agent.stream.take(frame)
            if message is not None:
                self.say(self.agent.stream.post(self.agent.answer(message)))

    def finish(self) -> None:
        assert not self.closed
        asyncio.get_running_loop().call_later(0.05, self.end)

    def end(self) -> None:
        self.ended_first = not self.closed
        self.on_end("finished")

    def close(self) -> None:
        self.closed = True

    def cut(self) -> None:
        self.closed = True
        self.on_end("cut")


class Ends:
    """The events that a channel reported."""

    def __init__(self) -> None:
        self.gone: list[str] = []
        self.beats: list[ClockSample] = []


def run(play: Callable[[AgentChannel, Agent, Ends], Coroutine[Any, Any, None]]) -> None:
    async def main() -> None:
        agent, ends = Agent(), Ends()

        def connect() -> Transport:
            if agent.refuses:
                raise NodeError("n1: the door is locked")
            return Transport(agent)

        with ThreadPoolExecutor(2) as threads:
            channel = AgentChannel(
                "n1",
                connect,
                threads=threads,
                patience_s=60,
                on_event=lambda *_: None,
                on_clock=ends.beats.append,
                on_gone=ends.gone.append,
            )
            async with asyncio.timeout(60):
                await channel.open()
                await play(channel, agent, ends)
                await channel.close()

    asyncio.run(main())


def test_a_request_made_during_a_partition_is_carried_out_once() -> None:
    async def play(channel: AgentChannel, agent: Agent, ends: Ends) -> None:
        assert await channel.host.one() == "one"
        agent.lines[-1].deaf = True
        asked = asyncio.ensure_future(channel.host.two())
        await asyncio.sleep(0)
        agent.lines[-1].cut()
        third = asyncio.ensure_future(channel.host.three())
        assert await asked == "two"
        assert await third == "three"
        assert [name for name in agent.done if name != "clock"] == ["one", "two", "three"]
        assert len(agent.lines) == 2
        assert not ends.gone

    run(play)


def test_a_request_that_is_too_long_is_refused_and_the_channel_goes_on() -> None:
    async def play(channel: AgentChannel, agent: Agent, ends: Ends) -> None:
        with pytest.raises(NodeError, match=r"n1: upload cannot be sent: .* too long"):
            await channel.host.upload("a", bytes(5 << 20))
        assert await channel.host.machine.processes.alive() == "machine.processes.alive"

    run(play)


def test_errors_of_the_machine_are_those_of_a_node() -> None:
    async def play(channel: AgentChannel, agent: Agent, ends: Ends) -> None:
        with pytest.raises(NodeError, match="n1: no room"):
            await channel.host.fail()

    run(play)


def test_a_restarted_agent_means_that_the_machine_is_given_up() -> None:
    async def play(channel: AgentChannel, agent: Agent, ends: Ends) -> None:
        agent.life, agent.stream = "second", ReliableStream()
        agent.lines[-1].deaf = True
        asked = asyncio.ensure_future(channel.host.one())
        await asyncio.sleep(0)
        agent.lines[-1].cut()
        with pytest.raises(NodeError, match="n1 has a new agent and none of its earlier processes"):
            await asked
        assert len(ends.gone) == 1
        with pytest.raises(NodeError, match="has a new agent"):
            await channel.host.two()

    run(play)


def test_a_host_that_had_no_power_is_talked_to_as_soon_as_it_is_back() -> None:
    async def play(channel: AgentChannel, agent: Agent, ends: Ends) -> None:
        await channel.detach()
        with pytest.raises(NodeError, match="n1 has no power"):
            await channel.host.anything()
        agent.refuses = True
        with pytest.raises(NodeError, match="the door is locked"):
            await channel.open()
        with pytest.raises(NodeError, match="n1 has no power"):
            await channel.host.anything()
        agent.refuses, agent.life, agent.stream = False, "second", ReliableStream()
        heard = len(ends.beats)
        await channel.open()
        assert len(ends.beats) > heard, "its clock is compared before anything runs there"
        assert await channel.host.hello() == "hello"
        assert not ends.gone

    run(play)


def test_the_agent_hears_that_it_is_over_though_its_connection_has_just_been_cut() -> None:
    async def play(channel: AgentChannel, agent: Agent, ends: Ends) -> None:
        agent.lines[-1].cut()
        await channel.close()
        assert len(agent.lines) == 2 and agent.overs == 1

    run(play)


def test_a_refused_channel_closes_its_connection_and_can_be_opened_later() -> None:
    async def play(channel: AgentChannel, agent: Agent, ends: Ends) -> None:
        await channel.detach()
        agent.occupied = True
        with pytest.raises(NodeError, match="n1: this machine is in use by another run; wait until"):
            await channel.open()
        assert agent.lines[-1].ended_first and agent.lines[-1].closed
        agent.occupied, agent.life, agent.stream = False, "second", ReliableStream()
        await channel.open()

    run(play)


def test_a_machine_out_of_reach_is_gone_in_the_end(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(channels, "GONE_S", 0.3)

    async def play(channel: AgentChannel, agent: Agent, ends: Ends) -> None:
        agent.refuses = True
        agent.lines[-1].cut()
        with pytest.raises(NodeError, match=r"n1 is gone: out of reach for 0.3 s \(n1: the door is locked\)"):
            while True:
                await channel.host.one()
        assert len(ends.gone) == 1
        with pytest.raises(NodeError, match="n1 is gone"):
            await channel.close()

    run(play)


def test_a_silent_connection_is_reopened(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(channels, "QUIET_S", 0.1)
    monkeypatch.setattr(channels, "HEARTBEAT_S", 0.01)

    async def play(channel: AgentChannel, agent: Agent, ends: Ends) -> None:
        agent.lines[-1].deaf = True
        while len(agent.lines) == 1:
            await asyncio.sleep(0.01)
        assert await channel.host.one() == "one"
        while not ends.beats:
            await asyncio.sleep(0.01)

    run(play)


def test_a_clock_sample_bounds_the_offset_of_the_host_clock() -> None:
    compared = clock_sample(1_000_700, "k", sent_ns=100, received_ns=301)
    assert (compared.at_ns, compared.ahead_ns, compared.error_ns) == (200, 1_000_500, 101)
