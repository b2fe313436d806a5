"""Which states a run has been through, as texts that do not depend on names and numbers."""

from harness.api.events import Cause, Elected, Medium, Started, Stored, Truncated, Waiting
from harness.api.injection import Evidence, Injection
from harness.batch.coverage import features


def explanation(one: str, two: str, *, start: int = 1, at: int = 0):
    return [
        Stored(node=one, at_ns=at + 1, epoch=101, first=start, last=start + 3, medium=Medium.DISK),
        Stored(node=two, at_ns=at + 2, epoch=101, first=start, last=start, medium=Medium.DISK),
        Elected(
            node=one,
            at_ns=at + 3,
            epoch=201,
            cause=Cause.ELECTION,
            heard=(one, two),
            log_epoch=101,
            log_offset=4,
        ),
        Truncated(node=two, at_ns=at + 4, epoch=101, first=start, last=start),
        Started(node=two, at_ns=at + 5, identity="x", log_epoch=0, log_offset=0, applied=0),
    ]


def test_features_ignore_node_names_times_and_offsets():
    assert features(explanation("n1", "n2"), ()) == features(explanation("n3", "n1", start=70, at=10**9), ())


def test_a_waiting_feature_keeps_its_whole_reason_without_numbers():
    def waits(reason):
        return features([Waiting(node="n1", at_ns=1, epoch=1, reason=reason)], ())[0].partition(";")[0]

    has_two = waits("waits for a majority: has n1, n3, needs 3 of 5")
    assert has_two == "waits, for a majority: has #, #, needs # of #"
    assert has_two == waits("waits for a majority: has n2, n5, needs 4 of 7")
    assert waits("waits for one of the pair: n1, n2") == "waits, for one of the pair: #, #"


def test_only_an_active_fault_changes_the_features():
    acting = Injection(id=0, fault="pause", targets=("n2",), from_ns=2, until_ns=3)
    assert features(explanation("n1", "n2"), (acting,)) != features(explanation("n1", "n2"), ())
    over = Injection(id=0, fault="pause", targets=("n2",), from_ns=0, until_ns=0)
    assert features(explanation("n1", "n2"), (over,)) == features(explanation("n1", "n2"), ())


def test_routine_node_events_yield_no_features():
    stored = explanation("n1", "n2")[:2]
    assert features(stored, ()) == ()


def test_electing_a_node_with_a_shorter_log_is_a_feature():
    behind = explanation("n1", "n2")
    other = [*behind[:2], Elected(
        node="n2", at_ns=3, epoch=201, cause=Cause.ELECTION, heard=("n1", "n2"), log_epoch=101, log_offset=1
    )]  # fmt: skip
    assert any("behind 1" in feature for feature in features(other, ()))
    assert all("behind 1" not in feature for feature in features(behind, ()) if feature.startswith("elected"))


def test_kinds_of_fault_overlap_if_both_certainly_acted_at_one_time():
    def injection(fault, node, at, shown=True):
        times = {"from_ns": 0, "injected_ns": at, "healing_ns": at + 10}
        return Injection(
            id=at, fault=fault, targets=(node,), injected=(Evidence(what="", shown=shown),), **times
        )

    def beside_a_pause(*other):
        return features((), [injection("pause", "n1", 1), injection(*other)])

    assert beside_a_pause("kill", "n1", 5) == ("overlap on one node, kill+pause",)
    assert beside_a_pause("kill", "n2", 5) == ("overlap on two nodes, kill+pause",)
    assert beside_a_pause("kill", "n1", 12) == beside_a_pause("kill", "n1", 5, False) == ()
    assert beside_a_pause("pause", "n2", 5) == ()
