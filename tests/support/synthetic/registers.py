"""Generates histories of registers. All clients work on one key at a time.

Half of the operations are reads. With compare-and-set, 30 % are writes and 20 % are compare-and-sets, of which
70 % expect the right value. The others return `false`, which is also an observation of the register. Values are
either unique or drawn from 0 to 4.
"""

import numpy as np
from numpy.random import Generator

from harness.history.columns.values import NONE, Ints, Kind, Mask
from harness.history.history import OK, History
from synthetic.draft import Draft, HistorySpec, PlantingError

GET, PUT, CAS = range(3)

SMALL = 5
"""The number of different values, unless values are unique."""

TRIES = 2000
"""How many reads are examined to find one that can be made stale."""


def registers(spec: HistorySpec, *, cas: bool) -> History:
    """Generate reads and writes, and compare-and-sets if `cas` is true."""
    draft = Draft(spec)
    random, count = draft.random, len(draft)
    dice = random.random(count)
    f = np.where(dice < 0.5, GET, np.where(cas & (dice >= 0.8), CAS, PUT))
    key = np.arange(count) * spec.keys // max(1, count)
    matches = (f == CAS) & (random.random(count) < 0.7)
    sets = (f == PUT) | matches
    new = np.arange(count) + 1 if spec.unique else random.integers(0, SMALL, count)
    before = _values_before(draft, key, sets & draft.applied, new)
    expected = np.where(matches, before, _other_values(random, new, before, unique=spec.unique))
    shown = np.where(f == GET, before, NONE)
    if spec.anomaly is not None:
        read, stale = _stale_read(draft, f, key, sets, new)
        shown[read] = stale
    keys = draft.cells.texts([f"k{number}" for number in range(spec.keys)])
    second = np.where(f == CAS, expected, new)
    kind = np.where(second == NONE, Kind.NIL, Kind.INT)
    args = draft.tuples((Kind.TEXT, keys[key]), (kind, second), (Kind.INT, new))
    value = np.where(shown == NONE, NONE, draft.integers(shown))
    value = np.where(f == CAS, draft.cells.add([False, True]) + matches, value)
    return draft.finish(("get", "put", "cas"), f=f, args=args, arity=f + 1, value=value)


def _values_before(draft: Draft, key: Ints, sets: Mask, new: Ints) -> Ints:
    """Return the value of each operation's register just before the operation takes effect."""
    order = np.lexsort((draft.effect_ns, key))
    first_of_key = np.diff(key[order], prepend=-1) != 0
    # The latest operation so far that set the register, or else the first operation on the key.
    latest = order[np.maximum.accumulate(np.where(sets[order] | first_of_key, np.arange(len(order)), 0))]
    after = np.where(sets[latest], new[latest], NONE)
    before = np.empty(len(order), np.int64)
    before[order] = np.where(first_of_key, NONE, np.roll(after, 1))
    return before


def _other_values(random: Generator, new: Ints, before: Ints, *, unique: bool) -> Ints:
    """Return for each operation a value that differs from `before`."""
    if not unique:
        shifted = (before + 1 + new % (SMALL - 1)) % SMALL
        return np.where(before == NONE, random.integers(0, SMALL, len(new)), shifted)
    guess = new[random.integers(0, len(new), len(new))] if len(new) else new
    return np.where(guess == before, guess + len(new), guess)


def _stale_read(draft: Draft, f: Ints, key: Ints, sets: Mask, new: Ints) -> tuple[int, int]:
    """Choose a read and a value that was certainly overwritten before the read, and not written again."""
    reads = np.flatnonzero((f == GET) & (draft.outcome == OK))
    for read in draft.random.permutation(reads)[:TRIES].tolist():
        writes = np.flatnonzero((key == key[read]) & (sets | (f == CAS)))
        begun = writes[draft.call_ns[writes] <= draft.return_ns[read]]
        finished = begun[
            sets[begun] & (draft.outcome[begun] == OK) & (draft.return_ns[begun] < draft.call_ns[read])
        ]
        if len(finished) < 2:
            continue
        last_call = int(draft.call_ns[finished].max())
        overwritten = (draft.outcome[begun] == OK) & (draft.return_ns[begun] < last_call)
        possible = set(new[begun[~overwritten]].tolist())
        stale = [value for value in new[finished].tolist() if value not in possible]
        if stale:
            return read, stale[-1]
    raise PlantingError(
        "no read can be made stale for certain: ask for fewer clients, more operations, or another seed"
    )
