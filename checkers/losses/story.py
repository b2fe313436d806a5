"""The story of a lost write: who acknowledged it, which nodes held it, and what destroyed the copies."""

from collections.abc import Iterable, Iterator, Mapping

from checkers.evidence.facts import RunFacts
from checkers.evidence.fates import Copy, CopyLoss
from checkers.evidence.text import at, names
from checkers.losses.classification import Classification, LossStatus
from checkers.losses.classifier import LostElement
from checkers.losses.diagnosis import destroyers
from harness.api import Elected, Episode, Finding, Verdict
from harness.text import plural

COPIES = 3
"""If a node stored and lost an entry more often than this, the story leaves out the copies in the middle."""


VERDICTS: Mapping[LossStatus, Verdict] = {
    LossStatus.PERMITTED: Verdict.HOLDS,
    LossStatus.FORBIDDEN: Verdict.VIOLATED,
    LossStatus.UNPROVED: Verdict.INCONCLUSIVE,
}

_GONE = {
    CopyLoss.WIPED: "lost its copy with its disk",
    CopyLoss.DAMAGED: "may have lost its copy: its disk was damaged",
    CopyLoss.UNFLUSHED: "may have lost its copy: the power failed before the node reported a flush",
    CopyLoss.TRUNCATED: "truncated the write from its log",
}


def loss_story(facts: RunFacts, lost: LostElement) -> Finding:
    """Return the story of a lost write: the events in order, and then the classification."""
    ids = {*lost.classification.episodes, *(episode.id for episode in destroyers(facts, lost))}
    episodes = [episode for episode in facts.run.episodes if episode.id in ids]
    events = [
        (lost.write.call_ns, f"called: {lost.write.element}"),
        (lost.write.end_ns, _acknowledged(facts, lost)),
    ]
    events += _copies(lost.classification.copies)
    events += [(episode.from_ns, _fault(episode)) for episode in episodes]
    if lost.classification.election is not None:
        events.append((lost.classification.election.at_ns, _election(lost.classification.election)))
    lines = [f"{at(time_ns)}: {text}" for time_ns, text in sorted(events, key=lambda event: event[0])]
    if not lost.classification.copies:
        lines.append("the write's holders are unknown")
    if (said := facts.ledger.gone.get(lost.write.key)) is not None:
        lines.append(f"in the end {facts.run.survivor} says that {lost.write.key} does not exist: {said}")
    return Finding(
        verdict=VERDICTS[lost.classification.status],
        title=f"{lost.write.element} was acknowledged and is lost: {lost.classification.status}",
        lines=(*lines, _conclusion(lost.classification)),
    )


def _acknowledged(facts: RunFacts, lost: LostElement) -> str:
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
        by = "" if copy.episode is None else f" (episode {copy.episode})"
        yield copy.lost_ns, f"{copy.node} {_GONE[copy.loss]}{by}"


def _fault(episode: Episode) -> str:
    aim = f" of {names(episode.targets)}" if episode.targets else ""
    until = "" if episode.until_ns is None else f", until {at(episode.until_ns)}"
    return f"episode {episode.id}: {episode.fault}{aim}{until}"


def _election(election: Elected) -> str:
    return (
        f"{election.node} became primary of epoch {election.epoch} ({election.cause}), having heard "
        f"{names(election.heard)}; its log ended with offset {election.log_offset} of epoch {election.log_epoch}"
    )


def _conclusion(classification: Classification) -> str:
    clause = "" if classification.permit is None else f" (clause {classification.permit})"
    return f"{classification.status}: {classification.reason}{clause}"
