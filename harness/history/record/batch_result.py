"""The result of a batch of runs, whatever its suite. `--json` prints it, and all reports are made from it.

A suite with more to say derives its own result and its own test cases from these records.
"""

import enum
from collections.abc import Mapping
from typing import Annotated

from msgspec import Meta, Struct

from harness.api.configuration import Measurement, ServerSetting
from harness.history.record.summary import Comparison, Confidence, RunSummary
from harness.verdict import Verdict

BATCH_FILE = "batch.json"


class TestCaseState(enum.StrEnum):
    """The state of a test case in one batch, from the gravest to the mildest."""

    FAILING = "failing"
    ERROR = "error"
    INCONCLUSIVE = "inconclusive"
    NOT_RUN = "not run"
    SKIPPED = "skipped"
    KNOWN = "known"
    FLAKY = "flaky"
    PASSING = "passing"
    WAITING = "waiting"
    INAPPLICABLE = "does not apply"

    @classmethod
    def of(cls, verdict: Verdict) -> "TestCaseState":
        """Return the state that a verdict gives by itself."""
        return next(state for state in (cls.PASSING, *cls) if state.verdict is verdict)

    @property
    def verdict(self) -> Verdict:
        """What the state contributes to the verdict of the batch. It does so only if it `counts`."""
        if self in (TestCaseState.KNOWN, TestCaseState.FLAKY, TestCaseState.PASSING):
            return Verdict.PASSED
        gravest = {TestCaseState.FAILING: Verdict.FAILED, TestCaseState.ERROR: Verdict.ERROR}
        return gravest.get(self, Verdict.INCONCLUSIVE)

    @property
    def counts(self) -> bool:
        """Whether a test case in this state bears on the verdict of the batch."""
        return self not in (TestCaseState.WAITING, TestCaseState.INAPPLICABLE)

    @property
    def outcome(self) -> str:
        """The word that reports show."""
        if self is TestCaseState.FLAKY:
            return f"{self.verdict}, flaky"
        return self.verdict if self is TestCaseState.of(self.verdict) else self

    def rank(self) -> int:
        """Return 0 for the gravest state, and more for milder states."""
        return list(TestCaseState).index(self)


class TestCaseResult(Struct, frozen=True, kw_only=True):
    """What the runs of one test case amount to. `alike` of the `runs` have the test case's state, and `example` is one.

    `why` explains the `headline` in a sentence. `group` is the class of the test case's test case in JUnit.
    The example leaves out a known finding that would cover up another cause.
    """

    name: str
    group: str = ""
    state: TestCaseState
    headline: str
    why: str = ""
    runs: int = 0
    alike: int = 0
    seconds: float = 0.0
    example: RunSummary | None = None


class Counterexample(Struct, frozen=True, kw_only=True):
    """The shortest known scenario of a finding, in `file`. It is `complete` if shrinking ran to its end.

    `operations` is None unless the scenario lists its operations. A real run never repeats exactly, so the
    scenario ran `repeats` more times and failed in `repeated` of them. `run` is the directory of a run of it.
    """

    file: str
    faults: int
    operations: int | None
    complete: bool
    repeated: int = 0
    repeats: int = 0
    run: str | None = None


class BatchFinding(Struct, frozen=True, kw_only=True):
    """The violations of a batch that share a key and a system. `seeds` has the first few.

    `lost` counts the lost writes of the runs in which this finding lost some. `example` is one of the `runs`.
    """

    key: str
    system: str
    title: str
    sentence: str
    runs: int
    lost: int
    test_cases: tuple[str, ...]
    seeds: tuple[int, ...]
    example: RunSummary
    shortest: Counterexample | None
    notes: tuple[str, ...] = ()


class Section(Struct, frozen=True):
    """What a suite adds to the reports: lines, or a table."""

    title: str
    lines: tuple[str, ...] = ()
    columns: tuple[str, ...] = ()
    rows: tuple[tuple[str, ...], ...] = ()


class LossesByMode(Struct, frozen=True, kw_only=True):
    """Which failures lose acknowledged writes.

    `modes` says what each mode does, such as "loses no acknowledged write in 9 failures". `fault_scenarios`
    gives what happens in each failure and what it asks, by its name.
    """

    modes: Mapping[str, str] = {}
    fault_scenarios: Mapping[str, tuple[str, str]]
    groups: Mapping[str, tuple[str, ...]] = {}
    """The names of the failures under each heading, such as "planned work"."""

    @property
    def sentences(self) -> tuple[str, ...]:
        """A sentence for each mode."""
        return tuple(f"{mode} {does}." for mode, does in self.modes.items())


class ProbeAnswer(Struct, frozen=True, kw_only=True):
    """What the probe in `directory` has measured. `title` names its mode.

    If `replicas-down` ran, `without_replicas` says whether the primary gave up waiting, and `gave_up_s` when.
    """

    title: str
    directory: str | None
    measurement: Measurement
    without_replicas: str = ""
    gave_up_s: float | None = None


class Blame(Struct, frozen=True, kw_only=True):
    """A reason for a loss. `setting` has name, value and origin, and `log` is a server's line after its node.

    Both may be empty. So is `change` if no setting helps.
    """

    setting: str
    effect: str
    log: str
    change: str
    source: str


class Explanation(Struct, frozen=True, kw_only=True):
    """What went wrong in one failure, and why. `trial` says how it went with all changes; empty if not tried."""

    fault_scenario: str
    what: str
    test_case: str
    lost: int | None
    too_few_copies: bool
    outcome: str
    causes: tuple[Blame, ...]
    trial: str
    trial_directory: str | None


class Snippet(Struct, frozen=True):
    """A file beside the report, in the server's own syntax. Its comments have the steps that apply a fix."""

    file: Annotated[str, Meta(pattern=r"^fix(-all)?\.[a-z]+$")]
    text: str


class ConfigAnswer(Struct, frozen=True, kw_only=True):
    """The answer for a user's own configuration. Lost writes come first, then too few copies, then the rest.

    `left_out` names the options of the files that no server got. `snippet` mends the losses of these runs.
    `full_snippet` also mends the other risks, if there are any. `cluster` describes the tested nodes, and
    `warnings` name the settings with which the user's servers may fare worse.
    """

    mode: str
    guarantee: str
    failover_by: str
    explanations: tuple[Explanation, ...]
    snippet: Snippet | None
    full_snippet: Snippet | None = None
    not_tested: tuple[str, ...]
    settings: tuple[ServerSetting, ...]
    left_out: tuple[str, ...]
    cluster: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()


class BatchResult(Struct, frozen=True, kw_only=True):
    """The content of `batch.json`. All other paths in it start at `directory`.

    Each of the `gaps`, such as an interruption, rules out a pass. `damaged` says that a record could not be read
    or written, which may hide a violation. `failed_scenarios_directory` is a directory with the scenarios that
    failed, as files for `acked run`.
    """

    command: str
    verdict: Verdict
    headline: str
    about: str
    """One line on the size and the duration of the batch."""
    interrupted: bool
    allow_skipped: bool
    runs: int
    seconds: float
    test_cases: tuple[TestCaseResult, ...]
    findings: tuple[BatchFinding, ...]
    gaps: tuple[str, ...]
    damaged: bool
    warnings: tuple[str, ...]
    confidence: Mapping[str, Confidence] = {}
    probes: tuple[ProbeAnswer, ...] = ()
    answer: LossesByMode | None = None
    configuration: ConfigAnswer | None = None
    comparison: Comparison | None = None
    sections: tuple[Section, ...] = ()
    failed_scenarios_directory: str | None = None
    directory: str
