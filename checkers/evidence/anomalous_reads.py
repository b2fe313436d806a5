"""Finds reads that contradict the final state.

Each read costs a few set operations. A read that agrees with the final state takes no memory.
"""

from array import array
from collections import defaultdict
from collections.abc import Iterable, Sequence

import numpy as np
from msgspec import Struct

from checkers.evidence.facts import RunFacts
from checkers.evidence.text import at
from harness.api import Element, Operation, Outcome, Permit, RecordedRun, Visibility
from harness.history.history import FAIL, OK


class Sighting(Struct, frozen=True, kw_only=True):
    """The first read that showed an element."""

    id: int
    process: int
    node: str | None
    call_ns: int
    return_ns: int

    @classmethod
    def of(cls, read: Operation) -> "Sighting":
        """Return the sighting of an answered read."""
        assert read.return_ns is not None, "an answered read has returned"
        return cls(
            id=read.id, process=read.process, node=read.node, call_ns=read.call_ns, return_ns=read.return_ns
        )

    @property
    def read(self) -> str:
        """The read, as the subject of a sentence."""
        return "a read" if self.node is None else f"a read of {self.node}"

    def __str__(self) -> str:
        where = "" if self.node is None else f" on {self.node}"
        return f"{at(self.return_ns)}: read{where} by process {self.process} (operation {self.id})"


class Disorder(Struct, frozen=True, kw_only=True):
    """A read of a list that contradicts the final one: it showed `second` without, or before, `first`."""

    key: str
    first: int
    second: int
    missing: bool
    sighting: Sighting


class Sightings:
    """Suspicious elements, each with the first read that showed it. Use `run.derived(Sightings)`.

    `absent` elements are missing from the final state of their key. `refused` elements come from a failed write.
    `repeated` elements occur twice in a list. `disorders` are reads whose order contradicts the final list.
    """

    def __init__(self, run: RecordedRun) -> None:
        self.absent: dict[Element, Sighting] = {}
        self.last_shown: dict[Element, dict[str, int]] = {}
        """For each `absent` element: when the last read that showed it was called, by node."""
        self.reads: dict[tuple[str, str], list[Sighting]] = defaultdict(list)
        """Each `get`, and each `peek` of a promoted node, by node and key. Only for keys that lack a write."""
        self.any_shown = False
        """Whether a read showed an element before the clients stopped."""
        self.saw_absent = array("q")
        """The ids of all reads that showed an `absent` element."""
        self.refused: dict[Element, Sighting] = {}
        self.repeated: dict[Element, Sighting] = {}
        self.disorders: list[Disorder] = []
        facts = RunFacts(run)
        self._run = run
        self._final = facts.ledger.final
        self._order = _Order(facts)
        self._refused: dict[str, set[int]] = {}
        for write in facts.ledger.writes(facts.ledger.outcome == FAIL):
            self._refused.setdefault(write.key, set()).add(write.value)
        lossy = {
            facts.ledger.keys[code] for code in np.unique(facts.ledger.key[~facts.ledger.present]).tolist()
        }
        promoted = {node for injection in facts.promotions for node in injection.targets}
        for operation in run.history:
            kinds = ("get", "peek") if operation.node in promoted else ("get",)
            if lossy and operation.node and operation.outcome is Outcome.OK and operation.f in kinds:
                for key in lossy.intersection(
                    operation.args[0] if operation.f == "peek" else operation.args[:1]
                ):
                    self.reads[operation.node, key].append(Sighting.of(operation))
            shown: dict[str, list[int]] = {}
            for key, value in run.workload.sees(operation) if operation.outcome is Outcome.OK else ():
                shown.setdefault(key, []).append(value)
            if shown and operation.call_ns < run.stopped_ns:
                self.any_shown = True
            for key, values in shown.items():
                self._see_key(key, values, operation)

    def _see_key(self, key: str, values: list[int], read: Operation) -> None:
        distinct = set(values)
        final, refused = self._final.get(key), self._refused.get(key)
        if final is not None and (absent := distinct.difference(final)):
            _note(self.absent, key, absent, read)
            self.saw_absent.append(read.id)
            for value in absent if read.node else ():
                shown = self.last_shown.setdefault((key, value), {})
                shown[str(read.node)] = max(read.call_ns, shown.get(str(read.node), 0))
        eager = (
            self._run.contract.reads.peek_shows_pending_writes
            and read.f == "peek"
            and read.call_ns < self._run.stopped_ns
        )
        if refused is not None and not eager and not distinct.isdisjoint(refused):
            _note(self.refused, key, distinct & refused, read)
        if len(distinct) < len(values):
            _note(self.repeated, key, {value for value in distinct if values.count(value) > 1}, read)
        disorder = self._order.contradiction(key, values, read)
        if disorder is not None:
            self.disorders.append(disorder)


def _note(found: dict[Element, Sighting], key: str, values: Iterable[int], read: Operation) -> None:
    for value in sorted(values):
        found.setdefault((key, value), Sighting.of(read))


class _Order:
    """Finds reads of lists that certainly contradict the final list.

    Two acknowledged appends that survive keep their order. But a stale primary may have accepted and shown another
    attempt of the same call. So after a failover, order is judged only if every readable write had enough copies
    to survive.
    """

    def __init__(self, facts: RunFacts) -> None:
        self._facts, self._ledger = facts, facts.ledger
        self._judged = not facts.primary_may_change or _shows_only_what_survives(facts)

    def contradiction(self, key: str, values: Sequence[int], read: Operation) -> Disorder | None:
        """Return how a read of a list contradicts the final one, or None if that is not certain."""
        final = self._ledger.final.get(key)
        if not self._judged or final is None or key not in self._ledger.lists:
            return None
        if (
            read.f == "peek"
            and self._facts.contract.reads.peek_shows_pending_writes
            and self._facts.primary_may_change
        ):
            return None
        if tuple(values) == final[: len(values)]:
            return None
        acked = self._acknowledged(key)
        settled = [value for value in final if acked.get(value, read.call_ns) < read.call_ns]
        known = set(settled)
        shown = [value for value in dict.fromkeys(values) if value in known]
        if shown == settled[: len(shown)]:
            return None
        expected, found = next(pair for pair in zip(settled, shown, strict=False) if pair[0] != pair[1])
        return Disorder(
            key=key, first=expected, second=found, missing=expected not in shown, sighting=Sighting.of(read)
        )

    def _acknowledged(self, key: str) -> dict[int, int]:
        """Return when each element of a list was acknowledged."""
        ledger, rows = self._ledger, self._facts.rows_of(key)
        rows = rows[ledger.outcome[rows] == OK]
        return dict(zip(ledger.value[rows].tolist(), ledger.return_ns[rows].tolist(), strict=True))


def _shows_only_what_survives(facts: RunFacts) -> bool:
    return (
        facts.contract.reads.visibility is Visibility.ON_ACK
        and Permit.FAILOVER_SUFFIX not in facts.contract.permits
        and not facts.operator_promoted
        and not facts.ledger.degraded.any()
    )
