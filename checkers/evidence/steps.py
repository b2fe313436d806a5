"""Words the steps that the short stories of several checkers share."""

import textwrap
from collections.abc import Collection, Iterable

from checkers.evidence.facts import RunFacts
from checkers.evidence.ledger import LedgerRow
from checkers.evidence.text import listed
from harness.api import Cause, Effect, Elected, Episode, Outcome, StoryStep

_FAULTS = {
    Effect.DISK_LOST: ("{} loses its disk", "{} lose their disks"),
    Effect.MEMORY_LOST: ("{} loses power", "{} lose power"),
    Effect.BIT_FLIPPED: ("a bit flips on the disk of {}", "bits flip on the disks of {}"),
    Effect.KILLED: ("{} is killed", "{} are killed"),
    Effect.PAUSED: ("{} is paused", "{} are paused"),
    Effect.PROMOTED: ("an operator promotes {}",) * 2,
}


def fault_step(episode: Episode) -> StoryStep:
    """Return the start of a fault. The step names an effect only if evidence shows that the fault acted."""
    nodes = listed(episode.targets)
    for effect, texts in _FAULTS.items():
        if episode.bit and episode.targets and episode.has_effect(effect):
            return StoryStep(episode.from_ns, texts[len(episode.targets) > 1].format(nodes))
    detail = f" ({textwrap.shorten(episode.detail, 90, placeholder=' …')})" if episode.detail else ""
    if episode.bit and episode.targets and episode.has_effect(Effect.NETWORK_CUT):
        return StoryStep(
            episode.from_ns, f"the network begins to drop traffic of {nodes}: {episode.fault}{detail}"
        )
    return StoryStep(episode.from_ns, f"{fault_name(episode)} begins{detail}")


def fault_name(episode: Episode) -> str:
    """Name a fault within a sentence."""
    return f"the fault '{episode.fault}'" + (f" on {listed(episode.targets)}" if episode.targets else "")


def last_fault(episodes: Iterable[Episode], nodes: Collection[str | None], by_ns: int) -> list[Episode]:
    """Return the last fault that had struck one of the nodes by a time, as a list that may be empty."""
    struck = [
        each
        for each in episodes
        if each.bit and each.from_ns <= by_ns and any(n in nodes for n in each.targets)
    ]
    return sorted(struck, key=lambda each: each.from_ns)[-1:]


def becomes_primary(election: Elected) -> str:
    """Say how a node became primary."""
    if election.cause is Cause.ELECTION:
        return f"{election.node} becomes primary with the votes of {listed(election.heard)}"
    return f"{election.node} becomes primary" + " by an operator's order" * (election.cause is Cause.OPERATOR)


def write_steps(facts: RunFacts, write: LedgerRow) -> tuple[StoryStep, StoryStep]:
    """Return the call of a write, and what its client learned."""
    (operation, *_) = facts.operations([write.id])
    error = f" ({operation.error})" if operation.error else ""
    outcome = {
        Outcome.OK: f"{facts.primary_of(write) or 'the system'} acknowledges the write",
        Outcome.FAIL: f"the client reports that the write failed{error}",
        Outcome.INFO: f"the client does not learn the outcome{error}",
    }[operation.outcome]
    return StoryStep(write.call_ns, f"a client writes {write.element}"), StoryStep(write.end_ns, outcome)
