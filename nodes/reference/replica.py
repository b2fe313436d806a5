"""The replica role: follows a primary, or waits for one and starts an election after a timeout.

A replica requests the entries after the end of its log, and then appends, flushes, acknowledges and applies them.
A *stream* is one such replication session with the primary.

A stream begins with `Follow`. The primary answers with `Accept`, after which the replica truncates any divergent
entries and receives `Append` messages. If the logs cannot be matched because of compaction, the primary answers
with `Install`. The replica then fetches the snapshot in parts, installs it, and requests a new stream.

The replica measures its lag without comparing clocks. It sends its own time in `Appended` and `HeartbeatReply`.
While the primary is certain that its commit index is up to date, it returns the latest such time as `echo`. The
commit index in that message covers every write that was acknowledged before the time `echo`.
"""

from collections import deque

from nodes.reference import effects as fx
from nodes.reference import messages as ms
from nodes.reference.core import BecomeCandidate, NodeCore, NodeRole, RoleChange
from nodes.reference.election import ineligibility
from nodes.reference.log import frames_in, position
from nodes.reference.settings import MS, Mode
from nodes.reference.wire import ProtocolError

RETRY_NS = 300 * MS
"""A replica repeats an unanswered request after this time or after the lease duration, whichever is longer."""


class Replica(NodeRole):
    """The role of a node that follows `primary` during one epoch. `primary` is None if no primary is known.

    A read on this replica sees every write that the primary acknowledged before the time `fresh_ns`.
    """

    def __init__(self, core: NodeCore, primary: str | None, now: int, *, waits_for: str = "") -> None:
        self._core = core
        self.primary = primary
        self.epoch = core.meta.current_epoch
        self.waits_for = waits_for
        self.fresh_ns: int | None = None
        self._fresh_at: deque[tuple[int, int]] = deque(maxlen=1000)
        """Pairs of a commit index and the time that becomes `fresh_ns` once that index has been applied."""
        self._stream: _Stream | None = None
        self._vouch_at: int | None = None
        """When the log is flushed up to this index, the node sets its `vouches` flag (see `rules`)."""
        self._lazy_flush = core.settings.mode is Mode.SEMI_SYNC_MEMORY
        self._flush_ns = now + core.settings.flush_every_ns
        self._election_ns = max(now, core.heard_ns) + self._random_timeout_ns()
        if waits_for:
            core.report("waiting", now, epoch=self.epoch, reason=waits_for)

    def wake_at(self) -> int:
        core = self._core
        due = self._election_ns
        if self._lazy_flush and core.flushed < core.written:
            due = min(due, self._flush_ns)
        return min(due, core.delayed[0][0]) if core.delayed else due

    def tick(self, now: int) -> RoleChange | None:
        """Start an election if the primary is silent. In the mode `semi_sync_memory`, also flush periodically."""
        core = self._core
        if self._lazy_flush and now >= self._flush_ns:
            self._flush_ns = now + core.settings.flush_every_ns
            core.flush()
        if now < self._election_ns:
            return None
        if now - core.heard_ns < core.settings.election_ns:
            self._election_ns = core.heard_ns + self._random_timeout_ns()
            return None
        self._election_ns = now + core.settings.election_ns
        if core.reloading:
            return None
        if reason := ineligibility(core):
            self.waits_for = reason
            core.report("waiting", now, epoch=self.epoch, reason=reason)
            return None
        return BecomeCandidate()

    def _random_timeout_ns(self) -> int:
        least_ns = self._core.settings.election_ns
        return least_ns + self._core.rng.randrange(least_ns // 2)

    def received(self, peer: str, message: ms.FromPrimary, blob: bytes, now: int) -> None:
        """Handle a message from the primary, `peer`."""
        stream = self._stream
        if isinstance(message, ms.Heartbeat):
            if stream and stream.accepted and message.stream == stream.number:
                self._learn_commit(message.commit, message.echo, now)
            elif not stream or now - stream.asked_ns >= max(RETRY_NS, self._core.settings.lease_ns):
                self._request_stream(now)
        elif isinstance(message, ms.Propose):
            self._store_record(peer, message)
        elif stream and getattr(message, "stream", None) == stream.number:
            if not isinstance(message, ms.Append):
                stream.received(message, blob, now)
            elif stream.accepted:
                self._append(message, blob, now)

    def disconnected(self, peer: str) -> None:
        if peer == self.primary:
            self._stream = None

    def installed(self, now: int) -> None:
        """After installing a snapshot, immediately request the later entries, before the primary compacts them."""
        self._stream = None
        self._request_stream(now)

    def _request_stream(self, now: int) -> None:
        """Replace the stream with a new one, unless no primary is known or this node cannot store entries now."""
        core = self._core
        if self.primary is None or core.settings.witness or core.reloading or core.disk_full:
            return
        self._stream = _Stream(core, self.primary, now)

    def _append(self, message: ms.Append, blob: bytes, now: int) -> None:
        """Append the entries that the log lacks. End the stream if they do not match, or the disk is full."""
        core = self._core
        if core.disk_full or core.log.epoch_at(message.prev) != message.prev_epoch:
            self._stream = None  # a later heartbeat starts a new stream
            return
        for frame in frames_in(blob):
            if position(frame)[0] > core.log.last:
                core.log.append(frame)
        self._learn_commit(message.commit, message.echo, now)

    def _learn_commit(self, commit: int, echo: int, now: int) -> None:
        """Advance the commit index, and schedule the entries to be applied. `echo` is 0 if there is none."""
        core = self._core
        if (known_commit := min(commit, core.log.last)) > core.commit:
            core.commit = known_commit
            core.delayed.append((now + core.settings.apply_delay_ns, known_commit))
        if echo:
            self._fresh_at.append((commit, echo))
            if self._vouch_at is None:
                self._vouch_at = commit

    def _store_record(self, peer: str, message: ms.Propose) -> None:
        """Durably store the proposed list of members if it is newer, and confirm it if this node now has it."""
        core = self._core
        record = ms.record_from_json(message.record)
        if record is None:
            raise ProtocolError("a Propose message has no membership record")
        if core.record is None or record.version > core.record.version:
            core.save(record=record)
        if core.record == record:
            recorded = ms.Recorded(
                epoch=self.epoch,
                record_epoch=record.epoch,
                record_seq=record.seq,
                identity=core.meta.identity,
            )
            core.send(peer, recorded)

    def end_batch(self, now: int) -> None:
        """Write and flush new entries, apply the committed entries that are due, and report the progress.

        In `semi_sync_memory` (`_lazy_flush`), an entry counts as stored once it is written, and is normally
        flushed later, by `tick`. `core.vouch` notes that the log again has every entry that this node has ever
        acknowledged.
        """
        core = self._core
        if core.written < core.log.last:
            first = core.written + 1
            core.write()
            if self._lazy_flush:
                core.report_stored(first, core.written, "memory", now)
        if core.flushed < core.written and not (self._lazy_flush and core.may_vote):
            core.flush()  # a new member may vote only after it has flushed all committed entries
        if self._vouch_at is not None and core.flushed >= self._vouch_at:
            core.vouch()
        while core.delayed and core.delayed[0][0] <= now:
            core.due_commit = core.delayed.popleft()[1]
        stored = core.written if self._lazy_flush else core.flushed
        if core.due_commit > core.applied:
            core.apply(min(core.due_commit, core.commit, stored), now)
        while self._fresh_at and self._fresh_at[0][0] <= core.applied:
            self.fresh_ns = self._fresh_at.popleft()[1]
        if self._stream and self._stream.accepted:
            self._stream.acknowledge(core.flushed, core.written, now, memory=self._lazy_flush)


class _Stream:
    """One replication session. The replica requests entries, and the primary sends either them or a snapshot."""

    def __init__(self, core: NodeCore, primary: str, now: int) -> None:
        self._core = core
        self._primary = primary
        self._epoch = core.meta.current_epoch
        self.number = core.rng.randrange(1, 1 << 48)
        self.asked_ns = now
        self.accepted = False
        self._acknowledged = (-1, -1)
        self._offer: ms.Install | None = None
        self._rest: list[bytes] | None = None
        """The entries after the offered snapshot. None until the snapshot's last part has arrived."""
        follow = ms.Follow(
            epoch=self._epoch,
            stream=self.number,
            identity=core.meta.identity,
            base=core.snapshots.floor,
            last=core.log.last,
            flushed=core.flushed,
            ranges=[list(entries) for entries in core.log.ranges()],
        )
        core.send(primary, follow)

    def acknowledge(self, flushed: int, written: int, now: int, *, memory: bool) -> None:
        """Report progress if `flushed` has changed, or if `written` has changed and `memory` is true."""
        if flushed != self._acknowledged[0] or (memory and written != self._acknowledged[1]):
            self._acknowledged = (flushed, written)
            ack = ms.Appended(
                epoch=self._epoch, stream=self.number, flushed=flushed, written=written, clock=now
            )
            self._core.send(self._primary, ack)

    def received(self, message: ms.FromPrimary, blob: bytes, now: int) -> None:
        """Handle the primary's answer to the request for entries, or a part of a snapshot."""
        core = self._core
        offer = self._offer
        match message:
            case ms.Accept() if not self.accepted:
                if not core.snapshots.floor <= message.common <= core.log.last:
                    raise ProtocolError(
                        f"an Accept message names entry {message.common}, which is not in this log"
                    )
                if message.common < core.log.last:
                    core.truncate(message.common, now)
                self.accepted = True
            case ms.Install():
                self._offer = message
                self._rest = None
                self._ask_part(message.index, 0, now)
            case ms.Part() if offer and message.index == offer.index:
                core.out.append(fx.WritePart(message.offset, blob))
                if message.end:
                    self._rest = []
                    self._install_if_complete(offer, self._rest, now)
                else:
                    self._ask_part(offer.index, message.offset + len(blob), now)
            case ms.Rest() if offer and message.index == offer.index and self._rest is not None:
                self.asked_ns = now
                for frame in frames_in(blob):
                    if position(frame)[0] == offer.index + len(self._rest) + 1:
                        self._rest.append(frame)
                self._install_if_complete(offer, self._rest, now)

    def _ask_part(self, index: int, offset: int, now: int) -> None:
        self.asked_ns = now
        request = ms.AskPart(epoch=self._epoch, stream=self.number, index=index, offset=offset)
        self._core.send(self._primary, request)

    def _install_if_complete(self, offer: ms.Install, rest: list[bytes], now: int) -> None:
        if offer.index + len(rest) >= offer.common:
            self._core.install(offer.index, rest, offer.common, now)
            self._offer = None


def heartbeat_reply(core: NodeCore, heartbeat: ms.Heartbeat, now: int) -> ms.HeartbeatReply:
    """Return the reply to a heartbeat. A stale primary learns from the reply that it has been deposed."""
    record_epoch, record_seq = core.record.version if core.record else (0, 0)
    return ms.HeartbeatReply(
        epoch=heartbeat.epoch,
        current_epoch=core.meta.current_epoch,
        at=heartbeat.at,
        identity=core.meta.identity,
        clock=now,
        applied=core.applied,
        record_epoch=record_epoch,
        record_seq=record_seq,
    )
