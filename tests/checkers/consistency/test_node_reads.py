"""A node may lag or diverge, but shows no deleted key and no hole below a write that it shows."""

import pytest
from msgspec.structs import replace

from checkers.consistency.node_reads import check_node_reads
from harness.api.contract import Mode
from harness.api.progress import NodeReading
from harness.history.history import without_positions
from harness.history.operation import Outcome
from harness.verdict import Verdict
from tests.support.checkers.recorded_runs import Script, ms, permitted, result_text

KEY = "temporary-1"
FINAL = {"list-0": [1], KEY: [], "list-1": [4, 5]}


def writes(*, delete_epoch=1, witness_at=50, delete_outcome=Outcome.OK):
    script = Script(Mode.ASYNC, reports=False)
    script.append(1, at=10, entry=(1, 1))
    script.append(2, at=20, entry=(1, 2), key=KEY)
    script.op(
        "delete", KEY, at=30, returned=31, value=True, epoch=delete_epoch, offset=3, outcome=delete_outcome
    )
    script.append(4, at=witness_at, returned=60, entry=(1, 4), key="list-1")
    script.append(5, at=witness_at, returned=61, entry=(1, 5), key="list-1")
    return script


def read(script, suspected, *, before=(4,), after=(4,), applied=5, at=1000, by="n2"):
    groups = ({"list-1": list(before)}, suspected, {"list-1": list(after)})
    first, second, third = (
        (script.op("peek", tuple(lists), at=at + 10 * index, node=by, value=list(lists.values())).id,)
        for index, lists in enumerate(groups)
    )
    return NodeReading(
        node="n2", from_ns=ms(at), isolated=True, applied=applied, compared=3,
        before=first, suspected=second, after=third,
    )  # fmt: skip


def check(script, *readings, final=FINAL):
    script.final("n1", final)
    return check_node_reads(readings, script.run())


@pytest.mark.parametrize(
    ("shown", "title"),
    [
        ({KEY: [2]}, "n2 showed 1 deleted key again"),
        ({"list-0": []}, "n2 showed later writes without 1 earlier write"),
    ],
)
def test_wrong_data_fails_once_although_the_final_state_is_right(shown, title):
    script = writes()
    result = check(script, read(script, shown), read(script, shown, at=2000))
    assert result.verdict is Verdict.FAILED
    assert [finding.title for finding in result.findings] == [title]


def test_the_first_suspect_is_the_crash_since_the_node_was_last_intact():
    script = writes()
    script.injection("power-cut", "n2", at=25, until=100)
    harmful = script.injection("power-cut", "n2", at=600, until=1100)
    intact = NodeReading(node="n2", from_ns=ms(500), isolated=False, applied=5, compared=3)
    (finding,) = check(script, intact, read(script, {KEY: [2]})).findings
    assert finding.diagnosis.injections[0] == harmful.id
    assert "A reading of n2 at 0.500 s found no damage" in finding.diagnosis.sentence


@pytest.mark.parametrize(
    ("of_writes", "of_reading", "final"),
    [
        pytest.param({}, {"before": ()}, FINAL, id="lags-and-then-catches-up"),
        pytest.param({}, {"after": ()}, FINAL, id="discards-its-data-for-a-snapshot"),
        pytest.param({}, {"applied": 2}, FINAL, id="applies-out-of-order"),
        pytest.param({}, {"by": "n3"}, FINAL, id="forwards-reads"),
        pytest.param({"delete_epoch": 2}, {}, FINAL, id="delete-of-a-later-epoch"),
        pytest.param({"delete_outcome": Outcome.INFO}, {}, FINAL, id="unknown-outcome"),
        pytest.param({"witness_at": 5}, {}, FINAL, id="witness-may-have-been-retried"),
        pytest.param({}, {"before": (4, 5), "after": (4, 5)}, {**FINAL, "list-1": [4]}, id="divergent-log"),
    ],
)
def test_a_deleted_key_is_no_violation_unless_the_log_is_known_to_have_its_delete(
    of_writes, of_reading, final
):
    script = writes(**of_writes)
    result = check(script, read(script, {KEY: [2]}, **of_reading), final=final)
    assert result.outcome == Verdict.PASSED, result_text(result)


@pytest.mark.parametrize(
    ("destroyed", "verdict"), [((), Verdict.FAILED), (("n1", "n2", "n3"), Verdict.PASSED)]
)
def test_a_lost_delete_counts_only_if_its_loss_is_forbidden(destroyed, verdict):
    script = writes()
    if destroyed:
        script.injection("disk-loss", *destroyed, at=40, until=45)
    assert check(script, read(script, {KEY: [2]}), final={**FINAL, KEY: [2]}).outcome == verdict


def test_neither_a_lost_write_nor_a_later_one_is_a_hole():
    script = writes()
    reading = read(script, {"list-0": [], "list-1": [4]})
    assert check(script, reading, final={**FINAL, "list-0": []}).outcome == Verdict.PASSED


def test_a_storage_fault_that_is_not_tolerated_permits_wrong_data():
    script = writes()
    script.contract = script.contract.with_storage(tolerates_erasure=False)
    script.injection("disk-loss", "n3", at=100, until=200)
    result = check(script, read(script, {KEY: [2]}))
    assert (result.verdict, permitted(result)) == (Verdict.PASSED, {"unreliable-disk": 1})


def test_the_check_is_not_made_without_offsets_or_without_a_reading():
    script = writes()
    reading = read(script, {KEY: [2]})
    result = check(script)
    assert not result.applies and "no node was read" in result.summary
    run = script.run()
    result = check_node_reads([reading], replace(run, history=without_positions(run.history)))
    assert not result.applies and "not made, because the replies to writes have no epoch" in result.summary
