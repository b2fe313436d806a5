"""Minimizing keeps the items that a failure needs, and no others."""

import asyncio
from unittest.mock import AsyncMock, Mock

from hypothesis import given
from hypothesis import strategies as st

from harness.api import Mode
from harness.api.steps import FaultStep
from harness.batch.shrinker import minimize, shrink
from harness.scenario.scenario import Scenario


def minimize_items(items, does, spend):
    async def fails(part):
        return does(part)

    return asyncio.run(minimize(items, fails, spend))


@given(st.integers(1, 60), st.data())
def test_minimizing_keeps_exactly_the_needed_items(count, data):
    needed = data.draw(st.sets(st.integers(0, count - 1)))
    tried = []

    def does(part):
        tried.append(part)
        return needed <= set(part)

    assert minimize_items(range(count), does, lambda: True) == tuple(sorted(needed))


@given(st.lists(st.integers(0, 5), max_size=8), st.integers(0, 12))
def test_no_single_item_can_be_removed_from_the_minimized_list(items, threshold):
    def does(part):
        return sum(part) >= threshold

    if not does(items):
        return
    left = minimize_items(items, does, lambda: True)
    assert does(left)
    for place in range(len(left)):
        assert not does(left[:place] + left[place + 1 :])


def test_minimizing_stops_when_the_budget_is_used_up():
    tried = []

    def does(part):
        tried.append(part)
        return {3, 57} <= set(part)

    left = minimize_items(range(100), does, lambda: len(tried) < 10)
    assert len(tried) == 10
    assert {3, 57} <= set(left)


def test_real_runs_become_shorter_with_each_group_of_faults_that_is_dropped():
    faults = []
    for number in range(8):
        faults += (
            FaultStep(fault="kill", target="primary", at_s=1 + 2 * number, for_s=1, bind=f"f{number}"),
            FaultStep(fault="pause", target=f"all - $f{number}", at_s=1.5 + 2 * number, for_s=1),
        )
    scenario = Scenario(name="x", mode=Mode.QUORUM, backend="local", faults=tuple(faults), time_limit_s=18)
    fails = AsyncMock(side_effect=lambda tried: any(step.target == "all - $f5" for step in tried.faults))
    best = asyncio.run(shrink(scenario, Mock(fails=fails), tries=5))
    assert [(step.at_s, step.target) for step in best.faults] == [(1, "primary"), (1.5, "all - $f5")]
    assert best.time_limit_s == 5.5
