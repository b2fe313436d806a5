"""Each anomaly is found in a small history, and is a violation exactly at the levels that forbid it."""

import pytest

from checkers.consistency.transactions import RunTransactions
from harness.api import SettingError
from harness.api.checker import Limits
from harness.verdict import Verdict
from tests.support.checkers.recorded_runs import result_text
from tests.support.checkers.small_transactions import FAIL, INFO, a, r, run_of, t

LEVELS = ("read-committed", "snapshot-isolation", "repeatable-read", "serializable", "strict-serializable")

HISTORIES = {
    "duplicate-elements": (
        [t(1, a("x", 1)), t(2, r("x", [1, 1]))],
        [t(1, a("x", 1)), t(2, r("x", [1]))],
    ),
    "garbage-read": (
        [t(1, a("x", 1)), t(2, r("x", [1, 7]))],
        [t(1, a("x", 1)), t(2, r("x", [1])), t(3, a("x", 7), outcome=INFO)],
    ),
    "incompatible-order": (
        [t(1, a("x", 1)), t(2, a("x", 2)), t(3, r("x", [1, 2])), t(4, r("x", [2]))],
        [t(1, a("x", 1)), t(2, a("x", 2)), t(3, r("x", [1, 2])), t(4, r("x", [1]))],
    ),
    "G1a": (
        [t(1, a("x", 1), outcome=FAIL), t(2, r("x", [1]))],
        [t(1, a("x", 1), outcome=FAIL), t(2, r("x", []))],
    ),
    "G1b": (
        [t(1, a("x", 1), a("x", 2)), t(2, r("x", [1]))],
        [t(1, a("x", 1), a("x", 2)), t(2, r("x", [1, 2]))],
    ),
    "internal": (
        [t(1, a("x", 1)), t(2, r("x", [1]), a("x", 2), r("x", [1]))],
        [t(1, a("x", 1)), t(2, r("x", [1]), a("x", 2), r("x", [1, 2]))],
    ),
    "lost-update": (
        [t(1, r("x", []), a("x", 1)), t(2, r("x", []), a("x", 2))],
        [t(1, r("x", []), a("x", 1)), t(2, r("x", [1]), a("x", 2))],
    ),
    "G0": (
        [
            t(1, a("x", 1), a("y", 1)),
            t(2, a("x", 2), a("y", 2)),
            t(3, r("x", [1, 2]), r("y", [2, 1])),
        ],
        [
            t(1, a("x", 1), a("y", 1)),
            t(2, a("x", 2), a("y", 2)),
            t(3, r("x", [1, 2]), r("y", [1, 2])),
        ],
    ),
    "G1c": (
        [t(1, a("x", 1), r("y", [1])), t(2, a("y", 1), r("x", [1]))],
        [t(1, a("x", 1), r("y", [1])), t(2, a("y", 1), r("x", []))],
    ),
    "G-single": (
        [t(1, a("x", 1), a("y", 1)), t(2, r("x", [1]), r("y", [])), t(3, r("y", [1]))],
        [t(1, a("x", 1), a("y", 1)), t(2, r("x", [1]), r("y", [1])), t(3, r("y", [1]))],
    ),
    "G-nonadjacent": (
        [t(1, a("x", 1)), t(2, a("y", 1)), t(3, r("x", [1]), r("y", [])), t(4, r("x", []), r("y", [1]))],
        [t(1, a("x", 1)), t(2, a("y", 1)), t(3, r("x", [1]), r("y", [])), t(4, r("x", [1]), r("y", [1]))],
    ),
    "G2-item": (
        [t(1, r("x", []), a("y", 1)), t(2, r("y", []), a("x", 1)), t(3, r("x", [1]), r("y", [1]))],
        [t(1, r("x", []), a("y", 1)), t(2, r("y", [1]), a("x", 1)), t(3, r("x", [1]), r("y", [1]))],
    ),
    "G0-realtime": (
        [t(1, a("x", 1), call=0, back=10), t(2, a("x", 2), call=11, back=20), t(3, r("x", [2, 1]))],
        [t(1, a("x", 1), call=0, back=10), t(2, a("x", 2), call=10, back=20), t(3, r("x", [2, 1]))],
    ),
    "G1c-realtime": (
        [t(1, r("x", [1]), call=0, back=10), t(2, a("x", 1), call=11, back=20)],
        [t(1, r("x", [1]), call=0, back=11), t(2, a("x", 1), call=11, back=20)],
    ),
    "G-nonadjacent-realtime": (
        [t(1, a("x", 1), back=10), t(2, r("y", []), call=11), t(3, a("y", 1)), t(4, r("y", [1]), r("x", []))],
        [t(1, a("x", 1), back=11), t(2, r("y", []), call=11), t(3, a("y", 1)), t(4, r("y", [1]), r("x", []))],
    ),
    "G-single-realtime": (
        [t(1, a("x", 1), call=0, back=10), t(2, r("x", []), call=11, back=20)],
        [t(1, a("x", 1), call=0, outcome=INFO), t(2, r("x", []), call=11, back=20)],
    ),
    "G2-item-realtime": (
        [
            t(1, a("y", 1), call=0, back=10),
            t(2, r("x", []), call=11, back=20),
            t(3, r("y", []), a("x", 1)),
        ],
        [
            t(1, a("y", 1), call=0, back=11),
            t(2, r("x", []), call=11, back=20),
            t(3, r("y", []), a("x", 1)),
        ],
    ),
}
"""For each anomaly, a history that has it and a similar history that has no anomaly."""

WEAKEST = {
    **dict.fromkeys(("internal", "lost-update", "G-single", "G-nonadjacent"), "snapshot-isolation"),
    "G2-item": "repeatable-read",
    **{name: "strict-serializable" for name in HISTORIES if name.endswith("-realtime")},
}
"""The weakest level that forbids each anomaly, unless that is read committed."""


def check(*txns, level="strict-serializable", **fields):
    return RunTransactions().check(run_of(txns, level, **fields))


@pytest.mark.parametrize("level", LEVELS)
@pytest.mark.parametrize("anomaly", HISTORIES)
def test_an_anomaly_is_a_violation_exactly_at_the_levels_that_forbid_it(anomaly, level):
    result = check(*HISTORIES[anomaly][0], level=level)
    forbidden = LEVELS.index(level) >= LEVELS.index(WEAKEST.get(anomaly, "read-committed"))
    assert result.verdict is (Verdict.FAILED if forbidden else Verdict.PASSED)
    assert (anomaly in result.anomalies) == (forbidden or not anomaly.endswith("-realtime"))


@pytest.mark.parametrize("anomaly", HISTORIES)
def test_a_similar_history_without_the_anomaly_passes(anomaly):
    result = check(*HISTORIES[anomaly][1])
    assert (result.outcome, result.anomalies) == (Verdict.PASSED, ())


@pytest.mark.parametrize(
    ("txns", "anomalies"),
    [
        ([t(1, r("x", [1]), a("x", 1))], ("internal",)),
        ([t(1, a("x", 1), r("x", []))], ("internal",)),
        ([t(1, a("x", 1), a("x", 2)), t(2, r("x", [2, 1]))], ("incompatible-order",)),
        ([t(1, a("x", 1), a("x", 2)), t(2, r("x", [2]))], ("incompatible-order",)),
        ([t(1, a("x", 1)), t(2, r("x", 1))], ("garbage-read",)),
        ([t(1, a("x", 1), outcome=FAIL), t(2, a("x", 2)), t(3, r("x", [1, 2]))], ("G1a",)),
        ([t(1, a("x", 1), outcome=FAIL), t(2, a("x", 1)), t(3, r("x", [1]))], ()),
        ([t(1, a("x", 1), a("y", 1), outcome=INFO), t(2, r("x", [1]), r("y", []))], ("G-single",)),
        ([t(1, a("x", 1)), t(2, r("x", [9]), outcome=INFO), t(3, r("x", [1]))], ()),
        ([t(1, a("x", 1), back=10), t(2, r("x", []), call=10)], ()),
        ([t(1, a("x", 1), back=10), t(2, r("x", []), call=10, process=1)], ("G-single-realtime",)),
    ],
    ids=[
        "a read of its own later append", "a read without its own append", "swapped appends",
        "only the second append", "an answer that is not a list", "an append after a failed one",
        "a retry of a failed append", "half of an unknown transaction", "a read with an unknown outcome",
        "two clients in one nanosecond", "one client in one nanosecond",
    ],
)  # fmt: skip
def test_special_histories_have_exactly_these_anomalies(txns, anomalies):
    assert check(*txns).anomalies == anomalies


def test_snapshot_isolation_forbids_concurrent_appends_to_a_list_that_nobody_reads():
    skew = t(1, r("x", []), a("y", 1), a("z", 1)), t(2, r("y", []), a("x", 1), a("z", 2))
    result = check(*skew, level="snapshot-isolation")
    assert (result.verdict, result.anomalies) == (Verdict.FAILED, ("G-single",))
    assert "T1 and T2 both appended to z, and either order creates a cycle" in result_text(result)


def test_a_finding_shows_the_cycle_and_the_reason_for_each_edge():
    (finding,) = check(*HISTORIES["G-single"][0]).findings
    assert finding.lines == (
        "The transactions depend on each other in a cycle: T1 < T2 < T1",
        "T1 (ok, process 1): append x 1, append y 1",
        "T2 (ok, process 2): read x [1], read y []",
        "T1 comes before T2 (wr): T2 read 1 in x, which T1 appended",
        "T2 comes before T1 (rw): T2 read y without 1, which T1 appended",
    )


def test_a_value_that_is_appended_twice_is_inconclusive():
    result = check(t(1, a("x", 1)), t(2, a("x", 1)), t(3, r("x", [1, 1])))
    assert result.verdict is Verdict.INCONCLUSIVE and "1 was appended to x twice" in result.summary


def test_a_history_without_an_acknowledged_read_is_not_a_pass():
    assert not check(t(1, a("x", 1)), t(2, r("x", [1]), outcome=INFO)).applies


def test_the_time_limit_is_inconclusive_unless_a_violation_was_found_before():
    expired = Limits(time_limit_s=-1)
    result = check(*HISTORIES["G0"][0], limits=expired)
    assert result.verdict is Verdict.INCONCLUSIVE and "did not finish within" in result.summary
    assert check(*HISTORIES["G1b"][0], limits=expired).verdict is Verdict.FAILED


def test_an_unknown_level_of_the_system_is_an_error():
    with pytest.raises(SettingError, match="there is no isolation level 'read-atomic'"):
        check(*HISTORIES["G0"][0], level="read-atomic")
