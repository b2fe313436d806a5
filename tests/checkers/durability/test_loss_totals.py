"""What is kept of the losses of a run, and what they come to."""

import weakref
from types import SimpleNamespace

import pytest

from checkers.durability import classifier
from checkers.durability.classification import Classification, LossStatus
from checkers.durability.lost_writes import EXPLANATIONS, Durability, LossTotals
from harness.api.contract import Mode
from tests.support.checkers.recorded_runs import NODES, Script


class Loss(SimpleNamespace):
    """A loss that weak references can watch."""


def loss(number, status, *, id=None):
    write = SimpleNamespace(
        id=number if id is None else id, epoch=1, offset=number, size_bytes=9, return_ns=number
    )
    return Loss(write=write, classification=Classification(status=status, reason="no reason"))


def test_loss_totals_keep_only_the_losses_that_get_an_explanation():
    watched = []

    def many():
        for number in range(300):
            each = loss(number, list(LossStatus)[number % 3])
            watched.append(weakref.ref(each))
            yield each

    totals = LossTotals((), many())
    assert sum(reference() is not None for reference in watched) == 3 * EXPLANATIONS
    assert totals.counts() == {"lost": 300, "forbidden": 100, "unproved": 100, "permitted": 100}


def test_an_operation_counts_once_by_the_worst_status_of_its_writes():
    statuses = [
        (1, LossStatus.PERMITTED),
        (1, LossStatus.FORBIDDEN),
        (1, LossStatus.UNPROVED),
        (2, LossStatus.PERMITTED),
        (2, LossStatus.UNPROVED),
        (3, LossStatus.PERMITTED),
    ]
    found = [loss(number, status, id=id) for number, (id, status) in enumerate(statuses)]
    totals = LossTotals((), found)
    assert totals.counts() == {"lost": 3, "forbidden": 1, "unproved": 1, "permitted": 1}
    assert totals.rpo() == {"rpo_operations": 3, "rpo_bytes": 54, "rpo_seconds": 0}


@pytest.mark.parametrize("at_once", [1, 2, 7])
def test_the_batch_size_of_loss_lookups_does_not_change_the_result(monkeypatch, at_once):
    script = Script(Mode.ASYNC)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=NODES)
    for offset in range(2, 20):
        script.write(offset, at=200 + offset, entry=(1, offset))
    script.injection("kill", "n1", at=300, until=900)
    script.elected("n2", 2, at=500, log=(1, 1), heard=("n2", "n3"))
    script.final("n2", {"list-0": [0]})
    result = Durability().check(script.run("n2"))
    assert result.statistics["permitted"] == 18
    monkeypatch.setattr(classifier, "_BATCH_SIZE", at_once)
    assert Durability().check(script.run("n2")) == result
