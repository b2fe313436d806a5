"""The harness finds planted bugs, is silent on the correct store, and would notice if it were blind."""

import subprocess
import sys
from pathlib import Path
from statistics import median

import msgspec
import pytest

from harness.record.batch_result import TestCaseState
from harness.verdict import Verdict, exit_code
from tests.support.campaigns.planted_bugs import SelfTest
from tests.support.effort import size

pytestmark = pytest.mark.slow

QUICK = (
    "ack-before-local-flush",
    "ack-before-replica-flush",
    "half-is-a-quorum",
    "degrade-silently",
    "degraded-ack-before-it-is-on-record",
    "half-of-the-members-elects",
)
"""Bugs that are found in a few seeds."""


def selftest(directory: Path, *options: str, canary: int) -> SelfTest:
    """Run the search for planted bugs with fewer seeds for the canary."""
    code = (
        "from tests.support.campaigns import planted_bugs as suite, suite_command;"
        f"suite.CANARY_SEEDS = suite.REAL_CANARY_SEEDS = {canary}; suite_command.main(suite.command)"
    )
    command = [sys.executable, "-c", code, *options, "--jobs=2", "--json", f"--results={directory}/runs"]
    done = subprocess.run(command, cwd=Path(__file__).parents[3], stdout=subprocess.PIPE, check=False)
    result = msgspec.json.decode(done.stdout, type=SelfTest)
    assert done.returncode == exit_code(result.verdict, interrupted=False)
    return result


def test_planted_bugs_are_found_and_shrunk_and_the_correct_store_has_no_violation(tmp_path: Path) -> None:
    bugs, canary, silence = (f"--bug={name}" for name in size(QUICK[1:3], QUICK)), size(3, 10), size(10, 60)
    result = selftest(tmp_path, *bugs, "--bug-seeds=15", f"--seeds={silence}", canary=canary)
    assert [
        (test_case.name, test_case.headline)
        for test_case in result.test_cases
        if test_case.state is not TestCaseState.PASSING
    ] == []
    assert [test_case.runs for test_case in result.test_cases[-2:]] == [canary, silence]
    sizes = [(hunt.faults, hunt.operations) for hunt in result.bugs]
    assert all(None not in each for each in sizes)
    assert median(faults for faults, _ in sizes) <= 3, sizes
    assert median(operations for _, operations in sizes) <= 10, sizes
    assert result.verdict is Verdict.PASSED


def test_the_selftest_fails_when_the_checkers_of_a_bug_are_disabled(tmp_path: Path) -> None:
    options = ("--bug=half-is-a-quorum", "--bug-seeds=4", "--seeds=1", "--no-shrink", "--blind=durability")
    assert selftest(tmp_path, *options, canary=1).found == 1
    result = selftest(tmp_path, *options, "--blind=copies", canary=1)
    assert (result.verdict, result.found) == (Verdict.FAILED, 0)


@pytest.mark.long
@pytest.mark.needs("power cuts")
def test_an_early_acknowledgement_is_found_on_real_processes(tmp_path: Path) -> None:
    bugs = ("--bug=ack-before-local-flush", "--bug=wall-clock-lease")
    result = selftest(tmp_path, *bugs, "--backend=local", "--bug-seeds=8", "--seeds=2", canary=2)
    hunt, waiting, canary, correct = (*result.bugs, *result.test_cases[2:])
    assert hunt.checker in ("copies", "durability"), hunt
    assert waiting.needs == "clock-jump"
    assert {canary.state, correct.state} <= {
        TestCaseState.PASSING,
        TestCaseState.FLAKY,
        TestCaseState.INCONCLUSIVE,
    }
    assert (result.false_positives, canary.runs, correct.runs) == (0, 2, 2)
    test_cases = Path(result.directory, "test_cases")
    assert Path(result.directory, hunt.example.directory, "results.json").is_file()
    assert not any(test_cases.glob(f"{hunt.name}-seed-*")), "the rehearsals leave no files"
    assert correct.example.first_attempt or not correct.example.directory
