"""Checks that every read of a counter lies within the bounds that the changes allow.

A read must include every change that was acknowledged before the read began. It may include every other change
that was called before the read ended and did not fail. So the lower bound adds all optional decrements to the
required sum, and the upper bound adds all optional increments. Unlike Jepsen's counter checker, this one allows
decrements.

The bounds are exact for one read. Two reads may each be possible but contradict each other. Only the
linearizability checker finds that, with its model `counter`.

A history with reads that are marked as final says that the counter is only eventually consistent. Then only those
reads must include the acknowledged changes. Any other read may lack any change. Such bounds are wide, so the
checker also asks whether some choice of the optional changes adds up to the value.
"""

from collections.abc import Hashable, Iterator, Mapping
from types import NoneType
from typing import Any

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from checkers.arrays import Ints, Mask
from checkers.histories.calls import MalformedOperationError
from checkers.histories.initial import InitialValues, StartOptions
from checkers.histories.objects import objects
from checkers.histories.recognized import AccessPattern
from checkers.histories.text import EXAMPLES, Case, describe, shown, with_story
from checkers.linearizability.columns import identity
from harness.api import (
    BareHistory,
    Checker,
    CheckResult,
    Finding,
    Operation,
    doubt,
    result_of,
    undecided,
)
from harness.api.checker import LINEARIZABLE
from harness.history.columns.identity import by_code
from harness.history.columns.values import Kind, frozen
from harness.history.history import FAIL, OK, History
from harness.text import plural

UP = ("add", "increment", "inc")
DOWN = ("decrement", "dec", "sub")
READS = ("read", "get")

EFFORT = 2**34
"""How many bits the search for sums may touch for one counter. Beyond that, only the bounds count."""


class _Amounts(Struct, frozen=True, kw_only=True):
    """The changes that may have happened, and the answered reads. `counter` indexes `names`."""

    names: list[Any]
    rows: Ints
    counter: Ints
    number: Ints
    is_read: Mask


class _Bounds(Struct, frozen=True):
    """The answered reads of one counter, with the bounds of each.

    A `current` read must include all acknowledged changes. A `wrong` read shows an impossible value.
    """

    name: Any
    rows: Ints
    read: Ints
    least: Ints
    most: Ints
    current: Mask
    wrong: Mask


class CounterBounds(Checker[BareHistory]):
    """Checks that reads of counters are possible. O(n log n)."""

    name = "counter"
    accepts = (BareHistory,)
    levels = LINEARIZABLE

    def __init__(self, options: Mapping[str, Any]) -> None:
        self._start = InitialValues(self.name, StartOptions.read(options))

    def fits(self, evidence: BareHistory) -> bool:
        history = evidence.history
        if not history.called(*UP, *DOWN).any():
            return False
        kinds = AccessPattern(history).shown
        return bool(kinds) and kinds <= {Kind.INT, Kind.MAP}

    def knows(self, evidence: BareHistory) -> tuple[str, ...]:
        return (*UP, *DOWN, *READS)

    def check(self, evidence: BareHistory) -> CheckResult:
        history = evidence.history
        if evidence.request.consistency in LINEARIZABLE:
            history = replace(history, final=None)
        try:
            found = self._bounds(history)
        except MalformedOperationError as error:
            return undecided(self.name, str(error))
        reads = sum(len(bounds.rows) for bounds in found)
        wrong = _impossible(found)
        findings = _findings(history, found, self._by_failed(history, wrong) if wrong else set())
        if not reads:
            findings = [doubt("no counter was read")]
        scope = f"{plural(reads, 'read')} of {plural(len(found), 'counter')}"
        if history.final is not None:
            final = sum(int(bounds.current.sum()) for bounds in found)
            scope += f", judged by {plural(final, 'final read')} (the others may be stale)"
            unread = [bounds.name for bounds in found if not bounds.current.any()]
            if unread and not findings:
                of = "" if unread == [None] else f" of {', '.join(map(shown, unread[:EXAMPLES]))}"
                findings = [doubt(f"no final read{of} was answered")]
        widest = max((int((bounds.most - bounds.least).max(initial=0)) for bounds in found), default=0)
        return result_of(
            self.name,
            f"{scope}: {len(wrong)} impossible",
            findings,
            figures={"reads": reads, "counters": len(found), "impossible": len(wrong), "widest": widest},
            anomalies=("impossible-read",) if wrong else (),
        )

    def _by_failed(self, history: History, wrong: set[int]) -> set[int]:
        """Return the impossible reads that would be possible if failed operations had happened."""
        try:
            return wrong - _impossible(self._bounds(history.doubted()))
        except MalformedOperationError:
            return set()

    def _bounds(self, history: History) -> list[_Bounds]:
        found = _amounts(history)
        self._start.refuse_others(found.names)
        bounds = []
        sure = ~found.is_read & (history.outcome[found.rows] == OK)
        call, returned = history.call_ns[found.rows], history.return_ns[found.rows]
        used = dict(by_code(found.counter))
        for code, name in enumerate(found.names):
            start, places = self._began(name), used.get(code, np.arange(0))
            reads, changes = places[found.is_read[places]], places[~found.is_read[places]]
            done = places[sure[places]]
            must, may = _Sums(returned[done], found.number[done]), _Sums(call[changes], found.number[changes])
            # `may` includes `must`, so each bound takes one sign from each.
            in_up, in_down = must.until(call[reads] - 1)
            up, low = may.until(returned[reads])
            rows, read = found.rows[reads], found.number[reads]
            current = np.ones(len(rows), np.bool_) if history.final is None else history.final[rows]
            least, most = start + in_up * current + low, start + in_down * current + up
            wrong = (read < least) | (read > most)
            if history.final is not None:
                wrong |= _no_sum(history, found.rows[changes], found.number[changes], rows, read - least)
            bounds.append(_Bounds(name, rows, read, least, most, current, wrong))
        return bounds

    def _began(self, name: Any) -> int:
        start = self._start.of(name)
        if type(start) not in (int, NoneType):
            raise self._start.wrong("a counter begins with a whole number", start)
        return start or 0


class _Sums:
    """Sums of positive and of negative numbers up to a time."""

    def __init__(self, at_ns: Ints, numbers: Ints) -> None:
        order = np.argsort(at_ns, kind="stable")
        self._at_ns, ordered = at_ns[order], numbers[order]
        self._up = np.concatenate(([0], np.cumsum(np.maximum(ordered, 0))))
        self._down = np.concatenate(([0], np.cumsum(np.minimum(ordered, 0))))

    def until(self, time_ns: Ints) -> tuple[Ints, Ints]:
        """Return the sums of the increments and of the decrements up to and including each time."""
        count = np.searchsorted(self._at_ns, time_ns, "right")
        return self._up[count], self._down[count]


def _no_sum(history: History, changes: Ints, numbers: Ints, reads: Ints, excess: Ints) -> Mask:
    """Select the reads whose `excess` over their lower bound is no sum of their optional changes.

    The lower bound includes the optional decrements, so leaving one out adds its size. `changes` and `reads` are
    rows of the history.
    """
    assert history.final is not None
    by_call = np.argsort(history.call_ns[changes], kind="stable")
    final, changes, sizes = history.final[reads], changes[by_call], np.abs(numbers[by_call])
    wrong = np.zeros(len(reads), np.bool_)
    if (len(changes) + len(reads) + 1024) * (sizes.sum(dtype=float) + 1024) * (1 + final.sum()) > EFFORT:
        return wrong
    begun = np.searchsorted(history.call_ns[changes], history.return_ns[reads], "right")
    stale, sums, used = np.flatnonzero(~final), 1, 0
    for at in stale[np.argsort(begun[stale])].tolist():
        sums, used = _with(sums, sizes[used : begun[at]]), begun[at]
        wrong[at] = not sums >> max(0, int(excess[at])) & 1
    for at in np.flatnonzero(final).tolist():
        some = changes[: begun[at]]
        optional = (history.outcome[some] != OK) | (history.return_ns[some] >= history.call_ns[reads[at]])
        wrong[at] = not _with(1, sizes[: begun[at]][optional]) >> max(0, int(excess[at])) & 1
    return wrong


def _with(sums: int, sizes: Ints) -> int:
    """Return the possible sums after further optional changes. Bit n says that n is a possible sum."""
    for size in sizes.tolist():
        sums |= sums << size
    return sums


def _impossible(found: list[_Bounds]) -> set[int]:
    """Return the rows of the reads that can't be right."""
    return {row for bounds in found for row in bounds.rows[bounds.wrong].tolist()}


def _findings(history: History, found: list[_Bounds], by_failed: set[int]) -> list[Finding]:
    rows = [row for bounds in found for row in bounds.rows[bounds.wrong].tolist()]
    cases = (
        _case(history, bounds, at, by_failed)
        for bounds in found
        for at in np.flatnonzero(bounds.wrong).tolist()
    )
    reads = plural(len(rows), "read")
    title, headline = f"{reads} impossible", f"{reads} showed an impossible value of a counter"
    return with_story(history, "impossible-read", title, cases, len(rows), headline=headline, wrong=rows)


def _case(history: History, bounds: _Bounds, at: int, by_failed: set[int]) -> Case:
    row, read, least, most = (int(each[at]) for each in (bounds.rows, bounds.read, bounds.least, bounds.most))
    if least <= read <= most:
        expected = why = "no choice of the changes until then adds up to that"
    else:
        expected = f"expected {least} to {most}"
        why = f"the changes until then allowed only {least}" + f" to {most}" * (most > least)
    unless = ", unless failed operations took effect" * (row in by_failed)
    return f"{describe(history, row)}; {expected}{unless}", f"read {read}, although {why}", [row]


def _amounts(history: History) -> _Amounts:
    """Return the changes and reads in O(n). Raises MalformedOperationError for a value that is no integer.

    Usually each read shows one number. Histories with `:inc :x` or `:add {:x 2}` read a map of all counters.
    """
    rows = history.rows(*UP, *DOWN, *READS)
    reads = history.called(*READS)[rows]
    rows = rows[np.where(reads, history.outcome[rows] == OK, history.outcome[rows] != FAIL)]
    reads = history.called(*READS)[rows]
    if (history.values.kinds_at(history.value[rows[reads]]) == Kind.MAP).any():
        return _by_name(history, rows)
    found = objects(history, rows)
    cells = np.where(reads, found.result, found.first)
    kinds = history.values.kinds_at(cells)
    whole, nothing = kinds == Kind.INT, kinds == Kind.NIL
    _refuse(history, rows[~whole & ~nothing])
    number = np.zeros(len(cells), np.int64)
    number[whole] = history.values.payload[cells[whole]]
    number = np.where(nothing & ~reads, 1, number)  # `:increment` without a number adds one; nil reads as 0
    return _Amounts(
        names=[frozen(name) for name in history.values.objects(found.names)],
        rows=rows,
        counter=found.key,
        number=np.where(history.called(*DOWN)[rows], -number, number),
        is_read=reads,
    )


def _by_name(history: History, rows: Ints) -> _Amounts:
    """Handle histories whose reads return maps. This takes a few microseconds per operation."""
    names: dict[Hashable, int] = {}
    spelled: list[Any] = []
    parts: list[tuple[int, int, int, bool]] = []
    operations = history.at(rows)
    for row, operation in zip(rows.tolist(), operations, strict=True):
        for name, number in _named(operation):
            if type(number) is not int:
                _refuse(history, np.array([row]))
            code = names.setdefault(identity(frozen(name)), len(names))
            spelled += [name] * (code == len(spelled))
            parts.append((row, code, number, operation.f in READS))
    named = {(row, code) for row, code, _, is_read in parts if is_read}
    reads = ((row, op) for row, op in zip(rows.tolist(), operations, strict=True) if op.f in READS)
    whole = [row for row, read in reads if all(arg is None for arg in read.args)]
    # If a read of all counters leaves one out, that counter is 0.
    parts += [(row, code, 0, True) for row in whole for code in names.values() if (row, code) not in named]
    rows, counters, numbers, is_read = np.array(parts, np.int64).reshape(-1, 4).T
    return _Amounts(names=spelled, rows=rows, counter=counters, number=numbers, is_read=is_read > 0)


def _named(operation: Operation) -> Iterator[tuple[Any, Any]]:
    """Yield each counter's name with the amount added or read. The amount is None if it is malformed."""
    if operation.f in READS:
        values = operation.value if isinstance(operation.value, dict) else {None: operation.value}
        yield from ((name, 0 if value is None else value) for name, value in values.items())
        return
    sign = -1 if operation.f in DOWN else 1
    match operation.args:
        case [dict() as several]:
            yield from ((name, sign * by if type(by) is int else None) for name, by in several.items())
        case [[name, int() as by]] | [name, int() as by]:
            yield name, sign * by
        case [name] if not isinstance(name, list):
            yield name, sign
        case _:
            yield None, None


def _refuse(history: History, rows: Ints) -> None:
    if len(rows):
        raise MalformedOperationError(f"a whole number was expected in {describe(history, int(rows[0]))}")
