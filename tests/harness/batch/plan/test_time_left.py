"""The estimate of the remaining time of a batch."""

import pytest
from msgspec.structs import replace

from harness.batch.plan.time_left import TimeLeft
from tests.support.fakes.batch import planned


def lasting(name, time_limit_s):
    """Return a run whose weight is 10 s more than its time limit."""
    run = planned(name)
    return replace(run, scenario=replace(run.scenario, time_limit_s=time_limit_s))


def execute(estimate, runs, *, seconds, jobs):
    """Execute runs in groups of `jobs` from the time 0, and return when the last one has ended."""
    for index, run in enumerate(runs):
        estimate.started(run, index // jobs * seconds)
        estimate.ended(run.name, seconds)
    return len(runs) // jobs * seconds


def test_long_runs_count_for_more_than_the_short_ones_that_have_ended():
    short = [lasting(f"short-{number}", 10) for number in range(20)]
    long = [lasting(f"long-{number}", 90) for number in range(4)]
    estimate = TimeLeft(24, short + long)
    now_s = execute(estimate, short, seconds=30, jobs=2)
    assert estimate.estimate_s(now_s) == pytest.approx(2 * 150)


def test_the_batch_lasts_at_least_as_long_as_its_longest_run():
    short = [lasting(f"short-{number}", 10) for number in range(20)]
    estimate = TimeLeft(21, [*short, lasting("long", 190)])
    now_s = execute(estimate, short, seconds=20, jobs=4)
    assert estimate.estimate_s(now_s) == pytest.approx(200)


@pytest.mark.parametrize(("count", "ended", "left_s"), [(50, 8, None), (50, 12, 38), (10_000, 100, 9_900)])
def test_the_first_runs_give_no_estimate(count, ended, left_s):
    estimate = TimeLeft(count)
    now_s = execute(estimate, [planned(f"seed-{seed}", "sim") for seed in range(ended)], seconds=2, jobs=2)
    assert estimate.estimate_s(now_s) == pytest.approx(left_s)


def test_there_is_no_estimate_after_the_last_run_has_started():
    runs = [lasting(f"run-{number}", 500) for number in range(3)]
    estimate = TimeLeft(3, runs)
    now_s = execute(estimate, runs[:2], seconds=510, jobs=1)
    assert estimate.estimate_s(now_s) == pytest.approx(510)
    estimate.started(runs[2], now_s)
    assert estimate.estimate_s(now_s) is None


def test_a_run_that_was_skipped_says_nothing_about_the_pace():
    runs = [lasting(f"run-{number}", 10) for number in range(3)]
    estimate = TimeLeft(3, runs)
    execute(estimate, runs[:1], seconds=0, jobs=1)
    now_s = execute(estimate, runs[1:2], seconds=40, jobs=1)
    assert estimate.estimate_s(now_s) == pytest.approx(40)
