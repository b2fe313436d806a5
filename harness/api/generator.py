"""Generators decide what the clients do next. They are pure, seeded, immutable values.

Each client is driven by a worker. The workers call `next` one at a time. Each call returns a `Decision` (such as
an operation to perform) and the generator to use for the following call. The same generator and context always
give the same result, so a run can be replayed. The design comes from Jepsen.

`lift` converts plain values to generators. An `Invocation` is performed once, the items of a list run in order,
and None yields nothing. A function is called with the `Context` to get each operation, until it returns None.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Protocol, runtime_checkable

from msgspec import Struct
from msgspec.structs import replace

from harness.history.operation import Invocation, Operation
from harness.randomness import Draws, advance


class Context(Struct, frozen=True, kw_only=True):
    """Tells a generator which worker asks for a decision, and when. `now_ns` counts from the start of the run.

    In the mask `busy`, bit w is set while worker w has an operation in progress. The asking worker's bit is clear.
    """

    now_ns: int
    worker: int
    process: int
    busy: int
    previous: Operation | None = None
    """The last operation of the asking worker, with its outcome."""


class Wait(Struct, frozen=True):
    """The worker has nothing to do before `until_ns`, regardless of the other workers."""

    until_ns: int


class Blocked(Struct, frozen=True):
    """The worker has nothing to do until an operation returns, the generator changes, or `until_ns` passes."""

    until_ns: int | None = None


BLOCKED = Blocked()

type Decision = Invocation | Wait | Blocked | None
"""An operation, a reason to ask again later, or None if the generator is exhausted."""


@runtime_checkable
class Generator(Protocol):
    """A source of decisions.

    An exhausted generator must stay exhausted. A worker that is told to wait will ask again, and the number of
    such repeated calls must not affect which operation it finally gets.
    """

    def next(self, context: Context) -> tuple[Decision, Generator]:
        """Return the worker's decision and the generator for the next call."""


type Source = Generator | Invocation | Sequence[Source] | Callable[[Context], Decision] | None


def lift(source: Source) -> Generator:
    """Convert a plain value to a generator."""
    if source is None:
        return EMPTY
    if isinstance(source, Invocation):
        return _Once(source)
    if isinstance(source, Generator):
        return source
    if isinstance(source, Sequence):
        return in_order(source)
    return _Calls(source)


def stateful(
    advance: Callable[[Context, Any, Draws], tuple[Decision, Any]], state: Any, *, seed: int
) -> Generator:
    """Return a generator that calls `advance(context, state, draws)` for a `Decision` and the new state.

    `advance` must be pure: it must not modify its state, and must take all randomness from `draws`.
    """
    return _Stateful(advance=advance, state=state, seed=seed)


class _Empty(Struct, frozen=True):
    def next(self, context: Context) -> tuple[Decision, Generator]:
        return None, self


EMPTY: Generator = _Empty()


class _Once(Struct, frozen=True):
    invocation: Invocation

    def next(self, context: Context) -> tuple[Decision, Generator]:
        return self.invocation, EMPTY


class _Calls(Struct, frozen=True):
    function: Callable[[Context], Decision]

    def next(self, context: Context) -> tuple[Decision, Generator]:
        decision = self.function(context)
        return decision, EMPTY if decision is None else self


class _Stateful(Struct, frozen=True, kw_only=True):
    advance: Callable[[Context, Any, Draws], tuple[Decision, Any]]
    state: Any
    seed: int

    def next(self, context: Context) -> tuple[Decision, Generator]:
        bits, next_seed = advance(self.seed)
        decision, state = self.advance(context, self.state, Draws(bits))
        if decision is None:
            return None, EMPTY
        seed = next_seed if isinstance(decision, Invocation) else self.seed
        return decision, _Stateful(advance=self.advance, state=state, seed=seed)


def in_order(sources: Sequence[Source]) -> Generator:
    """Run each source until it is exhausted."""
    return _InOrder(items=tuple(sources), index=0, current=EMPTY)


class _InOrder(Struct, frozen=True, kw_only=True):
    items: tuple[Source, ...]
    index: int
    current: Generator

    def next(self, context: Context) -> tuple[Decision, Generator]:
        current = self.current
        index = self.index
        while True:
            decision, current = current.next(context)
            if decision is not None:
                return decision, _InOrder(items=self.items, index=index, current=current)
            if index == len(self.items):
                return None, EMPTY
            current = lift(self.items[index])
            index += 1


CATCH_UP_NS = 50_000_000
"""If the workers fall behind schedule, `rate` lets them make up for at most this much lost time."""


def time_limit(source: Source, span_ns: int) -> Generator:
    """Run the source for `span_ns`, counted from the first call of `next`."""
    return _TimeLimit(child=lift(source), span_ns=span_ns, end_ns=None)


def rate(source: Source, per_second: float) -> Generator:
    """Space the operations of all workers evenly, at a total rate of `per_second`. 0 means no limit.

    A worker that asks too early is assigned a later time slot. Workers therefore never compete for a slot, and
    each operation costs at most two calls of `next`, however many workers there are.
    """
    if per_second < 0:
        raise ValueError(f"a rate must not be negative: {per_second}")
    if per_second == 0:
        return lift(source)
    return _Pace(child=lift(source), interval_ns=1e9 / per_second, next_ns=None, turns={})


def by_turns(source: Source, span_ns: int) -> Generator:
    """Alternate between running the source and pausing, for `span_ns` each. 0 means no pauses."""
    return _ByTurns(child=lift(source), span_ns=span_ns, start_ns=None) if span_ns else lift(source)


class _TimeLimit(Struct, frozen=True, kw_only=True):
    child: Generator
    span_ns: int
    end_ns: int | None

    def next(self, context: Context) -> tuple[Decision, Generator]:
        end_ns = context.now_ns + self.span_ns if self.end_ns is None else self.end_ns
        if context.now_ns >= end_ns:
            return None, EMPTY
        decision, child = self.child.next(context)
        if decision is None:
            return None, EMPTY
        if isinstance(decision, Wait):
            decision = Wait(min(decision.until_ns, end_ns))
        elif isinstance(decision, Blocked):
            decision = Blocked(end_ns if decision.until_ns is None else min(decision.until_ns, end_ns))
        return decision, _TimeLimit(child=child, span_ns=self.span_ns, end_ns=end_ns)


class _Pace(Struct, frozen=True, kw_only=True):
    """The generator that `rate` returns. `next_ns` is the first time slot that no worker has been assigned."""

    child: Generator
    interval_ns: float
    next_ns: float | None
    turns: Mapping[int, int]  # the time assigned to each waiting worker

    def next(self, context: Context) -> tuple[Decision, Generator]:
        next_ns = self.next_ns
        turn = self.turns.get(context.worker)
        if turn is None:
            earliest = context.now_ns - CATCH_UP_NS
            start = context.now_ns if next_ns is None else max(next_ns, earliest)
            turn = int(start)
            next_ns = start + self.interval_ns
        if turn > context.now_ns:
            return Wait(turn), replace(self, next_ns=next_ns, turns={**self.turns, context.worker: turn})
        decision, child = self.child.next(context)
        if decision is None:
            return None, EMPTY
        turns = dict(self.turns)
        if isinstance(decision, Invocation):
            turns.pop(context.worker, None)
        else:
            turns[context.worker] = turn
        return decision, replace(self, child=child, next_ns=next_ns, turns=turns)


class _ByTurns(Struct, frozen=True, kw_only=True):
    child: Generator
    span_ns: int
    start_ns: int | None

    def next(self, context: Context) -> tuple[Decision, Generator]:
        start_ns = context.now_ns if self.start_ns is None else self.start_ns
        turns = (context.now_ns - start_ns) // self.span_ns
        if turns % 2:  # every second span is a pause
            return Wait(start_ns + (turns + 1) * self.span_ns), self
        decision, child = self.child.next(context)
        if decision is None:
            return None, EMPTY
        return decision, _ByTurns(child=child, span_ns=self.span_ns, start_ns=start_ns)
