"""One member of the cluster as a state machine: events arrive as method calls, and `drain` returns effects.

The node does no I/O itself. Instead it returns *effects*, which are requests for I/O. The caller passes each event
with the monotonic time in nanoseconds. After a batch of events, the caller calls `drain` once and carries out the
effects in order. Concurrent requests thus share one write, one flush and one message.
"""

import random
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from nodes.reference import effects as fx
from nodes.reference import messages as ms
from nodes.reference import requests
from nodes.reference.core import (
    BecomeCandidate,
    BecomePrimary,
    BecomeReplica,
    NodeCore,
    NodeRole,
    RecoveredState,
    RoleChange,
)
from nodes.reference.election import Candidate, vote_refusal, vote_reply
from nodes.reference.log import Log, Range
from nodes.reference.primary import Primary
from nodes.reference.replica import Replica, heartbeat_reply
from nodes.reference.settings import NodeSettings
from nodes.reference.state import KeyValueState
from nodes.reference.switchover import SHUTS_DOWN, Handover, Stopping
from nodes.reference.wire import ProtocolError


class Node:
    """A member of the cluster."""

    def __init__(
        self,
        settings: NodeSettings,
        recovered: RecoveredState,
        *,
        now: int,
        rng: random.Random,
        wall_ns: Callable[[], int],
    ) -> None:
        core = NodeCore(settings, recovered, now, rng, wall_ns)
        self.core = core
        self.around_role_change: Callable[[RoleChange, Callable[[], None]], None] = lambda _, action: action()
        self.role: NodeRole = Replica(core, None, now)
        progress = {"log_epoch": core.log.end.epoch, "log_offset": core.log.last, "applied": core.applied}
        core.report("started", now, identity=core.meta.identity, **progress)
        core.report_stored(core.log.base + 1, core.log.last, "disk", now)

    def drain(self, now: int) -> list[fx.Effect]:
        """Finish a batch of events and return the effects to carry out, in order."""
        core = self.core
        snapshots = self.core.snapshots
        self.role.end_batch(now)
        if isinstance(self.role, Primary):
            change = self.role.end_handover(now)
            if change:
                self.change_role(change, now)
                self.role.end_batch(now)
        if snapshots.busy:
            snapshots.write_rows(core.state)
        elif not core.reloading and snapshots.is_due(core.log, core.applied, now):
            snapshots.begin(core.log, core.state, core.applied)
        effects = core.out.copy()
        core.out.clear()
        return effects

    def wake_at(self) -> int:
        """Return when the next `tick` is due."""
        return 0 if self.core.snapshots.busy else self.role.wake_at()

    def tick(self, now: int) -> None:
        """Handle expired timers."""
        self.change_role(self.role.tick(now), now)

    def shut_down(self, now: int) -> None:
        """Begin a clean shutdown. The last effect of the shutdown is `Stop`."""
        self.core.stopping = True
        if isinstance(self.role, Primary):
            # A switchover that is already in progress finishes first.
            self.role.handover = self.role.handover or Handover(self.core, now)
        else:
            self.change_role(SHUTS_DOWN, now)

    def change_role(self, change: RoleChange | None, now: int) -> None:
        """Carry out a change of role, if there is one."""
        if change is not None:
            self.around_role_change(change, partial(self._take_role, change, now))

    def _take_role(self, change: RoleChange, now: int) -> None:
        core = self.core
        match change:
            case BecomeReplica(primary, reason):
                if isinstance(self.role, Primary):
                    self.role.resign(reason, now)
                waits_for = reason if isinstance(self.role, Candidate) else ""
                self.role = (
                    Stopping(core, now) if core.stopping else Replica(core, primary, now, waits_for=waits_for)
                )
            case BecomeCandidate(succeeds):
                self.role = Candidate(core, now, succeeds)
                self.change_role(self.role.request_votes(now), now)
            case BecomePrimary():
                self.role = Primary(core, change, now)

    def connected(self, peer: str, hello: ms.Hello, now: int) -> None:
        """Handle a new connection to `peer`."""
        self.core.connected[peer] = hello
        self.role.connected(peer, now)

    def disconnected(self, peer: str) -> None:
        """Handle the loss of the connection to `peer`."""
        self.core.connected.pop(peer, None)
        self.role.disconnected(peer)

    def request(self, number: int, body: dict[str, Any], now: int) -> None:
        """Handle a client's request. The answer is a `SendReply` with the same number, now or later."""
        if change := requests.serve(self.core, self.role, number, body, now):
            self.change_role(change, now)
            epoch = change.epoch if isinstance(change, BecomePrimary) else None
            self.core.reply(number, {"ok": True, "epoch": epoch, "node": self.core.name})

    def received(self, peer: str, message: ms.Message, blob: bytes, now: int) -> None:
        """Handle a peer's message. Raises ProtocolError or DamageError if the message is invalid."""
        role = self.role
        if self.core.stopping and not isinstance(message, ms.ToPrimary):
            return
        match message:
            case ms.FromPrimary():
                replica = self._follow(peer, message.epoch, now)
                if isinstance(message, ms.Heartbeat):
                    self.core.send(peer, heartbeat_reply(self.core, message, now))
                if replica is not None:
                    replica.received(peer, message, blob, now)
            case ms.ToPrimary() if isinstance(role, Primary):
                if change := role.received(peer, message, now):
                    self.change_role(change, now)
            case ms.AskVote():
                self._vote(peer, message, now)
            case ms.VoteReply():
                self.core.saw_epoch(message.current_epoch)
                if isinstance(role, Candidate):
                    self.change_role(role.received(peer, message, now), now)
            case ms.StepDown() if isinstance(role, Primary) and role.epoch == message.epoch:
                self.change_role(BecomeReplica(reason="an operator is promoting another node"), now)
            case ms.TakeOver() if isinstance(role, Replica) and not self.core.reloading:
                if (role.primary, role.epoch) == (peer, message.epoch):
                    # Flush the log before becoming primary. With manual failover, a restarted primary is
                    # re-elected even if it has lost entries, because the voters do not compare logs.
                    if not self.core.settings.leased:
                        self.core.flush_now(now)
                    self.change_role(BecomeCandidate(succeeds=message.epoch), now)
            case ms.Hello():
                raise ProtocolError("received a second Hello")

    def _follow(self, peer: str, epoch: int, now: int) -> Replica | None:
        """Become a replica of `peer` and return that role. Return None if `epoch` is stale."""
        core = self.core
        if not core.settings.leads(peer, epoch):
            raise ProtocolError(f"epoch {epoch} is not reserved for {peer}")
        if epoch < core.meta.current_epoch:
            return None
        if epoch > core.meta.current_epoch:
            self._advance_epoch(epoch, f"{peer} is primary of epoch {epoch}", now)
        if not isinstance(self.role, Replica) or self.role.primary != peer or self.role.epoch != epoch:
            self.change_role(BecomeReplica(peer), now)
        core.heard_ns = now
        core.heard_of = peer
        core.primary_known_ns = now
        assert isinstance(self.role, Replica), "a node that follows a primary is a replica"
        return self.role

    def _vote(self, peer: str, message: ms.AskVote, now: int) -> None:
        core = self.core
        leading = isinstance(self.role, Primary) and self.role.holds_lease(now)
        refusal = vote_refusal(core, peer, message, now, leading=leading)
        if not message.trial:
            core.saw_epoch(message.epoch)
            if refusal is None:
                self._advance_epoch(message.epoch, f"voted for {peer} in epoch {message.epoch}", now)
                core.heard_ns = now
                core.heard_of = peer
                self.change_role(BecomeReplica(), now)
        core.send(peer, vote_reply(core, message, refusal))

    def _advance_epoch(self, epoch: int, reason: str, now: int) -> None:
        if isinstance(self.role, Primary):
            self.change_role(BecomeReplica(reason=reason), now)
        self.core.save(current_epoch=epoch)

    def flushed_to(self, upto: int, generation: int, now: int) -> None:
        """Handle the completion of a `FlushLog`."""
        self.core.flushing = False
        if generation == self.core.generation:
            self.core.mark_flushed(upto, now)

    def set_disk_full(self, full: bool) -> None:
        """Handle a disk that has filled up, or has space again."""
        self.core.disk_full = full

    def reloaded(self, state: KeyValueState) -> None:
        """Handle the completion of a `Reload`."""
        core = self.core
        core.state = state
        core.applied = core.snapshots.current
        core.reloading = False

    def snapshot_saved(self, index: int) -> None:
        """Handle a successful `SnapshotEnd`."""
        self.core.snapshots.saved(index, self.core.log, self.core.applied)

    def snapshot_failed(self, now: int) -> None:
        """Handle a failed `SnapshotEnd`."""
        self.core.snapshots.failed(now)

    def part_read(self, asked: fx.ReadPart, data: bytes, end: bool) -> None:
        """Handle the completion of a `ReadPart`. `data` is empty if the requested snapshot has been replaced."""
        if isinstance(self.role, Primary) and data:
            self.role.sender.send_part(asked, data, end)

    def installed(
        self, state: KeyValueState, index: int, history: Sequence[Range], frames: Sequence[bytes], now: int
    ) -> None:
        """Handle a successful `InstallSnapshot`. The snapshot ends at `index`, and `frames` are the new log."""
        core = self.core
        core.log = Log(base=index, history=history, frames=frames)
        core.generation += 1
        core.written = core.flushed = core.log.last
        core.commit = index
        core.snapshots.replaced(index)
        self.reloaded(state)
        core.report_stored(1, core.log.last, "disk", now)
        core.report_applied(now)
        if isinstance(self.role, Replica):
            self.role.installed(now)

    def install_failed(self) -> None:
        """Handle a failed `InstallSnapshot`. The log and the key-value state are unchanged."""
        self.core.reloading = False
