"""Clocks of hosts: drifts that add up, within what a kernel allows."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from harness.api.machine import ClusterConfig
from harness.errors import NodeError
from nodes.backends.process_output import ProcessTable
from nodes.backends.ssh.cluster import SshMachine


class Recorded:
    """An agent that notes by how much it let the clocks drift."""

    def __init__(self) -> None:
        self.drifts: list[int] = []

    async def drift_clocks(self, ppm: int) -> None:
        self.drifts.append(ppm)


def machine(agent: Recorded) -> SshMachine:
    config = ClusterConfig(names=("n1",), directory=Path())
    channel: Any = SimpleNamespace(host=SimpleNamespace(machine=None, injectors=agent))
    return SshMachine(config, channel, ProcessTable("n1", config), "python3")


def test_drifts_of_several_keys_add_up() -> None:
    agent = Recorded()

    async def go() -> None:
        clocks = machine(agent)
        await clocks.set_drift("one", 20_000)
        await clocks.set_drift("other", -5_000)
        await clocks.set_drift("one", 0)
        await clocks.set_drift("other", 0)

    asyncio.run(go())
    assert agent.drifts == [20_000, 15_000, -5_000, 0]


def test_a_drift_above_a_tenth_is_refused_and_changes_nothing() -> None:
    agent = Recorded()

    async def go() -> None:
        clocks = machine(agent)
        await clocks.set_drift("one", 90_000)
        with pytest.raises(NodeError, match="n1: its kernel allows a clock drift of 100000 ppm"):
            await clocks.set_drift("other", 20_000)
        await clocks.set_drift("third", 10_000)

    asyncio.run(go())
    assert agent.drifts == [90_000, 100_000]
