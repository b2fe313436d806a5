"""Generates histories of growing sets and of queues."""

import numpy as np

from harness.history.columns.values import NONE, Ints, Kind, Mask
from harness.history.history import OK, History
from synthetic.draft import Draft, HistorySpec, PlantingError

ENQUEUE, DEQUEUE, DRAIN = range(3)

WRITES = 100
"""How many writes each key gets in the causal-reverse workload."""


def growing_set(spec: HistorySpec) -> History:
    """Generate adds of unique elements and evenly spaced reads. The last read follows all other operations."""
    count = spec.operations
    is_read = np.zeros(count, np.bool_)
    is_read[np.linspace(0, count - 1, spec.reads + 1).astype(np.int64)[1:]] = True
    draft = Draft(spec, certain=is_read)
    draft.isolate_last()
    args, order = draft.integers(np.arange(count)), draft.by_effect()
    added = order[(~is_read & draft.applied)[order]]
    # Every read returns a prefix of `added`, so the reads share its cells.
    firsts, sizes = (
        np.full(count, draft.span(added)),
        np.searchsorted(draft.effect_ns[added], draft.effect_ns),
    )
    if spec.anomaly is not None:
        reads = np.flatnonzero(is_read)
        read = draft.pick(reads[:-1], "read before the last one") if spec.anomaly == "stale" else reads[-1]
        required = (draft.outcome[added] == OK) & (draft.return_ns[added] < draft.call_ns[read])
        element, shown = draft.pick(added[required], "element that a read must show"), added[: sizes[read]]
        if spec.anomaly in ("lost", "stale"):
            shown = shown[shown != element]
        else:
            shown = np.append(shown, element if spec.anomaly == "duplicated" else count)
        firsts[read], sizes[read] = draft.span(shown), len(shown)
    value = np.full(count, NONE)
    value[is_read] = draft.cells.add_cells(Kind.LIST, firsts[is_read], sizes[is_read])
    return draft.finish(("add", "read"), f=is_read, args=args, arity=~is_read, value=value)


def causal_reverse(spec: HistorySpec) -> History:
    """Generate unique writes to one key after another, and reads that return all writes to their key."""
    draft = Draft(spec)
    is_read = draft.random.random(len(draft)) < 0.2
    key = np.cumsum(~is_read) // WRITES
    order = np.lexsort((draft.effect_ns, key))
    applied = (~is_read & draft.applied)[order]
    added = order[applied]
    start, end = np.searchsorted(key[added], key), np.empty(len(draft), np.int64)
    end[order] = np.cumsum(applied) - applied
    firsts, sizes = draft.span(added) + start, end - start
    if spec.anomaly is not None:
        read, shown = _wrong_read(draft, is_read, key, added)
        firsts[read], sizes[read] = draft.span(shown), len(shown)
    written = np.where(is_read, Kind.NIL, Kind.INT), np.where(is_read, 0, np.arange(len(draft)))
    args = draft.containers(Kind.LIST, (Kind.INT, key), written)
    value = draft.containers(Kind.LIST, (Kind.INT, key), (Kind.LIST, firsts, sizes))
    return draft.finish(
        ("write", "read"), f=is_read, args=args, arity=1, value=np.where(is_read, value, NONE)
    )


def _wrong_read(draft: Draft, is_read: Mask, key: Ints, added: Ints) -> tuple[int, Ints]:
    """Choose a read and its result, which omits a write that returned before a visible write was called."""
    reads = np.flatnonzero(is_read & (draft.outcome == OK))
    for read in draft.random.permutation(reads)[:1000].tolist():
        visible = added[(key[added] == key[read]) & (draft.effect_ns[added] < draft.effect_ns[read])]
        acknowledged = visible[draft.outcome[visible] == OK]
        if not len(acknowledged):
            continue
        latest = int(draft.call_ns[visible].max())
        before = acknowledged[draft.return_ns[acknowledged] < latest]
        if len(before):
            return read, visible[visible != int(draft.random.choice(before))]
    raise PlantingError(
        "no read shows a write that must come after another: ask for more operations, or another seed"
    )


def queue(spec: HistorySpec) -> History:
    """Generate a FIFO queue that slowly fills. The last operation drains it."""
    draft = Draft(spec)
    draft.isolate_last()
    f = np.where(draft.random.random(len(draft)) < 0.55, ENQUEUE, DEQUEUE)
    f[-1] = DRAIN
    taken, rest = _run_queue(draft, f)
    if spec.anomaly is not None:
        rest = _wrong_drain(draft, f=f, taken=taken, rest=rest, anomaly=spec.anomaly)
    args, value = draft.integers(np.arange(len(draft))), np.where(taken == NONE, NONE, draft.integers(taken))
    value[-1:] = draft.cells.add_cells(Kind.LIST, np.array([draft.span(rest)]), len(rest))
    return draft.finish(("enqueue", "dequeue", "drain"), f=f, args=args, arity=f == ENQUEUE, value=value)


def _run_queue(draft: Draft, f: Ints) -> tuple[Ints, Ints]:
    """Return the element that each dequeue takes (or NONE), and the elements that remain for the drain."""
    order = draft.by_effect()
    order = order[draft.applied[order]]
    into, out = order[f[order] == ENQUEUE], f[order] == DEQUEUE
    # Let the length go below zero. A dequeue finds the queue empty exactly when it sets a new minimum.
    length = np.cumsum(np.where(f[order] == ENQUEUE, 1, np.where(out, -1, 0)))
    minimum = np.minimum(np.minimum.accumulate(length), 0)
    failed = np.diff(np.concatenate(([0], minimum))) < 0
    takers = order[out & ~failed]
    taken = np.full(len(draft), NONE, np.int64)
    taken[takers] = into[: len(takers)]
    return taken, into[len(takers) :]


def _wrong_drain(draft: Draft, *, f: Ints, taken: Ints, rest: Ints, anomaly: str) -> Ints:
    """Return the result of the drain with the anomaly planted in it."""
    if anomaly == "unexpected":
        return np.concatenate((rest, [len(draft)]))
    if anomaly == "duplicated":
        answered = taken[(taken != NONE) & (draft.outcome == OK)]
        return np.concatenate((rest, [draft.pick(answered, "element that was dequeued")]))
    # Lose one element more than the dequeues with unknown outcome could have taken.
    unknown = int(((f == DEQUEUE) & (draft.outcome != OK)).sum())
    acknowledged = np.flatnonzero(draft.outcome[rest] == OK)
    draft.pick(acknowledged[unknown:], "element that must still be in the queue")
    return np.delete(rest, acknowledged[: unknown + 1])
