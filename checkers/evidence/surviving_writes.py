"""Indexes the writes that survive to the end of a run, so that checkers can compare each read with them.

Lost writes are left out, because the checkers `durability` and `dirty-read` handle them. If a system's failovers
may drop writes, one failover can drop a write and a later one can restore it by electing a node that still has it.
Reads between the two failovers are allowed to miss that write.
"""

from bisect import bisect_left
from collections.abc import Sequence
from functools import lru_cache, partial
from itertools import dropwhile
from operator import attrgetter

from msgspec import Struct

from checkers.evidence.facts import RunFacts, facts_of
from checkers.evidence.fault_effects import FOREVER
from checkers.evidence.text import (
    NO_FINAL_STATE,
    NO_RECOVERY,
    at,
    becomes_primary,
    seconds,
    with_explanation,
    with_suspects,
)
from harness.api.checker import (
    CheckResult,
    Diagnosis,
    ExplanationLine,
    Operation,
    Permit,
    RecordedRun,
    Uncertainty,
    Verdict,
    decisive,
    inconclusive_result,
    not_applicable,
)
from harness.history.columns import Ints
from harness.history.operation import FAIL, OK
from harness.text import plural

CACHED_KEYS = 256
"""The number of keys whose writes are cached. A small cache is enough, because clients read recent keys."""


class SurvivingWrite(Struct, frozen=True, gc=False):
    """A write that is in the final state. `return_ns` is FOREVER if it was not acknowledged."""

    key: str
    value: int
    process: int
    call_ns: int
    return_ns: int
    epoch: int | None
    offset: int | None
    id: int
    node: str | None

    def __str__(self) -> str:
        return f"{self.key}={self.value}"


class KeyWrites(Struct, frozen=True):
    """The surviving writes to one key. `acknowledged` is sorted by the time of the acknowledgement."""

    by_value: dict[int, SurvivingWrite]
    acknowledged: list[SurvivingWrite]


class SurvivingWrites:
    """The surviving writes of a run. `of(key)` returns the `KeyWrites` of one key."""

    def __init__(self, facts: RunFacts) -> None:
        self._facts = facts
        self.of = lru_cache(CACHED_KEYS)(partial(_key_writes, self._facts))

    def before(self, key: str, time_ns: int) -> list[SurvivingWrite]:
        """Return the writes to a key that were acknowledged strictly before a time, oldest first."""
        writes = self.of(key).acknowledged
        return writes[: bisect_left(writes, time_ns, key=attrgetter("return_ns"))]

    def call_ns(self, key: str, value: int) -> int:
        """Return when a surviving write was invoked, or 0 if there is no such write. The key is not cached."""
        ledger = self._facts.ledger
        rows = _surviving_rows(self._facts, key)
        return int(ledger.call_ns[rows[ledger.value[rows] == value]].max(initial=0))

    def missed(self, read: Operation, *, before_ns: int) -> list[SurvivingWrite]:
        """Return the writes to the key of `read` that were acknowledged before `before_ns` but that it missed."""
        seen = {value for _, value in self._facts.workload.sees(read)}
        due = self.before(read.args[0], before_ns)
        return [write for write in due if write.value not in seen]

    def dropped(self, write: SurvivingWrite, epoch: int | None) -> bool:
        """Return whether the election of `epoch` legitimately dropped a write. None stands for any epoch."""
        permits = {Permit.FAILOVER_SUFFIX, Permit.GAVE_UP_ON_PRIMARY}.intersection(
            self._facts.contract.permits
        )
        if not permits or write.epoch is None or write.offset is None:
            return False
        drops = self._facts.lineage.drops(write.epoch, write.offset)
        if Permit.FAILOVER_SUFFIX not in permits:
            drops = tuple(dropwhile(lambda election: not election.gave_up_on, drops))
        dropped = {election.epoch for election in drops}
        return bool(dropped) if epoch is None else epoch in dropped


def _surviving_rows(facts: RunFacts, key: str) -> Ints:
    rows = facts.rows_of(key)
    return rows[facts.ledger.present[rows] & (facts.ledger.outcome[rows] != FAIL)]


def _key_writes(facts: RunFacts, key: str) -> KeyWrites:
    ledger = facts.ledger
    rows = _surviving_rows(facts, key)
    columns = (
        ledger.value, ledger.process, ledger.call_ns, ledger.return_ns, ledger.replied_epoch, ledger.offset,
        ledger.id, ledger.node, ledger.outcome,
    )  # fmt: skip
    table = zip(*(column[rows].tolist() for column in columns), strict=True)
    writes = []
    for value, process, call_ns, return_ns, epoch, offset, id_, node, outcome in table:
        write = SurvivingWrite(
            key=key,
            value=value,
            process=process,
            call_ns=call_ns,
            return_ns=return_ns if outcome == OK and return_ns >= 0 else FOREVER,
            epoch=None if epoch < 0 else epoch,
            offset=None if offset < 0 else offset,
            id=id_,
            node=None if node < 0 else ledger.nodes[node],
        )
        writes.append(write)
    acknowledged = sorted((op for op in writes if op.return_ns < FOREVER), key=attrgetter("return_ns"))
    return KeyWrites({write.value: write for write in writes}, acknowledged)


def without_final_state(checker: str, run: RecordedRun) -> CheckResult | None:
    """Return None if the run has a final state. Otherwise return the result that `checker` should report."""
    if run.left_down:
        return not_applicable(checker, NO_RECOVERY)
    if run.final_primary is None:
        return inconclusive_result(checker, NO_FINAL_STATE, uncertainty=Uncertainty.NO_FINAL_STATE)
    return None


def unless_unread(run: RecordedRun, result: CheckResult) -> CheckResult:
    """Return `result`, but make a pass inconclusive if the final reads left out an acknowledged write's key."""
    if result.outcome != Verdict.PASSED or run.left_down:
        return result
    unread = facts_of(run).ledger.unread()
    if not unread:
        return result
    return inconclusive_result(
        result.checker,
        f"{plural(unread, 'acknowledged write')} could not be read in the end",
        uncertainty=Uncertainty.NO_FINAL_STATE,
    )


def describe_miss(read: Operation, write: SurvivingWrite, *, role: str) -> tuple[str, ...]:
    """Explain a read that missed a write. `role` describes how the node answered, such as "as the primary"."""
    age = seconds(read.call_ns - write.return_ns)
    return (
        f"{at(write.return_ns)}: {write} was acknowledged",
        f"{at(read.call_ns)}: process {read.process} read {write.key}, {age} later",
        f"{at(read.end_ns)}: {read.node or 'a node'} answered {role}, without {write}",
        f"the final state contains {write}",
    )


def miss_diagnosis(
    facts: RunFacts,
    misses: Sequence[tuple[Operation, SurvivingWrite]],
    *,
    clause: str,
    what: str,
    role: str,
    kind: str = "",
) -> Diagnosis:
    """Diagnose reads that missed writes.

    The title has the form "3 reads <what>". For `role`, see `describe_miss`.
    """
    read, write = misses[0]
    node = read.node or "a node"
    answered_ns = read.end_ns
    ids = list(dict.fromkeys(stale_read.id for stale_read, _ in misses))
    elections = [election for election in facts.lineage.elections.values() if election.at_ns <= answered_ns][
        1:
    ]
    # A node that misses a write that it acknowledged itself may have acknowledged it too early.
    same_node = all(stale_read.node == missed.node for stale_read, missed in misses)
    early = ("copies",) if same_node else ()
    acknowledger = write.node or "the system"
    since = ""
    written = ExplanationLine(write.call_ns, f"a client writes {write}")
    if write.return_ns <= read.call_ns:
        since = f", which {acknowledger} had acknowledged {seconds(read.call_ns - write.return_ns)} earlier"
        written = ExplanationLine(write.return_ns, f"{acknowledger} acknowledges {write}")
    diagnosis = Diagnosis(
        clause=clause,
        title=f"{plural(len(ids), 'read')} {what}",
        sentence=f"At {at(answered_ns)} {node} answered {role} without {write}{since}.",
        operations=ids,
        possible_causes=("convergence", "durability/list-order", "durability/atomicity", "recency", *early),
        involved_ids=[(stale_read.id, missed.id) for stale_read, missed in misses],
    )
    elected = (ExplanationLine(election.at_ns, becomes_primary(election)) for election in elections[-1:])
    asked = ExplanationLine(read.call_ns, f"a client reads {write.key}")
    answer = decisive(answered_ns, f"{node} answers {role} without the write", kind)
    diagnosis = with_explanation(diagnosis, *elected, written, asked, answer)
    return with_suspects(diagnosis, facts, [read.node, write.node], moments_ns=[write.call_ns, answered_ns])
