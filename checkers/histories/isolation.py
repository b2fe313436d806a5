"""Checks the isolation of transactions on lists and registers.

`checkers.transactions` holds the analysis, the anomalies and the consistency models. This module encodes a history
for that package, and turns its answer into a `CheckResult`.
"""

from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from itertools import chain
from typing import Annotated, Any, ClassVar

import numpy as np
from msgspec import Meta
from msgspec.structs import replace
from numpy.typing import NDArray

from checkers.arrays import Ints, Mask
from checkers.evidence.branches import LostBranches, lost_branches
from checkers.evidence.facts import RunFacts
from checkers.evidence.involved import connected
from checkers.evidence.keys import list_transactions, unknown_operations, why_not_ordered
from checkers.evidence.text import NO_FINAL_STATE, NO_RECOVERY
from checkers.histories.initial import StartOptions
from checkers.histories.micro import APPEND, READ, WRITE
from checkers.histories.text import Case, with_story
from checkers.histories.transactions import MicroOps, has_micro_ops, micro_ops
from checkers.transactions import NAMES, STRICTEST, Inferences, Transactions, check, columns
from checkers.transactions.components import available
from checkers.transactions.findings import check_result
from checkers.transactions.models import CANONICAL, without_time
from harness.api import (
    BareHistory,
    Checker,
    CheckResult,
    Finding,
    Options,
    RecordedRun,
    SettingError,
    Verdict,
    not_judged,
)
from harness.api.checker import LINEARIZABLE
from harness.history.columns.identity import identified
from harness.history.columns.values import Kind, Values, frozen
from harness.history.history import INFO, OK, History
from harness.text import first_few, plural

_CHUNK = 1 << 14
"""The number of lists examined at once."""


class _Isolation(Checker[BareHistory]):
    """Checks one workload's transactions, on the keys that only this workload's kind of write changes."""

    writes: ClassVar[int]
    """The code of the workload's writes."""

    infer = Inferences()
    start: Any = None
    levels = NAMES
    accepts = (BareHistory,)

    def fits(self, evidence: BareHistory) -> bool:
        return has_micro_ops(evidence.history, READ, self.writes)

    def check(self, evidence: BareHistory) -> CheckResult:
        asked = evidence.request.consistency
        if asked is None or asked in LINEARIZABLE:
            asked = STRICTEST
        txns, unknown = transactions(evidence.history, self.writes, start=self.start)
        result = check(txns, self.name, consistency=asked, infer=self.infer, unknown=unknown)
        figures = {name: getattr(result, name) for name in ("acknowledged", "violated", "may_hold")}
        return check_result(self.name, result, figures)


class ListAppendIsolation(_Isolation):
    """Checks the isolation of transactions that append values to lists, and read whole lists."""

    name = "list-append"
    writes = APPEND

    def __init__(self, options: Mapping[str, Any]) -> None:
        self.start = StartOptions.read(options).start
        lists = self.start.values() if isinstance(self.start, Mapping) else (self.start or [],)
        if not all(isinstance(each, list) for each in lists):
            raise SettingError("start", f"start is a list, or a list for each key, not {self.start!r}")


class _RegisterOptions(StartOptions, frozen=True):
    wfr_keys: Annotated[
        bool, Meta(description="assume that a transaction's write follows the version that it read")
    ] = False
    sequential_keys: Annotated[
        bool, Meta(description="assume that each client sees a register's versions in order")
    ] = False
    linearizable_keys: Annotated[
        bool, Meta(description="assume that all clients see a register's versions in real-time order")
    ] = False


class RwRegisterIsolation(_Isolation):
    """Checks the isolation of transactions that write values to registers, and read them."""

    name = "rw-register"
    writes = WRITE

    def __init__(self, options: Mapping[str, Any]) -> None:
        read = _RegisterOptions.read(options)
        self.start = read.start
        self.infer = Inferences(**{name: getattr(read, name) for name in Inferences.__struct_fields__})


class ModelOptions(Options, frozen=True):
    """The options of a checker that holds a run's transactions to a consistency model."""

    consistency: Annotated[str | None, Meta(description="another model than the system's own")] = None

    def __post_init__(self) -> None:
        if self.consistency not in (None, *NAMES):
            raise SettingError("consistency", f"there is no model {self.consistency!r}", NAMES)

    def model(self, run: RecordedRun) -> str:
        """Return the model. The system's own covers no order in time if the run's reads may be stale."""
        if self.consistency:
            return CANONICAL[self.consistency]
        promised = CANONICAL[run.contract.isolation]
        return without_time(promised) if RunFacts(run).why_not_linearizable() else promised


class RunTransactions(Checker[RecordedRun]):
    """Checks that a run's transactions on lists keep the consistency model that the system promises.

    Other keys are left out: an anomaly among the lists is an anomaly whatever the other keys show. Unless the run
    must be linearizable, only the surviving history counts (see `checkers.evidence.branches`). Without scipy the
    checker still reports anomalies that need no cycle. If it finds none, it judges nothing.
    """

    name = "transactions"
    position = 12

    def __init__(self, options: Mapping[str, Any] = {}) -> None:
        self._options = ModelOptions.read(options)

    def fits(self, run: RecordedRun) -> bool:
        return "txn" in run.history.names

    def check(self, run: RecordedRun) -> CheckResult:
        if why := NO_RECOVERY if run.left_down else unknown_operations(run):
            return not_judged(self.name, why)
        lost = LostBranches()
        if why_not_ordered(run):
            if run.survivor is None:
                return not_judged(self.name, NO_FINAL_STATE)
            lost = lost_branches(run)
        txns, orphans = list_transactions(run, lost.ids), _orphans(run, lost)
        if not (txns.f[txns.outcome[txns.owner] == OK] == columns.READ).any() and not orphans:
            return not_judged(self.name, "no list was read" + " in the surviving history" * bool(lost.ids))
        result = check(txns, ListAppendIsolation.name, consistency=self._options.model(run))
        if result.verdict is Verdict.INCONCLUSIVE and not available() and not orphans:
            return not_judged(self.name, result.reason)
        figures = {"consistency": result.consistency, "left_out": len(lost.ids)}
        found = check_result(self.name, result, figures)
        words = f"held to {result.consistency}: {found.summary}"
        if lost.ids:
            words += f"; the answers to {len(lost.ids)} of them belong to a lost branch, and are left out"
        for orphan in orphans:
            words += f"; {orphan.title}"
            found = replace(found, verdict=orphan.verdict, findings=(orphan, *found.findings))
        return connected(run, replace(found, summary=words))


def _orphans(run: RecordedRun, lost: LostBranches) -> list[Finding]:
    """Report the transactions that outlived a write which they had read. Even read committed forbids that."""
    title = f"{plural(len(lost.orphans), 'transaction')} survived, but had read a write that was lost"

    def cases() -> Iterator[Case]:
        for reader, write in lost.orphans:
            what = f"survived, but had read {write.element}, which was lost"
            rows = [int(np.flatnonzero(run.history.id == each)[0]) for each in (write.id, reader.id)]
            yield f"operation {reader.id} {what}", what, rows

    return with_story(run.history, "read-lost-write", title, cases(), len(lost.orphans))


def transactions(history: History, writes: int, *, start: Any = None) -> tuple[Transactions, str]:
    """Return the transactions on the keys with this kind of write, and a note on what was not understood.

    O(n log n), or O(n) if keys and values are dense integers.
    """
    micro = micro_ops(history)
    values, lists = history.values, writes == APPEND
    unknown = dict(micro.unknown)
    kept, misusing = _own(micro, writes, values)
    if len(misusing):
        name = "a key used both as a list and as a register"
        unknown[name] = history.id[micro.rows[misusing]].tolist()
    parts = np.bincount(micro.of[kept], minlength=len(micro.rows))
    rows = micro.rows[parts > 0]
    f, cell = micro.f[kept], micro.value[kept]
    encoded = _Encoded(values, f, cell, lists=lists, numbers=start is None)
    keys, elements, held = _Names(values, micro.keys), encoded.elements, None
    if encoded.names is not None and start is not None:
        elements, held = _held(start, keys, encoded.names, elements, lists=lists)
    known = history.outcome[rows] != INFO
    txns = Transactions(
        id=history.id[rows],
        process=history.process[rows].astype(np.int64),
        call_ns=history.call_ns[rows],
        return_ns=np.where(known, history.return_ns[rows], columns.NEVER),
        outcome=history.outcome[rows],
        bounds=np.concatenate(([0], np.cumsum(parts[parts > 0]))),
        f=np.where(f == READ, columns.READ, columns.WRITE).astype(np.uint8),
        key=micro.key[kept],
        value=encoded.value,
        start=encoded.start,
        size=encoded.size,
        elements=elements,
        keys=keys,
        values=encoded.names,
        held=held,
    )
    named = (f"{name} (operation {first_few(operations, 1)})" for name, operations in unknown.items())
    return txns, "; ".join(f"{each} is not understood, so its keys are not judged" for each in named)


class _Encoded:
    """The written and read values as codes, in the columns of `Transactions`.

    With `numbers`, integers may be their own codes, which avoids a copy. Then `names` is None.
    """

    def __init__(self, values: Values, f: NDArray[np.uint8], cell: Ints, *, lists: bool, numbers: bool):
        shown = np.flatnonzero((f == READ) & (cell >= 0)) if lists else np.zeros(0, np.int64)
        alone = f != READ if lists else cell >= 0  # nil can be an element of a list
        self.value = np.full(len(cell), columns.NIL, np.int64)
        self.start, self.size = np.zeros((2, len(cell)), np.int64)
        self.start[shown], self.size[shown] = values.payload[cell[shown]], values.size[cell[shown]]
        self.names: _Names | None = None
        if numbers and _whole(values, cell[alone], cell[shown]):
            self.value[alone], self.elements = values.payload[cell[alone]], values.payload
        else:
            cells = np.concatenate((cell[alone], values.members(cell[shown])))
            found = identified(values, cells)
            self.value[alone], self.elements = np.split(found.codes, [int(np.count_nonzero(alone))])
            self.start, self.names = np.cumsum(self.size) - self.size, _Names(values, cells[found.first])


def _whole(values: Values, cells: Ints, lists: Ints) -> bool:
    """Return whether all these cells, and all members of these lists, are integers."""
    members = (values.members(lists[first : first + _CHUNK]) for first in range(0, len(lists), _CHUNK))
    return all((values.kinds_at(each) == Kind.INT).all() for each in chain([cells], members))


class _Names(Sequence[Any]):
    """Values by code. They are decoded on demand, because most checks never need them."""

    def __init__(self, values: Values, cells: Ints) -> None:
        self._values = values
        self._cells = cells
        self._more: list[Any] = []

    def __len__(self) -> int:
        return len(self._cells) + len(self._more)

    def __getitem__(self, code: Any) -> Any:
        here = code < len(self._cells)
        return frozen(
            self._values.get(int(self._cells[code])) if here else self._more[code - len(self._cells)]
        )

    def __iter__(self) -> Iterator[Any]:
        return map(frozen, (*self._values.objects(self._cells), *self._more))

    @cached_property
    def _codes(self) -> dict[str, int]:
        return {repr(value): code for code, value in enumerate(self)}

    def code(self, value: Any) -> int:
        """Return a value's code, and assign one if necessary."""
        code = self._codes.setdefault(repr(frozen(value)), len(self))
        if code == len(self):
            self._more.append(value)
        return code


def _held(
    start: Any, keys: _Names, names: _Names, elements: Ints, *, lists: bool
) -> tuple[Ints, tuple[Ints, Ints]]:
    """Append the initial contents to `elements`. Also return the start and size of each key's contents."""
    by_key = {str(key): held for key, held in start.items()} if isinstance(start, Mapping) else None
    more: list[int] = []
    spans: dict[str, tuple[int, int]] = {}
    for key, held in by_key.items() if by_key is not None else (("", start),):
        initial = held if lists else [] if held is None else [held]
        spans[key] = (len(elements) + len(more), len(initial))
        more += [names.code(each) for each in initial]
    encoded = [spans[""]] * len(keys) if by_key is None else [spans.get(str(key), (0, 0)) for key in keys]
    first, size = np.array(encoded, np.int64).reshape(-1, 2).T
    return np.concatenate((elements, np.array(more, np.int64))), (first, size)


def _own(micro: MicroOps, writes: int, values: Values) -> tuple[Mask, Ints]:
    """Return which parts use the workload's keys, and the transactions that misuse those keys.

    A key that is never written belongs to the workload whose type of value it shows.
    """
    is_list = np.isin(values.kinds_at(micro.value), (Kind.LIST, Kind.NIL))
    other = (micro.f == READ) & (~is_list if writes == APPEND else is_list & (micro.value >= 0))
    other |= (micro.f != READ) & (micro.f != writes)
    written, mixed = np.zeros((2, len(micro.keys)), np.bool_)
    written[micro.key[micro.f == writes]] = True
    if writes == WRITE:
        other &= ~((micro.f == READ) & written[micro.key])  # a register may hold a list
    mixed[micro.key[other]] = True
    misusing = np.unique(micro.of[other & written[micro.key]])
    return ~mixed[micro.key], misusing
