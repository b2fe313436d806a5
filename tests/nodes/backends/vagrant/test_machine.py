"""The outages of a virtual machine. Its hypervisor and its agent are mocks that check the real signatures."""

import asyncio
from pathlib import Path
from unittest.mock import Mock, call, create_autospec

import pytest

from faults.disk import FlushError
from harness.api.capabilities import WriteCache
from harness.api.machine import ClusterConfig
from harness.disk_fault import DiskFault
from harness.errors import NodeError
from nodes.agent.host import HostService, MachineSpec
from nodes.agent.injector_service import Injectors
from nodes.agent.injectors.mapped_disk import FAILED_WRITES
from nodes.agent.service import MachineService
from nodes.backends.process_output import ProcessTable
from nodes.backends.ssh.network import HostNetwork
from nodes.backends.vagrant.lifecycle import VirtualMachines
from nodes.backends.vagrant.machine import VagrantMachine
from nodes.backends.vagrant.power import Power

SPEC = MachineSpec(
    name="n1", address="10.0.0.1", probe_port=1, everyone=[], clients="", device="/dev/vdb", log_limit_mb=1
)


class Channel:
    def __init__(self) -> None:
        self.opened = True
        self.host = create_autospec(HostService, instance=True)
        self.host.create.return_value = {"missing": {}, "directory": "/d", "software": "/s"}
        self.host.machine = create_autospec(MachineService, instance=True)
        self.host.injectors = create_autospec(Injectors, instance=True)
        self.host.injectors.disk_fault_counts.return_value = {}

    async def open(self) -> None:
        assert not self.opened, "it is open"
        self.opened = True

    async def detach(self) -> None:
        self.opened = False


@pytest.fixture
def machine() -> VagrantMachine:
    config = ClusterConfig(names=("n1",), directory=Path())
    vms, network = (
        create_autospec(VirtualMachines, instance=True),
        create_autospec(HostNetwork, instance=True),
    )
    vms.power.return_value = create_autospec(Power, instance=True)
    return VagrantMachine(config, Channel(), ProcessTable("n1", config), "python3", vms=vms, network=network)


def test_a_machine_that_could_not_boot_is_booted_again_over_one_connection(machine: VagrantMachine) -> None:
    async def outage() -> None:
        await machine.create(SPEC)
        await machine.cut_power()
        machine.host.create.side_effect = NodeError("n1: its disk is busy")
        with pytest.raises(NodeError, match="its disk is busy"):
            await machine.restore_power()
        assert not await machine.powered()
        assert machine.channel.opened, "the agent would ignore the requests of a new channel"
        machine.host.create.side_effect = None
        await machine.restore_power()
        assert await machine.powered() and machine.channel.opened

    asyncio.run(outage())


@pytest.mark.parametrize("wiped", [False, True])
def test_counts_and_a_pending_wipe_survive_an_outage(machine: VagrantMachine, wiped: bool) -> None:
    async def outage() -> None:
        await machine.create(SPEC)
        machine.host.injectors.disk_fault_counts.return_value = {"slow": 3}
        await machine.cut_power()
        machine.host.injectors.disk_fault_counts.return_value = {"slow": 1}
        assert (await machine.disk_fault_counts())[DiskFault.SLOW] == 3
        assert not await machine.alive() and not await machine.find_processes("store")
        if wiped:
            await machine.wipe()
        await machine.restore_power()
        machine.host.create.assert_awaited_with(SPEC, blank=wiped)
        assert (await machine.disk_fault_counts())[DiskFault.SLOW] == 4

    asyncio.run(outage())


@pytest.mark.slow
@pytest.mark.parametrize(("counts", "is_idle"), [({}, True), ({FAILED_WRITES: 1}, False)])
def test_an_unreported_flush_error_is_idle_only_if_no_write_failed(
    machine: VagrantMachine, counts: dict[str, int], is_idle: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("faults.disk._EFFECT_WAIT_S", 0)
    world = Mock(machine=lambda name: machine)

    async def inject() -> None:
        await machine.create(SPEC)
        fault = FlushError({})
        await fault.inject(world, ("n1",))
        machine.host.injectors.disk_fault_counts.return_value = counts
        (evidence,) = await fault.evidence(world, ("n1",))
        assert (evidence.node, evidence.shown, evidence.idle) == ("n1", False, is_idle)

    asyncio.run(inject())


@pytest.mark.parametrize("fault", DiskFault)
def test_counts_that_a_power_cut_lost_do_not_rule_out_an_effect(
    machine: VagrantMachine, fault: DiskFault
) -> None:
    async def outage() -> None:
        await machine.create(SPEC)
        machine.host.injectors.disk_fault_counts.side_effect = NodeError("the disk is broken")
        await machine.cut_power()
        assert await machine.disk_use(fault) > 0

    asyncio.run(outage())


@pytest.mark.parametrize("healed", [False, True])
def test_a_boot_applies_the_clock_faults_that_are_still_active(machine: VagrantMachine, healed: bool) -> None:
    async def outage() -> None:
        await machine.create(SPEC)
        await machine.jump_clock(7)
        await machine.set_drift("k", 500)
        await machine.cut_power()
        machine.host.injectors.reset_mock()
        assert await machine.read_clocks() is None
        if healed:
            await machine.jump_clock(-7)
            await machine.set_drift("k", 0)
        await machine.restore_power()

    asyncio.run(outage())
    assert machine.host.injectors.mock_calls == (
        [] if healed else [call.jump_clock(7), call.drift_clocks(500)]
    )


def test_a_write_cache_keeps_its_flushed_writes_before_the_hypervisor_cuts_the_power(
    machine: VagrantMachine,
) -> None:
    async def outage() -> None:
        await machine.create(SPEC)
        assert isinstance(machine, WriteCache)
        await machine.break_disk("k", DiskFault.VOLATILE)
        machine.host.injectors.break_disk.assert_awaited_with("k", "write cache", 0)
        machine.host.expect_outage.side_effect = machine.service.cut_power.assert_awaited_once
        await machine.cut_power()
        machine.host.expect_outage.assert_awaited_once()
        assert not machine.channel.opened

    asyncio.run(outage())


def test_the_agent_tears_appends_after_it_has_stopped_the_servers_and_before_the_cut(
    machine: VagrantMachine,
) -> None:
    def tear(seed: int) -> list[str]:
        machine.host.expect_outage.assert_awaited_once()
        assert not machine.off
        return ["log"]

    async def outage() -> None:
        await machine.create(SPEC)
        machine.host.injectors.tear_appends.side_effect = tear
        await machine.cut_power_during_write()
        assert machine.torn_files() == ["log"]
        await machine.restore_power()
        machine.host.injectors.tear_appends.side_effect = NodeError("n1 has no power")
        await machine.cut_power_during_write()
        assert machine.off
        assert not machine.torn_files()

    asyncio.run(outage())


def test_an_upload_ends_a_stall_because_it_would_wait_for_its_flush(machine: VagrantMachine) -> None:
    async def upload() -> None:
        await machine.stall_flushes("hold")
        machine.host.put_upload.side_effect = lambda *_: machine.service.release_flushes.assert_awaited()
        await machine.put(Path(__file__), "/d/file")
        machine.host.put_upload.assert_awaited()

    asyncio.run(upload())
