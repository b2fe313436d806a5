"""Checks that a grow-only set keeps every acknowledged element, exactly once.

Clients add unique elements and read whole sets. An element is *known* once its add is acknowledged, or once a read
has shown it. Each element ends up as:

- *lost*: a read misses it that began after it was known, and after every read that shows it had ended;
- *stable*: a read shows it, and it is not lost;
- *stale*: it is stable, but a read misses it that began after it was known;
- *never read*: it is known, but neither lost nor stable;
- *duplicated*: a read shows it more than once;
- *unexpected*: a read shows it, but no add can have happened before the read ended.

Lost, duplicated and unexpected elements are violations. With the option `linearizable`, so are stale ones.

Reads at the end often overlap, so any of them may have been the last. If each of them misses a known element, then
an element is lost in every order. These reads are *disagreeing*, which is a violation, too. If only some reads
that are marked as final miss a known element, the history is inconclusive: their nodes may still catch up.

Jepsen's set-full checker differs in three ways. It lets duplicates pass. It ignores elements that nobody added.
And it reports a loss even if the missing read overlaps a read that shows the element.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Annotated, Any

import numpy as np
from msgspec import Meta

from checkers.arrays import Ints, Mask
from checkers.histories.elements import Elements, SetIndex, SetRead
from checkers.histories.initial import InitialValues, StartOptions
from checkers.histories.recognized import AccessPattern
from checkers.histories.text import Case, describe, moment, quantiles_s, shown, with_examples, with_story
from harness.api import BareHistory, Checker, CheckResult, Finding, Verdict, doubt, result_of
from harness.api.checker import LINEARIZABLE
from harness.history.columns.values import NEVER
from harness.text import plural, share_of

ADDS = ("add", "insert", "write", "broadcast")
READS = ("read", "get", "peek")

_ANOMALIES = ("lost", "duplicated", "unexpected", "disagreeing", "stale")


NOT_YET = -1
"""Earlier than every time in the history."""


class _Options(StartOptions, frozen=True):
    linearizable: Annotated[bool, Meta(description="a stale read is a violation, too")] = False


class SetFull(Checker[BareHistory]):
    """Checks that sets keep their elements. Each read costs O(elements added before its end)."""

    name = "set-full"
    accepts = (BareHistory,)
    levels = LINEARIZABLE

    def __init__(self, options: Mapping[str, Any]) -> None:
        read = _Options.read(options)
        self._linearizable = read.linearizable
        self._start = InitialValues(self.name, read)

    def fits(self, evidence: BareHistory) -> bool:
        history = evidence.history
        if not history.called(*ADDS).any() or not history.called(*READS).any():
            return False
        seen = AccessPattern(history)
        if history.called("write").any():
            return seen.shows_all
        return seen.shows_members or not len(seen.answers)

    def knows(self, evidence: BareHistory) -> tuple[str, ...]:
        return (*ADDS, *READS)

    def check(self, evidence: BareHistory) -> CheckResult:
        history = evidence.history
        linearizable = self._linearizable or evidence.request.consistency in LINEARIZABLE
        index = SetIndex(self._start.prepend(history, "add", (*ADDS, *READS)), ADDS, READS)
        final = _final_reads(index)
        fates = _Fates(index, final)
        findings = list(_findings(index, fates, linearizable=linearizable))
        if not findings and (late := [row for row in final if row in fates.behind]):
            title = f"{plural(len(late), 'final read')} missed an element that another read shows"
            cases = (_missed(index, fates, fates.behind[row], row) for row in late)
            findings = with_examples(Verdict.INCONCLUSIVE, title, (line for line, _, _ in cases), len(late))
        if not findings and not fates.stable.any():
            findings = [doubt("no acknowledged element was read later")]
        if not findings and history.final is not None:
            findings = list(_without_final_read(index, final))
        figures = _figures(index, fates)
        anomalies = tuple(name for name in _ANOMALIES if figures[name] and (name != "stale" or linearizable))
        return result_of(self.name, _summary(figures), findings, figures=figures, anomalies=anomalies)


class _Fates:
    """What the reads showed of each element, and the element's fate as masks.

    For reads that show the element: the latest call, the latest return and the earliest return. For reads that
    miss it: the latest call and its row. `repeated` maps an element that a read shows twice to (row, count). If
    the element was also added that often, it is in `again` instead. `unexpected` holds (row, count, reason).
    `behind` maps the row of each last or `final` read that misses a known element to one such element.
    """

    def __init__(self, index: SetIndex, final: Sequence[int]) -> None:
        history, elements, count = index.history, index.elements, len(index.elements)
        self.shown_call_ns, self.shown_return_ns = np.full(count, NOT_YET), np.full(count, NOT_YET)
        self.first_shown_ns = np.full(count, NEVER)
        self.missed_call_ns, self.missed_row = np.full(count, NOT_YET), np.full(count, NOT_YET)
        self.repeated: dict[int, tuple[int, int]] = {}
        self.again: dict[int, tuple[int, int]] = {}
        self.unexpected: list[tuple[int, int, str]] = []
        self.behind: dict[int, int] = {}
        latest_ns = _latest_calls(index)
        last = history.return_ns[index.rows] >= latest_ns
        due_ns = dict(zip(index.rows[last].tolist(), latest_ns[last].tolist(), strict=True))
        self._observe(index, due_ns | {row: int(history.call_ns[row]) for row in final})
        self.known_ns = np.minimum(elements.acknowledged_ns, self.first_shown_ns)
        missed = self.missed_call_ns > self.known_ns  # the read began after the element was known
        self.lost = missed & (self.missed_call_ns > self.shown_return_ns)
        self.stable = (self.shown_call_ns > NOT_YET) & ~self.lost
        self.stale = self.stable & missed
        complete = index.sets[last & ~np.isin(index.rows, list(self.behind))]
        losing = np.searchsorted(elements.bounds, np.flatnonzero(self.lost), "right") - 1
        self.disagreeing = index.rows[last & ~np.isin(index.sets, np.append(complete, losing))].tolist()
        """The rows of a set's last reads, if each misses an element and no element is lost for certain."""

    def _observe(self, index: SetIndex, due_ns: Mapping[int, int]) -> None:
        """Go through all reads. The last and the final ones must show what was known before their `due_ns`."""
        elements = index.elements
        present = np.zeros(len(elements), np.bool_)
        for read in index.reads():
            self._observe_read(elements, read, present)
            if read.row in due_ns:
                first, last = elements.bounds[read.set : read.set + 2].tolist()
                known_ns = np.minimum(elements.acknowledged_ns[first:last], self.first_shown_ns[first:last])
                missed = (self.missed_row[first:last] == read.row) & (known_ns < due_ns[read.row])
                if missed.any():
                    self.behind[read.row] = first + int(missed.argmax())

    def _observe_read(self, elements: Elements, read: SetRead, present: Mask) -> None:
        """Record what a read shows and misses. `present` is scratch space, all False before and after."""
        first, last = int(elements.bounds[read.set]), int(elements.bounds[read.set + 1])
        begun = first + int(np.searchsorted(elements.call_ns[first:last], read.return_ns, "right"))
        shown = self._possible(read, begun)
        present[shown] = True
        candidates = slice(first, begun)
        here = present[candidates].copy()
        present[candidates] = False
        if int(np.count_nonzero(here)) < len(shown):
            numbers, times = np.unique(shown, return_counts=True)
            for number, often in zip(numbers[times > 1].tolist(), times[times > 1].tolist(), strict=True):
                where = self.again if often <= elements.tried[number] else self.repeated
                where.setdefault(number, (read.row, often))
        undone = here & (elements.tried[candidates] == 0)
        if undone.any():
            self.unexpected.append((read.row, int(undone.sum()), "whose adds surely failed"))
        # Masks over all candidates access memory in order, which is faster than indexing by `shown`.
        np.copyto(self.shown_call_ns[candidates], read.call_ns, where=here)
        for column, extreme in ((self.shown_return_ns, np.maximum), (self.first_shown_ns, np.minimum)):
            extreme(column[candidates], read.return_ns, out=column[candidates], where=here)
        missing = ~here
        np.copyto(self.missed_call_ns[candidates], read.call_ns, where=missing)
        np.copyto(self.missed_row[candidates], read.row, where=missing)

    def _possible(self, read: SetRead, begun: int) -> Ints:
        """Return the shown elements whose adds had been called (numbers below `begun`), and record the others."""
        possible = (read.shown >= 0) & (read.shown < begun)
        if possible.all():
            return read.shown
        nobody, early = int((read.shown < 0).sum()), int((read.shown >= begun).sum())
        for count, why in ((nobody, "that nobody added"), (early, "that nobody had begun to add")):
            if count:
                self.unexpected.append((read.row, count, why))
        return read.shown[possible]


def _latest_calls(index: SetIndex) -> Ints:
    """Return for each read the latest call among the reads of its set. The last read took effect after that."""
    history, latest_ns = index.history, np.full(len(index.elements.names), NOT_YET, np.int64)
    np.maximum.at(latest_ns, index.sets, history.call_ns[index.rows])
    return latest_ns[index.sets]


def _final_reads(index: SetIndex) -> list[int]:
    """Return the rows of the reads that are marked as final, unless the same client read the set again."""
    history = index.history
    if history.final is None:
        return []
    readers = zip(history.process[index.rows].tolist(), index.sets.tolist(), strict=True)
    latest = dict(zip(readers, index.rows.tolist(), strict=True))
    return sorted(row for row in latest.values() if history.final[row])


def _without_final_read(index: SetIndex, final: Sequence[int]) -> Iterator[Finding]:
    """Yield a doubt if no final read of a set with acknowledged elements was answered."""
    elements = index.elements
    filled = np.searchsorted(elements.bounds, np.flatnonzero(elements.acknowledged_ns < NEVER), "right") - 1
    if not final:
        yield doubt("no final read was answered")
    elif count := len(np.setdiff1d(filled, index.sets[np.isin(index.rows, final)])):
        yield doubt(f"no final read of {plural(count, 'set')} was answered")


def _findings(index: SetIndex, fates: _Fates, *, linearizable: bool) -> Iterator[Finding]:
    history, adds = index.history, index.elements.add
    for mask, clause, what in (
        (fates.lost, "lost", "lost"),
        (fates.stale & linearizable, "stale", "missing in a later read"),
    ):
        count = int(mask.sum())
        title = f"{plural(count, 'element')} {what}"
        headline = f"{share_of(count, len(adds), 'element')} {'was' if count == 1 else 'were'} {what}"
        cases = (_missed(index, fates, number, int(fates.missed_row[number])) for number in mask.nonzero()[0])
        yield from with_story(history, clause, title, cases, count, headline=headline, wrong=adds[mask])
    rows = fates.disagreeing
    title = f"an element was lost, whichever of {plural(len(rows), 'overlapping read')} was the last"
    cases = (_missed(index, fates, fates.behind[row], row) for row in rows)
    yield from with_story(history, "disagreeing", title, cases, len(rows), wrong=rows)
    for verdict, repeats, what in (
        (Verdict.VIOLATED, fates.repeated, "duplicated"),
        (Verdict.INCONCLUSIVE, fates.again, "shown as often as added: wrong for a set, right for a list"),
    ):
        count, elements = len(repeats), plural(len(repeats), "element")
        title, headline = f"{elements} {what}", f"reads showed {elements} more than once"
        cases = (_repeated(index, number, row, times) for number, (row, times) in repeats.items())
        yield from with_story(history, "duplicated", title, cases, count, headline=headline, verdict=verdict)
    odd = ((row, f"{plural(count, 'element')} {why}") for row, count, why in fates.unexpected)
    cases = ((f"{describe(history, row)}: {what}", f"showed {what}", [row]) for row, what in odd)
    reads, what = plural(len(fates.unexpected), "read"), "elements that nobody can have added"
    title, headline = f"{reads} with {what}", f"{reads} showed {what}"
    yield from with_story(history, "unexpected", title, cases, len(fates.unexpected), headline=headline)


def _missed(index: SetIndex, fates: _Fates, number: int, row: int) -> Case:
    history, add = index.history, int(index.elements.add[number])
    element, known = shown(index.value(number)), moment(history, int(fates.known_ns[number]))
    example = f"{element}: there at {known}, by {describe(history, add)}; missing in {describe(history, row)}"
    return example, f"read the set without {element}, which had been in it at {known}", (add, row)


def _repeated(index: SetIndex, number: int, row: int, times: int) -> Case:
    element, add = shown(index.value(number)), int(index.elements.add[number])
    example = f"{describe(index.history, row)}: shows {element} {times} times"
    return example, f"showed {times} copies of {element}, more than were added", (add, row)


def _figures(index: SetIndex, fates: _Fates) -> Mapping[str, Any]:
    acknowledged = index.elements.acknowledged_ns < NEVER
    return {
        "added": len(index.elements),
        "acknowledged": int(acknowledged.sum()),
        "reads": len(index.rows),
        "stable": int(fates.stable.sum()),
        "lost": int(fates.lost.sum()),
        "stale": int(fates.stale.sum()),
        "never_read": int(((fates.known_ns < NEVER) & ~fates.lost & ~fates.stable).sum()),
        "recovered": int((fates.stable & ~acknowledged).sum()),
        "duplicated": len(fates.repeated),
        "unexpected": sum(count for _, count, _ in fates.unexpected),
        "disagreeing": len(fates.disagreeing),
        "stable_s": quantiles_s(np.maximum(0, (fates.missed_call_ns - fates.known_ns)[fates.stable])),
        "lost_s": quantiles_s(np.maximum(0, (fates.shown_call_ns - fates.known_ns)[fates.lost])),
    }


def _summary(figures: Mapping[str, Any]) -> str:
    counts = ", ".join(
        f"{figures[name]} {name.replace('_', ' ')}"
        for name in ("acknowledged", "stable", "stale", "lost", "never_read", "duplicated", "unexpected")
        if figures[name] or name in ("acknowledged", "stable", "lost")
    )
    if figures["disagreeing"]:
        counts = (
            f"{figures['acknowledged']} acknowledged, and {figures['disagreeing']} last reads each miss some"
        )
    return f"{plural(figures['added'], 'element')}, {plural(figures['reads'], 'read')}: {counts}"
