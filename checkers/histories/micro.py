"""The names of micro-operations (`[:r 1 nil]`, `[:append 2 3]`), and the slow path for unusual transactions.

An answer may leave out parts of the call. A part may lack its value (`[:r :x]`), or do something unknown
(`[:delete :z]`, `[:incr :x 3]`, `[:r [:> 5] [6 7]]`). After an unknown change, a key's value is unknown, so no
checker may draw conclusions from that key.
"""

import re
from collections.abc import Mapping, Sequence

from msgspec import Struct

from checkers.transactions.columns import READS, WRITES
from harness.history.columns.values import Kind, frozen
from harness.history.history import FAIL, OK, History

READ, WRITE, APPEND, OTHER = range(4)
"""The codes of micro-operations."""

CODES = dict.fromkeys(READS, READ) | dict.fromkeys(WRITES, WRITE) | {"append": APPEND}

ONE_KEY = frozenset(
    {"add", "at_least", "cas", "del", "delete", "rem", "remove"}
    | {"dec", "decr", "decrement", "inc", "incr", "increment", "sub"}
)
"""Other micro-operations whose names show that they change only their first key."""

OURS = frozenset(("add", "at_least", "cas", "increment"))
"""What our own workloads do to sets, registers and counters. Other checkers judge these."""


_OPERATOR = re.compile(r"\W+|and|between|in|like|not|or|where")
"""The first word of a predicate that stands in place of a key."""


class _Part(Struct, frozen=True, kw_only=True):
    """A micro-operation: its name, and the cells of its key and its other members."""

    name: str
    members: Sequence[int] = ()

    @property
    def f(self) -> int:
        f = CODES.get(self.name, OTHER)
        return f if len(self.members) == 2 or (f == READ and len(self.members) == 1) else OTHER


class IrregularParser:
    """Parses unusual transactions one at a time.

    `parts` collects (row, code, key cell, value cell). `touched` holds the cells of keys
    with unknown changes, and `everything` means that any key may have changed. `unknown` maps the name of each
    unknown part to the ids of its operations.
    """

    def __init__(self, history: History) -> None:
        self._history = history
        self._values = history.values
        self.parts: list[tuple[int, int, int, int]] = []
        self.touched: list[int] = []
        self.everything = False
        self.unknown: dict[str, list[int]] = {}

    def add(self, row: int) -> None:
        """Add a transaction."""
        history = self._history
        asked = self._listed(int(history.args[row])) if history.arity[row] == 1 else None
        answered = self._listed(int(history.value[row])) if history.outcome[row] == OK else None
        parts = answered if asked is None else asked
        if parts is None:
            self._not_understood(row, _Part(name=f"{history.names[history.f[row]]} without its parts"))
            return
        answers = self._matched(parts, answered or ())
        if answers is None:
            for part in (*parts, *(answered or ())):
                self._not_understood(row, _Part(name="an answer of other parts", members=part.members[:1]))
            return
        for place, part in enumerate(parts):
            self._add_part(row, part, answers.get(place))

    def add_plain(self, row: int) -> None:
        """Add a plain operation, such as `append x 3`, as a transaction with one part."""
        history, values = self._history, self._values
        first, count, answer = int(history.args[row]), int(history.arity[row]), int(history.value[row])
        members: Sequence[int] = range(first, first + count)
        if count == 1 and values.kind[first] == Kind.LIST:  # Jepsen's pairs of a key and a value
            members = self._children(first)
            answer = self._children(answer)[-1] if answer >= 0 and values.size[answer] == 2 else -1
        part = _Part(name=history.names[history.f[row]], members=members)
        if part.name in READS and not members:
            self._note(row, part.name)
        else:
            self._add_part(row, part, _Part(name=part.name, members=(*members[:1], answer)))

    def _listed(self, cell: int) -> list[_Part] | None:
        """Return the parts of a transaction, or None if the cell is no list."""
        values = self._values
        if cell < 0 or values.kind[cell] != Kind.LIST:
            return None
        return [self._part(each) for each in self._children(cell)]

    def _part(self, cell: int) -> _Part:
        values = self._values
        if values.kind[cell] == Kind.LIST and values.size[cell]:
            name, *members = self._children(cell)
            if values.kind[name] in (Kind.TEXT, Kind.KEYWORD):
                return _Part(name=str(values.get(name)), members=members)
        return _Part(name=str(values.get(cell)))

    def _children(self, cell: int) -> range:
        first = int(self._values.payload[cell])
        return range(first, first + int(self._values.size[cell]))

    def _add_part(self, row: int, part: _Part, answer: _Part | None) -> None:
        outcome = self._history.outcome[row]
        if part.f == OTHER or self._is_predicate(part.members[0]):
            if outcome != FAIL:
                self._not_understood(row, part)
            return
        key, value = part.members[0], part.members[-1]
        if part.f == READ and outcome == OK:
            if answer is None or len(answer.members) < 2:
                return
            value = answer.members[1]
        self.parts.append((row, part.f, key, value))

    def _is_predicate(self, key: int) -> bool:
        kind = self._values.kind[key]
        if kind != Kind.LIST:
            return bool(kind > Kind.LIST)
        name = self._values.get(key)[:1]
        return bool(name and isinstance(name[0], str) and _OPERATOR.fullmatch(name[0]))

    def _not_understood(self, row: int, part: _Part) -> None:
        """Note a part that is not understood, and the keys that it may have changed."""
        if self._history.logged is None or part.name not in OURS:
            self._note(row, part.name)
        scalars = [cell for cell in part.members if self._values.kind[cell] < Kind.LIST]
        if part.f == READ:
            return
        if not part.members or part.members[0] not in scalars:
            self.everything = True
        self.touched += scalars[:1] if part.name in ONE_KEY else scalars

    def _note(self, row: int, name: str) -> None:
        self.unknown.setdefault(name, []).append(int(self._history.id[row]))

    def _matched(self, asked: Sequence[_Part], answered: Sequence[_Part]) -> Mapping[int, _Part] | None:
        """Return the answer of each called part for which the match is unambiguous.

        Returns None if the answers are no subsequence of the called parts.
        """
        first = self._in_order(asked, answered)
        last = self._in_order(asked[::-1], answered[::-1])
        if first is None or last is None:
            return None
        ends = {len(asked) - 1 - place: len(answered) - 1 - answer for place, answer in last.items()}
        return {place: answered[answer] for place, answer in first.items() if ends.get(place) == answer}

    def _in_order(self, asked: Sequence[_Part], answered: Sequence[_Part]) -> dict[int, int] | None:
        found: dict[int, int] = {}
        for place, part in enumerate(asked):
            if len(found) < len(answered) and self._answers(part, answered[len(found)]):
                found[place] = len(found)
        return found if len(found) == len(answered) else None

    def _answers(self, asked: _Part, answered: _Part) -> bool:
        get = self._values.get
        if CODES.get(asked.name, asked.name) != CODES.get(answered.name, answered.name):
            return False
        if asked.f == OTHER:
            return True
        if not answered.members or frozen(get(asked.members[0])) != frozen(get(answered.members[0])):
            return False
        if asked.f == READ or len(answered.members) < 2:
            return True
        value = frozen(get(answered.members[1]))
        return value is None or isinstance(value, bool) or value == frozen(get(asked.members[1]))
