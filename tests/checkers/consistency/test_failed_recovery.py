"""A server that keeps exiting after covered faults is a violation, unless something else may explain it."""

import signal

import pytest
from msgspec.structs import replace

from checkers.consistency.liveness import Liveness
from harness.api import Evidence, Failover, Mode, Role, UnexpectedExit, Verdict
from harness.api.crash_loops import CONTAINER
from harness.api.observer import StatusSample
from nodes.backends.process_output import find_exit_reason
from tests.support.checkers.recorded_runs import NODES, STOPPED, Script, ms

DOWN = {"recovered": False, "settled": False}


def after(fault="power-cut", nodes=NODES, **settings):
    script = Script(Mode.QUORUM, nodes, reports=False, **settings)
    script.append(1, at=100)
    script.append(2, at=200)
    script.injection(fault, *nodes, at=1000, until=2000)
    return script


def exits(nodes=NODES, *, times=6, every_ms=2000, status=1, line="snapshot is empty"):
    crash = UnexpectedExit(node="", process="store", at_ns=0, status=status, last_line=line)
    moments = (ms(STOPPED + every_ms * number) for number in range(1, times + 1))
    return tuple(replace(crash, node=node, at_ns=at_ns) for at_ns in moments for node in nodes)


def check(script, crashes, final_primary=None, **fields):
    return Liveness().check(script.run(final_primary, unexpected_exits=crashes, **DOWN | fields))


def assert_failed_recovery(result):
    assert [finding.diagnosis.clause for finding in result.findings] == ["failed-recovery"]
    assert result.verdict is Verdict.FAILED


@pytest.mark.parametrize("fault", ["power-cut", "kill", "stop", "partition"])
@pytest.mark.parametrize(("nodes", "looping"), [(("n1",), ("n1",)), (NODES, NODES), (NODES, NODES[1:])])
def test_servers_that_keep_exiting_fail_the_run(fault, nodes, looping):
    assert_failed_recovery(check(after(fault, nodes), exits(looping)))


@pytest.mark.parametrize("status", [0, 2, -signal.SIGABRT, -signal.SIGSEGV, 128 + signal.SIGSEGV])
@pytest.mark.parametrize("failover", [Failover.AUTOMATIC, Failover.MANUAL])
def test_any_exit_of_the_server_itself_counts(status, failover):
    assert_failed_recovery(check(after(failover=failover), exits(status=status)))


def test_the_finding_quotes_the_server_and_calls_the_writes_unreadable():
    assert check(after(), exits()).summary == (
        "the recovery failed, because n1, n2, n3 kept exiting, which left 2 acknowledged writes unreadable: "
        "store on n1 exited with status 1: snapshot is empty"
    )


def test_a_minority_that_keeps_exiting_fails_the_run_without_unreadable_writes():
    script = after()
    script.final("n1", {"list-0": [1, 2]})
    result = check(script, exits(["n3"]), "n1", recovered=True)
    assert_failed_recovery(result)
    assert "unreadable" not in result.summary


def test_a_server_may_exit_before_the_heal_has_seen_its_process():
    script = after()
    script.injections[0] = replace(script.injections[0], healed=(Evidence(what="nothing runs", shown=False),))
    assert_failed_recovery(check(script, exits()))


def test_a_promotion_during_recovery_does_not_hide_the_crash_loop():
    script = after(failover=Failover.MANUAL)
    script.rescue("n2", ("n2", "n3"), at=STOPPED + 13_000)
    assert_failed_recovery(check(script, exits(["n1"]), "n2", recovered=True))


@pytest.mark.parametrize(
    "crashes",
    [
        pytest.param(exits(times=5, every_ms=3000), id="too few exits"),
        pytest.param(exits(times=9, every_ms=1000), id="too soon"),
        pytest.param(exits(status=-signal.SIGKILL), id="OOM kill"),
        pytest.param(exits(status=137), id="OOM kill under a shell"),
        pytest.param(exits(status=-signal.SIGTERM), id="stopped from outside"),
        pytest.param(exits(status=127), id="the program was removed"),
        pytest.param(tuple(replace(crash, process=CONTAINER) for crash in exits()), id="restarted by Docker"),
        pytest.param(exits(line="timed out waiting for the other members"), id="slow peers"),
        pytest.param(exits(["n1"], times=1, status=-9) + exits(["n2"]), id="a peer was killed"),
        pytest.param((replace(exits()[0], at_ns=ms(500)), *exits()), id="an exit before the fault"),
    ],
)
@pytest.mark.parametrize("failover", [Failover.AUTOMATIC, Failover.MANUAL])
def test_other_exits_are_inconclusive(crashes, failover):
    assert check(after(failover=failover), crashes).verdict is Verdict.INCONCLUSIVE


@pytest.mark.parametrize(
    ("message", "cause"),
    [
        ("OSError: [Errno 98] Address already in use", "a port conflict"),
        ("Error: listen EADDRINUSE :::7000", "a port conflict"),
        ("bind: Address in use", "a port conflict"),
        ("cannot listen on 10.0.0.1:7000", "a port conflict"),
        ("port 7000 is already taken", "a port conflict"),
        ("store: memory exhausted", "a lack of memory"),
        ("MemoryError", "a lack of memory"),
        ("fatal error: runtime: out of memory", "a lack of memory"),
        ("memory allocation of 1048576 bytes failed", "a lack of memory"),
        ("# There is insufficient memory for the Java Runtime Environment to continue.", "a lack of memory"),
        ("LOG:  startup process (PID 9) was terminated by signal 9: Killed", "a lack of memory"),
        ("write wal: no space left on device", "a limit or an error of the host"),
        ("make a backup of your AOF file, then use ./redis-check-aof --fix <filename>", "an operator"),
        ("[ERROR] WSREP: It may not be safe to bootstrap the cluster from this node.", "an operator"),
        ("You have to start server with --tc-heuristic-recover switch", "an operator"),
        ("wrong checksum; restart with --resync to rebuild this node", "an operator"),
        ("The shutdown was unclean. Run `store repair` first.", "an operator"),
        ("unclean shutdown: run `store recover`, then start again", "an operator"),
        ("the server did not stop cleanly; remove /data/store.lock and start it again", "an operator"),
        ("this node must be resynchronized manually", "an operator"),
        ("waiting for operator: see the runbook", "an operator"),
    ],
)
def test_a_message_that_names_another_cause_is_inconclusive_even_if_it_is_not_the_last(message, cause):
    line = find_exit_reason(["starting", message, "FATAL: cannot continue"])
    result = check(after(), exits(line=line))
    assert result.verdict is Verdict.INCONCLUSIVE
    assert cause in result.summary.partition("; the cause may be ")[2]


@pytest.mark.parametrize(
    "fault", ["bit-rot", "lying-flush", "disk-loss", "disk-full", "flush-error", "promote", "clock-jump"]
)
def test_a_crash_loop_after_a_fault_beyond_the_guarantees_is_inconclusive(fault):
    script = after()
    script.injection(fault, "n3", at=500, until=900)
    assert check(script, exits()).verdict is Verdict.INCONCLUSIVE


@pytest.mark.parametrize("change", [{"effects": None}, {"effects": ()}, {"until_ns": None, "healed": ()}])
def test_a_crash_loop_after_an_unknown_or_unhealed_fault_is_inconclusive(change):
    script = after()
    script.injections[0] = replace(script.injections[0], **change)
    assert check(script, exits()).verdict is Verdict.INCONCLUSIVE


def test_a_cluster_that_awaits_an_operator_is_inconclusive():
    waiting = StatusSample(at_ns=ms(STOPPED), node="n1", role=Role.UNKNOWN, needs_operator=True)
    assert check(after(), exits(), statuses=[waiting]).verdict is Verdict.INCONCLUSIVE
    galera = after()
    galera.contract = galera.contract.with_copies(quorum_shrinks=True)
    assert check(galera, exits()).verdict is Verdict.INCONCLUSIVE


@pytest.mark.parametrize("crashes", [(), exits(NODES[1:], line="n1: connection refused")])
@pytest.mark.parametrize(("answers_ms", "verdict"), [(5_000, Verdict.FAILED), (15_000, Verdict.INCONCLUSIVE)])
def test_a_failure_to_recover_is_inconclusive_if_a_server_was_slow_to_start(crashes, answers_ms, verdict):
    samples = [
        StatusSample(
            at_ns=ms(STOPPED + time_ms), node="n1", role=Role.REPLICA if time_ms >= answers_ms else None
        )
        for time_ms in range(0, 20_000, 1000)
    ]
    assert check(after(), crashes, statuses=samples).verdict is verdict
