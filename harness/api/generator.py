"""Generators decide what the clients do next. They are pure, seeded, immutable values.

One worker at a time calls `next`, and gets a step and the next generator. The same generator and context always
give the same result, so a run can be replayed. The design and most names come from Jepsen's `generator`.

`lift` converts plain values. An `Invocation` is performed once, a list runs in order, and None is empty. A
function of the context is called for each operation until it returns None.
"""

from collections.abc import Callable, Sequence
from typing import Any, Protocol, TypeAlias, runtime_checkable

from msgspec import Struct

from harness.draws import Draws, advance
from harness.history.operation import Invocation


class Context(Struct, frozen=True, kw_only=True):
    """The worker that asks for a step, and the time since the history's origin.

    In the mask `busy`, bit w is set while worker w has an operation in progress. It never includes `worker`.
    """

    now_ns: int
    worker: int
    process: int
    busy: int


class Wait(Struct, frozen=True):
    """The worker has nothing to do before `until_ns`, regardless of the other workers."""

    until_ns: int


class Blocked(Struct, frozen=True):
    """The worker has nothing to do until an operation returns, the generator changes, or `until_ns` passes."""

    until_ns: int | None = None


BLOCKED = Blocked()

Step: TypeAlias = Invocation | Wait | Blocked | None
"""An operation, a reason to ask again later, or None if the generator is exhausted."""


@runtime_checkable
class Generator(Protocol):
    """A source of steps.

    An exhausted generator must stay exhausted. The operation that a worker gets must not depend on how often the
    worker has asked for it.
    """

    def next(self, context: Context) -> "tuple[Step, Generator]":
        """Return the worker's step and the generator for the next call."""


Source: TypeAlias = "Generator | Invocation | Sequence[Source] | Callable[[Context], Step] | None"
"""Anything that `lift` accepts."""


def lift(source: Source) -> Generator:
    """Return the generator that a plain value stands for."""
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
    step: "Callable[[Context, Any, Draws], tuple[Step, Any]]", state: Any, *, seed: int
) -> Generator:
    """Return a generator that calls `step(context, state, draws)` for each step and the next state.

    `step` must be pure: it must not modify its state, and must take all randomness from the draws.
    """
    return _Stateful(step=step, state=state, seed=seed)


class _Empty(Struct, frozen=True):
    def next(self, context: Context) -> tuple[Step, Generator]:
        return None, self


EMPTY: Generator = _Empty()


class _Once(Struct, frozen=True):
    invocation: Invocation

    def next(self, context: Context) -> tuple[Step, Generator]:
        return self.invocation, EMPTY


class _Calls(Struct, frozen=True):
    function: Callable[[Context], Step]

    def next(self, context: Context) -> tuple[Step, Generator]:
        step = self.function(context)
        return step, EMPTY if step is None else self


class _Stateful(Struct, frozen=True, kw_only=True):
    step: Callable[[Context, Any, Draws], tuple[Step, Any]]
    state: Any
    seed: int

    def next(self, context: Context) -> tuple[Step, Generator]:
        bits, following = advance(self.seed)
        step, state = self.step(context, self.state, Draws(bits))
        if step is None:
            return None, EMPTY
        seed = following if isinstance(step, Invocation) else self.seed
        return step, _Stateful(step=self.step, state=state, seed=seed)


def in_order(sources: Sequence[Source]) -> Generator:
    """Run each source until it is exhausted."""
    return _InOrder(items=tuple(sources), index=0, current=EMPTY)


class _InOrder(Struct, frozen=True, kw_only=True):
    items: tuple[Source, ...]
    index: int
    current: Generator

    def next(self, context: Context) -> tuple[Step, Generator]:
        current, index = self.current, self.index
        while True:
            step, current = current.next(context)
            if step is not None:
                return step, _InOrder(items=self.items, index=index, current=current)
            if index == len(self.items):
                return None, EMPTY
            current = lift(self.items[index])
            index += 1
