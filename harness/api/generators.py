"""Functions that limit and pace a generator. Each accepts anything that `lift` does."""

from collections.abc import Mapping

from msgspec import Struct
from msgspec.structs import replace

from harness.api.generator import EMPTY, Blocked, Context, Generator, Source, Step, Wait, lift
from harness.history.operation import Invocation

CATCH_UP_NS = 50_000_000
"""After a stall, a rate catches up on at most this much of its schedule."""


def time_limit(source: Source, span_ns: int) -> Generator:
    """Run the source for `span_ns`, counted from the first request."""
    return _TimeLimit(child=lift(source), span_ns=span_ns, end_ns=None)


def rate(source: Source, per_second: float) -> Generator:
    """Space the operations of all workers evenly, at `per_second`. 0 is unlimited.

    A worker that asks too early gets its own later turn. Workers therefore never compete for a turn, and each
    operation costs two requests for any number of workers.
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

    def next(self, context: Context) -> tuple[Step, Generator]:
        end_ns = context.now_ns + self.span_ns if self.end_ns is None else self.end_ns
        if context.now_ns >= end_ns:
            return None, EMPTY
        step, child = self.child.next(context)
        if step is None:
            return None, EMPTY
        if isinstance(step, Wait):
            step = Wait(min(step.until_ns, end_ns))
        elif isinstance(step, Blocked):
            step = Blocked(end_ns if step.until_ns is None else min(step.until_ns, end_ns))
        return step, _TimeLimit(child=child, span_ns=self.span_ns, end_ns=end_ns)


class _Pace(Struct, frozen=True, kw_only=True):
    child: Generator
    interval_ns: float
    next_ns: float | None
    turns: Mapping[int, int]  # the time assigned to each waiting worker

    def next(self, context: Context) -> tuple[Step, Generator]:
        next_ns, turn = self.next_ns, self.turns.get(context.worker)
        if turn is None:
            earliest = context.now_ns - CATCH_UP_NS
            start = context.now_ns if next_ns is None else max(next_ns, earliest)
            turn, next_ns = int(start), start + self.interval_ns
        if turn > context.now_ns:
            return Wait(turn), replace(self, next_ns=next_ns, turns={**self.turns, context.worker: turn})
        step, child = self.child.next(context)
        if step is None:
            return None, EMPTY
        turns = dict(self.turns)
        if isinstance(step, Invocation):
            turns.pop(context.worker, None)
        else:
            turns[context.worker] = turn
        return step, replace(self, child=child, next_ns=next_ns, turns=turns)


class _ByTurns(Struct, frozen=True, kw_only=True):
    child: Generator
    span_ns: int
    start_ns: int | None

    def next(self, context: Context) -> tuple[Step, Generator]:
        start_ns = context.now_ns if self.start_ns is None else self.start_ns
        turns = (context.now_ns - start_ns) // self.span_ns
        if turns % 2:
            return Wait(start_ns + (turns + 1) * self.span_ns), self
        step, child = self.child.next(context)
        if step is None:
            return None, EMPTY
        return step, _ByTurns(child=child, span_ns=self.span_ns, start_ns=start_ns)
