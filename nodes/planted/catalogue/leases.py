"""Way 5: a stale primary goes on acknowledging, or answering reads."""

from harness.api.contract import Mode
from harness.api.planted_bug import Bug, Edit, Where

_ASYNC = Where(modes=(Mode.ASYNC,))

BUGS = (
    Bug(
        name="old-primary-not-fenced",
        summary="Replicas follow whichever primary spoke last, and primaries ignore newer epochs.",
        edits=(
            Edit("node.py", "if epoch < core.meta.promised:", "if isinstance(self.role, Primary):"),
            Edit("node.py", "if epoch > core.meta.promised:", "if epoch != core.meta.promised:"),
            Edit("node.py", "Primary) and self.role.holds_lease(now)", "Primary)"),
            Edit("primary.py", "if message.promised > self.epoch:", "if False:"),
        ),
        where=Where(modes=(Mode.QUORUM, Mode.SEMI_SYNC, Mode.ASYNC)),
        needs=("pause",),
    ),
    Bug(
        name="acks-without-lease",
        summary="The primary acknowledges though its lease has ended.",
        edits=(Edit("primary.py", "if waits and held:", "until = 0\n        if waits:"),),
        where=_ASYNC,
        needs=("partition", "pause"),
    ),
    Bug(
        name="lease-by-one-answer",
        summary="The answer of one member is enough for the primary's lease.",
        edits=(Edit("primary.py", "needed = self.protection.record.need", "needed = 1"),),
        where=_ASYNC,
        needs=("partition",),
    ),
    Bug(
        name="heartbeats-keep-a-paused-primary-alive",
        summary="The lease counts from the arrival of an answer to a heartbeat, not from when it was sent.",
        edits=(Edit("primary.py", "feed.lease_ns = max(feed.lease_ns, message.at)", "feed.lease_ns = now"),),
        where=Where(modes=(Mode.ASYNC,), settings={"lease_ms": 250, "election_ms": 300}),
        needs=("flaky", "pause", "partition"),
    ),
    Bug(
        name="wall-clock-lease",
        summary="The lease is measured by the wall clock, which may be set back.",
        edits=(
            Edit("server.py", "now >= reply.until_ns", "self._host.wall_ns() >= reply.until_ns"),
            Edit("primary.py", "at=now", "at=self._core.wall_ns()"),
            Edit("primary.py", "heard.append(now)", "heard.append(core.wall_ns())"),
            Edit("primary.py", "lease_ns=term.asked_ns", "lease_ns=core.wall_ns()"),
            Edit("primary.py", "now < self.lease_until(now)", "self._core.wall_ns() < self.lease_until(now)"),
            Edit("primary.py", "now < until", "core.wall_ns() < until"),
        ),
        where=_ASYNC,
        needs=("clock-jump", "partition"),
    ),
    Bug(
        name="stale-read-without-lease",
        summary="The primary answers reads though its lease has ended.",
        edits=(
            Edit("requests.py", "if not role.is_current(now)", "if core.commit < role.start"),
            Edit("requests.py", "role.lease_until(now)", "0"),
        ),
        where=Where(modes=(Mode.QUORUM, Mode.SEMI_SYNC), settings={"lease_ms": 1400, "election_ms": 1500}),
        needs=("partition",),
    ),
)
