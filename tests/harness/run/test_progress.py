"""The live view shows only statistics that the replies of the system support."""

from harness.api import NodeStatus, Role
from harness.run.progress import LagMeter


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
