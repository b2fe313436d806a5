"""The search tests the most telling crash points first, and finds a snapshot that is renamed before its flush."""

import json
import subprocess
import sys
from pathlib import Path

import pytest
from msgspec.structs import replace

from harness.analysis.preconditions import of_crash_points
from harness.analysis.run_analysis import unchecked_result
from harness.api import Mode
from harness.api.capabilities import CrashPoint, Moment, Point
from harness.history.record.recording import Recording
from harness.history.record.run_state import RunState
from harness.run import lifecycle
from harness.run.crash_points import Planner
from harness.scenario.builtin import matrix
from harness.scenario.scenario import Scenario
from harness.verdict import Verdict
from harness.verify.verification import Verification


def point(text: str, count: int = 1, *tested: Point, suspicion: str = "") -> CrashPoint:
    at, file, role = text.split()
    return CrashPoint(at=Point(at), file=file, role=role, count=count, tested=tested, suspicion=suspicion)


def test_suspicious_moments_come_first_then_rare_ones_and_tested_ones_never() -> None:
    points = [
        point("flush log primary", 5000),
        point("create old primary", 1, Point.CREATE, Point.CREATED),
        point("delete segment primary", 2),
        point("rename snapshot primary", 20, suspicion="unflushed"),
        point("create lock setup"),
    ]
    order = ["renamed", "deleted", "delete", "rename", "flushed", "flush"]
    assert [moment.at for moment in Planner().rank(points)] == order


def test_every_other_round_waits_for_a_node_with_a_role() -> None:
    planner, points = Planner(), [point("create log starting"), point("flush log primary", 5000)]
    traps = [planner.choose(points, 3) for _ in range(2)]
    assert [{moment.role for moment in trap.moments} for trap in traps if trap] == [
        {"starting", "primary"},
        {"primary"},
    ]


def test_the_search_ends_when_the_remaining_moments_have_been_missed_twice() -> None:
    planner, points = Planner(), [point("truncate log replica")]
    for _ in range(2):
        trap = planner.choose(points, 3)
        assert trap
        planner.misses.update(trap.moments)
    assert planner.choose(points, 3) is None


@pytest.mark.parametrize("suspicion", ["", "unflushed"])
def test_an_unsafe_rename_in_elections_is_followed_up_to_the_next_flush_of_another_file(
    suspicion: str,
) -> None:
    points = [
        point("rename vote unknown", 6, suspicion=suspicion),
        point("rename snapshot primary", 9, suspicion=suspicion),
        point("flush vote.tmp unknown", 6),
        point("flush log replica", 900),
    ]
    follow_up = ([Moment(Point.FLUSH, "log")], Moment(Point.RENAMED, "vote"))
    assert (Planner().choose(points, 3) == follow_up) == bool(suspicion)


@pytest.mark.parametrize(
    ("points", "met", "applies"),
    [
        ([], False, False),
        ([point("flush log primary")], False, True),
        ([point("flush log starting", 1, Point.FLUSH)], False, True),
        ([point("flush log primary", 1, Point.FLUSH)], True, True),
    ],
)
def test_a_search_passes_only_if_it_crashed_a_running_server(
    points: list[CrashPoint], met: bool, applies: bool
) -> None:
    precondition = of_crash_points(points)
    assert (precondition.met, precondition.applies) == (met, applies)


def test_the_headline_of_a_pass_says_how_few_moments_were_tested() -> None:
    facts = (of_crash_points([point("flush log primary", 1, Point.FLUSH), point("delete log replica")]),)
    result = unchecked_result(Scenario(name="x", mode=Mode.QUORUM), RunState(), Verdict.PASSED)
    assert "only 1 of the 4 moments" in replace(result, preconditions=facts).headline


@pytest.mark.parametrize(("named", "modes"), [((), [Mode.QUORUM]), (("crash-points",), list(Mode))])
def test_the_matrix_searches_in_one_mode_unless_the_scenario_is_named(
    named: tuple[str, ...], modes: list[Mode]
) -> None:
    scenarios = (run.scenario for run in Verification(matrix.select_scenarios(matrix.Plan(), named)).runs)
    assert [
        scenario.mode for scenario in scenarios if scenario.crash_points_s and not scenario.does_not_apply
    ] == modes


def test_without_a_tracer_the_search_is_not_applicable(tmp_path: Path) -> None:
    scenario = Scenario(name="x", mode=Mode.QUORUM, backend="sim", crash_points_s=5)
    result = lifecycle.perform(Recording(tmp_path, scenario))
    assert result.skipped and not result.applies


@pytest.mark.needs("power cuts")
def test_a_snapshot_that_is_renamed_before_its_flush_is_found(tmp_path: Path) -> None:
    changes = ("settings.bug=snapshot-renamed-before-flush", "crash_points_s=600", "recovery_s=4")
    options = ("--mode=quorum", "--scenario=crash-points", *(f"--set={change}" for change in changes))
    argv = [sys.executable, "-m", "harness", "verify", "--json", "--results", str(tmp_path), *options]
    (test_case,) = json.loads(subprocess.run(argv, stdout=subprocess.PIPE, check=False).stdout)["test_cases"]
    run = test_case["example"]
    assert run["verdict"] == "failed", run["headline"]
    renames = [
        point
        for point in run["crash_points"]
        if point["file"] == "store/snapshot" and point["at"] == "rename"
    ]
    assert any(point["suspicion"] for point in renames) and any(
        point["tested"] for point in run["crash_points"]
    )
    assert (
        "store/snapshot"
        in next(tmp_path.glob("latest/test_cases/*/report.html"))
        .read_text()
        .partition('id="crash-points"')[2]
    )
