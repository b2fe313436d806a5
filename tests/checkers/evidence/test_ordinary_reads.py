"""The checkers reach the same results whether they skip the ordinary reads or examine every read."""

import random
from collections import Counter

import numpy as np
import pytest
from msgspec.structs import replace

from checkers.consistency.sessions import Sessions
from checkers.consistency.stale_reads import Recency, Staleness
from checkers.evidence.anomalous_reads import AnomalousReads
from checkers.evidence.facts import facts_of
from checkers.evidence.ordinary_reads import OrdinaryReads
from harness.api.contract import Mode
from harness.api.workload import Workload
from harness.history.operation import Outcome
from harness.scenario.workloads.standard import append
from harness.verdict import Verdict
from tests.support.checkers.recorded_runs import Script

KEYS = ("list-0", "list-1")
CHECKERS = (Sessions, Recency, Staleness)
ANOMALIES = ("absent", "refused", "repeated", "order_violations")


class OnlySees(append):
    """Like a user's workload, it does not name the keys that a read found empty."""

    sees_by_key = Workload.sees_by_key

    def sees(self, operation):
        return append({}).sees(operation)


def draw_run(r):
    """Return a run with few distinct times, so that many of them are equal."""
    script = Script(r.choice((Mode.QUORUM, Mode.ASYNC)), workload=r.choice((append, OnlySees))({}))
    lists = {key: [] for key in KEYS}
    for value in range(r.randint(0, 8)):
        key = r.choice(KEYS)
        at = value + r.randint(0, 1)
        outcome = r.choices(list(Outcome), (12, 1, 2))[0]
        script.append(value, at=at, key=key, returned=at + r.randint(0, 3), outcome=outcome)
        if r.random() < (0.2 if outcome is Outcome.FAIL else 0.9):
            lists[key] += [value] * r.choices((1, 2), (30, 1))[0]

    def shown(key, at):
        values = [value for value in lists[key] if value <= at + r.choice((-5, -2, -1, 0, 0))]
        return values + r.choices(([], [r.randint(0, 9)], values[:1]), (30, 4, 1))[0]

    for _ in range(r.randint(1, 6)):
        at = r.randint(0, 12)
        keys = r.sample(KEYS, r.randint(1, 2))
        reply = {"at": at, "returned": at + r.randint(0, 2), "node": r.choice(("n1", "n2"))}
        match r.choice(("get", "get_within", "peek")):
            case "get":
                script.op("get", keys[0], value=shown(keys[0], at), **reply)
            case "get_within":
                script.op("get_within", keys[0], 1, value=shown(keys[0], at), **reply)
            case "peek":
                script.op("peek", keys, value=[shown(key, at) for key in keys], **reply)
    script.operations = [replace(operation, process=r.randint(0, 1)) for operation in script.operations]
    script.final("n1", {key: values for key, values in lists.items() if r.random() < 0.95})
    return script.run()


def results(seed):
    run = draw_run(random.Random(seed))
    anomalous = facts_of(run).derived(AnomalousReads)
    return [checker().check(run) for checker in CHECKERS], [getattr(anomalous, kind) for kind in ANOMALIES]


@pytest.mark.slow
def test_skipping_the_ordinary_reads_changes_no_result(monkeypatch):
    seeds = range(400)
    with_skipping = [results(seed) for seed in seeds]
    monkeypatch.setattr(OrdinaryReads, "irregular", OrdinaryReads.has_key)
    monkeypatch.setattr(OrdinaryReads, "possibly_stale", OrdinaryReads.has_key)
    for seed in seeds:
        assert results(seed) == with_skipping[seed], seed
    outcomes = Counter((result.checker, result.verdict) for checks, _ in with_skipping for result in checks)
    for checker in CHECKERS:
        assert min(outcomes[checker.name, Verdict.PASSED], outcomes[checker.name, Verdict.FAILED]) >= 3
    assert all(map(any, zip(*(anomalies for _, anomalies in with_skipping), strict=True)))


@pytest.mark.parametrize(
    ("shown", "at", "earlier_read", "kind"),
    [
        ([1, 2], 7, [1], "current"),
        ([1, 2, 3], 9, [1], "current"),
        ([1, 2], 7, [1, 2, 3], "regular"),
        ([1, 2], 8, [1], "regular"),
        ([1, 3], 7, [1], "irregular"),
    ],
)
def test_the_kind_of_a_read(shown, at, earlier_read, kind):
    script = Script()
    script.append(1, at=0)
    script.append(2, at=2)
    script.append(3, at=5, returned=8)
    script.op("get", "list-0", at=1, returned=6, value=earlier_read)
    read = script.op("get", "list-0", at=at, value=shown)
    script.final("n1", {"list-0": [1, 2, 3]})
    run = script.run()
    ordinary = facts_of(run).derived(OrdinaryReads)
    (row,) = np.flatnonzero(run.history.columns.id == read.id)
    assert (ordinary.irregular[row], ordinary.possibly_stale[row]) == (kind == "irregular", kind != "current")
