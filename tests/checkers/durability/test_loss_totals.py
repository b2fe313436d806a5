"""What is kept of the losses of a run, and what they come to."""

import weakref
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from checkers.durability import classifier
from checkers.durability.classification import Classification, LossStatus, Match
from checkers.durability.lost_writes import EXPLANATIONS, Durability, LossTotals
from harness.api.contract import Mode
from harness.api.losses import Lag
from harness.history.operation import Outcome
from tests.support.checkers.recorded_runs import NODES, Script


class Loss(SimpleNamespace):
    """A loss that weak references can watch."""


def loss(number, status, *, id=None):
    write = SimpleNamespace(id=number if id is None else id, epoch=1, offset=number, size_bytes=9, row=number)
    classification = Classification(rule="any", match=Match(), status=status, cause=None)
    return Loss(write=write, classification=classification, kind=classification.kind)


def test_loss_totals_keep_only_the_losses_that_get_an_explanation():
    watched = []

    def many():
        for number in range(300):
            lost = loss(number, list(LossStatus)[number % 3])
            watched.append(weakref.ref(lost))
            yield lost

    totals = LossTotals(many())
    assert sum(reference() is not None for reference in watched) == 3 * EXPLANATIONS
    assert totals.counts() == {"forbidden": 100, "unproved": 100, "permitted": 100}


def test_an_operation_counts_once_by_the_worst_status_of_its_writes():
    statuses = [
        (1, LossStatus.PERMITTED),
        (1, LossStatus.FORBIDDEN),
        (1, LossStatus.UNPROVED),
        (2, LossStatus.PERMITTED),
        (2, LossStatus.UNPROVED),
        (3, LossStatus.PERMITTED),
    ]
    losses = [loss(number, status, id=id) for number, (id, status) in enumerate(statuses)]
    totals = LossTotals(losses)
    assert totals.counts() == {"forbidden": 1, "unproved": 1, "permitted": 1}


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
    assert result.losses.permitted == 18
    monkeypatch.setattr(classifier, "_BATCH_SIZE", at_once)
    assert Durability().check(script.run("n2")) == result


@pytest.mark.slow
@given(
    writes=st.lists(st.tuples(st.integers(200, 9000), st.sampled_from(["n1", "n2"])), min_size=1),
    faults=st.lists(
        st.tuples(st.sampled_from(["partition", "kill", "pause"]), st.integers(200, 9000)), max_size=3
    ),
    node_events=st.booleans(),
)
def test_the_rpo_of_a_split_brain_spans_all_lost_writes_whenever_the_faults_end(writes, faults, node_events):
    script = Script(Mode.ASYNC)
    script.bootstrap()
    script.write(0, at=100, entry=(1, 1), on=NODES)
    for fault, until in faults:
        script.injection(fault, "n1", at=150, until=until)
    script.elected("n2", 2, at=190, log=(1, 1), heard=("n2", "n3"))
    surviving, lost_ns = [0], []
    for value, (at, node) in enumerate(sorted(writes), start=1):
        if node == "n1":
            lost_ns.append(script.write(value, at=at, entry=(1, len(lost_ns) + 2)).return_ns)
        else:
            surviving.append(value)
            script.write(value, at=at, entry=(2, len(surviving)), on=("n2",), by="n2")
    script.final("n2", {"list-0": surviving}, at=10_000)
    run = script.run("n2")
    losses = Durability().check(run if node_events else replace(run, reports=False, events=())).losses
    assert losses.rpo.operations == len(lost_ns)
    assert losses.rpo.seconds == (max(lost_ns, default=0) - min(lost_ns, default=0)) / 1e9


@given(spans_ms=st.lists(st.integers(2, 500), min_size=2, max_size=2))
def test_the_rpo_of_separate_failovers_is_the_longest_loss_window(spans_ms):
    script = Script(Mode.ASYNC)
    script.bootstrap()
    for epoch, span_ms in enumerate(spans_ms, start=1):
        old, new, at = NODES[epoch - 1], NODES[epoch], 2000 * epoch
        script.write(epoch, at=at - 600, entry=(epoch, epoch), on=NODES, by=old)
        script.write(10 + epoch, at=at - span_ms - 1, entry=(epoch, epoch + 1), on=(old,), by=old)
        script.injection("kill", old, at=at, until=at + 500)
        script.elected(new, epoch + 1, at=at + 100, log=(epoch, epoch), heard=sorted(set(NODES) - {old}))
    script.final("n3", {"list-0": [1, 2]}, at=10_000)
    assert Durability().check(script.run("n3")).losses.rpo.seconds == pytest.approx(max(spans_ms) / 1000)


@pytest.mark.parametrize(
    ("next_write_at", "cut_at", "rpo_s"),
    [(None, 5000, 4.899), (450, 500, 0.399), (450, 5000, 0.349), (9500, 500, 0.399)],
)
def test_the_rpo_ends_when_the_primary_stops_serving_and_not_at_a_later_disk_loss(
    next_write_at, cut_at, rpo_s
):
    script = Script(Mode.ASYNC, reports=False)
    script.append(0, at=100)
    script.append(1, at=400)
    if next_write_at:
        script.op("append", "list-0", 2, at=next_write_at, outcome=Outcome.INFO)
    script.injection("power-cut", "n1", at=cut_at, until=9900)
    script.injection("disk-loss", "n1", at=9000, until=9900)
    script.final("n2", {"list-0": []})
    assert Durability().check(script.run("n2")).losses.rpo.seconds == pytest.approx(rpo_s)


@pytest.mark.parametrize(
    ("faults", "lag"),
    [
        ([("partition", "n1", 50, 9000)], Lag(seconds=1.949, isolated=True)),
        ([("partition", "n1", 50, 1002)], Lag(seconds=0.95, isolated=True)),
        (
            [("slow-disk", "n2", 10, 9000), ("partition", "n1", 50, 9000)],
            Lag(seconds=1.949, isolated=True),
        ),
        ([("slow-disk", "n2", 299, 9000), ("kill", "n3", 49, 9000)], Lag(seconds=1.95, isolated=False)),
        ([("slow-disk", "n2", 49, 151), ("kill", "n3", 300, 9000)], Lag(seconds=1.8, isolated=False)),
        ([("slow-disk", "n1", 50, 9000)], None),
        ([("partition", "n1", 10, 50), ("partition", "n2", 3000, 9000)], None),
    ],
)
def test_the_lag_lasts_until_its_fault_is_healed_or_the_primary_crashes(faults, lag):
    script = Script(Mode.ASYNC, reports=False)
    script.append(0, at=100)
    script.append(1, at=400)
    for fault, node, at, until in faults:
        script.injection(fault, node, at=at, until=until)
    script.injection("power-cut", "n1", at=2000, until=9900)
    script.final("n2", {"list-0": []})
    assert Durability().check(script.run("n2")).losses.rpo.lag == lag
