"""The faults that delayed the arrival of writes on a node are the first suspects."""

import pytest

from checkers.evidence.onsets import find_arrivals
from harness.api.checker import Role, StatusSample
from tests.support.checkers.recorded_runs import Script, ms


def sample(at, node, offset):
    role = Role.PRIMARY if node == "n1" else Role.REPLICA
    return StatusSample(at_ns=ms(at), node=node, role=role, offset=offset)


@pytest.mark.parametrize(("evident", "delayed_by"), [(450, [1]), (350, [])])
def test_a_running_node_may_have_a_write_before_its_status_shows_it(evident, delayed_by):
    script = Script()
    script.injection("power-cut", "n2", at=300, until=400)
    run = script.run(statuses=[sample(100, "n1", 10), sample(500, "n2", 20)])
    assert find_arrivals(run, ["n2"], [ms(200)], by_ns=ms(evident)).delayed_by == delayed_by


def test_the_fault_before_the_last_transfer_counts_even_if_it_delayed_few_writes():
    script = Script()
    statuses = []
    calls_ns = []
    for start, writes in ((1000, 5), (2000, 5), (3000, 5), (4000, 1)):
        calls_ns += [ms(start + 100)] * writes
        script.injection("power-cut", "n2", at=start + 200, until=start + 300)
        statuses += [sample(start, "n1", start), sample(start + 400, "n2", start + 1)]
    arrivals = find_arrivals(script.run(statuses=statuses), ["n2"], calls_ns, by_ns=ms(5000))
    assert arrivals.delayed_by == [1, 2, 3, 4]
