"""If servers keep exiting so that no node can return the data, their own reasons do not permit that."""

import signal

import pytest
from msgspec.structs import replace

from harness.analysis.grouping import group_findings
from harness.analysis.servers import check_servers
from harness.api import Failover, Mode
from harness.api.machine import UnexpectedExit
from harness.api.server_failures import Absence, AbsenceKind
from harness.scenario.workloads.standard import add_to_set
from harness.verdict import Verdict
from tests.support.checkers.recorded_runs import NODES, Script, ms

ERROR = "[ERROR] Found 19 prepared transactions! You have to start server with --tc-heuristic-recover switch"


def power_cut(mode=Mode.SEMI_SYNC, nodes=NODES):
    """A write is acknowledged at 1 s, and all nodes lose power at 2 s."""
    script = Script(mode, nodes, reports=False)
    script.append(1, at=1000)
    script.injection("power-cut", *nodes, at=2000, until=2500)
    return script


def cause_of(script, looping=NODES, others=(), read_through=(), **ending):
    """Return the most severe cause if the nodes `looping` keep exiting. `others` are further absences."""
    fields = {"status": 1, "last_line": ERROR, **ending}
    exits = tuple(UnexpectedExit(node=node, process="db", at_ns=ms(3000), **fields) for node in looping)
    absences = (*(Absence(node=node, kind=AbsenceKind.EXITED, waited_s=20) for node in looping), *others)
    run = script.run(
        None,
        recovered=False,
        first_primary="n1",
        unexpected_exits=exits,
        absences=absences,
        read_through=read_through,
    )
    return group_findings([check_servers(run, acknowledged=1)])[1][0]


@pytest.mark.parametrize(
    ("mode", "nodes"), [(Mode.ASYNC, ("n1",)), (Mode.ASYNC, NODES), (Mode.SYNC, NODES), (Mode.QUORUM, NODES)]
)
def test_a_request_for_an_operator_fails_the_run_and_is_quoted(mode, nodes):
    cause = cause_of(power_cut(mode, nodes), nodes)
    assert (cause.verdict, cause.clause) == (Verdict.FAILED, "failed-recovery")
    assert cause.title.endswith(f"1 acknowledged write unreadable: db on n1 exited with status 1: {ERROR}")


@pytest.mark.parametrize(("read_through", "verdict"), [((), Verdict.FAILED), (("n3",), Verdict.INCONCLUSIVE)])
def test_a_system_without_a_primary_fails_unless_the_set_can_be_read(read_through, verdict):
    script = Script(Mode.QUORUM, workload=add_to_set({}), reports=False)
    script.contract = script.contract.with_failover(kind=Failover.NONE)
    script.op("add", "set", 1, at=1000, node="n1")
    script.injection("power-cut", *NODES, at=2000, until=2500)
    assert cause_of(script, ["n1", "n2"], read_through=read_through).verdict is verdict


@pytest.mark.parametrize(
    ("ending", "verdict"),
    [
        ({"intended": True}, Verdict.FAILED),
        ({"status": -signal.SIGKILL}, Verdict.INCONCLUSIVE),
        ({"status": 127}, Verdict.INCONCLUSIVE),
        ({"shortage": "a lack of memory"}, Verdict.INCONCLUSIVE),
    ],
)
def test_only_a_cause_outside_the_servers_explains_it(ending, verdict):
    assert cause_of(power_cut(), **ending).verdict is verdict


@pytest.mark.parametrize(("elements", "verdict"), [([], Verdict.FAILED), ([1], Verdict.INCONCLUSIVE)])
def test_the_data_is_readable_if_the_remaining_node_returns_the_last_write(elements, verdict):
    script = power_cut()
    script.final("n3", {"list-0": elements})
    assert cause_of(script, ["n1", "n2"]).verdict is verdict


def test_a_deleted_key_need_not_be_returned():
    script = power_cut()
    script.append(2, at=1100, key="list-1")
    script.op("delete", "list-1", at=1200, value=True)
    script.final("n3", {"list-0": [1], "list-1": []})
    assert cause_of(script, ["n1", "n2"]).verdict is Verdict.INCONCLUSIVE


@pytest.mark.parametrize("mode", [Mode.ASYNC, Mode.SYNC, Mode.QUORUM])
def test_one_server_of_three_does_not_make_the_data_unreadable(mode):
    assert cause_of(power_cut(mode), ["n1"]).verdict is Verdict.INCONCLUSIVE


@pytest.mark.parametrize(("is_stuck", "verdict"), [(True, Verdict.FAILED), (False, Verdict.INCONCLUSIVE)])
def test_a_peer_that_is_merely_slow_keeps_the_run_inconclusive(is_stuck, verdict):
    silent = [
        Absence(node=node, kind=AbsenceKind.SILENT, waited_s=20, other_cause="...", waits_for_peer=is_stuck)
        for node in NODES[1:]
    ]
    assert cause_of(power_cut(), ["n1"], silent).verdict is verdict


@pytest.mark.parametrize(
    ("mode", "fault", "targets", "at_ms", "verdict"),
    [
        (Mode.SEMI_SYNC, "flush-error", NODES, 1500, Verdict.FAILED),
        (Mode.SEMI_SYNC, "disk-loss", ["n1"], 1500, Verdict.FAILED),
        (Mode.SEMI_SYNC, "disk-loss", ["n1", "n2"], 1500, Verdict.INCONCLUSIVE),
        (Mode.ASYNC, "disk-loss", ["n1"], 500, Verdict.FAILED),
        (Mode.ASYNC, "disk-loss", ["n1"], 1500, Verdict.INCONCLUSIVE),
        (Mode.ASYNC, "promote", ["n2"], 500, Verdict.FAILED),
        (Mode.ASYNC, "promote", ["n2"], 1500, Verdict.INCONCLUSIVE),
        (Mode.QUORUM, "bit-rot", ["n1"], 500, Verdict.FAILED),
        (Mode.QUORUM, "lying-flush", ["n1", "n2"], 500, Verdict.INCONCLUSIVE),
        (Mode.QUORUM, "clock-jump", NODES, 1500, Verdict.INCONCLUSIVE),
    ],
)
def test_the_faults_must_be_within_the_guarantee(mode, fault, targets, at_ms, verdict):
    script = power_cut(mode)
    script.injection(fault, *targets, at=at_ms, until=at_ms + 100)
    assert cause_of(script).verdict is verdict


@pytest.mark.parametrize(
    ("fault", "flag"), [("flush-error", "intact_after_disk_errors"), ("bit-rot", "tolerates_damage")]
)
def test_a_contract_may_exclude_a_storage_fault(fault, flag):
    script = power_cut(Mode.ASYNC if fault == "flush-error" else Mode.QUORUM)
    script.injection(fault, "n1", at=500, until=600)
    assert cause_of(script).verdict is Verdict.FAILED
    script.contract = script.contract.with_storage(**{flag: False})
    assert cause_of(script).verdict is Verdict.INCONCLUSIVE


@pytest.mark.parametrize("change", [{"effects": None}, {"until_ns": None, "healed": ()}])
def test_an_unknown_or_unhealed_fault_is_not_within_the_guarantee(change):
    script = power_cut()
    script.injections[0] = replace(script.injections[0], **change)
    assert cause_of(script).verdict is Verdict.INCONCLUSIVE


@pytest.mark.parametrize(
    ("line", "verdict"),
    [
        (ERROR, Verdict.FAILED),
        ("[ERROR] WSREP: It may not be safe to bootstrap the cluster from this node.", Verdict.INCONCLUSIVE),
    ],
)
def test_a_bootstrap_does_not_help_servers_that_exit_for_another_reason(line, verdict):
    script = power_cut()
    script.contract = script.contract.with_copies(quorum_shrinks=True)
    assert cause_of(script, last_line=line).verdict is verdict
