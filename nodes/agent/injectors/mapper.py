"""Builds device-mapper tables for disk faults, and loads them while the file system stays mounted.

A table has one line for each range: `start length target arguments…`, in sectors of 512 bytes. The targets are
described in the kernel's Documentation/admin-guide/device-mapper.
"""

import os
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from nodes.agent.linux.disk import loop_devices
from nodes.agent.linux.programs import call

NAME = "acked"
"""The name of the mapped device that contains the file system."""


def path_of(name: str) -> Path:
    """Return the path of a mapped device."""
    return Path("/dev/mapper", name)


PATH = path_of(NAME)
SECTOR = 512


class Range(NamedTuple):
    """A range of sectors on a device."""

    start: int
    length: int


def linear(device: str, sectors: int) -> str:
    """Return the table of a healthy disk."""
    return f"0 {sectors} linear {device} 0\n"


def slow(device: str, sectors: int, spared: Range, delay_ms: int) -> str:
    """Return a table that delays all writes outside the range `spared`.

    An fsync is slow because it waits for these writes. Delaying the device's cache flush instead would not work,
    because the data would already be on the device and would survive a power cut during the delay.
    """
    target = f"delay {device} {{start}} 0 {device} {{start}} {delay_ms} {device} {{start}} 0"
    return _around(device, sectors, spared, target)


def stalling(device: str, sectors: int, delay_ms: int, *, writes: bool) -> str:
    """Return a table that delays all flushes by `delay_ms`. If `writes` is true, it delays all writes too."""
    return f"0 {sectors} delay {device} 0 0 {device} 0 {delay_ms if writes else 0} {device} 0 {delay_ms}\n"


def failing(device: str, sectors: int, spared: Range) -> str:
    """Return a table that fails all writes outside the range `spared`."""
    return _around(device, sectors, spared, f"flakey {device} {{start}} 0 1 1 error_writes")


def lying(device: str, sectors: int, memory: str) -> str:
    """Return a table that diverts all writes to a snapshot on the device `memory`."""
    return f"0 {sectors} snapshot {device} {memory} P 8\n"


def merging(device: str, sectors: int, memory: str) -> str:
    """Return a table that writes the snapshot on `memory` back to the device."""
    return f"0 {sectors} snapshot-merge {device} {memory} P 8\n"


def gone(sectors: int) -> str:
    """Return a table that fails all reads and writes."""
    return f"0 {sectors} error\n"


def logged(device: str, sectors: int, log: str) -> str:
    """Return a table that also logs all writes and flushes to the device `log`."""
    return f"0 {sectors} log-writes {device} {log}\n"


def snapshot_usage(status: str) -> tuple[int, int]:
    """Return the numbers of used sectors and of metadata sectors, given the `dmsetup status` of a snapshot."""
    fields = status.split()
    if len(fields) < 5 or "/" not in fields[3]:
        raise RuntimeError(f"the snapshot device for unflushed writes has failed: {status.strip()}")
    return int(fields[3].split("/")[0]), int(fields[4])


def _around(device: str, sectors: int, spared: Range, target: str) -> str:
    """Return a table with `target` before and after the spared range. `{start}` stands for the first sector."""
    end = spared.start + spared.length
    assert spared.start >= 0 and end <= sectors, "the spared range is on the device"
    parts = [(0, spared.start, target), (*spared, f"linear {device} {{start}}"), (end, sectors - end, target)]
    return "".join(
        f"{start} {length} {text.format(start=start)}\n" for start, length, text in parts if length
    )


def sectors_of(device: str) -> int:
    """Return the size of a device."""
    return int(call("blockdev", "--getsz", device))


def create(table: str, name: str = NAME) -> None:
    """Create a mapped device. `--verifyudev` makes dmsetup create the device file if the host has no udev."""
    call("dmsetup", "create", "--verifyudev", name, text=table)


def has(target: str) -> bool:
    """Return whether the kernel has a device-mapper target or can load it."""
    try:
        call("modprobe", "--dry-run", f"dm-{target}")
    except (FileNotFoundError, RuntimeError):
        return False
    return True


def exchange(table: str) -> None:
    """Replace the table atomically. Without `--nolockfs`, the file system would flush everything first."""
    call("dmsetup", "load", NAME, text=table)
    call("dmsetup", "resume", "--nolockfs", "--noudevsync", NAME)


def status() -> str:
    """Return the output of `dmsetup status`."""
    return call("dmsetup", "status", NAME)


def opened() -> bool:
    """Return whether the device is open, for example because it is mounted."""
    return int(call("dmsetup", "info", "--columns", "--noheadings", "-o", "open", NAME)) > 0


def remove(name: str = NAME) -> None:
    """Remove a device, if it exists."""
    if path_of(name).exists():
        call("dmsetup", "remove", "--verifyudev", "--retry", name)


def flushes(device: str) -> int:
    """Return the kernel's count of a device's flushes, which is field 16 in Documentation/block/stat.rst."""
    return int(_attribute(device, "stat").split()[15])


def needs_flushes(device: str) -> bool:
    """Return whether writes are durable only after a flush: the device has a write cache and lacks FUA."""
    return (_attribute(device, "queue/write_cache"), _attribute(device, "queue/fua")) == ("write back", "0")


def _attribute(device: str, name: str) -> str:
    number = Path(device).stat().st_rdev
    return Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}", name).read_text().strip()


def journal(device: str) -> Range:
    """Return the sectors of an ext4 journal, which mkfs allocates in one extent."""
    block_sectors = int(_field(call("dumpe2fs", "-h", device).splitlines(), "Block size:")) // SECTOR
    # Inode 8 is the journal. The line of an extent ends with its first block, its last block and its length.
    # `-c` skips the bitmaps, whose checksums may be wrong after a power cut until the journal has been replayed.
    leaves = [line.split() for line in call("debugfs", "-c", "-R", "ex <8>", device).splitlines()]
    for fields in leaves:
        numbers = [field for field in fields if field.isdigit()]
        if len(numbers) >= 5 and fields[-1].isdigit():
            first, _, length = (int(number) for number in numbers[-3:])
            return Range(first * block_sectors, length * block_sectors)
    raise RuntimeError(f"no journal was found on {device}")


def _field(lines: Iterable[str], name: str) -> str:
    return next(line.removeprefix(name).strip() for line in lines if line.startswith(name))


_SIZE_MIB = 48
_NAME = "acked-kept"


class MemoryDevice:
    """A loop device on a tmpfs at `directory`. `device` is its path, or empty while it does not exist."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.image = directory / _NAME
        self.device = ""

    def make(self) -> str:
        """Create a blank device and return its path. Only written blocks take memory."""
        self._directory.mkdir(parents=True, exist_ok=True)
        call("mount", "-t", "tmpfs", "-o", f"size={_SIZE_MIB + 1}m", "tmpfs", str(self._directory))
        with self.image.open("xb") as file:
            file.truncate(_SIZE_MIB << 20)
        self.device = call("losetup", "--find", "--show", str(self.image)).strip()
        return self.device

    def forget(self) -> None:
        """Remove the device and its contents. Idempotent."""
        if self.device:
            call("losetup", "--detach", self.device)
            self.device = ""
        if os.path.ismount(self._directory):
            call("umount", str(self._directory))


def leftovers() -> list[Path]:
    """Return the loop devices of all `MemoryDevice` objects that exist on the host."""
    # Only the file name is compared, because the kernel forgets the directory once its tmpfs is unmounted.
    files = {Path(device): Path(file.removesuffix(" (deleted)")) for device, file in loop_devices().items()}
    return sorted(device for device, file in files.items() if file.name == _NAME)
