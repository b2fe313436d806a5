"""The records in `batch.json`, the result of a command that performs many runs (a batch).

`--json` prints this result, and all reports of a batch are generated from it. The root record is `BatchResult`,
at the end of the module. It contains the others:

- `Provenance`, in a module of its own, says what was tested, when and where.
- `TestCaseResult` combines the runs of one *test case*, such as one scenario in one replication mode.
- `BatchFinding` combines the violations that have the same cause. Its `Counterexample` is a shrunk scenario.
- `BatchProblem` combines the runs that show the same *problem*, which is something that went wrong without being
  a violation. A finding or a problem is *known* if the user's file of known findings accepts it.
- `ModeComparison` says which modes kept their guarantees, which lose writes, what each costs, and which copies of
  a write each waits for.
- `BatchCoverage` counts what the runs tested, and says whether Acked noticed a defect.
- `ConfigAnswer` exists if the user's own server configuration was tested. It has an `Explanation` for each fault
  scenario in which something went wrong, with its `LossCause`s, and a `Snippet` with the suggested settings.
- `BatchNotes` has the warnings, and the `Section`s of text that the conclusion and the optional features add.
"""

import enum
import functools
from collections.abc import Mapping, Sequence
from typing import Annotated, Literal, Self

from msgspec import Meta, Struct
from msgspec.structs import replace

from harness.api.configuration import Measurement, ServerSetting
from harness.api.losses import RestoreLosses, Rpo
from harness.api.run_state import BackgroundTally
from harness.record.formats import FORMAT
from harness.record.not_tested import NotTested
from harness.record.provenance import Provenance
from harness.record.result import EXPECTATIONS, Disturbance, RootCause
from harness.record.summary import Confidence, RunSummary
from harness.text import plural
from harness.verdict import Verdict

BATCH_FILE = "batch.json"

PROTOCOL = "protocol-simulation"
"""The name of the checker in the causes that a protocol simulator reports."""

FAILED_SCENARIOS = "failed"
SCHEDULE_SUFFIX = ".schedule.json"
"""The suffix of a file that replays a violation in a protocol simulator."""


class TestCaseState(enum.StrEnum):
    """The state of a test case in one batch, from the most severe to the least severe."""

    FAILING = "failing"
    ERROR = "error"
    INCONCLUSIVE = "inconclusive"
    NOT_RUN = "not run"
    KNOWN = "known"
    FLAKY = "flaky"
    PASSING = "passing"
    WAITING = "waiting"
    INAPPLICABLE = "not applicable"

    @classmethod
    @functools.cache
    def of(cls, verdict: Verdict) -> TestCaseState:
        """Return the state that corresponds to a verdict."""
        # Three states have the verdict `passed`, so PASSING is tried first.
        return next(state for state in (cls.PASSING, *cls) if state.verdict is verdict)

    @property
    def verdict(self) -> Verdict:
        """The verdict that this state contributes to the batch, if `counts` is true."""
        if self in (TestCaseState.KNOWN, TestCaseState.FLAKY, TestCaseState.PASSING):
            return Verdict.PASSED
        severe = {TestCaseState.FAILING: Verdict.FAILED, TestCaseState.ERROR: Verdict.ERROR}
        return severe.get(self, Verdict.INCONCLUSIVE)

    @property
    def counts(self) -> bool:
        """Whether a test case in this state can affect the verdict of the batch."""
        return self not in (TestCaseState.WAITING, TestCaseState.INAPPLICABLE)

    @property
    def ran(self) -> bool:
        """Whether a test case in this state was run."""
        return self.counts and self is not TestCaseState.NOT_RUN

    @property
    def outcome(self) -> str:
        """The word that reports show."""
        if self is TestCaseState.FLAKY:
            return f"{self.verdict}, flaky"
        says_only_verdict = self is TestCaseState.of(self.verdict)
        return self.verdict if says_only_verdict else self

    def rank(self) -> int:
        """Return 0 for the most severe state, and higher numbers for less severe states."""
        return _RANKS[self]


_RANKS = {state: rank for rank, state in enumerate(TestCaseState)}


class Omission(enum.StrEnum):
    """Why a test case that applies was not run."""

    UNFINISHED = "unfinished"
    """The batch ended before the test case did. This prevents a pass."""
    SKIPPED = "skipped"
    """It cannot run here, as without root. This prevents a pass, unless the user gives `--allow-skipped`."""
    UNSUPPORTED = "unsupported"
    """The backend or the adapter can never run it, and the user has not named it. This does not prevent a pass."""


class Totals(Struct, frozen=True, kw_only=True):
    """The sums over some runs, whatever their verdicts. `RunResult` describes the fields of one run."""

    runs: int = 0
    acknowledged: int = 0
    deletes: int = 0
    looked_for: int = 0
    lost: int = 0
    permitted: int = 0
    assumed: int = 0
    forbidden: int = 0
    failovers: int = 0
    lost_before_retry: int = 0
    """The writes that the first attempts of retried runs lost. The other fields count only the last attempts."""
    lost_in_final_cut: int = 0
    """Those of the `lost` writes that were still present before a final power cut."""
    restores: tuple[RestoreLosses, ...] = ()
    """What each restore from a backup did not bring back. `lost` does not include these writes."""

    @classmethod
    def of(cls, runs: Sequence[RunSummary]) -> Self:
        """Add up the runs."""
        sums = {name: sum(getattr(run, name) or 0 for run in runs) for name in SUMMED}
        lost_before_retry = sum(run.first_attempt.lost or 0 for run in runs if run.first_attempt)
        lost_in_final_cut = sum(max(0, (run.lost or 0) - (run.lost_in_steps or 0)) for run in runs)
        by_name = sorted(runs, key=lambda run: run.name)
        return cls(
            runs=len(runs),
            lost_before_retry=lost_before_retry,
            lost_in_final_cut=lost_in_final_cut,
            restores=tuple(restore for run in by_name for restore in run.restores),
            **sums,
        )


SUMMED = set(Totals.__struct_fields__) & set(RunSummary.__struct_fields__) - {"restores"}
"""The names of the fields of a run that `Totals` adds up."""


class TestCaseResult(Struct, frozen=True, kw_only=True):
    """The combined result of all runs of one test case."""

    name: str
    title: str = ""
    """A name that is the same on all backends."""
    group: str = ""
    """The test case's class name in JUnit reports."""
    row: str = ""
    """In the matrix: the fault scenario or fault. Empty for all other test cases."""
    column: str = ""
    """In the matrix: the mode, with the system and the backend if there are several."""
    is_generated: bool = False
    """Whether each seed generates another scenario."""
    state: TestCaseState
    omission: Omission | None = None
    """Set if the state is "not run"."""
    headline: str
    why: str = ""
    """A sentence that explains the headline."""
    runs: int = 0
    alike: int = 0
    """The number of runs whose own state equals `state`."""
    seconds: float = 0.0
    totals: Totals = Totals()
    example: RunSummary | None = None
    """A run whose state equals `state`. Its known findings are omitted if it also has other problems."""

    @property
    def counts(self) -> bool:
        """Whether the test case can affect the verdict of the batch."""
        return self.state.counts and self.omission is not Omission.UNSUPPORTED

    @property
    def only_unexpected(self) -> bool:
        """Whether it failed only because the scenario's `expect` or `guarantee` demands more than the mode."""
        run = self.example
        if run is None or self.state is not TestCaseState.FAILING:
            return False
        if {check.checker for check in run.checks if check.verdict is Verdict.FAILED} == {EXPECTATIONS}:
            return True
        violations = [cause for cause in run.causes if cause.verdict is Verdict.FAILED]
        return bool(violations) and all(cause.breaks_only_scenario for cause in violations)


def describe_passes(test_cases: Sequence[TestCaseResult], noun: str = "test case") -> str:
    """Return a phrase such as "62 of 63 test cases passed". It counts only those that ran."""
    states = [case.state for case in test_cases if case.state.ran]
    passed = sum(state in (TestCaseState.PASSING, TestCaseState.FLAKY) for state in states)
    return f"{passed} of {plural(len(states), noun)} passed" if states else f"no {noun} ran"


class Counterexample(Struct, frozen=True, kw_only=True):
    """The smallest known scenario that reproduces a finding."""

    file: str
    faults: int
    operations: int | None
    """The number of operations, or None if the scenario does not list them."""
    complete: bool
    """Whether shrinking ran to completion."""
    repeated: int = 0
    repeats: int = 0
    """The number of reruns on real servers. `repeated` of those reruns reproduced the finding."""
    rounds: int = 0
    """The number of rounds, if the scenario was reduced to some of its rounds."""
    run: str | None = None
    """The directory of one run of the scenario."""
    kept: Mapping[str, int] = {}
    """The number of faults of each type, beginning with the likeliest cause. It is set together with `cause`."""
    cause: RootCause | None = None
    """The violation in a run of the scenario, which is `run` if there is one. None if no fault was removed."""


class BatchFinding(Struct, frozen=True, kw_only=True):
    """All violations in a batch that have the same system and root cause. `key` identifies that cause.

    `runs` counts the runs with this finding, and `example` is one of them, from the first of the `test_cases`.
    `seeds` lists their first few seeds. `lost` counts the lost writes in the runs where this finding caused
    a loss.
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
    schedule: str | None = None
    """For a finding of the protocol simulator: the file that `acked run` replays."""
    known_as: str | None = None
    """The issue of the known finding that accepts the violations."""
    since: str | None = None
    """In a history of nightly runs, the one that first showed the finding."""


class BatchProblem(Struct, frozen=True, kw_only=True):
    """All runs of a batch that show the same problem, or the same tolerated crash. It is not a violation.

    `runs`, `lost`, `test_cases` and `seeds` have the same meaning as in `BatchFinding`.
    """

    key: str
    verdict: Verdict
    title: str
    runs: int
    lost: int
    test_cases: tuple[str, ...]
    seeds: tuple[int, ...]
    directory: str | None
    """The directory of one of the runs."""
    known_as: str | None = None
    """The issue of the known finding that accepts the problem."""


class Section(Struct, frozen=True):
    """A section of a report, which contains lines of text, or a table with its legend in `lines`."""

    title: str
    lines: tuple[str, ...] = ()
    columns: tuple[str, ...] = ()
    rows: tuple[tuple[str, ...], ...] = ()
    """The first value names the row. If all others are empty, it is the heading of the rows that follow."""
    detail: bool = False
    """Whether the terminal shows the section only with `--verbose`. That is always the case for a table."""
    limits_result: bool = False
    """Whether it says what Acked changed or left out, so that no report may collapse it."""


class ModeResult(Struct, frozen=True, kw_only=True):
    """The combined result of the runs of one mode."""

    mode: str
    """The mode. It includes the system and the backend if there are several."""
    state: TestCaseState
    """The most severe state among the runs that were made."""
    lost: int
    only_measured: bool = False
    """Whether no fault scenario ran on its clusters, although a measurement or a protocol simulation did."""


class Tested(Struct, frozen=True, kw_only=True):
    """How often the runs that passed or failed tested one kind of thing."""

    subject: str
    """What is counted, as a noun in the singular, such as "failover"."""
    meaning: str
    """A sentence that explains the subject to a newcomer."""
    count: int | None = 0
    """None if Acked cannot count it."""
    total: int | None = None
    """The highest count that was possible, if there is one."""
    limits: tuple[str, ...] = ()
    """Sentences that say what the count does not cover."""


class KnownBadResult(Struct, frozen=True, kw_only=True):
    """Whether Acked noticed the defect of a known-bad configuration, or a planted bug."""

    name: str
    """The name under which its runs are recorded."""
    what: str
    """A noun phrase that describes the configuration."""
    caught: bool | None
    """None if no run could show it."""
    outcome: str
    """A phrase such as "caught" or "not run"."""
    why: str = ""
    """If `caught` is None, the reason."""
    lost: int = 0
    """The writes that one run lost, if it was caught."""
    directory: str | None = None
    has_defect: bool
    """True if the system had a planted bug. Otherwise its mode is unsafe in the scenario."""


class LossesByMode(Struct, frozen=True, kw_only=True):
    """Summarizes which modes lose acknowledged writes in which fault scenarios."""

    modes: Mapping[str, str] = {}
    """For each mode, a phrase that states its result. It forms a sentence when appended to the mode's name."""
    fault_scenarios: Mapping[str, tuple[str, str]]
    """For each scenario's name: a description of the scenario, and the question that the scenario tests."""
    groups: Mapping[str, tuple[str, ...]] = {}
    """The names of the scenarios under each heading, such as "maintenance"."""

    @property
    def sentences(self) -> tuple[str, ...]:
        """A sentence for each mode."""
        return tuple(f"{mode} {effect}." for mode, effect in self.modes.items())


class MeasuredValue(Struct, frozen=True, kw_only=True):
    """One value of a `TradeOff`, and the test case that measured it."""

    text: str
    detail: str = ""
    number: float | None = None
    """A time in seconds, or the number of lost writes. It is None if there is no such number."""
    spread: tuple[float, float] | None = None
    """For a latency: its lowest and highest value in consecutive parts of the measurement, if that is known."""
    disturbances: tuple[Disturbance, ...] = ()
    """For a latency: the conditions that have raised it."""
    alike: tuple[str, ...] = ()
    """For a latency with healthy nodes: the other modes from whose latency it cannot be told apart."""
    as_healthy: bool = False
    """For a latency during a fault: whether it cannot be told apart from that with healthy nodes."""
    rpo: Rpo | None = None
    """For lost writes: the longest time span that they cover in one run."""
    test_case: str


class TradeOff(Struct, frozen=True, kw_only=True):
    """What one mode guarantees, and what that costs. A value is None if its scenario was not selected."""

    mode: str
    """The same name as in `ModeResult`."""
    guarantee: str
    """Where a write is stored when it is acknowledged. Empty if that is unknown, or differs between the runs."""
    mode_settings: str = ""
    """The changes with which Acked switched a user's configuration to the mode, as a list of `name = value`."""
    round_trip_ms: float
    """The round-trip time that was added between the nodes while the next four values were measured."""
    latency: MeasuredValue | None
    """The median with healthy nodes."""
    p99: MeasuredValue | None = None
    """The 99th percentile with healthy nodes."""
    with_slow_replica: MeasuredValue | None
    with_dead_replica: MeasuredValue | None
    lost_with_primary: MeasuredValue | None
    """The writes that were lost when the primary was destroyed."""
    lost_with_power: MeasuredValue | None
    """The writes that were lost when the replicas lost power as well."""
    worst_loss: MeasuredValue | None = None
    """The lost writes of the run with the highest RPO, in any scenario."""
    rto: MeasuredValue | None = None
    """The time until writes resumed, when the primary was destroyed or else in the run where it was longest."""


class ProbeAnswer(Struct, frozen=True, kw_only=True):
    """The result of a probe: a run that measures which copies of a write must exist before it is acknowledged.

    `title` names the mode. If the scenario `replicas-down` also ran, `without_replicas` says whether the primary
    stopped waiting for its unavailable replicas, and `gave_up_s` is how many seconds it waited.
    """

    title: str
    directory: str | None
    measurement: Measurement
    without_replicas: str = ""
    gave_up_s: float | None = None


class CombinationCoverage(Struct, frozen=True, kw_only=True):
    """Which combinations of the table of choices the runs of one test case have tested.

    A round is *effective* if its faults took effect and its conditions were met. Only such rounds cover anything.
    """

    test_case: str
    mode: str
    rounds: int
    """The number of rounds that began."""
    effective_rounds: int
    covered_pairs: int
    possible_pairs: int
    covered_triples: int
    possible_triples: int
    never_reached: tuple[str, ...]
    """The possible values that no effective round had, such as "fault: disk-full"."""
    directories: tuple[str, ...] = ()
    """The directories of those runs that still have one."""


class LossCause(Struct, frozen=True, kw_only=True):
    """One reason why a user's configuration lost writes."""

    setting: str
    """The name and value of the responsible setting, and where it was set. May be empty."""
    effect: str
    log: str
    """A node's name, followed by a line from its log. May be empty."""
    change: str
    """The change of settings that prevents the loss. Empty if there is none."""
    source: str


class Explanation(Struct, frozen=True, kw_only=True):
    """What went wrong in one fault scenario, and why.

    If the scenario was rerun with the suggested settings, `trial` describes the result.
    """

    fault_scenario: str
    what: str
    test_case: str
    lost: int | None
    too_few_copies: bool
    outcome: str
    causes: tuple[LossCause, ...]
    trial: str
    trial_directory: str | None
    is_recognized: bool = False
    """Whether each violation of the run resembles a known issue."""


class Snippet(Struct, frozen=True):
    """A configuration file with suggested settings. Comments in the file explain how to apply them."""

    file: Annotated[str, Meta(pattern=r"^fix(-all)?\.[a-z]+$")]
    text: str


class Untested(Struct, frozen=True):
    """A risk of the user's configuration that no run showed, or an assumption that Acked made about it."""

    text: str
    known_issue: str = ""
    """The name under which `acked run` reproduces the risk. May be empty."""


class ConfigAnswer(Struct, frozen=True, kw_only=True):
    """The result of testing a user's own configuration."""

    mode: str
    guarantee: str
    failover_by: str
    """Who promotes a replica. Empty for a single node."""
    explanations: tuple[Explanation, ...]
    """Scenarios that lost writes come first, then those that stored too few copies, then all others."""
    snippet: Snippet | None
    """The settings that prevent the losses seen in these runs."""
    full_snippet: Snippet | None = None
    """Like `snippet`, but it also corrects risky settings that caused no loss in these runs."""
    not_tested: tuple[Untested, ...]
    settings: tuple[ServerSetting, ...]
    left_out: tuple[str, ...]
    """The options in the user's files whose values the test servers did not use."""
    cluster: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    """Warnings about settings that may make the user's deployment less safe than the test cluster."""


class Change(Struct, frozen=True):
    """A change between two results. `subject` is a finding's key, a test case, a setting or the like."""

    kind: Literal[
        "new finding",
        "new problem",
        "new crash",
        "first loss",
        "finding gone",
        "measurement",
        "worse",
        "better",
        "other result",
        "cost",
        "setting",
        "file",
        "mode",
        "version",
        "test case added",
        "test case removed",
    ]
    subject: str
    sentence: str


class SinceLastRun(Struct, frozen=True, kw_only=True):
    """What has changed since the earlier nightly runs."""

    previous: str | None
    """The nightly run before this one. None if this is the first."""
    changes: tuple[Change, ...]


class ToleratedCrashes(Struct, frozen=True, kw_only=True):
    """The crashes of servers that an injected fault permits."""

    kinds: tuple[BatchProblem, ...] = ()
    runs: int = 0
    """The number of runs with such a crash."""


class ModeComparison(Struct, frozen=True, kw_only=True):
    """What each mode guarantees, costs and loses. It is empty for fuzzing and for protocol searches."""

    modes: tuple[ModeResult, ...] = ()
    trade_offs: tuple[TradeOff, ...] = ()
    losses: LossesByMode | None = None
    probes: tuple[ProbeAnswer, ...] = ()
    confidence: Mapping[str, Confidence] = {}
    """The estimate for each mode, and for each test case whose runs give a bound of its own."""
    without_failover: Mapping[str, str] = {}
    """Maps each mode that had no failover to the reason. With `--expect-no-loss`, that prevents a pass."""


class BatchCoverage(Struct, frozen=True, kw_only=True):
    """What the runs of a batch have tested, and whether Acked would have noticed a bug."""

    tested: tuple[Tested, ...] = ()
    """Empty for fuzzing and for protocol searches."""
    not_tested: NotTested = NotTested()
    known_bad: tuple[KnownBadResult, ...] = ()
    background_work: Mapping[str, BackgroundTally] = {}
    """For each system: the work that its servers did in the runs that the totals count, except measurements."""
    protocol: str = ""
    """One line on the result of the protocol simulator, if the batch used one."""


class QuickRun(Struct, frozen=True, kw_only=True):
    """How a quick run differs from the complete matrix."""

    left_out: tuple[str, ...]
    """A phrase for each part of the complete matrix that it did not test."""
    complete_command: str = ""
    """The command that runs the complete matrix. A merged result has none."""


class BatchNotes(Struct, frozen=True, kw_only=True):
    """What a reader must know about how the runs were made. None of it affects the verdict."""

    caveats: tuple[str, ...] = ()
    """The warnings about the user's configuration, which limit the meaning of a pass."""
    warnings: tuple[str, ...] = ()
    """All other warnings."""
    repairs: tuple[str, ...] = ()
    """A sentence for each kind of repair that the adapter performed, with the test cases that needed it."""
    sections: tuple[Section, ...] = ()

    def with_warnings(self, *warnings: str) -> Self:
        """Return the notes with further warnings, which precede the others."""
        return replace(self, warnings=(*warnings, *self.warnings))

    def with_sections(self, *sections: Section, first: bool = False) -> Self:
        """Return the notes with those of the sections that are not empty, after the others unless `first`."""
        added = tuple(section for section in sections if section.lines or section.rows)
        return replace(self, sections=(*added, *self.sections) if first else (*self.sections, *added))


class BatchResult(Struct, frozen=True, kw_only=True):
    """The content of `batch.json`. Paths are relative to the field `directory`."""

    format: int = FORMAT
    command: str
    verdict: Verdict
    rules: tuple[str, ...] = ()
    """The rules of `harness.batch.conclude.verdict` that matched. The first one gave the verdict."""
    headline: str
    about: str
    """One line on the size and the duration of the batch."""
    provenance: Provenance = Provenance()
    seed: int | None = None
    """The seed of the command, which for fuzzing is the first seed."""
    interrupted: bool
    allow_skipped: bool
    runs: int
    """The number of runs that were made."""
    seconds: float
    totals: Totals = Totals()
    """The sums over all runs, except those of the protocol simulator and those with a planted bug."""
    test_cases: tuple[TestCaseResult, ...]
    findings: tuple[BatchFinding, ...]
    problems: tuple[BatchProblem, ...] = ()
    """What went wrong without being a violation, such as an unproved loss. Only a known problem can pass."""
    crashes: ToleratedCrashes = ToleratedCrashes()
    verdicts: Mapping[Verdict, int] = {}
    """For `acked fuzz`: the number of seeds with each verdict, regardless of known findings."""
    known_verdicts: Mapping[Verdict, int] = {}
    """The number of runs with each verdict that showed only known findings."""
    entries_to_accept: tuple[str, ...] = ()
    """The entries, in YAML, with which a file of known findings would accept the other violations and problems."""
    entries_for_later: tuple[str, ...] = ()
    """The entries for the other known issues of the tested releases, which another seed may show."""
    gaps: tuple[str, ...]
    """The reasons why the batch is incomplete, such as an interruption. A batch with a gap cannot pass."""
    damaged: bool
    """True if a result file could not be read or written, so a violation may have been missed."""
    notes: BatchNotes = BatchNotes()
    coverage: BatchCoverage = BatchCoverage()
    quick_run: QuickRun | None = None
    combinations: tuple[CombinationCoverage, ...] = ()
    """The coverage of each test case of the scenario `combinations` that began a round."""
    comparison: ModeComparison = ModeComparison()
    configuration: ConfigAnswer | None = None
    since_last_run: SinceLastRun | None = None
    """Set for a nightly run."""
    failed_scenarios_directory: str | None = None
    """A directory that contains the failed scenarios as files for `acked run`."""
    directory: str

    def excludes(self, test_case: TestCaseResult) -> bool:
        """Return whether the verdict ignores a test case."""
        return not test_case.counts or (self.allow_skipped and test_case.omission is Omission.SKIPPED)

    @property
    def has_primary(self) -> bool:
        """Whether any checked run tested a system with a primary. If not, reports do not mention failovers."""
        checked = [case.example for case in self.test_cases if case.example and case.example.checks]
        return not checked or any(run.has_primary for run in checked)
