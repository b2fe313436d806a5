"""Estimates when the data of a node went wrong, so that an explanation can name the faults around that time.

The final reads may come long after the cause, and a lagging node receives a write long after its acknowledgement.
Earlier reads and the offsets in the status samples give better times.
"""

import math
from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Sequence
from itertools import product
from operator import attrgetter

from msgspec import Struct

from checkers.evidence.facts import RunFacts
from checkers.evidence.ledger import LedgerRow
from checkers.evidence.ordinary_reads import OrdinaryReads
from checkers.evidence.text import at
from harness.api.checker import RecordedRun, Role, StatusSample
from harness.api.suspects import Lead, only_fault

_MOST_WRITES = 20
"""`find_arrivals` examines about this many writes, which are evenly spaced."""

_MOST_DELAYS = 3


class Arrivals(Struct, frozen=True):
    """When some writes reached some nodes."""

    times_ns: list[int]
    delayed_by: list[int]
    """The ids of the faults after which a lagging node received most of the writes, or the last ones. Such a
    fault may have interrupted a transfer of data, and the node may later have passed the damage on."""


class Reversal(Struct, frozen=True):
    """A node showed a write for the last time at `shown_ns`, and its next read lacked the write at `lacked_ns`."""

    node: str
    shown_ns: int
    lacked_ns: int

    def lead(self, run: RecordedRun) -> Lead | None:
        """Return the fault that acted on the node between the two reads, if there was only one."""
        if (fault := only_fault(run.injections, [self.node], self.shown_ns, self.lacked_ns)) is None:
            return None
        reads = f"{self.node} had the write at {at(self.shown_ns)} and lacked it at {at(self.lacked_ns)}"
        return Lead(fault, f"{reads}, and no other fault acted on {self.node} in between.")


class ShortLog(Struct, frozen=True):
    """The status of a `primary` whose log is shorter than that of the `former` primary before a lost write."""

    primary: StatusSample
    former: StatusSample


def find_reversal(facts: RunFacts, nodes: Collection[str], write: LedgerRow) -> Reversal | None:
    """Return the first of the nodes' permanent losses of a write that their own reads had shown."""
    shown_ns: dict[str, int] = {}
    lacked_ns: dict[str, int] = {}
    for read in facts.history.select(facts.derived(OrdinaryReads).of_keys([write.key])):
        node = read.node
        if node is None or node not in nodes or read.f not in ("get", "peek") or read.call_ns < write.end_ns:
            continue
        values = [value for key, value in facts.workload.sees(read) if key == write.key]
        has_write = not values if write.is_delete else write.value in values
        if has_write:
            shown_ns[node] = read.call_ns
            lacked_ns.pop(node, None)
        elif node in shown_ns and read.call_ns > shown_ns[node]:
            lacked_ns.setdefault(node, read.end_ns)
    reversals = (Reversal(node, shown_ns[node], at_ns) for node, at_ns in lacked_ns.items())
    return min(reversals, key=attrgetter("lacked_ns"), default=None)


def find_short_log(run: RecordedRun, writes: Sequence[LedgerRow]) -> ShortLog | None:
    """Return the first status sample that shows a primary without the last of these consecutive lost writes.

    A write lies beyond the offset that its primary had reported before the write was invoked.
    """
    last = max(writes, key=attrgetter("call_ns"))
    samples = [sample for sample in run.statuses if sample.role is Role.PRIMARY and sample.offset is not None]
    samples.sort(key=attrgetter("at_ns"))
    count = bisect_right(samples, last.call_ns, key=attrgetter("at_ns"))
    former = next((sample for sample in reversed(samples[:count]) if last.node in (None, sample.node)), None)
    if former is None:
        return None
    for sample in samples[count:]:
        is_shorter = (sample.offset or 0) < (former.offset or 0)
        if is_shorter and sample.at_ns > last.end_ns and sample.epoch >= former.epoch:
            return ShortLog(sample, former)
    return None


def find_arrivals(run: RecordedRun, nodes: Iterable[str], calls_ns: Iterable[int], *, by_ns: int) -> Arrivals:
    """Return when the nodes reported offsets that cover the writes invoked at `calls_ns`, up to `by_ns`."""
    earlier_ns = sorted(call_ns for call_ns in calls_ns if call_ns <= by_ns)
    examined_ns = earlier_ns[:: 1 + len(earlier_ns) // _MOST_WRITES] + earlier_ns[-1:]
    times_ns = set()
    weights = Counter[int]()
    for node, call_ns in product(nodes, examined_ns):
        reached_ns = _reached_ns(run, node, call_ns)
        on_node = [fault for fault in run.injections if node in fault.targets]
        if reached_ns > by_ns:
            if any(fault.from_ns < reached_ns and by_ns < (fault.until_ns or math.inf) for fault in on_node):
                continue
            reached_ns = by_ns  # a read can show a write before the next status sample does
        times_ns.add(reached_ns)
        delays = sorted(
            (fault.from_ns, fault.id) for fault in on_node if call_ns < fault.from_ns < reached_ns
        )
        # The last fault may only have interrupted the restart after the one before it.
        for weight, (_, id_) in zip((2, 1), reversed(delays), strict=False):
            weights[id_] += weight
    most_delaying = [id_ for id_, _ in weights.most_common(_MOST_DELAYS)]
    # The last transfer may have brought few of the writes, and have destroyed those that the node already had.
    in_time_order = sorted(run.injections, key=attrgetter("from_ns"))
    latest = [fault.id for fault in in_time_order if fault.id in weights][-1:]
    return Arrivals(sorted(times_ns), list(dict.fromkeys(most_delaying + latest)))


def _reached_ns(run: RecordedRun, node: str, call_ns: int) -> int:
    """Return when a node's log first grew beyond what the primary had at `call_ns`, or `call_ns` if unknown."""
    primary_offset = None
    for sample in run.statuses:
        if sample.offset is None:
            continue
        if sample.at_ns <= call_ns:
            if sample.role is Role.PRIMARY:
                primary_offset = sample.offset
        elif sample.node == node and primary_offset is not None and sample.offset > primary_offset:
            return sample.at_ns
    return call_ns


def first_gap(facts: RunFacts, node: str, missing: Sequence[LedgerRow]) -> tuple[int, LedgerRow] | None:
    """Return when a read from a node first lacked one of these writes but showed a later one, and that write."""
    by_key = defaultdict(list)
    for write in missing:
        by_key[write.key].append(write)
    ledger = facts.ledger
    calls_ns = {
        (key, int(ledger.value[row])): int(ledger.call_ns[row])
        for key in by_key
        for row in facts.rows_of(key)
    }
    gaps = []
    for read in facts.history.select(facts.derived(OrdinaryReads).of_keys(by_key)):
        if read.node != node or read.return_ns is None:
            continue
        shown = {element for element in facts.workload.sees(read) if element in calls_ns}
        newest_ns: dict[str, int] = {}
        for key, value in shown:
            newest_ns[key] = max(newest_ns.get(key, 0), calls_ns[key, value])
        older = (write for key in sorted(newest_ns) for write in by_key[key] if write.end_ns < newest_ns[key])
        skipped = next((write for write in older if (write.key, write.value) not in shown), None)
        if skipped:
            gaps.append((read.return_ns, skipped))
    return min(gaps, key=lambda gap: gap[0], default=None)
