"""What the runs of a cell amount to, once the known findings are set aside."""

from collections import defaultdict
from collections.abc import Iterable, Sequence

from harness.batch.known import KnownFinding, entry_for
from harness.batch.records import JournalEntry
from harness.record.batch_result import CellState
from harness.record.causes import RootCause
from harness.record.summary import RunSummary
from harness.verdict import Verdict, merge


def by_cell(runs: Iterable[JournalEntry]) -> defaultdict[str, list[JournalEntry]]:
    """Group runs by the name of their cell."""
    grouped = defaultdict(list)
    for run in runs:
        grouped[run.cell].append(run)
    return grouped


def violations(run: JournalEntry) -> list[RootCause]:
    """Return the findings of a run. A provoked violation is none."""
    return [] if run.provoked else violated_causes(run.summary)


def violated_causes(summary: RunSummary) -> list[RootCause]:
    """Return the causes that make a run violated, one for each key."""
    first: dict[str, RootCause] = {}
    for cause in summary.causes:
        if cause.verdict is Verdict.VIOLATED:
            first.setdefault(cause.key, cause)
    return list(first.values())


def loses(run: JournalEntry, key: str) -> bool:
    """Return whether the violation with this key lost writes. A loss that no cause claims counts for all."""
    summary = run.summary
    losing = {c.key for c in summary.causes if c.lost_write is not None and c.verdict is not Verdict.HOLDS}
    return key in losing if losing else (summary.lost or 0) > (summary.permitted or 0)


def excuse(run: JournalEntry, key: str, known: Sequence[KnownFinding]) -> KnownFinding | None:
    """Return the entry that excuses a violation of a run, if there is one."""
    return entry_for(known, key, run.cell, loses=loses(run, key))


def unexcused(run: JournalEntry, known: Sequence[KnownFinding]) -> list[RootCause]:
    """Return the causes of a run except the known violations, the gravest first."""
    return [
        cause
        for cause in run.summary.causes
        if cause.verdict is not Verdict.VIOLATED or not excuse(run, cause.key, known)
    ]


def judged(run: JournalEntry) -> bool:
    """Return whether a run was judged in full. Only such a run shows that a finding did not occur."""
    summary = run.summary
    verdicts = {summary.verdict, *(cause.verdict for cause in summary.causes)}
    return verdicts <= {Verdict.HOLDS, Verdict.VIOLATED} and not (summary.error or summary.interrupted)


def state_of(runs: Iterable[JournalEntry], known: Sequence[KnownFinding]) -> CellState:
    """Return the gravest state among the runs of one cell.

    A cell that provokes a violation passes if any run shows one. A drawn fault often has nothing to act on, so an
    inconclusive or skipped seed of a search counts only if no seed was judged.
    """
    states = [(run, _state(run, known)) for run in runs]
    if any(run.provoked and state is CellState.PASSING for run, state in states):
        return CellState.PASSING
    telling = [
        state
        for run, state in states
        if not run.drawn or state.verdict is not Verdict.INCONCLUSIVE or violations(run)
    ]
    return min(telling or (state for _, state in states), key=CellState.rank, default=CellState.NOT_REACHED)


def _state(run: JournalEntry, known: Sequence[KnownFinding]) -> CellState:
    summary = run.summary
    if violations(run):
        rest = [Verdict.HOLDS, *(cause.verdict for cause in unexcused(run, known))]
        if summary.error or summary.interrupted:
            rest.append(Verdict.ERROR if summary.error else Verdict.INCONCLUSIVE)
        return CellState.KNOWN if merge(rest) is Verdict.HOLDS else CellState.of(merge(rest))
    if summary.skipped:
        return CellState.SKIPPED if summary.applies else CellState.INAPPLICABLE
    if run.provoked and summary.verdict is not Verdict.ERROR:
        return CellState.PASSING if summary.verdict is Verdict.VIOLATED else CellState.INCONCLUSIVE
    return CellState.FLAKY if summary.flaky else CellState.of(summary.verdict)
