"""Corrects the classification of a write that a switchover dropped.

To the other rules a switchover looks like a failover, which `async` excuses and the other modes do not. But a
living primary can always wait for its successor. So only the contract's word on switchovers counts, in every mode.

An accusation needs a switchover that went as ordered, while nothing else could have replaced the primary.
"""

from msgspec.structs import replace

from checkers.evidence.facts import RunFacts
from checkers.evidence.incidents import FOREVER, active_episodes
from checkers.evidence.ledger import LedgerRow
from checkers.evidence.terms import Terms
from checkers.evidence.text import names
from checkers.losses.classification import Breach, Classification, forbidden, permitted
from harness.api import Effect, Episode, Permit

_AFTER_A_FAILOVER = (Permit.FAILOVER_SUFFIX, Permit.OPERATOR_PROMOTED_NON_HOLDER)
_SUCCESSOR_LACKED = (Breach.COPY_REMAINED, Breach.HOLDER_UNHEARD, Breach.STALE_PRIMARY, Breach.VOTER_HELD)


def reclassify(facts: RunFacts, write: LedgerRow, found: Classification, until_ns: int) -> Classification:
    """Return the classification of a write that was lost by `until_ns`. Without a switchover that is `found`."""
    if (switchover := _ending_its_term(facts, write, until_ns)) is None:
        return found
    excused = found.permit in _AFTER_A_FAILOVER
    reason = f"the primary handed over to {names(switchover.targets)}, which lacked the write"
    lossy = Permit.SWITCHOVER_SUFFIX in facts.contract.permits
    if lossy and (excused or found.how in _SUCCESSOR_LACKED):
        ruling = permitted(Permit.SWITCHOVER_SUFFIX, reason)
    elif excused and _undisturbed(facts, switchover, min(write.call_ns, switchover.from_ns), until_ns):
        ruling = forbidden(Breach.AT_SWITCHOVER, f"{reason}; a switchover may lose nothing")
    else:
        ruling = found
    episodes = tuple(dict.fromkeys((switchover.id, *found.episodes)))
    return replace(ruling, election=found.election, copies=found.copies, episodes=episodes)


def _ending_its_term(facts: RunFacts, write: LedgerRow, until_ns: int) -> Episode | None:
    """Return the switchover by which the write's primary gave up the term in which it took the write."""
    for each in facts.switchovers:
        terms, primary = facts.run.derived(Terms), facts.primary_of(write)
        if each.from_ns > until_ns or primary in each.targets:
            continue
        own, ended = terms.at(primary, write.end_ns), terms.at(None, each.from_ns)
        if own == ended and (own or write.call_ns <= (each.until_ns or FOREVER)):
            return each
    return None


def _undisturbed(facts: RunFacts, switchover: Episode, since_ns: int, until_ns: int) -> bool:
    """Return whether the switchover was the only change of primary in an interval, and no node failed."""
    run = facts.run
    others = (each for each in run.episodes if each is not switchover and not each.idle)
    active = active_episodes(others, since_ns=since_ns, until_ns=until_ns)
    leaders = {term.node for term in run.derived(Terms).terms if since_ns < term.first_ns <= until_ns}
    return (
        switchover.injection_proven
        and not switchover.spared
        and leaders.issubset(switchover.targets)
        and all(each.effects == (Effect.SLOWED,) for each in active)
        and not any(since_ns <= death.at_ns <= until_ns for death in run.deaths)
    )
