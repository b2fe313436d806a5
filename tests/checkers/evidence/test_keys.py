"""What operations did to keys, and transactions that were acknowledged without their answers."""

from typing import Any

import pytest

from checkers.evidence.keys import parts, unanswered_transactions
from harness.history.operation import Outcome
from tests.support.checkers.recorded_runs import mixed_script

ASKED = [("get", "list-0", None), ("append", "list-1", 5)]


def test_each_part_of_a_transaction_has_its_answer() -> None:
    answers = [["get", "list-0", [1, 2]], ["append", "list-1", 5]]
    operation = mixed_script().op("txn", ASKED, at=1, value=answers)
    assert [(key, part.f, part.args, part.answer) for key, part in parts(operation)] == [
        ("list-0", "read", (), [1, 2]),
        ("list-1", "append", (5,), 5),
    ]


@pytest.mark.parametrize("outcome", [Outcome.INFO, Outcome.FAIL])
def test_parts_of_an_unacknowledged_transaction_have_no_answers(outcome: Outcome) -> None:
    operation = mixed_script().op("txn", ASKED, at=1, outcome=outcome)
    assert [part.answer for _, part in parts(operation)] == [None, None]


@pytest.mark.parametrize(
    "value",
    [None, 5, "ok", [], [["get", "list-0", None]], [["get", "list-0"], ["append", "list-1", 5]], [1, 2]],
)
def test_an_acknowledged_transaction_without_answers_keeps_only_its_writes(value: Any) -> None:
    made = mixed_script()
    operation = made.op("txn", ASKED, at=1, value=value)
    assert [(key, part.f) for key, part in parts(operation)] == [("list-1", "append")]
    (finding,) = unanswered_transactions(made.run())
    assert finding.title == (
        f"operation 0, a transaction, was acknowledged with {value!r}; "
        "the reply must list its 2 steps as [operation, key, result]"
    )
