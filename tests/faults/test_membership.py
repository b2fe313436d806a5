"""The fault `remove-member`: where it applies, its outcomes, and its heal under other faults and interrupts."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from faults.membership import RemoveMember
from harness.api import Failover, Mode, Traits, contract_for
from harness.api.fault_scenario import without_spare_member
from harness.api.machine import ClusterConfig
from harness.errors import NodeError, OperationFailed
from harness.record.recording import Recording
from harness.record.result import RunResult
from harness.run import lifecycle
from harness.run.steps.fault_coordinator import FaultCoordinator
from harness.scenario import scenario_file
from harness.scenario.yaml_document import ScenarioError
from harness.verdict import Verdict
from nodes.backends.sim.backend import SimulatedCluster
from nodes.backends.sim.loop import VirtualLoop
from nodes.systems.reference import ReferenceSystem

N3 = ("n3",)
SIZES = range(1, 8)


@pytest.mark.parametrize(
    ("mode", "options", "sizes"),
    [
        (Mode.ASYNC, {}, [3, 4, 5, 6, 7]),
        (Mode.ASYNC, {"failover": Failover.MANUAL}, [2, 3, 4, 5, 6, 7]),
        (Mode.ASYNC, {"failover": Failover.WITNESS}, []),
        (Mode.SEMI_SYNC, {}, [3, 4, 5, 6, 7]),
        (Mode.SEMI_SYNC, {"degrades": True, "failover": Failover.MANUAL}, [3, 4, 5, 6, 7]),
        (Mode.SEMI_SYNC_MEMORY, {"k": 2}, [4, 5, 6, 7]),
        (Mode.QUORUM, {}, [3, 5, 7]),
        (Mode.SYNC, {}, []),
        (Mode.HYBRID, {}, []),
    ],
)
def test_a_member_is_spare_only_if_writes_need_as_many_copies_without_it(
    mode: Mode, options: dict[str, Any], sizes: list[int]
) -> None:
    contracts = (contract_for(mode, tuple(f"n{n}" for n in range(size)), **options) for size in SIZES)
    assert [len(contract.nodes) for contract in contracts if not without_spare_member(contract)] == sizes


def test_no_member_is_spare_if_the_quorum_shrinks() -> None:
    contract = contract_for(Mode.SEMI_SYNC_MEMORY, ("n1", "n2", "n3")).with_copies(quorum_shrinks=True)
    assert "fewer copies" in without_spare_member(contract)


def test_a_scenario_file_is_refused_where_no_member_is_spare(tmp_path: Path) -> None:
    file = tmp_path / "x.yaml"
    file.write_text("name: x\nmode: quorum\nnodes: 4\nbackend: sim\nsteps:\n  - remove-member: {}\n")
    with pytest.raises(
        ScenarioError, match=r"x.yaml:6.*remove-member: no member can be removed, because .* fewer copies"
    ):
        scenario_file.load(file)


class Members:
    """A system that records its calls. `errors` has what its next changes of members raise."""

    traits = Traits()

    def __init__(self) -> None:
        self.calls: list[str] = []
        self.errors: list[Exception] = []

    async def start(self, machine: Any) -> None:
        self.calls.append("start")

    async def remove_member(self, node: str) -> str:
        return await self._change("remove")

    async def add_member(self, node: str) -> str:
        return await self._change("add")

    async def _change(self, call: str) -> str:
        await asyncio.sleep(1)
        if self.errors:
            raise self.errors.pop(0)
        self.calls.append(call)
        return "some"


def run(directory: Path, scenario: Callable[[FaultCoordinator, Members], Awaitable[None]]) -> None:
    async def whole() -> None:
        cluster = SimulatedCluster(ClusterConfig(names=("n1", "n2", "n3"), directory=directory))
        system: Any = Members()
        await scenario(FaultCoordinator(cluster=cluster, system=system), system)

    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        runner.run(whole())


async def disk_of_n3(world: FaultCoordinator) -> str:
    machine: Any = world.machine("n3")
    return str(await machine.disk_identity())


@pytest.mark.parametrize("keep_running", [False, True])
def test_the_node_is_erased_once_and_added_before_its_start(tmp_path: Path, keep_running: bool) -> None:
    async def scenario(world: FaultCoordinator, system: Members) -> None:
        fault = RemoveMember({"keep_running": keep_running})
        disks = [await disk_of_n3(world)]
        assert (await fault.inject(world, N3))[0].shown
        disks.append(await disk_of_n3(world))
        assert await fault.heal(world, N3) == await fault.heal(world, N3)
        disks.append(await disk_of_n3(world))
        assert (disks[0] == disks[1], disks[1] == disks[2]) == (keep_running, not keep_running)
        assert system.calls == ["remove", "add", "start"]

    run(tmp_path, scenario)


def test_a_refused_removal_leaves_the_node_alone(tmp_path: Path) -> None:
    async def scenario(world: FaultCoordinator, system: Members) -> None:
        fault = RemoveMember({})
        disk = await disk_of_n3(world)
        system.errors = [OperationFailed("no")] * 100
        assert (await fault.inject(world, N3))[0].idle
        assert not await world.down()
        await fault.heal(world, N3)
        assert await disk_of_n3(world) == disk
        assert not world.removed

    run(tmp_path, scenario)


def test_a_removal_of_unknown_outcome_erases_the_node_and_is_completed_by_the_heal(tmp_path: Path) -> None:
    async def scenario(world: FaultCoordinator, system: Members) -> None:
        fault = RemoveMember({})
        disk = await disk_of_n3(world)
        system.errors = [NodeError("timeout"), *[OperationFailed("no")] * 100]
        (evidence,) = await fault.inject(world, N3)
        assert (evidence.shown, evidence.idle) == (False, False)
        assert await disk_of_n3(world) != disk
        system.errors = []
        await fault.heal(world, N3)
        assert system.calls == ["remove", "add", "start"]

    run(tmp_path, scenario)


def test_an_interrupted_removal_is_healed(tmp_path: Path) -> None:
    async def scenario(world: FaultCoordinator, system: Members) -> None:
        fault = RemoveMember({})
        disk = await disk_of_n3(world)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(fault.inject(world, N3), 0.5)
        await fault.heal(world, N3)
        assert await disk_of_n3(world) != disk
        assert system.calls == ["remove", "add", "start"]

    run(tmp_path, scenario)


@pytest.mark.parametrize("targets", [("n2",), N3, ("n1", "n2")])
def test_only_one_node_is_removed_at_a_time(tmp_path: Path, targets: tuple[str, ...]) -> None:
    async def scenario(world: FaultCoordinator, system: Members) -> None:
        await RemoveMember({}).inject(world, N3)
        second = RemoveMember({})
        assert (await second.inject(world, targets))[0].idle
        await second.heal(world, targets)
        assert system.calls == ["remove"]

    run(tmp_path, scenario)


def simulate(directory: Path, *steps: Any) -> RunResult:
    document = {"name": "x", "mode": "quorum", "backend": "sim", "time_limit_s": 1, "workload": {"rate": 20}}
    removal = {"remove-member": {}, "target": "n3", "as": "removal"}
    document["steps"] = [{"wait": {"acknowledged": 10}}, removal, *steps]
    return lifecycle.perform(Recording(directory, scenario_file.parse(document, "test")))


@pytest.mark.slow
def test_the_operator_adds_the_node_when_a_majority_is_back(tmp_path: Path) -> None:
    kill = {"kill": {}, "target": "n2", "as": "down"}
    result = simulate(tmp_path, kill, {"heal": "removal"}, {"heal": "down"}, {"wait": {"caught-up": "all"}})
    assert "n3 stays down" in result.injections[0].healed[0].what
    assert result.verdict is Verdict.PASSED, result.headline


@pytest.mark.slow
def test_a_node_that_is_never_added_makes_the_run_inconclusive(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refuse(system: ReferenceSystem, node: str) -> str:
        raise OperationFailed("no")

    monkeypatch.setattr(ReferenceSystem, "add_member", refuse)
    result = simulate(tmp_path, {"heal": "removal"})
    assert not result.injections[0].heal_proven
    assert result.verdict is Verdict.INCONCLUSIVE
