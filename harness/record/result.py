"""The records in `results.json`: the verdict of one run, its statistics, and its findings grouped by cause.

A *check* is the result of one checker, and a *finding* is a problem that the checker reported.
"""

import enum
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Annotated, Self

from msgspec import Meta, Struct, field
from msgspec.structs import replace

from harness import features
from harness.api import server_failures
from harness.api.checker import CheckResult, ExplanationLine, LossSite, Uncertainty
from harness.api.configuration import Copy, FaultPattern, Measurement
from harness.api.contract import SCENARIO_GUARANTEE, Guarantee, StorageRules
from harness.api.injection import Injection
from harness.api.losses import RestoreLosses, Rpo, with_restores
from harness.api.progress import NODE_READS
from harness.api.run_state import RunState
from harness.history.operation import Int64
from harness.record.disk_log import DiskLogTally
from harness.record.formats import FORMAT
from harness.text import lost_of, plural
from harness.verdict import Verdict, merge

Ids = Annotated[str, Meta(pattern=r"^([0-9]{1,19}([,-][0-9]{1,19})*)?$")]
"""Ids of operations as ascending ranges, such as "4-9,11"."""

EXPECTATIONS = "expectations"
"""The name of the checker that evaluates a scenario's `expect` field."""

LOG_PATTERNS = "log-patterns"
"""The name of the check that `acked check --log-pattern` adds."""

_LOSS_CLAUSES = ("forbidden-loss", "forbidden-dirty-read", "lost-in-replay", "lost-write")
"""The clauses of causes that consist of a loss. Any other cause is a violation, whatever losses followed."""

ROUNDS = "rounds"
"""The name of the precondition that at least one round was effective."""


class LogQuote(Struct, frozen=True, kw_only=True):
    """A line of a node's log, with its secrets masked. `place` is the file and the line number."""

    node: str
    at_ns: Int64
    text: str
    place: str

    def __str__(self) -> str:
        return f"{self.node} logged at {self.at_ns / 1e9:.3f} s: {self.text} ({self.place})"


class Resemblance(Struct, frozen=True, kw_only=True):
    """A known issue that a finding matches in its system, its faults and its evidence. This is not a proof."""

    known_issue: str
    cause: str
    fix: str
    """What an operator can do, or a statement that no fix is known."""
    loses: bool
    """Whether the issue can lose writes, even if this run lost none."""
    evidence: LogQuote | None
    """One of the log lines that identify the issue. None if a finding has measured its mechanism."""

    @property
    def entry(self) -> str:
        """The entry, in YAML, with which a file of known findings accepts the issue."""
        return known_issue_entry(self.known_issue, loses=self.loses)


def known_issue_entry(name: str, *, loses: bool) -> str:
    """Return the entry, in YAML, with which a file of known findings accepts a known issue."""
    losing = ", loses: true" if loses else ""
    return f"{{known_issue: {name}{losing}, reason: TODO}}"


class RiskySetting(Struct, frozen=True, kw_only=True):
    """A way in which the user's own settings can lose writes."""

    setting: str
    """The name and value of the setting, and where it was set. Empty if no single setting is responsible."""
    effect: str
    is_cause: bool
    """Whether the run had the faults after which the setting loses writes, and lost some or had too few copies."""

    def __str__(self) -> str:
        return f"{self.setting}: {self.effect}" if self.setting else self.effect


class RootCause(Struct, frozen=True, kw_only=True):
    """A group of findings with the same cause. The verdict is `passed` if the findings are permitted losses."""

    verdict: Verdict
    checker: str
    clause: str = ""
    key: str
    """Identifies the cause, so that findings of different runs can be grouped. It has up to three parts, joined by
    slashes: the checker, the violated rule, and the kinds of the `lines`. If the verdict is `inconclusive` or
    `error`, the verdict precedes these parts."""
    uncertainty: Uncertainty = Uncertainty.UNEXPLAINED
    """Why the cause is inconclusive. It has no meaning if the verdict is `passed` or `failed`."""
    title: str
    """What went wrong."""
    sentence: str = ""
    """Why it went wrong, if that is known."""
    lines: tuple[ExplanationLine, ...] = field(default=(), name="steps")
    consequences: tuple[str, ...] = ()
    """What followed from the cause, such as "194 reads had seen the lost writes"."""
    findings: tuple[tuple[int, int], ...] = ()
    """The findings in this group, each as (index in `RunResult.checks`, index in that check's findings)."""
    injections: tuple[int, ...] = ()
    """The ids of the relevant injections, the most important first."""
    operation: int | None = None
    """The id of the operation that the explanation in `lines` describes."""
    operations: Ids = ""
    lost: Ids = ""
    """The acknowledged writes that were lost through this cause."""
    lost_write: int | None = None
    """The id of one of the writes in `lost`. It may differ from `operation`."""
    lost_ns: Int64 | None = None
    """When the loss of `lost_write` became certain."""
    wrong_data: bool = False
    """Whether a node showed wrong data, such as a duplicate or a hole. Such a cause precedes a loss."""
    site: LossSite | None = None
    logged: tuple[LogQuote, ...] = ()
    """Up to three warnings or errors from the logs at `site`. Neither the verdict nor the key depends on them."""
    resembles: Resemblance | None = None
    """Neither the run's verdict nor the key depends on this."""
    rules: Mapping[str, int] = {}
    """The rules that decided whether the losses are permitted, each with the number of values that it decided."""
    without_power: tuple[Copy, ...] = ()
    """The types of copy that the lost writes had to have on a disk, and whose node then lost power."""
    explained_by: str = ""
    """In a batch, the key of the probe's finding that such a copy is not flushed before the acknowledgement."""
    round: int | None = None
    """For a violation in a scenario with rounds, the `RoundResult.number` of the round with the first evidence."""

    @property
    def breaks_only_scenario(self) -> bool:
        """Whether this is a violation only because the scenario demands more than the mode guarantees."""
        if self.checker == EXPECTATIONS:
            return True
        return self.clause in _LOSS_CLAUSES and set(self.rules) == {SCENARIO_GUARANTEE}


def first_cause_title(verdict: Verdict, causes: Iterable[RootCause]) -> str:
    """Return the title of the first cause with this verdict."""
    return next((cause.title for cause in causes if cause.verdict is verdict), "no cause was recorded")


def format_ids(ids: Iterable[int]) -> str:
    """Format ids as ranges, such as "4-9,11". Negative ids denote initial values, not writes, and are omitted."""
    valid = {id_ for id_ in ids if id_ >= 0}
    firsts = sorted(id_ for id_ in valid if id_ - 1 not in valid)
    lasts = sorted(id_ for id_ in valid if id_ + 1 not in valid)
    return ",".join(str(a) if a == b else f"{a}-{b}" for a, b in zip(firsts, lasts, strict=True))


def ranges(ids: str) -> Iterator[range]:
    """Yield the ranges in a string such as "4-9,11"."""
    for part in ids.split(","):
        if ends := [int(end) for end in part.split("-") if end]:
            yield range(ends[0], ends[-1] + 1)


P99_WRITES = 100
"""The minimum number of writes for which a 99th percentile is computed."""


class Latency(Struct, frozen=True, kw_only=True):
    """The time from invocation to acknowledgement of writes, in seconds. None if too few were acknowledged."""

    p50: float | None = None
    p99: float | None = None


class Disturbance(enum.StrEnum):
    """A condition of the test that raises the latency, whatever the system does."""

    BUSY_HOST = "busy host"
    EMULATED = "emulated processors"


class InjectionStatistics(Struct, frozen=True, kw_only=True):
    """Statistics of the writes invoked during one fault injection. Only injections with a name have statistics.

    A write counts as `acknowledged` only if its answer also arrived during the injection.
    """

    injection: str
    seconds: float
    called: int
    acknowledged: int
    degraded: int
    latency: Latency
    parts: tuple[Latency, ...] = ()
    """The latencies of equally many consecutive writes each. Empty if too few were acknowledged."""
    disturbances: tuple[Disturbance, ...] = ()


class Outage(Struct, frozen=True, kw_only=True):
    """A period in which the clients attempted writes and the system acknowledged none.

    `faults` names the faults that were active at its start, such as "kill of n1". `ended` is false if the system
    never acknowledged another write without an operator's help. In that case, `seconds` is measured up to the
    last invocation.
    """

    from_ns: int
    seconds: float
    faults: tuple[str, ...]
    ended: bool


class FaultTally(Struct, frozen=True, kw_only=True):
    """What happened to the scenario's faults. A fault's name is repeated if the scenario uses it several times."""

    proved: int = 0
    """The number of faults for which there is evidence that they took effect and were healed."""
    skipped: tuple[str, ...] = ()
    """The faults that were never injected, including those that were replaced by a fallback fault."""
    idle: tuple[str, ...] = ()
    """The faults that had no effect, such as a kill on a node that was already down."""
    partial: tuple[str, ...] = ()
    """Those `skipped` or `idle` faults that took effect at another time in the run."""
    unproved: tuple[str, ...] = ()
    """The faults for which there is no evidence that they took effect, or none that they were healed."""
    waited: bool = False
    """True if a `promote` step found no replica that was safe to promote. The step does not count as skipped."""


class PreconditionResult(Struct, frozen=True, kw_only=True):
    """Whether a run met one precondition: something that must happen for the scenario to test anything."""

    that: str
    """The name of the precondition."""
    met: bool
    text: str
    applies: bool = True
    """False if the system cannot meet the precondition. The scenario is then not applicable."""
    possible: bool = True
    """False if the backend or the server cannot produce this event. It is then not tested, which does not affect
    the verdict."""
    waited_s: float | None = None
    """How long clients kept sending writes to a primary that was affected by a fault."""
    gave_up_s: float | None = None
    """The time from the fault until the affected primary acknowledged a new write. None if it never did."""
    stepped_down_s: float | None = None
    """The time from the fault until the affected primary stepped down. None if it never did."""

    @property
    def is_missed(self) -> bool:
        """Whether the precondition could have been met but was not, which makes the run inconclusive."""
        return self.applies and self.possible and not self.met


class RoundResult(Struct, frozen=True, kw_only=True):
    """A `round` of a scenario's steps that began. It is `effective` if all its faults and conditions occurred."""

    number: int
    """The position among the scenario's rounds, counted from 1."""
    choices: Mapping[str, str]
    from_ns: Int64
    until_ns: Int64
    effective: bool

    def __str__(self) -> str:
        choices = ", ".join(f"{name}: {value}" for name, value in self.choices.items())
        return f"round {self.number} ({choices})" if choices else f"round {self.number}"


class Guarantees(Struct, frozen=True, kw_only=True):
    """What the mode of the tested system guarantees."""

    required_copies: str
    """The end of the sentence "An acknowledged write is ..."."""
    storage: StorageRules
    """The storage faults that the guarantee covers."""


class OwnCauses(Struct, frozen=True, kw_only=True):
    """How the user's own settings or scenario may explain the result of a run."""

    fault_patterns: tuple[FaultPattern, ...] = ()
    """The patterns that occurred. They are determined only for a run with a user's configuration or settings."""
    risky_settings: tuple[RiskySetting, ...] = ()
    """Empty if the run passed."""
    departures: tuple[str, ...] = ()
    """The parts of the scenario that may cause a failure in a correct system. Empty if the run passed."""


class Timing(Struct, frozen=True, kw_only=True):
    """How long the clients ran, and how promptly the system acknowledged their writes."""

    clients_s: float = 0.0
    """In a simulation, this is virtual time."""
    latency: Latency = Latency()
    stretches: tuple[InjectionStatistics, ...] = ()
    outages: tuple[Outage, ...] = ()


class ErrorKind(Struct, frozen=True, kw_only=True):
    """What determines the key of a run's error, and whether the run is retried."""

    name: str = ""
    """The class of the error, or the way in which the run's process failed."""
    in_setup: bool = False
    """True if the error occurred before the clients started, or if an unrelated server took a node's port."""


class RunOutcome(Struct, frozen=True, kw_only=True):
    """The verdict and the statistics of a run. They are at the top level of both `results.json` and `--json`."""

    name: str
    verdict: Verdict
    mode: str
    seed: int
    system: str = ""
    """The name that the system reports. Empty if the run was not applicable."""
    guarantees: Guarantees | None = None
    """None if the guarantees of the system are unknown, or if the run was not checked."""
    mode_settings: str = ""
    """The changes with which Acked switched a user's configuration to the mode, as a list of `name = value`."""
    backend: str = ""
    nodes: int | None = None
    upgraded_to: tuple[str, ...] = ()
    """The versions to which faults upgraded a server."""
    faults: FaultTally = FaultTally()
    own_causes: OwnCauses = OwnCauses()
    acknowledged: int = 0
    deletes: int = 0
    """How many of the acknowledged writes were deletes."""
    failed_operations: int = 0
    unknown: int = 0
    looked_for: int = 0
    """The number of acknowledged writes that Acked looked for in the final state. If it is 0, then `lost`,
    `permitted`, `forbidden` and `rpo` are None."""
    lost: int | None = None
    permitted: int | None = None
    assumed: int = 0
    """Those of the `permitted` losses for which neither node events nor a disk log show the required copies.
    Reports say that they are *consistent with* the mode."""
    forbidden: int | None = None
    rpo: Rpo | None = None
    restores: tuple[RestoreLosses, ...] = ()
    """What each restore from a backup did not bring back. `lost` and `rpo` do not include these writes."""
    rto: float | None = None
    """The longest outage after the first fault, in seconds. None if there was no outage, or if one never ended."""
    timing: Timing = Timing()
    has_primary: bool = True
    """False for a system without a primary, whose reports do not mention failovers."""
    failovers: int = 0
    """The number of failovers that tested durability. The old primary must have acknowledged writes until the
    fault and never become primary again. The final state must have been read from its successor."""
    switchovers: int = 0
    """The number of planned changes of the primary that took effect. They are not among the `failovers`."""
    measurement: Measurement | None = None
    """Which copies of a write must exist before it is acknowledged. None unless the run measured this."""
    on_disks: DiskLogTally | None = None
    """None unless the run had a disk log."""
    rounds: tuple[RoundResult, ...] = ()
    causes: tuple[RootCause, ...] = ()
    """The findings of all checks, grouped by cause. The most severe cause comes first."""
    preconditions: tuple[PreconditionResult, ...] = ()
    applies: bool = True
    """False if the preconditions cannot be met. `skipped` then gives the reason."""
    skipped: str | None = None
    """Why the run was skipped, or why it turned out to be not applicable."""
    unsupported: bool = False
    """True if the run was skipped because its backend or its adapter can never run it, on any host."""
    interrupted: bool = False
    error: str | None = None
    """The message of the first error in the run, in its analysis, or in the process that performed it."""
    error_kind: ErrorKind = ErrorKind()
    warnings: tuple[str, ...] = ()
    """The problems of the run and of its analysis that do not affect the verdict."""
    logged_patterns: Mapping[str, str] = {}
    """For each of the `warnings` that quotes a log, a pattern that similar lines share."""
    state: RunState = field(default_factory=RunState)
    """What the run itself observed. The analysis and a batch add their errors and warnings only above."""

    @property
    def versions(self) -> tuple[str, ...]:
        """Every version of the server that ran, beginning with that of the first primary."""
        startup = self.state.startup
        versions = (startup.version, *startup.other_versions, *self.upgraded_to)
        return tuple(dict.fromkeys(filter(None, versions)))

    @property
    def lost_in_steps(self) -> int | None:
        """Like `lost`, but without the writes that were lost only in the final power cut."""
        before = self.state.ending.loss_before
        return before.lost if before else self.lost

    @property
    def rpo_in_steps(self) -> Rpo | None:
        """Like `rpo`, but without the writes that were lost only in the final power cut."""
        before = self.state.ending.loss_before
        return before.rpo if before and before.lost != self.lost else self.rpo

    @property
    def expected_no_loss(self) -> bool:
        """Whether the losses fail the run only because its scenario expects no loss, as with `--config`."""
        failed = {(cause.checker, cause.clause) for cause in self.causes if cause.verdict is Verdict.FAILED}
        return not self.forbidden and (EXPECTATIONS, "loss") in failed

    @property
    def failed_only_after_cut(self) -> bool:
        """Whether the run passed its checks before the final power cut, and failed one of them afterwards."""
        checkers = {cause.checker for cause in self.causes if cause.verdict is Verdict.FAILED}
        made_only_at_end = (*features.CHECKS, LOG_PATTERNS)
        was_checked = self.state.ending.cut_ns and self.state.ending.loss_before
        return bool(was_checked and checkers) and checkers.isdisjoint(made_only_at_end)

    @property
    def unchecked_files(self) -> list[str]:
        """A line for each check of a node's files that was impossible."""
        reasons = sorted(self.state.unchecked_files.items())
        return [f"the files of {whose} were not tested for corruption: {why}" for whose, why in reasons]


class RunResult(RunOutcome, frozen=True, kw_only=True):
    """The outcome of a run, with all its findings and injections."""

    format: int = FORMAT
    guarantee: Guarantee | None = None
    """What the scenario demands beyond the guarantees of the replication mode."""
    failover_rule: str = ""
    """The rule by which the `failovers` were found. Empty if there were none."""
    checks: tuple[CheckResult, ...] = ()
    injections: tuple[Injection, ...] = ()

    def with_error(self, error: str) -> Self:
        """Return the result after an error that followed the checks. A violation and an earlier error remain."""
        return replace(self, verdict=merge((self.verdict, Verdict.ERROR)), error=self.error or error)

    @property
    def headline(self) -> str:
        """A one-line summary of the result, without the verdict."""
        if self.verdict is Verdict.FAILED:
            return _forbidden(self) if self.forbidden else first_cause_title(self.verdict, self.causes)
        if self.error:
            return self.error.strip().partition("\n")[0]
        if self.skipped:
            what = "the run was skipped" if self.applies else "the scenario does not apply"
            return f"{what}: {self.skipped}"
        if self.verdict is Verdict.PASSED:
            notable = (ROUNDS, *features.PRECONDITIONS)
            tested = (fact.text for fact in self.preconditions if fact.that in notable)
            notable_checks = (*features.CHECKS, NODE_READS)
            checked = (check.summary for check in self.checks if check.checker in notable_checks)
            return qualify(
                "; ".join((_passed_headline(self), *tested, *checked, *_tolerated_crashes(self))),
                self.state.incidents.caveats,
            )
        if self.interrupted and self.verdict is Verdict.INCONCLUSIVE:
            return "the run was interrupted" + ("" if self.checks else " before it could be checked")
        if not self.checks:
            return "the run ended before it could be checked"
        return _after_loss(self, first_cause_title(self.verdict, self.causes))


def qualify(headline: str, caveats: Collection[str]) -> str:
    """Return a headline that refers to the warnings about the user's configuration, if there are any."""
    limit = f"; this verdict is limited by {plural(len(caveats), 'warning')} about the configuration"
    return headline + limit if caveats else headline


def _forbidden(result: RunResult) -> str:
    lost = lost_of(result.lost or 0, result.acknowledged)
    what = "it" if result.forbidden == result.lost else f"{result.forbidden:,} of these losses"
    loss = f"{lost}, and {'the scenario' if result.guarantee else result.mode} forbids {what}"
    wrong_data = (cause.title for cause in result.causes[:1] if cause.wrong_data)
    return "; ".join((*wrong_data, loss))


def _after_loss(result: RunResult, problem: str) -> str:
    """Put the lost writes before the problem that leaves a run without a verdict, unless they are that problem."""
    if not result.lost or any(
        cause.title == problem and cause.lost_write is not None for cause in result.causes
    ):
        return problem
    if result.lost == result.permitted:
        return f"{_passed_headline(result)}; in addition, {problem}"
    return f"{lost_of(result.lost, result.looked_for)}; in addition, {problem}"


def _tolerated_crashes(result: RunResult) -> Iterator[str]:
    checks = (check for check in result.checks if check.checker == server_failures.CHECK)
    if count := sum(check.statistics.get("tolerated_crashes", 0) for check in checks):
        yield f"a server crashed {plural(count, 'time')} after a fault that may stop it"


def _passed_headline(result: RunResult) -> str:
    if result.lost is None:
        return "no check found a violation, but the run was not checked for lost writes"
    lost = lost_of(result.lost, result.looked_for)
    if result.assumed:
        lost += f", which is consistent with {result.mode}"
    elif result.lost:
        lost += f", and {result.mode} permits it"
    return with_restores(lost, result.restores)
