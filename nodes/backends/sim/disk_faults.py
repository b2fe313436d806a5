"""Injects faults into a simulated disk. Each injection is identified by a key, so that injections can overlap."""

import dataclasses
import errno
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import assert_never

from msgspec.structs import replace

from harness.api.capabilities import DiskProbe
from harness.disk_fault import DiskFault
from nodes.agent import recent_records
from nodes.backends.sim.disk import SimulatedDisk
from nodes.backends.sim.disk_files import File
from nodes.backends.sim.random_streams import RandomStreams

_OF_FLUSHES = (DiskFault.LYING_FLUSH, DiskFault.FLUSH_ERROR, DiskFault.SLOW)
_PROBE = Path("/probe")


class SimulatedDiskFaults:
    """The disk faults of a simulated machine. The random numbers of `streams` choose which bits are flipped."""

    def __init__(self, disk: SimulatedDisk, streams: RandomStreams) -> None:
        self.disk = disk
        self._rot_streams = streams
        self._active: dict[str, tuple[DiskFault, int]] = {}
        """The fault of each injection, with its delay in ns (SLOW) or the disk's capacity in bytes (FULL)."""
        self._probes = 0

    async def break_disk(self, key: str, fault: DiskFault, *, amount: int = 0) -> None:
        match fault:
            case DiskFault.FULL:
                self._remove_probe()  # a power cut may have restored it, and the next probe would reuse its space
                amount += self.disk.used_bytes
            case DiskFault.FLUSH_ERROR:
                self.disk.faults.sync_error = True
            case DiskFault.SLOW | DiskFault.LYING_FLUSH:
                pass  # `_set_lasting` applies these faults.
            case DiskFault.VOLATILE:
                pass  # A simulated disk has no direct writes.
            case _:
                assert_never(fault)
        self._active[key] = fault, amount
        self._set_lasting()

    async def heal_disk(self, key: str) -> bool:
        """End one injection. Return False if another injection of the same fault is still active."""
        if key not in self._active:
            return True
        fault, _ = self._active.pop(key)
        faults = self.disk.faults
        self._set_lasting()
        if self._amounts(fault):
            return False
        if fault is DiskFault.FLUSH_ERROR:
            faults.sync_error = False
        if fault is DiskFault.LYING_FLUSH:
            self._write_out()
        return True

    async def rot(self, bits: int) -> int:
        """Flip durable bits, and return how many were flipped."""
        return sum(self._rot() for _ in range(bits))

    async def rot_record(self, keys: Sequence[str]) -> str:
        """Flip a bit of a recent record. Simulated files have no timestamps, so the last name counts as newest."""
        paths = map(str, self.disk.durable_paths())
        for path in sorted(
            paths, key=lambda path: (recent_records.is_named_like_a_log(path), path), reverse=True
        ):
            file = self.disk.names.durable[path]
            assert isinstance(file, File)
            if offsets := recent_records.offsets_to_damage(bytes(file.durable), keys):
                file.flip(offsets[0], 0)
                return f"byte {offsets[0]} of {path}"
        return ""

    async def disk_fault_counts(self) -> Mapping[DiskFault, int]:
        return {fault: self.disk.faults.effect_counts[fault] for fault in DiskFault}

    async def disk_use(self, fault: DiskFault) -> int:
        """Return the number of flushes so far if `fault` affects flushes, and otherwise the number of writes."""
        faults = self.disk.faults
        return faults.flushes if fault in _OF_FLUSHES else faults.writes

    def _probe(self) -> DiskProbe:
        """Test the disk by writing and flushing a file. `took_ns` reports the delay that faults have added."""
        with self._uncounted():
            probe = self._write_probe()
            if not probe.full:
                return probe
            self.disk.faults.capacity_bytes = None
            return replace(self._write_probe(), full=True)

    def _amounts(self, fault: DiskFault) -> list[int]:
        return [amount for active, amount in self._active.values() if active is fault]

    def _set_lasting(self) -> None:
        """Apply all active faults to the disk, except flush errors, which `break_disk` sets only once."""
        faults = self.disk.faults
        faults.lying = bool(self._amounts(DiskFault.LYING_FLUSH))
        faults.stall_ns = sum(self._amounts(DiskFault.SLOW))
        faults.capacity_bytes = min(self._amounts(DiskFault.FULL), default=None)

    def _rot(self) -> bool:
        """Flip a bit in a random file, preferring larger files. Return False if the disk is empty."""
        disk = self.disk
        sizes = {path: len((disk.durable_bytes(path) or b"").rstrip(b"\0")) for path in disk.durable_paths()}
        total = sum(sizes.values())
        if not total:
            return False
        place = self._rot_streams.below("rotten byte", total)
        for path, size in sizes.items():
            if place < size:
                return disk.rot(path) is not None
            place -= size
        return False

    def _write_out(self) -> None:
        """Write the data that was left unflushed while the disk only pretended to flush."""
        with self._uncounted():
            for node in list(self.disk.names.visible.values()):
                if isinstance(node, File) and node.unflushed:
                    self.disk.flush(node, len(node.unflushed))
            self.disk.flush_names()

    @contextmanager
    def _uncounted(self) -> Iterator[None]:
        """Give the disk a temporary copy of its faults, without a pending flush error, to keep its counters."""
        faults = self.disk.faults
        self.disk.faults = dataclasses.replace(faults, sync_error=False, effect_counts=Counter())
        try:
            yield
        finally:
            self.disk.faults = faults

    def _write_probe(self) -> DiskProbe:
        files = self.disk.view("probe")
        self._probes += 1  # write unique content, because an earlier probe's file may still be on the disk
        content = self._probes.to_bytes(8, "big") * 512
        try:
            descriptor = files.open(_PROBE, create=True, truncate=True)
            files.write(descriptor, content, 0)
            took_ns = self.disk.stalled_ns()
            files.sync(descriptor)
            files.sync_directory(_PROBE.parent)
            durable = self.disk.durable_bytes(_PROBE) == content
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
            return DiskProbe(full=True, took_ns=0, durable=False)
        else:
            return DiskProbe(took_ns=took_ns, durable=durable)
        finally:
            self._remove_probe()

    def _remove_probe(self) -> None:
        files = self.disk.view("probe")
        if files.exists(_PROBE):
            files.unlink(_PROBE)
        self.disk.release("probe")
