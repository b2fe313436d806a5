"""Measures which copies of a write the system waits for before it acknowledges the write.

This checker never reports a violation. It analyzes the *probe*, a run in which `acked verify` repeatedly *stalls*
a set of nodes, by blocking either their flushes or their network links. For each set, it concludes as follows:

- The system does not wait for the set if even one write is both invoked and acknowledged during a stall. Such a
  write is ignored if a failover or a timeout may explain it, unless it had too few copies.
- The system waits for the set if no write is acknowledged during any stall, at least two stalls block writes for
  several times their usual latency, and a blocked write is acknowledged after its stall ends.
- In any other case, there is no measurement.

Each stall is one sample, however many writes it blocks, because later writes may be queued behind the first.

A stall may release one flush before it ends, to test group commit. For example, write A waits for a flush, and
write B is invoked after the data of that flush has reached the disk. When the flush is released, A may be
acknowledged, but B still counts as stalled, because the flush did not include it. The stall is a sample of group
commit if B kept waiting although A was acknowledged.

The result has one `MeasuredCopy` for each of the primary's disk, the replicas' memory and the replicas' disks, in
that order. A single node has only the first. Blocked links measure memory, and blocked flushes measure disks. The
`state` of a copy is "kept" or "broken" if the guarantee was met or violated, "missed" if this run could not
measure the copy, and "impossible" if the backend cannot cause the stall.

A system without a primary has one `MeasuredCopy`, for the disks of all nodes. They are measured like replicas.

`measure` proceeds in three steps:

1. `_stalled_sets` groups the stalls by their set of nodes, and `_combine_stalls` makes one `_StalledSet` of each
   group.
2. `_unmeasured_copies` yields a `MeasuredCopy` for each type of copy, with only the guarantee and the state
   "missed". It remains the result if the stalls allow no measurement.
3. `_measure_copy` derives the number of copies from the sets, with `_measure_primary` or `_measure_replicas`. It
   then compares that number with the guarantee, and counts the samples that support it.

For example, writes are acknowledged while the flushes of only n2 or only n3 are stalled, but wait while both are.
The system therefore waits for the disk of any one of its two replicas.
"""

import math
from collections.abc import Iterator, Mapping, Sequence

import msgspec
import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from checkers.evidence.copy_holders import count_copies
from checkers.evidence.facts import RunFacts, facts_of
from checkers.evidence.fault_effects import FOREVER, proven_interval
from checkers.evidence.text import listed
from harness.api.checker import (
    Checker,
    CheckResult,
    Contract,
    Effect,
    Injection,
    Medium,
    Mode,
    RecordedRun,
    Uncertainty,
    inconclusive_finding,
    result_of,
)
from harness.api.configuration import Copy, MeasuredCopy, Measurement, detectable_percent
from harness.history.columns import Mask

SLOWER = 3
"""A write counts as blocked if a stall delays it by this many times the median latency of the idle system."""

STALLS = 2
"""A measurement needs this many stalls that block writes, because a single delay could be a coincidence."""

_TOO_FEW = "too few writes waited through a stall and were then acknowledged"
_CLIENT_REPLICATES = (
    "writes do not seem to travel from the primary to the replicas. If the client writes to the replicas itself, "
    "set `client_replicates` in the adapter's contract"
)


class Waits(Checker):
    """Measures which copies an acknowledgement waits for. Only the probe of `acked verify` uses this checker."""

    name = "waits"

    def fits(self, run: RecordedRun) -> bool:
        """Return False, so that the checker runs only when the probe requests it."""
        return False

    def check(self, run: RecordedRun) -> CheckResult:
        """Return the measurement as a statistic. The result is inconclusive if a copy could not be measured."""
        measurement = measure(run)
        missed = (copy for copy in measurement.copies if copy.state == "missed")
        findings = [
            inconclusive_finding(
                f"the probe could not measure {copy.copy}: {copy.evidence}", uncertainty=Uncertainty.UNTESTED
            )
            for copy in missed
        ]
        statistics = {"measurement": msgspec.json.decode(msgspec.json.encode(measurement))}
        return result_of(self.name, f"the system {measurement.conclusion}", findings, statistics=statistics)


class _StalledSet(Struct, frozen=True, kw_only=True):
    """The combined result of all stalls of one set of nodes that measure one type of copy."""

    copy: Copy
    nodes: frozenset[str]
    stalls: int
    blocked: int
    """The number of stalls that blocked a write, and during which no write was acknowledged."""
    group_commit_samples: int
    """The number of stalls that are samples of group commit."""
    unblocked: int
    """The number of stalls during which a write was both invoked and acknowledged."""
    waits: bool
    """Whether the system waits for this set, as the module's docstring defines it."""
    too_few_copies: bool
    """Whether a write that was acknowledged during a stall had too few copies."""
    ignored: bool
    """Whether a write acknowledged during a stall was ignored, because a failover or a timeout may explain it."""


def measure(run: RecordedRun) -> Measurement:
    """Return the guaranteed and the measured number of copies on the primary's disk and on the replicas."""
    facts = facts_of(run)
    sets = sorted(_stalled_sets(facts), key=lambda stalled_set: len(stalled_set.nodes))
    copies = []
    for unmeasured in _unmeasured_copies(run.contract, run.state.startup.first_primary):
        effect = Effect.NETWORK_CUT if unmeasured.copy is Copy.REPLICA_MEMORY else Effect.FLUSHES_STALLED
        if why := run.impossible.get(effect):
            copies.append(replace(unmeasured, state="impossible", evidence=why))
        else:
            copies.append(_measure_copy(unmeasured, sets, run.contract))
    caveats = {
        evidence.stall.caveat for fault in run.injections for evidence in fault.injected if evidence.stall
    }
    if _may_replicate_from_client(facts, copies):
        # `copies[1]` is the replicas' memory, which the partitions were meant to measure.
        if copies[1].state == "missed":
            copies[1] = replace(copies[1], evidence=_CLIENT_REPLICATES)
        else:
            caveats.add(f"The {_CLIENT_REPLICATES}")
    return Measurement(
        copies=tuple(copies), behaves_as=_mode(run.contract, copies), caveats=tuple(sorted(caveats - {""}))
    )


def _measure_copy(unmeasured: MeasuredCopy, sets: Sequence[_StalledSet], contract: Contract) -> MeasuredCopy:
    """Measure one type of copy, compare it with the guarantee, and count the stalls that support the result."""
    copy = unmeasured.copy
    relevant_sets = [stalled_set for stalled_set in sets if stalled_set.copy is copy]
    measure_from = _measure_primary if copy is Copy.PRIMARY_DISK else _measure_replicas
    result = measure_from(unmeasured, relevant_sets)
    must_block = [
        stalled_set for stalled_set in relevant_sets if _must_block(stalled_set, unmeasured, contract)
    ]
    result = _compare_with_guarantee(result, unmeasured, relevant_sets, must_block)
    if result.state != "kept" or not result.measured:
        return result
    relays = _relays(sets) if copy is Copy.REPLICA_MEMORY else ()
    if relays and result.measured < result.nodes:
        relayed = f"{result.measured} of {result.nodes}, probably relayed by {listed(relays)}"
        result = replace(result, behaviour=f"waits for {relayed}", waited_for=relayed)

    # The rest counts the samples. A write that waited for a replica's disk also waited for that replica to
    # receive it.
    if copy is Copy.REPLICA_MEMORY and contract.copies.replica_storage is Medium.DISK:
        relevant_sets += [stalled_set for stalled_set in sets if stalled_set.copy is Copy.REPLICA_DISK]
    waiting = [stalled_set for stalled_set in relevant_sets if stalled_set.waits]
    # If a subset blocks writes, so does the whole set. Each set that must block therefore counts the samples of
    # its best tested subset, and the result has the lowest of these counts.
    subsets_by_set = [
        [subset for subset in waiting if subset.nodes <= stalled_set.nodes]
        for stalled_set in must_block or waiting
    ]
    samples = min(max((subset.blocked for subset in subsets), default=0) for subsets in subsets_by_set)
    if not samples:
        return replace(unmeasured, evidence=_TOO_FEW)
    evidence = f"0 of {samples} stalls; would detect a miss rate above {detectable_percent(samples)}%"
    if copy is Copy.REPLICA_MEMORY:
        return replace(result, samples=samples, evidence=evidence)
    group_commit_samples = min(
        max(subset.group_commit_samples for subset in subsets) for subsets in subsets_by_set
    )
    detectable = f"{detectable_percent(group_commit_samples)}%" if group_commit_samples else "not tested"
    evidence += f" (group commit: {detectable})"
    return replace(result, samples=samples, group_commit_samples=group_commit_samples, evidence=evidence)


def _relays(sets: Sequence[_StalledSet]) -> Sequence[str]:
    """Return the replicas whose links a write needs although another replica's disk suffices, as in a chain."""
    disks = [stalled_set for stalled_set in sets if stalled_set.copy is Copy.REPLICA_DISK]
    if not any(stalled_set.waits for stalled_set in disks):
        return ()
    optional = {node for stalled_set in disks if stalled_set.unblocked for node in stalled_set.nodes}
    needed_links = {
        stalled_set.nodes
        for stalled_set in sets
        if stalled_set.copy is Copy.REPLICA_MEMORY and stalled_set.waits
    }
    return sorted(node for node in optional if {node} in needed_links)


def _must_block(stalled_set: _StalledSet, unmeasured: MeasuredCopy, contract: Contract) -> bool:
    """Return whether a write cannot get its guaranteed copies while these nodes are stalled."""
    if unmeasured.copy is Copy.PRIMARY_DISK:
        return len(stalled_set.nodes) > 1 or not contract.copies.any_majority
    required = not stalled_set.nodes.isdisjoint(contract.copies.required_nodes)
    return unmeasured.guaranteed > 0 and (
        required or len(stalled_set.nodes) > unmeasured.nodes - unmeasured.guaranteed
    )


def _may_replicate_from_client(facts: RunFacts, copies: Sequence[MeasuredCopy]) -> bool:
    """Return whether no partition dropped a packet, or writes waited for replicas' disks but not their links."""
    cuts = [fault for fault in facts.injections if any(evidence.cut for evidence in fault.injected)]
    if not cuts or not copies[1:] or facts.contract.copies.client_replicates:
        return False
    # `copies[1]` is the replicas' memory, and `copies[2]` is their disks.
    return all(cut.idle for cut in cuts) or (copies[1].measured == 0 and bool(copies[2].measured))


def _unmeasured_copies(contract: Contract, primary: str | None) -> Iterator[MeasuredCopy]:
    if not contract.has_primary:
        nodes = len(contract.nodes)
        disks = contract.copies.count if contract.copies.replica_storage is Medium.DISK else 0
        yield MeasuredCopy(
            copy=Copy.PEER_DISK, nodes=nodes, guaranteed=disks, guarantee=f"{disks} of {nodes}"
        )
        return
    wording = "yes, or one more replica's" if contract.copies.any_majority else "yes"
    yield MeasuredCopy(copy=Copy.PRIMARY_DISK, nodes=1, guaranteed=1, guarantee=wording)
    replicas = len(contract.nodes) - 1
    in_memory = contract.copies.count - 1
    on_disk = 0 if contract.copies.replica_storage is Medium.MEMORY else in_memory
    always_required = [node for node in contract.copies.required_nodes if node != primary]
    if not replicas:
        return
    for copy, count in ((Copy.REPLICA_MEMORY, in_memory), (Copy.REPLICA_DISK, on_disk)):
        guarantee = _describe_replicas(count, replicas, always_required) if count else "no"
        yield MeasuredCopy(copy=copy, nodes=replicas, guaranteed=count, guarantee=guarantee)


def _describe_replicas(count: int, replicas: int, always_required: Sequence[str]) -> str:
    if count == replicas:
        return f"all {count}" if count > 1 else "the replica"
    return listed(always_required) if len(always_required) == count else f"any {count} of {replicas}"


def _stalled_sets(facts: RunFacts) -> Iterator[_StalledSet]:
    """Group the stalls by their type of copy and their target in the scenario, and yield each group's result.

    Nothing is yielded if there is no write outside the faults from which to compute the usual latency.
    """
    ledger = facts.ledger
    fault_free = ledger.acknowledged().copy()
    stalls = dict[tuple[Copy, str | None], list[Injection]]()
    for injection in facts.injections:
        fault_free &= (ledger.return_ns < injection.from_ns) | (
            ledger.call_ns > (injection.healing_ns or FOREVER)
        )
        if copy := _stalled_copy(injection, facts.contract):
            stalls.setdefault((copy, injection.aim), []).append(injection)
    # The time that a write spends in a queue behind other writes does not count as its usual latency.
    order = np.argsort(ledger.call_ns, kind="stable")
    fault_free[order[1:]] &= ledger.call_ns[order[1:]] >= np.maximum.accumulate(ledger.return_ns[order])[:-1]
    if not fault_free.any():
        return
    usual_latency_ns = np.median((ledger.return_ns - ledger.call_ns)[fault_free])
    for (copy, _), injections in stalls.items():
        yield _combine_stalls(facts, copy, injections, usual_latency_ns)


def _combine_stalls(
    facts: RunFacts, copy: Copy, stalls: Sequence[Injection], usual_latency_ns: float
) -> _StalledSet:
    """Return the result of all stalls of one set of nodes. Each mask has an item for each write in the ledger."""
    ledger = facts.ledger
    too_few = count_copies(facts).too_few
    acknowledged = ledger.acknowledged()
    blocked_stalls = unblocked_stalls = group_commit_stalls = 0
    had_too_few = any_ignored = any_acknowledged_afterwards = False
    for stall in stalls:
        from_ns, until_ns = _common_interval(stall.flushes_stalled, stall)
        if copy is Copy.REPLICA_MEMORY:
            from_ns, until_ns = proven_interval(stall) or (0, 0)
        invoked, ended = _writes_during(facts, from_ns, until_ns)
        # If a flush was released, this is the interval in which only flushes of older data could finish.
        # Otherwise it is empty.
        later_from_ns, later_until_ns = _common_interval(stall.later_flushes_stalled, stall)
        invoked_later, ended_later = _writes_during(facts, later_from_ns, later_until_ns)
        ended |= ended_later

        # The stall is a sample of group commit if a write from that interval was invoked at least one usual
        # latency before the last acknowledgement of an earlier write, and still kept waiting.
        earlier = acknowledged & (ledger.call_ns < later_from_ns) & (ledger.return_ns < later_until_ns)
        released_ns = ledger.return_ns[earlier].max(initial=0)
        if (invoked_later & ~ended & (ledger.call_ns + usual_latency_ns <= released_ns)).any():
            group_commit_stalls += 1

        # Ignore an acknowledgement that a failover or a timeout may explain, unless it had too few copies.
        acknowledged_in_stall = ended & acknowledged
        unblocked = acknowledged_in_stall & (too_few | _from_expected_primary(facts, stall, copy))
        any_ignored |= bool((acknowledged_in_stall & ~unblocked).any())
        if unblocked.any():
            unblocked_stalls += 1
            had_too_few |= bool((unblocked & too_few).any())

        blocked = invoked & ~ended & (until_ns - ledger.call_ns >= SLOWER * usual_latency_ns)
        if blocked.any() and not acknowledged_in_stall.any():
            blocked_stalls += 1
            any_acknowledged_afterwards |= bool((blocked & acknowledged).any())
    return _StalledSet(
        copy=copy,
        nodes=frozenset(stalls[0].targets),
        stalls=len(stalls),
        blocked=blocked_stalls,
        group_commit_samples=group_commit_stalls,
        unblocked=unblocked_stalls,
        waits=blocked_stalls >= STALLS and any_acknowledged_afterwards and not unblocked_stalls,
        too_few_copies=had_too_few,
        ignored=any_ignored,
    )


def _stalled_copy(injection: Injection, contract: Contract) -> Copy | None:
    """Return the type of copy that an injection stalled on all its targets."""
    if not proven_interval(injection) or injection.spared:
        return None
    stalls_flushes = injection.flushes_stalled or injection.later_flushes_stalled
    if not injection.primary:
        return Copy.PEER_DISK if stalls_flushes and not contract.has_primary else None
    if stalls_flushes:
        return Copy.PRIMARY_DISK if injection.primary in injection.targets else Copy.REPLICA_DISK
    return Copy.REPLICA_MEMORY if any(evidence.cut for evidence in injection.injected) else None


def _common_interval(intervals: Mapping[str, tuple[int, int]], injection: Injection) -> tuple[int, int]:
    """Return the intersection of the intervals of all targets. It may be empty."""
    starts_ns, ends_ns = zip(*(intervals.get(node, (0, 0)) for node in injection.targets), strict=True)
    return max(starts_ns), min(ends_ns)


def _writes_during(facts: RunFacts, from_ns: int, until_ns: int) -> tuple[Mask, Mask]:
    """Return the writes that were invoked in an interval, and those of them that also ended in it."""
    ledger = facts.ledger
    invoked = (ledger.call_ns >= from_ns) & (ledger.call_ns < until_ns) & facts.changes_data
    return invoked, invoked & (ledger.return_ns >= 0) & (ledger.return_ns < until_ns)


def _from_expected_primary(facts: RunFacts, injection: Injection, copy: Copy) -> Mask:
    """Return the writes that the expected primary acknowledged.

    If replicas were stalled, omit the writes that the primary marked as having fewer copies than usual.
    """
    ledger = facts.ledger
    if copy is Copy.PEER_DISK:
        return ledger.acknowledged()
    # If a reply names no node, its index is -1, which selects the final True.
    regular: Mask = np.array([*(node == injection.primary for node in ledger.nodes), True])[ledger.node]
    return regular if copy is Copy.PRIMARY_DISK else regular & ~ledger.degraded


def _measure_primary(unmeasured: MeasuredCopy, sets: Sequence[_StalledSet]) -> MeasuredCopy:
    """Measure whether writes wait for the primary's disk. `sets` is sorted by size and may include replicas."""
    if not sets:
        return unmeasured
    smallest = sets[0]
    largest = sets[-1]
    if largest.unblocked or smallest.too_few_copies:
        return _with_measurement(
            unmeasured, 0, "does NOT wait", smallest if smallest.too_few_copies else largest
        )
    if smallest.waits and len(smallest.nodes) == 1:
        return replace(_with_measurement(unmeasured, 1, "waits", smallest), waited_for="that disk")
    if smallest.unblocked and largest.waits:
        disks = "that disk or one more replica's"
        result = _with_measurement(unmeasured, 1, f"waits for {disks}", largest)
        return replace(result, waited_for=disks, or_replica=True)
    return unmeasured


def _measure_replicas(unmeasured: MeasuredCopy, sets: Sequence[_StalledSet]) -> MeasuredCopy:
    """Return the smallest number of required replicas that explains the results of all stalls.

    `sets` is sorted by size. If stalling k of n replicas blocks writes and stalling fewer does not, the system
    waits for n - k + 1 of them. For example, if any single one of 4 replicas can be stalled but a pair cannot, it
    waits for 3. A replica that blocks writes when it is stalled alone is `always_required`.
    """
    replicas = unmeasured.nodes
    unblocked = [stalled_set for stalled_set in sets if stalled_set.unblocked]
    if unblocked and len(unblocked[-1].nodes) == replicas:
        return _with_measurement(
            unmeasured, 0, f"does {'NOT' if unmeasured.guaranteed else 'not'} wait", unblocked[-1]
        )
    # A subset of a set that did not block writes needs no explanation. Every other set must contain a set for
    # which the system waits.
    to_explain = [
        stalled_set
        for stalled_set in sets
        if not any(stalled_set.nodes <= wider.nodes for wider in unblocked)
    ]
    waiting = [stalled_set for stalled_set in to_explain if stalled_set.waits]
    are_explained = all(
        any(subset.nodes <= stalled_set.nodes for subset in waiting) for stalled_set in to_explain
    )
    # A complete probe stalls each single replica and at least one set of each larger size: 2n - 1 sets.
    if not waiting or not are_explained or len(sets) < 2 * replicas - 1:
        return unmeasured
    always_required = sorted(
        {node for stalled_set in waiting if len(stalled_set.nodes) == 1 for node in stalled_set.nodes}
    )
    # Find the smallest set that blocks writes although it contains none of the `always_required` replicas.
    smallest_other = next(
        (stalled_set for stalled_set in waiting if stalled_set.nodes.isdisjoint(always_required)), None
    )
    count = replicas - len(smallest_other.nodes) + 1 if smallest_other else len(always_required)
    described = _describe_replicas(count, replicas, always_required)
    waited_for = listed(always_required) if len(always_required) == count else f"{count} of {replicas}"
    if len(always_required) != count and not _any_replicas_suffice(count, replicas, sets):
        waited_for += " in the tested sets"
        described = waited_for
    result = _with_measurement(unmeasured, count, f"waits for {described}", smallest_other or waiting[0])
    return replace(result, waited_for=waited_for)


def _any_replicas_suffice(count: int, replicas: int, sets: Sequence[_StalledSet]) -> bool:
    """Return whether every set of `count` replicas was enough, and every set with one replica fewer was not."""
    spare = replicas - count
    enough = {
        stalled_set.nodes for stalled_set in sets if len(stalled_set.nodes) == spare and stalled_set.unblocked
    }
    too_few = {
        stalled_set.nodes for stalled_set in sets if len(stalled_set.nodes) == spare + 1 and stalled_set.waits
    }
    return (len(enough), len(too_few)) == (math.comb(replicas, spare), math.comb(replicas, spare + 1))


def _with_measurement(
    unmeasured: MeasuredCopy, count: int, behaviour: str, shown_by: _StalledSet
) -> MeasuredCopy:
    """Return the copy with a measured count. `_compare_with_guarantee` may later replace the state "kept"."""
    evidence = f"acknowledged in {shown_by.unblocked} of {shown_by.stalls} stalls"
    return replace(unmeasured, state="kept", measured=count, behaviour=behaviour, evidence=evidence)


def _compare_with_guarantee(
    result: MeasuredCopy,
    unmeasured: MeasuredCopy,
    sets: Sequence[_StalledSet],
    must_block: Sequence[_StalledSet],
) -> MeasuredCopy:
    """Set the state of a measurement, which is "broken" if a write provably lacked a guaranteed copy."""
    below_guarantee = result.measured is not None and result.measured < result.guaranteed
    for stalled_set in reversed(must_block):
        if stalled_set.too_few_copies:
            if not below_guarantee:
                result = _with_measurement(
                    unmeasured,
                    result.guaranteed - 1,
                    f"does NOT wait for {listed(stalled_set.nodes)}",
                    stalled_set,
                )
            return replace(result, state="broken")
    if below_guarantee or (result.measured is None and any(stalled_set.ignored for stalled_set in sets)):
        return replace(
            unmeasured, evidence="writes were acknowledged, but perhaps after a timeout or a failover"
        )
    if result.measured is None:
        return replace(unmeasured, evidence=_TOO_FEW)
    return result


def _mode(contract: Contract, copies: Sequence[MeasuredCopy]) -> Mode | None:
    """Return the replication mode that matches the measured copies, or None if they do not determine one."""
    counts = [copy.measured for copy in copies]
    if None in counts or not counts[0] or not contract.has_primary:
        return None
    if counts == [copy.guaranteed for copy in copies]:
        return contract.mode
    _, in_memory, on_disk = counts
    if not in_memory:
        return Mode.ASYNC
    if not on_disk:
        return Mode.SEMI_SYNC_MEMORY
    return Mode.SYNC if on_disk == len(contract.nodes) - 1 else Mode.SEMI_SYNC
