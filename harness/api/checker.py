"""The interface of checkers. A checker is a pure function from a recorded run to a verdict and its reasons.

What a checker knows about the cause of its findings. The judge folds findings by their diagnoses.

Expectations: what a scenario's `expect` requires beyond the usual checks.

Judges a run in which a fault declares no effects.

Such a fault may have done anything, so the run is judged twice: once as if the fault had no effect, and once as
if it had every effect. A violation that appears both times stands. Any other violation becomes inconclusive.
"""

from abc import abstractmethod
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import cached_property
from typing import Any, Protocol, TypeVar, runtime_checkable

from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

from harness.api.contract import Contract, Guarantee
from harness.api.events import NodeEvent
from harness.api.injection import Effect, Injection
from harness.api.machine import UnexpectedExit
from harness.api.observer import StatusSample
from harness.api.system import Inspection
from harness.api.workload import Workload
from harness.errors import SettingError
from harness.history.history import History, Whole
from harness.plugins import Plugin
from harness.verdict import NOT_APPLICABLE, Verdict, merge


class ExplanationStep(Struct, frozen=True):
    """One step of a short explanation. `at_ns` is None if the step has no time, or if its text includes the time.

    The guarantee broke at the `decisive` step. Only a step that tells one defect from another has a `kind`: a few
    words joined by hyphens, without node names, keys or times. The kinds of an explanation are its *shape*.
    """

    at_ns: Whole | None
    text: str
    kind: str = ""
    decisive: bool = False


class Diagnosis(Struct, frozen=True, kw_only=True):
    """What broke and why. All findings of a checker with the same clause and shape may share one diagnosis."""

    clause: str
    """The rule that was broken, in a few words joined by hyphens."""
    title: str
    """A headline for all these findings."""
    sentence: str = ""
    """The cause, as far as the evidence shows it."""
    steps: tuple[ExplanationStep, ...] = ()
    injections: tuple[int, ...] = ()
    operations: Sequence[int] = ()
    """The ids of the operations that went wrong. The steps are about the first."""
    lost: bool = False
    """Whether the `operations` are acknowledged writes that were lost."""
    lost_ns: int | None = None
    """When the loss of the first write became certain. That may be long after the guarantee broke."""
    follows: tuple[str, ...] = ()
    """The causes that would explain these findings, each as "checker", "checker/clause" or a whole key."""
    through: Sequence[Sequence[int]] = ()
    """The evidence for `follows`: each group of ids must contain one of the `operations` of such a cause.

    A checker that has proved the connection itself leaves this empty.
    """
    consequence: tuple[int, str, str] | None = None
    """Replaces the title under another cause: a count, and what follows it in the singular and the plural."""


def decisive(at_ns: int | None, text: str, kind: str = "") -> ExplanationStep:
    """Return the step at which the guarantee broke."""
    return ExplanationStep(at_ns, text, kind, decisive=True)


def in_order(steps: Iterable[ExplanationStep]) -> tuple[ExplanationStep, ...]:
    """Sort steps by time. Steps without a time come last."""
    return tuple(sorted(steps, key=lambda step: (step.at_ns is None, step.at_ns or 0)))


T = TypeVar("T")


class Limits(Struct, frozen=True, kw_only=True):
    """The time for each search in a run, and the memory for all checks together.

    A check that exceeds a limit is inconclusive. By default the checks may use the machine's free memory.
    """

    time_limit_s: float = 20.0
    memory_limit_mb: int | None = None


class RecordedRun(Struct, frozen=True, kw_only=True, dict=True):
    """Everything that a run recorded. All times are nanoseconds since the history's origin."""

    contract: Contract
    history: History
    workload: Workload
    injections: Sequence[Injection]
    events: Sequence[NodeEvent]
    """The nodes' reports, by time. Empty unless the system `reports`."""
    reports: bool
    """The system reports, and all its reports were recorded."""
    final_primary: str | None
    """The primary after the last heal, whose final state counts as the surviving history.

    None if there was no primary, or if another node took over during the final reads.
    """
    recovered: bool | None
    """A write was acknowledged within `recovery_s` after the last heal. None if recovery was cut short."""
    settled: bool | None
    """After recovery, all nodes had applied the same entries. None without offsets, or while nodes catch up."""
    stopped_ns: int
    """When the clients stopped, or `final_cut_ns` if that is later. The final reads follow."""
    final_cut_ns: int = 0
    """When the final power cut kept all nodes down, or 0. The fields on recovery describe what followed it."""
    cut_short: bool = False
    """An interrupt or an error stopped the clients, so faults may have ended early or never struck."""
    statuses: Sequence[StatusSample] = ()
    """Samples of the nodes' roles, by time. Empty in a simulation, and if the system `reports`."""
    first_primary: str | None = None
    """The primary when the clients started, if known."""
    last_primary: str | None = None
    """The primary when the clients had stopped and a fault still kept a node down, if known."""
    protected: bool | None = None
    """After recovery, a write was acknowledged that was not degraded. None if that was not tried."""
    recovery_s: float = 20.0
    recovery_expected: bool = True
    counted: tuple[str, ...] = ()
    """The nodes that said, when recovery timed out, that elections count their logs."""
    stalled_primary: str | None = None
    """The primary that acknowledged no write during recovery, although it and enough replicas answered."""
    catching_up: Mapping[str, int | None] = {}
    """The nodes that were still catching up when the wait for recovery ended, each with its offset if known."""
    inspections: Mapping[str, Inspection] = {}
    """What the system's own tool found in the files of each node at the end."""
    clock_error_ns: int = 0
    """The largest difference between the clocks of two nodes or clients."""
    unexpected_exits: tuple[UnexpectedExit, ...] = ()
    """The system's processes that ended without a fault."""
    strangers: bool = True
    """Something outside the run may have killed a process. False in a simulation."""
    sealed: bool = False
    """Only the nodes and the faults can have written to the disks."""
    shortest_timeout_s: float = 0.0
    """The shortest of the system's timeouts."""
    impossible: Mapping[Effect, str] = {}
    """The effects of the steps that were left out, each with the reason why these machines can't cause it."""
    guarantee: Guarantee | None = None
    """With a guarantee, the contract excuses no loss."""
    limits: Limits = Limits()

    def derived(self, make: "Callable[[RecordedRun], T]") -> T:
        """Return `make(run)`. The run caches the result, so that checkers can share an index."""
        if make not in self._derived:
            self._derived[make] = make(self)
        found: T = self._derived[make]
        return found

    @cached_property
    def _derived(self) -> dict[Any, Any]:
        return {}

    @property
    def rescue(self) -> Injection | None:
        """The runbook's promotion at the end of the run, or None if no operator was needed."""
        return next(
            (each for each in self.injections if each.compared and each.from_ns >= self.final_cut_ns), None
        )

    @property
    def left_down(self) -> bool:
        """Whether the system stayed down as the scenario expects, so that there is no final state to judge."""
        return self.recovered is False and not self.recovery_expected


class Finding(Struct, frozen=True, kw_only=True):
    """One thing that a checker found: a title, and the lines of its explanation, oldest first."""

    verdict: Verdict
    title: str
    lines: tuple[str, ...] = ()
    diagnosis: Diagnosis | UnsetType = UNSET
    """What the checker knows about the cause. The judge turns diagnoses into causes, and does not save them."""


class CheckResult(Struct, frozen=True, kw_only=True):
    """A checker's conclusion.

    `statistics` are named numbers for tables, with times in seconds (`…_s`). `anomalies` uses the names from the
    literature. `applies` is False if the checker found nothing to judge, and then the summary says why.
    """

    checker: str
    verdict: Verdict
    summary: str
    findings: tuple[Finding, ...] = ()
    statistics: Mapping[str, Any] = {}
    anomalies: tuple[str, ...] = ()
    applies: bool = True

    @property
    def outcome(self) -> str:
        """The word to show: the verdict, or "not applicable" for a pass that judged nothing."""
        return NOT_APPLICABLE if self.verdict is Verdict.PASSED and not self.applies else self.verdict


def violation(title: str, *lines: str, diagnosis: Diagnosis | UnsetType = UNSET) -> Finding:
    """Return a finding that proves a broken guarantee."""
    return Finding(verdict=Verdict.FAILED, title=title, lines=lines, diagnosis=diagnosis)


def inconclusive_finding(title: str, *lines: str) -> Finding:
    """Return a finding that makes the check inconclusive."""
    return Finding(verdict=Verdict.INCONCLUSIVE, title=title, lines=lines)


def inconclusive_result(checker: str, why: str) -> CheckResult:
    """Return an inconclusive result with one reason."""
    return result_of(checker, why, [inconclusive_finding(why)])


def not_applicable(checker: str, why: str) -> CheckResult:
    """Return the result of a checker that does not apply. It neither accuses nor proves anything."""
    return CheckResult(
        checker=checker, verdict=Verdict.PASSED, summary=f"not applicable: {why}", applies=False
    )


def result_of(checker: str, summary: str, findings: Iterable[Finding] = (), **fields: Any) -> CheckResult:
    """Return a result with the worst verdict of its findings, or `passed` if there are none."""
    findings = tuple(findings)
    verdict = merge((Verdict.PASSED, *(finding.verdict for finding in findings)))
    return CheckResult(checker=checker, verdict=verdict, summary=summary, findings=findings, **fields)


class Checker(Plugin):
    """The base class of checkers. Each checks one property."""

    entry_point_group = "acked.checkers"

    name: str
    """The checker's name in results."""

    judges_reports: bool = False
    """A built-in checker needs only the nodes' reports, and nothing of the run's end."""

    def __init__(self, options: Mapping[str, Any] = {}) -> None:
        """Take the options from the user, or raise SettingError. By default there are none."""
        for option in options:
            raise SettingError(option, f"{self.name} has no options")

    @abstractmethod
    def check(self, run: RecordedRun, /) -> CheckResult:
        """Check the run. The same run must give the same result."""

    def fits(self, run: RecordedRun, /) -> bool:
        """Return whether Acked may choose the checker for this workload. By default it may."""
        return True


Results = Sequence[CheckResult]


class Answer(Struct, frozen=True, kw_only=True):
    """The verdict on one expectation, a one-line observation, and the evidence."""

    verdict: Verdict
    seen: str
    lines: tuple[str, ...] = ()
    statistics: Mapping[str, float] = {}
    diagnosis: Diagnosis | None = None
    """The cause, if the expectation knows more than `seen` and `lines` say."""


@runtime_checkable
class OfInjection(Protocol):
    """A parsed value that refers to one injection."""

    @property
    def injection(self) -> str:
        """The `as` name or the fault of the injection. The scenario parser refuses an unknown name."""


class Expectation(Struct, frozen=True, kw_only=True):
    """Parses and judges one entry of `expect`.

    `read` takes the entry's name and value, and may raise SettingError. `answer` takes the result of `read`, the
    run, and the results of the checkers.
    """

    read: Callable[[str, Any], Any]
    answer: Callable[[Any, RecordedRun, Results], Answer]


def met(seen: str, *lines: str, **statistics: float) -> Answer:
    """Return the answer for an expectation that was met."""
    return Answer(verdict=Verdict.PASSED, seen=seen, lines=lines, statistics=statistics)


def not_shown(seen: str, *lines: str, **statistics: float) -> Answer:
    """Return the answer for a run that did not produce the expected situation, and so proves nothing."""
    return Answer(verdict=Verdict.INCONCLUSIVE, seen=seen, lines=lines, statistics=statistics)


def broken(seen: str, *lines: str, **statistics: float) -> Answer:
    """Return the answer for a broken guarantee."""
    return Answer(verdict=Verdict.FAILED, seen=seen, lines=lines, statistics=statistics)


def why(run: RecordedRun) -> str | None:
    """Return a sentence that names the faults without declared effects, or None if there are none."""
    names = [f"{injection.fault} (injection {injection.id})" for injection in _undeclared(run)]
    return f"no effects are declared for {', '.join(names)}, which may have done anything" if names else None


def at_worst(run: RecordedRun) -> RecordedRun:
    """Give every effect to the faults that declare none. A fault without targets then affects all nodes."""
    silent = _undeclared(run)
    return replace(
        run,
        injections=tuple(
            replace(each, effects=tuple(Effect), targets=each.targets or run.contract.nodes)
            if each in silent
            else each
            for each in run.injections
        ),
    )


def apply_undeclared_faults(check: Callable[[RecordedRun], CheckResult], run: RecordedRun) -> CheckResult:
    """Run a check, and make each violation inconclusive that an undeclared effect may excuse."""
    result, reason = check(run), why(run)
    if reason is None or result.verdict is not Verdict.FAILED:
        return result
    excused = check(at_worst(run))
    blamed = {finding.title for finding in excused.findings if finding.verdict is Verdict.FAILED}
    findings = tuple(_doubted(finding, blamed, reason) for finding in result.findings)
    verdict = merge((Verdict.INCONCLUSIVE, *(finding.verdict for finding in findings)))
    if verdict is Verdict.FAILED:
        return replace(result, findings=findings)
    return replace(result, verdict=verdict, findings=findings, summary=f"{result.summary}; but {reason}")


def _doubted(finding: Finding, blamed: Collection[str], reason: str) -> Finding:
    if finding.verdict is not Verdict.FAILED or finding.title in blamed:
        return finding
    return inconclusive_finding(finding.title, *finding.lines, reason)


def _undeclared(run: RecordedRun) -> tuple[Injection, ...]:
    return tuple(
        injection for injection in run.injections if injection.effects is None and not injection.idle
    )
