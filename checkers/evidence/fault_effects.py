"""Determines which disks and memory contents the faults of a run destroyed, and which nodes they stopped.

An *injection* is one occurrence of a fault. It takes effect at an unknown moment between its `from_ns` and its
`injected_ns`. To avoid false positives, checkers assume that it may have destroyed data at any of those moments.
"""

from collections.abc import Iterable, Iterator, Sequence

from msgspec import Struct

from checkers.evidence.restarts import exits_ns, restarts_of
from harness.api.checker import Effect, Finding, Injection, RecordedRun, Role, Verdict, inconclusive_finding
from harness.api.injection import DAMAGE, UNRELIABLE_DISK
from harness.api.runbook import affected_nodes

FOREVER = (1 << 62) - 1

_STATUS_DELAY_NS = 1_000_000_000
"""The time that a primary may need to show in its status that a node has left the cluster."""


class Destruction(Struct, frozen=True, kw_only=True):
    """A loss of a node's memory contents, caused by a fault at some moment in [`from_ns`, `until_ns`]."""

    node: str
    from_ns: int
    until_ns: int
    disk: bool
    """Whether the disk was also destroyed or damaged."""
    injection: int
    damage: bool
    """Whether the disk still exists but its contents cannot be trusted."""
    power: bool
    """Whether the node lost power, which also discards data that its disk only pretended to flush."""


def destructions(injections: Sequence[Injection], *, kills: bool = False) -> tuple[Destruction, ...]:
    """Return the disk losses, disk damage and power failures, sorted by time. If `kills` is true, add the kills.

    If an injection failed halfway or damaged a disk, its interval extends until the fault was healed. Healing can
    itself destroy data, because it may replace a damaged disk with a blank one.
    """
    candidates = (
        _destruction(injection, node, injections, kills=kills)
        for injection in injections
        for node in injection.targets
    )
    found = (*filter(None, candidates), *_late_erasures(injections))
    return tuple(sorted(found, key=lambda destruction: (destruction.until_ns, destruction.node)))


def _late_erasures(injections: Iterable[Injection]) -> Iterator[Destruction]:
    """Yield a second loss for each removed node that kept running. The heal erases what it has stored since."""
    for injection in injections:
        kept_running = injection.has_effect(Effect.REMOVED) and not injection.has_effect(Effect.KILLED)
        if kept_running and injection.healing_ns is not None:
            for node in injection.targets:
                yield Destruction(
                    node=node,
                    from_ns=injection.healing_ns,
                    until_ns=_first_known(injection.until_ns),
                    disk=True,
                    injection=injection.id,
                    damage=False,
                    power=False,
                )


def _destruction(
    injection: Injection, node: str, injections: Sequence[Injection], *, kills: bool
) -> Destruction | None:
    """Return what an injection destroyed on a node. Faked flushes destroy nothing unless the power also failed."""
    damage = injection.has_effect(*DAMAGE) or (
        injection.has_effect(Effect.FLUSHES_LIED) and _lost_power_during(injection, node, injections)
    )
    if node in injection.rebuilt and injection.has_effect(Effect.DISK_FAILED):
        # A failed request destroys no flushed data, so the node had its copies until Acked erased it.
        erased_ns = _first_known(injection.until_ns)
        return Destruction(
            node=node,
            from_ns=erased_ns,
            until_ns=erased_ns,
            disk=True,
            injection=injection.id,
            damage=False,
            power=False,
        )
    damage |= node in injection.rebuilt
    killed = kills and injection.has_effect(Effect.KILLED, Effect.PARTLY_KILLED)
    killed = killed and not injection.has_effect(Effect.SHUT_DOWN)
    if not (damage or killed or injection.has_effect(Effect.DISK_LOST, Effect.MEMORY_LOST)):
        return None
    ends_ns = () if damage else (injection.injected_ns, injection.healing_ns)
    return Destruction(
        node=node,
        from_ns=injection.from_ns,
        until_ns=_first_known(*ends_ns, injection.until_ns),
        disk=damage or injection.has_effect(Effect.DISK_LOST),
        injection=injection.id,
        damage=damage,
        power=injection.has_effect(Effect.MEMORY_LOST),
    )


def _lost_power_during(lie: Injection, node: str, injections: Sequence[Injection]) -> bool:
    active = active_injections(injections, since_ns=lie.from_ns, until_ns=_first_known(lie.until_ns))
    return any(injection.has_effect(Effect.MEMORY_LOST) and node in injection.targets for injection in active)


class LyingDisk(Struct, frozen=True, kw_only=True):
    """From `from_ns` until `until_ns`, a node's disk may have confirmed flushes that it did not perform."""

    node: str
    from_ns: int
    until_ns: int


def lying_disks(injections: Iterable[Injection]) -> tuple[LyingDisk, ...]:
    """Return the intervals in which each disk faked its flushes. An interval ends when the fault is healed."""
    return tuple(
        LyingDisk(node=node, from_ns=injection.from_ns, until_ns=_first_known(injection.until_ns))
        for injection in injections
        if injection.has_effect(Effect.FLUSHES_LIED)
        for node in injection.targets
    )


def unless_corrupted(run: RecordedRun, findings: Iterable[Finding]) -> Iterator[Finding]:
    """Yield findings of wrong data. Violations are inconclusive after a storage fault that is not tolerated.

    Such a fault can change any value, and replication can spread the change, so no cause can be established.
    """
    faults = run.contract.storage.untolerated(run.injections)
    for finding in findings:
        if faults and finding.verdict is Verdict.FAILED:
            cause = f"the cause may be {faults[0].fault}, which the system does not claim to tolerate"
            yield inconclusive_finding(finding.title, *finding.lines, cause, label="storage-fault")
        else:
            yield finding


def sole_member_intervals(run: RecordedRun) -> list[tuple[int, int]]:
    """Return the intervals in which a primary may legitimately be the only member of its cluster.

    This applies only to systems whose quorum shrinks when members leave. An interval begins when a member may have
    left, or when an operator forces a promotion. It ends when a primary's status shows enough members again.
    """
    if not run.contract.copies.quorum_shrinks:
        return []
    joined_ns = [
        sample.at_ns for sample in run.statuses if sample.role is Role.PRIMARY and not sample.degraded
    ]
    # A server that aborts may leave the cluster shortly before its process exits.
    leaving = [(at_ns - _STATUS_DELAY_NS, at_ns) for at_ns in exits_ns(run)]
    for injection in run.injections:
        if injection.has_effect(Effect.SHUT_DOWN, Effect.STOP_TIMED_OUT, Effect.FORCED):
            leaving.append((injection.from_ns, _first_known(injection.injected_ns)))
        elif injection.has_effect(Effect.DISK_FAILED):
            leaving.append((injection.from_ns, _first_known(injection.until_ns)))
    return [
        (from_ns, next((at_ns for at_ns in joined_ns if at_ns > left_ns + _STATUS_DELAY_NS), FOREVER))
        for from_ns, left_ns in leaving
    ]


def proven_interval(injection: Injection) -> tuple[int, int] | None:
    """Return the interval in which a fault was certainly active, or None if nothing proves that it took effect."""
    if not injection.injection_proven or injection.effective_ns is None:
        return None
    return injection.effective_ns, _first_known(injection.healing_ns)


def restored_ns(restore: Injection) -> int:
    """Return the time from which an operation can only have reached the servers that a restore has started."""
    return _first_known(restore.injected_ns, restore.healing_ns)


def possibly_down_nodes(injections: Iterable[Injection], at_ns: int) -> frozenset[str]:
    """Return the nodes that may have been killed or paused at `at_ns`."""
    active = active_injections(injections, since_ns=at_ns, until_ns=at_ns)
    return frozenset(affected_nodes(active, (Effect.KILLED, Effect.PARTLY_KILLED, Effect.PAUSED)))


def crashed_nodes(run: RecordedRun, since_ns: int, until_ns: int) -> frozenset[str]:
    """Return the nodes that may have lost data in an interval because a process ended or a disk failed."""
    exits = (restart for restart in restarts_of(run) if restart.is_unexpected)
    nodes = {restart.node for restart in exits if since_ns <= restart.from_ns <= until_ns}
    for injection in active_injections(run.injections, since_ns=since_ns, until_ns=until_ns):
        sudden = injection.has_effect(
            Effect.KILLED, Effect.PARTLY_KILLED, Effect.MEMORY_LOST, Effect.DISK_LOST
        )
        lasting = injection.has_effect(Effect.DISK_FAILED, *UNRELIABLE_DISK)
        if lasting or (sudden and _first_known(injection.injected_ns) >= since_ns):
            nodes.update(injection.targets)
    return frozenset(nodes)


def active_injections(
    injections: Iterable[Injection], *, since_ns: int, until_ns: int = FOREVER
) -> list[Injection]:
    """Return the injections that were active at any time during the interval."""
    return [
        fault
        for fault in injections
        if fault.from_ns <= until_ns and _first_known(fault.until_ns) >= since_ns
    ]


def suspect_injections(
    injections: Sequence[Injection], *, node: str | None, since_ns: int, until_ns: int
) -> tuple[Injection, ...]:
    """Return the injections that may have caused the loss of a write that `node` acknowledged.

    The write was invoked at `since_ns`, and the next primary was elected at `until_ns`. Return the injections that
    targeted the node in that interval, latest first. If there are none, return the latest one on any other node.
    """
    active = active_injections(injections, since_ns=since_ns, until_ns=until_ns)
    acted = [injection for injection in active if not (injection.idle or injection.has_effect(Effect.PINNED))]
    acted.sort(key=lambda injection: injection.from_ns, reverse=True)
    on_node = tuple(injection for injection in acted if node in injection.targets)
    return on_node or tuple(acted[:1])


def _first_known(*times: int | None) -> int:
    """Return the first argument that is not None, or FOREVER."""
    return next((time for time in times if time is not None), FOREVER)
