"""Transactions in a run: each is held to the system's model, and a permitted loss is no anomaly."""

import pytest
from msgspec.structs import replace

from checkers.consistency.convergence import Convergence
from checkers.consistency.linearizability import Linearizable
from checkers.consistency.transactions import RunTransactions
from checkers.consistency.transfers import Transfers
from checkers.durability.lost_writes import Durability
from harness.analysis.checking import run_checkers
from harness.api import Mode, SettingError, contract_for
from harness.history.operation import Outcome
from harness.scenario.workloads.standard import bank, list_append
from harness.verdict import Verdict
from tests.support.checkers.recorded_runs import NODES, Script, permitted, result_text


def script(workload=list_append, mode=Mode.ASYNC, isolation="serializable", reports=False) -> Script:
    contract = contract_for(mode, NODES).with_reads(isolation=isolation)
    return Script(contract=contract, workload=workload({}), reports=reports)


def txn(made: Script, *steps, at, **fields):
    """Add a transaction. The third member of a get is its answer."""
    asked = tuple((f, key, None if f == "get" else value) for f, key, value in steps)
    answered = fields.get("outcome", Outcome.OK) is Outcome.OK
    return made.op("txn", asked, at=at, value=[list(step) for step in steps] if answered else None, **fields)


def branched() -> Script:
    """The second append is read and then lost. The third takes its place."""
    made = script()
    txn(made, ("append", "x", 1), at=1)
    txn(made, ("append", "x", 2), ("append", "y", 2), at=3)
    txn(made, ("get", "x", [1, 2]), at=5)
    txn(made, ("get", "x", [1]), ("append", "x", 3), at=7)
    txn(made, ("get", "x", [1, 3]), ("get", "y", []), at=9)
    return made


def write_skew(made: Script, x: list[int]) -> None:
    txn(made, ("get", "x", x), ("append", "y", 4), at=11, returned=15)
    txn(made, ("get", "y", []), ("append", "x", 5), at=11, returned=15)
    made.final("n1", {"x": [*x, 5], "y": [4]})


def test_reads_of_a_lost_branch_are_no_anomaly():
    made = branched()
    made.final("n1", {"x": [1, 3], "y": []})
    result = RunTransactions().check(made.run())
    assert (result.outcome, result.anomalies, result.statistics["left_out"]) == (Verdict.PASSED, (), 2)
    assert permitted(result) == {"discarded-branch": 2}


def test_an_anomaly_on_the_keys_of_a_loss_is_found():
    made = branched()
    write_skew(made, [1, 3])
    result = RunTransactions().check(made.run())
    assert (result.verdict, result.anomalies) == (Verdict.FAILED, ("G2-item",))
    assert {1, 2}.isdisjoint(result.findings[0].diagnosis.operations), "the lost branch proves nothing"


def test_contradicting_reads_of_surviving_writes_are_a_violation_despite_a_loss():
    made = branched()
    txn(made, ("get", "x", [3, 1]), at=11)
    made.final("n1", {"x": [1, 3], "y": []})
    assert "incompatible-order" in RunTransactions().check(made.run()).anomalies


def test_a_read_of_a_failed_write_belongs_to_no_lost_branch():
    made = script()
    txn(made, ("append", "x", 1), at=1, outcome=Outcome.FAIL)
    txn(made, ("get", "x", [1]), at=3)
    made.final("n1", {"x": []})
    assert RunTransactions().check(made.run()).anomalies == ("G1a",)


def test_a_transaction_must_not_outlive_a_write_that_it_read():
    made = branched()
    txn(made, ("get", "y", [2]), ("append", "z", 4), at=6)
    made.final("n1", {"x": [1, 3], "y": [], "z": [4]})
    result = RunTransactions().check(made.run())
    assert result.verdict is Verdict.FAILED and "had read y=2, which was lost" in result_text(result)


@pytest.mark.parametrize(("shared", "verdict"), [(0, Verdict.PASSED), (2, Verdict.FAILED)])
def test_a_write_that_both_branches_executed_counts_only_in_the_surviving_one(shared, verdict):
    made = script(reports=True)
    made.bootstrap()
    made.elected("n2", 2, at=6, log=(1, shared))
    txn(made, ("append", "x", 2), ("get", "x", [2]), at=1, epoch=1, offset=1)
    txn(made, ("append", "x", 1), at=7, epoch=2, offset=3)
    txn(made, ("get", "x", [1, 2]), at=9, epoch=2, offset=5)
    made.op("get", "x", at=0, value=[], epoch=1)
    if not shared:
        made.op("get", "x", at=3, value=[2], epoch=1)
    made.final("n2", {"x": [1, 2]})
    result = RunTransactions().check(made.run("n2"))
    assert (result.outcome, result.statistics["left_out"]) == (verdict, 0 if shared else 2)


def test_without_a_final_state_a_run_that_may_lose_writes_is_inconclusive():
    assert RunTransactions().check(branched().run(None)).outcome == "inconclusive"


def test_a_run_of_list_append_is_inconclusive_if_all_its_reads_belong_to_a_lost_branch():
    made = script()
    txn(made, ("append", "x", 1), ("get", "x", [1]), at=1)
    made.final("n1", {"x": []})
    (result,) = (each for each in run_checkers(made.run(), (), ()) if each.checker == "transactions")
    assert result.verdict is Verdict.INCONCLUSIVE and "in the surviving history" in result.summary


def test_the_systems_model_applies_unless_the_scenario_names_another():
    made = script(mode=Mode.QUORUM, isolation="snapshot-isolation")
    write_skew(made, [])
    allowed = RunTransactions().check(made.run())
    assert (allowed.verdict, allowed.anomalies) == (Verdict.PASSED, ("G2-item",))
    assert not Linearizable().check(made.run()).applies
    assert RunTransactions({"consistency": "serializable"}).check(made.run()).verdict is Verdict.FAILED
    with pytest.raises(SettingError, match="no isolation level"):
        RunTransactions({"consistency": "perfect"})


def test_an_anomaly_that_the_model_allows_is_no_violation_beside_one_that_it_forbids():
    made = script(isolation="snapshot-isolation")
    write_skew(made, [])
    txn(made, ("append", "z", 6), at=20, outcome=Outcome.FAIL)
    txn(made, ("get", "z", [6]), at=22)
    assert [(each.verdict, each.title) for each in RunTransactions().check(made.run()).findings] == [
        (Verdict.FAILED, "G1a: 1 case"),
        (Verdict.PASSED, "G2-item: 1 case, which snapshot-isolation allows"),
    ]
    assert permitted(RunTransactions().check(made.run())) == {"isolation-level": 1}


def test_a_list_that_one_transaction_reads_twice_has_no_duplicates():
    made = script()
    txn(made, ("append", "x", 1), ("get", "x", [1]), ("get", "x", [1]), at=1)
    made.final("n1", {"x": [1]})
    assert Durability().check(made.run()).verdict is Verdict.PASSED


def stale_read(mode=Mode.QUORUM) -> Script:
    made = script(mode=mode, isolation="strict-serializable")
    txn(made, ("append", "x", 1), at=1)
    made.op("get", "x", at=5, value=None)
    made.final("n1", {"x": [1]})
    return made


def test_real_time_counts_only_if_the_run_must_be_linearizable():
    assert RunTransactions().check(stale_read().run()).anomalies == ("G-single-realtime",)
    promoted = stale_read()
    promoted.injection("promote", "n2", at=2, until=4)
    for made in (stale_read(Mode.ASYNC), promoted):
        result = RunTransactions().check(made.run())
        assert (result.outcome, result.statistics["consistency"]) == (Verdict.PASSED, "serializable")


def test_a_system_that_is_left_down_is_checked_unless_a_failover_may_have_discarded_transactions():
    made = stale_read()
    assert (
        RunTransactions().check(made.run(recovered=False, recovery_expected=False)).verdict is Verdict.FAILED
    )
    made.injection("promote", "n2", at=2, until=4)
    assert not RunTransactions().check(made.run(recovered=False, recovery_expected=False)).applies


def test_a_system_that_has_unknown_operations_is_not_checked():
    made = stale_read()
    made.op("truncate", "x", at=3)
    assert not RunTransactions().check(made.run()).applies


def test_keys_that_are_not_lists_are_left_out():
    made = script(mode=Mode.QUORUM, isolation="strict-serializable")
    made.op("cas", "cas-0", None, 4, at=1, outcome=Outcome.FAIL, returned=2)
    made.op("get", "cas-0", at=3, value=4)
    txn(made, ("append", "x", 1), ("add", "set-0", 3), ("append", "y", 2), at=1, returned=9)
    made.op("get", "x", at=2, value=[1])
    made.op("get", "y", at=4, value=None)
    result = RunTransactions().check(made.run())
    assert result.summary == "checked for strict-serializable: 3 transactions: G-single-realtime (1)"


def banked(
    *, audit=(-5, 5), final=(-5, 5, [1]), second=Outcome.OK, isolation="serializable", mode=Mode.ASYNC
) -> Script:
    """Two transfers, of 5 and of 2, and an audit in between."""
    made = script(bank, mode, isolation=isolation)
    a, b, ids = "counter-0-0", "counter-0-1", "transfers-0-0"
    txn(made, ("increment", a, -5), ("increment", b, 5), ("append", ids, 1), at=1)
    txn(
        made,
        ("get", a, audit[0]),
        ("get", b, audit[1]),
        at=3,
        outcome=Outcome.OK if any(audit) else Outcome.FAIL,
    )
    txn(made, ("increment", a, -2), ("increment", b, 2), ("append", ids, 2), at=5, outcome=second)
    made.final("n1", dict(zip((a, b, ids), final, strict=True)))
    return made


@pytest.mark.parametrize("second", [Outcome.OK, Outcome.INFO])
@pytest.mark.parametrize(
    ("final", "verdict"),
    [
        ((-7, 7, [1, 2]), Verdict.PASSED),
        ((-5, 5, [1]), Verdict.PASSED),
        ((None, None, None), Verdict.PASSED),
        ((-7, 5, [1]), Verdict.FAILED),
        ((-7, 7, [1]), Verdict.FAILED),
        ((-5, 5, [1, 2]), Verdict.FAILED),
        ((-9, 9, [1, 2]), Verdict.FAILED),
    ],
)
def test_a_transfer_survives_whole_or_is_lost_whole_at_every_level(final, verdict, second):
    made = banked(final=final, second=second, isolation="read-committed")
    assert Transfers().fits(made.run()) and Transfers().check(made.run()).verdict is verdict


@pytest.mark.parametrize(
    ("isolation", "verdict"), [("snapshot-isolation", Verdict.FAILED), ("read-committed", Verdict.PASSED)]
)
def test_an_audit_with_a_wrong_total_is_a_violation_if_the_model_forbids_read_skew(isolation, verdict):
    result = Transfers().check(banked(audit=(None, 5), isolation=isolation).run())
    assert (result.verdict, result.statistics["wrong_totals"]) == (verdict, 1)


@pytest.mark.parametrize("audit", [(-5, 4), (-5, 5.0), (-5, "5")])
def test_a_wrong_audit_is_reported_with_its_balances(audit):
    (finding,) = Transfers().check(banked(audit=audit).run()).findings
    assert (finding.verdict, finding.diagnosis.operations) == (Verdict.FAILED, [1])
    assert f"operation 1 read the balances {list(audit)}" in finding.lines[0]


def test_an_audit_with_a_wrong_total_is_a_violation_if_reads_see_one_snapshot():
    run = banked(audit=(None, 5), isolation="read-committed").run()
    run = replace(run, contract=run.contract.with_reads(snapshot_reads=True))
    assert Transfers().check(run).verdict is Verdict.FAILED


def test_a_wrong_total_that_the_level_allows_is_counted_under_a_rule():
    result = Transfers().check(banked(audit=(None, 5), isolation="read-committed").run())
    assert permitted(result) == {"isolation-level": 1}


@pytest.mark.parametrize("audit", [(-5, "5"), ([], 5)])
def test_no_level_allows_a_balance_that_is_not_an_integer(audit):
    assert Transfers().check(banked(audit=audit, isolation="read-committed").run()).verdict is Verdict.FAILED


@pytest.mark.parametrize("checker", [Linearizable, RunTransactions, Transfers])
def test_a_transaction_that_was_acknowledged_without_answers_is_inconclusive(checker):
    made = banked(mode=Mode.QUORUM, final=(-7, 7, [1, 2]), isolation="strict-serializable")
    made.op("txn", (("get", "counter-0-0", None), ("get", "counter-0-1", None)), at=7, value=None)
    result = checker().check(made.run())
    assert result.outcome == Verdict.INCONCLUSIVE and "was acknowledged with None" in result_text(result)


@pytest.mark.parametrize("checker", [Linearizable, RunTransactions])
def test_the_writes_of_a_transaction_without_answers_must_be_visible(checker):
    made = script(mode=Mode.QUORUM, isolation="strict-serializable")
    made.op("txn", (("append", "x", 1), ("get", "x", None)), at=1, value=None)
    made.op("get", "x", at=5, value=None)
    made.final("n1", {"x": [1]})
    assert checker().check(made.run()).verdict is Verdict.FAILED


def test_a_bank_without_an_audit_or_without_a_final_state_proves_nothing():
    assert Transfers().check(banked(audit=(None, None)).run()).verdict is Verdict.INCONCLUSIVE
    assert Transfers().check(banked().run(None)).verdict is Verdict.INCONCLUSIVE


@pytest.mark.parametrize(
    ("second", "verdict"), [(Outcome.INFO, Verdict.INCONCLUSIVE), (Outcome.OK, Verdict.FAILED)]
)
def test_only_a_transfer_of_unknown_outcome_may_still_be_on_its_way_to_a_replica(second, verdict):
    made = banked(final=(-7, 7, [1, 2]), second=second)
    for node in NODES[1:]:
        made.final(node, {"counter-0-0": -5, "counter-0-1": 5, "transfers-0-0": [1]})
    assert Convergence().check(made.run()).verdict is verdict
