"""Every output reports a process that crashed, and a failed start ends the run at once."""

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from harness.analysis import run_analysis
from harness.analysis.preconditions import check_preconditions
from harness.api.machine import MACHINE, Machine, UnexpectedExit, describe_unexpected_exits
from harness.api.run_state import Ending, Incidents, Recovery, RunState, WorkloadResult
from harness.api.workload import RESERVED
from harness.history.operation import Reply
from harness.history.recorder import Spool
from harness.record import summary
from harness.record.recording import Recording
from harness.report import run_document, run_page
from harness.verdict import Verdict, exit_code
from tests.support.fakes.run import FakeRun
from tests.support.fakes.store import FakeSystem, open_run
from tests.support.new_adapter import run_new_adapter

UNEXPECTED_EXIT = UnexpectedExit(
    node="n2", process="store", at_ns=5_000, status=65, last_line="wrong checksum", log="logs/n2/store.log"
)
WORDS = "store on n2 exited with status 65: wrong checksum (logs/n2/store.log)"


@pytest.mark.parametrize(
    ("unexpected_exit", "words"),
    [
        (UNEXPECTED_EXIT, WORDS),
        (UnexpectedExit(node="n1", process="x", at_ns=0, status=-9), "x on n1 was killed by SIGKILL"),
        (UnexpectedExit(node="n1", process="x", at_ns=0, status=-40), "x on n1 was killed by signal 40"),
        (
            UnexpectedExit(node="n1", process=MACHINE, at_ns=0, status=-9, last_line="OSError"),
            "the machine n1 crashed, and all its processes ended: OSError",
        ),
    ],
)
def test_an_unexpected_exit_is_described_by_its_exit_status_or_signal(
    unexpected_exit: UnexpectedExit, words: str
) -> None:
    assert unexpected_exit.description == words


def test_an_unexpected_exit_is_signalled_and_its_time_counts_from_the_origin(tmp_path: Path) -> None:
    with Spool(threaded=False) as spool:
        run = open_run(spool, tmp_path, FakeSystem())
        assert not run.process_exited.is_set()
        run.cluster.config.on_unexpected_exit(
            replace(UNEXPECTED_EXIT, at_ns=run.clock.origin.monotonic_ns + 3_000)
        )
    assert run.process_exited.is_set()
    assert [unexpected_exit.at_ns for unexpected_exit in run.state.incidents.unexpected_exits] == [3_000]


class DyingSystem(FakeSystem):
    """A store whose process on n2 dies at its start, while nobody is primary."""

    async def start(self, machine: Machine) -> None:
        await super().start(machine)
        if machine.name == "n2":
            self.primary_rules = False
            machine._config.on_unexpected_exit(UNEXPECTED_EXIT)  # type: ignore[attr-defined]


def test_a_node_that_crashes_at_its_start_ends_the_run_at_once(tmp_path: Path) -> None:
    fake = FakeRun(
        tmp_path, ready_s=10_000.0
    )  # a wait to the end would be cut off by the time limit of the fake run
    fake.system = DyingSystem()
    result = fake.execute()
    assert result.verdict is Verdict.ERROR
    assert exit_code(result.verdict) == 3
    assert result.error is not None
    assert result.error.startswith(f"fake did not come up: {WORDS}; logs: {tmp_path}")
    assert [unexpected_exit.node for unexpected_exit in result.state.incidents.unexpected_exits] == ["n2"]


def test_an_unexpected_exit_during_the_run_is_reported_and_makes_the_run_inconclusive(
    tmp_path: Path,
) -> None:
    fake = FakeRun(tmp_path)

    async def die(client: Any, value: int) -> Reply | None:
        if value == RESERVED + 10:  # some way into the clients' own writes
            fake.cluster.config.on_unexpected_exit(UNEXPECTED_EXIT)  # type: ignore[misc]
        return None

    fake.system.before_append = die  # type: ignore[assignment]
    result = fake.execute()
    assert result.verdict is Verdict.INCONCLUSIVE, result
    (unexpected_exit,) = result.state.incidents.unexpected_exits
    assert unexpected_exit.description == WORDS
    line = describe_unexpected_exits(result.state.incidents.unexpected_exits)[0]
    assert line.endswith(WORDS)
    assert f"exited: {line}" in list(run_document.lines(result))
    assert (
        summary.summarize(result, directory=None).state.incidents.unexpected_exits
        == result.state.incidents.unexpected_exits
    )
    assert WORDS in run_page.write_run(Recording(tmp_path)).read_text()
    again = run_analysis.analyze(Recording(tmp_path, system=fake.system, workload=fake.workload))  # type: ignore[arg-type]
    assert again.state.incidents.unexpected_exits == result.state.incidents.unexpected_exits, (
        "it is on record"
    )


@pytest.mark.parametrize(
    "went",
    [
        RunState(
            workload=WorkloadResult(started_ns=1, stopped_ns=9),
            incidents=Incidents(unexpected_exits=(UNEXPECTED_EXIT,)),
            endings=(Ending(recovery=Recovery(recovered=False)),),
        ),
        RunState(
            workload=WorkloadResult(started_ns=1, stopped_ns=9),
            incidents=Incidents(unexpected_exits=(UNEXPECTED_EXIT,)),
            endings=(Ending(recovery=Recovery(recovered=True, problems=("n2 did not answer",))),),
        ),
    ],
)
def test_a_failed_recovery_lists_the_unexpected_exits(went: RunState) -> None:
    result = check_preconditions(went, [], acknowledged=5, planned=0)
    (finding,) = result.findings
    assert finding.verdict is Verdict.INCONCLUSIVE
    assert finding.lines[-1] == f"at 0.000 s {WORDS}"


CRASHES_AT_A_RESTART = """
MineSystem.__bases__ = (api.System, api.LogComparison)
del MineSystem.promote

class MineSystem(MineSystem):
    async def start(self, machine):
        if not await machine.exists(f"{machine.directory}/server.py"):
            return await super().start(machine)
        await machine.start("server", ["sh", "-c", "echo 'fatal error: fault'; echo 'main.main()'; exit 2"])
"""


@pytest.mark.slow
@pytest.mark.needs("machines")
def test_a_server_that_exits_at_every_start_fails_the_run(tmp_path: Path) -> None:
    command = ("run", "s.yaml", "--json", "--set", "recovery_s=10")
    done = run_new_adapter(tmp_path, CRASHES_AT_A_RESTART, *command, fault="kill: {}")
    result = done.json
    assert (done.code, result["lost"]) == (1, None)
    assert [cause["key"] for cause in result["causes"]] == ["servers/failed-recovery/panic/fault"]
    assert f"left {result['acknowledged']:,} acknowledged write" in result["headline"]
    assert "unreadable: server on n1 exited with status 2: fatal error: fault" in result["headline"]


def test_a_crash_loop_is_described_in_one_line() -> None:
    exits = [
        replace(UNEXPECTED_EXIT, last_line=line) for line in ("0:09 stop", "0:10 stop", "0:11 disk full")
    ]
    loop, other = describe_unexpected_exits(exits)
    assert "0:09 stop" in loop and loop.endswith("; this happened 2 times")
    assert other.endswith(exits[2].description)
