"""Writes the explanations of lost writes.

`loss_explanation` lists everything that happened to one write: which node acknowledged it, which nodes had copies,
and what destroyed them. `loss_diagnosis` summarizes a group of lost writes in one sentence and a short timeline.
Copies and elections appear only if the nodes report them in *node events*.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence

import numpy as np
from msgspec.structs import replace

from checkers.durability.classification import Classification, LossStatus, ViolationKind
from checkers.durability.classifier import LostElement
from checkers.evidence.copy_holders import count_copies
from checkers.evidence.copy_lifetimes import Copy, CopyLoss
from checkers.evidence.facts import RunFacts
from checkers.evidence.fault_effects import FOREVER
from checkers.evidence.ledger import LedgerRow
from checkers.evidence.positions import position_at
from checkers.evidence.text import at, becomes_primary, fault_name, listed, names, seconds, with_explanation
from harness.api import Cause, Diagnosis, Elected, ExplanationStep, Finding, Injection, Verdict, decisive
from harness.api.injection import Effect, only_maintenance
from harness.api.system import LEAST_ADVANCED
from harness.text import lost_of, plural

FAULTS = 3
"""An explanation mentions at most this many faults, besides those that destroyed copies."""


def loss_diagnosis(facts: RunFacts, first: LostElement, ids: Sequence[int]) -> Diagnosis:
    """Return the diagnosis of the operations `ids`, which were lost in the same way as `first`."""
    found, ledger = first.classification, facts.ledger
    mode = "the scenario" if facts.run.guarantee else facts.contract.mode
    conclusion = {
        LossStatus.FORBIDDEN: f"{mode} forbids it",
        LossStatus.UNPROVED: f"the evidence does not show whether {mode} permits it",
        LossStatus.PERMITTED: f"{mode} permits it",
    }[found.status]
    no_failure = only_maintenance(facts.run.injections) and not facts.run.unexpected_exits
    if found.status is LossStatus.PERMITTED and no_failure:
        conclusion += ", although no machine failed"
    alone = None if found.copies or found.election else _acknowledged_alone(facts, ids)
    first = replace(first, write=alone or first.write)
    faults, last = _faults(facts, first), _last_destroyer(facts, first, alone=alone is not None)
    if found.election is not None:
        sentence, steps = _explain_dropped(facts, first, found.election, one=len(ids) == 1)
    else:
        sentence, steps = _explain_without_election(
            facts, first, faults, last, one=len(ids) == 1, alone=alone is not None
        )
    if last and found.copies:
        sentence = f"At {at(last.from_ns)} {fault_name(last)} destroyed the last copy. {sentence}"
    if found.election and (more := len(np.unique(ledger.epoch[np.isin(ledger.id, ids)])) - 1):
        sentence += f" Writes of {plural(more, 'later epoch')} were lost in the same way."
    follows, through = _explained_by(found, ids, reports=facts.run.reports)
    faults = list(dict.fromkeys(filter(None, (last, *faults, *destroying_faults(facts, first)))))
    diagnosis = Diagnosis(
        clause=f"{found.status}-loss",
        title=f"{lost_of(len(ids), ledger.operations(ledger.acknowledged()))}, and {conclusion}",
        sentence=sentence,
        operations=sorted(ids, key=lambda id_: id_ != first.write.id),
        lost=True,
        lost_ns=_certain_ns(facts, first),
        possible_causes=follows,
        involved_ids=through,
        consequence=(len(ids), "acknowledged write was lost", "acknowledged writes were lost"),
    )
    return with_explanation(diagnosis, *faults, *steps)


def destroying_faults(facts: RunFacts, lost: LostElement) -> list[Injection]:
    """Return the faults that destroyed a copy of the write before its loss was certain.

    Without node events, any node may have had a copy. The result then contains up to two faults per node: the
    first that erased its memory, and the first that destroyed its disk.
    """
    by_ns = (_certain_ns(facts, lost) or FOREVER) + facts.tolerance_ns
    if copies := lost.classification.copies:
        ids = {copy.injection for copy in copies if copy.lost_by(by_ns)}
    else:
        first: dict[tuple[str, bool], int] = {}
        for gone in facts.destructions:
            if gone.until_ns >= lost.write.call_ns and gone.from_ns <= by_ns:
                first.setdefault((gone.node, gone.disk), gone.injection)
        ids = set(first.values())
    return [each for each in facts.run.injections if each.id in ids]


def _last_destroyer(facts: RunFacts, lost: LostElement, *, alone: bool) -> Injection | None:
    """Return the fault that destroyed the write's last copy, or None if a copy survived the faults.

    Without node events, return the last fault that may have destroyed a copy before the next surviving write.
    """
    faults = destroying_faults(facts, lost)
    if copies := lost.classification.copies:
        last = max(copies, key=lambda copy: copy.lost_ns or FOREVER)
        return next((each for each in faults if each.id == last.injection and each.injection_proven), None)
    following, primary = facts.next_surviving(lost.write.key, lost.write.end_ns), facts.primary_of(lost.write)
    faults = [each for each in faults if following is None or each.from_ns <= following.end_ns]
    own = [each for each in faults if primary in (None, *each.targets)]
    return max(faults if own and not alone else own, key=lambda each: each.from_ns, default=None)


def _certain_ns(facts: RunFacts, lost: LostElement) -> int | None:
    """Return when the loss became evident: at an election, at a new primary's first write or at the final read."""
    if election := lost.classification.election:
        return max(election.at_ns, lost.write.end_ns)  # A deposed primary may acknowledge after the election.
    successor = None if lost.classification.copies else _successor(facts, lost)
    return successor.end_ns if successor else facts.read_ns(lost.write.key)


def _explained_by(
    found: Classification, ids: Sequence[int], *, reports: bool
) -> tuple[tuple[str, ...], Sequence[Sequence[int]]]:
    """Return the kinds of finding that could explain the lost writes `ids`, and a division of `ids` into groups.

    A finding explains the losses only if it involves a write from every group. Usually each write is its own
    group. Writes that were logged but never applied form one group, so a finding about any of them is enough.
    """
    logs = ("retention", "truncation", "durability/unique-epochs")
    if found.status is not LossStatus.FORBIDDEN:
        return (), ()
    if found.how == ViolationKind.NOT_IN_STATE:
        return ("durability/atomicity", "convergence", *logs), [ids]
    if found.how in (ViolationKind.VOTER_HELD, ViolationKind.WINNER_HELD):
        # A voter or the winner had the write, so it was not lost because it had too few copies.
        return logs, list(zip(ids))
    # Without node events, the checker `copies` finds only some of the writes that had too few copies.
    copies = ("copies",) if reports else ()
    return (*copies, *logs, *(() if found.election else ("convergence",))), list(zip(ids))


def _faults(facts: RunFacts, lost: LostElement) -> list[Injection]:
    """Return the faults that explain the loss, and those that were active at the acknowledgement."""
    by_id, acked_ns = {each.id: each for each in facts.run.injections}, lost.write.end_ns
    active = (
        each.id
        for each in by_id.values()
        if each.injection_proven and each.from_ns <= acked_ns <= (each.until_ns or acked_ns)
    )
    faults = [by_id[id_] for id_ in dict.fromkeys((*lost.classification.injections, *active))]
    if lost.classification.copies:
        return faults[:FAULTS]
    # Show the earliest faults, and the first promotion after the acknowledgement.
    faults = sorted(faults, key=lambda each: each.from_ns)[:FAULTS]
    promotions = [each for each in facts.promotions if each.injection_proven and each.from_ns > acked_ns]
    return faults + [each for each in promotions[:1] if each not in faults]


def _acknowledged_alone(facts: RunFacts, ids: Sequence[int]) -> LedgerRow | None:
    """Return the first of these writes that provably reached no other node before its acknowledgement."""
    ledger, copies = facts.ledger, count_copies(facts)
    alone = np.array([each.disk | each.unknown == {each.primary} for each in copies.patterns])[copies.pattern]
    several = len(facts.contract.nodes) > 1
    return next(ledger.writes(alone & ledger.lost() & np.isin(ledger.id, ids)), None) if several else None


def _acknowledgement_step(facts: RunFacts, lost: LostElement) -> ExplanationStep:
    write, by_ns = lost.write, lost.write.end_ns + facts.tolerance_ns
    primary, degraded = facts.primary_of(write) or "the system", " as degraded" * write.degraded
    copies = lost.classification.copies
    disks = {copy.node for copy in copies if copy.disk_ns is not None and copy.disk_ns <= by_ns}
    if not disks:
        return ExplanationStep(write.end_ns, f"{primary} acknowledges {write.element}{degraded}")
    where = f"on the disk{'s' * (len(disks) > 1)} of {listed(disks)}"
    return ExplanationStep(write.end_ns, f"{write.element} is {where}; {primary} acknowledges it{degraded}")


def _explain_dropped(
    facts: RunFacts, lost: LostElement, election: Elected, *, one: bool
) -> tuple[str, list[ExplanationStep]]:
    found, writes = lost.classification, "the write" if one else "the writes"
    holders, kind = listed(found.holders), found.how
    chosen = "promoted" if election.cause is Cause.OPERATOR else "elected"
    won = f"At {at(election.at_ns)} {election.node} was {chosen}"
    match found.how:
        case ViolationKind.VOTER_HELD:
            voted = "the operator had also examined" if election.cause is Cause.OPERATOR else "voted for it"
            sentence = (
                f"{won} although {_describe_log_gap(facts, election, found.holders[0])}, which {voted}."
            )
        case ViolationKind.HOLDER_UNHEARD:
            sentence = f"{won} by {listed(election.heard)} without {holders}, which held {writes}."
            kind = f"degraded-{kind}" if lost.write.degraded else kind
        case ViolationKind.WINNER_HELD:
            sentence = f"{won} with a log that lacked {writes}, although {election.node} had reported a copy."
        case ViolationKind.STALE_PRIMARY:
            late = seconds(lost.write.call_ns - election.at_ns)
            old = facts.primary_of(lost.write) or "a node"
            sentence = f"{won}, but {late} later the old primary, {old}, still accepted new writes."
        case "failover-suffix":
            sentence = f"{won} before {writes} had reached {election.node} or any of its voters."
        case "operator-promoted-non-holder":
            sentence = f"At {at(election.at_ns)} an operator promoted {election.node}, which lacked {writes}."
        case _:
            sentence = f"{won} without {writes}: {found.reason}."
    steps = [decisive(election.at_ns, f"{becomes_primary(election)}; its log lacks the write", kind)]
    if found.how == ViolationKind.STALE_PRIMARY:
        accepts = decisive(lost.write.call_ns, f"the old primary still accepts {lost.write.element}", kind)
        steps = [ExplanationStep(election.at_ns, becomes_primary(election)), accepts]
    truncations = [(copy.lost_ns or 0, copy.node) for copy in found.copies if copy.loss is CopyLoss.TRUNCATED]
    steps.append(_acknowledgement_step(facts, lost))
    if not truncations:
        return sentence, [*steps, _final_read_step(facts, lost)]
    truncated_ns, node = min(truncations)
    then = f" {node} then deleted {writes}." if truncated_ns >= election.at_ns else ""
    return sentence + then, [*steps, ExplanationStep(truncated_ns, f"{node} deletes the write")]


def _describe_log_gap(facts: RunFacts, election: Elected, voter: str) -> str:
    end = position_at(facts.run, voter, election.at_ns - facts.tolerance_ns - 1).memory
    if (gap := end - election.log_offset) > 0:
        return f"its log was {gap:,} {'entry' if gap == 1 else 'entries'} shorter than that of {voter}"
    return f"its log lacked acknowledged writes that had reached {voter}"


def _explain_without_election(
    facts: RunFacts,
    lost: LostElement,
    faults: list[Injection],
    last: Injection | None,
    *,
    one: bool,
    alone: bool,
) -> tuple[str, list[ExplanationStep]]:
    found, final_primary, primary = lost.classification, facts.run.final_primary, facts.primary_of(lost.write)
    writes = "the write" if one else "the writes"
    acknowledged, missing = _acknowledgement_step(facts, lost), _final_read_step(facts, lost)
    successor = None if found.copies else _successor(facts, lost)
    steps, turning_point, kind = [acknowledged, missing], missing, found.how
    if successor:
        turning_point = ExplanationStep(
            successor.end_ns, f"{successor.node} acknowledges writes in place of {primary}"
        )
        steps.append(turning_point)
    later = [each for each in faults if each.from_ns > lost.write.end_ns]
    handovers = [each for each in faults if each in facts.switchovers]
    if alone and kind == ViolationKind.COPY_REMAINED:
        turning_point, kind = acknowledged, "acknowledged-while-cut-off"
    elif not (successor or found.copies) and later and later[0].has_effect(Effect.MEMORY_LOST):
        kind += "+power-cut"
    if found.how == ViolationKind.NOT_IN_STATE:
        sentence = f"The final state of {final_primary} lacks {writes}, which no election had dropped."
    elif found.copies:
        sentence = f"The final state of {final_primary} lacks {writes}: {found.reason}."
    else:
        which = "the write" if one else "one of these writes"
        sentence = f"At {at(lost.write.end_ns)} {primary or 'the system'} acknowledged {which}"
        if alone:
            sentence += " while it was isolated from all replicas"
        elif faults and faults[0] not in later and not (last or handovers):
            sentence += f", during {fault_name(faults[0])}"
        if not (last or successor):
            # A kill is the most likely cause, because it discards the process's buffers.
            last = min(later, key=lambda each: not each.has_effect(Effect.KILLED), default=None)
        after = f"after {fault_name(last)} at {at(last.from_ns)}, " if last else ""
        sentence += f"; {after}{_describe_aftermath(facts, (*later, *handovers), successor)}."
        if found.status is LossStatus.UNPROVED:
            sentence += f" The evidence is inconclusive: {found.reason}."
    return sentence, [
        replace(step, kind=kind, decisive=True) if step is turning_point else step for step in steps
    ]


def _describe_aftermath(facts: RunFacts, faults: Sequence[Injection], successor: LedgerRow | None) -> str:
    if successor is None:
        return f"{facts.run.final_primary} lacked the write in the end"
    for each in faults:
        if each in facts.switchovers and successor.node in each.targets and each.from_ns < successor.end_ns:
            return f"{fault_name(each)} began at {at(each.from_ns)}, and the write was lost"
        if each in facts.promotions and successor.node in each.targets and each.from_ns < successor.end_ns:
            which = ", the least advanced replica," * (each.aim == LEAST_ADVANCED)
            return (
                f"an operator promoted {successor.node}{which} at {at(each.from_ns)}, and the write was lost"
            )
    return f"{successor.node} had taken over by {at(successor.end_ns)}, and the write was lost"


def _successor(facts: RunFacts, lost: LostElement) -> LedgerRow | None:
    """Return the next write that survived, if another node acknowledged it."""
    ledger = facts.ledger
    rows = np.flatnonzero(ledger.acknowledged() & ledger.present & (ledger.call_ns > lost.write.end_ns))
    if lost.write.node is None or not len(rows):
        return None
    write = ledger.write(int(rows[ledger.return_ns[rows].argmin()]))
    return None if write.node in (None, lost.write.node) else write


def _final_read_step(facts: RunFacts, lost: LostElement) -> ExplanationStep:
    key = lost.write.key
    error = f": {facts.ledger.gone[key]}" if key in facts.ledger.gone else ""
    return ExplanationStep(
        facts.read_ns(key), f"the final read of {facts.run.final_primary} lacks the write{error}"
    )


COPIES = 3
"""The maximum number of copies shown for a node that repeatedly stored and lost the same entry."""


VERDICTS: Mapping[LossStatus, Verdict] = {
    LossStatus.PERMITTED: Verdict.PASSED,
    LossStatus.FORBIDDEN: Verdict.FAILED,
    LossStatus.UNPROVED: Verdict.INCONCLUSIVE,
}

_GONE = {
    CopyLoss.WIPED: "lost its copy with its disk",
    CopyLoss.DAMAGED: "may have lost its copy: its disk was damaged",
    CopyLoss.UNFLUSHED: "may have lost its copy: the power failed before the node reported a flush",
    CopyLoss.TRUNCATED: "truncated the write from its log",
}


def loss_explanation(facts: RunFacts, lost: LostElement) -> Finding:
    """Return a finding with the timeline of a lost write, followed by its classification."""
    ids = {*lost.classification.injections, *(injection.id for injection in destroying_faults(facts, lost))}
    injections = [injection for injection in facts.run.injections if injection.id in ids]
    events = [
        (lost.write.call_ns, f"invoked: {lost.write.element}"),
        (lost.write.end_ns, _describe_acknowledgement(facts, lost)),
    ]
    events += _copies(lost.classification.copies)
    events += [(injection.from_ns, _fault(injection)) for injection in injections]
    if lost.classification.election is not None:
        events.append((lost.classification.election.at_ns, _election(lost.classification.election)))
    lines = [f"{at(time_ns)}: {text}" for time_ns, text in sorted(events, key=lambda event: event[0])]
    if not lost.classification.copies:
        lines.append("it is unknown which nodes held the write")
    if (said := facts.ledger.gone.get(lost.write.key)) is not None:
        lines.append(
            f"in the end {facts.run.final_primary} reports that {lost.write.key} does not exist: {said}"
        )
    return Finding(
        verdict=VERDICTS[lost.classification.status],
        title=f"{lost.write.element} was acknowledged and is lost: {lost.classification.status}",
        lines=(*lines, _conclusion(lost.classification)),
    )


def _describe_acknowledgement(facts: RunFacts, lost: LostElement) -> str:
    write = lost.write
    entry = "" if write.offset is None else f" as offset {write.offset} of epoch {write.epoch}"
    degraded = ", marked as degraded" if write.degraded else ""
    return f"acknowledged by {facts.primary_of(write) or 'an unknown node'}{entry}{degraded}"


def _copies(copies: Iterable[Copy]) -> Iterator[tuple[int, str]]:
    by_node: dict[str, list[Copy]] = {}
    for copy in copies:
        by_node.setdefault(copy.node, []).append(copy)
    for node, each in by_node.items():
        own = sorted(each, key=lambda copy: copy.memory_ns)
        if between := own[COPIES - 1 : -1]:
            again = f"{node} stored and lost the write again, {plural(len(between), 'time')}"
            yield between[0].memory_ns, again
            del own[COPIES - 1 : -1]
        for copy in own:
            yield from _copy(copy)


def _copy(copy: Copy) -> Iterator[tuple[int, str]]:
    if copy.disk_ns is None or copy.memory_ns < copy.disk_ns:
        yield copy.memory_ns, f"{copy.node} held the write in memory"
    if copy.disk_ns is not None:
        yield copy.disk_ns, f"{copy.node} held the write on disk"
    if copy.loss is not None and copy.lost_ns is not None:
        by = "" if copy.injection is None else f" (injection {copy.injection})"
        yield copy.lost_ns, f"{copy.node} {_GONE[copy.loss]}{by}"


def _fault(injection: Injection) -> str:
    aim = f" of {names(injection.targets)}" if injection.targets else ""
    until = "" if injection.until_ns is None else f", until {at(injection.until_ns)}"
    return f"injection {injection.id}: {injection.fault}{aim}{until}"


def _election(election: Elected) -> str:
    return (
        f"{election.node} became primary of epoch {election.epoch} ({election.cause}) after comparing the logs of "
        f"{names(election.heard)}; its log ended with offset {election.log_offset} of epoch {election.log_epoch}"
    )


def _conclusion(classification: Classification) -> str:
    clause = "" if classification.permit is None else f" (clause {classification.permit})"
    return f"{classification.status}: {classification.reason}{clause}"
