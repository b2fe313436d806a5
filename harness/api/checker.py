"""The interface of checkers. A checker is a pure function from a recorded run to a verdict and its reasons."""

import math
from abc import abstractmethod
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cached_property
from typing import Any, TypeVar

from msgspec import UNSET, Struct, UnsetType

from harness.api.contract import Contract, Promise
from harness.api.diagnosis import Diagnosis
from harness.api.episode import Effect, Episode
from harness.api.events import NodeEvent
from harness.api.machine import Death
from harness.api.observer import StatusSample
from harness.api.system import Inspection
from harness.api.workload import Workload
from harness.errors import SettingError
from harness.history.history import History
from harness.plugins import Plugin
from harness.verdict import NOT_JUDGED, Verdict, merge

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
    episodes: Sequence[Episode]
    events: Sequence[NodeEvent]
    """The nodes' reports, by time. Empty unless the system `reports`."""
    reports: bool
    """The system reports, and all its reports were recorded."""
    survivor: str | None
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
    deaths: tuple[Death, ...] = ()
    """The system's processes that ended without a fault."""
    strangers: bool = True
    """Something outside the run may have killed a process. False in a simulation."""
    sealed: bool = False
    """Only the nodes and the faults can have written to the disks."""
    shortest_timer_s: float = 0.0
    """The shortest of the system's timers."""
    impossible: Mapping[Effect, str] = {}
    """The effects of the steps that were left out, each with the reason why these machines can't cause it."""
    promise: Promise | None = None
    """With a promise, the contract excuses no loss."""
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
    def rescue(self) -> Episode | None:
        """The runbook's promotion at the end of the run, or None if no operator was needed."""
        return next(
            (each for each in self.episodes if each.compared and each.from_ns >= self.final_cut_ns), None
        )

    @property
    def left_down(self) -> bool:
        """Whether the system stayed down as the scenario expects, so that there is no final state to judge."""
        return self.recovered is False and not self.recovery_expected


class Finding(Struct, frozen=True, kw_only=True):
    """One thing that a checker found: a title, and the lines of its story, oldest first."""

    verdict: Verdict
    title: str
    lines: tuple[str, ...] = ()
    diagnosis: Diagnosis | UnsetType = UNSET
    """What the checker knows about the cause. The judge turns diagnoses into causes, and does not save them."""


class CheckResult(Struct, frozen=True, kw_only=True):
    """A checker's conclusion.

    `figures` are named numbers for tables, with times in seconds (`…_s`). `anomalies` uses the names from the
    literature. `applies` is False if the checker found nothing to judge, and then the summary says why.
    """

    checker: str
    verdict: Verdict
    summary: str
    findings: tuple[Finding, ...] = ()
    figures: Mapping[str, Any] = {}
    anomalies: tuple[str, ...] = ()
    applies: bool = True

    @property
    def outcome(self) -> str:
        """The word to show: the verdict, or "not judged" for a pass that judged nothing."""
        return NOT_JUDGED if self.verdict is Verdict.HOLDS and not self.applies else self.verdict


def violation(title: str, *lines: str, diagnosis: Diagnosis | UnsetType = UNSET) -> Finding:
    """Return a finding that proves a broken promise."""
    return Finding(verdict=Verdict.VIOLATED, title=title, lines=lines, diagnosis=diagnosis)


def doubt(title: str, *lines: str) -> Finding:
    """Return a finding that makes the check inconclusive."""
    return Finding(verdict=Verdict.INCONCLUSIVE, title=title, lines=lines)


def undecided(checker: str, why: str) -> CheckResult:
    """Return an inconclusive result with one reason."""
    return result_of(checker, why, [doubt(why)])


def not_judged(checker: str, why: str) -> CheckResult:
    """Return the result of a checker that does not apply. It neither accuses nor proves anything."""
    return CheckResult(checker=checker, verdict=Verdict.HOLDS, summary=f"not judged: {why}", applies=False)


def result_of(checker: str, summary: str, findings: Iterable[Finding] = (), **fields: Any) -> CheckResult:
    """Return a result with the worst verdict of its findings, or `holds` if there are none."""
    findings = tuple(findings)
    verdict = merge((Verdict.HOLDS, *(finding.verdict for finding in findings)))
    return CheckResult(checker=checker, verdict=verdict, summary=summary, findings=findings, **fields)


class Checker(Plugin):
    """The base class of checkers. Each checks one property."""

    entry_point_group = "acked.checkers"

    name: str
    """The checker's name in results."""

    position: float = math.inf
    """The place of a built-in checker among a run's results. The others follow, sorted by name."""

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
