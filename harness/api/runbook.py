"""Decides when a cluster needs an operator, and lists the operator's instructions (the runbook).

The contract (the guarantees of the replication mode) says which nodes an election needs. If those nodes still
have their data, the cluster must elect a primary without help. After a disk fault, a node is assumed to have lost
its data until the system reports that the node's log is reliable again (`NodeStatus.counts`).

A node is *counted* if it reports such a log. An `Injection` is the record of one injected fault. Its field
`compared` is set only for the promotion that Acked forces at the end of a run.
"""

from collections.abc import Collection, Iterable, Sequence

from harness.api.contract import Contract, Failover
from harness.api.events import Elected, NodeEvent, Stored
from harness.api.injection import DAMAGE, UNRELIABLE_DISK, Effect, Injection, since_restore
from harness.api.machine import UnexpectedExit
from harness.api.server_failures import was_stopped_by_signal

INSTRUCTIONS = (
    "wait until the time allowed for recovery has passed",
    "read the log of every node that can be reached",
    "force the promotion of the most advanced node",
)
"""What the operator does if the cluster cannot elect a primary."""

PROMOTE = "promote"
SWITCHOVER = "switchover"
POWER_CUT = "power-cut"

DESTROYS_DATA = (Effect.DISK_LOST, *UNRELIABLE_DISK)
"""The effects that may destroy all of a node's data."""


def reason(
    contract: Contract,
    injections: Sequence[Injection],
    events: Iterable[NodeEvent],
    *,
    counted: Collection[str] = (),
) -> str | None:
    """Return why a cluster without a primary needs an operator, or None if it must elect a primary by itself.

    `events` are the elections and log writes that the nodes have reported so far. `counted` are the nodes that
    report a reliable log.
    """
    if contract.failover.kind is Failover.MANUAL:
        return "only an operator can promote a node"
    injections = since_restore(injections)
    if contract.copies.quorum_shrinks:
        if any(injection.compared for injection in injections):
            return "no member had a quorum"
        if names := ", ".join(affected_nodes(injections, (Effect.DISK_FAILED,))):
            return f"the disk of {names} failed, and a member that cannot apply a write leaves the cluster"
    failed = affected_nodes(injections, (*DESTROYS_DATA, Effect.DISK_FAILED))
    if contract.copies.resync_invalidates_copy and failed and set(counted).isdisjoint(contract.nodes):
        return f"faults affected the disk of {', '.join(failed)}, and no node is sure to have a complete copy"
    damaged = tuple(node for node in affected_nodes(injections, DESTROYS_DATA) if node not in counted)
    if not damaged:
        return None
    damage = f"faults affected the disk of {', '.join(damaged)}"
    # `counted` may include a witness, which votes but is not in `contract.nodes`.
    intact = set(contract.nodes).difference(damaged).union(counted)
    # A degraded primary acknowledges writes with fewer copies, so an intact node may still lack some of them.
    if contract.copies.degrades and not intact.issubset(counted):
        return f"{damage}, which may have been the only node in sync"
    if contract.failover.refuses_lagging_replicas:
        return f"{damage}, and the other nodes may lag too far to be promoted"
    last_primary = _last_primary(events)
    if not contract.elects(intact, last=last_primary):
        return f"too few members are sure to have kept their data: {damage}"
    powerless = intact.intersection(affected_nodes(injections, (Effect.MEMORY_LOST,))).difference(counted)
    if contract.elects(intact, last=last_primary, after_power_cut=powerless):
        return None
    names = ", ".join(sorted(powerless))
    return f"{damage}, and {names} lost power: these nodes may have had the only copies of a write"


def affected_nodes(injections: Iterable[Injection], effects: Iterable[Effect]) -> tuple[str, ...]:
    """Return the targets of all faults that had one of these effects."""
    with_effect = (injection for injection in injections if injection.has_effect(*effects))
    return tuple(sorted({node for injection in with_effect for node in injection.targets}))


def stopped_on_broken_disk(server_exit: UnexpectedExit, injections: Iterable[Injection]) -> bool:
    """Return whether a server stopped by itself after Acked had damaged its disk or made the disk fail."""
    earlier = (injection for injection in injections if injection.from_ns <= server_exit.at_ns)
    broken_disks = affected_nodes(earlier, (Effect.DISK_FAILED, *DAMAGE))
    by_itself = (server_exit.status or 0) >= 0 and not was_stopped_by_signal(server_exit)
    return server_exit.node in broken_disks and by_itself


def erasures(injections: Iterable[Injection], node: str) -> list[int]:
    """Return the times by which a fault or a rebuild gave the node a blank disk."""
    times_ns = []
    for injection in injections:
        if node in injection.rebuilt and injection.until_ns:
            times_ns.append(injection.until_ns)
        elif node in injection.targets and injection.has_effect(Effect.DISK_LOST):
            times_ns.append(injection.from_ns)
    return times_ns


def _last_primary(events: Iterable[NodeEvent]) -> str | None:
    """Return the primary of the latest epoch in which any log entry was stored.

    An epoch without entries is ignored, because its primary may have crashed before any disk recorded the epoch.
    """
    primaries = dict[int, str]()
    epochs_with_entries = {0}
    for event in events:
        if isinstance(event, Elected):
            primaries[event.epoch] = event.node
        elif isinstance(event, Stored):
            epochs_with_entries.add(event.epoch)
    return primaries.get(max(epochs_with_entries))
