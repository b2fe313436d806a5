"""Recognizes a history's workload from the names of its operations, the written values and the answers."""

import numpy as np

from checkers.arrays import Ints
from checkers.histories.locks import lock_model
from checkers.histories.objects import objects
from harness.history.columns.identity import identified
from harness.history.columns.values import COLLECTIONS, Kind, distinct
from harness.history.history import OK, History

READS = ("read", "get")
WRITES = ("write", "put", "insert", "append", "add", "broadcast")


class AccessPattern:
    """The cells of the written values and of the reads' answers. Nil answers are left out. O(n)."""

    def __init__(self, history: History) -> None:
        found = objects(history, history.rows(*READS, *WRITES))
        reads = history.called(*READS)[found.rows]
        answers = found.result[reads & (history.outcome[found.rows] == OK)]
        self.values, self.written = history.values, found.first[~reads]
        self.answers = answers[self.values.kinds_at(answers) != Kind.NIL]
        self.shown = set(self.values.kinds_at(self.answers).tolist())
        """The kinds of the answers."""
        self.by_name = bool((self.values.kinds_at(found.first[reads]) != Kind.NIL).any())
        """Reads have an argument besides the key."""

    @property
    def shows_members(self) -> bool:
        """Whether reads return collections of written values, rather than single written values."""
        if not self.shown or not self.shown <= set(COLLECTIONS):
            return False
        if not (self.values.kinds_at(self.written) >= Kind.LIST).any():
            return True
        cells = (self.written, self.answers, self.values.members(self.answers))
        codes = identified(self.values, np.concatenate(cells)).codes
        written, answers, inside = np.split(codes, np.cumsum(list(map(len, cells)))[:2])
        return not np.isin(answers, written).any() and bool(np.isin(inside, written).any())

    @property
    def shows_all(self) -> bool:
        """Whether reads certainly return all written values. A list of one value could also be a register."""
        if not self.shows_members:
            return False
        once = len(identified(self.values, self.written)) == len(self.written)
        return once or bool((self.values.size[self.answers] > 1).any())

    @property
    def shows_several(self) -> bool:
        """Whether writes and reads carry pairs of register names and values, as in a multi-register."""
        if not len(self.written) or not (self._names(self.written) and self._names(self.answers)):
            return False
        codes = identified(self.values, np.concatenate((self.written, self.answers))).codes
        return self.by_name or not np.isin(codes[len(self.written) :], codes[: len(self.written)]).all()

    def _names(self, cells: Ints) -> bool:
        """Return whether all cells are maps, or lists of pairs that begin with a name."""
        kinds = self.values.kinds_at(cells)
        if (kinds == Kind.MAP).all():
            return True
        if not (kinds == Kind.LIST).all():
            return False
        values, pairs = self.values, self.values.members(cells)
        return bool(values.are_pairs(pairs).all() and values.are_texts(values.payload[pairs]).all())


def model_for(history: History) -> str | None:
    """Return the model that the operations clearly identify, or None.

    The model need not know every operation. Counters, queues and grow-only sets get no model here, because their
    own checkers demand less than linearizability.
    """
    called = {history.names[code] for code in distinct(history.f).tolist()}
    if "acquire" in called:
        return lock_model(history)
    if "txn" in called or called.isdisjoint({*READS, "cas", "contains"}):
        return None
    seen, cas = AccessPattern(history), "cas" in called
    collections = seen.shown <= set(COLLECTIONS)
    if "append" in called:
        texts = {*seen.values.kinds_at(seen.written).tolist(), *seen.shown} == {Kind.TEXT}
        return "kv-append" if texts else "list-append" if collections else None
    if "add" in called:
        return "set" if called & {"remove", "contains"} and collections else None
    if not (cas or called & {"write", "put"}) or seen.shows_members:
        return None
    return "multi-register" if seen.shows_several else "cas-register" if cas else "register"
