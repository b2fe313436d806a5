import asyncio
import json
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest

from harness.api.fault import World
from harness.api.injection import Effect, Evidence, Injection, Omission, idle
from harness.api.machine import ClusterConfig
from harness.api.progress import ProgressHooks
from harness.api.replica_group import ReplicaGroup
from harness.api.system import NodeStatus
from harness.errors import DamagedError, NodeError
from harness.history.history import Clock, Origin
from harness.history.recorder import Spool
from harness.masking import Mask
from harness.randomness import Draws
from harness.record import recording
from harness.record.recording import InjectionLog
from harness.run.steps import targets
from harness.run.steps.fault_coordinator import FaultCoordinator
from harness.run.steps.nemesis import Nemesis
from harness.run.steps.sequencer import Sequencer
from harness.run.steps.targets import NoSafeSuccessor, ResolvedTargets, Suits, Targets
from harness.scenario import timed_faults
from harness.scenario.timed_faults import TimedFault
from tests.support.fakes.store import FakeCluster, FakeSystem, KillFault


def step(at_s: float = 0.0, target: str | None = "n1", **more: object) -> TimedFault:
    return TimedFault(fault="kill", target=target, at_s=at_s, **more)  # type: ignore[arg-type]


class FakeSchedule:
    """Timed faults on a running fake cluster."""

    def __init__(self, plan: list[tuple[TimedFault, KillFault]], spool: Spool, directory: Path) -> None:
        self.system = FakeSystem()
        self.cluster = FakeCluster(ClusterConfig(names=self.system.nodes, directory=directory))
        self.system.machines = self.cluster.machines
        for machine in self.cluster.machines.values():
            machine.running = True
        self.clock = Clock(Origin.now())
        self.log = InjectionLog(spool.open(directory / "injections.jsonl"), ProgressHooks(), Mask())
        self.targets = Targets(self.system, self.system.nodes, primary="n1")
        self.nemesis = Nemesis(
            world=FaultCoordinator(cluster=self.cluster, system=self.system),
            targets=self.targets,
            clock=self.clock,
            log=self.log,
            seed=7,
            next_id=lambda: len(plan),
        )
        steps, ids = timed_faults.translate([timed for timed, _ in plan], 99, slow=False)
        self.plan = dict(enumerate((timed.step, fault) for timed, fault in plan))
        self.sequencer = Sequencer(
            steps, ids, self.plan, self.nemesis, Mock(), record=Mock(), read_back=Mock()
        )

    async def until(self, condition: Callable[[], bool], reason: str) -> None:
        end = asyncio.get_running_loop().time() + 10
        while not condition():
            assert asyncio.get_running_loop().time() < end, f"waited 10 s for: {reason}"
            await asyncio.sleep(0.002)


def run_schedule(
    plan: list[tuple[TimedFault, KillFault]],
    directory: Path,
    steer: Callable[[FakeSchedule], Awaitable[None]],
) -> tuple[Injection, ...]:
    """Run the schedule and return the injections, which must be on disk as they are in memory."""

    async def main() -> tuple[Injection, ...]:
        with Spool() as spool:
            fake = FakeSchedule(plan, spool, directory)
            fake.sequencer.start()
            async with asyncio.timeout(30):
                await steer(fake)
                await fake.sequencer.close()
            return fake.log.injections

    injections = asyncio.run(main())
    assert recording.read_injections(directory / "injections.jsonl") == injections
    return tuple(sorted(injections, key=lambda injection: injection.id))


async def to_the_end(fake: FakeSchedule) -> None:
    await fake.until(
        lambda: (
            all(injection.until_ns or injection.error for injection in fake.log.injections)
            and len(fake.log.injections) == len(fake.plan)
        ),
        "all injections to end",
    )
    await fake.nemesis.heal_all()


def test_a_promotion_ends_at_once(tmp_path: Path) -> None:
    fault = KillFault()
    fault.effects = (Effect.PROMOTED,)
    (injection,) = run_schedule([(step(), fault)], tmp_path, to_the_end)
    assert injection.heal_proven, "without for_s, any other fault lasts until the end of the run"


def test_a_node_that_evidence_shows_as_affected_becomes_a_target(tmp_path: Path) -> None:
    class Spreading(KillFault):
        async def evidence(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
            return (Evidence(what="n3 is gone, too", shown=True, node="n3"),)

    (injection,) = run_schedule([(step(for_s=0.01), Spreading())], tmp_path, to_the_end)
    assert injection.targets == ("n1", "n3")


def test_a_fault_that_returns_no_evidence_is_healed_and_its_mistake_is_named(tmp_path: Path) -> None:
    class Silent(KillFault):
        async def inject(self, world: World, targets: tuple[str, ...]) -> None:
            await super().inject(world, targets)

    (injection,) = run_schedule([(step(for_s=0.01), Silent())], tmp_path, to_the_end)
    assert injection.error == "inject: the injection returned None instead of a tuple of Evidence"
    assert injection.heal_proven


def test_an_injection_records_its_evidence_and_times_from_injection_to_heal(tmp_path: Path) -> None:
    fault = KillFault()
    timed = TimedFault(fault="flaky", at_s=0.01, for_s=0.02, name="first", options={"delay_ms": 1})
    (injection,) = run_schedule([(timed, fault)], tmp_path, to_the_end)
    assert (injection.id, injection.name, injection.fault) == (0, "first", "flaky")
    assert injection.detail == "delay: 1 ms"
    assert (injection.targets, fault.injected) == (("n1",), [("n1",)])
    assert injection.injection_proven
    assert injection.heal_proven
    assert [evidence.what for evidence in injection.injected] == ["gone", "still gone"]
    assert injection.error is None
    times = (injection.from_ns, injection.injected_ns, injection.healing_ns, injection.until_ns)
    assert sorted(time or 0 for time in times) == list(times)
    assert (injection.healing_ns or 0) - (injection.injected_ns or 0) >= 19_000_000
    assert injection.from_ns >= 9_000_000


def test_an_injection_has_the_effects_that_its_fault_declares(tmp_path: Path) -> None:
    class Outage(KillFault):
        effects = (Effect.KILLED, Effect.MEMORY_LOST)

    class Silent(KillFault):
        effects = None

    plan = [(step(for_s=0.01), Outage()), (step(target="n2", for_s=0.01), Silent())]
    declared, silent = run_schedule(plan, tmp_path, to_the_end)
    assert declared.effects == (Effect.KILLED, Effect.MEMORY_LOST)
    assert silent.effects is None


def test_a_target_on_which_the_fault_had_no_effect_is_recorded_as_spared(tmp_path: Path) -> None:
    class Spares(KillFault):
        """Has no effect on some nodes."""

        def __init__(self, *nodes: str | None) -> None:
            super().__init__()
            self.nodes = nodes

        async def evidence(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
            return tuple(idle("nothing", node) for node in self.nodes)

    faults = (Spares("n2"), Spares("n2", "n1"), Spares(None))
    half, both, nobody = run_schedule(
        [(step(0, "n1+n2", for_s=0), fault) for fault in faults], tmp_path, to_the_end
    )
    assert (half.targets, half.spared, half.injection_proven, half.idle) == (("n1",), ("n2",), True, False)
    for injection in (both, nobody):
        assert (injection.targets, injection.spared) == ((), ("n1", "n2"))
        assert injection.idle and not injection.injection_proven
        assert not injection.has_effect(Effect.KILLED), "it permits no loss"
        assert injection.heal_proven
    assert all(fault.heals == 1 and not fault.held for fault in faults), "all that was touched is healed"


@pytest.mark.slow
def test_an_injection_records_the_primary_and_whether_it_was_still_primary(tmp_path: Path) -> None:
    async def steer(fake: FakeSchedule) -> None:
        fake.system.primary_rules = False
        await to_the_end(fake)

    (sure,) = run_schedule([(step(0, "primary", for_s=0.01), KillFault())], tmp_path, to_the_end)
    (former,) = run_schedule([(step(0, "primary", for_s=0.01), KillFault())], tmp_path, steer)
    assert (sure.targets, sure.primary, sure.still_primary) == (("n1",), "n1", True)
    assert (former.targets, former.primary, former.still_primary) == (("n1",), "n1", False)


def test_a_fault_without_a_duration_lasts_until_all_faults_are_healed(tmp_path: Path) -> None:
    faults = [KillFault(), KillFault()]

    async def steer(fake: FakeSchedule) -> None:
        await fake.until(lambda: all(fault.held for fault in faults), "both to be injected")
        assert not any(machine.running for machine in list(fake.cluster.machines.values())[:2])
        await fake.nemesis.heal_all()
        assert all(machine.running for machine in fake.cluster.machines.values())

    injections = run_schedule([(step(0, "n1"), faults[0]), (step(0, "n2"), faults[1])], tmp_path, steer)
    assert all(injection.injection_proven and injection.heal_proven for injection in injections)


def test_a_slow_heal_delays_no_other(tmp_path: Path) -> None:
    slow, quick = KillFault(), KillFault()
    slow.heal_gate = asyncio.Event()

    async def steer(fake: FakeSchedule) -> None:
        await slow.healing.wait()
        await fake.until(lambda: any(injection.until_ns for injection in fake.log.injections), "a heal")
        assert [fake.log.get(id_).until_ns is None for id_ in fake.plan] == [True, False]
        assert slow.heal_gate is not None
        slow.heal_gate.set()
        await to_the_end(fake)

    run_schedule([(step(0, "n1", for_s=0.01), slow), (step(0, "n2", for_s=0.02), quick)], tmp_path, steer)


def test_a_slow_injection_delays_no_heal(tmp_path: Path) -> None:
    slow, quick = KillFault(), KillFault()
    slow.inject_gate = asyncio.Event()

    async def steer(fake: FakeSchedule) -> None:
        await fake.until(lambda: quick.heals == 1, "the quick fault's heal")
        assert slow.heals == 0
        healing = asyncio.create_task(fake.nemesis.heal_all())
        await asyncio.sleep(0)
        assert not healing.done()
        assert slow.inject_gate is not None
        slow.inject_gate.set()
        await healing

    first, _ = run_schedule([(step(0, "n1"), slow), (step(0, "n2", for_s=0.0), quick)], tmp_path, steer)
    assert first.injection_proven
    assert first.heal_proven


def test_an_interrupt_breaks_injections_off_and_heals(tmp_path: Path) -> None:
    stuck = KillFault()
    stuck.inject_gate = asyncio.Event()

    async def steer(fake: FakeSchedule) -> None:
        await fake.until(lambda: bool(stuck.injected), "the injection to begin")
        fake.nemesis.interrupt()
        await fake.nemesis.heal_all()

    (injection,) = run_schedule([(step(), stuck)], tmp_path, steer)
    assert injection.error == "the injection was interrupted"
    assert (injection.injected_ns, injection.heal_proven, stuck.heals) == (None, True, 1)


@pytest.mark.parametrize("stage_name", ["inject", "evidence"])
def test_a_fault_whose_injection_or_evidence_fails_is_still_healed(tmp_path: Path, stage_name: str) -> None:
    fault = KillFault()
    fault.fail[stage_name] = NodeError("n1 said no")
    (injection,) = run_schedule([(step(for_s=0.0), fault)], tmp_path, to_the_end)
    assert injection.error == f"{stage_name}: n1 said no"
    assert fault.heals == 1
    assert injection.heal_proven


@pytest.mark.parametrize("stage_name", ["inject", "evidence", "heal"])
def test_a_stray_cancellation_in_a_fault_is_an_error_and_the_heal_is_attempted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, stage_name: str
) -> None:
    monkeypatch.setattr("harness.run.steps.nemesis.HEAL_PAUSE_S", 0.0)
    fault = KillFault()
    fault.fail[stage_name] = asyncio.CancelledError()
    (injection,) = run_schedule([(step(for_s=0.0), fault)], tmp_path, to_the_end)
    assert (injection.error or "").startswith(f"{stage_name}: the ")
    assert "raised CancelledError although it was not canceled" in (injection.error or "")
    assert fault.heals == (3 if stage_name == "heal" else 1)
    assert injection.heal_proven is (stage_name != "heal")


def test_a_stray_cancellation_in_a_status_call_is_an_error_of_the_injection(tmp_path: Path) -> None:
    async def gives_up(node: str) -> NodeStatus:
        raise asyncio.CancelledError

    async def steer(fake: FakeSchedule) -> None:
        fake.system.status = gives_up  # type: ignore[method-assign]
        await to_the_end(fake)

    (injection,) = run_schedule([(step(0.01, "primary"), KillFault())], tmp_path, steer)
    assert injection.error == "no target: the status of n1 raised CancelledError although it was not canceled"
    assert not injection.idle, "an error does not make a fault idle"


@pytest.mark.parametrize(("target", "detached"), [("successor", ["n2", "n3"]), ("replica", [])])
def test_only_the_search_for_a_successor_detaches_the_replicas_and_compares_them_afterwards(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, target: str, detached: list[str]
) -> None:
    events = []

    async def detach(replicas: Iterable[str]) -> None:
        events.extend(replicas)

    async def compare(*_: object) -> tuple[str, ...]:
        events.append("compared")
        return ("n3",)

    monkeypatch.setattr(ReplicaGroup, "of", lambda system: Mock(detach=detach))
    monkeypatch.setattr(targets, "extremes", compare)
    fault = KillFault()

    async def steer(fake: FakeSchedule) -> None:
        await fake.until(lambda: bool(fault.injected), "the fault is injected")

    (injection,) = run_schedule([(step(0, target), fault)], tmp_path, steer)
    assert list(injection.candidates) == detached
    assert events == ([*detached, "compared"] if detached else [])


def test_a_search_for_targets_that_hangs_does_not_hold_up_the_end(tmp_path: Path) -> None:
    fault, asked = KillFault(), asyncio.Event()

    async def hangs(target: str | None, draws: Draws, suits: Suits) -> ResolvedTargets:
        asked.set()
        await asyncio.Event().wait()
        return ResolvedTargets(nodes=())

    async def steer(fake: FakeSchedule) -> None:
        fake.targets.resolve = hangs  # type: ignore[method-assign]
        await asked.wait()
        await fake.nemesis.heal_all()

    (injection,) = run_schedule([(step(0, "primary"), fault)], tmp_path, steer)
    assert injection.error == "the run ended before its targets were found"
    assert injection.omission is Omission.RUN_ENDED
    assert (fault.injected, fault.heals) == ([], 0)


@pytest.mark.parametrize(
    ("error", "omission"), [(NoSafeSuccessor, Omission.NO_SAFE_SUCCESSOR), (NodeError, Omission.OTHER)]
)
def test_the_type_of_an_error_determines_why_a_fault_was_omitted(tmp_path: Path, error, omission) -> None:
    async def steer(fake: FakeSchedule) -> None:
        async def refuse(*_: object) -> ResolvedTargets:
            raise error("the operator waits for n1")

        fake.targets.resolve = refuse  # type: ignore[method-assign]
        await fake.until(lambda: bool(fake.log.injections), "the omission is recorded")

    (injection,) = run_schedule([(step(0, "primary"), KillFault())], tmp_path, steer)
    assert injection.omission is omission


@pytest.mark.parametrize(
    ("error", "omission"),
    [
        ("the run ended before its targets were found", Omission.RUN_ENDED),
        (
            "no target: the operator waits for n1, because too few replicas have an intact log",
            Omission.NO_SAFE_SUCCESSOR,
        ),
        ("no target: no node is the primary", Omission.OTHER),
    ],
)
def test_an_omission_is_read_from_a_record_that_has_only_its_sentence(
    tmp_path: Path, error, omission
) -> None:
    evidence = {"what": error, "shown": False, "idle": True}
    line = {"id": 0, "fault": "promote", "targets": [], "from_ns": 1, "error": error, "injected": [evidence]}
    path = tmp_path / "injections.jsonl"
    path.write_text(json.dumps(line) + "\n")
    assert [injection.omission for injection in recording.read_injections(path)] == [omission]


@pytest.mark.parametrize("moment", ["inject", "last"])
def test_an_injection_that_is_cancelled_is_healed_first(tmp_path: Path, moment: str) -> None:
    fault = KillFault()
    if moment == "inject":
        fault.inject_gate = asyncio.Event()

    async def steer(fake: FakeSchedule) -> None:
        await fake.until(lambda: bool(fault.injected if moment == "inject" else fault.held), "the injection")
        (task,) = fake.nemesis._tasks.values()
        task.cancel()
        await asyncio.wait({task})

    (injection,) = run_schedule([(step(), fault)], tmp_path, steer)
    assert injection.heal_proven
    assert fault.heals == 1


def test_a_heal_is_tried_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("harness.run.steps.nemesis.HEAL_PAUSE_S", 0.01)
    fault = KillFault()
    fault.fail["heal"] = RuntimeError("odd")

    async def steer(fake: FakeSchedule) -> None:
        await fake.until(lambda: fault.heals == 1, "the first heal")
        fault.fail.clear()
        await to_the_end(fake)

    (injection,) = run_schedule([(step(for_s=0.0), fault)], tmp_path, steer)
    assert injection.heal_proven
    assert fault.heals >= 2


def test_a_heal_that_fails_for_good_is_an_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("harness.run.steps.nemesis.HEAL_PAUSE_S", 0.0)
    fault = KillFault()
    fault.fail["heal"] = RuntimeError("odd")
    (injection,) = run_schedule([(step(for_s=0.0), fault)], tmp_path, to_the_end)
    assert injection.error == "heal: RuntimeError: odd"
    assert (fault.heals, injection.until_ns, injection.heal_proven) == (3, None, False)


def test_a_heal_that_hangs_times_out(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("harness.run.steps.nemesis.HEAL_S", 0.01)
    monkeypatch.setattr("harness.run.steps.nemesis.HEAL_PAUSE_S", 0.0)
    fault = KillFault()
    fault.heal_gate = asyncio.Event()
    (injection,) = run_schedule([(step(for_s=0.0), fault)], tmp_path, to_the_end)
    assert injection.error == "heal: the heal took more than 0.01 s"


def test_a_heal_gets_more_time_if_the_server_starts_slowly(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("harness.run.steps.nemesis.HEAL_S", 0.01)
    monkeypatch.setattr("harness.run.steps.nemesis.HEAL_PAUSE_S", 0.0)
    monkeypatch.setitem(globals(), "Nemesis", partial(Nemesis, restart_s=0.02))
    fault = KillFault()
    fault.heal_gate = asyncio.Event()
    (injection,) = run_schedule([(step(for_s=0.0), fault)], tmp_path, to_the_end)
    assert injection.error == "heal: the heal took more than 0.03 s"


def test_a_missing_target_is_an_error_of_the_injection(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(targets, "PRIMARY_WAIT_S", 0.01)
    fault = KillFault()

    async def steer(fake: FakeSchedule) -> None:
        for machine in fake.cluster.machines.values():
            machine.running = False
        await to_the_end(fake)

    (injection,) = run_schedule([(step(0.01, "primary"), fault)], tmp_path, steer)
    assert (injection.error or "").startswith("no target: for 0.01 s there was no primary to target")
    assert injection.idle, "it surely did nothing"
    assert (fault.injected, fault.heals) == ([], 0)


def test_a_step_that_was_not_due_is_not_injected(tmp_path: Path) -> None:
    fault = KillFault()

    async def steer(fake: FakeSchedule) -> None:
        await fake.nemesis.heal_all()

    (injection,) = run_schedule([(step(60.0), fault)], tmp_path, steer)
    assert injection.error == "the run ended before the fault was due"
    assert (injection.injected_ns, fault.injected, fault.heals) == (None, [], 0)


def test_a_later_step_hits_what_an_earlier_one_did(tmp_path: Path) -> None:
    faults = [KillFault(), KillFault()]
    plan = [
        (step(0, "replica", for_s=0.0, name="victim"), faults[0]),
        (step(0.01, "$victim", for_s=0.0), faults[1]),
    ]
    first, second = run_schedule(plan, tmp_path, to_the_end)
    assert first.targets == second.targets
    assert first.targets in (("n2",), ("n3",))


def test_healing_goes_on_when_its_caller_is_cancelled(tmp_path: Path) -> None:
    fault = KillFault()
    fault.heal_gate = asyncio.Event()

    async def steer(fake: FakeSchedule) -> None:
        await fake.until(lambda: bool(fault.held), "the injection")
        healing = asyncio.create_task(fake.nemesis.heal_all())
        await fault.healing.wait()
        healing.cancel()
        with pytest.raises(asyncio.CancelledError):
            await healing
        assert fault.heal_gate is not None
        fault.heal_gate.set()
        await fake.nemesis.heal_all()

    (injection,) = run_schedule([(step(), fault)], tmp_path, steer)
    assert injection.heal_proven
    assert fault.heals == 1


def test_damage_in_the_injection_log_is_reported_with_its_line(tmp_path: Path) -> None:
    path = tmp_path / "injections.jsonl"
    run_schedule([(step(for_s=0.0), KillFault())], tmp_path, to_the_end)
    lines = path.read_bytes().splitlines(keepends=True)
    path.write_bytes(b"".join(lines[:-1]) + lines[-1][:-5])
    assert [injection.until_ns for injection in recording.read_injections(path)] == [None]
    path.write_bytes(lines[0] + b"x\n" + lines[1])
    with pytest.raises(DamagedError, match=r"injections.jsonl:2: damaged line"):
        recording.read_injections(path)
    with pytest.raises(DamagedError, match="No such file"):
        recording.read_injections(tmp_path / "none")
