"""The fault `stop` on real processes, verified by other means than its own evidence."""

import asyncio
from pathlib import Path
from unittest import mock

import pytest

from checkers.evidence.text import fault_step
from faults.base import ensure_running
from faults.disk import restart_or_replace_disk
from faults.power import PowerCut
from faults.process import Kill, Stop
from harness.api import Effect, Injection, Machine, System, UnexpectedExit
from harness.run.fault_coordinator import FaultCoordinator
from nodes.agent.linux.processes import Supervisor
from nodes.backends.local import LocalCluster
from tests.support.backends.local_cluster import Lines, on_cluster

pytestmark = pytest.mark.needs("machines")


class Shell:
    """A server that runs `on_term` at SIGTERM, with a coordinator if it names its `database_processes`."""

    stop, upgrade = System.stop, System.upgrade

    def __init__(self, cluster: LocalCluster, on_term: str, *database_processes: str) -> None:
        self.machines, self.database_processes = cluster.machines, database_processes
        self._script = f"trap '{on_term}' TERM; echo ready; while :; do sleep 0.05; done"

    async def start(self, machine: Machine) -> None:
        lines = Lines()
        self.server = await machine.start("server", ["sh", "-c", self._script], on_line=lines)
        await lines.wait_for(b"ready")


async def started(cluster: LocalCluster, *shell: str) -> tuple[FaultCoordinator, Shell]:
    system = Shell(cluster, *shell)
    await system.start(cluster.machines["n1"])
    return FaultCoordinator(cluster=cluster, system=system), system


async def takes_its_time(cluster: LocalCluster, unexpected_exits: list[UnexpectedExit]) -> None:
    world, system = await started(cluster, "sleep 0.2; exit 7")
    stop, server = Stop({}), system.server
    assert [evidence.shown for evidence in await stop.inject(world, ("n1",))] == [True]
    assert not await cluster.machines["n1"].alive() and Effect.SHUT_DOWN in stop.effects
    assert [evidence.shown for evidence in await stop.heal(world, ("n1",))] == [True]
    assert (server.returncode, system.server.returncode, unexpected_exits) == (7, None, [])


def test_a_stop_waits_for_the_server_and_its_end_is_no_unexpected_exit(tmp_path: Path) -> None:
    on_cluster(takes_its_time, tmp_path, machines=1)


async def hangs(cluster: LocalCluster) -> None:
    world, system = await started(cluster, "")
    stop = Stop({"grace_s": 0.2})
    evidence_items = await stop.inject(world, ("n1",))
    assert system.server.returncode == -9
    injection = Injection(
        id=0, fault="stop", targets=("n1",), effects=stop.effects, from_ns=0, injected=evidence_items
    )
    assert fault_step(injection).text == "n1 is killed (n1 had not shut down after 0.2 s)"


def test_a_server_that_does_not_stop_is_killed_and_the_explanation_says_so(tmp_path: Path) -> None:
    on_cluster(hangs, tmp_path, machines=1)


async def has_a_coordinator(cluster: LocalCluster) -> None:
    world, system = await started(cluster, "exit 0", "server")
    coordinator = await cluster.machines["n1"].start("coordinator", ["sleep", "600"])
    for fault, status in ((Stop({}), 0), (Kill({"keep_coordinator": True}), -9)):
        await fault.inject(world, ("n1",))
        assert await system.server.wait() == status and await world.down() == {"n1"}
        assert not await fault.suits(world, "n1") and await Kill({}).suits(world, "n1")
        await fault.heal(world, ("n1",))
        assert (system.server.returncode, coordinator.returncode) == (None, None)


def test_a_coordinator_outlives_the_fault_and_its_heal(tmp_path: Path) -> None:
    on_cluster(has_a_coordinator, tmp_path, machines=1)


async def ends_beside_its_coordinator(cluster: LocalCluster) -> None:
    world, system = await started(cluster, "exit 0", "server")
    coordinator = await cluster.machines["n1"].start("coordinator", ["sleep", "600"])
    for restart in (ensure_running, restart_or_replace_disk):
        await cluster.machines["n1"].find_processes("server", kill=True)
        with mock.patch("faults.disk.status_of"):
            assert (await restart(world, "n1")).shown
        assert (system.server.returncode, coordinator.returncode) == (None, None)


def test_a_coordinator_does_not_pass_for_a_server_that_has_ended(tmp_path: Path) -> None:
    on_cluster(ends_beside_its_coordinator, tmp_path, machines=1)


async def is_reported_late(cluster: LocalCluster) -> None:
    on_exit = Supervisor._on_exit
    Supervisor._on_exit = lambda *args: asyncio.get_running_loop().call_later(0.5, on_exit, *args)
    for names in ((), ("server",)):
        world, system = await started(cluster, "exit 7", *names)
        await Stop({}).inject(world, ("n1",))
        assert system.server.returncode == 7


def test_a_stop_ends_only_when_the_exit_is_known(tmp_path: Path) -> None:
    on_cluster(is_reported_late, tmp_path, machines=1)


async def has_a_stray_command(cluster: LocalCluster) -> None:
    world, system = await started(cluster, "exit 0")
    for fault in (Stop({}), Kill({})):
        await fault.inject(world, ("n1",))
        stray = await cluster.machines["n1"].start("recovery", ["sleep", "600"])
        await fault.heal(world, ("n1",))
        assert (system.server.returncode, stray.returncode) == (None, -9)


async def has_a_stray_command_after_a_power_cut(cluster: LocalCluster) -> None:
    world, system = await started(cluster, "exit 0")
    cut = PowerCut({})
    await cut.inject(world, ("n1",))
    await cluster.machines["n1"].restore_power()
    stray = await cluster.machines["n1"].start("recovery", ["sleep", "600"])
    await cut.heal(world, ("n1",))
    assert (system.server.returncode, stray.returncode) == (None, -9)


@pytest.mark.needs("power cuts")
def test_a_command_that_began_with_the_power_does_not_pass_for_the_server(tmp_path: Path) -> None:
    on_cluster(has_a_stray_command_after_a_power_cut, tmp_path, machines=1)


def test_a_command_that_began_after_the_fault_does_not_pass_for_the_server(tmp_path: Path) -> None:
    on_cluster(has_a_stray_command, tmp_path, machines=1)
