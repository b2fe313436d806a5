from collections import Counter

import pytest
from msgspec.structs import replace

from harness.api.contract import Mode
from harness.nightly.plan import PlannedCell
from harness.nightly.schedule import NightSchedule
from harness.scenario.scenario import Scenario
from harness.verdict import Verdict
from tests.support.nightly_records import cell, night, past, run


def planned(name, seconds=1, **more):
    return PlannedCell(
        cell=cell(name), scenario=Scenario(name=name, mode=Mode.SYNC, time_limit_s=seconds), **more
    )


def play(cells, left_s, *earlier, name="tonight", done=()):
    schedule, turns = NightSchedule(cells, name, past(*earlier)), []
    for each in done:
        schedule.finish(each)
    while turn := schedule.next(left_s):
        schedule.start(turn)
        schedule.finish(run(turn.cell.name, seed=turn.seed, seconds=turn.cell.scenario.time_limit_s))
        left_s -= turn.cell.scenario.time_limit_s
        turns.append((turn.cell.name, turn.seed))
    return turns


def test_the_cell_that_was_untested_longest_goes_first():
    earlier = night("1", run("b", on=1)), night("2", run("a", on=2))
    assert play(map(planned, "abc"), 3.5, *earlier) == [("c", 1), ("b", 1), ("a", 1)]


def test_cells_get_shares_of_the_time_and_not_of_the_runs():
    turns = play([planned("quick"), planned("slow", 10), planned("double", 10, share=2)], 400.5)
    assert Counter(name for name, _ in turns) == {"quick": 100, "slow": 10, "double": 20}


def test_fixed_seeds_come_first_and_recur_while_new_seeds_differ():
    cells = [
        planned(name, seconds, fixed_seeds=(1, 2), new_seeds=3) for name, seconds in (("a", 1), ("b", 9))
    ]
    first, second = play(cells, 99, name="1"), play(cells, 99, name="2")
    assert first[:4] == second[:4] == [("a", 1), ("b", 1), ("a", 2), ("b", 2)]
    assert len({seed for _, seed in first[4:] + second[4:]}) == 12


def test_a_seed_is_repeated_while_its_finding_is_open():
    cells, found = [planned("a", new_seeds=0)], night("1", run("a", "lost", seed=77))
    assert play(cells, 9, found, night("2", cells="a")) == [("a", 77), ("a", 1)]
    assert play(cells, 9, found, night("2", run("a", seed=77))) == [("a", 1)]


def test_a_resumed_night_makes_exactly_the_remaining_runs():
    cells = [planned(name, new_seeds=3) for name in "ab"]
    whole = play(cells, 99)
    assert play(cells, 99, done=[run(name, seed=seed) for name, seed in whole[:3]]) == whole[3:]


@pytest.mark.parametrize(
    "done",
    [
        [run("a", hung=True)],
        [run("a", skipped="no root")],
        [replace(run("a", "lost"), provoked=True)],
        [run("a", seed=n, verdict=Verdict.ERROR) for n in range(3)],
    ],
)
def test_a_cell_that_is_broken_or_has_found_its_bug_leaves_its_time_to_the_others(done):
    assert {name for name, _ in play(map(planned, "ab"), 20, done=done)} == {"b"}


def test_a_run_needs_enough_time_and_free_machines():
    schedule = NightSchedule([planned("long", 60), planned("short")], "1", past())
    assert schedule.next(30).cell.name == "short"
    assert schedule.next(99, busy={"local"}) is None


def test_a_system_that_hangs_lets_the_other_systems_go_first():
    other = replace(planned("c"), cell=replace(cell("c"), system="other"))
    assert play([*map(planned, "ab"), other], 2.5, done=[run("a", hung=True)]) == [("c", 1), ("b", 1)]
