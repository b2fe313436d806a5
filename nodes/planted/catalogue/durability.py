"""Way 1: acknowledged before durable."""

from harness.api.contract import Mode
from harness.api.planted_bug import Bug, Edit, Where

BUGS = (
    Bug(
        name="ack-before-local-flush",
        summary="The primary counts what it has only written to its page cache as its own durable copy.",
        edits=(
            Edit("protection.py", "settings, core.name, core.flushed", "settings, core.name, core.written"),
        ),
        needs=("power-cut",),
    ),
    Bug(
        name="lose-last-group-commit-batch",
        summary="The node takes a flush to cover entries that were written while the flush ran.",
        edits=(
            Edit(
                "core.py",
                "if upto > self.flushed:",
                "if upto > self.flushed:\n            upto = self.written",
            ),
        ),
        needs=("power-cut",),
    ),
    Bug(
        name="own-log-not-counted",
        summary="A replica's confirmation is enough to acknowledge: the primary's own flush is not awaited.",
        edits=(Edit("rules.py", "return min(own, others[settings.k - 1])", "return others[settings.k - 1]"),),
        where=Where(modes=(Mode.SEMI_SYNC, Mode.SEMI_SYNC_MEMORY)),
        needs=("power-cut",),
    ),
    Bug(
        name="degraded-ack-before-local-flush",
        summary="While degraded, the primary acknowledges what it has only written to its page cache.",
        edits=(
            Edit("protection.py", "in_sync, core.name, core.flushed", "in_sync, core.name, core.written"),
        ),
        where=Where(modes=(Mode.SYNC, Mode.SEMI_SYNC), settings={"degrade_after_ms": 100}),
        needs=("partition", "kill", "power-cut"),
    ),
)
