"""Translates calls on the built-in models into instructions for the compiled depth-first search.

To that search, an object is a list of integer *cells* and one *sequence* of integers. A counter stores its number
directly; other models give each value a number. The instructions must behave exactly like the Python model. Calls
that have no translation, such as those on a fractional counter, are searched in Python.
"""

import sys
from array import array
from collections.abc import Callable, Hashable, Iterable, Iterator
from typing import Any

import numpy as np
from msgspec import Struct
from numpy.typing import NDArray

from checkers.arrays import Mask
from checkers.linearizability.columns import CallTable, in_order
from checkers.linearizability.composed import Composed, parts
from checkers.linearizability.model import PROBE, UNKNOWN, Call, FromState, Model
from checkers.linearizability.models.collections import FifoQueue, ListModel, SetModel, UnorderedQueue
from checkers.linearizability.models.registers import CasRegister, MultiRegister, Register, accesses
from checkers.linearizability.models.scalars import AppendableText, CounterModel, Mutex, ReentrantMutex

NEVER, IS, IS_NOT, ONLY, SAME, SET, SWAP, ADD, TAKE, PUSH, PUT, POP, POP_ANY, LOCK, UNLOCK = range(15)
"""The opcodes. Those up to SAME only test the state. A span is an offset and a length in the data.

- NEVER fails. IS and IS_NOT (cell, value) test a cell. ONLY (span): exactly these cells are not 0.
- SET (cell, value). SWAP (cell, old, new) sets the cell if it holds `old`. ADD (cell, amount).
- TAKE (cell) decrements a cell, which must be positive.
- SAME (span) compares the sequence, PUSH (span) appends to it, and PUT (span) replaces it.
- POP (value) removes the first element, which must be `value`. POP_ANY removes the first element, if any.
- LOCK and UNLOCK (cell, holder, fence) act on the three cells of `_ReentrantMutex`. The fence 0 means no fence,
  and -1 means an unknown outcome.
"""

_LETTERS = f"utf-32-{sys.byteorder[0]}e"

LARGEST = 2**62
"""The sum of all numbers must stay below this limit, so that no cell overflows."""

MOST_LENGTHS = 256
"""The analysis of sources is skipped if it would have to try more pairs of lengths than this."""

Instruction = tuple[int, ...]


class Code(Struct, frozen=True, kw_only=True):
    """The translated calls of one object. `call` maps a row to its call, `first` a call to its first instruction.

    `cells` are the initial cells. The initial sequence is the first `begun` numbers of `data`. `state` converts
    cells and a sequence back into the model's state. With `partial` code, an order that the search finds is valid,
    but a failed search proves nothing.

    A *source* is a value from which the sequence grows: 0 is the initial sequence, and 1 + c is the PUT of call c.
    `source` gives the source that each call creates, reads or appends to, or -1 if that is uncertain. A PUSH with
    a source has the number of a call that observes it as its last operand.
    """

    call: NDArray[np.int32]
    first: NDArray[np.int64]
    source: NDArray[np.int32]
    instructions: NDArray[np.int64]
    data: NDArray[np.int32]
    cells: NDArray[np.int64]
    begun: int
    state: Callable[[list[int], list[int]], Hashable]
    partial: bool

    def determining(self) -> Mask:
        """Return a mask of the rows that determine the state, whatever the state was before."""
        begins, count = self.first[:-1], np.diff(self.first)
        one = np.isin(self.instructions[:, 0], (ONLY, SAME, PUT) if len(self.cells) != 1 else (IS, SET))
        determining = np.zeros(len(count), dtype=np.bool_)
        determining[count == 1] = one[begins[count == 1]]
        return determining[self.call]

    def state_after(self, row: int) -> Hashable:
        """Return the state after such a row."""
        code, a, b, _ = self.instructions[self.first[self.call[row]]].tolist()
        if code in (IS, SET):
            return self.state([b], [])
        span = self.data[a : a + b]
        if code == ONLY:
            return self.state(np.isin(np.arange(len(self.cells)), span).astype(int).tolist(), [])
        return self.state([], span.tolist())


class _Untranslatable(Exception):
    """A call or a value has no translation."""


def code(model: Model, calls: CallTable) -> Code | None:
    """Translate the calls on one object, or return None if they have no translation."""
    inner, state = (model.model, model.state) if isinstance(model, FromState) else (model, model.init())
    inner = inner.model if isinstance(inner, Composed) else inner
    encoder_type = _ENCODERS.get(type(inner))
    if encoder_type is None:
        return None
    rows, numbers = calls.distinct()
    encoder = encoder_type(inner, LARGEST // (len(calls) + 2))
    try:
        encoder.begin(state)
        begins = len(encoder.data)
        written = [_encode(encoder, calls.call(row)) for row in rows.tolist()]
    except _Untranslatable:
        return None
    if encoder.merges_states and PROBE in calls.kinds:
        return None
    sources = _sources(encoder, begins, written, numbers)
    flat = [(*each, 0, 0, 0)[:4] for instructions in written for each in instructions]
    cells = np.zeros(len(encoder.cells), dtype=np.int64)
    cells[list(encoder.start)] = list(encoder.start.values())
    return Code(
        call=numbers.astype(np.int32),
        first=np.cumsum([0, *map(len, written)], dtype=np.int64),
        source=np.array(sources, dtype=np.int32),
        instructions=np.array(flat, dtype=np.int64).reshape(-1, 4),
        data=np.array(encoder.data, dtype=np.int32),
        cells=cells,
        begun=begins,
        state=encoder.state,
        partial=encoder.partial,
    )


def _encode(encoder: "_Encoder", call: Call) -> list[Instruction]:
    if call.f == PROBE:
        return [(NEVER,)]
    return [each for part in parts(call) for each in encoder.call(part)]


def _sources(
    encoder: "_Encoder", begun: int, written: list[list[Instruction]], numbers: NDArray[np.intp]
) -> list[int]:
    """Return the `source` of each call, and complete the PUSH instructions; see `Code`.

    A read may come from a source if its result starts with that source and continues with an appended value. A
    read without any possible source is impossible.
    """
    sources = [-1] * len(written)
    if not encoder.grows or any(len(each) > 1 for each in written):
        return sources
    letters = memoryview(encoder.data).cast("B")

    def text(start: int, length: int) -> bytes:
        return bytes(letters[4 * start : 4 * (start + length)])

    starts: dict[bytes, list[int]] = {text(0, begun): [0]}
    added: dict[bytes, list[int]] = {}
    times = np.bincount(numbers, minlength=len(written)).tolist()
    for call, instructions in enumerate(written):
        for code, *span in instructions:
            if code == PUT:
                starts.setdefault(text(*span), []).extend([call + 1] * times[call])
            elif code == PUSH:
                added.setdefault(text(*span), []).extend([call] * times[call])
    lengths, more = ({len(each) // 4 for each in some} for some in (starts, added))
    if len(lengths) * len(more) > MOST_LENGTHS:
        return sources
    for (source,) in (each for each in starts.values() if len(each) == 1 and each != [0]):
        sources[source - 1] = source
    reads: dict[tuple[int, int], list[tuple[bytes, int]]] = {}
    for call, instructions in enumerate(written):
        for _, start, length in (each for each in instructions if each[0] == SAME):
            found = [
                (source, size)
                for size in lengths
                if size <= length
                for source in starts.get(text(start, size), ())
                if size == length
                or any(text(start + size, by) in added for by in more if size + by <= length)
            ]
            if len(found) == 1:
                sources[call] = found[0][0]
                reads.setdefault(found[0], []).append((text(start, length), call))
            if not found:
                written[call] = [(NEVER,)]
    sizes = {len(each) for each in added if each}
    for (source, size), shown in reads.items():
        shown.sort(key=lambda each: len(each[0]))
        for call, by in _observed_appends(shown, 4 * size, added, sizes):
            sources[call] = source
            written[call] = [(*written[call][0][:3], by)]
    return sources


def _observed_appends(
    reads: list[tuple[bytes, int]], at: int, added: dict[bytes, list[int]], sizes: set[int]
) -> Iterator[tuple[int, int]]:
    """Yield each unique append that the reads show from offset `at` on, with the first read that shows it.

    The reads must be sorted by length. The analysis stops where several appended values match.
    """
    longest, place = reads[-1][0], 0
    while True:
        fits = [each for size in sizes if (each := longest[at : at + size]) in added and len(each) == size]
        if len(fits) != 1:
            return
        at += len(fits[0])
        while len(reads[place][0]) < at or not longest.startswith(reads[place][0]):
            place += 1
        if len(added[fits[0]]) == 1:
            yield added[fits[0]][0], reads[place][1]


class _Encoder:
    """Translates the calls of one object; raises _Untranslatable, for example for a number above `largest`.

    `start` holds the initial cells that are not 0, and `data` begins with the initial sequence. `grows` says that
    operations only append to the sequence or replace it.
    """

    grows = False
    partial = False
    merges_states = False
    """Whether the cells merge two model states: an unwritten register, and one that was set to its default."""

    def __init__(self, model: Any, largest: int) -> None:
        self.model = model
        self.largest = largest
        self.cells: dict[Hashable, int] = {}
        self.values: dict[Hashable, int] = {}
        self.data = array("i")
        self.start: dict[int, int] = {}

    def begin(self, state: Any) -> None:
        """Encode the initial state."""
        raise NotImplementedError

    def call(self, call: Call) -> Iterable[Instruction]:
        """Return the instructions of a call."""
        raise NotImplementedError

    def state(self, cells: list[int], sequence: list[int]) -> Hashable:
        """Decode a state. This is the inverse of `begin`."""
        raise NotImplementedError

    def value_of(self, value: int) -> Any:
        return list(self.values)[value][1]  # type: ignore[index]

    def cell(self, name: Hashable) -> int:
        return self.cells.setdefault(name, len(self.cells))

    def value(self, value: Hashable) -> int:
        """Return the number of a value. True and 1 get different numbers."""
        return self.values.setdefault((isinstance(value, bool), value), len(self.values))

    def span(self, numbers: Iterable[int]) -> tuple[int, int]:
        """Append numbers to the data, and return their span."""
        begins = len(self.data)
        self.data.extend(numbers)
        return begins, len(self.data) - begins


class _Registers(_Encoder):
    def begin(self, state: Any) -> None:
        several = isinstance(self.model, MultiRegister)
        # Number 0 is the default value. If `start` lists registers, the default of the others is nil.
        self.value(
            state if not several else None if isinstance(self.model.start, tuple) else self.model.start
        )
        for name, value in state if several else ():
            self.start[self.cell(name)] = self.value(value)

    def state(self, cells: list[int], sequence: list[int]) -> Hashable:
        if not isinstance(self.model, MultiRegister):
            return self.value_of(cells[0])  # type: ignore[no-any-return]
        return in_order(
            (name, self.value_of(cells[cell])) for name, cell in self.cells.items() if cells[cell]
        )

    def call(self, call: Call) -> Iterable[Instruction]:
        if isinstance(self.model, MultiRegister):
            done = accesses(call)
            if done is None:
                return [(NEVER,)]
            self.merges_states |= any(f == "write" and self.value(value) == 0 for f, _, value in done)
            return [
                (SET if f == "write" else IS, self.cell(name), self.value(value))
                for f, name, value in done
                if value is not UNKNOWN
            ]
        one = self.cell(None)
        match call.f, call.args:
            case "read", _:
                return [(IS, one, self.value(call.result))] if call.known else ()
            case "write", (new,):
                return [(SET, one, self.value(new))]
            case "cas", (expected, new):
                if not call.known:
                    return [(SWAP, one, self.value(expected), self.value(new))]
                if call.result in (True,):  # also matches 1, like the model
                    return [(IS, one, self.value(expected)), (SET, one, self.value(new))]
                if call.result in (False,):
                    return [(IS_NOT, one, self.value(expected))]
        return [(NEVER,)]


class _Mutex(_Encoder):
    def begin(self, state: Any) -> None:
        self.start[self.cell(None)] = int(state)

    def state(self, cells: list[int], sequence: list[int]) -> Hashable:
        return bool(cells[0])

    def call(self, call: Call) -> Iterable[Instruction]:
        if call.f not in ("acquire", "release"):
            return [(NEVER,)]
        wanted = int(call.f == "acquire")
        if not call.known:
            return [(SET, 0, wanted)]
        if call.result is False:
            return [(IS, 0, wanted)]
        return [(IS, 0, 1 - wanted), (SET, 0, wanted)]


class _ReentrantMutex(_Encoder):
    """Three cells: the holder's number, the hold count, and 1 + the last fence. 0 means none."""

    def begin(self, state: Any) -> None:
        holder, times, fence = state
        cells = (0 if holder is None else self.who(holder), times, 1 + fence)
        self.start = {self.cell(name): value for name, value in enumerate(cells)}

    def state(self, cells: list[int], sequence: list[int]) -> Hashable:
        holder, times, fence = cells
        return (self.value_of(holder - 1) if holder else None, times, fence - 1)

    def who(self, holder: Hashable) -> int:
        if holder is None:
            raise _Untranslatable
        return 1 + self.value(holder)

    def call(self, call: Call) -> Iterable[Instruction]:
        who = self.who(call.args[0])
        if call.f not in ("acquire", "release"):
            return [(NEVER,)]
        if call.result is False:
            return [(IS_NOT, 0, 0 if call.f == "acquire" else who)]
        fence = 0 if call.known else -1
        if call.f == "acquire" and type(call.result) is int:
            if not 0 <= call.result < self.largest:
                raise _Untranslatable
            fence = 1 + call.result
        return [(LOCK if call.f == "acquire" else UNLOCK, 0, who, fence)]


class _Counter(_Encoder):
    def begin(self, state: Any) -> None:
        self.start[self.cell(None)] = self.whole(state)

    def state(self, cells: list[int], sequence: list[int]) -> Hashable:
        return cells[0]

    def whole(self, value: Any) -> int:
        if not isinstance(value, int | float) or value != value // 1 or abs(value) > self.largest:
            raise _Untranslatable
        return int(value)

    def call(self, call: Call) -> Iterable[Instruction]:
        if call.f not in ("add", "increment", "decrement", "read"):
            return [(NEVER,)]
        by = self.whole(call.args[0] if call.args else 1)
        done = [] if call.f == "read" else [(ADD, 0, -by if call.f == "decrement" else by)]
        if not call.known or (call.f != "read" and call.result is None):
            return done
        shown = 0 if call.result is None else call.result
        if not isinstance(shown, int | float) or shown != shown // 1:
            return [(NEVER,)]
        return [*done, (IS, 0, self.whole(shown))]


class _Set(_Encoder):
    def begin(self, state: Any) -> None:
        for element in state:
            self.start[self.cell(element)] = 1

    def state(self, cells: list[int], sequence: list[int]) -> Hashable:
        return frozenset(element for element, cell in self.cells.items() if cells[cell])

    def call(self, call: Call) -> Iterable[Instruction]:
        if call.f == "read":
            if not call.known:
                return ()
            seen = () if call.result is None else call.result
            if not isinstance(seen, tuple | frozenset) or len(set(seen)) < len(seen):
                return [(NEVER,)]
            return [(ONLY, *self.span(map(self.cell, seen)))]
        (element,) = call.args
        cell, there = self.cell(element), int(call.f != "add")
        change = {"add": [(SET, cell, 1)], "remove": [(SET, cell, 0)], "contains": []}.get(call.f)
        if change is None:
            return [(NEVER,)]
        if not call.known or (call.result is None and call.f != "contains"):
            return change
        if call.result in (True,):  # also matches 1, like the model
            return [(IS, cell, there), *change]
        return [(IS, cell, 1 - there)] if call.result in (False,) else [(NEVER,)]


class _UnorderedQueue(_Encoder):
    def begin(self, state: Any) -> None:
        for element, count in state:
            self.start[self.cell(element)] = count

    def state(self, cells: list[int], sequence: list[int]) -> Hashable:
        return frozenset((element, cells[cell]) for element, cell in self.cells.items() if cells[cell])

    def call(self, call: Call) -> Iterable[Instruction]:
        if call.f == "enqueue":
            return [(ADD, self.cell(call.args[0]), 1)]
        if call.f != "dequeue":
            return [(NEVER,)]
        if not call.known:
            self.partial = True  # any of the elements may be gone
            return ()
        return [(ONLY, 0, 0)] if call.result is None else [(TAKE, self.cell(call.result))]


class _Sequence(_Encoder):
    """A list or a queue, whose elements are compared as in a tuple."""

    def begin(self, state: Any) -> None:
        self.span(map(self.number, state))

    def state(self, cells: list[int], sequence: list[int]) -> Hashable:
        elements = list(self.values)
        return tuple(elements[number] for number in sequence)

    def number(self, element: Hashable) -> int:
        return self.values.setdefault(element, len(self.values))


class _List(_Sequence):
    grows = True

    def call(self, call: Call) -> Iterable[Instruction]:
        if call.f == "append":
            return [(PUSH, *self.span((self.number(call.args[0]),)))]
        if call.f == "read" and not call.known:
            return ()
        seen = () if call.result is None else call.result
        fits = call.f == "read" and isinstance(seen, tuple | frozenset)
        return [(SAME, *self.span(map(self.number, seen)))] if fits else [(NEVER,)]


class _Queue(_Sequence):
    def call(self, call: Call) -> Iterable[Instruction]:
        if call.f == "enqueue":
            if call.args[0] is None:
                raise _Untranslatable  # a dequeued None would look like an empty queue
            return [(PUSH, *self.span((self.number(call.args[0]),)))]
        if call.f != "dequeue":
            return [(NEVER,)]
        if not call.known:
            return [(POP_ANY,)]
        return [(SAME, 0, 0)] if call.result is None else [(POP, self.number(call.result))]


class _Text(_Encoder):
    grows = True

    def begin(self, state: Any) -> None:
        self.letters(state)

    def state(self, cells: list[int], sequence: list[int]) -> Hashable:
        return "".join(map(chr, sequence))

    def letters(self, text: Any) -> tuple[int, int]:
        """Append a text to the data, and return its span."""
        if not isinstance(text, str):
            raise _Untranslatable
        begins = len(self.data)
        self.data.frombytes(text.encode(_LETTERS, "surrogatepass"))
        return begins, len(text)

    def call(self, call: Call) -> Iterable[Instruction]:
        match call.f:
            case "put":
                return [(PUT, *self.letters(call.args[0]))]
            case "append":
                return [(PUSH, *self.letters(call.args[0]))]
            case "get":
                return [(SAME, *self.letters(call.result or ""))] if call.known else ()
        return [(NEVER,)]


_ENCODERS: dict[type, Callable[[Any, int], _Encoder]] = {
    Register: _Registers,
    CasRegister: _Registers,
    MultiRegister: _Registers,
    Mutex: _Mutex,
    ReentrantMutex: _ReentrantMutex,
    CounterModel: _Counter,
    SetModel: _Set,
    FifoQueue: _Queue,
    UnorderedQueue: _UnorderedQueue,
    ListModel: _List,
    AppendableText: _Text,
}
"""The encoders by exact class, because a subclass may behave differently."""
