"""Way 2: acknowledged from the wrong copy: one in memory, one counted twice, or one that does not count."""

from harness.api.contract import Mode
from harness.api.planted_bug import Bug, Edit, Where

_THE_REST = "return min([own, *(confirmed.get(name, 0) for name in settings.sync_set if name != me)])"

BUGS = (
    Bug(
        name="ack-before-replica-flush",
        summary="A replica confirms as flushed what it has only written to its page cache.",
        edits=(Edit("replica.py", "acknowledge(core.flushed", "acknowledge(core.written"),),
        where=Where(modes=(Mode.SEMI_SYNC, Mode.SYNC, Mode.QUORUM, Mode.HYBRID)),
        needs=("power-cut",),
    ),
    Bug(
        name="memory-counts-as-disk",
        summary="The primary takes what a replica holds in memory for a copy on disk, whatever the mode.",
        edits=(
            Edit("protection.py", "feed.written if memory else feed.flushed", "feed.written"),
            Edit("replica.py", "memory=self._lazy_flush", "memory=True"),
        ),
        where=Where(modes=(Mode.SEMI_SYNC, Mode.SYNC, Mode.QUORUM, Mode.HYBRID)),
        needs=("power-cut",),
    ),
    Bug(
        name="count-an-ack-of-an-old-epoch",
        summary="The primary counts entries that a replica flushed in an old epoch as copies of new entries.",
        edits=(Edit("feed.py", "self.flushed = min(common, flushed)", "self.flushed = flushed"),),
        where=Where(modes=(Mode.SYNC,)),
        needs=("partition", "kill"),
    ),
    Bug(
        name="count-one-replica-twice",
        summary="The confirmation of one replica counts as those of two.",
        edits=(Edit("rules.py", "], reverse=True)", "] * 2, reverse=True)"),),
        where=Where(modes=(Mode.QUORUM,), nodes=5),
        needs=("partition", "kill"),
    ),
    Bug(
        name="one-confirmation-too-few",
        summary="The semi-sync modes wait for one replica fewer than k.",
        edits=(Edit("rules.py", "others[settings.k - 1]", "others[max(0, settings.k - 2)]"),),
        where=Where(modes=(Mode.SEMI_SYNC, Mode.SEMI_SYNC_MEMORY), settings={"k": 2}),
        needs=("partition", "kill"),
    ),
    Bug(
        name="half-is-a-quorum",
        summary="In a cluster with an even number of nodes, half of them count as a majority of copies.",
        edits=(Edit("rules.py", "majority(len(settings.data))", "(len(settings.data) + 1) // 2"),),
        where=Where(modes=(Mode.QUORUM,), nodes=4),
        needs=("partition", "kill"),
    ),
    Bug(
        name="sync-set-is-any-one",
        summary="One member of the sync set is enough for an acknowledgement, instead of all.",
        edits=(
            Edit(
                "rules.py",
                _THE_REST,
                "return min(own, max([0, *(confirmed.get(name, 0) for name in settings.sync_set if name != me)]))",
            ),
        ),
        where=Where(modes=(Mode.SYNC,)),
        needs=("partition", "kill"),
    ),
    Bug(
        name="count-the-async-site",
        summary="The asynchronous site of hybrid counts as the partner, and is sent what the pair may lack.",
        edits=(
            Edit("rules.py", _THE_REST, "return min(own, others[0])"),
            Edit("feed.py", "core.settings.third_site(peer)", "False"),
        ),
        where=Where(modes=(Mode.HYBRID,)),
        needs=("partition", "kill"),
    ),
)
