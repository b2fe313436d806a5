"""Checks a register without a search, provided that each value is written only once.

Each read then identifies the write that it saw. The operations on one value form a *block* that no other operation
may interrupt, so only the order of the blocks is open (Gibbons and Korach, "Testing shared memories", 1997). A
successful compare-and-set chains the block of its expected value to the block of its new value. A chain counts as
one block.

Let `ends` be the earliest return in a block, and `begins` its latest call. Block A must precede block B if ends(A)
< begins(B). If these constraints have any cycle, they have a cycle of two blocks. A block with ends < begins
occupies the register for that whole interval, a *forward zone*. No two forward zones may overlap. Any other block
can take effect at a single instant of its interval, a *backward zone*, which must not lie inside a forward zone.
Two sorts check both rules.

An operation with an unknown outcome counts exactly if some operation saw its value.

A refused compare-and-set shows only that the register held a different value. It usually fits into the order of
the blocks. If it does not, another order might work, and `repair` looks for one.
"""

from collections.abc import Hashable, Iterable

import numpy as np
from msgspec import Struct
from msgspec.structs import replace
from numpy.typing import NDArray

from checkers.arrays import Mask
from checkers.linearizability.columns import ABSENT, NEVER, NIL, CallTable, value_code

Rows = NDArray[np.intp]
Slots = NDArray[np.int64]

ALWAYS = int(np.iinfo(np.int64).min)
"""The time at which the initial value was written."""


GAP = 8
"""The distance between the places of consecutive blocks, which leaves room for `repair`."""


class Places(Struct, frozen=True, kw_only=True):
    """A valid order, given as the `place` of the block of each of the `rows`.

    Within a block the write or compare-and-set comes first, and the other operations follow in call order.
    `unplaced` are the refused compare-and-sets that fit nowhere, and `near` are the places where they belong.
    """

    rows: Rows
    place: Slots
    writes: Mask
    unplaced: Rows
    near: Slots


class Zones(Struct, frozen=True, kw_only=True):
    """The outcome for one register, with its proof: `places`, or `suspects` that have no order among themselves.

    With neither, the values are not unique. The `places` prove a pass only once no operation is unplaced.
    """

    places: Places | None = None
    suspects: tuple[int, ...] = ()


class _ViolatedError(Exception):
    """These rows can't be ordered."""

    def __init__(self, rows: Iterable[int]) -> None:
        super().__init__()
        self.rows = tuple(sorted({int(row) for row in rows if row >= 0}))


class _UndecidedError(Exception):
    """Values are not unique."""


def rule(calls: CallTable) -> Zones:
    """Judge the calls of one register that begins as None. O(n log n) time and O(n) memory."""
    try:
        register = _Register(calls)
        return Zones(places=_places(register, _Chains(register)))
    except _ViolatedError as violated:
        return Zones(suspects=_closed(calls, violated.rows))
    except _UndecidedError:
        return Zones()


def beginning_as_nil(calls: CallTable, start: Hashable) -> CallTable:
    """Swap the values `start` and nil, so that the register begins as nil. O(n).

    A register treats all values alike, so the swap does not change the verdict.
    """
    if start is None:
        return calls
    code = value_code(calls.values, range(len(calls.values)), start)
    result = np.where(calls.known & (calls.result == ABSENT), NIL, calls.result)
    return replace(
        calls,
        first=_swapped(calls.first, code),
        second=_swapped(calls.second, code),
        result=_swapped(result, code),
        values=calls.values if code < len(calls.values) else (*calls.values, start),
    )


def _swapped(codes: NDArray[np.int32], code: int) -> NDArray[np.int32]:
    found = codes.copy()
    found[codes == NIL], found[codes == code] = code, NIL
    return found


class _Register:
    """The blocks of one register. The values are the slots 0 … size - 1, and slot 0 is the initial value.

    `writer` is the row that wrote each value, or -1 if no such write took effect. `live` marks the values that the
    register held. `ends` and `begins` are each block's earliest return and latest call.
    """

    def __init__(self, calls: CallTable) -> None:
        self.calls = calls
        read, write, cas = (calls.kind == calls.code_of(f) for f in ("read", "write", "cas"))
        succeeded, refused = (calls.answered(cas, answer) for answer in (True, False))
        known = calls.known
        self.reads = np.flatnonzero(read & known)
        self.refused = np.flatnonzero(cas & known & refused)
        written = write | (cas & ~(known & refused))
        self.writes = np.flatnonzero(written)
        complete = (read | write | cas).all() and not (cas & known & ~succeeded & ~refused).any()
        if not complete or (calls.first[write | cas] == ABSENT).any() or (calls.second[cas] == ABSENT).any():
            raise _UndecidedError
        expects = np.flatnonzero(cas & written)
        value = np.where(write, calls.first, calls.second)
        seen = np.where(calls.result == ABSENT, NIL, calls.result)
        self._lay_out(value[self.writes], seen[self.reads], calls.first[expects], calls.first[self.refused])
        self.wrote = self.slot(value[self.writes])
        self.saw = self.slot(seen[self.reads])
        self.refused_saw = self.slot(calls.first[self.refused])
        counts = np.bincount(self.wrote, minlength=self.size)
        if counts[0] or (counts > 1).any():
            raise _UndecidedError
        self.writer = np.full(self.size, -1)
        self.writer[self.wrote] = self.writes
        self.expected, self.set = self._happened(expects, value)
        self._bounds()

    def slot(self, codes: NDArray[np.int32]) -> Slots:
        """Return the slots of codes."""
        if self._codes is not None:
            return np.searchsorted(self._codes, codes)
        return np.where(codes == NIL, 0, codes.astype(np.int64) - self._base)

    def rows_of(self, slots: Slots) -> Rows:
        """Return the rows that wrote or saw one of these values."""
        wanted = np.zeros(self.size, dtype=np.bool_)
        wanted[slots] = True
        return np.concatenate((self.writer[slots], self.reads[wanted[self.saw]]))

    def _lay_out(self, *codes: NDArray[np.int32]) -> None:
        """Map codes to slots: by an offset if the codes are dense, and otherwise by a sorted table."""
        positive = [each[each != NIL] for each in codes]
        low = min((int(each.min()) for each in positive if len(each)), default=1)
        high = max((int(each.max()) for each in positive if len(each)), default=0)
        self._base, self._codes, self.size = low - 1, None, high - low + 2
        if self.size > 4 * len(self.calls) + 1000:
            self._codes = np.unique(np.concatenate((*codes, [NIL])))
            self.size = len(self._codes)

    def _happened(self, expects: Rows, value: NDArray[np.int32]) -> tuple[Slots, Slots]:
        """Leave out unknown operations whose value is never seen; return the slots of the compare-and-sets."""
        known = self.calls.known
        expected, sets = self.slot(self.calls.first[expects]), self.slot(value[expects])
        seen = np.zeros(self.size, dtype=np.bool_)
        seen[self.saw] = True
        seen[expected[known[expects]]] = True
        unknown = ~known[expects]
        count = -1
        while count != (count := int(seen.sum())):
            seen[expected[unknown & seen[sets]]] = True
        idle = self.writes[~known[self.writes] & ~seen[self.wrote]]
        happened = np.ones(len(self.calls), dtype=np.bool_)
        happened[idle] = False
        self.writer[self.wrote[~happened[self.writes]]] = -1
        self.live = self.writer >= 0
        self.live[0] = True
        unwritten = np.flatnonzero(seen & ~self.live)
        if len(unwritten):
            expecting = expects[happened[expects] & (expected == unwritten[0])]
            raise _ViolatedError(np.concatenate((self.reads[self.saw == unwritten[0]], expecting)))
        kept = happened[expects]
        return expected[kept], sets[kept]

    def _bounds(self) -> None:
        calls, reads, writer = self.calls, self.reads, self.writer
        called = np.where(writer >= 0, calls.call_ns[writer], ALWAYS)
        returned = np.where(writer >= 0, calls.return_ns[writer], np.where(self.live, ALWAYS, NEVER))
        first_seen = np.full(self.size, NEVER)
        np.minimum.at(first_seen, self.saw, calls.return_ns[reads])
        last_asked = np.full(self.size, ALWAYS)
        np.maximum.at(last_asked, self.saw, calls.call_ns[reads])
        early = np.flatnonzero(first_seen < called)
        if len(early):
            raise _ViolatedError(self.rows_of(early[:1]))
        self.called = called
        self.ends = np.minimum(returned, first_seen)
        self.begins = np.maximum(called, last_asked)


class _Chains:
    """The blocks that compare-and-sets chain together: each value's `root`, and its `depth` below that root."""

    def __init__(self, register: _Register) -> None:
        expected, sets = register.expected, register.set
        itself = sets[sets == expected]
        if len(itself):
            raise _ViolatedError(register.writer[itself[:1]])
        twice = np.flatnonzero(np.bincount(expected, minlength=register.size) > 1)
        if len(twice):
            rivals = sets[expected == twice[0]]
            raise _ViolatedError(register.writer[np.concatenate((twice[:1], rivals))])
        self.before = np.arange(register.size)
        self.before[sets] = expected
        self.root = self.before.copy()
        self.depth = np.zeros(register.size, dtype=np.int64)
        self.depth[sets] = 1
        latest = np.full(register.size, ALWAYS)
        latest[sets] = register.begins[expected]
        under_way = sets
        for _ in range(len(sets).bit_length() + 1):
            jump = self.root[under_way]
            further = self.root[jump] != jump
            under_way, jump = under_way[further], jump[further]
            latest[under_way] = np.maximum(latest[under_way], latest[jump])
            self.depth[under_way] += self.depth[jump]
            self.root[under_way] = self.root[jump]
        loose = sets[self.before[self.root[sets]] != self.root[sets]]
        if len(loose):
            raise _ViolatedError(register.writer[self._up(int(loose[0]))])
        late = sets[register.ends[sets] < latest[sets]]
        if len(late):
            raise _ViolatedError(register.rows_of(self._up(int(late[0]))))
        self.ends, self.begins = register.ends.copy(), register.begins.copy()
        np.minimum.at(self.ends, self.root[sets], register.ends[sets])
        np.maximum.at(self.begins, self.root[sets], register.begins[sets])

    def _up(self, slot: int) -> Slots:
        """Return a value and its predecessors in its chain."""
        path = dict.fromkeys((slot,))
        while (slot := int(self.before[slot])) not in path:
            path[slot] = None
        return np.array(list(path))


def _places(register: _Register, chains: _Chains) -> Places:
    """Return an order of all blocks, or raise."""
    roots = np.flatnonzero(register.live & (chains.before == np.arange(register.size)))
    ends, begins = chains.ends[roots], chains.begins[roots]
    forward = np.flatnonzero(ends < begins)
    backward = np.flatnonzero(ends >= begins)
    forward = forward[np.argsort(ends[forward], kind="stable")]
    starts, stops = ends[forward], begins[forward]

    def conflict(one: int, other: int) -> _ViolatedError:
        of_both = np.flatnonzero(register.live & np.isin(chains.root, roots[[one, other]]))
        return _ViolatedError(register.rows_of(of_both))

    overlap = np.flatnonzero(stops[:-1] > starts[1:])
    if len(overlap):
        raise conflict(forward[overlap[0]], forward[overlap[0] + 1])
    instant = begins[backward]
    if len(forward):
        zone = np.searchsorted(starts, instant) - 1
        inside = (zone >= 0) & (stops[zone] > instant)
        enclosed = np.flatnonzero(inside & (stops[zone] > ends[backward]))
        if len(enclosed):
            raise conflict(backward[enclosed[0]], forward[zone[enclosed[0]]])
        instant = np.where(inside, stops[zone], instant)
    # At one instant backward zones come first.
    blocks = roots[np.concatenate((backward, forward))]
    blocks = blocks[np.argsort(np.concatenate((instant, starts)), kind="stable")]
    lengths = np.bincount(chains.root[register.live], minlength=register.size)
    first = np.empty(register.size, dtype=np.int64)
    first[blocks] = np.cumsum(lengths[blocks]) - lengths[blocks]
    place = np.where(register.live, first[chains.root] + chains.depth, -1)
    return _with_refused(register, place)


def _with_refused(register: _Register, place: Slots) -> Places:
    """Put the refused compare-and-sets into blocks of other values."""
    slots = np.empty(int(register.live.sum()), dtype=np.int64)
    slots[place[register.live]] = np.flatnonzero(register.live)
    written = register.writer[slots[slots != 0]]
    seat, fits = _seats(register, slots, place[register.refused_saw])
    rows = np.concatenate((written, register.reads, register.refused[fits]))
    writes = np.zeros(len(rows), dtype=np.bool_)
    writes[: len(written)] = True
    return Places(
        rows=rows,
        place=GAP * np.concatenate((place[slots[slots != 0]], place[register.saw], seat[fits])),
        writes=writes,
        unplaced=register.refused[~fits],
        near=GAP * seat[~fits],
    )


def _seats(register: _Register, slots: Slots, avoid: Slots) -> tuple[Slots, Mask]:
    """Return the earliest place other than `avoid` for each refused compare-and-set, and whether it fits there.

    It fits if neither that place's write nor any earlier operation was called after its return, and if no later
    operation returned before its call.
    """
    calls, refused = register.calls, register.refused
    call_ns, return_ns = calls.call_ns[refused], calls.return_ns[refused]
    before = np.concatenate(([ALWAYS], np.maximum.accumulate(register.begins[slots])[:-1]))
    before = np.maximum(before, register.called[slots])
    after = np.concatenate((np.minimum.accumulate(register.ends[slots][::-1])[::-1][1:], [NEVER]))
    low = np.searchsorted(after, call_ns)
    high = np.searchsorted(before, return_ns, side="right") - 1
    seat: Slots = low + (low == avoid)
    fits = seat <= high
    # If one refusal had to move to the next place, a later refusal from the same place must move too.
    moved = fits & (seat > low)
    limit = np.full(len(slots), NEVER)
    np.minimum.at(limit, low[moved], return_ns[moved])
    follow = fits & ~moved & (call_ns > limit[low])
    seat += follow
    fits &= ~follow | ((seat != avoid) & (seat <= high))
    return np.where(fits, seat, low), fits


def _closed(calls: CallTable, suspects: tuple[int, ...]) -> tuple[int, ...]:
    """Complete the suspects to a history of their own.

    Add the writers of the values that they saw; otherwise a read would fail only because its write is missing. Add
    the readers of their unknown writes; otherwise those writes need not have happened.
    """
    write, cas, read = (calls.kind == calls.code_of(f) for f in ("write", "cas", "read"))
    refused = calls.answered(cas, False) & calls.known
    wrote = np.where(write, calls.first, np.where(cas & ~refused, calls.second, ABSENT))
    saw = np.where(read & calls.known, calls.result, np.where(cas & ~refused, calls.first, ABSENT))
    rows = np.array(suspects, dtype=np.intp)
    while True:
        seen = saw[rows]
        doubtful = wrote[rows[~calls.known[rows]]]
        doubtful = np.setdiff1d(doubtful, saw[rows[calls.known[rows]]])
        more = np.isin(wrote, seen[seen > NIL]) | np.isin(saw, doubtful[doubtful > NIL])
        more[rows] = True
        if more.sum() == len(rows):
            return tuple(rows.tolist())
        rows = np.flatnonzero(more)
