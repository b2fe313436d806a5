"""Primary elections: when a node may become a candidate, how it collects votes, and when it grants its own vote.

A candidate first runs a trial round (Raft's pre-vote), which changes nothing on the voters. This keeps a candidate
that cannot win from deposing a working primary. An *epoch* is Raft's term.

Each epoch is reserved for one node (`NodeSettings.leads`), so a voter stores only the epoch and not whom it voted
for. `rules.obstacle` returns why a set of votes is not enough to win. It uses the newest *record* that any voter
has, which lists the members and the IDs of their disks. Unless failover is manual, a node grants a *lease* when it
votes or answers a heartbeat: for `lease_ns`, it votes for no other node, except in a switchover. A *third site* is
an asynchronous replica in the mode `hybrid`, and the *pair* consists of the two synchronous nodes.
"""

from dataclasses import replace

from nodes.reference import messages as ms
from nodes.reference.core import BecomePrimary, BecomeReplica, NodeCore, NodeRole, RoleChange
from nodes.reference.log import LogEnd
from nodes.reference.rules import Ballot, newest_record, obstacle
from nodes.reference.settings import Failover

GIVE_WAY_TIMEOUTS = 10
"""After this many election timeouts without a primary, a third site may vote for an older log."""


class Candidate(NodeRole):
    """The role of a node that requests votes for one epoch, until it wins or a random timeout expires."""

    def __init__(self, core: NodeCore, now: int, succeeds: int = 0) -> None:
        self._core = core
        self._succeeds = succeeds
        self.epoch = core.settings.epoch_after(core.highest_epoch)
        self._trial = True
        self._granted: dict[str, Ballot] = {}
        self._refused: dict[str, str] = {}
        half_ns = core.settings.election_ns // 2
        self._deadline_ns = now + half_ns + core.rng.randrange(half_ns)
        self._asked_ns = now

    def request_votes(self, now: int) -> RoleChange | None:
        """Start a round of voting. The only node of a cluster wins at once."""
        core = self._core
        own = Ballot(identity=core.meta.identity, vouches=core.vouches, record=core.record)
        self._asked_ns = now
        self._granted = {core.name: own}
        self._refused = {}
        for peer in core.settings.peers:
            self.connected(peer, now)
        return self._count(now)

    def connected(self, peer: str, now: int) -> None:
        """Ask `peer` for its vote."""
        end = self._core.log.end
        request = ms.AskVote(
            epoch=self.epoch,
            log_epoch=end.epoch,
            log_index=end.index,
            trial=self._trial,
            succeeds=self._succeeds,
        )
        self._core.send(peer, request)

    def wake_at(self) -> int:
        return self._deadline_ns

    def tick(self, now: int) -> RoleChange | None:
        """Abandon the election if its deadline has passed."""
        if now < self._deadline_ns:
            return None
        refusals = "; ".join(f"{name} {why}" for name, why in sorted(self._refused.items()))
        lacks = self._obstacle(now) or "lost the election"
        return BecomeReplica(reason=f"{lacks} ({refusals})" if refusals else lacks)

    def received(self, peer: str, reply: ms.VoteReply, now: int) -> RoleChange | None:
        """Count a vote."""
        if reply.epoch != self.epoch or reply.trial is not self._trial:
            return None
        if not reply.granted:
            self._refused[peer] = reply.reason
            return None
        record = ms.record_from_json(reply.record)
        self._granted[peer] = Ballot(identity=reply.identity, vouches=reply.vouches, record=record)
        self._refused.pop(peer, None)
        return self._count(now)

    def _count(self, now: int) -> RoleChange | None:
        """If the votes suffice, start the real round after a trial, or become primary after the real round."""
        core = self._core
        if self._obstacle(now) is not None:
            return None
        if core.settings.leased and _grants_lease(core, now) and core.heard_of not in self._granted:
            return None  # this node granted a lease to a primary, and that primary may still be using it
        if self._trial:
            self._trial = False
            core.save(current_epoch=self.epoch)
            return self.request_votes(now)
        record = newest_record(self._granted)
        assert record is not None, "no election is won without a record"
        if obstacle(core.settings, self._granted) is not None:
            record = replace(record, gave_up=(self.epoch, core.settings.primary_of(record.epoch)))
        voters = {peer: ballot.identity for peer, ballot in self._granted.items() if peer != core.name}
        return BecomePrimary(self.epoch, record, "election", voters, self._asked_ns)

    def _obstacle(self, now: int) -> str | None:
        """Return why the votes so far do not elect this node, or None if they do.

        If `give_up_after_ns` is set and has passed without a primary, the election stops waiting for the last
        primary's log. `_count` notes in the record if the election was won only for that reason.
        """
        settings = self._core.settings
        record = newest_record(self._granted)
        if record and record.members.get(settings.name) != self._core.meta.identity:
            # A primary admits only other nodes, so this node would not become a member by winning.
            return "waits for a primary to add it to the cluster: it is not a member"
        waited_ns = now - self._core.primary_known_ns
        gave_up = 0 < settings.give_up_after_ns <= waited_ns
        return obstacle(settings, self._granted, gave_up=gave_up)


def ineligibility(core: NodeCore) -> str | None:
    """Return why this node may not become a candidate, or None if it may."""
    settings = core.settings
    if settings.witness:
        return "waits for a primary: a witness cannot become primary"
    if core.is_removed(core.name):
        return "waits for an operator to add it to the cluster: it was removed"
    if not core.may_vote:
        return "waits for a primary to add it to the cluster: its disk is new"
    if settings.failover is Failover.MANUAL and not settings.leads(core.name, core.highest_epoch):
        return "waits for the last primary to return, or for an operator to promote a node"
    if settings.third_site(core.name):
        return f"waits for a node of the synchronous pair to become primary: {', '.join(settings.sync_set)}"
    return None


def vote_refusal(core: NodeCore, peer: str, request: ms.AskVote, now: int, *, leading: bool) -> str | None:
    """Return why this node refuses to vote for `peer`, or None. A primary with a lease passes `leading=True`."""
    if not core.may_vote:
        return "cannot vote because its disk is new"
    if request.epoch <= core.meta.current_epoch:
        return f"has already advanced to epoch {core.meta.current_epoch}"
    if not core.settings.leads(peer, request.epoch):
        return f"refuses because epoch {request.epoch} is not reserved for {peer}"
    if 0 < request.succeeds == core.meta.current_epoch:
        return None  # the primary has handed over to this candidate, which has the primary's whole log
    if core.settings.failover is Failover.MANUAL:
        # With manual failover, a restarted primary may resume if no other node was promoted meanwhile. Logs need
        # no comparison, because the primary flushed every write to its own log before acknowledging it.
        return None if core.settings.leads(peer, core.meta.current_epoch) else "requires a manual failover"
    if leading:
        return "is still the primary"
    if _grants_lease(core, now) and core.heard_of != peer:
        return f"may have granted {core.heard_of or 'a node, before restarting,'} a lease that is still valid"
    if not _gives_way(core, now) and LogEnd(request.log_epoch, request.log_index) < core.log.end:
        return "has a more recent log"
    return None


def vote_reply(core: NodeCore, request: ms.AskVote, refusal: str | None) -> ms.VoteReply:
    """Return this node's answer to a request for its vote."""
    return ms.VoteReply(
        epoch=request.epoch,
        trial=request.trial,
        granted=refusal is None,
        reason=refusal or "",
        current_epoch=core.meta.current_epoch,
        identity=core.meta.identity,
        log_epoch=core.log.end.epoch,
        log_index=core.log.last,
        vouches=core.vouches,
        record=ms.record_to_json(core.record),
    )


def _gives_way(core: NodeCore, now: int) -> bool:
    """Return whether the third site of `hybrid` votes for a node of the pair whose log is older than its own.

    The third site is never elected, so its refusal would block all elections once the other node of the pair has
    lost its disk. Without a degraded mode, each node of the pair has every acknowledged write. The third site
    still waits first, so that the node with the better log wins if it can.
    """
    settings = core.settings
    if not settings.third_site(core.name) or settings.degrade_after_ns:
        return False
    return now - core.primary_known_ns >= GIVE_WAY_TIMEOUTS * settings.election_ns


def _grants_lease(core: NodeCore, now: int) -> bool:
    """Return whether a lease granted by this node may still be valid, allowing for clock drift."""
    return now < core.heard_ns + core.settings.lease_ns * 11 // 10
