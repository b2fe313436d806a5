"""A crash and a server that does not return are violations, unless something else may explain them."""

import itertools
import signal

import pytest
from msgspec.structs import replace

from harness.analysis.grouping import group_findings
from harness.analysis.servers import check_servers
from harness.api import Evidence, Failover, Mode, Role
from harness.api.injection import Effect
from harness.api.machine import MACHINE, UnexpectedExit
from harness.api.progress import StatusSample
from harness.api.server_failures import CONTAINER, Absence, AbsenceKind, crash_loops
from harness.api.system import Repair
from harness.record.result import RunResult
from harness.verdict import Verdict
from nodes.backends.exit_reasons import find_exit_reason
from tests.support.checkers.recorded_runs import NODES, STOPPED, Script, ms

EXIT = UnexpectedExit(node="n1", process="store", at_ns=ms(3000), status=1, last_line="snapshot is empty")
SEGFAULT = replace(EXIT, status=-signal.SIGSEGV, crashed_by="SIGSEGV")
FAILED_RECOVERY = "servers/failed-recovery/exit/snapshot-is-empty"
OWN_FAULTS = ["bit-rot", "lying-flush", "disk-loss", "disk-full", "flush-error", "clock-jump"]


def after(fault="power-cut", nodes=NODES, mode=Mode.QUORUM, **settings):
    script = Script(mode, nodes, reports=False, **settings)
    script.injection(fault, *nodes, at=1000, until=2000)
    return script


def causes(script, *exits, final_primary="n1", **fields):
    run = script.run(final_primary, unexpected_exits=exits, first_primary="n1", **fields)
    return group_findings([check_servers(run, acknowledged=2)])[1]


def outcome(script, *exits, **fields):
    return {cause.key: cause.verdict for cause in causes(script, *exits, **fields)}


def absent(*nodes, kind=AbsenceKind.EXITED, **fields):
    return tuple(Absence(node=node, kind=kind, waited_s=20, **fields) for node in nodes)


def loop(script, nodes=NODES, **changes):
    exits = [replace(EXIT, node=node, **changes) for node in nodes]
    return causes(script, *exits, final_primary=None, absences=absent(*nodes))


@pytest.mark.parametrize("fault", ["power-cut", "kill", "partition"])
def test_a_crash_is_a_violation_although_the_server_returned(fault):
    assert outcome(after(fault), SEGFAULT) == {"servers/crash/sigsegv": Verdict.FAILED}


@pytest.mark.parametrize("fault", OWN_FAULTS)
@pytest.mark.parametrize(
    ("node", "at_ms", "expected"),
    [
        ("n1", 2500, {"servers/tolerated-crash/sigsegv": Verdict.PASSED}),
        ("n2", 2500, {"servers/crash/sigsegv": Verdict.FAILED}),
        ("n1", 3500, {"servers/crash/sigsegv": Verdict.FAILED}),
    ],
)
def test_a_crash_is_tolerated_only_after_a_fault_of_its_own_disk_or_clock(fault, node, at_ms, expected):
    script = after()
    script.injection(fault, node, at=at_ms, until=at_ms + 100)
    assert outcome(script, SEGFAULT) == expected


def test_the_headline_of_a_pass_counts_a_tolerated_crash():
    run = after("disk-full").run("n1", unexpected_exits=(SEGFAULT,), first_primary="n1")
    checks = (check_servers(run, acknowledged=2),)
    result = RunResult(name="a", mode="quorum", seed=1, verdict=Verdict.PASSED, checks=checks)
    assert result.headline.endswith("; a server crashed 1 time after a fault that may stop it")


def test_an_orderly_exit_after_a_disk_error_is_no_finding():
    assert outcome(after("flush-error"), EXIT, restarted=("n1",)) == {}


@pytest.mark.parametrize("status", [-signal.SIGKILL, -signal.SIGTERM, 137])
def test_a_disk_error_does_not_explain_a_kill_from_outside(status):
    killed = replace(EXIT, status=status)
    expected = {"inconclusive/servers/unexplained-exit/signal": Verdict.INCONCLUSIVE}
    assert outcome(after("flush-error"), killed, restarted=("n1",)) == expected
    assert outcome(after("flush-error"), replace(killed, intended=True), restarted=("n1",)) == {}
    restarted_by_manager = [StatusSample(at_ns=ms(3500), node="n1", role=Role.REPLICA)]
    assert outcome(after("flush-error"), killed, statuses=restarted_by_manager) == {}


def test_the_key_of_a_panic_ignores_times_and_numbers_but_not_the_message():
    def key(line):
        (cause,) = causes(after(), replace(EXIT, crashed_by="panic", last_line=line))
        return cause.key

    first = key("2026-01-02 10:00:01.5 UTC [41] PANIC:  could not locate record 0/1A in /tmp/a/n1/wal")
    assert first == key("2026-03-04 11:22:33.4 UTC [97] PANIC:  could not locate record 0/F00 in /srv/n2/wal")
    assert first == "servers/crash/panic/could-not-locate-record-in"
    assert first != key("2026-01-02 10:00:01.5 UTC [41] PANIC:  invalid page")


@pytest.mark.parametrize(
    ("ending", "restarted", "expected"),
    [
        (replace(SEGFAULT, intended=True), ("n1",), []),
        (replace(SEGFAULT, shortage="a lack of memory"), (), ["inconclusive/servers/host-shortage"]),
        (replace(EXIT, status=-signal.SIGTERM), (), ["inconclusive/servers/unexplained-exit/signal"]),
        (replace(EXIT, status=-signal.SIGTERM), ("n1",), ["inconclusive/servers/unexplained-exit/signal"]),
        (
            replace(EXIT, process=MACHINE, status=-signal.SIGKILL),
            (),
            ["inconclusive/servers/unexplained-exit/signal"],
        ),
        (replace(EXIT, process=CONTAINER), (), []),
        (replace(EXIT, process=CONTAINER, child=True, status=0), (), []),
        (
            replace(EXIT, process=CONTAINER, child=True, status=0, at_ns=ms(500)),
            (),
            ["inconclusive/servers/unexplained-exit/exit/snapshot-is-empty"],
        ),
        (
            replace(EXIT, process=CONTAINER, child=True, status=None, last_line=""),
            (),
            ["inconclusive/servers/unexplained-exit/exit/no-message"],
        ),
        (replace(EXIT, at_ns=ms(1500)), (), []),
        (EXIT, (), ["inconclusive/servers/unexplained-exit/exit/snapshot-is-empty"]),
    ],
)
def test_other_exits_are_no_violation(ending, restarted, expected):
    assert outcome(after("kill"), ending, restarted=restarted) == dict.fromkeys(
        expected, Verdict.INCONCLUSIVE
    )


@pytest.mark.parametrize(
    ("ending", "node", "at_ms", "passes"),
    [
        (EXIT, "n1", 4000, True),
        (EXIT, "n2", 4000, False),
        (EXIT, "n1", 2500, False),
        (SEGFAULT, "n1", 4000, False),
    ],
)
def test_a_repair_accounts_for_the_exit_that_it_follows_but_not_for_a_crash(ending, node, at_ms, passes):
    repair = Repair(node=node, at_ns=ms(at_ms), what="deleted the lock file")
    assert (outcome(after(), ending, restarted=("n1",), repairs=(repair,)) == {}) is passes


def test_a_repair_does_not_account_for_the_exit_of_a_server_that_had_started():
    answer = StatusSample(at_ns=ms(2500), node="n1", role=Role.PRIMARY)
    repair = Repair(node="n1", at_ns=ms(4000), what="deleted the lock file")
    assert outcome(after(), EXIT, repairs=(repair,), statuses=[answer])


@pytest.mark.parametrize(("answer_ms", "passes"), [(3500, True), (5500, False)])
def test_a_signal_is_a_managers_only_if_the_server_returned_without_acked(answer_ms, passes):
    script = after()
    script.injection("power-cut", "n1", at=4000, until=5000)
    answer = StatusSample(at_ns=ms(answer_ms), node="n1", role=Role.REPLICA)
    assert (outcome(script, replace(EXIT, status=-signal.SIGKILL), statuses=[answer]) == {}) is passes


def test_different_errors_have_keys_of_which_none_covers_another():
    lines = [
        "cannot replay the log: checksum error",
        "panic: 42",
        "thread 'main' panicked at src/log.rs:9:5: called `Option::unwrap()` on a `None` value",
        "thread 'main' panicked at src/vote.rs:7:1: called `Option::unwrap()` on a `None` value",
        '{"t":{"$date":"x"},"s":"F","ctx":"conn","msg":"Invariant failure","attr":{"expr":"ok"}}',
        '{"t":{"$date":"x"},"s":"F","ctx":"conn","msg":"Invariant failure","attr":{"expr":"on"}}',
    ]
    keys = [causes(after(), replace(EXIT, crashed_by="panic", last_line=line))[0].key for line in lines]
    assert not any(f"{one}/".startswith(f"{other}/") for one, other in itertools.permutations(keys, 2))


def test_in_a_simulation_any_exit_without_a_disk_fault_is_a_violation():
    assert list(outcome(after(), EXIT, external_kills_possible=False).values()) == [Verdict.FAILED]
    assert outcome(after("disk-full"), EXIT, external_kills_possible=False) == {}


@pytest.mark.parametrize("fault", ["power-cut", "kill", "stop", "partition"])
@pytest.mark.parametrize("failover", [Failover.AUTOMATIC, Failover.MANUAL])
@pytest.mark.parametrize(("nodes", "looping"), [(("n1",), ("n1",)), (NODES, NODES), (NODES, NODES[1:])])
def test_servers_that_keep_exiting_fail_the_run(fault, failover, nodes, looping):
    (cause,) = loop(after(fault, nodes, failover=failover), looping)
    assert (cause.key, cause.verdict) == (FAILED_RECOVERY, Verdict.FAILED)


def test_the_finding_quotes_the_server_and_calls_the_writes_unreadable():
    (cause,) = loop(after(), status=-signal.SIGABRT, crashed_by="SIGABRT")
    assert cause.title == (
        "the recovery failed, because n1, n2, n3 kept exiting, which left 2 acknowledged writes unreadable: "
        "store on n1 was killed by SIGABRT: snapshot is empty"
    )
    (cause,) = causes(after(), EXIT, final_primary="n2", absences=absent("n1"))
    assert "unreadable" not in cause.title


def test_a_server_may_exit_before_the_heal_has_seen_its_process():
    script = after()
    script.injections[0] = replace(script.injections[0], healed=(Evidence(what="nothing runs", shown=False),))
    assert [cause.key for cause in loop(script)] == [FAILED_RECOVERY]


def test_a_promotion_during_recovery_does_not_hide_the_crash_loop():
    script = after(failover=Failover.MANUAL)
    script.rescue("n2", ("n2", "n3"), at=STOPPED + 13_000)
    assert [cause.key for cause in loop(script, ["n1"])] == [FAILED_RECOVERY]


@pytest.mark.parametrize(
    ("times", "every_ms", "expected"), [(6, 2000, ("n1",)), (5, 3000, ()), (9, 1000, ())]
)
def test_a_crash_loop_needs_six_exits_and_half_of_the_recovery_time(times, every_ms, expected):
    exits = [replace(EXIT, at_ns=ms(every_ms * number)) for number in range(1, times + 1)]
    assert crash_loops(exits, since_ns=0, recovery_s=20) == expected


@pytest.mark.parametrize(
    "change",
    [
        {"status": -signal.SIGKILL},
        {"status": 137},
        {"status": 127},
        {"intended": True},
        {"shortage": "a lack of memory"},
    ],
)
def test_a_crash_loop_with_an_outside_cause_is_inconclusive_also_for_the_peers(change):
    exits = (replace(EXIT, **change), replace(EXIT, node="n2"))
    assert set(outcome(after(), *exits, absences=absent("n1", "n2")).values()) == {Verdict.INCONCLUSIVE}


@pytest.mark.parametrize(
    "log",
    [
        ["make a backup of your AOF file, then use ./redis-check-aof --fix <filename>"],
        ["[ERROR] WSREP: It may not be safe to bootstrap the cluster from this node.", "[ERROR] Aborting"],
        ["[ERROR] You have to start server with --tc-heuristic-recover", "[ERROR] Can't init tc log"],
        ["wrong checksum; restart with --resync to rebuild this node"],
        ["FATAL: the shutdown was unclean. Run `store repair` first.", "INFO exiting"],
    ],
)
def test_an_error_that_asks_for_an_operator_is_inconclusive_if_another_node_has_the_data(log):
    ending = replace(EXIT, last_line=find_exit_reason(["starting", *log]))
    (cause,) = causes(after(), ending, final_primary="n2", absences=absent("n1"))
    assert cause.verdict is Verdict.INCONCLUSIVE
    assert cause.sentence == "The cause may be a step that an operator must take."


@pytest.mark.parametrize(
    "log",
    [
        ["INFO compaction must be triggered manually", "FATAL: corrupt record"],
        ["compaction must be triggered manually", "FATAL: corrupt record"],
        ["ERROR: rotate this log manually", "FATAL: corrupt record"],
        ["FATAL: corrupt record", "see the manual to repair it by hand"],
        ["INFO compaction must be triggered manually"],
        ["WARN unable to allocate huge pages", "corrupt record"],
        ["FATAL: unable to allocate 4294967295 bytes"],
        ["FATAL: address already in use"],
        ["FATAL: timed out waiting for the log"],
    ],
)
def test_other_words_in_the_log_do_not_permit_a_crash_loop(log):
    (cause,) = loop(after(), last_line=find_exit_reason(log))
    assert cause.verdict is Verdict.FAILED


@pytest.mark.parametrize("fault", [*OWN_FAULTS, "promote"])
def test_a_crash_loop_after_a_fault_beyond_the_guarantees_is_inconclusive(fault):
    script = after()
    script.injection(fault, "n3", at=500, until=900)
    assert {cause.verdict for cause in loop(script)} == {Verdict.INCONCLUSIVE}


@pytest.mark.parametrize(
    ("fault", "mode", "verdict"),
    [
        ("flush-error", Mode.ASYNC, Verdict.FAILED),
        ("disk-loss", Mode.QUORUM, Verdict.FAILED),
        ("disk-loss", Mode.ASYNC, Verdict.INCONCLUSIVE),
    ],
)
def test_a_fault_on_a_node_that_returned_permits_an_absence_only_if_data_may_be_gone(fault, mode, verdict):
    script = after(mode=mode)
    script.injection(fault, "n3", at=500, until=900)
    assert [cause.verdict for cause in loop(script, ["n1"])] == [verdict]


@pytest.mark.parametrize("change", [{"effects": None}, {"effects": ()}, {"until_ns": None, "healed": ()}])
def test_a_crash_loop_after_an_unknown_or_unhealed_fault_is_inconclusive(change):
    script = after()
    script.injections[0] = replace(script.injections[0], **change)
    assert [cause.verdict for cause in loop(script)] == [Verdict.INCONCLUSIVE]


def test_a_cluster_that_needs_a_bootstrap_is_inconclusive_but_its_crash_stands():
    galera = after()
    galera.contract = galera.contract.with_copies(quorum_shrinks=True)
    assert [cause.verdict for cause in loop(galera)] == [Verdict.INCONCLUSIVE]
    assert loop(galera, crashed_by="SIGSEGV")[0].key == "servers/crash/sigsegv"


@pytest.mark.parametrize(
    ("kind", "key"),
    [
        (AbsenceKind.SILENT, "servers/no-answer"),
        (AbsenceKind.NO_MANAGER, "servers/no-manager"),
        (AbsenceKind.NOT_REPLICATING, "servers/replication-stopped"),
    ],
)
def test_a_silent_server_and_a_dead_replica_are_violations_unless_an_observation_explains_them(kind, key):
    (cause,) = causes(after(), absences=absent("n2", kind=kind, reason="Failed to open the relay log"))
    assert (cause.key, cause.verdict) == (key, Verdict.FAILED)
    assert cause.title.endswith(": Failed to open the relay log")
    starved = outcome(after(), absences=absent("n2", kind=kind, shortage="a lack of CPU time"))
    assert starved == {f"inconclusive/servers/host-shortage/{kind}": Verdict.INCONCLUSIVE}
    slow = outcome(after(), absences=absent("n2", kind=kind, other_cause="a slow start"))
    assert slow == {f"inconclusive/servers/unexplained-absence/{kind}": Verdict.INCONCLUSIVE}


@pytest.mark.parametrize("kind", [AbsenceKind.EXITED, AbsenceKind.SILENT, AbsenceKind.NOT_REPLICATING])
def test_an_absence_does_not_name_a_fault_that_began_when_it_was_already_evident(kind):
    script = after()
    script.injection("power-cut", "n1", at=8000, until=8100)
    answers_ms = (900, 9000) if kind is AbsenceKind.NOT_REPLICATING else (900,)
    statuses = [StatusSample(at_ns=ms(at_ms), node="n1", role=Role.REPLICA, offset=5) for at_ms in answers_ms]
    exits = [EXIT] if kind is AbsenceKind.EXITED else []
    recovery_s = 20 if exits else 5
    (cause,) = causes(
        script, *exits, absences=absent("n1", kind=kind), statuses=statuses, recovery_s=recovery_s
    )
    assert cause.injections == (script.injections[0].id,)


@pytest.mark.parametrize(("started", "count"), [(False, 1), (True, 2)])
def test_a_server_that_acked_cannot_clone_from_a_crash_loop_is_no_finding_of_its_own(started, count):
    waiting = absent("n2", kind=AbsenceKind.SILENT, started=started, other_cause="n1", waits_for_peer=True)
    found = causes(after("flush-error"), EXIT, absences=(*absent("n1"), *waiting))
    assert len(found) == count
    assert ("Without n1, Acked could not rebuild n2" in found[0].sentence) is not started


def test_a_server_that_was_never_started_is_not_called_silent():
    (cause,) = causes(
        after(), absences=absent("n2", kind=AbsenceKind.SILENT, started=False, reason="no data")
    )
    assert cause.title == "the recovery failed, because Acked could not start n2 again: no data"


@pytest.mark.parametrize(
    ("fault", "log", "cause"),
    [
        ("flush-error", "bad file", "the fault flush-error, which"),
        ("power-cut", "bad file: use ./redis-check-aof --fix", "a step that an operator must take"),
        ("power-cut", "bad file", "a failover, after which"),
    ],
)
def test_pinned_clients_are_never_named_as_the_cause_of_a_crash_loop(fault, log, cause):
    script = after(fault, nodes=NODES)
    pin = replace(script.injections[0], id=1, fault="pin-clients", effects=(Effect.PINNED, Effect.UNFENCED))
    script.injections.insert(0, pin)
    (found,) = causes(script, replace(EXIT, last_line=log), final_primary="n2", absences=absent("n1"))
    assert found.verdict is Verdict.INCONCLUSIVE
    assert found.sentence.startswith(f"The cause may be {cause}")


@pytest.mark.parametrize(
    ("final_primary", "clause"), [(None, "unexplained-absence"), ("n2", "host-shortage")]
)
def test_a_shortage_does_not_explain_the_silence_of_a_server_that_lacks_a_quorum(final_primary, clause):
    absences = (*absent("n1"), *absent("n3", kind=AbsenceKind.SILENT, shortage="a lack of CPU time"))
    found = outcome(after(), EXIT, final_primary=final_primary, absences=absences)
    assert found[f"inconclusive/servers/{clause}/silent"] is Verdict.INCONCLUSIVE
