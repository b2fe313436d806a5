"""Checks that a bounded read shows every write that was acknowledged longer ago than its bound.

A replica may answer a read with the bound L only if it is at most L behind. The replica learns its lag from the
primary, which must hold its lease to report it. A replica that has heard nothing for L refuses the read. So the
promise holds through partitions, pauses and failovers.

The checker compares each `get_within` with the surviving writes. If an operator promotes a node, the old primary
may still hold its lease, so nothing is promised.
"""

from checkers.evidence.facts import RunFacts
from checkers.evidence.surviving import (
    SurvivingWrite,
    SurvivingWrites,
    describe_miss,
    miss_diagnosis,
    without_final_state,
)
from checkers.evidence.text import seconds
from harness.api import (
    Checker,
    CheckResult,
    Diagnosis,
    Finding,
    Operation,
    Reads,
    RecordedRun,
    not_judged,
    result_of,
    violation,
)
from harness.text import plural

STORIES = 5
"""The number of missed writes that get a story."""

DRIFT = 0.1
"""The relative error allowed for the clock with which a replica measures its lag."""


class Staleness(Checker):
    """Checks that reads of replicas keep their bound. O(elements of the key) per read."""

    name = "staleness"
    position = 7

    def check(self, run: RecordedRun) -> CheckResult:
        answered = run.history.answered("get_within")
        if not answered:
            return not_judged(self.name, "no bounded read was answered")
        if run.contract.replica_reads is not Reads.BOUNDED or RunFacts(run).operator_promoted:
            return not_judged(self.name, "leases don't hold when an operator promotes a node")
        if result := without_final_state(self.name, run):
            return result
        surviving, judged = SurvivingWrites(run), plural(len(answered), "bounded read")
        stale = [
            (read, write)
            for read in answered
            for write in surviving.missed(read, before_ns=read.call_ns - round(_bound_ns(read) * (1 + DRIFT)))
        ]
        if not stale:
            return result_of(self.name, f"no staler than allowed: {judged}")
        summary = f"of {judged}, {len({read.id for read, _ in stale})} exceeded the bound"
        role = f"a read with a bound of {seconds(_bound_ns(stale[0][0]))}"
        diagnosis = miss_diagnosis(
            run, stale, clause="lag-bound", what="returned older data than the client allowed", role=role
        )
        return result_of(
            self.name, summary, (_finding(read, write, diagnosis) for read, write in stale[:STORIES])
        )


def _bound_ns(read: Operation) -> int:
    return int(read.args[1] * 1_000_000)


def _finding(read: Operation, write: SurvivingWrite, diagnosis: Diagnosis) -> Finding:
    bound = seconds(_bound_ns(read))
    story = describe_miss(read, write, role=f"as if at most {bound} behind")
    return violation(
        f"a read of {write.key} with a bound of {bound} missed {write}", *story, diagnosis=diagnosis
    )
