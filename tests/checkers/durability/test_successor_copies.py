"""A failover does not permit the loss of a write that the new primary evidently had.

In each run, n1 acknowledges the value 1 at 1,100 ms and loses its disk at 1,500 ms. n2 replaces it at 3,000 ms.
"""

import pytest
from msgspec.structs import replace

from checkers.durability.classification import LossStatus
from checkers.durability.lost_writes import Durability
from harness.api import Effect, Failover, Mode, Role, contract_for
from harness.api.progress import FlushedSample
from harness.api.system import Repair
from tests.support.checkers.durability import classify_loss, classify_losses
from tests.support.checkers.recorded_runs import NODES, Script, apart, ms, samples

MANUAL = contract_for(Mode.ASYNC, NODES, failover=Failover.MANUAL).with_storage(flushed_survives_restart=True)
AUTOMATIC = MANUAL.with_failover(kind=Failover.AUTOMATIC)
TERMS = ((0, "n1", 1), (1_500, None, 0), (3_250, "n2", 2))


def sample(node, at, flushed, *, epoch=1, **fields):
    role = Role.PRIMARY if node == "n1" else Role.REPLICA
    times = {"asked_ns": ms(at - 1), "at_ns": ms(at)}
    return FlushedSample(
        **{"node": node, "role": role, "epoch": epoch, "flushed": flushed, **times, **fields}
    )


EARLIER = (sample("n1", 250, 5), sample("n2", 260, 5), sample("n1", 1_000, 10))
HELD = sample("n2", 1_750, 20)


def script_of(contract=MANUAL, *, offsets=(10, 20), epoch=None):
    """Return the script up to the failover. `offsets` are those in the replies for the values 0 and 1."""
    script = Script(contract=contract, reports=False)
    script.append(0, at=500, entry=(epoch, offsets[0]))
    script.append(1, at=1_100, entry=(epoch, offsets[1]))
    script.injection("disk-loss", "n1", at=1_500, until=6_000)
    if contract.failover.kind is Failover.MANUAL:
        script.injection("promote", "n2", at=3_000, until=3_010)
    return script


def run_of(script, *later_samples, earlier=EARLIER, terms=TERMS, final=(0, 2), **fields):
    script.append(2, at=4_000, by="n2")
    script.final("n2", {"list-0": list(final)})
    flushed_samples = sorted((*earlier, *later_samples), key=lambda sample: sample.at_ns)
    return script.run("n2", statuses=samples(*terms), flushed_samples=flushed_samples, **fields)


def status(script, *later_samples, **fields):
    return classify_loss(run_of(script, *later_samples, **fields)).status


def with_read(script, node="n2"):
    script.final(node, {"list-0": [0, 1]}, at=1_200)
    return script


def with_offset(script):
    return script, HELD


def with_shown_write(script):
    return (with_read(script),)


EVIDENCE = pytest.mark.parametrize("evidence", [with_offset, with_shown_write])


@pytest.mark.parametrize("isolated", [False, True])
@pytest.mark.parametrize(("flushed", "first_loss"), [(20, LossStatus.FORBIDDEN), (19, LossStatus.PERMITTED)])
def test_a_promoted_node_may_lose_only_the_writes_that_it_had_not_flushed(isolated, flushed, first_loss):
    script = script_of()
    if isolated:
        script.partition(apart("n1", ("n2", "n3")), at=1_150, until=1_600)
    script.append(3, at=1_300, entry=(None, 21))
    losses = classify_losses(run_of(script, sample("n2", 1_750, flushed)))
    assert [loss.status for loss in losses] == [first_loss, LossStatus.PERMITTED]


def test_the_explanation_quotes_the_offset():
    (finding,) = Durability().check(run_of(script_of(), HELD)).findings
    assert "at 1.750 s n2 had flushed its log up to 20, including the write" in finding.diagnosis.sentence


@EVIDENCE
@pytest.mark.parametrize("contract", [MANUAL, AUTOMATIC])
def test_the_loss_of_the_primarys_disk_does_not_permit_it(evidence, contract):
    assert status(script_of(contract)) is LossStatus.PERMITTED
    assert status(*evidence(script_of(contract))) is LossStatus.FORBIDDEN


@EVIDENCE
def test_the_loss_of_a_holder_set_does_not_permit_it(evidence):
    def script():
        contract = contract_for(Mode.SEMI_SYNC, NODES, failover=Failover.MANUAL)
        script = script_of(replace(contract, storage=MANUAL.storage))
        script.injection("disk-loss", "n3", at=1_500, until=6_000)
        return script

    assert status(script()) is LossStatus.PERMITTED
    assert status(*evidence(script())) is LossStatus.FORBIDDEN


def test_the_copy_of_another_replica_refutes_nothing():
    assert status(with_read(script_of(), "n3"), replace(HELD, node="n3")) is LossStatus.PERMITTED


@pytest.mark.parametrize("crash", ["kill", "power-cut"])
@pytest.mark.parametrize("at", [2_000, 3_500])
@pytest.mark.parametrize(
    ("evidence", "expected"), [(with_offset, LossStatus.FORBIDDEN), (with_shown_write, LossStatus.PERMITTED)]
)
def test_only_a_flushed_copy_must_survive_a_crash(crash, at, evidence, expected):
    script = script_of()
    script.injection(crash, "n2", at=at, until=at + 100)
    assert status(*evidence(script)) is expected


@EVIDENCE
@pytest.mark.parametrize(
    ("fault", "node", "at", "expected"),
    [
        ("disk-loss", "n2", 2_000, LossStatus.PERMITTED),
        ("disk-loss", "n2", 3_500, LossStatus.PERMITTED),
        ("disk-loss", "n2", 100, LossStatus.FORBIDDEN),
        ("disk-loss", "n2", 7_000, LossStatus.FORBIDDEN),
        ("disk-loss", "n3", 2_000, LossStatus.FORBIDDEN),
        ("bit-rot", "n2", 100, LossStatus.PERMITTED),
        ("bit-rot", "n2", 7_000, LossStatus.PERMITTED),
        ("bit-rot", "n1", 100, LossStatus.PERMITTED),
        ("bit-rot", "n3", 2_000, LossStatus.FORBIDDEN),
        ("lying-flush", "n2", 1_050, LossStatus.PERMITTED),
        ("promote", "n3", 2_000, LossStatus.PERMITTED),
        ("switchover", "n3", 2_000, LossStatus.PERMITTED),
        ("promote", "n3", 7_000, LossStatus.FORBIDDEN),
    ],
)
def test_a_fault_that_can_remove_the_copy_permits_the_loss(evidence, fault, node, at, expected):
    script = script_of()
    script.injection(fault, node, at=at, until=at + 100)
    first_samples = (sample("n2", 50, 1), *EARLIER)
    assert status(*evidence(script), earlier=first_samples) is expected


@EVIDENCE
@pytest.mark.parametrize(("node", "expected"), [("n2", LossStatus.PERMITTED), ("n3", LossStatus.FORBIDDEN)])
def test_a_rebuilt_node_need_not_have_its_copy(evidence, node, expected):
    repair = Repair(node=node, at_ns=ms(2_000), what="rebuilt it")
    assert status(*evidence(script_of()), repairs=(repair,)) is expected


@EVIDENCE
def test_a_node_that_resynchronizes_in_place_need_not_have_its_copy(evidence):
    contract = MANUAL.with_copies(resync_invalidates_copy=True)
    assert status(*evidence(script_of(contract))) is LossStatus.PERMITTED


@EVIDENCE
@pytest.mark.parametrize(
    ("returned", "expected"), [(2_000, LossStatus.PERMITTED), (6_000, LossStatus.FORBIDDEN)]
)
def test_an_erased_primary_that_returns_may_erase_the_copy_if_that_is_not_tolerated(
    evidence, returned, expected
):
    script = script_of(MANUAL.with_storage(tolerates_erasure=False))
    script.injections[0] = replace(script.injections[0], healing_ns=ms(returned), until_ns=ms(returned))
    assert status(*evidence(script)) is expected


@EVIDENCE
@pytest.mark.parametrize(
    ("later_terms", "expected"),
    [
        pytest.param([(2_500, "n3", 2), (3_250, "n2", 3)], LossStatus.PERMITTED, id="before the successor"),
        pytest.param(
            [(3_000, "n2", 2), (3_250, "n3", 3), (3_750, "n2", 4)],
            LossStatus.PERMITTED,
            id="between its terms",
        ),
        pytest.param([(3_250, "n2", 3)], LossStatus.UNPROVED, id="not sampled"),
    ],
)
def test_another_primary_may_have_truncated_the_copy(evidence, later_terms, expected):
    assert status(*evidence(script_of(AUTOMATIC)), terms=(*TERMS[:2], *later_terms)) is expected


@EVIDENCE
@pytest.mark.parametrize(
    ("returned", "expected"), [(True, LossStatus.PERMITTED), (False, LossStatus.FORBIDDEN)]
)
def test_a_primary_that_returns_without_the_write_may_truncate_the_copy(evidence, returned, expected):
    script = Script(contract=AUTOMATIC, reports=False)
    script.append(0, at=500, entry=(None, 10))
    script.append(1, at=1_100, entry=(None, 20))
    script.injection("power-cut", "n1", at=1_500, until=2_000)
    script.injection("disk-loss", "n1", at=2_750, until=6_000)
    terms = (*TERMS[:2], (2_250, "n1" if returned else None, 1), (2_750, None, 0), TERMS[2])
    assert status(*evidence(script), terms=terms) is expected


@pytest.mark.parametrize(
    ("tolerates_damage", "expected"), [(True, LossStatus.FORBIDDEN), (False, LossStatus.PERMITTED)]
)
def test_an_offset_after_a_failed_flush_counts_only_if_damage_is_tolerated(tolerates_damage, expected):
    script = script_of(MANUAL.with_storage(tolerates_damage=tolerates_damage))
    script.injection("flush-error", "n2", at=1_150, until=1_200)
    assert status(script, HELD) is expected


def test_an_offset_proves_nothing_unless_the_contract_declares_it():
    contract = MANUAL.with_storage(flushed_survives_restart=False)
    assert status(script_of(contract), HELD) is LossStatus.PERMITTED


@pytest.mark.parametrize(
    ("contract", "held"),
    [
        pytest.param(MANUAL, replace(HELD, epoch=2), id="later epoch"),
        pytest.param(MANUAL, replace(HELD, role=Role.PRIMARY), id="as a primary"),
        pytest.param(MANUAL, replace(HELD, flushed=None, applied=20), id="only applied"),
        pytest.param(MANUAL, sample("n2", 3_005, 20, asked_ns=ms(2_990)), id="answered during the promotion"),
        pytest.param(AUTOMATIC, sample("n2", 3_000, 20), id="its epoch may lag"),
        pytest.param(MANUAL, sample("n2", 1_050, 20), id="before the write"),
    ],
)
def test_an_offset_that_may_count_other_entries_proves_nothing(contract, held):
    assert status(script_of(contract), held) is LossStatus.PERMITTED


@pytest.mark.parametrize(("increases", "expected"), [(2, LossStatus.PERMITTED), (3, LossStatus.FORBIDDEN)])
def test_the_offset_of_a_node_from_an_earlier_epoch_counts_once_it_has_grown(increases, expected):
    growing = (sample("n2", 1_600 + number, 20 + number) for number in range(increases + 1))
    earlier = (sample("n2", 50, 20, epoch=0), EARLIER[0], EARLIER[2])
    assert status(script_of(), *growing, earlier=earlier) is expected


def test_an_offset_proves_nothing_after_a_forced_promotion():
    script = script_of()
    promotion = script.injection("promote", "n1", at=300, until=310)
    script.injections[-1] = replace(promotion, effects=(Effect.PROMOTED, Effect.FORCED))
    assert status(script, HELD) is LossStatus.PERMITTED


def test_an_offset_proves_nothing_if_the_epoch_may_have_had_two_logs():
    assert status(script_of(), HELD, terms=(*TERMS, (7_000, "n3", 1))) is LossStatus.PERMITTED
    script = script_of()
    script.injection("disk-loss", "n1", at=300, until=400)
    assert status(script, HELD) is LossStatus.PERMITTED


def test_the_offset_in_a_reply_of_another_epoch_proves_nothing():
    assert status(script_of(epoch=1), HELD) is LossStatus.FORBIDDEN
    assert status(script_of(epoch=7), HELD) is LossStatus.PERMITTED


@pytest.mark.parametrize("offsets", [(1, 2), (5, 10)], ids=["another unit", "the start of the entry"])
def test_replies_whose_offsets_contradict_the_samples_are_not_used(offsets):
    assert status(script_of(offsets=offsets), sample("n2", 1_750, 10)) is LossStatus.PERMITTED


@pytest.mark.parametrize(
    ("bound", "expected"),
    [
        pytest.param(sample("n1", 1_250, 20), LossStatus.FORBIDDEN, id="reached"),
        pytest.param(sample("n1", 1_250, 21), LossStatus.PERMITTED, id="not reached"),
        pytest.param(sample("n1", 1_250, 20, applied=21), LossStatus.PERMITTED, id="flush pending"),
        pytest.param(sample("n1", 1_250, 20, asked_ns=ms(1_100)), LossStatus.PERMITTED, id="asked too early"),
        pytest.param(sample("n1", 6_500, 20), LossStatus.PERMITTED, id="after a crash"),
    ],
)
def test_without_an_offset_in_the_reply_the_primarys_next_sample_bounds_it(bound, expected):
    assert status(script_of(offsets=(None, None)), bound, HELD) is expected


def test_the_sample_of_a_primary_that_need_not_flush_bounds_nothing():
    script = script_of(MANUAL.with_copies(any_majority=True), offsets=(None, None))
    assert status(script, sample("n1", 1_250, 20), HELD) is LossStatus.PERMITTED
