"""Generates histories of transactions: list-append, rw-register and long fork.

In list-append and rw-register, ten keys are active at a time, and a fresh key replaces one that has been written
32 times. A transaction has one to four micro-operations, half of which are writes. By default it executes at a
single instant. Under snapshot isolation it reads the state at its call, and of two concurrent writers of a
key only the first to commit succeeds. That permits write skew, which serializability forbids.
"""

from array import array
from itertools import pairwise

import numpy as np
from msgspec import Struct
from numpy.typing import ArrayLike

from harness.history.columns.values import Ints, Kind, Mask
from harness.history.history import FAIL, OK, History
from synthetic.draft import Draft, HistorySpec, PlantingError

ACTIVE_KEYS = 10
WRITES_PER_KEY = 32
MAX_MICRO_OPERATIONS = 4

GROUP = 3
"""How many keys a read of the long-fork workload covers."""

BATCH = 12
"""How many consecutive long-fork operations use one group. One writes each key, and the others read."""


class _Execution(Struct, frozen=True):
    """The micro-operations of all transactions. Those of transaction i start at `bounds[i]`."""

    bounds: Ints
    is_write: Mask
    key: Ints
    value: Ints
    """The value of a write."""
    seen: Ints
    """How many committed writes to the key are in the transaction's snapshot."""
    committed: Ints
    """The committed values in commit order, with WRITES_PER_KEY slots for each key."""
    uncommitted: dict[int, list[int]]
    """The values that a read sees on top of its snapshot: normally the earlier writes of its transaction."""


def transactions(spec: HistorySpec, *, lists: bool) -> History:
    """Generate transactions on lists or on registers. Each takes about 5 µs."""
    draft = Draft(spec)
    sizes = draft.random.integers(1, MAX_MICRO_OPERATIONS + 1, len(draft))
    run = _execute(draft, np.concatenate(([0], np.cumsum(sizes))), snapshots=spec.snapshots)
    if spec.anomaly is not None:
        owner = np.repeat(np.arange(len(draft)), sizes)
        reads = np.setdiff1d(
            np.flatnonzero(~run.is_write & (draft.outcome[owner] == OK)), list(run.uncommitted)
        )
        (_plant_lost_update if spec.anomaly == "lost-update" else _plant_aborted_read)(
            draft, run, owner, reads
        )
    name = np.where(run.is_write, draft.cells.text("append" if lists else "w"), draft.cells.text("r"))

    def store(last: tuple[Ints, ...]) -> Ints:
        micro = draft.containers(Kind.LIST, (Kind.TEXT, name), (Kind.INT, run.key), last)
        return draft.cells.add_cells(Kind.LIST, micro[run.bounds[:-1]], sizes)

    args = store((np.where(run.is_write, Kind.INT, Kind.NIL), run.value))
    value = store(_list_results(draft, run) if lists else _register_results(run))
    return draft.finish(("txn",), f=0, args=args, arity=1, value=value)


def _execute(draft: Draft, bounds: Ints, *, snapshots: bool) -> _Execution:
    """Draw the micro-operations, run the begins and commits in time order, and mark conflicts as failed."""
    count = int(bounds[-1])
    is_write = draft.random.random(count) < 0.5
    slots = draft.random.integers(0, ACTIVE_KEYS, count).tolist()
    steps = np.column_stack((draft.call_ns if snapshots else draft.effect_ns, draft.effect_ns))
    starts, writes, applied = bounds.tolist(), is_write.tolist(), draft.applied.tolist()
    key, value, seen = (array("q", bytes(8 * count)) for _ in range(3))
    active, last_value, length = list(range(ACTIVE_KEYS)), [0] * ACTIVE_KEYS, [0] * ACTIVE_KEYS
    committed = array("q", bytes(8 * (count + ACTIVE_KEYS * WRITES_PER_KEY)))
    uncommitted = {}
    for step in np.argsort(steps, axis=None, kind="stable").tolist():
        row, is_commit = divmod(step, 2)
        micros = range(starts[row], starts[row + 1])
        if not is_commit:
            for micro in micros:
                slot = slots[micro]
                if writes[micro]:
                    if last_value[slot] == WRITES_PER_KEY:
                        active[slot], last_value[slot] = len(length), 0
                        length.append(0)
                    last_value[slot] += 1
                    value[micro] = last_value[slot]
                elif own := [
                    value[i] for i in range(micros[0], micro) if writes[i] and key[i] == active[slot]
                ]:
                    uncommitted[micro] = own
                key[micro], seen[micro] = active[slot], length[active[slot]]
        elif applied[row]:
            written = [micro for micro in micros if writes[micro]]
            if all(length[key[micro]] == seen[micro] for micro in written):  # the first committer wins
                for micro in written:
                    committed[key[micro] * WRITES_PER_KEY + length[key[micro]]] = value[micro]
                    length[key[micro]] += 1
            elif draft.outcome[row] == OK:
                draft.outcome[row] = FAIL
    used = np.asarray(committed)[: len(length) * WRITES_PER_KEY]
    return _Execution(
        bounds, is_write, np.asarray(key), np.asarray(value), np.asarray(seen), used, uncommitted
    )


def _plant_aborted_read(draft: Draft, run: _Execution, owner: Ints, reads: Ints) -> None:
    aborted = np.flatnonzero(run.is_write & ((draft.outcome[owner] == FAIL) | ~draft.applied[owner]))
    for write in draft.random.permutation(aborted)[:1000].tolist():
        candidates = reads[(run.key[reads] == run.key[write]) & (owner[reads] != owner[write])]
        if len(candidates):
            run.uncommitted[int(draft.random.choice(candidates))] = [int(run.value[write])]
            draft.outcome[owner[write]] = FAIL
            return
    raise PlantingError("no failed transaction has a write to read: set `unknown` or `snapshots`")


def _plant_lost_update(draft: Draft, run: _Execution, owner: Ints, reads: Ints) -> None:
    """Make two transactions that both write a key read the same version of it."""
    writers = set(zip(owner[run.is_write].tolist(), run.key[run.is_write].tolist(), strict=True))
    updates: dict[int, list[int]] = {}
    for read in reads.tolist():
        if (int(owner[read]), int(run.key[read])) in writers:
            updates.setdefault(int(run.key[read]), []).append(read)
    pairs = [
        (first, second)
        for same_key in updates.values()
        for first, second in pairwise(same_key)
        if owner[first] != owner[second] and run.seen[first] < run.seen[second]
    ]
    first, second = pairs[draft.pick(np.arange(len(pairs)), "two transactions that read and write one key")]
    run.seen[second] = run.seen[first]


def _list_results(draft: Draft, run: _Execution) -> tuple[Ints, ...]:
    """Return the kind, payload and size of each result. Most reads share the cells of their key's final list."""
    start = run.key * WRITES_PER_KEY
    payload = np.where(run.is_write, run.value, draft.span(run.committed) + start)
    size, reads = np.where(run.is_write, 0, run.seen), list(run.uncommitted)
    payload[reads], size[reads] = draft.cells.add_spans(
        [run.committed[start[read] :][: size[read]].tolist() + run.uncommitted[read] for read in reads]
    )
    return np.where(run.is_write, Kind.INT, Kind.LIST), payload, size


def _register_results(run: _Execution) -> tuple[Ints, ...]:
    """Return the kind and payload of each result. Values start at 1, so 0 stands for nil."""
    latest = np.where(run.seen > 0, run.committed[run.key * WRITES_PER_KEY + run.seen - 1], 0)
    payload = np.where(run.is_write, run.value, latest)
    for read, values in run.uncommitted.items():
        payload[read] = values[-1]
    return np.where(payload == 0, Kind.NIL, Kind.INT), payload


def long_fork(spec: HistorySpec) -> History:
    """Generate transactions that either write one key or read a group of keys."""
    draft = Draft(spec)
    group, position = np.divmod(np.arange(len(draft)), BATCH)
    is_write = position % (BATCH // GROUP) == 0
    key = GROUP * group + position // (BATCH // GROUP)
    written_ns = np.full(GROUP * (int(group.max(initial=0)) + 1), np.iinfo(np.int64).max)
    written_ns[key[is_write & draft.applied]] = draft.effect_ns[is_write & draft.applied]
    keys = GROUP * group[:, None] + np.arange(GROUP)
    visible = written_ns[keys] < draft.effect_ns[:, None]
    if spec.anomaly is not None:  # two reads see two writes in opposite orders
        reads = np.flatnonzero(~is_write & (draft.outcome == OK))
        first = draft.pick(np.flatnonzero(np.diff(group[reads]) == 0), "group with two reads")
        visible[reads[first : first + 2]] = (True, False, False), (False, True, False)

    def micro(name: str, keys: Ints, is_set: ArrayLike) -> Ints:
        value = np.where(is_set, Kind.INT, Kind.NIL), is_set
        return draft.containers(Kind.LIST, (Kind.TEXT, draft.cells.text(name)), (Kind.INT, keys), value)

    writes, sizes = micro("w", key, True), np.where(is_write, 1, GROUP)
    args, value = (
        draft.cells.add_cells(Kind.LIST, np.where(is_write, writes, reads[::GROUP]), sizes)
        for reads in (micro("r", keys.ravel(), False), micro("r", keys.ravel(), visible.ravel()))
    )
    return draft.finish(("txn",), f=0, args=args, arity=1, value=value)
