"""Checks that a read from the primary shows every write that was acknowledged before the read began.

A lease lets only one node at a time answer as the primary. A deposed primary that has not noticed, or a new
primary that has not caught up, returns an old state. Each such read looks valid on its own.

The checker compares each `get` with the surviving writes. Reads of a named node (`peek`) may be stale. With manual
failover there is no lease, so nothing is promised.
"""

from checkers.evidence.surviving import SurvivingWrites, describe_miss, without_final_state
from harness.api import CheckResult, Outcome, Reads, RecordedRun, not_judged, result_of, violation
from harness.history.history import OK
from harness.text import plural

STORIES = 5
"""The number of missed writes that get a story."""


class Recency:
    """Checks that reads from the primary miss no earlier write. O(elements of the key) per read."""

    name = "recency"
    accepts = (RecordedRun,)
    position = 6

    def check(self, run: RecordedRun) -> CheckResult:
        if run.contract.primary_reads is Reads.STALE:
            return not_judged(self.name, "without leases an old primary may answer reads")
        if result := without_final_state(self.name, run):
            return result
        surviving = SurvivingWrites(run)
        reads = (op for op in run.history if op.f == "get" and op.outcome is Outcome.OK)
        stale = [(read, write) for read in reads for write in surviving.missed(read, before_ns=read.call_ns)]
        answered = int((run.history.outcome[run.history.rows("get")] == OK).sum())
        if not answered:
            return not_judged(self.name, "the primary answered no read")
        judged = plural(answered, "read")
        if not stale:
            return result_of(self.name, f"{judged} showed every earlier acknowledged write")
        findings = (
            violation(
                f"a read of {write.key} missed {write}", *describe_miss(read, write, role="as the primary")
            )
            for read, write in stale[:STORIES]
        )
        count = len({read.id for read, _ in stale})
        return result_of(self.name, f"of {judged}, {count} missed an earlier acknowledged write", findings)
