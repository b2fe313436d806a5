"""Decides when the mirror's primary may let an application's flush return. This module does no I/O.

The primary streams file changes to its peer (the secondary), which confirms them by sequence number (*position*).
A flush normally waits for that confirmation.

A peer that has just connected may have outdated files, so the primary first sends *repairs* to update them. A
*marker* message ends the repairs. The peer counts as a copy once it has flushed its files and confirmed the
marker.

A primary is *alone* while it lets flushes return without waiting for the peer. It must first record this at the
*witness*, a third machine that arbitrates failover.

For example, in sync mode a primary is alone when its peer reconnects:

1. The repairs end at position 40 (`repaired`). Flushes still return without the peer.
2. The peer confirms 40, and no flush up to 40 is pending (`wants_marker`). The marker gets position 45 (`mark`).
3. The primary is no longer alone, so a flush at position 46 waits.
4. The peer confirms 45 (`in_sync`), and then 46. The flush returns.

In async mode, flushes wait only until the primary first goes alone or the peer is first in sync. After that,
`_copied` is infinite for the rest of the term.
"""

import enum
import math
from typing import NamedTuple


class MirrorMode(enum.StrEnum):
    """Where a change must be, in addition to the primary's disk, before its flush returns."""

    SYNC = "sync"
    """On the secondary's disk."""
    SEMI_SYNC_MEMORY = "semi_sync_memory"
    """In the secondary's page cache."""
    ASYNC = "async"
    """Nowhere else."""


class Rules(NamedTuple):
    """The settings on which all three machines must agree."""

    mode: MirrorMode = MirrorMode.SYNC
    lease_s: float = 0.8
    alone_after_s: float | None = None
    """How long a flush waits for the peer before the primary continues alone. None means forever."""

    @property
    def heartbeat_s(self) -> float:
        """The interval between heartbeats."""
        return self.lease_s / 8

    @property
    def takeover_s(self) -> float:
        """How long the primary must be silent before the peer may take over."""
        return 1.5 * self.lease_s


class PrimaryTerm:
    """One period in which a server is primary, like a Raft term. It ends when the server's lease expires."""

    def __init__(self, rules: Rules, generation: int, *, asked_s: float) -> None:
        self.generation = generation
        self.alone = False
        self._rules = rules
        self._lease_until_s = asked_s + rules.lease_s
        self._waiting: dict[int, float] = {}
        """The start time of each pending flush, by position."""
        self._copied: float = -1
        """Flushes up to this position no longer need to wait for the peer."""
        self._confirmed = -1
        self._goal: int | None = None
        """The position that the peer must confirm before the marker is sent. None until all repairs are sent."""
        self._marker: int | None = None
        """The position of the marker. None until it is queued, and after `go_alone` or `disconnect`."""

    def is_active(self, now_s: float) -> bool:
        """Return whether this server is still the primary."""
        if now_s >= self._lease_until_s:
            self.end()
        return now_s < self._lease_until_s

    def renew(self, asked_s: float, now_s: float) -> None:
        """Renew the lease, because the witness or the peer has answered a heartbeat that was sent at `asked_s`."""
        if self.is_active(now_s):
            self._lease_until_s = max(self._lease_until_s, asked_s + self._rules.lease_s)

    def end(self) -> None:
        """Step down."""
        self._lease_until_s = -math.inf

    def begin_flush(self, position: int, now_s: float) -> None:
        """Record the start of a flush."""
        self._waiting[position] = now_s

    def end_flush(self, position: int, now_s: float) -> bool:
        """Return whether a flush that has completed on the local disk may return to the application."""
        if self.is_active(now_s) and (self.alone or position <= self._copied):
            del self._waiting[position]
            return True
        return False

    def wants_to_be_alone(self, now_s: float) -> bool:
        """Return whether a flush has waited for the peer for so long that the primary should continue alone."""
        limit_s = 0.0 if self._rules.mode is MirrorMode.ASYNC else self._rules.alone_after_s
        if self.alone or limit_s is None:
            return False
        if self._marker is not None and not self.in_sync:  # the peer needs time to confirm the marker
            limit_s = max(limit_s, self._rules.takeover_s)
        return any(at > self._copied and now_s >= since_s + limit_s for at, since_s in self._waiting.items())

    def go_alone(self) -> None:
        """Stop waiting for the peer until the next marker. The witness must have recorded this decision."""
        self.alone = True
        self._marker = None
        if self._goal is not None:
            self._goal = max(self._goal, *self._waiting, 0)
        if self._rules.mode is MirrorMode.ASYNC:
            self._copied = math.inf

    def repaired(self, position: int) -> None:
        """Note that the last repair has been queued for sending."""
        self._goal = position

    @property
    def wants_marker(self) -> bool:
        """Whether to send the marker now, because the peer has nearly caught up."""
        if self._marker is not None or self._goal is None or self._confirmed < self._goal:
            return False
        # The marker makes flushes wait for the peer again, so flushes up to `_goal` must return first.
        return not self.alone or all(at > self._goal for at in self._waiting)

    def mark(self, position: int) -> None:
        """Note that the marker has been queued for sending."""
        self.alone = False
        self._marker = position

    def confirm(self, position: int) -> None:
        """Note that the peer has confirmed all changes up to `position`."""
        self._confirmed = max(self._confirmed, position)
        if self.in_sync:
            self._copied = math.inf if self._rules.mode is MirrorMode.ASYNC else self._confirmed

    @property
    def in_sync(self) -> bool:
        """Whether the peer has confirmed the marker, and the connection has not broken since then."""
        return self._marker is not None and self._confirmed >= self._marker

    def disconnect(self) -> None:
        """Note that the connection to the peer has broken."""
        self._confirmed = -1
        self._goal = None
        self._marker = None
