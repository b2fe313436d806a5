"""Checks a history object by object, in parallel and within a budget."""

import signal
import time
from collections.abc import Callable, Hashable, Iterator
from typing import Any

import numpy as np
from msgspec import Struct
from numpy.typing import NDArray

from checkers.arrays import Ints
from checkers.linearizability import engine, lost, queues, repair, zones
from checkers.linearizability.budget import Budget, OverBudget
from checkers.linearizability.columns import CallTable
from checkers.linearizability.guess import guess, settle
from checkers.linearizability.model import GrowOnly, Model, Partitioned
from checkers.linearizability.models.collections import FifoQueue
from checkers.linearizability.problem import SearchResult
from checkers.linearizability.program import is_register
from checkers.linearizability.records import Window
from checkers.linearizability.scheduling import Turn, Work, alone, processes, shared, threads
from checkers.linearizability.story import explain
from checkers.linearizability.window import Contradiction, narrow, refuted, until
from harness import memory
from harness.history.columns.identity import by_code
from harness.verdict import Verdict, merge

Rows = NDArray[np.intp]

ROOM_MB = 100
"""With less free memory the check uses one job, because a pool whose threads can't start would hang."""

EXPLAIN_S = 1.0
"""The CPU time for shrinking and explaining all windows of a check."""

LEAST_EXPLAIN_S = 0.05
"""Each window may take this much CPU time, even if earlier windows took all of `EXPLAIN_S`."""

WAITING = 20
"""A window may take this many times its CPU time in real time. That limits a model whose steps wait."""

ATTEMPTS = ((16, 64), (128, 256), (1024, 1024))
"""For each attempt: how many configurations it follows, and how many operations back a window may begin."""

REFUTATION_SHARE = 0.05
"""The share of the remaining time that the search for one such window may take."""

REFUTATION_S = 5.0
"""The time for that search when the check has no time limit."""


class ObjectResult(Struct, frozen=True, kw_only=True):
    """The verdict on one object. A violated object has a `window`, and an undecided one a `reason`.

    `steps` counts the configurations that were searched.
    """

    key: Any
    verdict: Verdict
    window: Window | None = None
    reason: str = ""
    steps: int = 0


class ObjectResults(Struct, frozen=True):
    """The verdicts on the objects of a history, in the order of their keys."""

    objects: tuple[ObjectResult, ...]

    @property
    def verdict(self) -> Verdict:
        """The verdict on the history."""
        return merge((Verdict.HOLDS, *(each.verdict for each in self.objects)))

    @property
    def windows(self) -> tuple[Window, ...]:
        """The failing windows."""
        return tuple(each.window for each in self.objects if each.window is not None)

    @property
    def reasons(self) -> tuple[str, ...]:
        """The distinct reasons why objects are undecided."""
        return tuple(dict.fromkeys(each.reason for each in self.objects if each.reason))

    @property
    def steps(self) -> int:
        """How many configurations were searched."""
        return sum(each.steps for each in self.objects)


class _Task(Struct, frozen=True, kw_only=True):
    """One object to be checked: some rows of a history."""

    model: Model
    calls: CallTable
    rows: Rows
    key: Any

    def result(self, verdict: Verdict, **proof: Any) -> ObjectResult:
        return ObjectResult(key=self.key, verdict=verdict, **proof)


_Explain = Callable[[Contradiction, int | None], Window]
"""Turns a failing window into a record. The arguments are those of `narrow`."""


class _Explanations:
    """Shares the time for windows. Each gets half of what is left, or as long as deciding its object took."""

    def __init__(self, total_s: float) -> None:
        self._total_s = self._left_s = total_s

    def within(self, budget: Budget) -> _Explain:
        """Return the function for an object whose search begins now."""
        began_s = time.thread_time()

        def explained(window: Contradiction, stuck: int | None) -> Window:
            decided_s = time.thread_time()
            limit_s = max(self._left_s / 2, decided_s - began_s, LEAST_EXPLAIN_S)
            limits = budget.within(WAITING * max(limit_s, self._total_s)).on_cpu().within(limit_s)
            found = explain(narrow(window, stuck, limits.within(0.8 * limit_s)), limits)
            self._left_s -= time.thread_time() - decided_s
            return found

        return explained


def check(
    calls: CallTable,
    model: Model,
    *,
    time_limit_s: float | None = None,
    memory_limit_mb: float | None = None,
    jobs: int = 1,
    confined: bool = False,
    explain_s: float = EXPLAIN_S,
) -> ObjectResults:
    """Check every object of a history against a model, `jobs` objects at a time.

    An object that exceeds a limit is inconclusive. All objects share the time limit fairly. The memory limit
    applies to an estimate of what the searches hold; in worker processes the kernel enforces it too. A `confined`
    model runs only in processes that are killed at the time limit, so its methods may safely hang.

    The windows of all violations take about `explain_s` of CPU time, or as long as their verdicts took.

    An empty history holds. The caller must decide whether such a history proves anything.
    """
    budget = Budget(time_limit_s=time_limit_s, memory_limit_mb=memory_limit_mb)
    tasks = _tasks(calls, model, budget, confined=confined)
    jobs = min(jobs, len(tasks))
    left_mb = memory.left_mb()
    if left_mb is not None and left_mb < ROOM_MB:
        jobs = min(jobs, 1)

    explanations = _Explanations(explain_s)

    def work(turn: Turn) -> ObjectResult | None:
        share = budget.within(turn.share_s)
        return _checked(tasks[turn.index], share.within(turn.search_s), explanations.within(share))

    budget.searches = max(1, jobs)
    pool = alone(work)
    if confined or (jobs > 1 and not (engine.COMPILED and is_register(model))):

        def died(turn: Turn, status: int) -> ObjectResult:
            if status == -signal.SIGKILL:  # the kernel's out-of-memory killer
                return _undecided(tasks[turn.index], budget.reason("memory"))
            return _undecided(tasks[turn.index], f"the search died with status {status}")

        pool = processes(_limited(work, budget), jobs, died)
    elif jobs > 1:
        pool = threads(work, jobs, budget)
    found = shared([len(task.rows) for task in tasks], pool, jobs, budget)
    objects = tuple(
        _undecided(task, budget.reason("time")) if each is None else each
        for task, each in zip(tasks, found, strict=True)
    )
    return ObjectResults(objects)


def _limited(work: Work[ObjectResult], budget: Budget) -> Work[ObjectResult]:
    """Wrap the work of a process so that the kernel limits the process to its share of the memory."""

    def limited(turn: Turn) -> ObjectResult | None:
        held = budget.held_bytes()
        if held is None:
            return work(turn)
        with memory.limit(memory.used_mb() + max(1, held // memory.MB)):
            return work(turn)

    return limited


def _tasks(calls: CallTable, model: Model, budget: Budget, *, confined: bool) -> list[_Task]:
    """Return the objects. If a confined model fails to split them in time, return the history as one object."""
    if confined and isinstance(model, Partitioned):
        pool = processes(lambda _: list(_parts(calls, model)), 1, lambda *_: [])
        parts = shared([len(calls)], pool, 1, budget)[0] or [(None, np.arange(len(calls)))]
    else:
        parts = list(_parts(calls, model))
    return [_Task(model=model, calls=calls, rows=rows, key=key) for key, rows in parts]


def _parts(calls: CallTable, model: Model) -> Iterator[tuple[Any, Rows]]:
    """Yield each object's key and rows."""
    parted = model if isinstance(model, Partitioned) else None
    for code, rows in by_code(calls.key):
        if parted is None:
            yield calls.keys[code], rows
        else:
            parts: dict[Hashable, list[int]] = {}
            for row in rows.tolist():
                parts.setdefault(parted.part(calls.call(row)), []).append(row)
            yield from (((calls.keys[code], name), np.array(part)) for name, part in parts.items())


def _checked(task: _Task, budget: Budget, explained: _Explain) -> ObjectResult | None:
    """Return the verdict on an object, or None if `budget` runs out of time."""
    try:
        calls = task.calls if len(task.rows) == len(task.calls) else task.calls.take(task.rows)
        if is_register(task.model):
            renamed = zones.beginning_as_nil(calls, task.model.init())
            ruled = zones.rule(renamed)
            if ruled.suspects:
                return _refuted(task, calls.take(np.array(ruled.suspects, dtype=np.intp)), budget, explained)
            if ruled.places is not None and repair.repair(renamed, ruled.places, budget):
                return task.result(Verdict.HOLDS)
        if queues.is_queue(task.model):
            found = queues.rule(calls, ordered=task.model.name == FifoQueue.name)
            if found.suspects is not None:
                return _refuted(task, calls.take(np.array(found.suspects, dtype=np.intp)), budget, explained)
            if found.holds:
                return task.result(Verdict.HOLDS)
        return _searched(task, calls, budget, explained)
    except OverBudget as over:
        return None if over.limit == "time" else _undecided(task, str(over))
    except MemoryError:
        return _undecided(task, budget.reason("memory"))


def _undecided(task: _Task, reason: str) -> ObjectResult:
    return task.result(Verdict.INCONCLUSIVE, reason=reason)


def _refuted(task: _Task, suspects: CallTable, budget: Budget, explained: _Explain) -> ObjectResult:
    """Return the violation that the suspects prove by themselves."""
    calls = suspects.take(np.argsort(suspects.call_ns, kind="stable"))
    found = engine.answer(task.model, calls, calls.return_ns, budget)
    assert found.stuck is not None, "the fast path and the search agree"
    window = explained(until(task.model, calls, calls.return_ns, found.stuck), None)
    return task.result(Verdict.VIOLATED, window=window, steps=found.steps)


def _searched(task: _Task, calls: CallTable, budget: Budget, explained: _Explain) -> ObjectResult:
    in_time = calls.take(np.argsort(calls.call_ns, kind="stable"))
    by_ns = in_time.return_ns
    decision = engine.brief(task.model, in_time, by_ns, budget)
    if decision.order is None and (window := lost.loss(task.model, calls)):
        return task.result(Verdict.VIOLATED, window=window)
    if decision.incomplete:
        kept, by_ns = settle(task.model, in_time)
        in_time, by_ns = in_time.take(kept), by_ns[kept]
        decision, proof = _decide(task.model, in_time, by_ns, budget)
        if proof is not None:
            return task.result(Verdict.VIOLATED, window=explained(proof, None), steps=decision.steps)
    if decision.order is not None:
        return task.result(Verdict.HOLDS, steps=decision.steps)
    assert decision.stuck is not None
    # Each read of a growing object shows its whole past, so a later entry would not shrink the window.
    stuck = None if isinstance(task.model, GrowOnly) and task.model.grows(in_time) else decision.stuck
    window = explained(until(task.model, in_time, by_ns, decision.stuck), stuck)
    return task.result(Verdict.VIOLATED, window=window, steps=decision.steps)


def _decide(
    model: Model, calls: CallTable, return_ns: Ints, budget: Budget
) -> tuple[SearchResult, Contradiction | None]:
    """Return an exact answer like `engine.answer`, and the window if one proved it. Raises OverBudget.

    Many concurrent clients or unknown outcomes leave too many configurations to follow. But an order, if one
    exists, is usually among the most promising configurations. If those get stuck, a short window before that
    point usually proves the violation by itself. The full search runs only if both methods fail.
    """
    guessed = guess(model, calls, return_ns)
    if guessed is not None:
        return SearchResult(order=guessed, steps=len(guessed)), None
    steps = 0
    for width, back in ATTEMPTS:
        found = engine.answer(model, calls, return_ns, budget, width=width)
        steps += found.steps
        if not found.incomplete:
            return found, None
        assert found.stuck is not None
        left_s = budget.left_s()
        limits = budget.within(REFUTATION_S if left_s is None else REFUTATION_SHARE * left_s)
        try:
            proof = refuted(until(model, calls, return_ns, found.stuck), found.stuck, limits, back=back)
            if proof is not None:
                return SearchResult(stuck=found.stuck, steps=steps), proof
        except OverBudget:
            continue  # the next attempt follows more configurations
    return engine.answer(model, calls, return_ns, budget), None
