"""Planted bugs in the reference store's elections, leases and fencing.

Each `Edit` replaces a text that must occur exactly once in a module of `nodes.reference`. `where` limits the
scenarios in which the bug can be triggered, and `needs` names the faults that trigger it.
"""

from harness.api.contract import Mode
from harness.api.planning import Bug, Edit, Where

_PROTECTED = Where(modes=(Mode.SEMI_SYNC, Mode.QUORUM))
_COUNTED_UP = Edit("requests.py", "least=(core.wall_ns() - YEAR_2000_NS) // MS", "least=0")


_ASYNC = Where(modes=(Mode.ASYNC,))


BUGS = (
    Bug(
        name="promote-the-shortest-log",
        summary="Voters compare logs the wrong way round: they reject more recent logs and accept older ones.",
        edits=(Edit("election.py", "< core.log.end:", "> core.log.end:"),),
        where=_PROTECTED,
        needs=("partition", "kill"),
    ),
    Bug(
        name="compare-logs-by-length",
        summary="Voters compare logs by their length alone, not by the epoch of their last entry.",
        edits=(Edit("election.py", "LogEnd(request.log_epoch,", "LogEnd(core.log.end.epoch,"),),
        where=Where(
            modes=(Mode.SEMI_SYNC, Mode.QUORUM),
            # With a short client timeout, an isolated primary accumulates many uncommitted entries.
            settings={"retries": False, "timeout_ms": 100, "lease_ms": 700, "election_ms": 710},
        ),
        needs=("partition", "kill"),
    ),
    Bug(
        name="vote-forgotten-by-a-restart",
        summary="A vote is not durable, so a restarted voter may vote again or follow the old primary.",
        edits=(
            Edit(
                "core.py",
                "self.out.append(fx.SaveMeta(self.meta))",
                "mine = self.settings.leads(self.name, self.meta.current_epoch)\n"
                "        self.out.append(fx.SaveMeta(self.meta if mine else replace(self.meta, current_epoch=0)))",
            ),
        ),
        where=Where(modes=(Mode.QUORUM, Mode.ASYNC), settings={"lease_ms": 250, "election_ms": 300}),
        needs=("partition", "kill"),
    ),
    Bug(
        name="own-epoch-forgotten-by-a-restart",
        summary="A primary's epoch is not durable, so it reuses the epoch if it is promoted after a restart.",
        edits=(
            _COUNTED_UP,
            Edit(
                "core.py",
                "self.meta = replace(",
                "if not self.settings.leads(self.name, self.meta.current_epoch):\n"
                "            self.older = self.meta.current_epoch\n"
                "        self.meta = replace(",
            ),
            Edit(
                "core.py",
                "self.out.append(fx.SaveMeta(self.meta))",
                "mine = self.settings.leads(self.name, self.meta.current_epoch)\n"
                "        saved = getattr(self, 'older', 0) if mine else self.meta.current_epoch\n"
                "        self.out.append(fx.SaveMeta(replace(self.meta, current_epoch=saved)))",
            ),
        ),
        where=Where(modes=(Mode.ASYNC, Mode.SEMI_SYNC), settings={"failover": "manual"}),
        needs=("partition", "promote", "kill"),
    ),
    Bug(
        name="forgotten-epoch-begun-again",
        summary="After a disk loss, a promoted node starts an epoch whose number has already been used.",
        edits=(_COUNTED_UP,),
        where=Where(modes=(Mode.ASYNC, Mode.SEMI_SYNC), settings={"failover": "manual"}),
        needs=("partition", "promote", "disk-loss"),
    ),
    Bug(
        name="election-without-n-minus-k-logs",
        summary="In semi-sync modes, a majority can elect a primary even if no voter has all acknowledged writes.",
        edits=(Edit("rules.py", "len(logs) < len(data) - settings.k:", "False:"),),
        where=Where(modes=(Mode.SEMI_SYNC, Mode.SEMI_SYNC_MEMORY), nodes=5),
        needs=("partition", "kill"),
    ),
    Bug(
        name="wiped-member-votes-at-once",
        summary="A node whose disk was lost votes before it has caught up.",
        edits=(
            Edit(
                "rules.py", "record.members.get(name) == ballot.identity and name != record.joining", "True"
            ),
            Edit("election.py", 'return "cannot vote because its disk is new"', "pass"),
        ),
        where=Where(modes=(Mode.QUORUM, Mode.SEMI_SYNC)),
        needs=("partition", "disk-loss", "kill"),
    ),
    Bug(
        name="half-of-the-members-elects",
        summary="In a cluster with an even number of nodes, half of them are enough to elect a primary.",
        edits=(Edit("rules.py", "return count // 2 + 1", "return (count + 1) // 2"),),
        where=Where(modes=(Mode.QUORUM,), nodes=4),
        needs=("partition",),
    ),
    Bug(
        name="election-without-the-pair",
        summary="In hybrid mode, an election can succeed without a vote from either synchronous node.",
        edits=(
            Edit("rules.py", "pair and not logs & pair:", "False:"),
            Edit("election.py", "if settings.third_site(core.name):", "if False:"),
        ),
        where=Where(modes=(Mode.HYBRID,), nodes=5),
        needs=("partition",),
    ),
    Bug(
        name="election-without-those-in-sync",
        summary="An election does not require a vote from a node that the last primary recorded as in sync.",
        edits=(Edit("rules.py", "not logs.intersection(record.in_sync):", "False:"),),
        where=Where(
            modes=(Mode.SYNC, Mode.SEMI_SYNC), settings={"degrade_after_ms": 100, "failover": "witness"}
        ),
        needs=("kill",),
    ),
    Bug(
        name="record-of-those-in-sync-forgotten",
        summary="Replicas do not store the list of in-sync nodes, so an election after a restart ignores it.",
        edits=(
            Edit("replica.py", "import deque\n", "import deque\nfrom dataclasses import replace\n"),
            Edit(
                "replica.py",
                "core.save(record=record)",
                "core.save(record=replace(record, in_sync=None))\n"
                "            core.meta = replace(core.meta, record=record)",
            ),
        ),
        where=Where(
            modes=(Mode.SYNC, Mode.SEMI_SYNC), settings={"degrade_after_ms": 100, "failover": "witness"}
        ),
        needs=("kill",),
    ),
    Bug(
        name="waits-in-silence",
        summary="A candidate that lacks votes does not report why the cluster has no primary.",
        edits=(Edit("node.py", "waits_for=waits_for", 'waits_for=""'),),
        where=Where(modes=(Mode.SEMI_SYNC, Mode.ASYNC), nodes=2),
        needs=("disk-loss",),
    ),
    Bug(
        name="old-primary-not-fenced",
        summary="Replicas follow the primary that contacted them last, and primaries ignore newer epochs.",
        edits=(
            Edit("node.py", "if epoch < core.meta.current_epoch:", "if isinstance(self.role, Primary):"),
            Edit("node.py", "if epoch > core.meta.current_epoch:", "if epoch != core.meta.current_epoch:"),
            Edit("node.py", "Primary) and self.role.holds_lease(now)", "Primary)"),
            Edit("primary.py", "if message.current_epoch > self.epoch:", "if False:"),
        ),
        where=Where(modes=(Mode.QUORUM, Mode.SEMI_SYNC, Mode.ASYNC)),
        needs=("pause",),
    ),
    Bug(
        name="acks-without-lease",
        summary="The primary acknowledges writes after its lease has expired.",
        edits=(Edit("primary.py", "if waits and has_lease:", "until = 0\n        if waits:"),),
        where=_ASYNC,
        needs=("partition", "pause"),
    ),
    Bug(
        name="lease-by-one-answer",
        summary="The primary needs only one member, instead of a majority, to renew its lease.",
        edits=(Edit("primary.py", "needed = self.protection.record.need", "needed = 1"),),
        where=_ASYNC,
        needs=("partition",),
    ),
    Bug(
        name="heartbeats-keep-a-paused-primary-alive",
        summary="The lease starts when the reply to a heartbeat arrives, instead of when the heartbeat was sent.",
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
        summary="The primary answers reads after its lease has expired.",
        edits=(
            Edit("requests.py", "if not role.is_current(now)", "if core.commit < role.start"),
            Edit("requests.py", "role.lease_until(now)", "0"),
        ),
        where=Where(modes=(Mode.QUORUM, Mode.SEMI_SYNC), settings={"lease_ms": 1400, "election_ms": 1500}),
        needs=("partition",),
    ),
)
