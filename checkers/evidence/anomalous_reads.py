"""Finds reads that contradict the final state, which is the data read from the primary at the end of the run.

`AnomalousReads` examines the reads that are not *regular* (see `OrdinaryReads`), and collects four kinds of
anomalies: an element that the final state lacks (`absent`), an element whose write failed (`refused`), an element
that occurs twice in one list (`repeated`), and a list that contradicts the final order (`order_violations`). It
gives no verdict. `dirty_reads` examines the first kind, and `checkers.durability.integrity` examines all four. It
also fills `last_shown`, `reads` and `peeks`, which `checkers.durability.black_box_evidence` uses as evidence about
lost writes.

An *element* is one value written to one key. A `get` is a read from the primary, and a `peek` is a read from a
node that the client chooses.
"""

from array import array
from collections import Counter, defaultdict
from collections.abc import Container, Iterable, Mapping, Sequence

from msgspec import Struct

from checkers.evidence.exemptions import Rule
from checkers.evidence.facts import RunFacts
from checkers.evidence.ledger import keys_read
from checkers.evidence.ordinary_reads import OrdinaryReads
from checkers.evidence.read_guarantees import ReadGuarantees
from checkers.evidence.surviving_writes import SurvivingWrites
from harness.api.checker import Element, Operation
from harness.api.workload import DELETED
from harness.history.operation import FAIL


class OrderViolation(Struct, frozen=True, kw_only=True):
    """A read that contradicts the final order of a list, in which `first` precedes `second`."""

    key: str
    first: int
    second: int
    missing: bool
    """True if the read showed `second` without `first`, and False if it showed them in reverse order."""
    read: Operation
    rule: Rule | None
    """The rule that permits the read, if there is one."""


class Peek(Struct, frozen=True):
    """A read from a specific node. Of the surviving writes that it showed, the last was invoked at `newest_ns`."""

    read: Operation
    newest_ns: int


class AnomalousReads:
    """The reads of a run that contradict its final state. Get an instance with `facts.derived(AnomalousReads)`."""

    def __init__(self, facts: RunFacts) -> None:
        self.absent: dict[Element, Operation] = {}
        """Maps each element that was read but is missing from the final state to the first read that showed it."""
        self.last_shown: dict[Element, dict[str, int]] = {}
        """For each `absent` element and each node, when the last read that showed the element was invoked."""
        self.reads: dict[tuple[str, str], list[Operation]] = defaultdict(list)
        """The reads, anomalous or not, of each key that lacks a write in the final state, by node and key.
        A `peek` is included only if its node was the target of a promotion. If the missing write is a delete,
        only the reads that show the key are included."""
        self.peeks: dict[str, list[Peek]] = defaultdict(list)
        """For each list that lacks a write in the final state, its peeks while the clients worked."""
        ordinary = facts.derived(OrdinaryReads)
        is_early = facts.history.columns.call_ns < facts.stopped_ns
        self.any_shown = bool((ordinary.shows_anything & is_early).any())
        """Whether any read returned an element while the workload was still running."""
        self.absent_read_ids = array("q")
        """The ids of all reads that showed an `absent` element."""
        self.refused: dict[Element, Operation] = {}
        """The first read of each element whose write had failed."""
        self.repeated: dict[Element, Operation] = {}
        """The first read that showed an element twice in one list."""
        self.order_violations: list[OrderViolation] = []
        self._facts = facts
        self._final = facts.ledger.final
        self._surviving = SurvivingWrites(facts)
        self._failed_values: dict[str, set[int]] = {}
        for write in facts.ledger.writes(facts.ledger.outcome == FAIL):
            self._failed_values.setdefault(write.key, set()).add(write.value)
        self._erased_keys = facts.ledger.keys_of(facts.ledger.erased)
        for read in facts.history.select(ordinary.irregular):
            for key, values in self._shown(read).items():
                self._examine_key(key, values, read)
        self._record_reads_of_missing_writes()

    def _shown(self, read: Operation) -> dict[str, list[int]]:
        """Return the values of each key for which a read returned any."""
        return {key: values for key, values in self._facts.workload.sees_by_key(read) if values}

    def _record_reads_of_missing_writes(self) -> None:
        facts = self._facts
        ledger = facts.ledger
        incomplete_keys = ledger.keys_of(ledger.missing())
        if not incomplete_keys:
            return
        revived_keys = ledger.keys_of(ledger.lost() & (ledger.value == DELETED))
        promoted = {node for injection in facts.promotions for node in injection.targets}
        reads = facts.derived(OrdinaryReads).of_keys(incomplete_keys) & facts.history.columns.named(
            "get", "peek"
        )
        for read in facts.history.select(reads):
            keys = incomplete_keys.intersection(keys_read(read))
            shown = self._shown(read)
            if read.node and (read.f == "get" or read.node in promoted):
                for key in keys:
                    if key in shown or key not in revived_keys:
                        self.reads[read.node, key].append(read)
            if read.f == "peek":
                self._record_peek(keys, shown, read)
                self._record_applied_deletes(keys & revived_keys, shown, read)

    def _record_peek(self, keys: Iterable[str], shown: Mapping[str, list[int]], read: Operation) -> None:
        lists = [key for key in keys if key in self._facts.ledger.lists]
        if not lists or read.call_ns >= (self._facts.state.workload.stopped_ns or self._facts.stopped_ns):
            return
        calls_ns = (self._surviving.call_ns(key, values[-1]) for key, values in shown.items())
        peek = Peek(read, max(calls_ns, default=0))
        for key in lists:
            self.peeks[key].append(peek)

    def _record_applied_deletes(self, keys: Iterable[str], shown: Container[str], read: Operation) -> None:
        """Record the lost deletes whose keys were absent from the recovered primary in an earlier ending.

        In any other read, an absent key does not show the delete, because the node may never have had the key.
        """
        state = self._facts.state
        is_earlier_ending = (state.workload.stopped_ns or 0) <= read.call_ns < (state.ending_ns or 0)
        if not (is_earlier_ending and read.node and read.node == state.primary_before_ending):
            return
        for key in keys:
            if key in shown:  # at an earlier read, the node may not yet have applied the key's write
                self.last_shown.pop((key, DELETED), None)
            else:
                self.last_shown[key, DELETED] = {read.node: read.call_ns}

    def _examine_key(self, key: str, values: list[int], read: Operation) -> None:
        """Record the anomalies in the `values` that one read showed for one key."""
        distinct = set(values)
        final = self._final.get(key)
        failed_values = self._failed_values.get(key)
        absent = None if final is None else distinct.difference(final)
        if absent and key in self._erased_keys:
            absent.difference_update(self._facts.ledger.value[self._facts.rows_of(key)].tolist())
        if absent:
            _record_first_read(self.absent, key, absent, read)
            self.absent_read_ids.append(read.id)
            if read.node:
                for value in absent:
                    shown_ns = self.last_shown.setdefault((key, value), {})
                    shown_ns[read.node] = max(read.call_ns, shown_ns.get(read.node, 0))
        shows_pending = self._facts.contract.reads.peek_shows_pending_writes
        may_be_pending = shows_pending and read.f == "peek" and read.call_ns < self._facts.stopped_ns
        if failed_values is not None and not may_be_pending and not distinct.isdisjoint(failed_values):
            _record_first_read(self.refused, key, distinct & failed_values, read)
        if len(distinct) < len(values):
            repeated = {value for value, count in Counter(values).items() if count > 1}
            _record_first_read(self.repeated, key, repeated, read)
        disorder = self._find_disorder(key, values, read)
        if disorder is not None:
            self.order_violations.append(disorder)

    def _find_disorder(self, key: str, values: Sequence[int], read: Operation) -> OrderViolation | None:
        """Return the first place at which a read contradicts the final list, or None if there is none."""
        final = self._final.get(key)
        if final is None or key not in self._facts.ledger.lists:
            return None
        if tuple(values) == final[: len(values)]:
            return None
        # Compare only the values that were acknowledged before the read began.
        writes = self._surviving.before(key, read.call_ns)
        disorder = self._compare_order(key, values, read, {write.value for write in writes})
        if disorder is None or disorder.rule is not Rule.SEVERAL_WRITERS:
            return disorder
        # The permitted difference may hide a forbidden one.
        for group in self._facts.derived(ReadGuarantees).ordered_groups(writes):
            group_disorder = self._compare_order(key, values, read, {write.value for write in group})
            if group_disorder and group_disorder.rule is None:
                return group_disorder
        return disorder

    def _compare_order(
        self, key: str, values: Sequence[int], read: Operation, acknowledged: Container[int]
    ) -> OrderViolation | None:
        """Return None if a read shows a prefix of the `acknowledged` values in their final order."""
        writes = self._surviving.of(key).by_value
        final_order = [value for value in self._final[key] if value in acknowledged]
        read_order = [value for value in dict.fromkeys(values) if value in acknowledged]
        if read_order == final_order[: len(read_order)]:
            return None
        expected, actual = next(
            pair for pair in zip(final_order, read_order, strict=False) if pair[0] != pair[1]
        )
        return OrderViolation(
            key=key,
            first=expected,
            second=actual,
            missing=expected not in read_order,
            read=read,
            rule=self._facts.derived(ReadGuarantees).rule_for_disorder(
                read, writes[expected], writes[actual]
            ),
        )


def _record_first_read(
    first_reads: dict[Element, Operation], key: str, values: Iterable[int], read: Operation
) -> None:
    for value in sorted(values):
        first_reads.setdefault((key, value), read)
