"""Explains a group of lost writes in one sentence and a few steps, by the story of the first write.

With reports the story names the holders and the election. Without them it has only what clients and faults showed.
"""

from collections.abc import Sequence

import numpy as np
from msgspec.structs import replace

from checkers.evidence.facts import RunFacts
from checkers.evidence.fates import CopyLoss
from checkers.evidence.ledger import LedgerRow
from checkers.evidence.steps import becomes_primary, fault_name, fault_step
from checkers.evidence.text import at, listed, seconds
from checkers.losses.classification import Breach, Classification, LossStatus
from checkers.losses.classifier import LostElement
from harness.api import Cause, Diagnosis, Elected, Episode, Started, Stored, StoryStep, Truncated, decisive
from harness.api.diagnosis import in_order
from harness.api.episode import POWER_LOST
from harness.text import lost_of, plural

FAULTS = 3
"""A story mentions at most this many faults."""


def loss_diagnosis(facts: RunFacts, first: LostElement, ids: Sequence[int]) -> Diagnosis:
    """Return the diagnosis of the operations `ids`, which were lost in the same way as `first`."""
    found, ledger = first.classification, facts.ledger
    mode = "the scenario" if facts.run.promise else facts.contract.mode
    ruling = {
        LossStatus.FORBIDDEN: f"{mode} forbids it",
        LossStatus.UNPROVED: f"the evidence does not show whether {mode} permits it",
        LossStatus.PERMITTED: f"{mode} permits it",
    }[found.status]
    faults = _faults(facts, first)
    if found.election is not None:
        sentence, steps = _dropped(facts, first, found.election, one=len(ids) == 1)
    else:
        sentence, steps = _vanished(facts, first, faults, one=len(ids) == 1)
    if found.election and (more := len(np.unique(ledger.epoch[np.isin(ledger.id, ids)])) - 1):
        sentence += f" Writes of {plural(more, 'later epoch')} were lost in the same way."
    follows, through = _explained_by(found, ids)
    return Diagnosis(
        clause=f"{found.status}-loss",
        title=f"{lost_of(len(ids), ledger.operations(ledger.acknowledged()))}, and {ruling}",
        sentence=sentence,
        steps=in_order((_acknowledged(facts, first), *map(fault_step, faults), *steps)),
        episodes=tuple(each.id for each in faults),
        operations=ids,
        lost=True,
        follows=follows,
        through=through,
        consequence=(len(ids), "acknowledged write was lost", "acknowledged writes were lost"),
    )


def _explained_by(
    found: Classification, ids: Sequence[int]
) -> tuple[tuple[str, ...], Sequence[Sequence[int]]]:
    """Return the causes that would explain a group of losses, and the writes that such a cause must concern.

    A damaged state spreads by snapshots, so other checkers see only a part of it. One common write is enough then.
    """
    logs = ("retention", "truncation", "durability/unique-epochs")
    if found.status is not LossStatus.FORBIDDEN:
        return (), ()
    if found.how == Breach.NOT_IN_STATE:
        return ("durability/atomicity", "convergence", *logs), [ids]
    if found.how in (Breach.VOTER_HELD, Breach.WINNER_HELD):  # one copy would have been enough
        return logs, list(zip(ids))
    return ("copies", *logs, *(() if found.election else ("convergence",))), list(zip(ids))


def _faults(facts: RunFacts, lost: LostElement) -> list[Episode]:
    """Return the faults that explain the loss, and those that were active at the acknowledgement."""
    by_id, acked_ns = {each.id: each for each in facts.run.episodes}, lost.write.end_ns
    active = (
        each.id
        for each in by_id.values()
        if each.bit and each.from_ns <= acked_ns <= (each.until_ns or acked_ns)
    )
    faults = [by_id[id_] for id_ in dict.fromkeys((*lost.classification.episodes, *active))]
    if not lost.classification.copies:  # the time of the loss is unknown, so the nearest faults matter most
        faults.sort(key=lambda each: each.from_ns)
    return faults[:FAULTS]


def _acknowledged(facts: RunFacts, lost: LostElement) -> StoryStep:
    write, by_ns = lost.write, lost.write.end_ns + facts.tolerance_ns
    primary, degraded = facts.primary_of(write) or "the system", " as degraded" * write.degraded
    copies = lost.classification.copies
    disks = {copy.node for copy in copies if copy.disk_ns is not None and copy.disk_ns <= by_ns}
    if not disks:
        return StoryStep(write.end_ns, f"{primary} acknowledges {write.element}{degraded}")
    where = f"on the disk{'s' * (len(disks) > 1)} of {listed(disks)}"
    return StoryStep(write.end_ns, f"{write.element} is {where}; {primary} acknowledges it{degraded}")


def _dropped(
    facts: RunFacts, lost: LostElement, election: Elected, *, one: bool
) -> tuple[str, list[StoryStep]]:
    """Return the sentence and the last steps for a write that an election dropped."""
    found, writes = lost.classification, "the write" if one else "the writes"
    holders, kind = listed(found.holders), found.how
    chosen = "promoted" if election.cause is Cause.OPERATOR else "elected"
    won = f"At {at(election.at_ns)} {election.node} was {chosen}"
    match found.how:
        case Breach.VOTER_HELD:
            voted = "the operator had compared" if election.cause is Cause.OPERATOR else "voted for it"
            sentence = f"{won} although {_behind(facts, election, found.holders[0])}, which {voted}."
        case Breach.HOLDER_UNHEARD:
            sentence = f"{won} by {listed(election.heard)} without {holders}, which held {writes}."
            kind = f"degraded-{kind}" if lost.write.degraded else kind
        case Breach.WINNER_HELD:
            sentence = f"{won} with a log that lacked {writes}, although {election.node} had reported a copy."
        case Breach.STALE_PRIMARY:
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
    if found.how == Breach.STALE_PRIMARY:
        accepts = decisive(lost.write.call_ns, f"the old primary still accepts {lost.write.element}", kind)
        steps = [StoryStep(election.at_ns, becomes_primary(election)), accepts]
    cuts = [(copy.lost_ns or 0, copy.node) for copy in found.copies if copy.loss is CopyLoss.TRUNCATED]
    if not cuts:
        return sentence, [*steps, _missing(facts, lost)]
    cut_ns, node = min(cuts)
    then = f" {node} then deleted {writes}." if cut_ns >= election.at_ns else ""
    return sentence + then, [*steps, StoryStep(cut_ns, f"{node} deletes the write")]


def _behind(facts: RunFacts, election: Elected, voter: str) -> str:
    """Compare the winner's log with the log that a voter had reported by then."""
    end = 0
    for event in facts.run.events:
        if event.node == voter and event.at_ns < election.at_ns - facts.tolerance_ns:
            match event:
                case Stored():
                    end = max(end, event.last)
                case Truncated():
                    end = min(end, event.first - 1)
                case Started():
                    end = event.log_offset
    if (gap := end - election.log_offset) > 0:
        return f"its log was {gap:,} {'entry' if gap == 1 else 'entries'} shorter than that of {voter}"
    return f"its log lacked acknowledged writes that had reached {voter}"


def _vanished(
    facts: RunFacts, lost: LostElement, faults: Sequence[Episode], *, one: bool
) -> tuple[str, list[StoryStep]]:
    """Return the sentence and the last steps for a write that no reported election dropped."""
    found, survivor, primary = lost.classification, facts.run.survivor, facts.primary_of(lost.write)
    writes = "the write" if one else "the writes"
    missing = replace(_missing(facts, lost), kind=found.how, decisive=True)
    if found.how == Breach.NOT_IN_STATE:
        return f"The final state of {survivor} lacks {writes}, which no election had dropped.", [missing]
    if found.copies:
        return f"The final state of {survivor} lacks {writes}: {found.reason}.", [missing]
    acked_ns = lost.write.end_ns
    writes = f"a write at {at(acked_ns)}" if one else f"the first of these writes at {at(acked_ns)}"
    during = [each for each in faults if each.from_ns <= acked_ns <= (each.until_ns or acked_ns)]
    later = [each for each in faults if each.from_ns > acked_ns]
    sentence = f"{primary or 'The system'} acknowledged {writes}"
    if during:
        sentence += f", during {fault_name(min(during, key=lambda each: each.from_ns))}"
    why = f" The evidence does not decide: {found.reason}." if found.status is LossStatus.UNPROVED else ""
    if successor := _successor(facts, lost):
        text = f"{successor.node} acknowledges writes in place of {primary}"
        steps = [decisive(successor.end_ns, text, found.how), _missing(facts, lost)]
        sentence += f"; by {at(successor.end_ns)} {successor.node} had taken over"
        return f"{sentence}, and the write did not survive.{why}", steps
    if later and later[0].has_effect(*POWER_LOST) and found.how:
        missing = replace(missing, kind=f"{found.how}+power-cut")
    after = f"after {fault_name(later[0])} at {at(later[0].from_ns)}," if later else "in the end"
    return f"{sentence}; {after} {survivor} lacked the write.{why}", [missing]


def _successor(facts: RunFacts, lost: LostElement) -> LedgerRow | None:
    """Return the next write that survived, if another node acknowledged it."""
    ledger = facts.ledger
    rows = np.flatnonzero(ledger.acknowledged() & ledger.present & (ledger.call_ns > lost.write.end_ns))
    if lost.write.node is None or not len(rows):
        return None
    write = ledger.write(int(rows[ledger.return_ns[rows].argmin()]))
    return None if write.node in (None, lost.write.node) else write


def _missing(facts: RunFacts, lost: LostElement) -> StoryStep:
    key = lost.write.key
    error = f": {facts.ledger.gone[key]}" if key in facts.ledger.gone else ""
    return StoryStep(facts.read_ns(key), f"the final read of {facts.run.survivor} lacks the write{error}")
