"""Checks for corrupt data, in the results of reads and in the files of the nodes.

`integrity_violations` finds what no replication mode permits: failed writes that took effect, values that
no client wrote, and writes that were duplicated, partly applied or reordered. Each `_find_...` function yields
one kind of `_WrongValue`, and `_diagnosis` explains all values of a kind together. Counters are checked only by
their sums, in `_impossible_counters`.

`Integrity` reports corrupt files, even if every read was correct. The module `corruption` has its rules. A check
of the files that did not finish makes it inconclusive. It also reports the `invariants` of the user's own SQL.

`facts.ledger` is a table with a row for each value written to a key, and the rows of one operation are adjacent. A
row is `covered` if its key was read from the primary at the end of the run, and `present` if that read showed the
value. `AnomalousReads` lists the reads of the run that contradict those final reads.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import chain, starmap

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from checkers.durability import corruption, invariants
from checkers.evidence.anomalous_reads import AnomalousReads
from checkers.evidence.exemptions import Rule, exemptions_of
from checkers.evidence.facts import RunFacts
from checkers.evidence.fault_effects import active_injections
from checkers.evidence.ledger import LedgerRow
from checkers.evidence.onsets import find_arrivals
from checkers.evidence.text import (
    at,
    describe_read,
    names,
    read_name,
    with_explanation,
    with_suspects,
    write_lines,
)
from harness.api.checker import (
    Checker,
    CheckResult,
    Diagnosis,
    Element,
    Exemption,
    ExplanationLine,
    Finding,
    Operation,
    Outcome,
    RecordedRun,
    Uncertainty,
    Verdict,
    decisive,
    inconclusive_finding,
    not_applicable,
    result_of,
    violation,
)
from harness.api.workload import SetWorkload
from harness.history.operation import FAIL, INFO
from harness.text import plural

EXPLANATIONS = 10
"""The maximum number of findings for each kind of violation. Further violations are only counted."""


class _WrongValue(Struct, frozen=True):
    """A corrupt value of `key`, described by `what`. `read` is None if the final read showed the value."""

    finding: Finding
    key: str
    write: LedgerRow | None
    what: str
    read: Operation | None = None


def integrity_violations(facts: RunFacts) -> Iterator[Finding]:
    """Yield the violations that are forbidden in every mode."""
    for clause, title, find in (
        (
            "failed-writes",
            "{} took effect after the client had reported a failure",
            _find_applied_failed_writes,
        ),
        ("only-written-values", "reads showed {} that no client had issued", _find_unwritten_values),
        ("exactly-once", "{} took effect more than once", _find_duplicates),
        ("atomicity", "{} to several keys took effect only in part", _find_partial_writes),
        ("list-order", "reads of lists skipped or misplaced {}", _find_order_violations),
    ):
        if wrong_values := list(find(facts)):
            diagnosis = _diagnosis(facts, clause, title, wrong_values)
            yield from (
                replace(wrong_value.finding, diagnosis=diagnosis)
                for wrong_value in wrong_values[:EXPLANATIONS]
            )
            if more := len(wrong_values[EXPLANATIONS:]):
                yield violation(f"and {more} more of the same kind", diagnosis=diagnosis)
    yield from _impossible_counters(facts)


def integrity_exemptions(facts: RunFacts) -> tuple[Exemption, ...]:
    """Return the duplicates and the misplaced elements that `integrity_violations` does not report."""
    disorders = facts.derived(AnomalousReads).order_violations
    anomaly = "a read of a list skipped or misplaced a write"
    exemptions = exemptions_of(Counter((anomaly, disorder.rule) for disorder in disorders if disorder.rule))
    if _permits_duplicates(facts):
        count = len(_repeated_elements(facts))
        exemptions += Rule.REPEATED_DELIVERY.permits("an element was returned more than once", count)
    return exemptions


def describe_wrong_list(facts: RunFacts) -> str:
    """Return a sentence about the first duplicate or hole that a read showed, or "" if there was none."""
    for wrong_value in chain(_find_duplicates(facts), _find_order_violations(facts)):
        if wrong_value.read:
            return f"At {at(wrong_value.read.end_ns)} {read_name(wrong_value.read)} showed {wrong_value.what}"
    return ""


def _diagnosis(
    facts: RunFacts, clause: str, title_format: str, wrong_values: Sequence[_WrongValue]
) -> Diagnosis:
    first = wrong_values[0]
    ids = list(dict.fromkeys(wrong_value.write.id for wrong_value in wrong_values if wrong_value.write))
    read_text = f"the final read of {facts.final_source}"
    read_ns = facts.read_ns(first.key) or facts.stopped_ns
    if first.read:
        read_text = read_name(first.read)
        read_ns = first.read.end_ns
    evident_ns = first.write.end_ns if first.write and clause == "failed-writes" else read_ns
    diagnosis = Diagnosis(
        clause=clause,
        title=title_format.format(plural(len(ids or wrong_values), "write")),
        sentence=f"At {at(read_ns)} {read_text} showed {first.what}.",
        operations=ids or [wrong_value.read.id for wrong_value in wrong_values if wrong_value.read],
        wrong_data=clause in ("exactly-once", "list-order"),
        possible_causes=("convergence", "durability/exactly-once") if clause == "list-order" else (),
        involved_ids=list(zip(ids)),
    )
    written = write_lines(facts, first.write) if first.write else ()
    diagnosis = with_explanation(diagnosis, *written, decisive(read_ns, f"{read_text} shows {first.what}"))
    if not (diagnosis.wrong_data and first.write and first.read and first.read.node):
        return with_suspects(diagnosis, facts, evident_ns=evident_ns)
    node = first.read.node
    call_ns = first.write.call_ns
    arrivals = find_arrivals(facts, [node], [call_ns], by_ns=read_ns)
    nodes = [node]
    preferred = arrivals.delayed_by
    if clause == "exactly-once":
        # Any node may have repeated the write, most likely because of a fault that delayed it.
        nodes += facts.contract.nodes
        active = active_injections(facts.injections, since_ns=call_ns, until_ns=first.write.end_ns)
        preferred = [fault.id for fault in active if node in fault.targets]
    moments_ns = [call_ns, *arrivals.times_ns]
    return with_suspects(diagnosis, facts, nodes, moments_ns=moments_ns, preferred=preferred)


def _find_applied_failed_writes(facts: RunFacts) -> Iterator[_WrongValue]:
    ledger = facts.ledger
    although = "although the client had reported that this write certainly failed"
    for write in ledger.writes((ledger.outcome == FAIL) & ledger.present):
        finding = violation(
            f"{write.element} was refused, but is in the final state",
            f"{at(write.call_ns)}: invoked; the system answered that the write failed",
            f"the final state of {facts.final_source} shows it",
        )
        yield _WrongValue(finding, write.key, write, f"{write.element}, {although}")
    for (key, value), read in facts.derived(AnomalousReads).refused.items():
        if value not in ledger.final.get(key, ()):
            finding = violation(f"{key}={value} was refused, but a read returned it", describe_read(read))
            yield _WrongValue(finding, key, facts.write_of(key, value), f"{key}={value}, {although}", read)


def _find_unwritten_values(facts: RunFacts) -> Iterator[_WrongValue]:
    for key, value in facts.ledger.index.unwritten:
        finding = violation(f"{key}={value} is in the final state, but nobody wrote it")
        yield _WrongValue(finding, key, None, f"{key}={value}, which no client wrote")
    anomalies = facts.derived(AnomalousReads)
    written = facts.ledger.absent() if anomalies.absent else {}
    for (key, value), read in anomalies.absent.items():
        if (key, value) not in written:
            finding = violation(f"{key}={value} was read, but nobody wrote it", describe_read(read))
            yield _WrongValue(finding, key, None, f"{key}={value}, which no client wrote", read)


def _permits_duplicates(facts: RunFacts) -> bool:
    return isinstance(facts.workload, SetWorkload) and not facts.contract.reads.forbids_duplicates


def _repeated_elements(facts: RunFacts) -> Mapping[Element, Operation | None]:
    """Map each repeated element to the first read that showed it twice, or to None if two reads showed it once."""
    repeated = facts.derived(AnomalousReads).repeated
    if isinstance(facts.workload, SetWorkload):
        return {**dict.fromkeys(facts.ledger.index.duplicates), **repeated}
    return repeated


def _find_duplicates(facts: RunFacts) -> Iterator[_WrongValue]:
    if _permits_duplicates(facts):
        return
    collection = "set" if isinstance(facts.workload, SetWorkload) else "list"
    for (key, value), read in _repeated_elements(facts).items():
        title = f"{key}={value} was written once, and is in its {collection} more than once"
        finding = violation(title, describe_read(read) if read else "several final reads removed it")
        what = f"{key}={value} more than once, although a client had written it only once"
        yield _WrongValue(finding, key, facts.write_of(key, value), what, read)


def _find_partial_writes(facts: RunFacts) -> Iterator[_WrongValue]:
    """Find operations with several writes of which only some survived.

    The final state is fetched in several reads, and an operation with an unknown outcome may take effect between
    two of them. It is therefore not a violation if an earlier read lacks one write and a later read shows another.
    """
    ledger = facts.ledger
    if not len(ledger.id):
        return
    # `starts` contains the first row of each operation, so each `reduceat` gives one result per operation.
    starts = np.flatnonzero(np.concatenate([[True], ledger.id[1:] != ledger.id[:-1]]))
    all_read = np.logical_and.reduceat(ledger.covered, starts)
    any_present = np.logical_or.reduceat(ledger.present, starts)
    all_present = np.logical_and.reduceat(ledger.present, starts)
    ends = np.append(starts[1:], len(ledger.id))
    partial = np.flatnonzero(all_read & any_present & ~all_present)
    groups = [tuple(map(ledger.write, range(starts[group], ends[group]))) for group in partial]
    reads = ledger.last_reads({write.key for writes in groups for write in writes})
    for writes in groups:
        present = [write for write in writes if ledger.present[write.row]]
        missing = [write for write in writes if not ledger.present[write.row]]
        if ledger.outcome[writes[0].row] == INFO and not _missed_after_visible(reads, present, missing):
            continue
        finding = violation(
            f"operation {writes[0].id} wrote {_list_elements(writes)} atomically, but only a part survived",
            f"present: {_list_elements(present)}",
            f"missing: {_list_elements(missing)}",
        )
        what = f"{present[0].element} but not {missing[0].element}, although one transaction had written both"
        yield _WrongValue(finding, missing[0].key, missing[0], what)


def _missed_after_visible(
    reads: Mapping[str, Operation], present: Sequence[LedgerRow], missing: Sequence[LedgerRow]
) -> bool:
    """Return whether a read lacked a `missing` write when a `present` write was already visible."""
    return any(
        reads[absent.key] is reads[seen.key] or reads[absent.key].call_ns >= (reads[seen.key].return_ns or 0)
        for absent in missing
        for seen in present
    )


def _find_order_violations(facts: RunFacts) -> Iterator[_WrongValue]:
    for disorder in facts.derived(AnomalousReads).order_violations:
        if disorder.rule:
            continue
        how = "without" if disorder.missing else "before"
        finding = violation(
            f"a read of {disorder.key} showed {disorder.second} {how} {disorder.first}",
            describe_read(disorder.read),
            f"both were acknowledged by then, and the final list has {disorder.first} first",
        )
        key = disorder.key
        first = disorder.first
        what = f"{key}={disorder.second} {how} {key}={first}, which comes first in the final list"
        yield _WrongValue(finding, key, facts.write_of(key, first), what, disorder.read)


def _list_elements(writes: Sequence[LedgerRow]) -> str:
    return ", ".join(write.element for write in writes)


def _impossible_counters(facts: RunFacts) -> Iterator[Finding]:
    """Find counters whose final value is out of bounds. Increments cannot be checked one by one, only as a sum.

    The lower bound is the sum of the acknowledged increments that no failover can have dropped. The upper bound is
    the sum of all increments that may have happened.
    """
    history = facts.history
    lower_bound = Counter[str]()
    upper_bound = Counter[str]()
    failed_sum = Counter[str]()
    for op in history.called("increment"):
        key, amount = op.args[:2]
        lower_bound[key] += amount if op.outcome is Outcome.OK and _must_survive(facts, op) else 0
        if op.outcome is Outcome.FAIL:
            failed_sum[key] += amount
        else:
            upper_bound[key] += amount
    for key, read in sorted(facts.ledger.last_reads(set(lower_bound)).items()):
        final = read.value[read.args[0].index(key)] or 0
        if not lower_bound[key] <= final <= upper_bound[key]:
            what = (
                "lacks acknowledged increments"
                if final < lower_bound[key]
                else "has increments that nobody made"
            )
            yield violation(
                f"{key} is {final} in the end: it {what}",
                f"sum of the acknowledged increments that no failover dropped: {lower_bound[key]}",
                f"sum of all increments that may have happened: {upper_bound[key]}",
                diagnosis=_diagnose_counter(
                    facts, key, final, range(lower_bound[key], upper_bound[key] + 1), failed_sum[key]
                ),
            )


def _diagnose_counter(facts: RunFacts, key: str, final: int, possible: range, failed_sum: int) -> Diagnosis:
    lower_bound = possible.start
    upper_bound = possible.stop - 1
    history = facts.history
    if final < lower_bound:
        clause = "counted-increments"
        title = "a counter lacks acknowledged increments"
        bound = f"the acknowledged increments that must have survived add up to {lower_bound:,}"
    else:
        clause = "exactly-once"
        title = "a counter is higher than its increments allow"
        bound = f"all increments that may have happened add up to {upper_bound:,}"
    possible_causes: tuple[str, ...] = ()
    involved_ids = [[op.id for op in history.called("increment") if op.args[0] == key]]
    if (
        0 < final - upper_bound <= failed_sum
    ):  # The increments that were reported as failed can explain the excess.
        possible_causes = ("durability/failed-writes",)
        involved_ids = []
    elif final < lower_bound:
        possible_causes = ("convergence",)
    final_read = f"the final read of {facts.final_primary} shows that {key} is {final:,}"
    return Diagnosis(
        clause=clause,
        title=title,
        sentence=f"In the end {key} was {final:,} on {facts.final_primary}, although {bound}.",
        lines=(
            ExplanationLine(facts.stopped_ns, f"the clients have stopped; {bound}"),
            decisive(facts.read_ns(key), final_read),
        ),
        possible_causes=possible_causes,
        involved_ids=involved_ids,
    )


def _must_survive(facts: RunFacts, increment: Operation) -> bool:
    """Return whether an acknowledged increment must be in the final state, as no failover can have lost it."""
    lineage = facts.lineage
    epoch = facts.final_primary_epoch
    if epoch is None or increment.epoch is None or increment.offset is None:
        return not facts.primary_may_change
    return epoch < lineage.reliable_below and bool(lineage.contains(epoch, increment.epoch, increment.offset))


def _unfinished_check(whose: str, why: str) -> Finding:
    title = f"the check of the files of {whose} did not finish: {why}"
    finding = inconclusive_finding(title, label="unfinished-check", uncertainty=Uncertainty.TIMEOUT)
    # A check that compares the nodes, as etcd's does, has no result if all of them have different data.
    diagnosis = Diagnosis(clause=finding.label, title=title, possible_causes=("convergence/nodes-differ",))
    return replace(finding, diagnosis=diagnosis)


class Integrity(Checker):
    """Checks that no server reports corruption, and that the system's own tool finds none on any node.

    With your own SQL, it also checks that no invariant returns a row.
    """

    name = "integrity"

    def fits(self, run: RecordedRun) -> bool:
        state = run.state
        has_check = state.reading.inspections or state.unchecked_files or state.unfinished_inspections
        return bool(has_check or corruption.all_evidence(run))

    def check(self, run: RecordedRun) -> CheckResult:
        files = self._check_files(run)
        if not run.workload.invariant_reads:
            return files
        parts = [part for part in (invariants.evaluate(run, self.name), files) if part.applies]
        if not parts:
            return files
        findings = (finding for part in parts for finding in part.findings)
        return result_of(self.name, "; ".join(part.summary for part in parts), findings)

    def _check_files(self, run: RecordedRun) -> CheckResult:
        unfinished = list(starmap(_unfinished_check, sorted(run.state.unfinished_inspections.items())))
        if findings := corruption.evaluate(run):
            nodes = names({evidence.node for evidence in corruption.all_evidence(run)})
            are_permitted = all(finding.verdict is Verdict.PASSED for finding in findings)
            kind = "permitted corruption" if are_permitted else "corruption"
            summary = "; ".join((f"{kind} on {nodes}", *(finding.title for finding in unfinished[:1])))
            return result_of(self.name, summary, (*findings, *unfinished))
        if unfinished:
            return result_of(self.name, unfinished[0].title, unfinished)
        if not run.state.reading.inspections:
            return not_applicable(self.name, "the system has not checked its files")
        tools = names(dict.fromkeys(inspection.by for inspection in run.state.reading.inspections.values()))
        return result_of(self.name, f"{tools} found no damage on {names(run.state.reading.inspections)}")
