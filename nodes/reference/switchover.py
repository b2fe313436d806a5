"""Switchover and clean shutdown: the two ways in which a primary steps down without losing a write.

In both cases, the primary first refuses new writes. It steps down once it has answered the pending writes and the
replicas have its whole log. In a switchover, the successor then starts an election immediately, as in Raft's
leadership transfer (Ongaro 2014, section 3.10). After a timeout, a switchover is canceled but a shutdown proceeds.
"""

from nodes.reference import effects as fx
from nodes.reference import messages as ms
from nodes.reference.core import BecomeReplica, NodeCore, NodeRole
from nodes.reference.rules import Ballot, obstacle

SHUTS_DOWN = BecomeReplica(reason="it is shutting down")


class Handover:
    """A primary's pending step-down. In a switchover, `request` identifies the operator's request."""

    def __init__(self, core: NodeCore, now: int, successor: str | None = None, request: int = 0) -> None:
        self._core = core
        self._successor = successor
        self._request = request
        self.deadline_ns = now + core.settings.lease_ns + core.settings.election_ns

    def obstacle(self, confirmed: dict[str, int]) -> str | None:
        """Return why the primary cannot step down yet, or None.

        A shutdown waits until every connected replica has confirmed the whole log. A switchover waits until the
        successor has confirmed it and enough nodes are connected to elect the successor.
        """
        core = self._core
        replicas = [
            peer for peer in core.connected if peer in core.settings.data and not core.is_removed(peer)
        ]
        peers = [self._successor] if self._successor else replicas
        copied = min([core.commit, *(confirmed.get(peer, 0) for peer in peers)]) >= core.log.last
        if not copied:
            return "the log was not replicated in time"
        disks = {peer: hello.identity for peer, hello in core.connected.items()}
        disks[core.name] = core.meta.identity
        votes = {name: Ballot(identity=disks[name], vouches=True, record=core.record) for name in disks}
        reason = obstacle(core.settings, votes) if self._successor else None
        if reason is None:
            return None
        return f"{self._successor} could not be elected, because an election {reason}"

    def finish(self, epoch: int) -> BecomeReplica:
        """Tell the successor, if any, to take over. The caller must apply the returned role change immediately."""
        if self._successor is None:
            return SHUTS_DOWN
        self._core.send(self._successor, ms.TakeOver(epoch=epoch))
        self._core.reply(self._request, {"ok": True, "successor": self._successor})
        return BecomeReplica(reason=f"it is switching over to {self._successor}")

    def give_up(self, reason: str) -> BecomeReplica | None:
        """Stop waiting: cancel a switchover, or proceed with a shutdown."""
        if self._successor:
            self._core.reply(
                self._request, {"ok": False, "sure": True, "error": f"the switchover was canceled: {reason}"}
            )
        return SHUTS_DOWN if self._core.stopping else None


class Stopping(NodeRole):
    """The role of a node that is shutting down. It ignores messages, flushes the log and exits."""

    def __init__(self, core: NodeCore, now: int) -> None:
        self._core = core
        self.tick(now)

    def end_batch(self, now: int) -> None:
        core = self._core
        if not core.reloading:
            core.write()
            core.flush()
            if not core.flushing:
                core.out.append(fx.Stop())

    def tick(self, now: int) -> None:
        self._wake_ns = now + self._core.settings.election_ns

    def wake_at(self) -> int:
        return self._wake_ns
