"""The search tests the most telling crash points first, and finds a snapshot that is renamed before its flush."""

import asyncio
import json
import subprocess
import sys
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from harness.analysis.run_analysis import unchecked_result
from harness.api import Mode, NodeStatus, Role, contract_for
from harness.api.capabilities import CrashPoint, Moment, Point
from harness.api.conditions import Condition, ConditionKind
from harness.api.run_state import Postmortem, RunState
from harness.api.steps import Wait
from harness.features.crash_points import search as crash_points
from harness.features.crash_points.coverage import of_crash_points
from harness.features.crash_points.planner import Planner, share_of
from harness.features.crash_points.search import CrashPointRun, Search
from harness.record.recording import Recording
from harness.run import lifecycle
from harness.scenario import scenario_file
from harness.scenario.builtin import matrix, timeouts
from harness.scenario.scenario import Scenario
from harness.scenario.yaml_document import ScenarioError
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
    assert [moment.at for moment in Planner(Counter(), voters=3).candidates(points)] == order


def test_every_other_round_waits_for_a_node_with_a_role() -> None:
    planner = Planner(Counter(), voters=3)
    points = [point("create log starting"), point("flush log primary", 5000)]
    traps = [planner.choose(points) for _ in range(2)]
    assert [{moment.role for moment in trap.moments} for trap in traps if trap] == [
        {"starting", "primary"},
        {"primary"},
    ]


def test_the_search_ends_when_the_remaining_moments_have_been_missed_twice() -> None:
    misses: Counter[Moment] = Counter()
    planner = Planner(misses, voters=3)
    points = [point("truncate log replica")]
    for _ in range(2):
        trap = planner.choose(points)
        assert trap
        misses.update(trap.moments)
    assert planner.choose(points) is None


def perform_rounds(points: list[CrashPoint], rounds: int) -> list[Moment]:
    """Return the moments at which a short search crashes if it always reaches the first moment of its trap."""
    planner = Planner(Counter(), voters=0)
    crashes = []
    while len(crashes) < rounds and (trap := planner.choose(points)):
        moment = trap.moments[0]
        crashes.append(moment)
        planner.note_crash([moment])
        points = [
            replace(known, tested=(*known.tested, moment.at))
            if moment._replace(gap="") in known.moments
            else known
            for known in points
        ]
    return crashes


def test_gaps_come_first_and_are_repeated_but_leave_rounds_to_the_other_moments() -> None:
    deletion = replace(point("delete table primary", 50), gaps={"frequent": 40, "rare": 2})
    gaps = [moment.gap for moment in perform_rounds([*MANY, deletion], 100)]
    assert gaps[:7] == ["rare", "frequent", "", "rare", "", "", "frequent"]
    assert gaps.count("rare") == gaps.count("frequent") == 3


def test_the_search_ends_although_a_gap_never_recurs() -> None:
    misses: Counter[Moment] = Counter()
    planner = Planner(misses, voters=0)
    points = [replace(point("delete table replica", 2, Point.DELETE, Point.DELETED), gaps={"rare": 1})]
    for _ in range(2):
        misses.update(planner.choose(points).moments)
    assert planner.choose(points) is None


def test_every_operation_on_every_file_is_tested_before_one_is_repeated() -> None:
    rare = [point(f"rename vote {role}") for role in ("primary", "replica")]
    frequent = [point(f"{operation} log primary", 10**9) for operation in ("create", "flush", "delete")]
    crashes = perform_rounds([*rare, *frequent], 4)
    assert [moment.file for moment in crashes] == ["vote", "log", "log", "log"]
    assert {moment.at for moment in crashes[1:]} == {Point.CREATED, Point.FLUSHED, Point.DELETED}


MANY = [point(f"flush {name} primary", 5000) for name in "abcdefghijklmnop"]


def test_the_first_traps_of_the_shares_contain_every_moment_exactly_once() -> None:
    traps = [Planner(Counter(), voters=3, share=share).choose(MANY) for share in (1, 2, 3, 4)]
    trapped = [moment for trap in traps if trap for moment in trap.moments]
    assert all(traps) and sorted(trapped) == sorted(moment for known in MANY for moment in known.moments)


def test_a_rare_moment_of_another_share_is_trapped_but_does_not_prolong_the_search() -> None:
    rare = point("delete old primary", 2)
    share = min({1, 2, 3, 4} - set(map(share_of, rare.moments)))
    planner = Planner(Counter(), voters=3, share=share)
    traps = [planner.choose([*MANY, rare]) for _ in range(21)]
    assert [rare.moments[0] in trap.moments for trap in traps if trap] == [False] * 20 + [True]
    assert planner.choose([rare, point("flush log primary", 9, Point.FLUSH, Point.FLUSHED)]) is None


def test_a_share_without_a_moment_of_a_started_server_tests_one_of_another_share() -> None:
    flush = point("flush log peer", 5000)
    share = min({1, 2, 3, 4} - set(map(share_of, flush.moments)))
    planner = Planner(Counter(), voters=0, share=share)
    assert planner.choose([flush]) == (list(flush.moments), None)
    assert planner.choose([replace(flush, tested=(Point.FLUSH,))]) is None


def test_a_share_without_a_search_is_refused() -> None:
    with pytest.raises(ScenarioError, match="unless you also set `crash_points_s`"):
        scenario_file.parse("{name: x, mode: quorum, crash_point_share: 1}", "s.yaml")


class Node:
    """A traced machine that reaches the moments `at_start` after each start, and no others."""

    def __init__(self, at_start: Sequence[CrashPoint]) -> None:
        self.points = list(at_start)
        self.ahead: list[Moment] = []
        self.trap: Sequence[Moment] = ()
        self.frozen: asyncio.Future[Moment] = Mock(done=lambda: False)

    async def crash_points(self) -> Sequence[CrashPoint]:
        return self.points

    async def freeze_at(self, moments: Sequence[Moment], after: Moment | None) -> asyncio.Future[Moment]:
        self.trap = moments
        self.frozen = asyncio.get_running_loop().create_future()
        self.proceed()
        return self.frozen

    def proceed(self) -> None:
        while self.ahead and not self.frozen.done():
            moment = self.ahead.pop(0)
            if moment in self.trap:
                self.frozen.set_result(moment)


@dataclass
class Cut:
    """Replaces an active power cut. Writes are acknowledged once the node `eligible` has started."""

    run: Any
    eligible: str
    events: list[str]
    step: Any

    def __post_init__(self) -> None:
        self.node = self.run.traced[self.step.target]
        self.node.ahead = []
        self.events.append(f"cut {self.step.target} {self.step.options.get('at', '')}".strip())
        if self.step.options:
            (known,) = self.node.points
            self.node.points = [replace(known, tested=(*known.tested, self.step.options["at"]))]

    async def wait(self) -> None: ...

    async def heal(self) -> None:
        self.events.append(f"start {self.step.target}")
        self.node.ahead = [moment for known in self.node.points for moment in reversed(known.moments)]
        self.node.proceed()
        if self.step.target == self.eligible and not self.node.frozen.done():
            self.run.writing.set()


def search(
    monkeypatch: pytest.MonkeyPatch,
    at_start: Sequence[CrashPoint],
    eligible: str,
    incomplete_nodes: Sequence[str] = (),
    *,
    reads: bool = False,
) -> list[str]:
    """Search on three nodes in the mode `quorum`, and return the power cuts and the starts in their order."""
    monkeypatch.setattr(crash_points, "_WAIT_S", 0.01)
    monkeypatch.setattr(crash_points, "_BRIEF_WAIT_S", 0.01)
    monkeypatch.setattr(crash_points, "_FIRST_WAIT_S", 0.01)
    monkeypatch.setattr(crash_points, "ask", AsyncMock(return_value={"n3": NodeStatus(role=Role.PRIMARY)}))
    monkeypatch.setattr(crash_points, "shortest_timeout_s", lambda system: 0.03)
    monkeypatch.setattr(timeouts, "longest_s", lambda scenario: 0)
    nodes = {name: Node(at_start) for name in ("n1", "n2", "n3")}
    run = Mock(traced=nodes, state=RunState(), writing=asyncio.Event())
    run.scenario = Scenario(name="x", mode=Mode.QUORUM, crash_points_s=3600, recovery_s=3600)
    run.system.contract.return_value = contract_for(Mode.QUORUM, tuple(nodes))
    run.mask.text = str
    if eligible == "any":  # writes are acknowledged at all times
        run.writing = Mock(wait=AsyncMock())
    events: list[str] = []
    nemesis = Mock(begin=lambda step, fault: Cut(run, eligible, events, step))

    async def compare(*_: object) -> Sequence[str]:
        assert not any(node.trap for node in nodes.values())
        events.append("compare")
        return incomplete_nodes

    monkeypatch.setattr(crash_points, "find_incomplete_nodes", compare)

    async def read_round(since_ns: int, read_nodes: Sequence[str]) -> None:
        if reads:
            events.append(" ".join(("read", *read_nodes)))

    async def perform() -> None:
        await asyncio.wait_for(Search(run, nemesis, Mock(read_round=read_round), Counter()).run(), 60)

    asyncio.run(perform())
    return events


def test_the_moments_that_the_search_has_missed_are_recorded(monkeypatch: pytest.MonkeyPatch) -> None:
    def miss_a_moment(run: Any, nemesis: Any, reader: Any, misses: Counter[Moment]) -> AsyncMock:
        misses[Moment(Point.RENAMED, "snapshot", "primary")] += 1
        return AsyncMock()

    monkeypatch.setattr(crash_points, "Search", miss_a_moment)
    points = (point("rename snapshot primary"), point("rename snapshot replica"))
    run = Mock(sequencer=None, nemesis=AsyncMock())
    feature = CrashPointRun(run)
    asyncio.run(feature.after_steps())
    postmortem = feature.amend_postmortem(Postmortem(crash_points=points))
    assert [known.missed for known in postmortem.crash_points] == [(Point.RENAMED,), ()]


def test_the_node_that_is_off_returns_if_the_others_acknowledge_nothing(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    assert search(monkeypatch, [], eligible="n3")[:3] == ["cut n3", "start n3", "cut n3"]


def test_the_nodes_are_read_before_they_lose_power_and_at_the_end(monkeypatch: pytest.MonkeyPatch) -> None:
    events = search(monkeypatch, [], eligible="n3", reads=True)
    assert events[:4] == ["cut n3", "start n3", "read n3 n1 n2", "cut n3"]
    assert events[-1].startswith("read n")


def test_starting_nodes_are_caught_at_different_moments_in_one_round(monkeypatch: pytest.MonkeyPatch) -> None:
    events = search(monkeypatch, [point("flush log starting", 3)], eligible="n3")
    first = next(index for index, event in enumerate(events) if event.endswith(" flush"))
    assert events[first + 1].endswith(" flushed") and events[first + 2].startswith("start")


@pytest.mark.parametrize("incomplete_nodes", [(), ("n1",)])
def test_a_node_that_lacks_data_after_its_recovery_ends_the_search(
    monkeypatch: pytest.MonkeyPatch, incomplete_nodes: Sequence[str]
) -> None:
    # The second point is never reached, so a round acknowledges writes after the first one has been tested.
    unreached = point("flush other primary", 9000)
    collect = crash_points.list_crash_points

    async def collect_with_unreached(run: Any) -> Sequence[CrashPoint]:
        return (*await collect(run), unreached)

    monkeypatch.setattr(crash_points, "list_crash_points", collect_with_unreached)
    events = search(monkeypatch, [point("flush log starting", 3)], "n3", incomplete_nodes)
    assert events.count("compare") == 1
    assert (events[-1] == "compare") == bool(incomplete_nodes)


def test_a_lagging_replica_restarts_before_a_primary_that_compacts_its_log(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    events = search(monkeypatch, [point("delete log primary", 3)], eligible="any")
    assert events[:5] == ["cut n2", "cut n3", "cut n1", "start n2", "start n3"]


def test_a_recovery_is_interrupted_only_after_it_has_completed_once() -> None:
    start = point("delete copy starting", 2)
    catch_up = point("rename copy replica", 2, Point.RENAME, Point.RENAMED)
    crash = catch_up.moments[1]
    planner = Planner(Counter(start.moments), voters=3)

    def next_moments() -> set[Moment]:
        trap = planner.choose([start, catch_up])
        assert trap
        return set(trap.moments)

    planner.note_early_crash([crash])
    assert next_moments() == set()
    assert next_moments() == {*start.moments, crash}
    planner.note_early_crash([crash])
    assert next_moments() == set(start.moments)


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
    assert (Planner(Counter(), voters=3).choose(points) == follow_up) == bool(suspicion)
    assert Planner(Counter(), voters=0).choose(points) != follow_up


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
    facts = (of_crash_points([point("flush log primary", 2, Point.FLUSH), point("delete log replica")]),)
    result = unchecked_result(Scenario(name="x", mode=Mode.QUORUM), RunState(), Verdict.PASSED)
    headline = replace(result, preconditions=facts).headline
    assert "only 1 of the 2 recurring moments" in headline and "0 of 2 that did not recur" in headline


@pytest.mark.parametrize(
    ("named", "modes"), [((), list(Mode)), (("crash-points",), [mode for mode in Mode for _ in range(4)])]
)
def test_the_matrix_searches_once_in_each_mode_unless_the_scenario_is_named(
    named: tuple[str, ...], modes: list[Mode]
) -> None:
    scenarios = (run.scenario for run in Verification(matrix.select_scenarios(matrix.Plan(), named)).runs)
    assert [
        scenario.mode for scenario in scenarios if scenario.crash_points_s and not scenario.does_not_apply
    ] == modes


def test_without_a_tracer_the_search_is_unsupported(tmp_path: Path) -> None:
    scenario = Scenario(name="x", mode=Mode.QUORUM, backend="sim", crash_points_s=5)
    result = lifecycle.perform(Recording(tmp_path, scenario))
    assert result.skipped and result.applies and result.unsupported


@pytest.mark.needs("power cuts")
def test_a_snapshot_that_is_renamed_before_its_flush_is_found(tmp_path: Path) -> None:
    # The plan does not name the scenario, so this is based on the single run of the default matrix.
    (planned,) = Verification(matrix.Plan(modes=(Mode.QUORUM,), fault_scenarios=("crash-points",))).runs
    path = tmp_path / "search.yaml"
    # The scenario's own steps have a power cut, which can find the bug by chance before the search starts.
    steps = (Wait(Condition(ConditionKind.CHECKPOINTED), within_s=60),)
    path.write_text(scenario_file.dump(replace(planned.scenario, steps=steps)))
    changes = ("settings.bug=snapshot-renamed-before-flush", "crash_points_s=600", "recovery_s=4")
    results = tmp_path / "runs"
    argv = [sys.executable, "-m", "harness", "verify", str(path), "--json", "--results", str(results)]
    argv += [f"--set={change}" for change in changes]
    (test_case,) = json.loads(subprocess.run(argv, stdout=subprocess.PIPE, check=False).stdout)["test_cases"]
    run = test_case["example"]
    assert run["verdict"] == "failed", run["headline"]
    renames = [
        point
        for point in run["state"]["postmortem"]["crash_points"]
        if point["file"] == "store/snapshot" and point["at"] == "rename"
    ]
    assert any(point["suspicion"] for point in renames) and any(
        point["tested"] for point in run["state"]["postmortem"]["crash_points"]
    )
    assert (
        "store/snapshot"
        in next(results.glob("latest/test_cases/*/report.html")).read_text().partition('id="crash-points"')[2]
    )
