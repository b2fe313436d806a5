"""No retry, seed, resumption, retention or merge makes a problem disappear. Only the runs themselves are faked."""

import asyncio
import contextlib
import random
import tempfile
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple
from unittest import mock

import hypothesis
import pytest
from hypothesis import strategies as st
from msgspec.structs import asdict, replace

from harness.analysis import problems
from harness.api.contract import Mode
from harness.batch.conclude.conclusion import conclude
from harness.batch.conclude.history import NightlyHistory
from harness.batch.conclude.verdict import exit_code_of
from harness.batch.execute.attempts import Attempts
from harness.batch.execute.runner import Runner, RunnerSettings
from harness.batch.merge.bundles import BundleWriter, WholeBatch
from harness.batch.plan.concurrency import Concurrency
from harness.batch.plan.suite import ListedRuns, Suite
from harness.batch.record import batch_directory
from harness.batch.record.known_findings import KnownFinding
from harness.batch.record.records import NIGHTLY, Batch, JournalEntry, findings_in
from harness.batch.record.retention import KeepPolicy, NightlyKeepPolicy, Pruner
from harness.batch.record.shards import Shard
from harness.batch.record.test_case import Kind
from harness.cli import batch_output
from harness.features.fuzzing.scenarios import FuzzTarget
from harness.features.fuzzing.search import Fuzzing
from harness.files import manifests
from harness.files.scratch import in_memory
from harness.nightly import directories, history_page
from harness.nightly.plan import NightlyPlan, PlannedTestCase
from harness.nightly.schedule import NightlySuite
from harness.record.batch_result import BatchResult
from harness.record.result import Resemblance, RunResult
from harness.record.summary import summarize
from harness.report import batch_report
from harness.run.interrupts import Interrupts
from harness.scenario.builtin.matrix import Plan, select_scenarios
from harness.scenario.scenario import Scenario
from harness.testing.runs import Acked, FinishedRun
from harness.verdict import FailOn, Verdict
from harness.verify.verification import Verification
from tests.support.command import acked as run_acked
from tests.support.effort import size
from tests.support.fakes import outcomes
from tests.support.fakes.batch import Watched, case, planned, record
from tests.support.fakes.outcomes import ENDINGS
from tests.support.nightly_records import make_test_case

COMMANDS = ("run", "verify", "fuzz", NIGHTLY)
HARMLESS = [name for name, ending in ENDINGS.items() if ending.key is None]
PROBLEMS = [name for name, ending in ENDINGS.items() if ending.key is not None]
ERRORS = [name for name in PROBLEMS if ENDINGS[name].key.startswith("error/")]
TARGET = FuzzTarget(modes=(Mode.QUORUM,), faults=("kill",), backend="local")
RUNS = 4


class Attempt(NamedTuple):
    """How one attempt ends. With `killed`, the batch is killed before it can record the attempt."""

    ending: str
    killed: bool = False
    padding_bytes: int = 0


class KilledError(Exception):
    pass


class ScriptedAttempts(Attempts):
    """Ends the attempts as the script says. The attempts that follow the script pass."""

    def __init__(self, script: Sequence[Attempt]) -> None:
        super().__init__(
            Interrupts(), remote=mock.AsyncMock()
        )  # unlike local workers, it can be closed twice
        self._script = iter(script)
        self.made: dict[Path, str] = {}
        """The ending of the last attempt in each directory."""
        self.endings: list[str] = []

    async def _in_subprocess(self, scenario: Scenario, directory: Path, *_: object) -> tuple[RunResult, bool]:
        attempt = next(self._script, Attempt("pass"))
        self.made[directory] = attempt.ending
        self.endings.append(attempt.ending)
        ending = ENDINGS[attempt.ending]
        result = outcomes.record(ending, directory, seed=scenario.seed, padding_bytes=attempt.padding_bytes)
        if attempt.killed:
            raise KilledError
        return result, False


class CheckedPruner(Pruner):
    """Fails if it deletes a run with a problem while it keeps an uneventful run."""

    made: dict[Path, str]

    def prune(self, now: datetime) -> None:
        # A resumed batch has already replaced the killed attempts that showed only known findings.
        before = {self._root / name for name in self.kept if (self._root / name).exists()}
        super().prune(now)
        if any(self.made[path] in PROBLEMS for path in before if not path.exists()):
            for path in filter(Path.exists, before):
                # The first attempt of a retried run is kept as long as its retry.
                retried = path.with_name(f"{path.name}-again") in self.made or path.name.endswith("-again")
                assert retried or self.made[path] in PROBLEMS or "tolerated" in self.made[path]


NIGHTLY_CASES = (make_test_case("generated", kind=Kind.GENERATED), make_test_case("fixed"))


def suite_of(command: str, batch: Batch) -> Suite:
    if command == "run":
        return ListedRuns(
            replace(planned(f"times-{number}"), test_case=case("times")) for number in range(RUNS)
        )
    if command == "verify":
        plan = Plan(system="reference", backends=("local",), modes=(Mode.QUORUM, Mode.SYNC))
        return Verification(select_scenarios(plan, ("primary-restarts",)))
    if command == "fuzz":
        return Fuzzing(TARGET, first=1, limit=RUNS)
    scenario = planned("x").scenario
    test_cases = [
        PlannedTestCase(test_case=test_case, scenario=scenario, new_seeds=RUNS - 1, fuzz_target=target)
        for test_case, target in zip(NIGHTLY_CASES, (TARGET, None), strict=True)
    ]
    plan = NightlyPlan(name="plan", budget_s=10**6, test_cases=tuple(test_cases), known=batch.record.known)
    return NightlySuite(plan, batch, NightlyHistory())


def perform(
    command: str,
    directory: Path,
    attempts: ScriptedAttempts,
    *,
    accepted: Sequence[str] = (),
    size_bytes: int = 10**9,
) -> BatchResult:
    """Run a batch, and resume it whenever it is killed."""
    manifests.begin(directory)
    known = tuple(KnownFinding(finding=key, issue="DB-1", reason="later", loses=True) for key in accepted)
    progress = replace(record(known=known, test_cases=NIGHTLY_CASES), command=command)
    whole = suite_of(command, Batch(name="new", directory=directory / "new", record=progress))
    progress = replace(progress, test_cases=tuple(whole.test_cases), scope=whole.scope)
    while True:
        batch_directory.save_record(directory, progress)
        batch = batch_directory.read(directory)
        suite = suite_of(command, batch)
        pruner = CheckedPruner(directory, KeepPolicy(size_bytes=size_bytes), known)
        pruner.made = attempts.made
        pruner.add_batch(batch)
        settings = RunnerSettings(jobs=Concurrency(1), pruner=pruner)
        runner = Runner(suite, directory, progress, settings=settings, executor=attempts, watcher=Watched())
        with contextlib.suppress(KilledError):
            return conclude(asyncio.run(runner.work()), NightlyHistory() if command == NIGHTLY else None)
        progress = replace(progress, starts=progress.starts + 1)


def exit_code(result: BatchResult, fail_on: FailOn = FailOn.INCONCLUSIVE) -> int:
    return exit_code_of(result, fail_on)


@contextlib.contextmanager
def scratch() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(dir=in_memory()) as directory:
        yield Path(directory)


ATTEMPTS = st.builds(
    Attempt,
    ending=st.just("pass") | st.sampled_from(HARMLESS) | st.sampled_from(PROBLEMS),
    killed=st.sampled_from((False, False, False, True)),
    padding_bytes=st.sampled_from((0, 100_000)),
)


@pytest.mark.slow
@pytest.mark.parametrize("command", COMMANDS)
@hypothesis.settings(
    max_examples=size(40, 1000), deadline=None, suppress_health_check=list(hypothesis.HealthCheck)
)
@hypothesis.given(
    script=st.lists(ATTEMPTS, max_size=8),
    accepted=st.lists(st.sampled_from([ENDINGS[name].key for name in PROBLEMS]), max_size=3),
    size_bytes=st.sampled_from((10**9, 150_000, 60_000)),
)
@hypothesis.example(script=[Attempt("pass"), Attempt("unproved loss")], accepted=[], size_bytes=10**9)
@hypothesis.example(script=[Attempt("timeout")], accepted=[], size_bytes=10**9)
@hypothesis.example(script=[Attempt("unproved loss", killed=True)], accepted=[], size_bytes=10**9)
@hypothesis.example(
    script=[Attempt("pass"), Attempt("timeout", padding_bytes=100_000)], accepted=[], size_bytes=60_000
)
def test_a_run_with_a_problem_never_passes_and_outlasts_uneventful_runs(
    command: str, script: list[Attempt], accepted: list[str], size_bytes: int
) -> None:
    if command != NIGHTLY:  # only a nightly plan names known findings
        accepted = []
    attempts = ScriptedAttempts(script)
    with scratch() as directory:
        result = perform(command, directory, attempts, accepted=accepted, size_bytes=size_bytes)
        kept = [ending for path, ending in attempts.made.items() if path.exists()]
    unknown = [
        ending
        for ending in attempts.endings
        if ending in ERRORS or ENDINGS[ending].key not in (None, *accepted)
    ]
    keys = {ENDINGS[ending].key for ending in unknown}
    if unknown:
        assert exit_code(result) != 0
        assert keys <= {listed.key for listed in (*result.findings, *result.problems)}
    if keys - {ENDINGS["error"].key}:
        assert all(exit_code(result, fail_on) != 0 for fail_on in FailOn)
    if size_bytes == 10**9:
        assert sorted(unknown) == sorted(ending for ending in kept if ending in unknown)
    if set(attempts.endings) <= set(HARMLESS):
        assert not result.problems


class ShardAttempt(NamedTuple):
    """An attempt of one of two shards. Each shard has one test case, and `endings` has one item per seed."""

    number: int
    endings: tuple[str, ...]
    clock_error_h: int = 0
    finished: bool = True
    build: str = "usual"


# The runner classifies a starved run from its files, which these attempts do not have.
ENDING_NAMES = st.just("pass") | st.sampled_from([name for name in ENDINGS if not ENDINGS[name].starved])
SHARD_ATTEMPTS = st.builds(
    ShardAttempt,
    number=st.sampled_from((1, 2)),
    endings=st.lists(ENDING_NAMES, min_size=1, max_size=2).map(tuple),
    clock_error_h=st.sampled_from((0, 0, -75, 9_000)),
    finished=st.sampled_from((True, True, False)),
    build=st.sampled_from(("usual", "usual", "usual", "other")),
)


def write_bundle(results: Path, name: str, attempt: ShardAttempt) -> Path:
    """Write the bundle that an attempt of a shard would leave, and return its path."""
    started = datetime.now(UTC) + timedelta(hours=attempt.clock_error_h)
    test_cases = (make_test_case("case-1"), make_test_case("case-2"))
    progress = replace(
        record(test_cases=test_cases, plan="plan", finished=attempt.finished),
        command=NIGHTLY,
        started=started,
    )
    test_case = f"case-{attempt.number}"
    runs = []
    for seed, ending in enumerate(attempt.endings):
        result = outcomes.result_for(ENDINGS[ending], name=f"{test_case}-s{seed}", seed=seed)
        summary = summarize(result, directory=None)
        runs.append(
            JournalEntry(test_case=make_test_case(test_case), started=started, seconds=1.0, summary=summary)
        )
    keep = NightlyKeepPolicy(passed_s=10**6, failed_s=10**6)
    whole = WholeBatch(
        name=name, record=progress, keep=keep, files={"server.jar": attempt.build}, plan_hash=""
    )
    writer = BundleWriter(results, Shard(attempt.number, 2), whole)
    writer.write(Batch(name=name, directory=results, record=progress, runs=tuple(runs)))
    return writer.path


def merge(root: Path, *bundles: Path) -> tuple[int, dict[str, Any]]:
    """Return the exit code and the result of a merge. No page is rendered, because that takes most of the time."""
    with mock.patch.object(batch_report, "write"), mock.patch.object(history_page, "write"):
        outcome = run_acked("merge", *bundles, "--results", root, "--json")
    return outcome.code, outcome.json


def keys_in(result: dict[str, Any]) -> set[str]:
    return {listed["key"] for listed in (*result["findings"], *result["problems"])}


def keys_of(attempts: Sequence[ShardAttempt]) -> set[str | None]:
    return {ENDINGS[ending].key for attempt in attempts for ending in attempt.endings} - {None}


@pytest.mark.slow
@hypothesis.settings(
    max_examples=size(12, 300), deadline=None, suppress_health_check=list(hypothesis.HealthCheck)
)
@hypothesis.given(attempts=st.lists(SHARD_ATTEMPTS, min_size=2, max_size=4), order=st.randoms())
@hypothesis.example(
    attempts=[ShardAttempt(1, ("violation",)), ShardAttempt(2, ("pass",)), ShardAttempt(1, ("pass",), 9_000)],
    order=random.Random(1),
)
def test_the_order_of_bundles_is_irrelevant_and_another_attempt_removes_no_problem(
    attempts: list[ShardAttempt], order: random.Random
) -> None:
    with scratch() as root:
        bundles = [write_bundle(root / str(index), "7", attempt) for index, attempt in enumerate(attempts)]
        code, together = merge(root / "together", *order.sample(bundles, len(bundles)))
        for count, bundle in enumerate(bundles, 1):
            last_code, one_by_one = merge(root / "one-by-one", bundle)
            assert keys_in(one_by_one) == keys_of(attempts[:count])
    assert (last_code, one_by_one["runs"]) == (code, together["runs"])
    assert sorted(one_by_one["gaps"]) == sorted(together["gaps"])
    assert keys_in(together) == keys_of(attempts)
    if keys_of(attempts):
        assert code != 0
    assert (code == 1) == any("violation" in attempt.endings for attempt in attempts)


@pytest.mark.slow
@hypothesis.settings(
    max_examples=size(12, 300), deadline=None, suppress_health_check=list(hypothesis.HealthCheck)
)
@hypothesis.given(merges=st.lists(st.tuples(st.sampled_from("12"), SHARD_ATTEMPTS), min_size=2, max_size=4))
@hypothesis.example(
    merges=[
        ("1", ShardAttempt(1, ("unproved loss",), 9_000)),
        ("2", ShardAttempt(1, ("violation",), -75)),
        ("1", ShardAttempt(1, ("pass",), build="other")),
    ]
)
def test_no_name_and_no_clock_reorders_the_history_or_removes_a_problem_from_it(
    merges: list[tuple[str, ShardAttempt]],
) -> None:
    with scratch() as root:
        before: list[tuple[int, set[str]]] = []
        for index, (name, attempt) in enumerate(merges):
            merge(root / "nightly", write_bundle(root / str(index), name, attempt))
            nightly_runs = list(map(batch_directory.read, directories.nightly_runs_in(root / "nightly")))
            after = [(batch.directory.stat().st_ino, saved_keys(batch)) for batch in nightly_runs]
            assert len(after) - len(before) in (0, 1)
            for (old_inode, old_keys), (inode, keys) in zip(before, after, strict=False):
                assert inode == old_inode
                assert keys >= old_keys
            assert saved_keys(batch_directory.read(root / "nightly" / name)) >= keys_of([attempt])
            before = after


def saved_keys(batch: Batch) -> set[str]:
    return {cause.key for run in batch.runs for cause in findings_in(run)}


@pytest.mark.parametrize("command", ["run", "fuzz"])
@pytest.mark.parametrize("ending", ["idle fault", "starved timeout", "exit without memory"])
def test_a_run_that_tested_nothing_is_retried_or_ignored(tmp_path: Path, command: str, ending: str) -> None:
    assert exit_code(perform(command, tmp_path, ScriptedAttempts([Attempt(ending)]))) == 0


@pytest.mark.slow
@pytest.mark.parametrize("ending", ERRORS)
def test_an_error_cannot_be_accepted(tmp_path: Path, ending: str) -> None:
    result = perform(NIGHTLY, tmp_path, ScriptedAttempts([Attempt(ending)]), accepted=[ENDINGS[ending].key])
    assert (result.verdict, result.entries_to_accept) == (Verdict.ERROR, ())


@pytest.mark.slow
@pytest.mark.parametrize("ending", [name for name in PROBLEMS if name not in ERRORS])
def test_the_key_of_a_problem_is_shown_and_can_be_accepted(tmp_path: Path, ending: str) -> None:
    key = ENDINGS[ending].key
    result = perform(NIGHTLY, tmp_path, ScriptedAttempts([Attempt(ending)]), accepted=[key])
    assert exit_code(result) == 0
    assert [entry.state for entry in result.known] == ["still occurs"] or ending == "interrupted loss"
    if ending != "interrupted loss":  # like any interrupted run, it is left out of the journal
        assert key in batch_report.summary(result).decode()
        assert key in batch_report.render(result, None, ())


def test_accepting_all_inconclusive_problems_accepts_no_violation(tmp_path: Path) -> None:
    attempts = ScriptedAttempts([Attempt("unproved loss"), Attempt("violation")])
    assert perform(NIGHTLY, tmp_path, attempts, accepted=["inconclusive"]).verdict is Verdict.FAILED


@pytest.mark.parametrize("command", ["run", "fuzz"])
@pytest.mark.parametrize("ending", ["tolerated crash", "tolerated crash and idle fault"])
def test_a_tolerated_crash_passes_but_is_counted_and_kept(tmp_path: Path, command: str, ending: str) -> None:
    attempts = ScriptedAttempts([Attempt(ending)])
    result = perform(command, tmp_path, attempts)
    assert exit_code(result) == 0
    assert next(iter(attempts.made)).is_dir()
    assert "1 run with a tolerated crash" in batch_output.summary_line(result)
    assert "1 run with a tolerated crash" in batch_report.render(result, None, ())
    assert not result.notes.warnings


@hypothesis.settings(deadline=None)
@hypothesis.given(ending=st.sampled_from(list(ENDINGS)))
def test_the_pytest_plugin_never_discards_a_run_with_a_problem(ending: str) -> None:
    with scratch() as root:
        result = outcomes.record(ENDINGS[ending], root / "run")
        finished = FinishedRun(**asdict(result), directory=root / "run")
        acked = Acked(test="x", base=root, results=root, marked={}, forced={}, options=())
        child = SimpleNamespace(result=lambda: finished)
        with (
            mock.patch.object(Acked, "_spawn", return_value=child),
            contextlib.suppress(pytest.fail.Exception, hypothesis.errors.UnsatisfiedAssumption),
        ):
            assert acked._run_example(planned("x").scenario).verdict is Verdict.FAILED
    assert bool(acked.discarded) is (ending in HARMLESS and ending != "failed setup")


def test_a_timeout_that_a_known_issue_explains_is_a_problem_on_a_starved_host():
    run = replace(summarize(outcomes.result_for(ENDINGS["timeout"]), directory=None), starved="1 s late")
    assert not problems.shows_problem(run)
    issue = Resemblance(known_issue="21d", cause="a gap", fix="reboot", loses=False, evidence=None)
    recognized = tuple(replace(cause, resembles=issue) for cause in run.causes)
    assert problems.shows_problem(replace(run, causes=recognized))


def test_the_files_of_an_interrupted_run_are_not_taken_for_those_of_a_killed_one_that_passed(tmp_path: Path):
    large = Attempt("pass", padding_bytes=100_000)
    attempts = ScriptedAttempts([Attempt("pass", killed=True), Attempt("interrupted loss"), large, large])
    perform(NIGHTLY, tmp_path, attempts, accepted=[ENDINGS["interrupted loss"].key], size_bytes=150_000)
    (interrupted,) = (path for path, ending in attempts.made.items() if ending == "interrupted loss")
    assert interrupted.is_dir()
