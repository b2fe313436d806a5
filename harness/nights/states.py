"""What the runs of a cell amount to, once the known findings are set aside."""

import enum
from collections.abc import Iterable, Sequence

from harness.nights.known import KnownFinding, entry_for
from harness.nights.records import NightRun
from harness.record.causes import RootCause
from harness.verdict import Verdict, merge


class CellState(enum.StrEnum):
    """The state of a cell in one night, from the gravest to the mildest."""

    FAILING = "failing"
    ERROR = "error"
    INCONCLUSIVE = "inconclusive"
    NOT_REACHED = "not reached"
    SKIPPED = "skipped"
    KNOWN = "known"
    FLAKY = "flaky"
    PASSING = "passing"
    WAITING = "waiting"

    @property
    def verdict(self) -> Verdict:
        """What the state contributes to the verdict of the night. A night leaves out its waiting cells."""
        if self in (CellState.KNOWN, CellState.FLAKY, CellState.PASSING):
            return Verdict.HOLDS
        return next((verdict for verdict, state in _BAD.items() if state is self), Verdict.INCONCLUSIVE)

    def rank(self) -> int:
        """Return 0 for the gravest state, and more for milder states."""
        return list(CellState).index(self)


_BAD = {
    Verdict.VIOLATED: CellState.FAILING,
    Verdict.ERROR: CellState.ERROR,
    Verdict.INCONCLUSIVE: CellState.INCONCLUSIVE,
}


def violations(run: NightRun) -> list[RootCause]:
    """Return the causes that make a run violated, one for each key."""
    first: dict[str, RootCause] = {}
    for cause in run.summary.causes:
        if cause.verdict is Verdict.VIOLATED:
            first.setdefault(cause.key, cause)
    return list(first.values())


def loses(run: NightRun, key: str) -> bool:
    """Return whether the violation with this key lost writes. A loss that no cause claims counts for all."""
    summary = run.summary
    losing = {c.key for c in summary.causes if c.lost_write is not None and c.verdict is not Verdict.HOLDS}
    return key in losing if losing else (summary.lost or 0) > (summary.permitted or 0)


def excuse(run: NightRun, key: str, known: Sequence[KnownFinding]) -> KnownFinding | None:
    """Return the entry that excuses a violation of a run, if there is one."""
    return entry_for(known, key, run.cell, loses=loses(run, key))


def unexcused(run: NightRun, known: Sequence[KnownFinding]) -> list[RootCause]:
    """Return the causes of a run except the known violations, the gravest first."""
    return [
        cause
        for cause in run.summary.causes
        if cause.verdict is not Verdict.VIOLATED or not excuse(run, cause.key, known)
    ]


def judged(run: NightRun) -> bool:
    """Return whether a run was judged in full. Only such a run shows that a finding did not occur."""
    summary = run.summary
    verdicts = {summary.verdict, *(cause.verdict for cause in summary.causes)}
    return verdicts <= {Verdict.HOLDS, Verdict.VIOLATED} and not (summary.error or summary.interrupted)


def state_of(runs: Iterable[NightRun], known: Sequence[KnownFinding]) -> CellState:
    """Return the gravest state among the runs of one cell."""
    return min((_state(run, known) for run in runs), key=CellState.rank, default=CellState.NOT_REACHED)


def _state(run: NightRun, known: Sequence[KnownFinding]) -> CellState:
    summary = run.summary
    if violations(run):
        rest = [Verdict.HOLDS, *(cause.verdict for cause in unexcused(run, known))]
        if summary.error or summary.interrupted:
            rest.append(Verdict.ERROR if summary.error else Verdict.INCONCLUSIVE)
        return _BAD.get(merge(rest), CellState.KNOWN)
    if summary.skipped:
        return CellState.SKIPPED
    return _BAD.get(summary.verdict, CellState.FLAKY if summary.flaky else CellState.PASSING)
