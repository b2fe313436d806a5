"""The figures of the live view claim no more than the answers of the system show."""

import pytest

from harness.api import NodeStatus, Operation, Role
from harness.run import missing_writes
from harness.run.missing_writes import MissingWrites
from harness.run.sampling import LagMeter


def write(losses: MissingWrites, value: int, *keys: str, **place: int) -> None:
    """Acknowledge a value at the time `value`."""
    operation = Operation(id=value, process=0, f="append", call_ns=0, return_ns=value, **place)
    losses.acknowledged(operation, [(key, value) for key in keys or "k"])


def test_a_write_is_missing_only_while_later_reads_lack_it() -> None:
    losses = MissingWrites(one_log=False)
    write(losses, 10)
    write(losses, 20)
    for value, call_ns, found, missing in (
        ([], 10, 0, 0),
        ([10], 15, 1, 0),
        (None, 30, 0, 2),
        ([10, 20], 40, 2, 0),
    ):
        losses.read("k", value, call_ns)
        assert (losses.found, losses.missing) == (found, missing)


@pytest.mark.parametrize("value", [2, "odd", {"a": []}])
def test_another_value_in_a_register_accuses_nobody(value: object) -> None:
    losses = MissingWrites(one_log=False)
    write(losses, 1)
    losses.read("k", value, 9)
    assert (losses.found, losses.missing) == (0, 0)


def test_a_transaction_is_one_write() -> None:
    losses = MissingWrites(one_log=False)
    write(losses, 1, "a", "b")
    losses.read("a", [], 9)
    losses.read("b", [], 9)
    assert losses.missing == 1


@pytest.mark.parametrize(("one_log", "missing"), [(True, 3), (False, 0)])
def test_a_new_epoch_replaces_the_end_of_a_shared_log(one_log: bool, missing: int) -> None:
    losses = MissingWrites(one_log=one_log)
    for value, (epoch, offset) in enumerate([(1, 1), (1, 3), (1, 4), (2, 4), (2, 3), (1, 2), (1, 5)]):
        write(losses, value, epoch=epoch, offset=offset)
    assert losses.missing == missing


def test_forgotten_writes_keep_their_state(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(missing_writes, "REMEMBERED", 2)
    losses = MissingWrites(one_log=False)
    for value in range(5):
        write(losses, value, str(value))
        losses.read(str(value), [], 9)
    assert (losses.missing, len(losses._by_key)) == (5, 2)


def test_lag_is_the_age_of_the_oldest_data_that_a_replica_lacks() -> None:
    meter = LagMeter()
    rounds = [(1, 10, 10, 0), (1, 20, 10, 0), (1, 30, 10, 1), (1, 30, 10, 2), (1, 30, 25, 2), (1, 30, 30, 0)]
    rounds += [(1, 30, None, None), (1, None, 30, None), (2, 40, 5, 0)]
    for second, (epoch, head, offset, lag_s) in enumerate(rounds):
        primary = head and NodeStatus(role=Role.PRIMARY, epoch=epoch, applied=head)
        answers = {"n1": primary, "n2": NodeStatus(role=Role.REPLICA, flushed=offset)}
        first, replica = meter.samples(second * 10**9, answers)
        assert (first.role, first.lag_s, replica.lag_s) == (head and Role.PRIMARY, None, lag_s)


def test_lag_counts_what_a_replica_has_stored_but_not_applied() -> None:
    meter = LagMeter()
    answers = {
        "n1": NodeStatus(role=Role.PRIMARY, flushed=30, applied=30),
        "n2": NodeStatus(role=Role.REPLICA, flushed=30, applied=10),
    }
    samples = [list(meter.samples(second * 10**9, answers))[1] for second in range(3)]
    assert [(sample.offset, sample.lag_s) for sample in samples] == [(30, 0), (30, 1), (30, 2)]
