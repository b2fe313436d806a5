"""Checks that no read shows a write without the writes that completed before that write began.

Clients insert unique values into a collection, and read the whole collection. A read that shows a later write but
misses an earlier one reverses real time. That violates strict serializability, but not plain serializability.

For each read it is enough to look at the shown write that was called last: the read must also show everything that
completed before that call. So a read costs O(its length), and many small reads are judged in one batch.
"""

from collections.abc import Iterator

import numpy as np
from msgspec import Struct

from checkers.arrays import Ints
from checkers.histories.elements import ReadBatch, SetIndex, distinct
from checkers.histories.recognized import AccessPattern
from checkers.histories.text import Case, describe, shown, with_story
from harness.api import BareHistory, Checker, CheckResult, doubt, result_of
from harness.text import plural

BATCH = 1 << 22
"""The total number of elements that the reads of one batch may show."""

WRITES = ("write", "insert")
READS = ("read",)


class Reversal(Struct, frozen=True):
    """A read that shows the element `later` but lacks the earlier elements `missing`."""

    row: int
    later: int
    missing: Ints


class CausalReverse(Checker[BareHistory]):
    """Checks that reads show writes in the order of real time."""

    name = "causal-reverse"
    accepts = (BareHistory,)

    def fits(self, evidence: BareHistory) -> bool:
        history = evidence.history
        both = history.called(*WRITES).any() and history.called(*READS).any()
        return bool(both) and AccessPattern(history).shows_all

    def knows(self, evidence: BareHistory) -> tuple[str, ...]:
        return (*WRITES, *READS)

    def check(self, evidence: BareHistory) -> CheckResult:
        history = evidence.history
        index = SetIndex(history, WRITES, READS)
        found = list(_reversals(index))
        title = f"{plural(len(found), 'read')} showed a write but missed an earlier one"
        cases, rows = (_case(index, each) for each in found), [each.row for each in found]
        missed = [history.id[index.elements.add[each.missing[:1]]].tolist() for each in found]
        findings = with_story(
            history,
            "write-order",
            title,
            cases,
            len(found),
            wrong=rows,
            follows=("set-full",),
            through=missed,
        )
        if not len(index.rows):
            findings = [doubt("nothing was read")]
        return result_of(
            self.name,
            f"{plural(len(index.elements), 'write')}, {plural(len(index.rows), 'read')}: "
            f"{len(found)} reversed",
            findings,
            figures={"writes": len(index.elements), "reads": len(index.rows), "reversed": len(found)},
            anomalies=("causal-reverse",) if found else (),
        )


def _reversals(index: SetIndex) -> Iterator[Reversal]:
    elements = index.elements
    current, order, returns = -1, np.zeros(0, np.int64), np.zeros(0, np.int64)
    for batch in index.batches(BATCH):
        if batch.set != current:
            current = batch.set
            first, last = int(elements.bounds[current]), int(elements.bounds[current + 1])
            order = first + np.argsort(elements.acknowledged_ns[first:last], kind="stable")
            returns = elements.acknowledged_ns[order]
        of, known = _known(batch)
        counts = np.bincount(of, minlength=len(batch.rows))
        some, begins = counts > 0, np.cumsum(counts) - counts
        if not some.any():
            continue
        called = elements.call_ns[known]
        began_ns = np.zeros(len(counts), np.int64)
        began_ns[some] = np.maximum.reduceat(called, begins[some])
        before = np.where(some, np.searchsorted(returns, began_ns, "left"), 0)
        there = np.bincount(of[elements.acknowledged_ns[known] < began_ns[of]], minlength=len(counts))
        for at in np.flatnonzero(there < before).tolist():
            span = slice(int(begins[at]), int(begins[at] + counts[at]))
            later = int(known[span][called[span].argmax()])
            missing = order[: before[at]]
            yield Reversal(int(batch.rows[at]), later, missing[~np.isin(missing, known[span])])


def _known(batch: ReadBatch) -> tuple[Ints, Ints]:
    """Return (read, element) for each distinct added element that each read shows, ordered by read."""
    of, shown = np.repeat(np.arange(len(batch.rows)), batch.sizes), batch.shown
    if (shown < 0).any():
        of, shown = of[shown >= 0], shown[shown >= 0]
    pairs = of * (int(shown.max(initial=0)) + 1) + shown
    if distinct(pairs):
        return of, shown
    _, once = np.unique(pairs, return_index=True)
    return of[once], shown[once]


def _case(index: SetIndex, reversal: Reversal) -> Case:
    rows = [*index.elements.add[[reversal.missing[0], reversal.later]].tolist(), reversal.row]
    earlier_write, later_write, read = (describe(index.history, row) for row in rows)
    later, *missing = (shown(index.value(each)) for each in (reversal.later, *reversal.missing[:3]))
    more = f" and {len(reversal.missing) - 3} more" if len(reversal.missing) > 3 else ""
    return (
        f"{read}; shows {later_write}, but not {', '.join(missing)}{more}; acknowledged before: {earlier_write}",
        f"showed {later} but not {missing[0]}, which had been acknowledged before {later} was written",
        rows,
    )
