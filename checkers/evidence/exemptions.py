"""Names the rules that permit an anomaly other than a lost write, and counts how often a checker applied each.

A checker reports every anomaly that it counts, either as a finding or in `CheckResult.exemptions`. The rules for
lost writes are in `checkers.durability.classifier`.
"""

import enum
from collections import Counter

from harness.api.checker import Exemption


class Rule(enum.Enum):
    """A rule that permits an anomaly. Its value is the reason that reports give."""

    REPLICA_LAG = "A read from a specific node may return an earlier state."
    STALE_READS = "The contract permits stale reads under the faults of this run, even from the primary."
    PENDING_WRITE = "The contract lets a read show a write that does not yet have its copies."
    CHANGED_PRIMARY = (
        "The primary may have changed or restarted at that time, or a second one may have existed."
    )
    NO_FENCING = "The contract or the faults of this run permit two primaries at the same time."
    RESTORED_WRITE = (
        "A failover was permitted to drop the write, and a later one or a restore may have undone that."
    )
    ROLLED_BACK = "A restore returned the cluster to an earlier state, which the checker `durability` checks."
    NO_SHARED_ORDER = "Unless reads are linearizable, only the elements of one list have a guaranteed order."
    SEVERAL_WRITERS = "Different nodes acknowledged the writes, and one of them was not the primary."
    REBUILDING = "The node may have been loading or rebuilding its data."
    UNRELIABLE_DISK = "A disk had faked flushes before a power cut, or had a fault that is not tolerated."
    ISOLATION_LEVEL = "The isolation level allows this anomaly."
    DISCARDED_BRANCH = "The transaction wrote or read data that a failover or a restore discarded."
    REPEATED_DELIVERY = "The contract does not have `forbids_duplicates`."
    PARTIAL_READS = "The contract has `partial_reads`, so a node need not return every element."
    DEGRADED = "The system may acknowledge a write with fewer copies if it marks the write as degraded."
    FORGOTTEN_EPOCH = "The only node that knew the epoch had lost its disk, or a voter had faked its flushes."

    @property
    def label(self) -> str:
        """The name of the rule in reports and in the manual."""
        return self.name.lower().replace("_", "-")

    def permits(self, anomaly: str, count: int) -> tuple[Exemption, ...]:
        """Return the exemption of `count` occurrences of an anomaly, or nothing if there are none."""
        if not count:
            return ()
        return (Exemption(anomaly=anomaly, count=count, rule=self.label, reason=self.value),)


def exemptions_of(counts: Counter[tuple[str, Rule]]) -> tuple[Exemption, ...]:
    """Return the exemptions for counts by anomaly and rule."""
    return tuple(
        exemption for (anomaly, rule), count in counts.items() for exemption in rule.permits(anomaly, count)
    )
