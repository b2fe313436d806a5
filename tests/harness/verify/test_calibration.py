"""A calibration agrees only with what is documented, counts its tries, and resumes."""

from collections.abc import Sequence
from datetime import date
from pathlib import Path
from typing import Any

import pytest

from harness.api import CheckResult, Mode, UsageError, Verdict
from harness.errors import DamagedError
from harness.record.result import RunResult
from harness.scenario.scenario import Scenario
from harness.verify import calibration, track_record
from harness.verify.calibration import Calibration, CalibrationCase, KnownBehaviour
from harness.verify.verification import CellResult

HOLDS, INCONCLUSIVE, ERROR, VIOLATED = Verdict
LOSS, SAFE = {"verdict": VIOLATED, "loses": True}, {"verdict": HOLDS, "loses": False}


def calibrated(
    folder: Path, results: Sequence[tuple[Verdict, int | None]], repeat: int = 1, **known: Any
) -> Calibration:
    case = CalibrationCase(
        name="01-x",
        known=KnownBehaviour(setting="s", fault="f", documented="d", source="u", **known),
        text="name: x\n",
        scenario=Scenario(name="x", mode=Mode.ASYNC, settings={"build": str(folder / "out")}),
    )
    state = Calibration([case], folder / "journal", repeat=repeat)
    for verdict, lost in results:
        cell = state.due()[0]
        checks = (CheckResult(checker="durability", verdict=verdict, summary=""),)
        result = RunResult(
            name="x",
            verdict=verdict,
            mode="async",
            seed=cell.scenario.seed,
            lost=lost,
            checks=checks,
            version="1|<b>",
        )
        state.record(CellResult(cell=cell, result=result, folder=folder, seconds=10))
    return state


@pytest.mark.parametrize(
    "known,results,verdict",
    [
        (LOSS, [(VIOLATED, 3)], HOLDS),
        (LOSS, [(VIOLATED, 0)], VIOLATED),
        (LOSS, [(HOLDS, 3)], VIOLATED),
        (LOSS, [(ERROR, None)], ERROR),
        ({**LOSS, "checker": "phantom"}, [(VIOLATED, 3)], VIOLATED),
        ({**LOSS, "tries": 3}, [(HOLDS, 0), (VIOLATED, 1)], HOLDS),
        ({**LOSS, "open": "tried"}, [(HOLDS, 0)], INCONCLUSIVE),
        (SAFE, [(HOLDS, 0)], HOLDS),
        (SAFE, [(HOLDS, None)], VIOLATED),
        (SAFE, [(INCONCLUSIVE, 0)], INCONCLUSIVE),
        ({**SAFE, "tries": 3}, [(VIOLATED, 0)], VIOLATED),
        ({**SAFE, "tries": 3}, [(INCONCLUSIVE, 2)], VIOLATED),
    ],
)
def test_agreement(tmp_path: Path, known: dict[str, Any], results: Any, verdict: Verdict) -> None:
    state = calibrated(tmp_path, results, **known)
    assert (state.verdict(), state.due()) == (verdict, [])


def test_a_resumed_journal_repeats_only_errors_and_changed_cases(tmp_path: Path) -> None:
    calibrated(tmp_path, [(VIOLATED, 1), (ERROR, None)], 3, **LOSS)
    assert [cell.scenario.seed for cell in calibrated(tmp_path, [], 3, **LOSS).due()] == [1, 2]
    assert len(calibrated(tmp_path, [], 3, **SAFE).due()) == 3


def test_a_resumed_journal_keeps_no_run_of_another_build(tmp_path: Path) -> None:
    (server := tmp_path / "out/server").parent.mkdir()
    server.touch(0o755)
    calibrated(tmp_path, [(HOLDS, 0)], **SAFE)
    assert not calibrated(tmp_path, [], **SAFE).due()
    server.write_text("rebuilt")
    assert calibrated(tmp_path, [], **SAFE).due()


def test_a_journal_with_a_damaged_last_line_is_refused(tmp_path: Path) -> None:
    calibrated(tmp_path, [(VIOLATED, 1)], **SAFE)
    (tmp_path / "journal").write_bytes((tmp_path / "journal").read_bytes()[:-9])
    with pytest.raises(DamagedError, match="last line"):
        calibrated(tmp_path, [], **SAFE)


def test_the_time_to_find_includes_failed_tries(tmp_path: Path) -> None:
    missed, found = (HOLDS, 0), (VIOLATED, 7)
    state = calibrated(tmp_path, [found, missed, found, missed, missed, found], 3, tries=3, **LOSS)
    page = track_record.markdown(state, date(2026, 1, 1))
    assert r"| 1\|\<b> | contract | violated, a loss | violated | 7 of 0 | 3 of 3 | 20 (15 to 25) |" in page
    assert "```yaml\nname: x\n```" in page


def test_all_installed_cases_load_and_can_be_chosen() -> None:
    assert {int(case.name[:2]) for case in calibration.cases()} >= set(range(1, 24))
    assert {case.name[:2] for case in calibration.cases(["2"])} == {"02"}
    assert {case.scenario.system for case in calibration.cases(["mariadb"])} == {"mariadb"}
    soaked = calibration.cases(["postgresql"], soak_s=777)
    assert all((case.scenario.time_limit_s == 777) is case.known.soak for case in soaked)
    with pytest.raises(UsageError, match="did you mean 'postgresql'"):
        calibration.cases(["postgres"])
