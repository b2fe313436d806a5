"""Computes the lifetime of each copy of a log entry: when a node stored it, where, and what destroyed it.

A copy exists from the moment a node reports that it stored the entry until a fault or a truncation destroys it.
A node must keep what it has flushed, so a flushed copy counts as existing even if it is missing after a restart.
An entry is identified by its epoch (Raft's term) and its offset.
"""

from collections.abc import Iterator

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from checkers.evidence.facts import RunFacts
from checkers.evidence.fault_effects import Destruction
from checkers.evidence.node_events import NEVER
from harness.api.checker import Medium
from harness.api.copies import Copy, CopyLoss
from harness.history.columns import Ints


class _Incident(Struct, frozen=True, kw_only=True):
    """A truncation or fault that may destroy copies. `until` is the index of the last node event up to its end."""

    loss: CopyLoss
    from_ns: int
    until: int
    first: int = 0
    last: int = NEVER
    """`first` and `last` are the range of offsets that the incident affects."""
    injection: int | None = None


def copy_lifetimes(facts: RunFacts, epoch: int, offsets: Ints) -> list[tuple[Copy, ...]]:
    """Return, for each of the sorted `offsets` in `epoch`, the copies of that entry, ordered by node and time."""
    lifetimes: list[list[Copy]] = [[] for _ in range(len(offsets))]
    for node in facts.event_index.nodes:
        for index, copy in _copies_on_node(facts, node, epoch, offsets):
            lifetimes[index].append(copy)
    return [tuple(copies) for copies in lifetimes]


def _copies_on_node(facts: RunFacts, node: str, epoch: int, offsets: Ints) -> Iterator[tuple[int, Copy]]:
    """Yield pairs of an index into `offsets` and a copy of that entry on `node`.

    The incidents divide the node's events into spans. For each span, `memory_ns` and `disk_ns` are updated with
    the first report of each entry, and the incident at its end is applied. A destroyed copy is yielded and its
    times are reset to NEVER, so that a later report begins a new copy. The last span has no incident, and yields
    the copies that remain.
    """
    offset_list = offsets.tolist()
    memory_ns = [NEVER] * len(offset_list)
    disk_ns = [NEVER] * len(offset_list)
    after = -1
    for incident in (*_incidents(facts, node, epoch), None):
        until = NEVER if incident is None else incident.until
        in_memory = _first_stored(facts, node, epoch, offsets, medium=Medium.MEMORY, within=(after, until))
        on_disk = _first_stored(facts, node, epoch, offsets, medium=Medium.DISK, within=(after, until))
        after = until
        for index, offset in enumerate(offset_list):
            disk_ns[index] = min(disk_ns[index], on_disk[index])
            memory_ns[index] = min(memory_ns[index], in_memory[index], disk_ns[index])
            if memory_ns[index] == NEVER:
                continue
            on_disk_ns = None if disk_ns[index] == NEVER else disk_ns[index]
            copy = Copy(node=node, memory_ns=memory_ns[index], disk_ns=on_disk_ns)
            if incident is None:
                yield index, copy
            elif _destroys(incident, copy, offset):
                lost = replace(
                    copy, loss=incident.loss, lost_ns=incident.from_ns, injection=incident.injection
                )
                yield index, lost
                disk_ns[index] = memory_ns[index] = NEVER


def _incidents(facts: RunFacts, node: str, epoch: int) -> list[_Incident]:
    """Return the truncations and faults that affect a node's copies of the entries of `epoch`, in order.

    After a failover, two nodes' logs can have entries of different epochs at the same offset. A truncation
    therefore counts only for the offsets at which the truncated log had entries of `epoch`.
    """
    incidents = []
    for position, truncation in facts.event_index.truncations[node]:
        reach = facts.lineage.reach(truncation.epoch, epoch)
        last = truncation.last if reach is None else min(truncation.last, reach)
        incidents.append(
            _Incident(
                loss=CopyLoss.TRUNCATED,
                from_ns=truncation.at_ns,
                until=position,
                first=truncation.first,
                last=last,
            )
        )
    incidents += [
        _Incident(
            loss=_loss_by(destruction),
            from_ns=destruction.from_ns,
            until=facts.event_index.position(destruction.until_ns),
            injection=destruction.injection,
        )
        for destruction in facts.destructions
        if destruction.node == node
    ]
    return sorted(incidents, key=lambda incident: incident.until)


def _loss_by(destruction: Destruction) -> CopyLoss:
    if destruction.damage:
        return CopyLoss.DAMAGED
    return CopyLoss.WIPED if destruction.disk else CopyLoss.UNFLUSHED


def _first_stored(
    facts: RunFacts, node: str, epoch: int, offsets: Ints, *, medium: Medium, within: tuple[int, int]
) -> list[int]:
    """Return when the node first reported that its log contained each entry of `epoch`.

    A report about a later epoch also counts if that epoch's log inherited the entry. Only node events whose index
    i satisfies within[0] < i <= within[1] are considered.
    """
    after, until = within
    first_ns = np.full(len(offsets), NEVER, dtype=np.int64)
    for later_epoch in facts.event_index.epochs(node, medium):
        reach = facts.lineage.reach(later_epoch, epoch)
        if reach is not None and reach >= 0:
            stored = facts.event_index.first_stored(
                node, medium, later_epoch, offsets, after=after, until=until
            )
            first_ns = np.where(offsets <= reach, np.minimum(first_ns, stored), first_ns)
    return [int(time_ns) for time_ns in first_ns.tolist()]


def _destroys(incident: _Incident, copy: Copy, offset: int) -> bool:
    if incident.loss is CopyLoss.UNFLUSHED:
        return copy.disk_ns is None
    return incident.first <= offset <= incident.last
