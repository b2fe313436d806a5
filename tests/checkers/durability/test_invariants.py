"""The check of the invariants in the user's own SQL."""

import pytest

from checkers.durability.integrity import Integrity
from harness.api import Inspection
from harness.api.checker import Outcome, Uncertainty, Verdict
from harness.scenario.workloads.sql import SqlWorkload
from tests.support.checkers.recorded_runs import STOPPED, Script, result_text
from tests.support.ledger import LEDGER

NAME = "balances-match-payments"
HOLDS = {"value": {"count": 0, "examples": []}}
BROKEN = {"value": {"count": 7, "examples": ["id = 3"]}}
TIMEOUT = {"outcome": Outcome.INFO, "error": "timeout"}


def check(*results, at=STOPPED + 100, **fields):
    script = Script(workload=SqlWorkload(LEDGER, {}, None), reports=False)
    script.injection("kill", "n1", at=100, until=200)
    for node, result in results:
        script.op("invariant", NAME, at=at, node=node, **result)
    return Integrity().check(script.run(**fields))


def test_a_pass_names_the_nodes_and_may_follow_a_failed_attempt():
    result = check(("n1", HOLDS), ("n2", TIMEOUT), ("n2", HOLDS))
    assert (result.verdict, result.summary) == (Verdict.PASSED, "1 invariant returned no rows on n1, n2")


def test_rows_on_one_replica_are_a_violation_even_if_another_node_has_no_result():
    result = check(("n1", HOLDS), ("n2", BROKEN), ("n3", TIMEOUT))
    assert result.verdict is Verdict.FAILED
    assert result.summary == f"the invariant '{NAME}' is violated on n2"
    assert "returned 7 rows on n2, such as (id = 3)" in result.findings[0].diagnosis.sentence


def test_a_timeout_is_inconclusive():
    (finding,) = check(("n1", HOLDS), ("n2", TIMEOUT)).findings
    assert (finding.verdict, finding.uncertainty) == (Verdict.INCONCLUSIVE, Uncertainty.TIMEOUT)


@pytest.mark.parametrize(("asked", "missing"), [("n1", "n2"), ("n2", "n1")])
def test_the_primary_and_each_readable_node_need_a_result(asked, missing):
    result = check((asked, HOLDS), readable=("n2",))
    assert result.verdict is Verdict.INCONCLUSIVE
    assert f"no result on {missing}: it was not evaluated" in result_text(result)


@pytest.mark.parametrize(("result", "verdict"), [(HOLDS, Verdict.INCONCLUSIVE), (BROKEN, Verdict.FAILED)])
def test_a_result_from_before_the_last_reading_can_only_fail_the_run(result, verdict):
    assert check(("n1", result), at=500).verdict is verdict


@pytest.mark.parametrize(("result", "damage"), [(BROKEN, ()), (HOLDS, ("a torn page",))])
def test_neither_the_invariants_nor_the_check_of_the_files_hides_the_other(result, damage):
    inspections = {"n1": Inspection(by="amcheck", damage=damage)}
    assert check(("n1", result), inspections=inspections).verdict is Verdict.FAILED
