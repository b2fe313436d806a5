"""The primary role, which appends writes to the log and acknowledges them once enough nodes store them.

With automatic failover, a primary acknowledges writes only while it holds a lease. As in Raft, it commits entries
from earlier epochs (terms) only indirectly, by committing a later entry from its own epoch.

`feeds` has the replication progress of each other member. `sender` sends them the log. `protection` decides which
entries have enough copies, and maintains the *record*, which lists the members and the nodes that are in sync (see
`replication`). `handover` is a pending switchover or shutdown. The node calls `end_batch` after each batch of
inputs, and that is where entries are written, committed, acknowledged and sent.

Each vote and each answered heartbeat grants a lease that starts when the primary sent its request. The primary
holds the lease while `record.need` voting members, including itself, have granted one that has not expired.
"""

from collections import deque
from dataclasses import dataclass
from typing import Any

from nodes.reference import effects as fx
from nodes.reference import messages as ms
from nodes.reference.core import BecomePrimary, BecomeReplica, NodeCore, NodeRole, RoleChange
from nodes.reference.log import MAX_PAYLOAD, encode
from nodes.reference.replication import Feed, LogSender, Protection
from nodes.reference.settings import Visibility
from nodes.reference.state import Command, CommandResult
from nodes.reference.switchover import Handover
from nodes.reference.wire import to_json


@dataclass(slots=True)
class PendingWrite:
    """A write that is not yet acknowledged. `result` is set when the write is applied."""

    index: int
    request: int
    since_ns: int
    result: CommandResult | None = None

    def answer(self, node: str, epoch: int, *, degraded: bool) -> dict[str, Any]:
        """Return the answer for the client."""
        where = {"epoch": epoch, "offset": self.index, "node": node}
        assert self.result is not None, "a write is applied before it is answered"
        if self.result.error is not None:
            return {"ok": False, "sure": not self.result.unknown, "error": self.result.error, **where}
        answer = {"ok": True, "value": self.result.value, **where}
        return answer | {"degraded": True} if degraded else answer


class Primary(NodeRole):
    """The role of the primary in one epoch. `start` is the index of the epoch's first entry, which is empty."""

    def __init__(self, core: NodeCore, term: BecomePrimary, now: int) -> None:
        self._core = core
        self.epoch = term.epoch
        self.feeds = {peer: Feed() for peer in core.settings.peers}
        for peer, identity in term.voters.items():
            self.feeds[peer] = Feed(identity=identity, lease_ns=term.asked_ns)
        self.sender = LogSender(core, self.epoch, self.feeds)
        self._pending: deque[PendingWrite] = deque()
        self._heartbeat_ns = self._since_ns = now
        self._lease_lost_ns: int | None = None
        self.handover: Handover | None = None
        self.start = _open_epoch(core, term, now)
        self._batch_end = self.start
        self._batch_ns = now + core.settings.ship_every_ns
        self.protection = Protection(core, self.feeds, term, self.start, now)

    def write(self, request: int, command: Command, now: int) -> None:
        """Append a validated command to the log, unless it is too large. The reply is sent once it commits."""
        core = self._core
        payload = to_json(command)
        if len(payload) > MAX_PAYLOAD:
            error = f"the operation has {len(payload)} bytes; at most {MAX_PAYLOAD} are allowed"
            core.reply(request, {"ok": False, "sure": True, "error": error})
        else:
            index = core.log.append(encode(core.log.last + 1, self.epoch, payload))
            self._pending.append(PendingWrite(index, request, now))

    def resign(self, reason: str, now: int) -> None:
        """Report that this primary steps down, and answer all pending writes with an unknown outcome."""
        core = self._core
        core.report("stepped_down", now, epoch=self.epoch, reason=reason)
        for write in self._pending:
            core.reply(write.request, {"ok": False, "sure": False, "error": f"no longer primary: {reason}"})
        if self.handover:
            self.handover.give_up(reason)
        core.primary_known_ns = now

    def end_handover(self, now: int) -> RoleChange | None:
        """Complete a pending switchover or shutdown once the replicas are ready. Stop waiting after a timeout."""
        if (handover := self.handover) is None:
            return None
        why_not = handover.obstacle(self.protection.confirmed())
        if why_not and now < handover.deadline_ns:
            return None
        self.handover = None
        return handover.give_up(why_not) if why_not else handover.finish(self.epoch)

    def lease_until(self, now: int) -> int:
        """Return when the lease expires. Return 0 if failover is manual, because no lease is needed then.

        Return -1, which is always in the past, if the disks of too few voting members are known.
        """
        core = self._core
        electorate = self.protection.electorate
        if not core.settings.leased:
            return 0
        heard = [feed.lease_ns for peer, feed in self.feeds.items() if electorate.get(peer) == feed.identity]
        if electorate.get(core.name) == core.meta.identity:
            heard.append(now)
        heard.sort(reverse=True)
        needed = self.protection.record.need
        return heard[needed - 1] + core.settings.lease_ns if len(heard) >= needed else -1

    def holds_lease(self, now: int) -> bool:
        """Return whether this primary has a valid lease or does not need one."""
        return not self._core.settings.leased or now < self.lease_until(now)

    def is_current(self, now: int) -> bool:
        """Return whether the commit index is certain to cover every write that any primary has acknowledged."""
        return self.holds_lease(now) and self._core.commit >= self.start

    def received(self, peer: str, message: ms.ToPrimary, now: int) -> RoleChange | None:
        """Handle a message from another member."""
        if self._core.is_removed(peer) and not isinstance(message, ms.Recorded):
            return None  # a removed node gets no entries, and its epoch must not depose this primary
        feed = self.feeds[peer]
        match message:
            case ms.Appended(epoch=self.epoch, stream=feed.stream):
                feed.acknowledged(message.flushed, message.written)
                feed.clock = max(feed.clock, message.clock)
            case ms.HeartbeatReply():
                self._core.saw_epoch(message.current_epoch)
                if message.current_epoch > self.epoch:
                    return BecomeReplica(reason=f"{peer} has advanced to epoch {message.current_epoch}")
                if message.epoch == self.epoch:
                    feed.identify(message.identity)
                    feed.lease_ns = max(feed.lease_ns, message.at)
                    feed.clock = max(feed.clock, message.clock)
                    self.protection.recorded(peer, message, now)
            case ms.Follow(epoch=self.epoch):
                self.sender.open_stream(peer, message)
            case ms.AskPart(epoch=self.epoch):
                self._core.out.append(fx.ReadPart(peer, message.stream, message.index, message.offset))
            case ms.Recorded(epoch=self.epoch):
                self.protection.recorded(peer, message, now)
        return None

    def connected(self, peer: str, now: int) -> None:
        self._send_heartbeat(peer, now, current=self.is_current(now))

    def disconnected(self, peer: str) -> None:
        self.feeds[peer].stop()
        self.feeds[peer].clock = 0  # the peer's clock restarts if its machine reboots

    def wake_at(self) -> int:
        if self._core.settings.ship_every_ns:
            return min(self._heartbeat_ns, self._batch_ns)
        return self._heartbeat_ns

    def tick(self, now: int) -> RoleChange | None:
        """Do the periodic work, such as sending heartbeats. Step down if the lease has been lost for too long."""
        core = self._core
        if core.settings.ship_every_ns and now >= self._batch_ns:
            self._batch_end = core.log.last
            self._batch_ns = now + core.settings.ship_every_ns
        if now < self._heartbeat_ns:
            return None
        self._heartbeat_ns = now + core.settings.heartbeat_ns
        if has_lease := self.holds_lease(now):
            self._lease_lost_ns = None
        elif self._lease_lost_ns is None:
            self._lease_lost_ns = now
        elif now - self._lease_lost_ns >= core.settings.election_ns:
            return BecomeReplica(reason="it cannot reach a majority")
        for peer in self.feeds:
            self._send_heartbeat(peer, now, current=has_lease and core.commit >= self.start)
        self.protection.admit(now)
        self.protection.degrade_or_restore(self._overdue(now), now)
        return None

    def _overdue(self, now: int) -> int | None:
        """Return the first uncommitted index if that entry has waited for at least `degrade_after_ns`, or None."""
        first = self.start
        since_ns = self._since_ns
        if self._core.commit >= self.start and self._pending:
            first = self._pending[0].index
            since_ns = self._pending[0].since_ns
        late = now - since_ns >= self._core.settings.degrade_after_ns
        return first if late and first > self._core.commit else None

    def _send_heartbeat(self, peer: str, now: int, *, current: bool) -> None:
        """Send a heartbeat, and the record if `peer` lacks it. `current` is the result of `is_current`."""
        feed = self.feeds[peer]
        record = self.protection.record
        heartbeat = ms.Heartbeat(
            epoch=self.epoch,
            at=now,
            commit=self._core.commit,
            stream=feed.stream,
            echo=feed.clock if current else 0,
            record_epoch=record.epoch,
            record_seq=record.seq,
        )
        if not record.is_removed(peer):
            self._core.send(peer, heartbeat)
        self.protection.send_record(peer)

    def end_batch(self, now: int) -> None:
        core = self._core
        core.write()
        core.flush()
        if core.settings.visibility is Visibility.ON_APPLY:
            self._apply(core.log.last, now)
        # There may be a write to answer, or an entry to commit or to apply.
        waits = self._pending or not core.applied == core.commit == core.log.last
        lagging = [peer for peer, feed in self.feeds.items() if feed.stream and feed.sent < core.log.last]
        if not waits and not lagging:
            return
        until = self.lease_until(now)
        has_lease = not until or now < until
        if waits and has_lease:
            self._commit(now, until)
        for peer in lagging:
            self.sender.send_entries(
                peer, self._shippable(peer), current=has_lease and core.commit >= self.start
            )

    def _shippable(self, peer: str) -> int:
        """Return the index of the last entry that may be sent to `peer` now.

        If `ship_every_ns` is set, asynchronous replicas get entries only at that interval. A replica that is
        being rebuilt after a disk loss gets them immediately.
        """
        settings = self._core.settings
        if (
            settings.ship_every_ns
            and not self.handover
            and settings.asynchronous(peer)
            and self.protection.record.members.get(peer) == self.feeds[peer].identity
        ):
            return self._batch_end
        return self._core.log.last

    def _commit(self, now: int, until: int) -> None:
        """Commit, apply and acknowledge the entries that have enough copies. `until` is when the lease expires."""
        core = self._core
        confirmed = self.protection.confirmed()
        full = self.protection.fully_copied(confirmed)
        upto = self.protection.acknowledgeable(full, confirmed)
        if upto >= self.start and upto > core.commit:
            core.commit = upto
        self._apply(core.commit, now)
        while self._pending and self._pending[0].index <= min(core.commit, core.applied):
            write = self._pending.popleft()
            core.reply(write.request, write.answer(core.name, self.epoch, degraded=write.index > full), until)

    def _apply(self, upto: int, now: int) -> None:
        """Apply the entries up to `upto`, and store each result in its pending write."""
        pending = self._pending  # the pending writes have consecutive log indexes
        for index, result in self._core.apply(upto, now).items():
            if pending and index >= pending[0].index:
                pending[index - pending[0].index].result = result


def _open_epoch(core: NodeCore, term: BecomePrimary, now: int) -> int:
    """Make the log and the new epoch durable, append the epoch's first entry, and return its index."""
    core.flush_now(now)  # this node may have the only copy of some entries from earlier epochs
    core.vouch()
    core.save(current_epoch=term.epoch)
    gave_up = term.record.gave_up
    core.report(
        "elected",
        now,
        epoch=term.epoch,
        cause=term.cause,
        heard=sorted((core.name, *term.voters)),
        log_epoch=core.log.end.epoch,
        log_offset=core.log.last,
        gave_up_on=gave_up[1] if gave_up and gave_up[0] == term.epoch else None,
    )
    return core.log.append(encode(core.log.last + 1, term.epoch, b""))
