"""Minimizing keeps the items that a failure needs, and no others."""

import asyncio

import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.api import Mode
from harness.api.steps import FaultStep, Precondition, PreconditionKind
from harness.batch.shrinker import minimize, shrink
from harness.scenario.scenario import Scenario


def minimize_items(items, does):
    async def first_failing(parts):
        return next(filter(does, parts), None)

    return asyncio.run(minimize(items, first_failing))


class RuledTrials:
    """A rule says which candidates fail. `tried` has the candidates that ran."""

    def __init__(self, rule):
        self._rule = rule
        self.tried = []

    async def first_failing(self, candidates):
        for index, candidate in enumerate(candidates):
            self.tried.append(candidate)
            if self._rule(candidate):
                return index
        return None


def scenario_with(faults):
    return Scenario(name="x", mode=Mode.QUORUM, backend="local", faults=tuple(faults), time_limit_s=18)


def eight_groups():
    faults = []
    for number in range(8):
        faults += (
            FaultStep(fault="kill", target="primary", at_s=1 + 2 * number, for_s=1, bind=f"f{number}"),
            FaultStep(fault="pause", target=f"all - $f{number}", at_s=1.5 + 2 * number, for_s=1),
        )
    return scenario_with(faults)


def has_sixth_pause(scenario):
    return any(step.target == "all - $f5" for step in scenario.faults)


@given(st.integers(1, 60), st.data())
def test_minimizing_keeps_exactly_the_needed_items(count, data):
    needed = data.draw(st.sets(st.integers(0, count - 1)))
    tried = []

    def does(part):
        tried.append(part)
        return needed <= set(part)

    assert minimize_items(range(count), does) == tuple(sorted(needed))


@given(st.lists(st.integers(0, 5), max_size=8), st.integers(0, 12))
def test_no_single_item_can_be_removed_from_the_minimized_list(items, threshold):
    def does(part):
        return sum(part) >= threshold

    if not does(items):
        return
    left = minimize_items(items, does)
    assert does(left)
    for place in range(len(left)):
        assert not does(left[:place] + left[place + 1 :])


def test_shrinking_stops_when_the_tries_are_used_up():
    trials = RuledTrials(lambda candidate: False)
    assert asyncio.run(shrink(eight_groups(), (), trials, tries=10)) == eight_groups()
    assert len(trials.tried) == 10


@pytest.mark.parametrize("suspects,tries", [((), 5), ((11,), 1), ((11, 99), 1), ((0,), 9)])
def test_real_runs_become_shorter_with_each_group_of_faults_that_is_dropped(suspects, tries):
    """The right suspect needs one try, although it refers to another step. A wrong one only costs tries."""
    best = asyncio.run(shrink(eight_groups(), suspects, RuledTrials(has_sixth_pause), tries))
    assert [(step.at_s, step.target) for step in best.faults] == [(1, "primary"), (1.5, "all - $f5")]
    assert best.time_limit_s == 5.5


def test_the_suspects_are_tried_alone_then_with_overlapping_steps_then_with_their_groups():
    faults = [
        FaultStep(fault="kill", target="n1", at_s=1, for_s=2),
        FaultStep(fault="kill", target="n2", at_s=2, for_s=3),
        FaultStep(fault="kill", target="n3", at_s=4, for_s=2),
        FaultStep(fault="kill", target="n4", at_s=9, for_s=1),
    ]
    trials = RuledTrials(lambda candidate: False)
    asyncio.run(shrink(scenario_with(faults), [2], trials, tries=6))
    targets = [[step.target for step in candidate.faults] for candidate in trials.tried]
    assert targets == [["n3"], ["n2", "n3"], ["n1", "n2", "n3"]] * 2


def test_no_candidate_lacks_a_step_to_which_a_precondition_refers():
    returned = Precondition(PreconditionKind.RETURNED, of="second")
    faults = (
        FaultStep(fault="kill", target="primary", at_s=1, for_s=1, bind="first"),
        FaultStep(fault="kill", target="$first", at_s=3, for_s=1, bind="second"),
        FaultStep(fault="pause", target="primary", at_s=5, for_s=1, before=(returned,)),
        FaultStep(fault="kill", target="replica", at_s=7, for_s=1),
    )
    trials = RuledTrials(lambda candidate: faults[2] in candidate.faults)
    best = asyncio.run(shrink(scenario_with(faults), [2], trials, tries=20))
    assert trials.tried[0].faults == best.faults == faults[:3]
