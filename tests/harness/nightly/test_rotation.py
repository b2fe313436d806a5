"""Cells that take turns over the nights: whose turn it is, and what a night may conclude without the others."""

from xml.etree import ElementTree as ET

import pytest
from msgspec.structs import replace

from harness.api.contract import Mode
from harness.nightly.outcome import conclude
from harness.nightly.plan import PlannedCell
from harness.nightly.schedule import NightSchedule
from harness.scenario.scenario import Scenario
from harness.verdict import Verdict
from tests.support.nightly_records import cell, night, past, run, write_reports

WRONG = [run("a", "lost", seed=7, on=1), run("a", doubt=True, on=1), run("a", verdict=Verdict.ERROR, on=1)]


def planned(name, mode="sync", rotation=1):
    return PlannedCell(cell=cell(name, mode, rotation), scenario=Scenario(name=name, mode=Mode(mode)))


def turns(cells, count, *earlier):
    schedule, names = NightSchedule(cells, "tonight", past(*earlier)), []
    for _ in range(count):
        schedule.start(turn := schedule.next(3600))
        names.append(turn.cell.name)
    return names


def rotating(name, *runs):
    return night(name, *runs, cells="abc", rotation=1)


def states(result):
    return {each.name: each.state for each in result.cells}


def test_each_night_has_all_modes_and_several_faults_and_no_cell_runs_twice_before_all_have_run():
    cells = [planned(f"{fault}.{mode}", mode) for fault in "abcdefgh" for mode in Mode]
    nights, ran = [], []
    for number in range(8):
        names = turns(cells, 6, *nights)
        assert {name.split(".")[1] for name in names} == set(Mode)
        assert len({name[0] for name in names}) > 1
        nights.append(night(str(number), *(run(name, on=number) for name in names)))
        ran += names
    assert sorted(ran) == sorted(each.name for each in cells)
    assert set(turns(cells, 6, *nights)) == set(ran[:6])


@pytest.mark.parametrize("wrong", WRONG)
def test_a_cell_that_went_wrong_runs_first_and_cells_outside_the_rotation_follow(wrong):
    cells = [planned("c"), planned("b"), planned("steady", rotation=None), planned("a")]
    earlier = night("1", run("b"), wrong, run("steady", on=2))
    assert turns(cells, 4, earlier) == ["a", "steady", "c", "b"]


def test_waiting_cells_affect_neither_verdict_nor_changes_and_show_when_they_last_ran(tmp_path):
    result = conclude(rotating("2", run("b", on=1)), past(rotating("1", run("a"))))
    assert (result.verdict, result.changes) == ("passed", ())
    assert result.headline == "1 of 3 kept its promise; 2 must wait for their turn"
    assert [cell.last_ran for cell in result.cells if not cell.runs] == [
        "last ran on 2026-01-01",
        "never ran",
    ]
    summary = write_reports(tmp_path, result)
    assert "- 1 cell: last ran on 2026-01-01\n- 1 cell: never ran" in summary
    assert "Cells to look at" not in summary
    assert ET.parse(tmp_path / "junit.xml").getroot().get("skipped") == "2"


def test_a_cell_that_does_not_pass_its_first_run_is_a_change():
    result = conclude(rotating("2", run("b", doubt=True)), past(rotating("1", run("a"))))
    assert [each.sentence for each in result.changes] == ["b went from waiting to inconclusive."]


@pytest.mark.parametrize("wrong", WRONG)
def test_a_cell_that_went_wrong_never_waits(wrong):
    result = conclude(rotating("3", run("c")), past(rotating("1", wrong), rotating("2", run("b"))))
    assert (result.verdict, states(result)) == (
        "inconclusive",
        {"a": "not run", "b": "waiting", "c": "passing"},
    )


def test_a_cell_never_waits_while_its_failing_seed_has_not_run_again():
    before = past(rotating("1", WRONG[0]), rotating("2", run("a", seed=1)))
    assert conclude(rotating("3", run("b")), before).verdict == "inconclusive"


@pytest.mark.parametrize("runs", [(), (run("a", verdict=Verdict.INCONCLUSIVE, skipped="no disk"),)])
def test_a_night_in_which_no_cell_of_an_entry_ran_is_inconclusive(runs):
    tonight = night("1", run("other"), *runs, allow_skipped=True)
    cells = (cell("a", rotation=1), cell("b", rotation=1), cell("other", rotation=2))
    result = conclude(replace(tonight, record=replace(tonight.record, cells=cells)), past())
    assert (result.verdict, states(result)["b"]) == ("inconclusive", "not run")
