"""Checks that the system acknowledges writes after the last fault is healed, and that all nodes catch up.

The system's contract (its declared guarantees) determines which faults a cluster must survive. A failure to
recover is a violation if all of these conditions are met:

- Every fault was healed.
- Failover is automatic, or a primary and enough replicas respond.
- Enough members can vote. A member whose disk was wiped cannot vote until it reports that it has caught up.
- If replicas may have a write only in memory (the mode `semi_sync_memory`), the voters must include either the
  last primary or enough nodes that never lost power.

If a condition is not met, the harness may act as an operator and promote a node. If the cluster still does not
recover, the result is inconclusive, because the cluster may need further repairs. The result is also inconclusive
if replicas are still catching up, or if the servers may not have had time to start or to reconnect. Because of
TCP's exponential backoff, reconnecting after a partition may take as long as the partition lasted.

A primary that degraded (continued with fewer replicas) must resume full replication within `recovery_s` seconds,
unless a disk was destroyed. If too few disks remain for an election, the cluster may stay down, but one of its
nodes must report what it is waiting for, or that its disk is damaged.

Servers that crash or do not return are reported by the check `servers`. If such a server may be the reason why the
cluster did not recover, the result of this check is inconclusive.

In a system without a primary, it is a violation if all nodes answer but none acknowledges a write, unless faults
have destroyed as many copies as a write has, or a server was not restarted after a disk error.

The check passes only if the cluster has recovered.

After the last heal, the harness waits for up to `run.recovery_s` seconds, and records the following:

- `recovered`: a write was acknowledged. It is None if the wait ended early.
- `settled`: all nodes had applied the same entries. `catching_up` contains the nodes that were still catching up.
- `protected`: a write was acknowledged with all required replicas. Like `settled`, it is None if unknown.
- `rescue`: the promotion that the harness forced as the operator, or None. It is one of `run.injections`, and only
  such a promotion has `compared`, the nodes whose logs the operator compared.
"""

from collections.abc import Sequence

from checkers.evidence.facts import facts_of
from checkers.evidence.restarts import exits_ns, restarts_of
from checkers.evidence.text import at, fault_line, names
from harness.api import runbook, server_failures
from harness.api.checker import (
    Applied,
    Checker,
    CheckResult,
    Contract,
    Damaged,
    Diagnosis,
    Effect,
    Elected,
    ExplanationLine,
    Failover,
    Injection,
    LossSite,
    NodeEvent,
    RecordedRun,
    Started,
    SteppedDown,
    Uncertainty,
    Waiting,
    decisive,
    in_order,
    inconclusive_result,
    not_applicable,
    result_of,
    violation,
)
from harness.api.events import Medium
from harness.api.injection import UNRELIABLE_DISK
from harness.api.runbook import DESTROYS_DATA, affected_nodes
from harness.api.suspects import find_suspects, stall_evident_ns

REPORT_WITHIN_S = 10.0
"""If a run allows fewer seconds than this for recovery, a node need not report what it is waiting for."""


class Liveness(Checker):
    """Checks that a cluster recovers if it can, and that its nodes report the reason if it cannot."""

    name = "liveness"

    def check(self, run: RecordedRun) -> CheckResult:
        recovery = run.state.recovery
        if not run.contract.has_primary:
            return self._check_peers(run)
        rescue = run.rescue
        agreed = recovery.settled is not False and not recovery.catching_up
        fully_recovered = recovery.recovered and agreed and recovery.protected is not False
        if fully_recovered and rescue is None:
            nodes = "all nodes agreed" if recovery.settled else "all nodes answered"
            return result_of(self.name, f"writes were acknowledged after the last heal, and {nodes}")
        # `exemption` says why the cluster need not recover at all, and `obstacle` says why it needs an operator.
        exemption = _why_recovery_is_optional(run)
        events = _before_rescue(run)
        obstacle = runbook.reason(_effective_contract(run), run.injections, events, counted=recovery.counted)
        if exemption is not None and (obstacle is None or not fully_recovered):
            return self._not_required(run, f"not expected to recover: {exemption}")
        if obstacle is not None:
            if exemption is None and _failed_to_report_waiting(run, events):
                return self._violation(
                    run, "reports-waiting", f"no node reports that it is waiting, though {obstacle}"
                )
            if rescue is None:
                return self._not_required(run, f"not expected to recover: {obstacle}")
            promoted = f"{obstacle}; so an operator promoted {names(rescue.targets)}"
            if unheard := _passed_over(run, rescue):
                silent = f"{names(unheard)} did not answer, and may have had newer data"
                return self._timed_out("silent-at-promotion", f"{promoted}, but {silent}")
            if fully_recovered:
                return result_of(self.name, f"{promoted}, and all nodes agreed again")
            return self._timed_out(
                "no-recovery-after-promotion", f"{promoted}, but nothing shows that all nodes recovered"
            )
        # From here on, the cluster had to recover by itself, but nothing shows that it fully did.
        within = _describe_deadline(run)
        if slow := _slow_starters(run):
            return self._timed_out("slow-start", _describe_slow_start(run, slow))
        if rescue is not None and not run.state.incidents.restarted:
            return self._violation(
                run, "writes-resume", f"no write was acknowledged {within}, so an operator had to intervene"
            )
        if recovery.recovered is None:
            return inconclusive_result(
                self.name, "the run ended before recovery was tested", uncertainty=Uncertainty.NO_FINAL_STATE
            )
        damaged = affected_nodes(run.injections, UNRELIABLE_DISK)
        if recovery.recovered and damaged:
            may_be_down = f"{names(damaged)} may be down after a disk fault"
            return self._not_required(run, f"writes were acknowledged after the last heal; {may_be_down}")
        if _lacks_a_server(run):
            return self._timed_out("server-exited", _describe_exits(run))
        if recovery.recovered is False and run.final_primary is not None:
            data_missing = f"{run.final_primary} answers, but the table or key that clients write to is gone"
            return inconclusive_result(self.name, data_missing, label="data-missing")
        if recovery.recovered and run.final_primary is None:
            return self._timed_out("primary-changed", "another primary took over during the final reads")
        if waiting := _may_still_recover(run):
            return self._timed_out("slow-recovery", f"{waiting}; try a longer recovery_s")
        if not recovery.recovered:
            return self._violation(run, "writes-resume", f"no write was acknowledged {within}")
        if recovery.protected is False:
            return self._violation(
                run, "protection-returns", f"the primary did not return to full replication {within}"
            )
        return self._violation(run, "nodes-catch-up", f"the nodes did not converge {within}")

    def _check_peers(self, run: RecordedRun) -> CheckResult:
        """Check a system without a primary, whose contract does not say which nodes a write needs."""
        recovery = run.state.recovery
        if recovery.recovered and recovery.settled is not False:
            return result_of(self.name, "every node acknowledged a write after the last heal")
        if recovery.recovered is False and _peers_had_to_recover(run):
            title = f"no write was acknowledged {_describe_deadline(run)}"
            return self._violation(run, "writes-resume", title)
        return self._not_required(run, "not every node acknowledged a write after the last heal")

    def _not_required(self, run: RecordedRun, why: str) -> CheckResult:
        """Return the result if the cluster was allowed not to recover in full. Such a result is never a pass."""
        recovery = run.state.recovery
        if not run.recovery_expected or (
            recovery.recovered and recovery.settled is not False and not recovery.catching_up
        ):
            return not_applicable(self.name, why)
        reason = _describe_exits(run) if _lacks_a_server(run) else why
        return self._timed_out("recovery-not-guaranteed", reason)

    def _timed_out(self, label: str, why: str) -> CheckResult:
        return inconclusive_result(self.name, why, label=label, uncertainty=Uncertainty.TIMEOUT)

    def _violation(self, run: RecordedRun, clause: str, title: str) -> CheckResult:
        faults = [fault for fault in run.injections if not (fault.compared or fault.never_injected)]
        lines = tuple(
            f"{injection.fault} of {names(injection.intended_targets)}: healed" for injection in faults
        )
        diagnosis = _diagnosis(run, clause, title, [fault for fault in faults if not fault.idle])
        return result_of(self.name, title, [violation(title, *lines, diagnosis=diagnosis)])


def _passed_over(run: RecordedRun, promotion: Injection) -> set[str]:
    """Return the nodes that the operator did not compare, although they might have returned with their data."""
    rebuilt = (node for injection in run.injections for node in injection.rebuilt)
    destroyed = affected_nodes(run.injections, DESTROYS_DATA)
    silent = set(run.contract.nodes).difference(promotion.compared, destroyed, rebuilt)
    return {node for node in silent if not _refused_to_start(run, node, promotion.from_ns)}


def _refused_to_start(run: RecordedRun, node: str, until_ns: int) -> bool:
    """Return whether a server whose disk had failed exited again when it was restarted, before it answered."""
    samples = (sample for sample in run.statuses if sample.node == node and sample.at_ns <= until_ns)
    answered_ns = max((sample.at_ns for sample in samples if sample.role), default=0)
    refusals = [
        server_exit
        for server_exit in run.state.incidents.unexpected_exits
        if server_exit.node == node and answered_ns < server_exit.at_ns <= until_ns
        if runbook.stopped_on_broken_disk(server_exit, run.injections)
    ]
    return len(refusals) > 1


def _describe_deadline(run: RecordedRun) -> str:
    within = f"within {run.recovery_s:g} s"
    if run.injections:
        return f"{within} after the faults were healed"
    return f"{within}, although no fault was injected"


def _peers_had_to_recover(run: RecordedRun) -> bool:
    """Return whether a system without a primary had the data, the servers and the time to accept a write."""
    if _why_recovery_is_optional(run) or _lacks_a_server(run) or _slow_starters(run):
        return False
    # After a disk error, a server may refuse writes until it is restarted on a healed disk.
    needs_restart: set[str] = set()
    for fault in sorted(run.injections, key=lambda fault: fault.healing_ns or fault.from_ns):
        if fault.has_effect(Effect.DISK_FAILED):
            needs_restart.update(fault.targets)
        elif fault.has_effect(Effect.KILLED):
            needs_restart.difference_update(fault.targets)
    if needs_restart:
        return False
    copies = run.contract.copies
    destructive = DESTROYS_DATA if copies.replica_storage is Medium.DISK else (*DESTROYS_DATA, Effect.KILLED)
    if len(set(affected_nodes(run.injections, destructive))) >= copies.count:
        return False
    # A server may accept connections long before it is ready, and a restart may be slower than the first start.
    first_start_s = min((sample.at_ns for sample in run.statuses), default=0) / 1e9
    contract = run.contract.with_failover(reconnect_s=run.contract.failover.reconnect_s or 2 * first_start_s)
    return server_failures.reconnection_s(contract, run.injections, run.stopped_ns) <= run.recovery_s


def _lacks_a_server(run: RecordedRun) -> bool:
    """Return whether a server exited, and may not have returned in time."""
    last_heal_ns = max((fault.healing_ns or 0 for fault in run.injections if not fault.compared), default=0)
    for restart in (restart for restart in restarts_of(run) if restart.is_unexpected):
        answers = (sample for sample in run.statuses if sample.node == restart.node and sample.role)
        if restart.from_ns >= last_heal_ns or not any(sample.at_ns > restart.from_ns for sample in answers):
            return True
    return False


def _describe_exits(run: RecordedRun) -> str:
    return f"not all nodes recovered: {run.state.incidents.unexpected_exits[-1].description}"


def _slow_starters(run: RecordedRun) -> set[str]:
    """Return the nodes that a heal started, and that did not exit, but were silent for half of `recovery_s`."""
    kills = (restart for restart in restarts_of(run) if not restart.is_unexpected)
    started_ns = dict(sorted((kill.node, kill.until_ns or 0) for kill in kills))
    late_ns = max((run.stopped_ns, *started_ns.values())) + run.recovery_s / 2 * 1e9
    early = [
        sample for sample in run.statuses if started_ns.get(sample.node, late_ns) < sample.at_ns < late_ns
    ]
    answered = {sample.node for sample in early if sample.role}
    return {node for node in {sample.node for sample in early} - answered if not exits_ns(run, node)}


def _describe_slow_start(run: RecordedRun, nodes: set[str]) -> str:
    """Suggest a longer wait only if the nodes had not already had that much time while the clients ran."""
    started_ns = max(restart.until_ns or 0 for restart in restarts_of(run, *nodes))
    if run.stopped_ns - started_ns > run.recovery_s * 1e9:
        return f"{names(nodes)} did not answer after the restart at {at(started_ns)}"
    return f"{names(nodes)} may have been slow to start; try a longer recovery_s"


def _has_primary(run: RecordedRun) -> bool:
    """Return whether a primary was running while writes or replication made no progress."""
    recovery = run.state.recovery
    if recovery.recovered:
        return recovery.settled is False or bool(recovery.catching_up)
    return recovery.stalled_primary is not None


def _effective_contract(run: RecordedRun) -> Contract:
    """Return the contract to check. If a primary is running, recovery is required even with manual failover."""
    contract = run.contract
    known = run.rescue is None and contract.failover.reconnect_s is not None
    if contract.failover.kind is Failover.MANUAL and known and _has_primary(run):
        return contract.with_failover(kind=Failover.AUTOMATIC)
    return contract


def _may_still_recover(run: RecordedRun) -> str | None:
    """Return why a correct cluster may have needed more time, or None."""
    if run.state.recovery.catching_up:
        return f"{names(run.state.recovery.catching_up)} had not yet caught up"
    if not _has_primary(run):
        return None
    needed_s = server_failures.reconnection_s(run.contract, run.injections, run.stopped_ns)
    return f"the servers may need {needed_s:.0f} s to reconnect" if needed_s > run.recovery_s else None


def _diagnosis(run: RecordedRun, clause: str, title: str, faults: Sequence[Injection]) -> Diagnosis:
    refusing = {event.node for event in run.events if isinstance(event, Damaged)}
    healed_ns = max((fault.until_ns or 0 for fault in faults), default=0)
    healed = f"All faults were healed by {at(healed_ns)}" if faults else "No fault affected the cluster"
    stalled_ns = healed_ns
    if clause == "writes-resume":
        stalled_ns = _last_acknowledgement_ns(run)
    evident_ns = stall_evident_ns(faults, stalled_ns, run.recovery_s)
    suspects = find_suspects(faults, run.contract.nodes, [stalled_ns], evident_ns)
    sentence = suspects.explain(f"{healed}, but {_describe_stuck_state(run)}.")
    for absence in run.state.recovery.absences:
        if absence.reason:
            sentence += f" {absence.node} reported: {absence.reason}"
    lines = [ExplanationLine(healed_ns, "the last fault is healed")] if faults else []
    lines.append(decisive(None, title))
    from_ns = min(stalled_ns, healed_ns)
    site = LossSite(nodes=run.contract.nodes, from_ns=from_ns, until_ns=evident_ns, cause_ns=from_ns)
    return Diagnosis(
        clause=clause,
        title=title,
        sentence=sentence,
        lines=in_order((*map(fault_line, suspects.likeliest), *lines)),
        injections=tuple(injection.id for injection in suspects.likeliest),
        site=None if run.reports else site,
        possible_causes=("retention/readable-disk",) if refusing else (server_failures.CHECK,),
    )


def _last_acknowledgement_ns(run: RecordedRun) -> int:
    """Return when the last write was acknowledged while the clients ran, or 0 if none was."""
    ledger = facts_of(run).ledger
    return int(ledger.return_ns[ledger.acknowledged() & (ledger.return_ns <= run.stopped_ns)].max(initial=0))


def _describe_stuck_state(run: RecordedRun) -> str:
    recovery = run.state.recovery
    events = _before_rescue(run)
    if primary := recovery.stalled_primary:
        return f"the primary {primary} acknowledged no write, although enough replicas answered"
    if not recovery.recovered or run.rescue:
        last = next((event for event in reversed(events) if isinstance(event, Waiting | Elected)), None)
        if isinstance(last, Waiting):
            return f"at {at(last.at_ns)} {last.node} reported that it was waiting: {last.reason}"
        return (
            f"no node became primary after {last.node} at {at(last.at_ns)}" if last else "no node took writes"
        )
    if recovery.protected is False:
        return f"{run.final_primary} kept marking its acknowledgements as degraded"
    applied = {event.node: event.offset for event in events if isinstance(event, Applied)}
    if len(set(applied.values())) < 2:
        return "not every node confirmed that it had caught up with the primary"
    behind, *_, ahead = sorted(applied, key=applied.__getitem__)
    return f"{behind} stopped at entry {applied[behind]} while {ahead} reached entry {applied[ahead]}"


def _why_recovery_is_optional(run: RecordedRun) -> str | None:
    """Return why the cluster may stay down even with the help of an operator, or None."""
    contract = run.contract
    if not run.recovery_expected:
        return "the scenario does not require recovery"
    unhealed = [fault.fault for fault in run.injections if not (fault.heal_proven or fault.never_injected)]
    if unhealed:
        return f"{names(unhealed)} may not have been healed"
    if untolerated := contract.storage.untolerated(run.injections):
        return f"the system does not claim to tolerate {untolerated[0].fault}"
    damaged_nodes = set(affected_nodes(run.injections, UNRELIABLE_DISK))
    intact_nodes = set(contract.nodes) - damaged_nodes
    if damaged_nodes and (
        len(intact_nodes) < contract.copies.count
        or not intact_nodes.issuperset(contract.copies.required_nodes)
    ):
        return f"an acknowledgement needs {names(damaged_nodes)}, which may be down after a disk fault"
    return None


def _before_rescue(run: RecordedRun) -> Sequence[NodeEvent]:
    """Return the node events that certainly preceded the operator's promotion, or all if there was none."""
    if run.rescue is None:
        return run.events
    until_ns = run.rescue.from_ns - run.clock_error_ns
    return [event for event in run.events if event.at_ns < until_ns]


def _failed_to_report_waiting(run: RecordedRun, events: Sequence[NodeEvent]) -> bool:
    """Return whether the nodes failed to report, after the last heal, why they have no primary.

    No report is required if the cluster had a primary, lost all its disks, uses manual failover, or was given
    less than REPORT_WITHIN_S to recover.
    """
    nodes_with_data = set(run.contract.nodes) - set(affected_nodes(run.injections, DESTROYS_DATA))
    recovered_by_itself = run.rescue is None and run.state.recovery.recovered is not False
    if (
        recovered_by_itself
        or run.contract.failover.kind is Failover.MANUAL
        or not run.reports
        or not nodes_with_data
    ):
        return False
    if run.recovery_s < REPORT_WITHIN_S or run.state.incidents.unexpected_exits:
        return False
    faults = (injection for injection in run.injections if not injection.compared)
    healed_ns = max((injection.until_ns or 0 for injection in faults), default=0)
    primaries: set[str] = set()
    for event in events:
        match event:
            case Damaged():
                return False
            case Waiting(at_ns=at_ns) | Elected(at_ns=at_ns) if at_ns >= healed_ns:
                return False
            case Elected(node=node):
                primaries.add(node)
            case SteppedDown(node=node) | Started(node=node):
                primaries.discard(node)
    return not primaries
