"""The base class of checkers, and the records that they receive and return.

A checker is a pure function from a `RecordedRun` to a `CheckResult`, which contains a verdict and findings. A
finding may have a `Diagnosis`, which lets Acked group findings with the same cause. An `Expectation` checks one
entry of a scenario's `expect` field.

A fault normally declares its effects, such as "the disk was destroyed". If it does not, `apply_undeclared_faults`
checks the run twice: once assuming that the fault had no effect, and once assuming that it had every possible
effect. A violation is reported only if both checks find it. Otherwise, the finding is inconclusive.

The author of a checker imports everything from this module.
"""

import enum
from abc import abstractmethod
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import cached_property
from typing import Any, Protocol, Self, runtime_checkable

from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

from harness.api.configuration import Copy
from harness.api.contract import Contract, Failover, Guarantee, Mode, Permit, Reads, Visibility
from harness.api.copies import DiskCopies
from harness.api.events import (
    Applied,
    Cause,
    Damaged,
    Degraded,
    Elected,
    Medium,
    NodeEvent,
    Restored,
    Started,
    SteppedDown,
    Stored,
    Truncated,
    Waiting,
)
from harness.api.injection import Effect, Injection
from harness.api.interfaces import Corruption
from harness.api.losses import Losses
from harness.api.machine import CLIENTS, Link
from harness.api.options import Options
from harness.api.progress import FlushedSample, StatusSample
from harness.api.run_state import RunState
from harness.api.system import Role
from harness.api.workload import Element, Workload, is_final_read
from harness.errors import SettingError
from harness.history.history import History
from harness.history.operation import Int64, Operation, Outcome
from harness.plugins import Plugin
from harness.verdict import NOT_APPLICABLE, Verdict, merge

__all__ = [
    "CLIENTS",
    "Answer",
    "Applied",
    "Cause",
    "CheckResult",
    "Checker",
    "Contract",
    "Damaged",
    "Degraded",
    "Diagnosis",
    "Effect",
    "Elected",
    "Element",
    "Exemption",
    "Expectation",
    "ExplanationLine",
    "Failover",
    "Finding",
    "Guarantee",
    "History",
    "Injection",
    "Limits",
    "Link",
    "LossSite",
    "Losses",
    "Medium",
    "Mode",
    "NodeEvent",
    "Operation",
    "Options",
    "Outcome",
    "Permit",
    "Reads",
    "RecordedRun",
    "Restored",
    "Role",
    "SettingError",
    "Started",
    "StatusSample",
    "SteppedDown",
    "Stored",
    "Truncated",
    "Uncertainty",
    "Verdict",
    "Visibility",
    "Waiting",
    "broken",
    "decisive",
    "inconclusive_finding",
    "inconclusive_result",
    "is_final_read",
    "met",
    "not_applicable",
    "not_shown",
    "result_of",
    "violation",
]


class ExplanationLine(Struct, frozen=True):
    """One line in the short explanation of a finding."""

    at_ns: Int64 | None
    """The time of the line. None if the line has no time, or if `text` includes the time."""
    text: str
    kind: str = ""
    """A label of a few hyphenated words, without node names, keys or times. Set it only if the line helps to tell
    different defects apart. The set of all these labels is called the *shape* of the explanation."""
    decisive: bool = False
    """The guarantee was violated at this line."""


class LossSite(Struct, frozen=True, kw_only=True):
    """Where and when a guarantee was violated. Reports quote the logs from there."""

    nodes: tuple[str, ...]
    """The affected nodes, with the most likely culprit first."""
    from_ns: Int64
    until_ns: Int64
    cause_ns: Int64
    """The time of the most likely cause."""


class Diagnosis(Struct, frozen=True, kw_only=True):
    """Says which rule was violated, and why. One diagnosis may cover several findings."""

    clause: str
    """The violated rule, in a few words joined by hyphens."""
    title: str
    """A headline for all findings that have this diagnosis."""
    sentence: str = ""
    """The cause, as far as the evidence shows it."""
    lines: tuple[ExplanationLine, ...] = ()
    injections: tuple[int, ...] = ()
    operations: Sequence[int] = ()
    """The ids of the affected operations. The `lines` describe the first of them."""
    lost: bool = False
    """Whether the `operations` are acknowledged writes that were lost."""
    wrong_data: bool = False
    """Whether a node showed wrong data, such as a duplicate or a hole. That is stronger evidence than a loss, so
    reports put it first, and quote even the ordinary log lines of the first node of the `site`."""
    lost_ns: int | None = None
    """When the loss of the first write became certain. This may be long after the guarantee was violated."""
    site: LossSite | None = None
    """Where and when the first violation arose."""
    rules: Mapping[str, int] = {}
    """The rules that decided whether the losses are permitted, each with the number of values that it decided."""
    without_power: tuple[Copy, ...] = ()
    """The types of copy that the lost writes had to have on a disk, and whose node then lost power."""
    possible_causes: tuple[str, ...] = ()
    """Other possible causes of these findings, in the form `checker[/clause[/shape]]`."""
    involved_ids: Sequence[Sequence[int]] = ()
    """Sets of operation ids. A possible cause applies only if it affected an operation in every set."""
    consequence: tuple[int, str, str] | None = None
    """Replaces `title` if another cause explains these findings. Example: (3, "stale read", "stale reads")."""


def decisive(at_ns: int | None, text: str, kind: str = "") -> ExplanationLine:
    """Return the line at which the guarantee was violated."""
    return ExplanationLine(at_ns, text, kind, decisive=True)


def in_order(lines: Iterable[ExplanationLine]) -> tuple[ExplanationLine, ...]:
    """Sort lines by time. Lines without a time come last."""
    return tuple(sorted(lines, key=lambda line: (line.at_ns is None, line.at_ns or 0)))


class Limits(Struct, frozen=True, kw_only=True):
    """The time limit for each search that a checker performs, and the memory limit for all checks together.

    A check that exceeds a limit is inconclusive. By default the checks may use the machine's free memory.
    """

    time_limit_s: float = 20.0
    memory_limit_mb: int | None = None


class RecordedRun(Struct, frozen=True, kw_only=True, dict=True):
    """Everything that a run recorded. All times are nanoseconds since the history's origin."""

    contract: Contract
    """What the system's replication mode guarantees."""
    state: RunState
    """How far the run got, and how the cluster recovered."""
    history: History
    workload: Workload
    injections: Sequence[Injection]
    events: Sequence[NodeEvent]
    """The node events: what the nodes reported about their logs and roles, in time order."""
    reports: bool
    """The system reports node events, and all of them were recorded. If False, `events` is empty."""
    stopped_ns: int
    """Like `state.ending_ns`, but the end of the history if that is None. The final reads begin afterwards."""
    cut_short: bool = False
    """An interrupt or an error stopped the clients, or the run never recorded that they stopped."""
    statuses: Sequence[StatusSample] = ()
    """Samples of the nodes' roles, in time order. Empty in a simulation, and if the system reports node events."""
    flushed_samples: Sequence[FlushedSample] = ()
    """In time order. Empty in a simulation, and unless the contract has `flushed_survives_restart`."""
    disk_copies: DiskCopies | None = None
    """What the disk log shows. None if the run had none, or if it was not searched because nothing was lost."""
    logged_corruption: Sequence[Corruption] = ()
    """The servers' reports of corruption, from logs and replies, in time order. Repetitions may be omitted."""
    only_server: str | None = None
    """The only node, if Acked started it and no other server exists. It acknowledged all writes."""
    recovery_s: float = 20.0
    recovery_expected: bool = True
    clock_error_ns: int = 0
    """The largest difference between the clocks of two nodes or clients."""
    external_kills_possible: bool = True
    """Something outside the run may have killed a process. False in a simulation."""
    shortest_timeout_s: float = 0.0
    impossible: Mapping[Effect, str] = {}
    """The effects that this backend cannot cause, each with the reason. Faults that need them were skipped."""
    guarantee: Guarantee | None = None
    """The scenario's additional guarantee. If there is one, no loss is permitted, whatever the contract says."""
    limits: Limits = Limits()

    def derived[T](self, make: Callable[[Self], T]) -> T:
        """Return `make(self)`. The result is cached, so that checkers can share data such as an index."""
        if make not in self._derived:
            self._derived[make] = make(self)
        value: T = self._derived[make]
        return value

    @cached_property
    def _derived(self) -> dict[Any, Any]:
        return {}

    @property
    def final_primary(self) -> str | None:
        """The node whose final state shows which writes have survived, or None if there is no such node."""
        return self.state.recovery.primary

    @property
    def final_reads_ns(self) -> int:
        """The time after which reads show the final state."""
        return max(self.stopped_ns, self.state.ending.reread_ns)

    @property
    def rescue(self) -> Injection | None:
        """The promotion that Acked forced at the end of the run to get a primary, or None if none was needed."""
        # Only a promotion that Acked forced has the field `compared`.
        compared = (fault for fault in self.injections if fault.compared)
        return next((fault for fault in compared if fault.from_ns >= self.state.ending.cut_ns), None)

    def until_first_ending(self) -> Self:
        """Return the part of the run that precedes its final power cut, or the whole run if it had none."""
        cut_ns = self.state.ending.cut_ns
        if not cut_ns:
            return self
        columns = self.history.columns
        last_call_ns = int(columns.call_ns[columns.process >= 0].max(initial=0))
        return replace(
            self,
            history=self.history.until(cut_ns),
            injections=self.state.before_ending(self.injections),
            events=[event for event in self.events if event.at_ns < cut_ns],
            statuses=[status for status in self.statuses if status.at_ns < cut_ns],
            state=replace(self.state, endings=self.state.endings[:1]),
            stopped_ns=last_call_ns,
        )

    @property
    def left_down(self) -> bool:
        """Whether the system stayed down as the scenario expects, so that there is no final state to check."""
        return self.state.recovery.recovered is False and not self.recovery_expected


class Uncertainty(enum.StrEnum):
    """Why a finding is inconclusive. This decides whether Acked may retry the run or try another seed instead."""

    UNEXPLAINED = "unexplained"
    """Something may have gone wrong. The run is never retried or ignored."""
    TIMEOUT = "timeout"
    """Something did not finish in time. The run is retried or ignored only after a shortage on the host."""
    NO_FINAL_STATE = "no-final-state"
    """Like `TIMEOUT`, for a check that lacks the final reads. The key of the timeout also covers it."""
    UNTESTED = "untested"
    """A fault, a precondition or an expected situation did not occur. The run may be retried or ignored."""


class Finding(Struct, frozen=True, kw_only=True):
    """One thing that a checker found: a title, and the lines of its explanation, oldest first."""

    verdict: Verdict
    title: str
    lines: tuple[str, ...] = ()
    diagnosis: Diagnosis | UnsetType = UNSET
    """What the checker knows about the cause. The analysis converts it to a `RootCause` and does not save it."""
    label: str = ""
    """For an inconclusive finding without a diagnosis: a few words joined by hyphens, which end its key."""
    uncertainty: Uncertainty = Uncertainty.UNEXPLAINED
    """Why the finding is inconclusive. It has no meaning for other verdicts."""
    precondition: str | UnsetType = UNSET
    """If the finding reports that a precondition of the scenario was not met, the name of that precondition."""


class Exemption(Struct, frozen=True, kw_only=True):
    """Anomalies of one kind that a checker counted, and the rule that permits them. The run's page shows it."""

    anomaly: str
    """A description of one occurrence, such as "a read missed its client's own write"."""
    count: int
    rule: str
    """The name of the rule, in a few words joined by hyphens."""
    reason: str
    """A sentence that states the rule."""


class CheckResult(Struct, frozen=True, kw_only=True):
    """The result of one checker for one run."""

    checker: str
    verdict: Verdict
    summary: str
    findings: tuple[Finding, ...] = ()
    statistics: Mapping[str, Any] = {}
    """Named numbers for tables. Times are in seconds, and their names end in `_s`."""
    losses: Losses | None = None
    """None unless the checker looked for lost writes. A run reports those of its first checker that did."""
    anomalies: tuple[str, ...] = ()
    """The anomalies that were found, by their names in the literature."""
    exemptions: tuple[Exemption, ...] = ()
    """The anomalies that were counted but are permitted. A permitted loss has `Diagnosis.rules` instead."""
    applies: bool = True
    """False if the checker found nothing to check. `summary` then gives the reason."""

    @property
    def outcome(self) -> str:
        """The text to display: the verdict, or "not applicable" if there was nothing to check."""
        return NOT_APPLICABLE if self.verdict is Verdict.PASSED and not self.applies else self.verdict


def violation(title: str, *lines: str, diagnosis: Diagnosis | UnsetType = UNSET) -> Finding:
    """Return a finding that reports a violation of a guarantee."""
    return Finding(verdict=Verdict.FAILED, title=title, lines=lines, diagnosis=diagnosis)


def inconclusive_finding(
    title: str, *lines: str, label: str = "", uncertainty: Uncertainty = Uncertainty.UNEXPLAINED
) -> Finding:
    """Return a finding that makes the check inconclusive. `Finding` describes `label` and `uncertainty`."""
    return Finding(
        verdict=Verdict.INCONCLUSIVE, title=title, lines=lines, label=label, uncertainty=uncertainty
    )


def inconclusive_result(
    checker: str, why: str, *, label: str = "", uncertainty: Uncertainty = Uncertainty.UNEXPLAINED
) -> CheckResult:
    """Return an inconclusive result with one reason."""
    return result_of(checker, why, [inconclusive_finding(why, label=label, uncertainty=uncertainty)])


def not_applicable(checker: str, why: str) -> CheckResult:
    """Return the result of a checker that does not apply. It reports no violation and confirms nothing."""
    return CheckResult(checker=checker, verdict=Verdict.PASSED, summary=why, applies=False)


def result_of(checker: str, summary: str, findings: Iterable[Finding] = (), **fields: Any) -> CheckResult:
    """Return a result with the worst verdict of its findings, or `passed` if there are none."""
    findings = tuple(findings)
    verdict = merge((Verdict.PASSED, *(finding.verdict for finding in findings)))
    return CheckResult(checker=checker, verdict=verdict, summary=summary, findings=findings, **fields)


class Checker(Plugin):
    """The base class of checkers. Each checker checks one property of a recorded run."""

    entry_point_group = "acked.checkers"

    name: str

    needs_only_events: bool = False
    """The checker needs only node events, not the final state. Only built-in checkers may set this."""

    def __init__(self, options: Mapping[str, Any] = {}) -> None:
        """Read the user's options, or raise SettingError. By default there are no options."""
        for option in options:
            raise SettingError(option, f"{self.name} has no options")

    @abstractmethod
    def check(self, run: RecordedRun, /) -> CheckResult:
        """Check the run. The same run must give the same result."""

    def fits(self, run: RecordedRun, /) -> bool:
        """Return whether the checker suits the run's workload, so that Acked may select it."""
        return True


Results = Sequence[CheckResult]


class FailoverCount(Struct, frozen=True, kw_only=True):
    """How many failovers of a run tested whether acknowledged writes survive, and the rule that found them."""

    count: int = 0
    rule: str = ""


class Answer(Struct, frozen=True, kw_only=True):
    """The result of one expectation. `seen` is a one-line observation, and `lines` are the evidence."""

    verdict: Verdict
    seen: str
    lines: tuple[str, ...] = ()
    statistics: Mapping[str, float | str] = {}
    diagnosis: Diagnosis | None = None
    """The cause of a violation, if it is known."""


@runtime_checkable
class OfInjection(Protocol):
    """The parsed value of an expectation that refers to one injection."""

    @property
    def injection(self) -> str:
        """The name that the scenario gives the injection with `as`, or else the name of its fault."""


class Expectation(Struct, frozen=True, kw_only=True):
    """Parses and checks one entry of a scenario's `expect`.

    `read` takes the entry's name and value, and may raise SettingError. `answer` takes the result of `read`, the
    run, and the results of the checkers.
    """

    read: Callable[[str, Any], Any]
    answer: Callable[[Any, RecordedRun, Results], Answer]


def met(seen: str, *lines: str, **statistics: float | str) -> Answer:
    """Return the answer for an expectation that was met."""
    return Answer(verdict=Verdict.PASSED, seen=seen, lines=lines, statistics=statistics)


def not_shown(seen: str, *lines: str, **statistics: float) -> Answer:
    """Return an inconclusive answer, for a run in which the expected situation did not occur."""
    return Answer(verdict=Verdict.INCONCLUSIVE, seen=seen, lines=lines, statistics=statistics)


def broken(seen: str, *lines: str, **statistics: float) -> Answer:
    """Return the answer for an expectation that was violated."""
    return Answer(verdict=Verdict.FAILED, seen=seen, lines=lines, statistics=statistics)


def describe_undeclared(run: RecordedRun) -> str | None:
    """Return a sentence that names the faults without declared effects, or None if there are none."""
    names = [f"{injection.fault} (injection {injection.id})" for injection in _undeclared(run)]
    return f"no effects are declared for {', '.join(names)}, so any effect is possible" if names else None


def assume_all_effects(run: RecordedRun) -> RecordedRun:
    """Return a copy of the run in which faults without declared effects have all effects."""
    undeclared = _undeclared(run)
    # These two effects would make an erasure less harmful.
    effects = tuple(effect for effect in Effect if effect not in (Effect.REMOVED, Effect.RESTORED))
    return replace(
        run,
        injections=tuple(
            replace(injection, effects=effects, targets=injection.targets or run.contract.nodes)
            if injection in undeclared
            else injection
            for injection in run.injections
        ),
    )


def apply_undeclared_faults(check: Callable[[RecordedRun], CheckResult], run: RecordedRun) -> CheckResult:
    """Run a check. A violation becomes inconclusive if a fault with undeclared effects could explain it."""
    result = check(run)
    reason = describe_undeclared(run)
    if reason is None or result.verdict is not Verdict.FAILED:
        return result
    worst_case = check(assume_all_effects(run))
    confirmed = {finding.title for finding in worst_case.findings if finding.verdict is Verdict.FAILED}
    findings = tuple(_downgrade_unconfirmed(finding, confirmed, reason) for finding in result.findings)
    verdict = merge((Verdict.INCONCLUSIVE, *(finding.verdict for finding in findings)))
    if verdict is Verdict.FAILED:
        return replace(result, findings=findings)
    return replace(result, verdict=verdict, findings=findings, summary=f"{result.summary}; but {reason}")


def _downgrade_unconfirmed(finding: Finding, confirmed: Collection[str], reason: str) -> Finding:
    """Make a violation inconclusive unless its title is among those that the second check `confirmed`."""
    if finding.verdict is not Verdict.FAILED or finding.title in confirmed:
        return finding
    clause = "other" if finding.diagnosis is UNSET else finding.diagnosis.clause
    return inconclusive_finding(finding.title, *finding.lines, reason, label=f"undeclared-fault/{clause}")


def _undeclared(run: RecordedRun) -> tuple[Injection, ...]:
    """Return the injections without declared effects, except those that certainly had no effect (`idle`)."""
    return tuple(
        injection for injection in run.injections if injection.effects is None and not injection.idle
    )
