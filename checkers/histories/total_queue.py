"""Checks that every element that enters a queue leaves it exactly once, in any order.

Clients enqueue and dequeue elements, and finally drain the queue. These elements are violations:

- *lost*: it has fewer dequeues than acknowledged enqueues, and a later operation found the queue empty;
- *duplicated*: it has more dequeues than enqueues (the option `at_least_once` allows that);
- *unexpected*: it was dequeued before any enqueue that may have happened.

Each dequeue with an unknown outcome may explain one loss, which is then inconclusive. Elements in a queue that no
client emptied are inconclusive, too. Jepsen's total-queue checker calls both lost, and lets duplicates pass.
"""

from collections.abc import Mapping
from typing import Annotated, Any

import numpy as np
from msgspec import Meta
from msgspec.structs import replace

from checkers.arrays import Ints, Mask
from checkers.histories.initial import InitialValues, StartOptions
from checkers.histories.objects import NO_CELL, Objects, objects
from checkers.histories.text import Case, describe, shown, with_story
from harness.api import BareHistory, Checker, CheckResult, Finding, Verdict, doubt, result_of
from harness.history.columns.identity import identified, paired
from harness.history.columns.values import COLLECTIONS, NEVER, Kind
from harness.history.history import FAIL, INFO, OK, History
from harness.text import plural

ENQUEUES = ("enqueue",)
DEQUEUES = ("dequeue",)
DRAINS = ("drain",)
KNOWN = (*ENQUEUES, *DEQUEUES, *DRAINS)
EMPTY = ("empty", "exhausted")
"""A failed dequeue found the queue empty if its error contains one of these words."""

_FATES = {
    "lost": "was missing when the queue was emptied",
    "left": "may still be in the queue",
    "duplicated": "came out more often than it went in",
    "unexpected": "nobody can have enqueued",
}


class _Options(StartOptions, frozen=True):
    at_least_once: Annotated[bool, Meta(description="allow an element to leave the queue more than once")] = (
        False
    )


class TotalQueue(Checker[BareHistory]):
    """Checks that a queue loses, invents and repeats nothing. O(n log n)."""

    name = "total-queue"
    accepts = (BareHistory,)

    def __init__(self, options: Mapping[str, Any]) -> None:
        read = _Options.read(options)
        self._at_least_once = read.at_least_once
        self._start = InitialValues(self.name, read)

    def fits(self, evidence: BareHistory) -> bool:
        history = evidence.history
        return bool(len(history.rows(*ENQUEUES)) and len(history.rows(*DEQUEUES, *DRAINS)))

    def knows(self, evidence: BareHistory) -> tuple[str, ...]:
        return KNOWN

    def check(self, evidence: BareHistory) -> CheckResult:
        history = self._start.prepend(evidence.history, ENQUEUES[0], KNOWN)
        found = _with_empty(history, objects(history, history.rows(*KNOWN)))
        flow = _Flow(history, found)
        emptied_ns, doubtful = _emptied_ns(history, found)[flow.queue], _unknown_takers(history)
        missing = flow.taken < flow.acknowledged
        gone = missing & (flow.acknowledged_ns < emptied_ns)
        excess = (flow.tried > 0) & (flow.taken > flow.tried)
        odd = (flow.taken > 0) & (history.return_ns[flow.taken_by] < flow.first_ns)
        lost = (flow.acknowledged - flow.taken)[gone].sum() > doubtful
        stuck = missing & ~gone
        maybe = f"; {plural(doubtful, 'dequeue')} of unknown outcome may have taken them" if doubtful else ""
        lacking = Verdict.VIOLATED if lost else Verdict.INCONCLUSIVE
        twice = Verdict.HOLDS if self._at_least_once else Verdict.VIOLATED
        fates = (
            ("lost", gone, lacking, f"dequeued less often than enqueued{maybe}", flow.row),
            ("left", stuck, Verdict.INCONCLUSIVE, "left in a queue that nobody emptied", flow.row),
            ("duplicated", excess, twice, "dequeued more often than enqueued", flow.taken_by),
            ("unexpected", odd, Verdict.VIOLATED, "dequeued but never enqueued", flow.taken_by),
        )
        findings = [finding for fate in fates for finding in flow.findings(*fate)]
        if not flow.acknowledged.any():
            findings.append(doubt("nothing was enqueued"))
        figures = {
            "enqueued": int(flow.acknowledged.sum()),
            "dequeued": int(flow.taken.sum()),
            "missing": int(gone.sum()),
            "not_drained": int(stuck.sum()),
            "unknown_dequeues": doubtful,
            "duplicated": int(excess.sum()),
            "unexpected": int(odd.sum()),
            "recovered": int(((flow.acknowledged == 0) & (flow.tried > 0) & (flow.taken > 0)).sum()),
        }
        anomalies = tuple(
            name for name, mask, verdict, *_ in fates if verdict is Verdict.VIOLATED and mask.any()
        )
        return result_of(
            self.name,
            f"{plural(figures['enqueued'], 'element')} in, {figures['dequeued']} out: "
            + ", ".join(f"{figures[name]} {name}" for name in ("missing", "duplicated", "unexpected")),
            findings,
            figures=figures,
            anomalies=anomalies,
        )


class _Flow:
    """The enqueues and dequeues of each element of each queue.

    `row` is the element's first enqueue, `taken_by` its first dequeue, and `acknowledged_ns` the last return of an
    acknowledged enqueue. Each is -1 if there was none. `tried` counts the enqueues that may have happened, and
    `first_ns` is the first call of those, or NEVER.
    """

    def __init__(self, history: History, found: Objects) -> None:
        into = history.called(*ENQUEUES)[found.rows] & (found.first != NO_CELL)
        takers, taken, of = _taken(history, found)
        enqueues, cells = found.rows[into], np.concatenate((found.first[into], taken))
        queues = np.concatenate((found.key[into], of))
        known = paired(queues, identified(history.values, cells).codes)
        went, came = known.codes[: len(enqueues)], known.codes[len(enqueues) :]
        may, sure = history.outcome[enqueues] != FAIL, history.outcome[enqueues] == OK
        self._history, self._cell, self.queue = history, cells[known.first], queues[known.first]
        self.acknowledged_ns, self.row, self.taken_by = (np.full(len(known), -1) for _ in range(3))
        self.first_ns = np.full(len(known), NEVER)
        np.minimum.at(self.first_ns, went[may], history.call_ns[enqueues[may]])
        np.maximum.at(self.acknowledged_ns, went[sure], history.return_ns[enqueues[sure]])
        self.row[went[::-1]] = enqueues[::-1]
        order = np.argsort(-history.return_ns[takers], kind="stable")
        self.taken_by[came[order]] = takers[order]
        self.tried = np.bincount(went[may], minlength=len(known))
        self.acknowledged = np.bincount(went[sure], minlength=len(known))
        self.taken = np.bincount(came, minlength=len(known))

    def findings(self, clause: str, mask: Mask, verdict: Verdict, what: str, rows: Ints) -> list[Finding]:
        """Report the selected elements, each by its operation in `rows`."""
        history, count = self._history, int(mask.sum())

        def case(code: int) -> Case:
            element, enqueue = shown(history.values.get(int(self._cell[code]))), int(self.row[code])
            example = f"{element}: {describe(history, int(rows[code]))}"
            if enqueue >= 0 and not self.tried[code]:
                example += f"; its enqueue failed: {describe(history, enqueue)}"
            did = f"{'enqueued' if rows is self.row else 'dequeued'} {element}, which {_FATES[clause]}"
            return example, did, list(dict.fromkeys((enqueue, int(rows[code]))))

        cases, elements = map(case, np.flatnonzero(mask).tolist()), plural(count, "element")
        title, headline = f"{elements} {what}", f"{elements} {'was' if count == 1 else 'were'} {what}"
        return with_story(
            history, clause, title, cases, count, headline=headline, wrong=rows[mask], verdict=verdict
        )


def _with_empty(history: History, found: Objects) -> Objects:
    """Replace answers such as `:empty` with nil, unless a client enqueued that value."""
    values = history.values
    markers = [place for place, text in enumerate(values.texts) if text in EMPTY]

    def says(cells: Ints) -> Mask:
        textual = values.are_texts(cells)
        textual[textual] = np.isin(values.payload[cells[textual]], markers)
        return textual

    if not markers or says(found.first).any():
        return found
    return replace(found, result=np.where(says(found.result), NO_CELL, found.result))


def _taken(history: History, found: Objects) -> tuple[Ints, Ints, Ints]:
    """Return the row, the cell and the queue of each dequeued element."""
    values, kinds = history.values, history.values.kinds_at(found.result)
    answered, drained = history.outcome[found.rows] == OK, history.called(*DRAINS)[found.rows]
    single = answered & history.called(*DEQUEUES)[found.rows] & (kinds != Kind.NIL)
    several = answered & drained & np.isin(kinds, COLLECTIONS)
    for drain in found.rows[several][values.size[found.result[several]] > 0].tolist():
        single &= ~_within(history, found.rows, drain)
    sizes = values.size[found.result[several]].astype(np.int64)
    return (
        np.concatenate((found.rows[single], np.repeat(found.rows[several], sizes))),
        np.concatenate((found.result[single], values.members(found.result[several]))),
        np.concatenate((found.key[single], np.repeat(found.key[several], sizes))),
    )


def _within(history: History, rows: Ints, drain: int) -> Mask:
    """Return which operations are steps of a drain. The drain's answer repeats their elements."""
    since = history.call_ns[rows] >= history.call_ns[drain]
    until = history.return_ns[rows] <= history.return_ns[drain]
    within: Mask = since & until & (history.process[rows] == history.process[drain])
    return within


def _emptied_ns(history: History, found: Objects) -> Ints:
    """Return for each queue the last call that found it empty, or -1."""
    taking = ~history.called(*ENQUEUES)[found.rows]
    takers, queues = found.rows[taking], found.key[taking]
    drained = history.called(*DRAINS)[takers]
    nothing = history.values.kinds_at(found.result[taking]) == Kind.NIL
    says = np.array([any(word in text for word in EMPTY) for text in history.values.texts], np.bool_)
    error = history.error[takers]
    refused = (history.outcome[takers] == FAIL) & (error >= 0)
    refused[refused] = says[error[refused]]
    empty = ((history.outcome[takers] == OK) & (drained | nothing)) | refused
    latest = np.full(len(found.names), -1, np.int64)
    np.maximum.at(latest, queues[empty], history.call_ns[takers[empty]])
    return latest


def _unknown_takers(history: History) -> int:
    """Return how many elements operations with unknown outcomes may have taken. A drain may take all."""
    unknown = history.outcome == INFO
    if (unknown & history.called(*DRAINS)).any():
        return len(history)
    return int((unknown & history.called(*DEQUEUES)).sum())
