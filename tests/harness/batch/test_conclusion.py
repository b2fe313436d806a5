"""How the verdicts of runs combine into the verdict of a batch."""

import pytest
from msgspec.structs import replace

from harness.batch.records import JournalEntry
from harness.batch.suite import ListedRuns
from harness.errors import UsageError
from harness.verdict import ExitCode, Verdict
from tests.support.fakes.batch import batch, entry, planned

HOLDS, VIOLATED = entry("holds"), entry("violated", Verdict.VIOLATED)
ERROR, DOUBTFUL = entry("error", Verdict.ERROR), entry("doubtful", Verdict.INCONCLUSIVE)
SKIPPED = entry("skipped", Verdict.INCONCLUSIVE, skipped="no disk")


@pytest.mark.parametrize(
    "runs,allow_skipped,missing,expected",
    [
        ([HOLDS, entry("too")], False, [], Verdict.HOLDS),
        ([HOLDS, SKIPPED], False, [], Verdict.INCONCLUSIVE),
        ([HOLDS, SKIPPED], True, [], Verdict.HOLDS),
        ([SKIPPED], True, [], Verdict.INCONCLUSIVE),
        ([], True, [], Verdict.INCONCLUSIVE),
        ([HOLDS, DOUBTFUL], True, [], Verdict.INCONCLUSIVE),
        ([ERROR, HOLDS, SKIPPED], True, [], Verdict.ERROR),
        ([ERROR, VIOLATED, SKIPPED], False, [], Verdict.VIOLATED),
        ([HOLDS], True, ["never"], Verdict.INCONCLUSIVE),
        ([VIOLATED], False, ["never"], Verdict.VIOLATED),
    ],
)
def test_the_verdicts_of_runs_merge_into_the_verdict_of_the_batch(
    runs: list[JournalEntry], allow_skipped: bool, missing: list[str], expected: Verdict
) -> None:
    suite = ListedRuns(map(planned, (*(run.cell for run in runs), *missing)))
    assert suite.conclude(batch(*runs, allow_skipped=allow_skipped)).verdict is expected


TWICE = ListedRuns(replace(planned(name), cell="holds") for name in "ab")


def test_a_cell_holds_only_if_all_its_runs_were_made() -> None:
    result = TWICE.conclude(batch(HOLDS))
    assert (result.verdict, result.cells[0].headline) == (Verdict.INCONCLUSIVE, "only 1 of 2 runs were made")


@pytest.mark.parametrize(("digests", "verdict"), [("aa", Verdict.HOLDS), ("ab", Verdict.INCONCLUSIVE)])
def test_a_seed_that_gives_two_different_simulations_is_inconclusive(digests: str, verdict: Verdict) -> None:
    assert TWICE.conclude(batch(*(replace(HOLDS, digest=each) for each in digests))).verdict is verdict


def test_a_run_name_that_collides_with_a_second_try_is_refused() -> None:
    with pytest.raises(UsageError, match="two runs would be called x-again"):
        ListedRuns(map(planned, ("x", "x-again")))


def test_the_exit_codes_are_stable() -> None:
    assert [int(code) for code in ExitCode] == [0, 1, 2, 3, 64, 130]
