"""Cells that are run again: only those without a verdict, once, and both runs are kept."""

import asyncio
import sys
from pathlib import Path

import msgspec
import pytest

from harness.api.checker import CheckResult
from harness.api.contract import Mode
from harness.api.episode import Episode, Proof
from harness.errors import UsageError
from harness.judge import runs
from harness.record import starvation
from harness.record.result import RunResult
from harness.record.run_state import FILE, RunState
from harness.record.starvation import Starved
from harness.record.summary import FirstTry
from harness.report import summary_text
from harness.report import verification as matrix_page
from harness.run.interrupts import Interrupts
from harness.scenario.scenario import Scenario
from harness.verdict import Verdict
from harness.verify import flaky, verification
from harness.verify.matrix import Cell, Plan
from harness.verify.verification import CellResult

pytestmark = pytest.mark.slow

FAKE = Path(__file__).parents[1] / "fake_cell.py"
S = 10**9


class Silent:
    def started(self, cell: Cell) -> None:
        pass

    def ended(self, done: CellResult, number: int, total: int) -> None:
        pass


def cell(name: str) -> Cell:
    scenario = Scenario(name=name, mode=Mode.ASYNC, seed=1, ready_s=1, recovery_s=1, time_limit_s=1)
    return Cell(name=name, fault="kill", variant="primary", scenario=scenario)


def test_only_a_cell_without_a_verdict_is_run_again(tmp_path: Path) -> None:
    wanted = {
        "holds": (Verdict.HOLDS, None),
        "starved once": (Verdict.HOLDS, Verdict.INCONCLUSIVE),
        "starved crash": (Verdict.HOLDS, Verdict.ERROR),
        "starved always": (Verdict.INCONCLUSIVE, Verdict.INCONCLUSIVE),
        "starved loss": (Verdict.INCONCLUSIVE, None),
        "starved violated": (Verdict.VIOLATED, None),
        "doubtful": (Verdict.INCONCLUSIVE, Verdict.INCONCLUSIVE),
    }
    cells = [cell(name) for name in wanted]
    done, cut_short = asyncio.run(
        flaky.run_cells(
            cells,
            tmp_path,
            jobs=2,
            watcher=Silent(),
            interrupts=Interrupts(),
            command=lambda scenario, folder: (sys.executable, str(FAKE), scenario.stem, str(folder)),
        )
    )
    assert not cut_short
    first = {each.cell.name: each.first_try for each in done}
    assert [each.cell.name for each in done if each.summary().flaky] == ["starved once", "starved crash"]
    found = {each.cell.name: (each.result.verdict, first.get(each.cell.name)) for each in done}
    assert {name: (verdict, try_ and try_.verdict) for name, (verdict, try_) in found.items()} == wanted
    assert [each.cell for each in done] == cells
    again = sorted(path.parent.name for path in tmp_path.glob("cells/*-again/results.json"))
    assert again == ["doubtful-again", "starved always-again", "starved crash-again", "starved once-again"]
    assert Path(first["starved once"].folder, "results.json").is_file()
    assert "RuntimeError: no answer in time" in first["starved crash"].why


def test_a_flaky_cell_is_marked_and_its_runs_are_told(tmp_path: Path) -> None:
    result = RunResult(name="x", verdict=Verdict.HOLDS, mode="async", seed=1)
    done = [
        CellResult(cell=cell(name), result=result, folder=tmp_path / "cells" / name, seconds=1)
        for name in "ab"
    ]
    first = FirstTry(verdict=Verdict.ERROR, why="<refused>", starved="2 s late", folder="/first")
    done[1] = msgspec.structs.replace(done[1], first_try=first)
    outcome = verification.conclude(
        Plan(),
        [each.cell for each in done],
        done,
        folder=tmp_path,
        interrupted=False,
        allow_skipped=False,
        seconds=1,
    )
    assert [each.flaky for each in outcome.cells] == [False, True]
    assert msgspec.json.decode(msgspec.json.encode(outcome))["cells"][1]["first_try"]["why"] == "<refused>"
    page = matrix_page.render(outcome, None, {})
    assert "holds, flaky" in page
    assert "2 s late" in page
    assert "&lt;refused&gt;" in page
    violated = msgspec.structs.replace(
        done[1], result=msgspec.structs.replace(result, verdict=Verdict.VIOLATED)
    ).summary()
    assert (outcome.cells[0].outcome, violated.outcome) == ("holds", "violated")
    assert "ended as error: <refused>. The host was busy" in summary_text.first_try(first)


def proof(shown: bool) -> tuple[Proof, ...]:
    return (Proof(what="", shown=shown),)


SOUND = Episode(
    id=0,
    fault="kill",
    targets=("n1",),
    from_ns=20 * S,
    until_ns=21 * S,
    injected=proof(True),
    healed=proof(True),
)
REFUSED = Episode(id=1, fault="promote", targets=("n2",), from_ns=30 * S, until_ns=31 * S, error="refused")
UNSEEN = Episode(
    id=2,
    fault="kill",
    targets=("n1",),
    from_ns=30 * S,
    until_ns=31 * S,
    injected=proof(False),
    healed=proof(True),
)
UNSETTLED = RunState(started_ns=1, stopped_ns=50 * S, unsettled="n3 did not answer")


@pytest.mark.parametrize(
    "episodes,course,starved_s,excused",
    [
        ((SOUND, REFUSED), RunState(), 30, True),
        ((SOUND, REFUSED), RunState(), 27, True),  # its process was started late
        ((SOUND, REFUSED), RunState(), 20, False),
        ((SOUND, REFUSED), RunState(), 33, False),
        ((SOUND, UNSEEN), RunState(), 30, True),
        ((SOUND, UNSEEN), RunState(), 40, False),
        ((SOUND,), UNSETTLED, 52, True),
        ((SOUND,), UNSETTLED, 20, False),
        ((SOUND,), RunState(), 3, True),
    ],
)
def test_a_shortage_explains_only_what_went_wrong_meanwhile(
    tmp_path: Path, episodes: tuple[Episode, ...], course: RunState, starved_s: int, excused: bool
) -> None:
    starved = Starved(from_ns=starved_s * S, until_ns=starved_s * S + S // 2, late_s=0.5, waiting=1.0)
    (tmp_path / starvation.FILE).write_bytes(msgspec.json.encode(starved) + b'\n{"from')
    (tmp_path / FILE).write_bytes(msgspec.json.encode(course))
    check = CheckResult(checker="soundness", verdict=Verdict.INCONCLUSIVE, summary="promote went wrong")
    result = RunResult(name="x", verdict=Verdict.INCONCLUSIVE, mode="async", seed=1, episodes=episodes)
    result = runs.with_checks(result, [check])
    first = flaky.first_try(CellResult(cell=cell("x"), result=result, folder=tmp_path, seconds=1))
    assert first.why == "promote went wrong"
    assert ("0.50 s late" in (first.starved or "")) is excused


@pytest.mark.parametrize("permitted,again", [(3, True), (2, False)])
def test_an_unexplained_loss_is_not_tried_away(tmp_path: Path, permitted: int, again: bool) -> None:
    result = RunResult(
        name="x", verdict=Verdict.INCONCLUSIVE, mode="async", seed=1, lost=3, permitted=permitted
    )
    first = flaky.first_try(CellResult(cell=cell("x"), result=result, folder=tmp_path, seconds=1))
    assert (first and first.lost) == (3 if again else None)


def test_no_scenario_can_pass_for_the_second_try_of_another() -> None:
    with pytest.raises(UsageError, match="a scenario is called x-again"):
        verification.plan_cells(Plan(scenarios=(cell("x").scenario, cell("x-again").scenario)))
