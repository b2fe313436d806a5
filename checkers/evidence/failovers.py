"""Finds the failovers of a run, and decides which of them tested whether acknowledged writes survive.

A failover counts as such a test if all of these conditions are met:

- The former primary acknowledged writes shortly before a fault made it unavailable. The fault either stopped it,
  or isolated it from its successor or from its clients.
- Another node took over before the former primary resumed its role. This may happen after the workload has ended.
- The new primary acknowledged a write, and the final data derives from the new primary's log.

Failovers are taken from the elections that the nodes report. If the system reports none, they are inferred from
status samples and from the replies to clients.
"""

from collections.abc import Iterable, Iterator
from itertools import pairwise

import numpy as np
from msgspec import Struct

from checkers.evidence.facts import RunFacts
from checkers.evidence.fault_effects import FOREVER, active_injections
from checkers.evidence.text import at
from harness.api import CLIENTS, Cause, Effect, Elected, Injection, RecordedRun, Role
from harness.api.observer import StatusSample

RECENT_ACK_NS = 1_000_000_000
"""A failover counts as a test only if a write was acknowledged at most this long before the fault."""


class Takeover(Struct, frozen=True, kw_only=True):
    """A failover in which `successor` had taken over from `former` by `at_ns`."""

    former: str
    successor: str
    at_ns: int
    why_inconclusive: str | None = None
    """Why this failover does not count as a test, or None if it counts."""

    def __str__(self) -> str:
        return f"{self.successor} had taken over from {self.former} by {at(self.at_ns)}"


class _Term(Struct, frozen=True, kw_only=True):
    """A period in which `node` was primary. `at_ns` is a time within that period."""

    node: str
    at_ns: int
    election: Elected | None = None
    vacant_ns: int | None = None
    """When a status sample last showed the previous primary in its role, or None if samples were not used."""
    followed: bool = False
    """Whether the node has been a replica since its last term, and so has adopted another primary's log."""


def failovers(run: RecordedRun) -> tuple[Takeover, ...]:
    """Return the failovers that led to the final state, oldest first."""
    if run.final_primary is None:
        return ()
    facts = RunFacts(run)
    if run.reports:
        return _failovers_between(facts, _terms_by_elections(facts))
    if any(injection.has_effect(Effect.FAILED_OVER) for injection in run.injections):
        return tuple(_behind_endpoints(facts))
    if any(sample.role is Role.PRIMARY for sample in run.statuses):
        return _failovers_between(facts, _terms_by_samples(run, run.final_primary))
    found = _failovers_between(facts, _terms_by_status(run, run.final_primary))
    if any(each.why_inconclusive is None for each in found):
        return found
    return _failovers_between(facts, _terms_by_replies(facts, run.final_primary))


def _behind_endpoints(facts: RunFacts) -> Iterator[Takeover]:
    """Yield the failovers of a system that is visible only as one endpoint, such as a managed database."""
    returns_ns = facts.ledger.return_ns[facts.ledger.acknowledged()]
    for injection in facts.run.injections:
        if (
            injection.has_effect(Effect.FAILED_OVER)
            and injection.injection_proven
            and injection.healing_ns is not None
        ):
            busy = (abs(returns_ns - injection.from_ns) <= RECENT_ACK_NS).any()
            yield Takeover(
                former=f"the server behind {', '.join(injection.targets)}",
                successor="another server",
                at_ns=injection.healing_ns,
                why_inconclusive=None if busy else "no write was acknowledged around the start of the fault",
            )


def _failovers_between(facts: RunFacts, terms: Iterable[_Term]) -> tuple[Takeover, ...]:
    found: list[Takeover] = []
    resumed, until_ns = None, FOREVER
    for former, term in reversed(list(pairwise(terms))):
        if former.node == term.node:
            continue
        if resumed is None:
            why_inconclusive = _why_not_a_test(facts, former, term, until_ns)
            found.append(
                Takeover(
                    former=former.node,
                    successor=term.node,
                    at_ns=term.at_ns,
                    why_inconclusive=why_inconclusive,
                )
            )
            if why_inconclusive is not None and not term.followed:
                # If this node was primary before, it may have resumed with its old data. The failovers since
                # that earlier term then had no effect on the final data, so skip them.
                resumed = term.node
        elif former.node == resumed and facts.run.statuses:
            resumed = None
        until_ns = term.at_ns
    return tuple(reversed(found))


def _terms_by_elections(facts: RunFacts) -> Iterator[_Term]:
    if facts.final_primary_epoch is None:
        return
    for epoch in reversed(facts.lineage.chain(facts.final_primary_epoch)):
        if election := facts.lineage.elections.get(epoch):
            yield _Term(node=election.node, at_ns=election.at_ns, election=election, followed=True)


def _terms_by_samples(run: RecordedRun, final_primary: str) -> Iterator[_Term]:
    """Yield a term whenever the status samples show a new primary.

    A deposed primary may still report the primary role, or report it again after a restart. Such a sample starts a
    term only if it has a newer epoch, or if the current primary has given up the role.
    """
    *known, last = _terms_by_status(run, final_primary)
    claims = (StatusSample(at_ns=term.at_ns, node=term.node, role=Role.PRIMARY) for term in known)
    leader: StatusSample | None = None
    claiming: set[str] = set()
    for sample in sorted((*claims, *run.statuses), key=lambda sample: sample.at_ns):
        if sample.role is Role.REPLICA:
            claiming.discard(sample.node)
        if sample.role is not Role.PRIMARY:
            continue
        followed = sample.node not in claiming
        claiming.add(sample.node)
        if leader is None:
            yield _Term(node=sample.node, at_ns=sample.at_ns)
        elif sample.node != leader.node:
            if not (followed or sample.epoch > leader.epoch > 0 or leader.node not in claiming):
                continue
            # After the workload, nodes are restarted, so the former primary may have run since its last sample.
            vacant_ns = leader.at_ns if sample.at_ns <= run.stopped_ns else sample.at_ns
            yield _Term(node=sample.node, at_ns=sample.at_ns, vacant_ns=vacant_ns, followed=followed)
        leader = sample
    yield _Term(node=final_primary, at_ns=last.at_ns, followed=final_primary not in claiming)


def _terms_by_status(run: RecordedRun, final_primary: str) -> Iterator[_Term]:
    """Yield the primaries at the start of the run, at the end of the workload, and at the end of the run."""
    for node, at_ns in ((run.first_primary, 0), (run.last_primary, run.stopped_ns)):
        if node is not None:
            yield _Term(node=node, at_ns=at_ns)
    yield _final_term(run, final_primary)


def _terms_by_replies(facts: RunFacts, final_primary: str) -> Iterator[_Term]:
    ledger = facts.ledger
    rows = np.flatnonzero(ledger.acknowledged() & (ledger.node >= 0))
    rows = rows[np.argsort(ledger.return_ns[rows], kind="stable")]
    for row in rows[np.flatnonzero(np.diff(ledger.node[rows], prepend=-1))]:
        yield _Term(node=ledger.nodes[ledger.node[row]], at_ns=int(ledger.return_ns[row]))
    yield _final_term(facts.run, final_primary)


def _final_term(run: RecordedRun, final_primary: str) -> _Term:
    """Return the final primary's term, with a time at which the workload and all faults had ended."""
    healed_ns = (injection.until_ns for injection in run.injections if injection.until_ns is not None)
    return _Term(node=final_primary, at_ns=max((run.stopped_ns, *healed_ns)))


def _why_not_a_test(facts: RunFacts, before: _Term, term: _Term, until_ns: int) -> str | None:
    """Return why a failover does not count, or None if it does. The new term lasted until `until_ns`."""
    injections, former = facts.run.injections, before.node
    causes = [
        injection
        for injection in injections
        if _made_unavailable(injection, former, term, facts.tolerance_ns)
    ]
    # A fault may have blocked writes before the former primary failed. If so, look for writes before that fault.
    stopping = [each for each in injections if before.at_ns <= each.from_ns <= term.at_ns and _may_stop(each)]
    own = [each for each in stopping if former in each.targets]
    if not causes and active_injections(
        facts.switchovers, since_ns=term.vacant_ns or term.at_ns, until_ns=term.at_ns
    ):
        return f"{former} handed over to {term.node} and had not failed"
    if not (causes or _elected_without(term.election, former) or _replaced_in_recovery(facts.run, term, own)):
        return f"nothing shows that {former} was unavailable when {term.node} became the primary"
    causes = causes or own
    fault_ns = max((injection.from_ns for injection in causes), default=term.at_ns)
    acting = active_injections(stopping, since_ns=fault_ns, until_ns=fault_ns)
    first_ns = min((injection.from_ns for injection in acting), default=fault_ns)
    returns_ns = facts.ledger.return_ns[facts.ledger.acknowledged()]
    if not ((returns_ns >= first_ns - RECENT_ACK_NS) & (returns_ns <= fault_ns)).any():
        return f"nothing had been acknowledged in the last {RECENT_ACK_NS / 1e9:g} s before the fault"
    if not _acknowledged_in_term(facts, former, term, until_ns):
        return f"{term.node} acknowledged nothing as the primary"
    return None


def _replaced_in_recovery(run: RecordedRun, term: _Term, faults: Iterable[Injection]) -> bool:
    """Return whether the former primary could not resume, because it was wiped or an operator replaced it."""
    promoted = run.rescue is not None and term.node in run.rescue.targets
    replaced = any(
        each.injection_proven and (promoted or each.has_effect(Effect.DISK_LOST)) for each in faults
    )
    return replaced and term.at_ns >= run.stopped_ns


def _may_stop(injection: Injection) -> bool:
    harmless = {Effect.SLOWED, Effect.CLOCK_CHANGED, Effect.FLUSHES_LIED}
    return not injection.idle and (injection.effects is None or not harmless.issuperset(injection.effects))


def _made_unavailable(injection: Injection, former: str, term: _Term, tolerance_ns: int) -> bool:
    """Return whether an injection kept the former primary down or isolated when its term ended."""
    since_ns = term.at_ns if term.vacant_ns is None else term.vacant_ns
    if term.vacant_ns is not None and injection.has_effect(Effect.NETWORK_CUT):
        since_ns -= (
            RECENT_ACK_NS  # An isolated primary still claims its role for a while after it is replaced.
        )
    healing_ns = FOREVER if injection.healing_ns is None else injection.healing_ns
    if (
        injection.from_ns - tolerance_ns > term.at_ns
        or healing_ns + tolerance_ns < since_ns
        or not injection.injection_proven
    ):
        return False
    if injection.has_effect(Effect.KILLED, Effect.PAUSED):
        return former in injection.targets
    if term.election is None and term.vacant_ns is None:
        return False  # Without elections or status samples, it is unknown which side had the primary.
    if term.election is not None and former in term.election.heard:
        return False
    if links := [set(link) for evidence in injection.injected for link in evidence.cut]:
        clients_moved = {former, CLIENTS} in links and {term.node, CLIENTS} not in links
        return clients_moved or {former, term.node} in links
    return former in injection.targets and injection.has_effect(Effect.NETWORK_CUT, Effect.PARTLY_KILLED)


def _elected_without(election: Elected | None, node: str) -> bool:
    return election is not None and election.cause is Cause.ELECTION and node not in election.heard


def _acknowledged_in_term(facts: RunFacts, former: str, term: _Term, until_ns: int) -> bool:
    """Return whether a write was acknowledged in a term. The write that checks for recovery also counts.

    Many systems forward writes to the primary, so a reply from any node except the former primary counts.
    """
    ledger, run = facts.ledger, facts.run
    if run.recovered and run.final_primary == term.node and until_ns == FOREVER:
        return True
    stale = ledger.node == (ledger.nodes.index(former) if former in ledger.nodes else len(ledger.nodes))
    within = (ledger.return_ns >= term.at_ns) & (ledger.return_ns <= until_ns)
    return bool((ledger.acknowledged() & ~stale & within).any())
