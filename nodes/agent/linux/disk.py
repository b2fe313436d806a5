"""The data disk of a machine (the namespaces of one node): an ext4 file system, or a plain directory.

`Ext4Disk` is an ext4 file system in a sparse image file, mounted only inside its machine. It uses the kernel's own
page cache and journal, so O_DSYNC, renames and the fsync of directories behave exactly as on hardware. It needs
root privileges. Non-root users get a `DirectoryDisk`, which can be wiped but never loses unflushed data.

On real hardware, some unflushed sectors survive a power cut, because the kernel may write dirty pages at any time.
Three functions imitate such torn writes. Just before the power cut, `unflushed` finds the sectors that differ
between the page cache and the disk, and `draw` chooses a random subset. Afterwards, `write` puts that subset on
the disk.

That cannot tear an append, whose blocks and new file length are not in the journal yet. Before some power cuts,
`tear_appends` therefore lets the kernel write the first blocks of each append and commit the journal. A log with
1,000 flushed and 9,000 unflushed bytes then has 4,096 or 8,192 bytes. The commit also saves unflushed directory
entries, which the other power cuts lose.
"""

import asyncio
import os
import shlex
import shutil
import time
import uuid
from collections.abc import Iterable, Sequence
from contextlib import AbstractContextManager, closing, suppress
from pathlib import Path
from typing import NamedTuple, Protocol, runtime_checkable

from harness.errors import AckedError, HarnessError, NodeError
from harness.randomness import Draws
from harness.tasks import polls
from nodes.agent.linux import extents, files, kernel, procfs
from nodes.agent.linux.extents import BLOCK, BlockDevice
from nodes.agent.linux.programs import call, find, search_path

FILLER = ".acked-filler"
"""The file that makes a disk full."""
RELEASE_S = 20.0
TEARING_CHANCE = 0.5
"""The probability that a power cut calls `tear_appends`."""
_LONGEST_TICK_NS = 20_000_000
"""The kernel takes the times of files from a clock that advances in ticks."""
_UUID_OFFSET = 1024 + 0x68  # the superblock starts at 1024


class DataDisk(Protocol):
    """The disk on which the system keeps its data. The methods that are not coroutines may block."""

    directory: Path
    """The mount point on the machine. Outside the machine, this directory may be empty."""

    def format(self) -> None:
        """Make the disk blank, with a new identity. The machine must be off."""

    def mount_script(self) -> str:
        """Return the shell commands that mount the disk. Run them only in a private mount namespace."""

    def lose_power(self, root: Path) -> None:
        """Drop all unflushed data. `root` is the root directory of the running machine.

        Stop all its threads first, because a concurrent fsync may succeed although its data is dropped.
        """

    async def wait_until_released(self) -> None:
        """Wait until the kernel has released the disk. Call this after the machine was switched off."""

    def identity(self) -> str:
        """Read an identifier from the disk that changes with each `format`."""

    def raw(self) -> AbstractContextManager[BlockDevice]:
        """Open the disk for raw block access; raises NodeError if the disk is a plain directory."""


@runtime_checkable
class WatchingDisk(Protocol):
    """A `DataDisk` that observes the processes of its machine."""

    def watch(self, init: int) -> None:
        """Observe the machine's new PID 1, whose pid is `init`, and the processes that it starts. May block."""


LONGEST_STALL_S = 300
"""A disk may release a stalled flush after this many seconds, so that nothing hangs forever."""


@runtime_checkable
class StallingDisk(Protocol):
    """A `DataDisk` that can block its flushes until `release` or a power cut. The methods may block."""

    def stall(self) -> str | None:
        """Stall all flushes.

        Return None if another fault prevents this. Otherwise return a note about any other I/O that is stalled.
        """

    def release(self) -> None:
        """Let the flushes finish. Idempotent."""


class Ext4Disk:
    """A `DataDisk` in an image file in `directory`, mounted on `directory/disk`.

    If the random number generator `draws` is given, some unflushed data may survive a power cut. The image is
    sparse, so only its used blocks take space on the host.
    """

    def __init__(
        self, directory: Path, size_mb: int, draws: Draws | None = None, *, auto_da_alloc: bool = False
    ) -> None:
        self.directory = directory / "disk"
        # An existing image holds the data from before a power cut of the host, so it is reused. A new image gets a
        # random name, so that its loop device cannot be confused with that of another container.
        self.image = next(directory.glob("disk-*.img"), directory / f"disk-{uuid.uuid4().hex[:8]}.img")
        self._backing = self.image
        """The backing file of the loop device."""
        self._size_bytes = size_mb << 20
        self._draws = draws
        self._auto_da_alloc = auto_da_alloc
        self._surviving_writes: list[Sector] = []
        self.flushed_ns = 0
        """The Unix time at which all files were last known to be on the disk."""
        self.torn_files: list[str] = []
        """The files in which a write was torn since the disk was last mounted."""

    def format(self) -> None:
        self.torn_files = []
        self.directory.mkdir(parents=True, exist_ok=True)
        self.image.unlink(missing_ok=True)
        self.image.touch(0o600, exist_ok=False)  # a disk may contain passwords
        with self.image.open("r+b") as image:
            image.truncate(self._size_bytes)
        try:
            make_ext4(self.image)
        except RuntimeError as error:
            raise HarnessError(str(error)) from error

    def mount_script(self) -> str:
        self.torn_files = []
        self.flushed_ns = time.time_ns()
        fix = "each machine needs a loop device: allow more loop devices, or use fewer --jobs"
        script = mount_ext4(self._backing, self.directory, "loop", auto_da_alloc=self._auto_da_alloc, fix=fix)
        if _dev_is_complete():
            return script
        # A container's /dev is a static copy, which lacks the loop devices that the kernel creates on demand.
        return f"mount -t devtmpfs devtmpfs /dev\n{script}\numount --lazy /dev"

    def lose_power(self, root: Path) -> None:
        mounted = Path(f"{root}{self.directory}")
        with kernel.opened(mounted, os.O_DIRECTORY) as fd:
            device = os.fstat(fd).st_dev
            if device == self.directory.parent.stat().st_dev:
                return  # the disk is not mounted yet, and `fd` belongs to the host's file system
            backing = backing_file(Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}"))
            if backing != str(self._backing):
                raise HarnessError(f"the file system on {self.directory} is not {self._backing}")
            self._choose_surviving_data(mounted)
            kernel.stop_ext4(fd)

    def tear(self, mounted: Path, paths: Sequence[Path]) -> bool:
        """Try to tear a write to one of these files. If that succeeds, the caller must cut the power.

        `mounted` is the path of the disk on the host. The machine's processes must be stopped.
        """
        if self._draws is None or self._has_faults():
            return False
        with self.raw() as blocks:
            torn = tear_appends(mounted, paths, blocks, self._draws)
            for path, sectors in unflushed(paths, blocks).items():
                if len(sectors) > 1 and not _grows(path, blocks):
                    self._surviving_writes += sectors[: 1 + self._draws.below(len(sectors) - 1)]
                    torn.add(path)
        self.torn_files = relative_names(mounted, torn)
        return bool(torn)

    def _choose_surviving_data(self, mounted: Path) -> None:
        if self._draws is None or self.torn_files:
            self._stop_device()
            return
        torn = set[Path]()
        with self.raw() as blocks:
            if not self._has_faults() and self._draws.chance(TEARING_CHANCE):
                torn = tear_appends(mounted, self._changed_files(mounted), blocks, self._draws)
            if not self._stop_device():
                return
            by_file = unflushed(self._changed_files(mounted), blocks)
            self._surviving_writes = draw(by_file.values(), self._draws)
            surviving = set(self._surviving_writes)
            for path, sectors in by_file.items():
                if 0 < len(surviving.intersection(sectors)) < len(sectors) and not _grows(path, blocks):
                    torn.add(path)
        self.torn_files = relative_names(mounted, torn)

    def _changed_files(self, mounted: Path) -> list[Path]:
        """Return the files that may have unflushed data. Reading all of a database's files takes much longer."""
        return extents.files(mounted, changed_since_ns=self.flushed_ns - _LONGEST_TICK_NS)

    def _has_faults(self) -> bool:
        """Return whether a disk fault is active, which a commit of the journal could wait for or undo."""
        return False

    def _stop_device(self) -> bool:
        """Cut the power of the device below the file system. Return whether unflushed sectors may survive."""
        return True

    async def wait_until_released(self) -> None:
        # The loop device is the last thing to be freed. Only the name of its file is compared, because the rest of
        # the path changes when the machine's mounts are detached.
        async for _ in polls(every_s=0.001, within_s=RELEASE_S):
            if self._backing.name not in (Path(file).name for file in loop_devices().values()):
                break
        else:
            raise NodeError(
                f"{self.image} is still in use {RELEASE_S:g} s after the machine was switched off"
            )
        await asyncio.to_thread(self._settle)

    def _settle(self) -> None:
        """Write the unflushed sectors that were chosen to survive the power cut."""
        if self._surviving_writes:
            with self.raw() as blocks:
                write(self._surviving_writes, blocks)
            self._surviving_writes = []

    def identity(self) -> str:
        with kernel.opened(self.image) as fd:
            return f"ext4 {uuid.UUID(bytes=os.pread(fd, 16, _UUID_OFFSET))}"

    def raw(self) -> AbstractContextManager[BlockDevice]:
        return closing(BlockDevice(self.image, direct=False))


class DirectoryDisk:
    """A `DataDisk` that is the plain directory `directory/disk` of the host."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory / "disk"
        self._identity_file = directory / "disk.birth"

    def format(self) -> None:
        if self.directory.exists():
            shutil.rmtree(self.directory)
        self.directory.mkdir(parents=True)
        self._identity_file.write_text(uuid.uuid4().hex)  # gives the disk a new `identity`

    def mount_script(self) -> str:
        return ""

    def lose_power(self, root: Path) -> None:
        """Keep everything, because the page cache belongs to the host."""

    async def wait_until_released(self) -> None:
        """Return at once, because nothing was mounted."""

    def identity(self) -> str:
        return f"directory {self.directory.stat().st_ino} {self._identity_file.read_text()}"

    def raw(self) -> AbstractContextManager[BlockDevice]:
        raise NodeError(f"{self.directory} is a plain directory, so its blocks cannot be changed")


def make_ext4(device: Path) -> None:
    """Create a file system on a device that contains only zeros; raises RuntimeError."""
    options = "lazy_itable_init=1,lazy_journal_init=1,nodiscard"
    call(find("mkfs.ext4"), "-q", "-F", "-b", "4096", "-m", "0", "-E", options, str(device))


def mount_ext4(device: Path, directory: Path, options: str, *, auto_da_alloc: bool, fix: str = "") -> str:
    """Return shell commands that mount a file system and remove lost+found, which some databases do not tolerate.

    The commands also remove the `FILLER` file, because a power cut ends all disk faults, including a full disk. If
    the mount fails, they print one line with the error of mount(8) and the advice `fix`.

    With `auto_da_alloc`, ext4 starts to write a file when it is renamed over another file, or is closed after a
    truncation to zero bytes. That is the kernel's default, but it can hide a missing fsync.
    """
    allocation = "auto_da_alloc" if auto_da_alloc else "noauto_da_alloc"
    source = shlex.quote(str(device))
    target = shlex.quote(str(directory))
    advice = shlex.quote(f"({fix})" if fix else "")
    return (
        f"why=$(mount -t ext4 -o {options},{allocation},noinit_itable {source} {target} 2>&1) ||"
        f' {{ echo "$(echo "$why" | head -n 1)" {advice} >&2; exit 1; }}\n'
        f"rm -f {target}/{FILLER}\n"
        f"rmdir {target}/lost+found 2>/dev/null || true"
    )


def why_no_ext4(directory: Path) -> str | None:
    """Try to mount an Ext4Disk below `directory`; return why that fails, or None. Blocks for about 20 ms."""
    if files.why_not() is not None:
        return f"a machine without privileges cannot mount a file system: {files.privilege_advice()}"
    if not Path("/dev/loop-control").exists():
        return "there is no /dev/loop-control: load the module loop (in a container: --privileged)"
    disk = Ext4Disk(directory / "trial", size_mb=32)
    try:
        disk.format()
        call("unshare", "--mount", "/bin/sh", "-e", text=disk.mount_script(), path=search_path())
    except (AckedError, OSError) as error:
        return str(error)
    except RuntimeError as error:
        return f"loop devices do not work here ({error}): allow them, and load the modules loop and ext4"
    finally:
        shutil.rmtree(directory / "trial", ignore_errors=True)
    return None


def _dev_is_complete() -> bool:
    """Return whether the topmost mount on /dev is a devtmpfs, in which new devices appear."""
    return dict(procfs.mounts()).get(Path("/dev")) == "devtmpfs"


def loop_devices() -> dict[str, str]:
    """Return the backing file of each loop device, by the device's path."""
    return {f"/dev/{device.name}": backing_file(device) for device in Path("/sys/block").glob("loop*")}


def backing_file(device: Path) -> str:
    """Return the file behind a loop device, given the device's directory in /sys; empty if it has none."""
    try:
        return (device / "loop" / "backing_file").read_text().removesuffix("\n")
    except OSError:
        return ""  # reading fails in several ways while the device is being freed


SECTOR = 512
"""The unit that a disk writes atomically, in bytes."""

RECENT_S = 120.0
"""A file that has not changed for this long has no unflushed data, because Linux writes pages back after 30 s."""


class Sector(NamedTuple):
    """A sector with its `stale` content on the disk and its `fresh` content in the page cache."""

    physical: int
    stale: bytes
    fresh: bytes


def tear_appends(mounted: Path, paths: Iterable[Path], disk: BlockDevice, draws: Draws) -> set[Path]:
    """Make a random prefix of each unflushed append durable, and return the files whose append is now torn.

    A prefix ends at a block boundary. If no append crosses one, the disk does not change.
    """
    written = []
    with suppress(OSError):  # an unlink was under way, or an earlier fault has broken the file system
        for path in paths:
            boundaries = extents.appended_blocks(path)
            if boundaries and not _is_unflushed_before(boundaries[0], path, disk):
                del boundaries[0]
            if boundaries:
                with kernel.opened(path) as fd:
                    kernel.write_back(fd, draws.choice(boundaries))
                written.append(path)
        if written:
            kernel.commit_journal(mounted)
        # The kernel may have written a whole append, because it never splits a folio (a group of pages).
        return set(filter(extents.appended_blocks, written))
    return set()


def relative_names(mounted: Path, paths: Iterable[Path]) -> list[str]:
    """Return printable names for files of the disk that is mounted on `mounted`."""
    return sorted(bytes(path.relative_to(mounted)).decode(errors="replace") for path in paths)


def unflushed(paths: Iterable[Path], disk: BlockDevice) -> dict[Path, list[Sector]]:
    """Return the unflushed sectors of each file, ordered by their offset in the file."""
    recent = time.time() - RECENT_S
    by_file = {}
    for path in paths:
        with suppress(FileNotFoundError):  # an unlink was under way
            if path.stat().st_mtime < recent:
                continue
            if sectors := _unflushed_sectors(path, disk):
                by_file[path] = sectors
    return by_file


def draw(files: Iterable[list[Sector]], draws: Draws) -> list[Sector]:
    """Randomly choose the sectors that survive a power cut.

    With probability 1/3, none survive. Otherwise each file keeps either a prefix or any subset of its sectors.
    """
    if not draws.below(3):
        return []
    surviving: list[Sector] = []
    for sectors in files:
        if draws.chance(0.5):
            surviving += sectors[: draws.below(len(sectors))]
        else:
            surviving += [sector for sector in sectors if draws.chance(0.5)]
    return surviving


def write(sectors: Iterable[Sector], disk: BlockDevice) -> None:
    """Write sectors to the disk, except those that changed on the disk since `unflushed` read them."""
    for sector in sectors:
        offset = sector.physical % BLOCK
        block = disk.read(sector.physical - offset)
        if block[offset : offset + SECTOR] == sector.stale:
            disk.write(sector.physical - offset, block[:offset] + sector.fresh + block[offset + SECTOR :])


def _grows(path: Path, disk: BlockDevice) -> bool:
    """Return whether the end of a file is unflushed, so that surviving sectors may lie beyond its durable end."""
    try:
        return _is_unflushed_before(path.stat().st_size, path, disk)
    except FileNotFoundError:
        return True


def _is_unflushed_before(end: int, path: Path, disk: BlockDevice) -> bool:
    """Return whether the last block before the offset `end` differs between the page cache and the disk."""
    if not end:
        return False
    logical = (end - 1) // BLOCK * BLOCK
    physical = dict(extents.blocks(path)).get(logical)
    stale = bytes(BLOCK) if physical is None else disk.read(physical)
    with kernel.opened(path) as fd:
        return not stale.startswith(os.pread(fd, BLOCK, logical))


def _unflushed_sectors(path: Path, disk: BlockDevice) -> list[Sector]:
    places = extents.blocks(path)
    sectors = []
    with path.open("rb", buffering=0) as file:
        for place in places:
            fresh = os.pread(file.fileno(), BLOCK, place.logical).ljust(BLOCK, b"\0")
            stale = disk.read(place.physical)
            if fresh == stale:
                continue
            for offset in range(0, BLOCK, SECTOR):
                span = slice(offset, offset + SECTOR)
                if fresh[span] != stale[span]:
                    sectors.append(Sector(place.physical + offset, stale[span], fresh[span]))
    return sectors
