"""All that a power cut can leave of a disk, one state after the other.

After Mohan and others 2018 (CrashMonkey) and Pillai and others 2014 (ALICE), but on a model of the disk instead
of a recording of one.
"""

import copy
import math
from collections.abc import Iterator
from dataclasses import dataclass

from nodes.backends.sim.disk import SimulatedDisk
from nodes.backends.sim.disk_files import Choices, File
from tests.support.sim.disk_choices import Same, Seeded, every_way


@dataclass(frozen=True, slots=True, kw_only=True)
class CrashStates:
    """What a power cut can leave of `disk`, which stays as it is; see `crash_states`."""

    disk: SimulatedDisk
    total: int
    """How many ways there are; some may look the same."""
    limit: int
    seed: int

    @property
    def sampled(self) -> bool:
        """Whether there are more than `limit`, so that only a sample is gone through."""
        return self.total > self.limit

    def __iter__(self) -> Iterator[SimulatedDisk]:
        """Yield each state, as a disk of its own; of a sample, first those with nothing and all kept."""
        if not self.sampled:
            yield from every_way(self._cut)
            return
        yield self._cut(Same(last=False))
        yield self._cut(Same(last=True))
        random = Seeded(self.seed)
        for _ in range(self.limit - 2):
            yield self._cut(random)

    def _cut(self, choices: Choices) -> SimulatedDisk:
        disk = clone(self.disk, choices)
        disk.power_cut()
        return disk


def crash_states(disk: SimulatedDisk, *, limit: int = 1000, seed: int = 1) -> CrashStates:
    """Return what a power cut could leave of `disk` now: every state, or `limit` (two at least) by `seed`."""
    assert limit >= 2, "a sample has its two extremes"
    return CrashStates(disk=disk, total=_count(disk), limit=limit, seed=seed)


def _count(disk: SimulatedDisk) -> int:
    """Count the ways: for each beginning of the journal, the product over the files that it leaves."""
    total = 0
    states: dict[int, int] = {}
    names = dict(disk.names.durable)
    for change in ((), *disk.names.journal):
        for path, node in change:
            if node is None:
                names.pop(path, None)
            else:
                names[path] = node
        product = 1
        for node in names.values():
            if isinstance(node, File):
                if id(node) not in states:
                    states[id(node)] = _states(node)
                product *= states[id(node)]
        total += product
    return total


def _states(file: File) -> int:
    return sum(math.prod(len(versions) for _, versions in file._versions(size)) for size in file._lengths())


def clone(disk: SimulatedDisk, choices: Choices) -> SimulatedDisk:
    """Return a disk in the same state, without processes, a watcher or faults."""
    twins: dict[File, File] = {}

    def twin(node):
        if isinstance(node, File) and node not in twins:
            file = twins[node] = copy.copy(node)
            file.cached, file.durable, file.unflushed = node.cached[:], node.durable[:], node.unflushed[:]
            file.opened, file.locked_by = 0, None
        return twins.get(node, node)

    other = SimulatedDisk(Same(last=False))
    other._choices, other.identity, other.used_bytes = choices, disk.identity, disk.used_bytes
    other.names.visible = {path: twin(node) for path, node in disk.names.visible.items()}
    other.names.durable = {path: twin(node) for path, node in disk.names.durable.items()}
    other.names.journal = [
        tuple((path, twin(node)) for path, node in change) for change in disk.names.journal
    ]
    return other
