"""Expectations about failovers: that one happened, what it lost, and that the old primary was fenced.

Expectations about the nodes' reports: refused elections, truncations, and what a crash interrupted.
"""

from collections.abc import Iterator
from itertools import pairwise

from msgspec.structs import replace

from checkers.evidence.copy_holders import count_copies
from checkers.evidence.facts import RunFacts
from checkers.evidence.failovers import failovers
from checkers.evidence.fault_effects import active_episodes
from checkers.evidence.ledger import LedgerRow
from checkers.evidence.node_events import Position, position_at
from checkers.evidence.text import at, names, seconds
from harness.api import (
    Answer,
    Applied,
    Cause,
    Effect,
    Elected,
    Failover,
    Outcome,
    Permit,
    RecordedRun,
    Truncated,
    Waiting,
    broken,
    met,
    not_shown,
)
from harness.text import plural

_CAME_BACK = (Effect.PAUSED, Effect.SLOWED, Effect.NETWORK_CUT)
"""The effects from which a primary can return without a restart."""


def fenced(run: RecordedRun) -> Answer:
    """Check that no returning primary acknowledged a write that the surviving history lacks.

    A primary that was paused or cut off may find confirmations in its sockets when it wakes. It may acknowledge
    only what its successor holds. If one copy is enough, only the lease stops it. Then only writes called after
    the election are violations, and the figure `residual_s` measures how late the other answers came.
    """
    facts = RunFacts(run)
    returned = [(former, election) for election in _takeovers(run) if (former := _came_back(facts, election))]
    if not returned:
        return not_shown("no former primary came back after its successor had been elected")
    late = [
        (write, election)
        for former, election in returned
        for write in _after(facts, former, election)
        if not facts.ledger.present[write.row]
    ]
    lease_only = Permit.FAILOVER_SUFFIX in run.contract.permits
    stale = [
        (write, election)
        for write, election in late
        if not lease_only or write.call_ns > election.at_ns + facts.tolerance_ns
    ]
    residual_ns = max((write.end_ns - election.at_ns for write, election in late), default=0)
    if stale:
        write, election = stale[0]
        return broken(
            f"a former primary acknowledged {plural(len(stale), 'write')} that the surviving history lacks",
            f"{write.element}: called at {at(write.call_ns)}, acknowledged at {at(write.end_ns)}",
            f"{election.node} had become primary of epoch {election.epoch} at {at(election.at_ns)}",
            residual_s=residual_ns / 1e9,
        )
    who = names({former for former, _ in returned})
    summary = f"{who} came back and acknowledged nothing that the surviving history lacks"
    if late:
        summary = f"{who} came back; its last acknowledgement was {seconds(residual_ns)} after the election"
    return met(summary, residual_s=residual_ns / 1e9)


def _came_back(facts: RunFacts, election: Elected) -> str | None:
    """Return the former primary, if it was paused or cut off at an election and came back later."""
    older = [past for epoch, past in facts.lineage.elections.items() if epoch < election.epoch]
    former = max(older, key=lambda past: past.epoch).node
    for episode in facts.run.episodes:
        if not episode.has_effect(*_CAME_BACK) or episode.until_ns is None:
            continue
        hit = former in episode.targets or episode.has_effect(Effect.NETWORK_CUT)
        surely_ns = episode.from_ns + facts.tolerance_ns, episode.until_ns - facts.tolerance_ns
        if hit and surely_ns[0] < election.at_ns < surely_ns[1]:
            return former
    return None


def _after(facts: RunFacts, former: str, election: Elected) -> list[LedgerRow]:
    """Return the writes that the former primary certainly acknowledged in its old epoch after the election."""
    ledger = facts.ledger
    late = ledger.acknowledged() & ledger.covered & (ledger.return_ns > election.at_ns + facts.tolerance_ns)
    late &= ledger.epoch < election.epoch
    return [write for write in ledger.writes(late) if facts.primary_of(write) == former]


def _takeovers(run: RecordedRun) -> list[Elected]:
    """Return the elections in which the primary changed."""
    elections = sorted(RunFacts(run).lineage.elections.values(), key=lambda election: election.epoch)
    return [
        new for old, new in pairwise(elections) if new.cause is not Cause.BOOTSTRAP and new.node != old.node
    ]


def failover(run: RecordedRun, *, expected: bool) -> Answer:
    """Check that no other node took over or, if `expected`, that a failover happened which counts."""
    run = _before_final_cut(run) if run.final_cut_ns else run
    if expected:
        return _failover_shown(run)
    seen = None
    if run.reports:
        for election in _takeovers(run)[:1]:
            seen = f"{election.node} became primary of epoch {election.epoch} at {at(election.at_ns)}"
    else:
        wrote = (op for op in run.history if op.outcome is Outcome.OK and run.workload.writes(op))
        nodes = {op.node for op in wrote if op.node is not None}
        seen = f"{names(nodes)} acknowledged writes" if len(nodes) > 1 else None
    return broken(seen) if seen else met("no other node became the primary")


def _before_final_cut(run: RecordedRun) -> RecordedRun:
    """Return the run until its final power cut. Any node may lead after that, and no client is there to notice."""
    cut_ns, history = run.final_cut_ns, run.history
    return replace(
        run,
        history=history.until(cut_ns),
        episodes=[each for each in run.episodes if (each.healing_ns or each.from_ns) < cut_ns],
        events=[each for each in run.events if each.at_ns < cut_ns],
        statuses=[each for each in run.statuses if each.at_ns < cut_ns],
        survivor=run.last_primary,
        last_primary=None,
        stopped_ns=max((op.call_ns for op in history if op.process >= 0), default=0),
        final_cut_ns=0,
    )


def _failover_shown(run: RecordedRun) -> Answer:
    seen = failovers(run)
    if counted := [each for each in seen if each.doubt is None]:
        return met(str(counted[-1]), failovers=len(counted))
    if seen:
        return not_shown(f"{seen[-1]}, but {seen[-1].doubt}")
    if run.contract.failover.kind is Failover.MANUAL:
        return not_shown("no other node became the primary")
    return not_shown(
        f"no other node became the primary, though failover is {run.contract.failover.kind} by the contract"
    )


def suffix(run: RecordedRun) -> Answer:
    """Check that an epoch lost its last entries, and only those."""
    facts = RunFacts(run)
    ledger = facts.ledger
    judged = count_copies(facts).judged & ledger.covered
    survived = {epoch: last for epoch, (_, last) in ledger.offset_ranges(judged & facts.survived).items()}
    lost = {epoch: first for epoch, (first, _) in ledger.offset_ranges(judged & ~ledger.present).items()}
    if not lost:
        return not_shown("no write with a known log entry was lost")
    for epoch, first in lost.items():
        last = survived.get(epoch)
        if last is not None and last > first:
            return broken(f"offset {first} of epoch {epoch} was lost, and {last} survived")
    proper = [epoch for epoch in lost if epoch in survived]
    if not proper:
        return not_shown("every epoch that lost writes lost all of them")
    epoch = proper[0]
    return met(f"epoch {epoch} survived up to offset {survived[epoch]} and was lost from {lost[epoch]} on")


def refused(run: RecordedRun) -> Answer:
    """Check that a node declined to become primary during a fault."""
    for event in (each for each in run.events if isinstance(each, Waiting)):
        if active_episodes(run.episodes, since_ns=event.at_ns, until_ns=event.at_ns):
            return met(f"{event.node} did not become primary: {event.reason}", f"at {at(event.at_ns)}")
    return not_shown("no node reported that it waits before it may become primary")


def truncated(run: RecordedRun) -> Answer:
    """Check that a node truncated a divergent suffix of its log."""
    for event in run.events:
        if isinstance(event, Truncated):
            what = f"offsets {event.first} to {event.last} of epoch {event.epoch}"
            return met(f"{event.node} cut {what} off its log at {at(event.at_ns)}")
    return not_shown("no node reported that it cut its log")


def unapplied(run: RecordedRun) -> Answer:
    """Check that a node crashed with log entries that it had not applied yet."""
    if not any(isinstance(event, Applied) for event in run.events):
        return not_shown("no node reported what it had applied")
    for node, time_ns, position in _crashes(run, Effect.KILLED):
        if position.memory > position.applied:
            behind = f"its log reached offset {position.memory}, its state {position.applied}"
            return met(f"{node} crashed at {at(time_ns)}: {behind}")
    return not_shown("no node crashed with entries that it had not applied")


def unflushed(run: RecordedRun) -> Answer:
    """Check that a node lost power with entries that it had not flushed yet."""
    for node, time_ns, position in _crashes(run, Effect.MEMORY_LOST):
        if position.memory > position.disk:
            behind = f"offset {position.memory} in memory, {position.disk} on disk"
            return met(f"{node} lost power at {at(time_ns)}: {behind}")
    return not_shown("no node lost power with entries in memory only")


def _crashes(run: RecordedRun, effect: Effect) -> Iterator[tuple[str, int, Position]]:
    """Yield each node that a fault with this effect struck, with the time and the node's position."""
    for episode in run.episodes:
        if episode.has_effect(effect) and episode.injected_ns is not None:
            for node in episode.targets:
                yield node, episode.from_ns, position_at(run, node, episode.injected_ns)
