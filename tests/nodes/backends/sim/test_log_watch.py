"""The log watch reports the valid entries on a simulated disk that a power cut cannot take."""

from pathlib import Path

from nodes.backends.sim.disk import SimulatedDisk
from nodes.backends.sim.reference_store import LogWatch
from nodes.reference.log import Range, encode
from nodes.reference.wal import Wal
from tests.support.sim.disk_choices import Same

DIRECTORY = Path("/store/log")


class Log:
    """A log as a process keeps it."""

    def __init__(self, disk: SimulatedDisk, owner: str) -> None:
        self._files = disk.view(owner)
        for directory in (DIRECTORY.parent, DIRECTORY):
            if not self._files.exists(directory):
                self._files.make_directory(directory)
        self.wal = Wal(DIRECTORY, files=self._files, segment_bytes=1 << 14)

    def write(self, first: int, last: int, epoch: int) -> tuple[bytes, ...]:
        frames = tuple(encode(index, epoch, b"x") for index in range(first, last + 1))
        self.wal.write(frames)
        return frames

    def flush(self, upto: int) -> None:
        self._files.sync_data(self.wal.descriptor)
        self.wal.synced(upto)


def watch_entries(disk: SimulatedDisk) -> list[Range]:
    """Return a list that collects the entries reported from now on."""
    return start_watch(disk)[1]


def start_watch(disk: SimulatedDisk) -> tuple[LogWatch, list[Range]]:
    reported: list[Range] = []
    return LogWatch(disk, reported.append), reported


def test_an_entry_is_reported_once_it_is_flushed() -> None:
    disk = SimulatedDisk(Same(last=False))
    log, reported = Log(disk, "first"), watch_entries(disk)
    log.write(1, 3, 101)
    assert reported == []
    log.flush(3)
    assert reported == [(101, 1, 3)]
    log.write(4, 4, 202)
    log.flush(4)
    assert reported == [(101, 1, 3), (202, 4, 4)]


def test_truncated_entries_are_not_reported_again_by_the_next_process() -> None:
    disk = SimulatedDisk(Same(last=False))
    log = Log(disk, "first")
    frames = log.write(1, 3, 101)
    log.flush(3)
    log.wal.truncate(2, frames[2:])
    disk.release("first")
    reported = watch_entries(disk)
    again = Log(disk, "second")
    assert again.wal.recovered.last == 2
    again.write(3, 3, 202)
    again.flush(3)
    assert reported == [(101, 1, 2), (202, 3, 3)]


def test_entries_announced_as_truncated_are_not_reported_when_flushed() -> None:
    disk = SimulatedDisk(Same(last=False))
    log = Log(disk, "first")
    watch, reported = start_watch(disk)
    frames = log.write(1, 3, 101)
    assert not watch.replaces(b'{"event":"truncated","at":5,"epoch":101,"first":3,"last":3}')
    log.flush(3)
    assert reported == [(101, 1, 2)]
    log.wal.truncate(2, frames[2:])
    log.write(3, 3, 101)
    log.flush(3)
    assert reported == [(101, 1, 2), (101, 3, 3)], "the primary may send it again"


def test_entries_of_a_reset_log_are_reported_as_durable() -> None:
    disk = SimulatedDisk(Same(last=False))
    log = Log(disk, "first")
    log.write(1, 3, 101)
    log.flush(3)
    reported = watch_entries(disk)
    log.wal.reset(500, [encode(index, 202, b"x") for index in (501, 502)])
    assert reported == [(202, 501, 502)]
    log.write(503, 503, 202)
    log.flush(503)
    assert reported == [(202, 501, 502), (202, 503, 503)]


def test_the_watch_replaces_only_a_nodes_reports_of_entries_on_disk() -> None:
    watch, _ = start_watch(SimulatedDisk(Same(last=False)))
    assert watch.replaces(b'{"event":"stored","at":5,"epoch":1,"first":1,"last":1,"medium":"disk"}')
    assert not watch.replaces(b'{"event":"stored","at":5,"epoch":1,"first":1,"last":1,"medium":"memory"}')
