"""Shares the time of a check among the objects, so that a hard object can't hide the violation of another.

Each object first gets a short *turn*, small objects before large ones. Undecided objects then get ever longer
turns. Each turn restarts the search, which costs at most a third more time. The objects share all remaining time
equally once they can all run in parallel, or once no time is left for longer turns.

A *pool* runs turns in this thread, in several threads, or in processes. It takes the next turn from an iterator
only when a worker is free. It yields each turn with its result, or with None if the turn ran out of time.
"""

import ctypes
import signal
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from multiprocessing import connection, get_context
from typing import Any, Generic, TypeVar

from msgspec import Struct

from checkers.linearizability.budget import Budget

GRACE_S = 0.25
"""A process gets this much time beyond its share to stop by itself, before the pool kills it."""

_PR_SET_PDEATHSIG = 1

T = TypeVar("T")

FIRST_S = 0.5
"""The length of a first turn."""

GROWTH = 4
"""Each further turn is this many times longer."""


class Turn(Struct, frozen=True, kw_only=True):
    """The object `index` gets `search_s` to reach a verdict, and `share_s` including the window.

    None is no limit.
    """

    index: int
    search_s: float | None
    share_s: float | None


Work = Callable[[Turn], T | None]
TurnPool = Callable[[Iterator[Turn]], Iterator[tuple[Turn, T | None]]]


def shared(costs: Sequence[int], pool: TurnPool[T], jobs: int, budget: Budget) -> list[T | None]:
    """Return each object's result, or None if the time ran out. `costs` rank the objects by size."""
    results: list[T | None] = [None] * len(costs)
    left = sorted(range(len(costs)), key=costs.__getitem__)
    search_s = FIRST_S
    while left:
        for turn, result in pool(_turns(left, jobs, search_s, budget)):
            results[turn.index] = result
        left = [index for index in left if results[index] is None]
        search_s *= GROWTH
        if budget.left_s() == 0:
            break
    return results


def _turns(left: Sequence[int], jobs: int, search_s: float, budget: Budget) -> Iterator[Turn]:
    """Yield a turn for each object. A share is computed when its turn starts, so unused time passes on."""
    for place, index in enumerate(left):
        left_s = budget.left_s()
        share_s = None if left_s is None else left_s * min(1.0, jobs / (len(left) - place))
        last = len(left) <= jobs or (share_s is not None and share_s < GROWTH * search_s)
        yield Turn(index=index, search_s=share_s if last else search_s, share_s=share_s)


def alone(work: Work[T]) -> TurnPool[T]:
    """Return a pool that works in the calling thread."""
    return lambda turns: ((turn, work(turn)) for turn in turns)


def threads(work: Work[T], jobs: int, budget: Budget) -> TurnPool[T]:
    """Return a pool of threads, for work that releases the GIL. An interrupt stops the budget."""

    def pool(turns: Iterator[Turn]) -> Iterator[tuple[Turn, T | None]]:
        busy: dict[Future[T | None], Turn] = {}
        with ThreadPoolExecutor(jobs) as executor:
            try:
                while True:
                    while len(busy) < jobs and (turn := next(turns, None)) is not None:
                        busy[executor.submit(work, turn)] = turn
                    if not busy:
                        return
                    for future in wait(busy, return_when=FIRST_COMPLETED).done:
                        yield busy.pop(future), future.result()
            except BaseException:
                budget.stop[0] = 1
                raise

    return pool


def processes(work: Work[T], jobs: int, died: Callable[[Turn, int], T]) -> TurnPool[T]:
    """Return a pool of forked processes, for work that holds the GIL or may never return.

    The pool kills a process that exceeds its share. If a process dies by itself, `died` turns its exit status into
    a result. An exception in `work` is raised in the parent.
    """

    def pool(turns: Iterator[Turn]) -> Iterator[tuple[Turn, T | None]]:
        free: list[_Process[T]] = []
        busy: dict[Any, _Process[T]] = {}
        try:
            while True:
                while len(busy) < jobs and (turn := next(turns, None)) is not None:
                    process = free.pop() if free else _Process(work)
                    process.begin(turn)
                    busy[process.pipe] = process
                if not busy:
                    return
                left_s = [left for each in busy.values() if (left := each.left_s()) is not None]
                for pipe in connection.wait(list(busy), min(left_s, default=None)):
                    process = busy[pipe]
                    try:
                        result, raised = process.pipe.recv()
                    except EOFError:
                        result, raised = died(process.turn, process.end()), None
                    else:
                        free.append(process)
                    del busy[pipe]
                    if raised is not None:
                        raise raised
                    yield process.turn, result
                for process in [each for each in busy.values() if each.left_s() == 0]:
                    del busy[process.pipe]
                    process.end()
                    yield process.turn, None
        finally:
            for process in (*free, *busy.values()):
                process.end()

    return pool


class _Process(Generic[T]):
    """A forked process that runs one turn at a time."""

    turn: Turn

    def __init__(self, work: Work[T]) -> None:
        context = get_context("fork")
        self.pipe, there = context.Pipe()
        self._process = context.Process(target=_serve, args=(work, there), daemon=True)
        self._process.start()
        there.close()
        self._until_s: float | None = None

    def begin(self, turn: Turn) -> None:
        self.turn = turn
        self._until_s = None if turn.share_s is None else time.monotonic() + turn.share_s + GRACE_S
        self.pipe.send(turn)

    def left_s(self) -> float | None:
        return None if self._until_s is None else max(0.0, self._until_s - time.monotonic())

    def end(self) -> int:
        """Kill the process and return its exit status, which is negative for a signal."""
        self._process.kill()
        self._process.join()
        self.pipe.close()
        return self._process.exitcode or 0


def _serve(work: Work[T], pipe: Any) -> None:
    """Answer each turn with a pair of result and exception, until the parent kills the process."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent handles Ctrl-C
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    while True:
        turn = pipe.recv()
        try:
            pipe.send((work(turn), None))
        except Exception as error:
            error.add_note("".join(traceback.format_exception(error)))
            try:
                pipe.send((None, error))
            except Exception:  # the exception can't be pickled
                pipe.send((None, RuntimeError(f"{type(error).__name__}: {error}\n{error.__notes__[-1]}")))
