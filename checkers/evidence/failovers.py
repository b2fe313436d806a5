"""Finds the failovers of a run, and decides which of them tested whether acknowledged writes survive.

The first of the `RULES` that applies to the run finds the failovers. A failover counts as a test unless there is
an `Objection` to it. Only the changes of primary that led to the final state are considered.

Every rule except `endpoint_switched` lists the *terms*, the periods in which one node was the primary.
`_failovers_between` turns each change of node into a `Takeover`, and `_objection` decides whether it counts.

The *final state* is the data read from the *final primary* at the end of the run. The parameters `run` and `facts`
both describe the recorded run: `statuses` contains periodic samples of the roles of the nodes, `stopped_ns` is
when the clients stopped, and `facts.ledger` is the table of all writes. A fault is `injection_proven` if
observations confirm that it took effect, and `idle` if it certainly had no effect.
"""

import enum
from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from checkers.evidence.facts import RunFacts, facts_of
from checkers.evidence.fault_effects import FOREVER, active_injections
from checkers.evidence.restarts import exits_ns
from checkers.evidence.restored_writes import restored_writes
from harness.api.checker import CLIENTS, Cause, Effect, Elected, FailoverCount, Injection, RecordedRun, Role
from harness.api.progress import StatusSample

RECENT_ACK_NS = 1_000_000_000
"""A failover counts as a test only if a write was acknowledged at most this long before the fault."""


class Objection(enum.Enum):
    """Why a failover did not test whether acknowledged writes survive."""

    HANDED_OVER = enum.auto()
    """The former primary had not failed, and gave up its role in a switchover."""
    STILL_AVAILABLE = enum.auto()
    """No fault is known to have stopped the former primary, or isolated it from its successor or its clients."""
    NO_WRITE_BEFORE = enum.auto()
    """No write was acknowledged shortly before the fault."""
    NO_WRITE_AFTER = enum.auto()
    """The new primary acknowledged no write."""


class Takeover(Struct, frozen=True, kw_only=True):
    """A failover in which `successor` had taken over from `former` by `at_ns`."""

    former: str
    successor: str | None
    """None if `former` is an endpoint, behind which an unknown server took over."""
    at_ns: int
    objection: Objection | None
    rule: str = ""
    """The name of the rule that found this failover."""


class _Term(Struct, frozen=True, kw_only=True):
    """A period in which `node` was primary. `at_ns` is a time within that period."""

    node: str
    at_ns: int
    election: Elected | None = None
    predecessor_seen_ns: int | None = None
    """When a status sample last showed the previous primary in its role, or None if samples were not used."""
    was_replica: bool = False
    """Whether the node has been a replica since its last term, and so has adopted another primary's log."""


def failovers(run: RecordedRun) -> tuple[Takeover, ...]:
    """Return the failovers that led to the final state, or to the state before a restore, oldest first."""
    facts = facts_of(run)
    periods = [*(restore.before for restore in facts.derived(restored_writes)), facts]
    takeovers: list[Takeover] = []
    for period in periods:
        since_ns = period.restores[-1].from_ns if period.restores else 0
        takeovers += (takeover for takeover in _failovers_until_end(period) if takeover.at_ns >= since_ns)
    return tuple(takeovers)


def _failovers_until_end(run: RecordedRun) -> tuple[Takeover, ...]:
    if run.final_primary is None:
        return ()
    for rule in RULES:
        if (takeovers := rule(facts_of(run), run.final_primary)) is not None:
            return tuple(replace(takeover, rule=rule.__name__.replace("_", "-")) for takeover in takeovers)
    raise AssertionError("the last rule always applies")


def count_failovers(run: RecordedRun) -> FailoverCount:
    """Count the failovers that the scenario's faults caused, and to which there is no objection."""
    counted = [takeover for takeover in failovers(run.until_first_ending()) if takeover.objection is None]
    return FailoverCount(count=len(counted), rule=counted[-1].rule) if counted else FailoverCount()


def reported_elections(facts: RunFacts, final_primary: str) -> Sequence[Takeover] | None:
    """The nodes report their elections. A failover is an election of another node.

    Example: n1 reports that it began epoch 1, and n2 reports that it began epoch 2.
    """
    if not facts.reports:
        return None
    epochs = () if facts.final_primary_epoch is None else facts.lineage.chain(facts.final_primary_epoch)
    elections = filter(None, map(facts.lineage.elections.get, reversed(epochs)))
    terms = (
        _Term(node=election.node, at_ns=election.at_ns, election=election, was_replica=True)
        for election in elections
    )
    return _failovers_between(facts, terms)


def endpoint_switched(facts: RunFacts, final_primary: str) -> Sequence[Takeover] | None:
    """A fault declares that it moves an endpoint to another server. A failover is a confirmed injection of it.

    Example: The fault `failover-command` makes a managed database switch to its standby.
    """
    switches = facts.faults_with(Effect.FAILED_OVER)
    if not switches:
        return None
    returns_ns = facts.ledger.return_ns[facts.ledger.acknowledged()]
    takeovers = []
    for switch in switches:
        if switch.injection_proven and switch.healing_ns is not None:
            recently_acknowledged = (abs(returns_ns - switch.from_ns) <= RECENT_ACK_NS).any()
            former = ", ".join(switch.targets)
            objection = None if recently_acknowledged else Objection.NO_WRITE_BEFORE
            takeovers.append(
                Takeover(former=former, successor=None, at_ns=switch.healing_ns, objection=objection)
            )
    return takeovers


def sampled_roles(facts: RunFacts, final_primary: str) -> Sequence[Takeover] | None:
    """The samples of the nodes' roles show a primary. A failover is a sample that shows a new one.

    Example: The samples show n1 as the primary until it is killed at 3 s, and n2 from 5 s on.
    """
    if not any(sample.role is Role.PRIMARY for sample in facts.statuses):
        return None
    return _failovers_between(facts, _terms_by_samples(facts, final_primary))


def first_and_last_primary(facts: RunFacts, final_primary: str) -> Sequence[Takeover] | None:
    """The primaries at the start, at the end of the workload and after recovery show a failover that counts.

    Example: n1 is the primary when the clients start, and loses its disk. n2 is the primary after recovery.
    """
    takeovers = _failovers_between(facts, _first_and_last_terms(facts, final_primary))
    return takeovers if any(takeover.objection is None for takeover in takeovers) else None


def acknowledging_nodes(facts: RunFacts, final_primary: str) -> Sequence[Takeover]:
    """No other evidence exists. A failover is a change of the node that acknowledges the writes.

    Example: The replies name n1 until it is killed, and then n2.
    """
    ledger = facts.ledger
    rows = ledger.by_return(ledger.acknowledged() & (ledger.node >= 0))
    changes = rows[np.flatnonzero(np.diff(ledger.node[rows], prepend=-1))]
    terms = (_Term(node=ledger.nodes[ledger.node[row]], at_ns=int(ledger.return_ns[row])) for row in changes)
    return _failovers_between(facts, (*terms, _final_term(facts, final_primary)))


RULES = (reported_elections, endpoint_switched, sampled_roles, first_and_last_primary, acknowledging_nodes)
"""The ways to find failovers, with the strongest evidence first. Each returns None if it does not apply."""


def _failovers_between(facts: RunFacts, terms: Iterable[_Term]) -> list[Takeover]:
    """Return the changes of primary between successive terms, except those that a later primary may have undone.

    A node may become primary again without a valid failover, and without having followed another primary. It may
    then have resumed with its old data, so the failovers since its earlier term had no effect on the final state.

    Example: n2 takes over from n1. Later n1 is the primary again, although n2 did not fail and n1 was never a
    replica. Only the change from n2 to n1 is returned, with its objection.
    """
    newest_first: list[Takeover] = []
    resumed_node = None
    until_ns = FOREVER
    # The loop goes back in time. While `resumed_node` is set, it skips failovers, up to and including the one that
    # had replaced that node. Without status samples, it skips all earlier failovers.
    for old_term, new_term in reversed(list(pairwise(terms))):
        is_restore = any(old_term.at_ns <= restore.from_ns <= new_term.at_ns for restore in facts.restores)
        if old_term.node == new_term.node or is_restore:
            continue
        if resumed_node is None:
            objection = _objection(facts, old_term, new_term, until_ns)
            newest_first.append(
                Takeover(
                    former=old_term.node, successor=new_term.node, at_ns=new_term.at_ns, objection=objection
                )
            )
            if objection and not new_term.was_replica:
                resumed_node = new_term.node
        elif old_term.node == resumed_node and facts.statuses:
            resumed_node = None
        until_ns = new_term.at_ns
    return newest_first[::-1]


def _terms_by_samples(run: RecordedRun, final_primary: str) -> Iterator[_Term]:
    """Yield a term whenever the status samples show a new primary.

    A deposed primary may still report the primary role, or report it again after a restart. Such a sample starts a
    term only if it has a newer epoch, or if the current primary has given up the role.
    """
    *earlier_terms, final_term = _first_and_last_terms(run, final_primary)
    implied_samples = (
        StatusSample(at_ns=term.at_ns, node=term.node, role=Role.PRIMARY) for term in earlier_terms
    )
    # `primary_sample` is the last sample of the current primary. `claiming` contains the nodes that have reported
    # the primary role, and have not been seen as a replica since.
    primary_sample: StatusSample | None = None
    claiming: set[str] = set()
    for sample in sorted((*implied_samples, *run.statuses), key=lambda sample: sample.at_ns):
        if sample.role is Role.REPLICA:
            claiming.discard(sample.node)
        if sample.role is not Role.PRIMARY:
            continue
        was_replica = sample.node not in claiming
        claiming.add(sample.node)
        if primary_sample is None:
            yield _Term(node=sample.node, at_ns=sample.at_ns)
        elif sample.node != primary_sample.node:
            if not (
                was_replica or sample.epoch > primary_sample.epoch > 0 or primary_sample.node not in claiming
            ):
                continue
            # After the workload, nodes are restarted, so the former primary may have run since its last sample.
            predecessor_seen_ns = primary_sample.at_ns if sample.at_ns <= run.stopped_ns else sample.at_ns
            yield _Term(
                node=sample.node,
                at_ns=sample.at_ns,
                predecessor_seen_ns=predecessor_seen_ns,
                was_replica=was_replica,
            )
        primary_sample = sample
    yield _Term(node=final_primary, at_ns=final_term.at_ns, was_replica=final_primary not in claiming)


def _first_and_last_terms(run: RecordedRun, final_primary: str) -> Iterator[_Term]:
    """Yield the primaries at the start of the run, at the end of the workload, and at the end of the run."""
    for node, at_ns in (
        (run.state.startup.first_primary, 0),
        (run.state.primary_before_ending, run.stopped_ns),
    ):
        if node is not None:
            yield _Term(node=node, at_ns=at_ns)
    yield _final_term(run, final_primary)


def _final_term(run: RecordedRun, final_primary: str) -> _Term:
    """Return the final primary's term, with a time at which the workload and all faults had ended."""
    healed_ns = (injection.until_ns for injection in run.injections if injection.until_ns is not None)
    return _Term(node=final_primary, at_ns=max((run.stopped_ns, *healed_ns)))


def _objection(facts: RunFacts, old_term: _Term, new_term: _Term, until_ns: int) -> Objection | None:
    """Return why a failover does not count, or None if it does. The new term lasted until `until_ns`.

    A failover counts if the former primary had failed, a write was acknowledged shortly before that, and a write
    was acknowledged in the new term. If no fault kept the former primary unavailable when its term ended, weaker
    evidence of a failure is accepted: a later crash, an election without it, or its replacement in recovery.
    """
    causes = [
        fault
        for fault in facts.injections
        if _made_unavailable(fault, old_term.node, new_term, facts.clock_error_ns)
    ]
    in_old_term = [fault for fault in facts.injections if old_term.at_ns <= fault.from_ns <= new_term.at_ns]
    disruptive = list(filter(_may_stop, in_old_term))
    if not causes:
        if active_injections(
            facts.switchovers,
            since_ns=new_term.predecessor_seen_ns or new_term.at_ns,
            until_ns=new_term.at_ns,
        ):
            return Objection.HANDED_OVER
        causes = [fault for fault in disruptive if old_term.node in fault.targets]
        crashed = _crashed_after(facts, old_term.node, new_term, causes)
        if not (
            crashed
            or _elected_without(new_term.election, old_term.node)
            or _replaced_in_recovery(facts, new_term, causes)
        ):
            return Objection.STILL_AVAILABLE
    # The former primary had failed. It remains to check the writes before and after that.
    last_cause_ns = max((fault.from_ns for fault in causes), default=new_term.at_ns)
    first_cause_ns = min((fault.from_ns for fault in causes), default=last_cause_ns)
    # Another fault may have blocked writes before the former primary failed. If so, look for writes before it.
    blocking = active_injections(disruptive, since_ns=first_cause_ns, until_ns=last_cause_ns)
    blocked_ns = min((first_cause_ns, *(fault.from_ns for fault in blocking)))
    returns_ns = facts.ledger.return_ns[facts.ledger.acknowledged()]
    if not ((returns_ns >= blocked_ns - RECENT_ACK_NS) & (returns_ns <= last_cause_ns)).any():
        return Objection.NO_WRITE_BEFORE
    return (
        None if _acknowledged_in_term(facts, old_term.node, new_term, until_ns) else Objection.NO_WRITE_AFTER
    )


def _replaced_in_recovery(run: RecordedRun, new_term: _Term, faults: Iterable[Injection]) -> bool:
    """Return whether the former primary could not resume, because it was wiped or an operator replaced it."""
    promoted = run.rescue is not None and new_term.node in run.rescue.targets
    proven = (fault for fault in faults if fault.injection_proven)
    return new_term.at_ns >= run.stopped_ns and any(
        promoted or fault.has_effect(Effect.DISK_LOST) for fault in proven
    )


def _crashed_after(run: RecordedRun, former: str, new_term: _Term, faults: Iterable[Injection]) -> bool:
    """Return whether the former primary was killed by a fault, and crashed again before the new term began."""
    killed_ns = min((fault.from_ns for fault in faults if fault.has_effect(Effect.KILLED)), default=FOREVER)
    return any(killed_ns <= at_ns <= new_term.at_ns for at_ns in exits_ns(run, former))


def _may_stop(injection: Injection) -> bool:
    """Return whether a fault may have stopped a node or blocked writes. `effects` is None if they are unknown."""
    harmless = {Effect.SLOWED, Effect.CLOCK_CHANGED, Effect.FLUSHES_LIED}
    return not injection.idle and (injection.effects is None or not harmless.issuperset(injection.effects))


def _made_unavailable(injection: Injection, former: str, new_term: _Term, clock_error_ns: int) -> bool:
    """Return whether an injection kept the former primary down or isolated when its term ended."""
    since_ns = new_term.at_ns if new_term.predecessor_seen_ns is None else new_term.predecessor_seen_ns
    if new_term.predecessor_seen_ns is not None and injection.has_effect(Effect.NETWORK_CUT):
        since_ns -= RECENT_ACK_NS  # An isolated primary claims its role for a while after it is replaced.
    healing_ns = FOREVER if injection.healing_ns is None else injection.healing_ns
    if (
        injection.from_ns - clock_error_ns > new_term.at_ns
        or healing_ns + clock_error_ns < since_ns
        or not injection.injection_proven
    ):
        return False
    if injection.has_effect(Effect.KILLED, Effect.PAUSED):
        return former in injection.targets
    if new_term.election is None and new_term.predecessor_seen_ns is None:
        return False  # Without elections or status samples, it is unknown which side had the primary.
    if new_term.election is not None and former in new_term.election.heard:
        return False
    if links := [set(link) for evidence in injection.injected for link in evidence.cut]:
        clients_moved = {former, CLIENTS} in links and {new_term.node, CLIENTS} not in links
        return clients_moved or {former, new_term.node} in links
    return former in injection.targets and injection.has_effect(Effect.NETWORK_CUT, Effect.PARTLY_KILLED)


def _elected_without(election: Elected | None, node: str) -> bool:
    return election is not None and election.cause is Cause.ELECTION and node not in election.heard


def _acknowledged_in_term(facts: RunFacts, former: str, new_term: _Term, until_ns: int) -> bool:
    """Return whether a write was acknowledged in a term. The write that checks for recovery also counts.

    Many systems forward writes to the primary, so a reply from any node except the former primary counts.
    """
    ledger = facts.ledger
    if facts.state.recovery.recovered and facts.final_primary == new_term.node and until_ns == FOREVER:
        return True
    by_former = ledger.node == (ledger.nodes.index(former) if former in ledger.nodes else len(ledger.nodes))
    within = (ledger.return_ns >= new_term.at_ns) & (ledger.return_ns <= until_ns)
    return bool((ledger.acknowledged() & ~by_former & within).any())
