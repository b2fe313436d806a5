import asyncio
import errno
import math
import os
import signal
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from harness.analysis import run_analysis
from harness.api import LogComparison, ManualFailover
from harness.api.capabilities import Killable, PowerControl
from harness.api.contract import Contract, Failover, contract_for
from harness.api.progress import ProgressHooks
from harness.api.steps import Background, Heal, Inject, Sleep
from harness.api.system import NodeStatus, Role
from harness.api.workload import RESERVED
from harness.errors import DamagedError, DirectoryError, MissingError, NodeError, UsageError
from harness.files import safe_io
from harness.history.operation import Outcome, Reply
from harness.history.reader import read_recorded
from harness.history.recorder import LineFile, Spool
from harness.record import run_state
from harness.record.recording import Recording
from harness.record.result import RunResult
from harness.report import run_document
from harness.run import lifecycle, postmortem, signals
from harness.run.monitors import progress
from harness.run.read import final_reads
from harness.run.recover import recovery
from harness.run.steps.nemesis import Nemesis
from harness.scenario.timed_faults import TimedFault
from harness.verdict import Verdict
from tests.support.fakes.run import KILL, FakeRun
from tests.support.fakes.small_disk import SmallDisk
from tests.support.fakes.store import Appends, FakeClient, FakeCluster, FakeSystem, KillFault, ReportingSystem

pytestmark = pytest.mark.slow


class PhaseHook(ProgressHooks):
    """Does something when a phase begins."""

    def __init__(self, phase: str, action: Callable[[], None]) -> None:
        self.phase, self.action, self.phases = phase, action, list[str]()

    def on_phase(self, name: str) -> None:
        self.phases.append(name)
        if name == self.phase:
            self.action()


def interrupt(number: signal.Signals = signal.SIGINT) -> None:
    os.kill(os.getpid(), number)


def test_a_passing_run_goes_through_all_phases_and_saves_its_result(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path, KILL)
    fake.hooks = watch = PhaseHook("", lambda: None)
    result = fake.execute()
    assert result.verdict is Verdict.PASSED, fake.found(result)
    assert result.acknowledged > 10
    assert (result.lost, result.error, result.skipped, result.interrupted) == (0, None, None, False)
    assert [check.checker for check in result.checks] == ["preconditions", "survival"]
    assert result.timing.latency.p50 is not None
    assert result.timing.latency.p50 > 0
    (injection,) = result.injections
    assert injection.injection_proven
    assert injection.heal_proven
    assert fake.kept() == result
    assert watch.phases == ["up", "start", "run", "heal", "recover", "read", "logs", "check", "down"]
    assert set(result.state.incidents.seconds) == set(watch.phases)
    assert (fake.cluster.ups, fake.cluster.downs) == (1, 1)
    assert all(client.closed for client in fake.system.clients)


def test_the_record_can_be_checked_again(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path, KILL)
    fake.system.lose = {RESERVED + 5}
    result = fake.execute()
    again = run_analysis.analyze(Recording(tmp_path, system=fake.system, workload=fake.workload))  # type: ignore[arg-type]
    assert result.verdict is Verdict.FAILED
    assert (again.verdict, again.checks, again.injections) == (
        result.verdict,
        result.checks,
        result.injections,
    )


def test_final_reads_ask_every_node_for_everything(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path)
    fake.execute()
    went = run_state.read(tmp_path)
    assert went is not None
    assert (went.recovery.recovered, went.recovery.primary) == (True, "n1")
    seen: dict[str, set[Any]] = {node: set() for node in fake.system.nodes}
    written = set()
    for operation in read_recorded(tmp_path / "history.jsonl"):
        written.update(fake.workload.writes(operation))
        if operation.f == "peek":
            assert operation.process < 0
            assert operation.call_ns >= (went.workload.stopped_ns or 0)
            seen[operation.node or ""].update(fake.workload.sees(operation))
    assert all(elements == written for elements in seen.values())


def test_a_lost_write_is_a_violation(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path)
    fake.system.lose = {RESERVED + 1, RESERVED + 3}
    result = fake.execute()
    assert result.verdict is Verdict.FAILED
    assert (result.lost, result.forbidden) == (2, 2)
    assert f"lost ('k30', {RESERVED + 1})" in fake.found(result)


def test_recovery_is_a_recorded_write_after_the_last_heal(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path, TimedFault(fault="kill", target="all", at_s=0.05))
    result = fake.execute()
    (injection,) = result.injections
    last = [
        op
        for op in read_recorded(tmp_path / "history.jsonl")
        if op.f == "append" and op.process < 0 and op.outcome is Outcome.OK
    ][-1]
    assert last.call_ns >= (injection.until_ns or 0) > 0
    assert (last.return_ns or 0) > 0


class StablePrimarySystem(FakeSystem):
    """A store whose primary stays one until it is down."""

    leader: str | None = None

    def primary(self) -> str | None:
        if self.leader is None or not self.machines[self.leader].running:
            self.leader = super().primary()
        return self.leader


@pytest.mark.parametrize(("system", "failovers"), [(StablePrimarySystem, 1), (FakeSystem, 0)])
def test_a_failover_counts_if_the_final_reads_come_from_the_new_primary(
    tmp_path: Path, system: type[FakeSystem], failovers: int
) -> None:
    fake = FakeRun(tmp_path, TimedFault(fault="kill", target="primary", at_s=0.05))
    fake.system = system()
    result = fake.execute()
    assert result.verdict is Verdict.PASSED, fake.found(result)
    assert result.failovers == failovers
    went = run_state.read(tmp_path)
    assert went is not None
    assert (went.startup.first_primary, went.primary_before_ending) == ("n1", "n2")
    assert went.recovery.primary == ("n2" if failovers else "n1")


@pytest.mark.parametrize(("heals", "writes"), [((Heal(("down",)),), 1), ((), 2)])
def test_one_more_write_follows_the_return_of_a_node_that_was_down_until_the_clients_stopped(
    tmp_path: Path, heals: tuple[Heal, ...], writes: int
) -> None:
    # The clients outlast a step that heals. A timed heal may come after their time limit on a busy host.
    fake = FakeRun(tmp_path, steps=(Sleep(0.05), Inject("kill", "n2", "down"), *heals))
    fake.execute()
    went = run_state.read(tmp_path)
    assert went is not None and went.workload.stopped_ns is not None
    own = (op for op in read_recorded(tmp_path / "history.jsonl") if op.f == "append" and op.process < 0)
    assert sum(op.call_ns > went.workload.stopped_ns for op in own) == writes


def test_the_same_seed_gives_the_same_calls(tmp_path: Path) -> None:
    def calls(name: str) -> list[Any]:
        directory = tmp_path / name
        directory.mkdir()
        fake = FakeRun(directory, clients=1, rate=0.0)
        fake.execute()
        history = read_recorded(directory / "history.jsonl")
        return [(op.f, op.args) for op in history if op.process >= 0][:20]

    assert calls("one") == calls("two")


def test_evidence_and_logs_are_kept(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path)
    fake.system = ReportingSystem()
    result = fake.execute()
    assert result.verdict is Verdict.PASSED
    for node in fake.system.nodes:
        assert b"hello from" in (tmp_path / "evidence" / f"{node}.jsonl").read_bytes()
        assert (tmp_path / "logs" / node / "store.log").read_text() == f"log of {node}"
        assert not (tmp_path / "logs" / node / "missing").exists()


def test_a_log_that_cannot_be_fetched_makes_the_run_inconclusive(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fake = FakeRun(tmp_path)
    monkeypatch.setattr(fake.system, "log_files", lambda _: ("/broken",))
    result = fake.execute()
    assert [cause.key for cause in result.causes] == ["inconclusive/observers/logs"]
    assert "/broken of n1 was not fetched" in result.headline


class VerboseSystem(ReportingSystem):
    """Its nodes say more than is kept."""

    async def start(self, machine: Any) -> None:
        await super().start(machine)
        for _ in range(12):
            machine._config.on_line(machine.name, 1, b"x" * 100_000)


def test_a_run_with_truncated_evidence_is_inconclusive(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path, log_limit_mb=1)
    fake.system = VerboseSystem()
    warnings: list[str] = []
    fake.hooks.on_warning = warnings.append  # type: ignore[method-assign]
    result = fake.execute()
    assert result.headline == "evidence/n1.jsonl is truncated, because it reached 1 MB"
    assert result.headline in warnings
    assert (result.verdict, result.failovers) == (Verdict.INCONCLUSIVE, 0)
    again = run_analysis.analyze(Recording(tmp_path, system=fake.system, workload=fake.workload))  # type: ignore[arg-type]
    assert again.verdict is Verdict.INCONCLUSIVE


def test_a_run_is_skipped_if_the_machines_lack_a_capability(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path, TimedFault(fault="power-cut", target="n1", at_s=0.0), KILL)
    fake.faults[0].needs = (PowerControl,)
    result = fake.execute()
    assert result.skipped == "power-cut needs machines that can lose power, but these machines have no plug"
    assert result.verdict is Verdict.INCONCLUSIVE
    assert (fake.cluster.ups, fake.system.starts) == (0, [])
    assert fake.kept() == result


class Flies:
    pass


def test_a_skip_names_the_missing_capability_the_machines_and_the_system(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path, KILL)
    fake.faults[0].needs = (Flies,)
    missing = "kill needs the capability Flies, but neither the fake machines nor the system fake can do that"
    assert fake.execute().skipped == missing


@pytest.mark.parametrize(
    ("spoil", "said"),
    [
        (lambda fault: setattr(fault, "shown", False), "nothing shows that kill on n2 took effect"),
        (lambda fault: setattr(fault, "heal_proven", False), "nothing shows that kill on n2 was healed"),
        (lambda fault: fault.fail.update(inject=NodeError("no")), "kill on n2 went wrong"),
        (lambda fault: fault.fail.update(evidence=NodeError("no")), "kill on n2 went wrong"),
    ],
)
def test_a_fault_without_evidence_is_inconclusive(
    tmp_path: Path, spoil: Callable[[KillFault], None], said: str
) -> None:
    fake = FakeRun(tmp_path, KILL)
    spoil(fake.faults[0])
    result = fake.execute()
    assert result.verdict is Verdict.INCONCLUSIVE
    assert said in fake.found(result)


def test_a_violation_outranks_a_fault_without_evidence(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path, KILL)
    fake.faults[0].shown = False
    fake.system.lose = {RESERVED + 1}
    assert fake.execute().verdict is Verdict.FAILED


def test_a_fault_scheduled_after_the_end_of_the_run_is_inconclusive(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path, steps=(Background((Sleep(60), KILL.step)),))
    result = fake.execute()
    assert result.verdict is Verdict.INCONCLUSIVE
    assert result.injections[0].error == "the run ended before the fault was due"


@pytest.mark.parametrize("patience_s", [0.0, 30.0])
def test_clients_continue_until_a_late_fault_is_injected(tmp_path: Path, patience_s: float) -> None:
    fake = FakeRun(tmp_path, TimedFault(fault="kill", target="n2", at_s=0.05, for_s=0.1))
    fake.prepare = lambda cluster: setattr(cluster, "patience_s", patience_s)
    gate = fake.faults[0].inject_gate = asyncio.Event()

    async def slowly(run: asyncio.Task[RunResult]) -> None:
        while not fake.faults[0].injected:
            await asyncio.sleep(0.01)
        await asyncio.sleep(2 * fake.scenario.time_limit_s)  # the clients began before
        gate.set()

    fake.beside = slowly
    result = fake.execute()
    (injection,) = result.injections
    assert result.verdict is Verdict.PASSED, fake.found(result)
    went = run_state.read(tmp_path)
    assert went is not None and went.workload.stopped_ns is not None and injection.injected_ns is not None
    assert went.workload.stopped_ns >= injection.injected_ns
    if patience_s:  # the scenario's time stood still, so the fault lasts, and the clients work after its heal
        assert (
            injection.injected_ns + 90_000_000
            <= injection.healing_ns
            <= injection.until_ns
            < went.workload.stopped_ns
        )


def test_a_run_without_an_acknowledged_write_is_inconclusive(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path)

    async def only_the_harness(client: FakeClient, value: int) -> None:
        if client.process >= 0:
            raise ConnectionError("refused")

    fake.system.before_append = only_the_harness
    result = fake.execute()
    assert result.verdict is Verdict.INCONCLUSIVE
    assert "no client write was acknowledged" in fake.found(result)
    assert result.unknown > 0


def test_a_run_without_a_recovery_is_inconclusive(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path, recovery_s=0.2)
    fake.hooks = PhaseHook("recover", lambda: setattr(fake.system, "primary_rules", False))
    result = fake.execute()
    assert result.verdict is Verdict.INCONCLUSIVE
    assert "the system did not recover" in fake.found(result)
    assert "waiting for a majority" in str(result.checks[0].findings)


def test_a_scenario_may_expect_that_the_system_does_not_recover(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path, recovery_s=0.2, expect={"recovered": False})
    fake.hooks = PhaseHook("recover", lambda: setattr(fake.system, "primary_rules", False))
    verdicts = {check.checker: check.verdict for check in fake.execute().checks}
    assert (verdicts["preconditions"], verdicts["expectations"]) == (Verdict.PASSED, Verdict.PASSED)
    went = run_state.read(tmp_path)
    assert went is not None
    assert went.recovery.recovered is False


@pytest.mark.parametrize("expected", [True, False])
def test_a_recovery_that_was_broken_off_is_unknown(tmp_path: Path, expected: bool) -> None:
    fake = FakeRun(tmp_path, recovery_s=50.0, expect={"recovered": expected})

    def stop() -> None:
        fake.system.primary_rules = False
        interrupt()
        interrupt()

    fake.hooks = PhaseHook("recover", stop)
    fake.execute()
    went = run_state.read(tmp_path)
    assert went is not None
    assert (went.recovery.recovered, went.termination.interrupted) == (None, True)
    again = run_analysis.analyze(Recording(tmp_path, system=fake.system, workload=fake.workload))  # type: ignore[arg-type]
    assert again.verdict is Verdict.INCONCLUSIVE
    assert "expectations" in [check.checker for check in again.checks]


def test_a_stray_cancellation_in_a_status_call_ends_the_run_as_an_error(tmp_path: Path) -> None:
    async def gives_up(node: str) -> NodeStatus:
        raise asyncio.CancelledError

    fake = FakeRun(tmp_path)
    fake.hooks = PhaseHook("recover", lambda: setattr(fake.system, "status", gives_up))
    result = fake.execute()
    assert result.verdict is Verdict.ERROR
    assert result.error == "the status of n1 raised CancelledError although it was not canceled"
    assert "the run ended before it was known whether the system recovers" in fake.found(result)
    assert fake.cluster.downs == 1


def test_an_error_during_an_interrupted_setup_is_reported(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path)

    async def up() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            raise NodeError("n1 can't be switched off half-way")

    def prepare(cluster: FakeCluster) -> None:
        cluster.up = up  # type: ignore[method-assign]

    fake.prepare = prepare
    fake.hooks = PhaseHook("up", lambda: asyncio.get_running_loop().call_later(0.05, interrupt))
    result = fake.execute()
    assert result.interrupted
    assert result.error == "n1 can't be switched off half-way"


def test_failed_final_reads_are_inconclusive_and_name_the_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("harness.run.read.final_reads.PAUSE_S", 0.0)
    monkeypatch.setattr("harness.run.read.final_reads.PATIENCE_S", 0.0)
    fake = FakeRun(tmp_path)
    fake.system.refuse_reads_of = {"n3"}
    result = fake.execute()
    assert result.verdict is Verdict.INCONCLUSIVE
    assert "the final reads of n3 failed: ConnectionError: n3 is gone" in str(result.checks[0].findings)


def test_a_node_that_is_just_starting_is_read_once_it_answers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Starting(set[str]):
        refusals = 2 * final_reads.ATTEMPTS

        def __contains__(self, node: object) -> bool:
            self.refusals -= node == "n3"
            return node == "n3" and self.refusals > 0

    monkeypatch.setattr("harness.run.read.final_reads.PAUSE_S", 0.0)
    fake = FakeRun(tmp_path)
    fake.system.refuse_reads_of = Starting()
    assert fake.execute().verdict is Verdict.PASSED
    assert fake.system.refuse_reads_of.refusals <= 0


def test_a_checker_that_fails_is_an_error_of_its_own(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path)
    fake.workload = Appends("Crash", "Survival")
    result = fake.execute()
    assert result.verdict is Verdict.ERROR
    assert "ZeroDivisionError: of the checker" in fake.found(result)
    assert "fakes/store.py" in str(result.checks[1].findings[0].lines)
    assert result.checks[2].verdict is Verdict.PASSED


def test_a_violation_outranks_a_failed_checker_and_a_checker_that_is_not_there(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path)
    fake.workload = Appends("Crash", "Nowhere", "Survival")
    fake.system.lose = {RESERVED + 1}
    result = fake.execute()
    assert result.verdict is Verdict.FAILED
    assert [check.verdict for check in result.checks[1:]] == [
        Verdict.ERROR,
        Verdict.ERROR,
        Verdict.FAILED,
    ]


@pytest.mark.parametrize(
    "error", [NodeError("n1 has no disk"), MissingError("install nft"), RuntimeError("odd")]
)
def test_machines_that_do_not_come_up_are_an_error(tmp_path: Path, error: Exception) -> None:
    fake = FakeRun(tmp_path, KILL)
    fake.prepare = lambda cluster: setattr(cluster, "fail_up", error)
    result = fake.execute()
    assert result.verdict is Verdict.ERROR
    assert str(error) in (result.error or "")
    assert "Traceback" in (tmp_path / "error.txt").read_text()
    assert fake.cluster.downs == 1
    assert fake.kept() == result


def test_a_system_that_does_not_come_up_names_nodes_notes_and_logs(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path, ready_s=0.2)
    fake.system.primary_rules = False
    result = fake.execute()
    assert result.verdict is Verdict.ERROR
    assert "n1 is replica (waiting for a majority)" in (result.error or "")
    assert f"logs: {tmp_path / 'logs'}" in (result.error or "")
    assert fake.cluster.downs == 1


def test_an_error_in_the_set_up_is_kept(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path)
    fake.system.fail_setup = UsageError("no such binary")
    result = fake.execute()
    assert (result.verdict, result.error) == (Verdict.ERROR, "no such binary")


def test_a_system_that_other_hosts_can_write_to_causes_a_warning(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path)
    fake.prepare = lambda cluster: setattr(cluster, "exposed", "n1: no firewall")
    fake.system.ports = {"server": 7000}
    (warning,) = fake.execute().warnings
    assert warning.startswith("other hosts can use port 7000 (server) of ")
    assert warning.endswith("without a password (n1: no firewall)")


def test_a_failed_teardown_is_only_a_warning(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path, KILL)
    fake.prepare = lambda cluster: setattr(cluster, "fail_down", NodeError("n3 is stuck"))
    result = fake.execute()
    assert result.verdict is Verdict.PASSED
    assert result.warnings == ("the teardown failed: NodeError: n3 is stuck",)
    assert fake.kept() == result


def test_machines_are_torn_down_even_if_healing_breaks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def broken(nemesis: Nemesis) -> None:
        raise RuntimeError("a defect of the nemesis")

    monkeypatch.setattr(Nemesis, "heal_all", broken)
    fake = FakeRun(tmp_path)
    result = fake.execute()
    assert (result.verdict, result.error) == (Verdict.ERROR, "RuntimeError: a defect of the nemesis")
    assert fake.cluster.downs == 1


def test_results_are_on_disk_before_the_teardown(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path)
    seen: list[bool] = []
    fake.hooks = PhaseHook("down", lambda: seen.append((tmp_path / "results.json").exists()))
    fake.execute()
    assert seen == [True]


def test_a_client_error_ends_the_run_and_an_earlier_violation_stands(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path, KILL, rate=0.0, time_limit_s=60)

    async def odd(client: FakeClient, value: int) -> None:
        if value == RESERVED + 50:
            raise UsageError("mine.py: no such thing")

    fake.system.before_append = odd
    fake.system.lose = {RESERVED + 5}
    result = fake.execute()
    assert result.error == "mine.py: no such thing"
    assert result.verdict is Verdict.FAILED
    assert fake.cluster.downs == 1


@pytest.mark.parametrize("phase", ["up", "start", "run", "heal", "recover", "read", "logs", "check", "down"])
@pytest.mark.parametrize("number", signals.SIGNALS)
def test_one_interrupt_in_any_phase_stops_the_run_cleanly(
    tmp_path: Path, phase: str, number: signal.Signals
) -> None:
    fake = FakeRun(tmp_path, KILL, time_limit_s=0.3)
    fake.hooks = watch = PhaseHook(
        phase, lambda: interrupt(number) if watch.phases.count(phase) == 1 else None
    )
    result = fake.execute()
    assert watch.phases[-1] == "down"
    assert fake.cluster.downs == 1
    assert fake.kept() == result
    early = phase in ("up", "start", "run")
    assert result.interrupted is early
    assert result.verdict is (Verdict.INCONCLUSIVE if early else Verdict.PASSED)
    if phase not in ("up", "start"):
        went = run_state.read(tmp_path)
        assert went is not None
        assert went.recovery.recovered
        assert any(op.f == "peek" for op in read_recorded(tmp_path / "history.jsonl"))
    assert signal.getsignal(signal.SIGTERM) == signal.SIG_DFL


def test_an_interrupted_run_still_reports_its_violation(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path, time_limit_s=60.0)
    fake.system.lose = {RESERVED + 5}

    async def beside(run: asyncio.Task[RunResult]) -> None:
        while fake.system.offset < 30:
            await asyncio.sleep(0.01)
        interrupt()

    fake.beside = beside
    result = fake.execute()
    assert (result.verdict, result.interrupted) == (Verdict.FAILED, True)


def test_the_second_interrupt_heals_and_stops(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path, TimedFault(fault="kill", target="n2", at_s=0.0), time_limit_s=60.0)

    async def beside(run: asyncio.Task[RunResult]) -> None:
        while not fake.faults[0].held:
            await asyncio.sleep(0.01)
        hang = asyncio.Event()

        async def stuck(client: FakeClient, value: int) -> None:
            await hang.wait()

        fake.system.before_append = stuck
        interrupt()
        await asyncio.sleep(0.05)
        assert not run.done()
        interrupt()

    fake.beside = beside
    fake.scenario = msgspec.structs.replace(fake.scenario, operation_timeout_s=50.0)
    result = fake.execute()
    assert (result.verdict, result.interrupted, result.checks) == (Verdict.INCONCLUSIVE, True, ())
    assert fake.faults[0].heals >= 1
    assert fake.cluster.machines["n2"].running
    assert fake.cluster.downs == 1
    (injection,) = run_analysis.analyze(
        Recording(tmp_path, system=fake.system, workload=fake.workload)
    ).injections  # type: ignore[arg-type]
    assert injection.heal_proven


def test_two_interrupts_abort_the_checkers(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def slow(*_: Any, **__: Any) -> RunResult:
        interrupt()
        interrupt()
        raise AssertionError("the second interrupt breaks this off")

    monkeypatch.setattr(lifecycle, "analyze", slow)
    fake = FakeRun(tmp_path)
    result = fake.execute()
    assert (result.verdict, result.interrupted, result.error) == (Verdict.INCONCLUSIVE, True, None)
    assert fake.cluster.downs == 1


class Connected(FakeSystem):
    """A system that keeps connections, and notes how often the machines had gone when it was to drop them."""

    def __init__(self, fake: FakeRun, failure: Exception | None = None, *, hangs: bool = False) -> None:
        super().__init__()
        self.fake, self.failure, self.hangs = fake, failure, hangs
        self.downs: list[int] = []

    async def disconnect(self) -> None:
        self.downs.append(self.fake.cluster.downs)
        if self.failure is not None:
            raise self.failure
        if self.hangs:
            await asyncio.Event().wait()


def test_connections_that_a_system_keeps_are_dropped_before_the_machines_go(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path)
    fake.system = system = Connected(fake)
    assert fake.execute().verdict is Verdict.PASSED
    assert system.downs == [0]
    assert fake.cluster.downs == 1


def test_connections_that_are_not_dropped_do_not_keep_the_machines_up(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path)
    fake.system = Connected(fake, OSError("stuck"))
    result = fake.execute()
    assert (result.verdict, fake.cluster.downs) == (Verdict.PASSED, 1)
    assert result.warnings == ("the teardown failed: OSError: stuck",)


def test_a_disconnect_that_hangs_does_not_block_the_teardown(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(postmortem, "DISCONNECT_S", 0.05)
    fake = FakeRun(tmp_path)
    fake.system = Connected(fake, hangs=True)
    result = fake.execute()
    assert (result.verdict, fake.cluster.downs) == (Verdict.PASSED, 1)
    assert result.warnings == ("the teardown failed: TimeoutError: ",)


@pytest.mark.parametrize("phase", ["up", "start", "run", "recover", "read"])
def test_being_cancelled_heals_tears_down_and_keeps_the_record(tmp_path: Path, phase: str) -> None:
    fake = FakeRun(tmp_path, TimedFault(fault="kill", target="n2", at_s=0.0))
    fake.prepare = lambda cluster: setattr(cluster, "up_gate", asyncio.Event() if phase == "up" else None)
    reached = asyncio.Event()
    fake.hooks = PhaseHook(phase, reached.set)

    async def beside(run: asyncio.Task[RunResult]) -> None:
        await reached.wait()
        if phase == "run":
            while not fake.faults[0].held:
                await asyncio.sleep(0.005)
        run.cancel()

    fake.beside = beside
    with pytest.raises(asyncio.CancelledError):
        fake.execute()
    assert fake.cluster.downs == 1
    assert phase in ("up", "start") or fake.cluster.machines["n2"].running
    went = run_state.read(tmp_path)
    assert went is not None
    assert went.termination.interrupted
    again = run_analysis.analyze(Recording(tmp_path, system=fake.system, workload=fake.workload))  # type: ignore[arg-type]
    assert again.verdict is Verdict.INCONCLUSIVE


def test_a_full_disk_under_the_history_ends_the_run_cleanly(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    disks: dict[str, SmallDisk] = {}

    def small(self: Spool, path: Path) -> LineFile:
        disks[path.name] = SmallDisk(room=4000 if path.name == "history.jsonl" else 10**6, chunk=1000)
        return self.adopt(path, disks[path.name])

    monkeypatch.setattr(Spool, "open", small)
    fake = FakeRun(tmp_path, TimedFault(fault="kill", target="n2", at_s=0.0), rate=0.0, time_limit_s=30.0)
    result = fake.execute()
    assert result.verdict is Verdict.ERROR
    assert "history.jsonl: No space left on device" in (result.error or "")
    assert fake.faults[0].heals >= 1
    assert fake.cluster.downs == 1
    (tmp_path / "history.jsonl").write_bytes(disks["history.jsonl"].data)
    assert len(list(read_recorded(tmp_path / "history.jsonl"))) > 3


def test_an_event_loop_exception_is_a_warning_and_prints_nothing(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], caplog: pytest.LogCaptureFixture
) -> None:
    def complain() -> None:
        context = {"message": "store.log: the log ends here", "exception": OSError("No space left")}
        for _ in range(2):
            asyncio.get_running_loop().call_exception_handler(context)

    fake = FakeRun(tmp_path)
    fake.hooks = PhaseHook("run", complain)
    result = fake.execute()
    assert result.verdict is Verdict.PASSED
    assert result.warnings == ("store.log: the log ends here: No space left",)
    assert "OSError: No space left" in (tmp_path / "error.txt").read_text()
    assert (capsys.readouterr().err, caplog.records) == ("", [])


def test_a_run_whose_state_cannot_be_saved_is_checked_and_is_an_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write = safe_io.write

    def full(path: Path, data: bytes) -> None:
        if path.name == "course.json":
            raise DirectoryError(f"{path}: {os.strerror(errno.ENOSPC)}")
        write(path, data)

    monkeypatch.setattr(safe_io, "write", full)
    result = FakeRun(tmp_path).execute()
    assert result.verdict is Verdict.ERROR
    assert "course.json: No space left on device" in str(result.error)
    assert [check.verdict for check in result.checks] == [Verdict.PASSED] * len(result.checks)


def test_results_that_cannot_be_written_are_an_error_in_the_result(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write = safe_io.write

    def full(path: Path, data: bytes) -> None:
        if path.name in ("results.json", "course.json"):
            raise MissingError(f"{path}: {os.strerror(errno.ENOSPC)}")
        write(path, data)

    monkeypatch.setattr(safe_io, "write", full)
    fake = FakeRun(tmp_path)
    fake.system.lose = {RESERVED + 1}
    result = fake.execute()
    assert "No space left" in (result.error or "")
    assert result.verdict in (Verdict.FAILED, Verdict.ERROR)
    assert fake.cluster.downs == 1


def test_a_killed_harness_leaves_a_record_that_does_not_pass(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path, KILL)
    fake.execute()
    (tmp_path / "course.json").unlink()
    result = run_analysis.analyze(Recording(tmp_path, system=fake.system, workload=fake.workload))  # type: ignore[arg-type]
    assert result.verdict in (Verdict.INCONCLUSIVE, Verdict.FAILED)
    assert "the harness was killed before the run was over" in fake.found(result)
    assert not result.interrupted, "nobody asked it to stop"


def test_a_harness_that_was_killed_during_the_analysis_does_not_pass(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path, KILL)
    assert fake.execute().verdict is Verdict.PASSED
    (tmp_path / "results.json").unlink()
    result = run_analysis.analyze(Recording(tmp_path, system=fake.system, workload=fake.workload))  # type: ignore[arg-type]
    assert result.verdict is Verdict.INCONCLUSIVE
    assert "the harness was killed before it had checked the run" in fake.found(result)


def test_a_truncated_history_is_checked_with_a_warning(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path)
    fake.execute()
    path = tmp_path / "history.jsonl"
    path.write_bytes(path.read_bytes()[:-4])
    result = run_analysis.analyze(Recording(tmp_path, system=fake.system, workload=fake.workload))  # type: ignore[arg-type]
    assert result.warnings == ("the last line of the history was cut off and is left out",)
    path.write_bytes(path.read_bytes().replace(b'"call"', b'"cull"', 1))
    with pytest.raises(DamagedError, match=r"history.jsonl:\d+: damaged line"):
        run_analysis.analyze(Recording(tmp_path, system=fake.system, workload=fake.workload))  # type: ignore[arg-type]


def test_the_analysis_refuses_a_directory_without_a_run_and_a_damaged_run(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=r"not the directory of a run: there is no scenario.json in it"):
        run_analysis.analyze(Recording(tmp_path))
    fake = FakeRun(tmp_path)
    fake.execute()
    for name in ("scenario.json", "course.json"):
        whole = (tmp_path / name).read_bytes()
        (tmp_path / name).write_bytes(whole[:-10])
        with pytest.raises(DamagedError, match=f"{name}: damaged"):
            run_analysis.analyze(Recording(tmp_path, system=fake.system, workload=fake.workload))  # type: ignore[arg-type]
        (tmp_path / name).write_bytes(whole)


def test_a_capability_found_missing_after_startup_skips_the_run(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path, KILL)
    fake.faults[0].needs = (Killable,)

    def learn_late(cluster: FakeCluster) -> None:
        up = cluster.up

        async def up_and_learn() -> None:
            await up()
            cluster.missing["Killable"] = "n1: nobody may kill here"

        cluster.up = up_and_learn  # type: ignore[method-assign]

    fake.prepare = learn_late
    result = fake.execute()
    assert result.verdict is Verdict.INCONCLUSIVE
    assert result.skipped == "kill needs machines whose processes can be killed, but n1: nobody may kill here"
    assert (fake.cluster.ups, fake.cluster.downs) == (1, 1)


def test_a_machine_that_is_lost_ends_the_run_as_an_error(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path, time_limit_s=1000.0)

    def lose_one(cluster: FakeCluster) -> None:
        async def lost() -> str:
            while not any(machine.running for machine in cluster.machines.values()):
                await asyncio.sleep(0.01)
            return "n2 is gone; store said last: help"

        cluster.lost = lost  # type: ignore[attr-defined]

    fake.prepare = lose_one
    result = fake.execute()
    assert result.verdict is Verdict.ERROR
    assert result.error == "n2 is gone; store said last: help"
    assert fake.cluster.downs == 1


class Promotable(FakeSystem, ManualFailover):
    """A store that has no primary from the recovery on, until an operator promotes a node."""

    def contract(self) -> Contract:
        return contract_for(self.mode, self.nodes, failover=Failover.MANUAL)

    async def promote(self, node: str, *, force: bool = False) -> None:
        assert (node, force) == (self.nodes[0], True)
        self.primary_rules = True


class Comparable(Promotable, LogComparison):
    """One whose nodes can be compared as well: the first has most."""

    async def compare(self, one: str, other: str) -> int | None:
        return self.nodes.index(other) - self.nodes.index(one)


class Incomparable(Promotable, LogComparison):
    """One whose nodes may each have something that the others lack."""

    async def compare(self, one: str, other: str) -> int | None:
        return None


def without_a_primary(directory: Path, system: FakeSystem, **changes: Any) -> tuple[FakeRun, RunResult]:
    fake = FakeRun(directory, KILL, **changes)
    fake.system = system
    fake.hooks = PhaseHook("recover", lambda: setattr(system, "primary_rules", False))
    return fake, fake.execute()


def test_an_operator_promotes_a_node_if_the_nodes_can_be_compared(tmp_path: Path) -> None:
    fake, result = without_a_primary(tmp_path, Comparable())
    assert result.verdict is Verdict.PASSED, fake.found(result)
    assert [injection.compared for injection in result.injections] == [(), ("n1", "n2", "n3")]
    assert result.injections[-1].targets == ("n1",)


@pytest.mark.parametrize("kind", [Promotable, Incomparable])
def test_no_node_is_promoted_if_the_nodes_cannot_be_compared(tmp_path: Path, kind: type[FakeSystem]) -> None:
    fake, result = without_a_primary(tmp_path, kind())
    assert result.verdict is Verdict.INCONCLUSIVE
    assert "the system did not recover" in fake.found(result)
    assert len(result.injections) == 1
    assert ("cannot be compared" in str(result.checks)) is (kind is Incomparable)


def test_no_node_is_promoted_if_the_scenario_expects_no_recovery(tmp_path: Path) -> None:
    _, result = without_a_primary(tmp_path, Comparable(), expect={"recovered": "no"})
    assert len(result.injections) == 1


@pytest.mark.parametrize("error", [KeyError("lag"), AssertionError()])
def test_an_exception_in_a_sample_of_the_status_makes_the_run_inconclusive(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, error: Exception
) -> None:
    async def broken(*_: object) -> None:
        raise error

    monkeypatch.setattr(progress, "ask_when_free", broken)
    result = FakeRun(tmp_path).execute()
    assert result.verdict is Verdict.INCONCLUSIVE
    assert type(error).__name__ in result.headline
    assert "key: inconclusive/observers/status-sampling" in run_document.lines(result, short=True)
    assert (tmp_path / "error.txt").read_text().count("in broken") == 1


@pytest.mark.parametrize(
    ("function", "observer"),
    [
        ("harness.record.starvation.watch", "starvation-watch"),
        ("harness.run.recover.promotion.run_on_call_operator", "on-call-operator"),
        ("harness.run.workload.clients.watch", "saturation-watch"),
    ],
)
def test_a_background_task_that_fails_makes_the_run_inconclusive(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, function: str, observer: str
) -> None:
    async def broken(*_: object) -> None:
        raise KeyError("lag")

    monkeypatch.setattr(function, broken)
    result = FakeRun(tmp_path).execute()
    assert result.verdict is Verdict.INCONCLUSIVE
    assert [cause.key for cause in result.causes] == [f"inconclusive/observers/{observer}"]


class Int64(int):
    """Like the integers that pymongo returns."""


class Name(str):
    __slots__ = ()


def test_a_status_may_contain_subclasses_of_int_and_str(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fake = FakeRun(tmp_path)
    answer = fake.system.status

    async def status(node: str) -> NodeStatus:
        return replace(await answer(node), epoch=Int64(7), note=Name("ok"), replicas={Name("n2"): Int64(1)})

    monkeypatch.setattr(fake.system, "status", status)
    assert fake.execute().verdict is Verdict.PASSED
    assert '"epoch":7' in (tmp_path / "status.jsonl").read_text()


def test_a_node_without_a_status_in_the_end_is_named_with_the_reason(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fake = FakeRun(tmp_path)
    answer = fake.system.status

    async def status(node: str) -> NodeStatus:
        if node == "n3":
            raise NodeError("n3: wrong password")
        return await answer(node)

    monkeypatch.setattr(recovery, "STILL_S", 0.1)
    monkeypatch.setattr(fake.system, "status", status)
    fake.execute()
    assert "no status from n3: wrong password" in (tmp_path / run_state.STATE_FILE).read_text()


class SlowToJoin(FakeSystem):
    """n3 has no role for its first `statuses` answers, and no data for its first `reads`."""

    def __init__(self, statuses: float, reads: float) -> None:
        super().__init__()
        self.statuses, self.reads = statuses, reads

    async def status(self, node: str) -> NodeStatus:
        self.statuses -= node == "n3"
        if node == "n3" and self.statuses >= 0:
            return NodeStatus(role=Role.UNKNOWN, note="loading")
        return await super().status(node)

    async def peek(self, client: Any, node: str, keys: Sequence[str]) -> Reply:
        self.reads -= node == "n3"
        if node == "n3" and self.reads >= 0:
            return Reply(value=[[] for _ in keys], node=node)
        return await super().peek(client, node, keys)


def test_the_clients_begin_when_every_node_has_its_role_and_the_first_write(tmp_path: Path) -> None:
    run, left = FakeRun(tmp_path, ready_s=50), list[float]()
    system = run.system = SlowToJoin(statuses=3, reads=2)
    run.hooks = PhaseHook("run", lambda: left.extend((system.statuses, system.reads)))
    assert run.execute().verdict is Verdict.PASSED
    assert max(left) < 0


def test_a_node_that_never_gets_a_role_is_named(tmp_path: Path) -> None:
    run = FakeRun(tmp_path)
    run.system = SlowToJoin(statuses=math.inf, reads=0)
    assert "n3 has no role (loading)" in run.execute().error


def test_a_replica_that_never_shows_the_first_write_is_left_to_the_checkers(tmp_path: Path) -> None:
    run = FakeRun(tmp_path)
    run.system = SlowToJoin(statuses=0, reads=math.inf)
    result = run.execute()
    assert result.error is None
    assert "started before the first write was visible on n3" in " ".join(result.warnings)
