"""Traces each copy of a log entry: which node stored it when, on which medium, and what destroyed it.

A copy exists from its node's report until a fault or a truncation destroys it. What the node says about its log
after a restart changes nothing: the node still owes every flushed copy that no fault destroyed.
"""

import enum
from collections.abc import Iterator

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from checkers.evidence.arrays import Ints
from checkers.evidence.facts import RunFacts
from checkers.evidence.node_events import NEVER
from harness.api import Medium


class CopyLoss(enum.StrEnum):
    """What destroyed a copy."""

    WIPED = "wiped"
    DAMAGED = "damaged"
    """A fault outside every contract damaged the disk."""
    UNFLUSHED = "unflushed"
    """The node lost power while the copy was only in memory."""
    TRUNCATED = "truncated"


class Copy(Struct, frozen=True, kw_only=True):
    """One node's copy of an entry.

    `disk_ns` is None if the copy never reached the disk. `lost_ns` is the earliest time at which the copy may have
    been destroyed, and `injection` is the fault that destroyed it.
    """

    node: str
    memory_ns: int
    disk_ns: int | None
    loss: CopyLoss | None = None
    lost_ns: int | None = None
    injection: int | None = None

    def since_ns(self, medium: Medium) -> int | None:
        """Return when the copy reached `medium`. A copy on disk also counts as a copy in memory."""
        return self.memory_ns if medium is Medium.MEMORY else self.disk_ns

    def lost_by(self, time_ns: int) -> bool:
        """Return whether the copy may have been destroyed by this time."""
        return self.lost_ns is not None and self.lost_ns <= time_ns


class _Incident(Struct, frozen=True, kw_only=True):
    """An event that hit offsets `first` to `last`, as far as the node had reported them by position `until`."""

    loss: CopyLoss
    from_ns: int
    until: int
    first: int = 0
    last: int = NEVER
    injection: int | None = None


def fates(facts: RunFacts, epoch: int, offsets: Ints) -> list[tuple[Copy, ...]]:
    """Return the copies of each entry of `epoch` at `offsets` (sorted), by node and time.

    O(incidents * (reports + offsets)) for each node.
    """
    found: list[list[Copy]] = [[] for _ in range(len(offsets))]
    for node in facts.reports.nodes:
        for index, copy in _of_node(facts, node, epoch, offsets):
            found[index].append(copy)
    return [tuple(copies) for copies in found]


def _of_node(facts: RunFacts, node: str, epoch: int, offsets: Ints) -> Iterator[tuple[int, Copy]]:
    """Yield the node's copies with the index of their offset, one stretch between incidents at a time."""
    numbers = offsets.tolist()
    memory, disk = [NEVER] * len(numbers), [NEVER] * len(numbers)
    after = -1
    for incident in (*_incidents(facts, node, epoch), None):
        until = NEVER if incident is None else incident.until
        stored = {
            medium: _first_stored(facts, node, epoch, offsets, medium=medium, within=(after, until))
            for medium in Medium
        }
        after = until
        for index, offset in enumerate(numbers):
            disk[index] = min(disk[index], stored[Medium.DISK][index])
            memory[index] = min(memory[index], stored[Medium.MEMORY][index], disk[index])
            if memory[index] == NEVER:
                continue
            on_disk_ns = None if disk[index] == NEVER else disk[index]
            copy = Copy(node=node, memory_ns=memory[index], disk_ns=on_disk_ns)
            if incident is None:
                yield index, copy
            elif _destroys(incident, copy, offset):
                lost = replace(
                    copy, loss=incident.loss, lost_ns=incident.from_ns, injection=incident.injection
                )
                yield index, lost
                disk[index] = memory[index] = NEVER


def _incidents(facts: RunFacts, node: str, epoch: int) -> list[_Incident]:
    """Return what happened to a node's copies of `epoch`, in order.

    At equal positions a truncation precedes a fault. The truncation of another history's entry at the same offset
    says nothing about these copies.
    """
    found = []
    for position, cut in facts.reports.truncations(node):
        reach = facts.lineage.reach(cut.epoch, epoch)
        last = cut.last if reach is None else min(cut.last, reach)
        found.append(
            _Incident(loss=CopyLoss.TRUNCATED, from_ns=cut.at_ns, until=position, first=cut.first, last=last)
        )
    found += [
        _Incident(
            loss=CopyLoss.DAMAGED if gone.damage else CopyLoss.WIPED if gone.disk else CopyLoss.UNFLUSHED,
            from_ns=gone.from_ns,
            until=facts.reports.position(gone.until_ns),
            injection=gone.injection,
        )
        for gone in facts.destructions
        if gone.node == node
    ]
    return sorted(found, key=lambda incident: incident.until)


def _first_stored(
    facts: RunFacts, node: str, epoch: int, offsets: Ints, *, medium: Medium, within: tuple[int, int]
) -> list[int]:
    """Return when the node first reported the entries, also as part of a later epoch that contains them.

    Only reports at the positions within[0] < position <= within[1] count.
    """
    after, until = within
    first_ns = np.full(len(offsets), NEVER, dtype=np.int64)
    for later in facts.reports.epochs(node, medium):
        reach = facts.lineage.reach(later, epoch)
        if reach is not None and reach >= 0:
            stored = facts.reports.first_stored(node, medium, later, offsets, after=after, until=until)
            first_ns = np.where(offsets <= reach, np.minimum(first_ns, stored), first_ns)
    return [int(time_ns) for time_ns in first_ns.tolist()]


def _destroys(incident: _Incident, copy: Copy, offset: int) -> bool:
    if incident.loss is CopyLoss.UNFLUSHED:
        return copy.disk_ns is None
    return incident.first <= offset <= incident.last
