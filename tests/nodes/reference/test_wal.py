"""The log on disk keeps durable entries, removes a torn tail, and detects damage."""

import errno
import os
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from nodes.reference.files import CorruptDiskError, HostFiles
from nodes.reference.log import FRAME, encode, position, salted
from nodes.reference.wal import HEADER, Wal, salt_in

SEGMENT = 4096


def frames(first: int, count: int, *, epoch: int = 101, size: int = 40) -> tuple[bytes, ...]:
    return tuple(
        encode(index, epoch, bytes([index % 250 + 1]) * size) for index in range(first, first + count)
    )


def opened(directory: Path) -> Wal:
    return Wal(directory / "log", files=HostFiles(), segment_bytes=SEGMENT)


def durably(wal: Wal, written: tuple[bytes, ...]) -> None:
    wal.write(written)
    os.fdatasync(wal.descriptor)
    wal.synced(position(written[-1])[0])


def segments(directory: Path) -> list[Path]:
    return sorted((directory / "log").glob("*.log"))


def test_a_fresh_log_is_empty_and_starts_at_one(tmp_path: Path) -> None:
    wal = opened(tmp_path)
    assert (wal.recovered.first, wal.recovered.last) == (1, 0)
    wal.close()


def test_entries_survive_over_several_segments(tmp_path: Path) -> None:
    wal = opened(tmp_path)
    for first in range(1, 301, 10):
        durably(wal, frames(first, 10))
    wal.close()
    assert len(segments(tmp_path)) > 3
    again = opened(tmp_path)
    assert again.recovered.frames == list(frames(1, 300))
    durably(again, frames(301, 5))
    again.close()
    assert opened(tmp_path).recovered.last == 305


@pytest.mark.parametrize("torn_bytes", [1, 7, 20, 60])
def test_a_torn_tail_that_was_never_durable_is_removed(tmp_path: Path, torn_bytes: int) -> None:
    wal = opened(tmp_path)
    durably(wal, frames(1, 5))
    wal.write(frames(6, 3))
    wal.close()
    path = segments(tmp_path)[-1]
    used = len(path.read_bytes().rstrip(b"\0"))
    with path.open("r+b") as file:
        file.seek(used - torn_bytes)
        file.write(bytes(torn_bytes))
    again = opened(tmp_path)
    assert 5 <= again.recovered.last < 8
    assert again.recovered.frames == list(frames(1, again.recovered.last))
    durably(again, frames(again.recovered.last + 1, 2, epoch=202))
    again.close()
    assert opened(tmp_path).recovered.frames[-1] == frames(again.recovered.last + 2, 1, epoch=202)[0]


def stored(path: Path, frame: bytes) -> bytes:
    return salted(frame, salt_in(path.read_bytes()))


def damage(path: Path, frame: bytes) -> None:
    data = bytearray(path.read_bytes())
    at = data.index(stored(path, frame)) + FRAME.size + 20
    data[at] ^= 0xFF
    path.write_bytes(data)


def test_damage_in_the_middle_of_the_log_is_refused(tmp_path: Path) -> None:
    wal = opened(tmp_path)
    durably(wal, frames(1, 5))
    durably(wal, frames(6, 5))
    wal.close()
    damage(segments(tmp_path)[0], frames(3, 1)[0])
    with pytest.raises(CorruptDiskError, match=r"checksum.*after entry 2, but entries up to 10 were durable"):
        opened(tmp_path)


def test_damage_of_the_very_last_durable_entry_is_refused(tmp_path: Path) -> None:
    wal = opened(tmp_path)
    durably(wal, frames(1, 5))
    wal.close()
    damage(segments(tmp_path)[0], frames(5, 1)[0])
    with pytest.raises(CorruptDiskError, match="after entry 4, but entries up to 5 were durable"):
        opened(tmp_path)


def test_damage_before_a_later_mark_is_refused_even_without_the_hint(tmp_path: Path) -> None:
    wal = opened(tmp_path)
    durably(wal, frames(1, 5))
    durably(wal, frames(6, 1))
    wal.close()
    (tmp_path / "flushed").unlink()
    damage(segments(tmp_path)[0], frames(2, 1)[0])
    with pytest.raises(CorruptDiskError, match="entries up to 5 were durable"):
        opened(tmp_path)


def test_zeros_in_the_middle_of_the_log_are_not_taken_for_its_end(tmp_path: Path) -> None:
    wal = opened(tmp_path)
    durably(wal, frames(1, 5))
    durably(wal, frames(6, 5))
    wal.close()
    path = segments(tmp_path)[0]
    data = path.read_bytes()
    frame = stored(path, frames(4, 1)[0])
    path.write_bytes(data.replace(frame, bytes(len(frame))))
    with pytest.raises(CorruptDiskError, match="the log stops after entry 3"):
        opened(tmp_path)


def test_zeros_in_an_older_segment_do_not_bring_back_truncated_entries(tmp_path: Path) -> None:
    wal = opened(tmp_path)
    durably(wal, frames(1, 5, epoch=1))
    wal.truncate(4, frames(5, 1, epoch=1))
    for first in range(5, 205, 10):
        durably(wal, frames(first, 10, epoch=2))
    wal.close()
    path = segments(tmp_path)[0]
    data = path.read_bytes()
    behind = data.index(stored(path, frames(5, 1, epoch=1)[0])) + len(frames(5, 1, epoch=1)[0])
    path.write_bytes(data[:behind] + bytes(8) + data[behind + 8 :])
    with pytest.raises(
        CorruptDiskError, match=f"{path.name}: zeros at byte {behind}, in the middle of the log"
    ):
        opened(tmp_path)


def test_damage_in_an_older_segment_is_refused(tmp_path: Path) -> None:
    wal = opened(tmp_path)
    for first in range(1, 201, 10):
        durably(wal, frames(first, 10))
    wal.close()
    damage(segments(tmp_path)[0], frames(3, 1)[0])
    with pytest.raises(CorruptDiskError, match="in the middle of the log"):
        opened(tmp_path)


@pytest.mark.parametrize("at", range(HEADER.size))
def test_a_damaged_header_is_refused_even_without_the_hint(tmp_path: Path, at: int) -> None:
    wal = opened(tmp_path)
    durably(wal, frames(1, 5))
    wal.close()
    (tmp_path / "flushed").unlink()
    (path,) = segments(tmp_path)
    data = bytearray(path.read_bytes())
    data[at] ^= 1
    path.write_bytes(data)
    with pytest.raises(CorruptDiskError, match="is not a segment of this log"):
        opened(tmp_path)


def test_a_missing_segment_is_refused(tmp_path: Path) -> None:
    wal = opened(tmp_path)
    for first in range(1, 301, 10):
        durably(wal, frames(first, 10))
    wal.close()
    segments(tmp_path)[1].unlink()
    with pytest.raises(CorruptDiskError, match="but the log before it ends at"):
        opened(tmp_path)


def test_entries_behind_a_torn_write_do_not_come_back(tmp_path: Path) -> None:
    """The next write ends exactly where an old, sound entry begins that would follow it."""
    wal = opened(tmp_path)
    durably(wal, frames(1, 5))
    wal.write(frames(6, 2, size=72))
    wal.close()
    damage(segments(tmp_path)[0], frames(6, 1, size=72)[0])
    wal = opened(tmp_path)
    assert wal.recovered.last == 5
    durably(wal, frames(6, 1, epoch=202, size=40))
    wal.close()
    assert opened(tmp_path).recovered.frames[5:] == list(frames(6, 1, epoch=202, size=40))


def test_a_gap_between_intact_entries_is_refused(tmp_path: Path) -> None:
    wal = opened(tmp_path)
    durably(wal, frames(1, 3))
    durably(wal, frames(5, 2))
    wal.close()
    with pytest.raises(CorruptDiskError, match="entry 5 follows entry 3"):
        opened(tmp_path)


def test_a_truncation_is_durable_and_its_entries_are_kept_aside(tmp_path: Path) -> None:
    wal = opened(tmp_path)
    durably(wal, frames(1, 10))
    wal.truncate(6, frames(7, 4))
    durably(wal, frames(7, 2, epoch=202))
    wal.close()
    again = opened(tmp_path)
    assert again.recovered.frames == [*frames(1, 6), *frames(7, 2, epoch=202)]
    (kept,) = (tmp_path / "cut").glob("epoch-101-7-10*")
    assert kept.read_bytes() == b"".join(frames(7, 4))


def test_a_truncation_whose_mark_is_damaged_is_not_silently_undone(tmp_path: Path) -> None:
    wal = opened(tmp_path)
    durably(wal, frames(1, 10))
    begin = wal._offset
    wal.truncate(6, frames(7, 4))
    wal.close()
    (path,) = segments(tmp_path)
    sound = path.read_bytes()
    size = (wal._offset - begin) // 2

    def damaged(at: int) -> None:
        data = bytearray(sound)
        data[at] ^= 1
        path.write_bytes(data)

    for at in range(begin, begin + size):
        damaged(at)
        with pytest.raises(
            CorruptDiskError, match="after entry 10, but the log had been truncated after entry 6"
        ):
            opened(tmp_path)
    damaged(begin + size + FRAME.size)
    again = opened(tmp_path)
    assert again.recovered.frames == list(frames(1, 6))
    again.close()


def test_a_truncated_log_reopens_without_the_removed_entries(tmp_path: Path) -> None:
    wal = opened(tmp_path)
    durably(wal, frames(1, 10))
    wal.truncate(6, frames(7, 4))
    wal.close()
    assert opened(tmp_path).recovered.last == 6


class Hintless(HostFiles):
    """A disk on which the hint can't be written."""

    def __init__(self, why: int) -> None:
        super().__init__()
        self.why = why
        self.hint = -1

    def open(self, path: Path, *, create: bool = False, truncate: bool = False) -> int:
        descriptor = super().open(path, create=create, truncate=truncate)
        self.hint = descriptor if path.name == "flushed" else self.hint
        return descriptor

    def write(self, descriptor: int, data: bytes, offset: int) -> None:
        if descriptor == self.hint:
            raise OSError(self.why, os.strerror(self.why))
        super().write(descriptor, data, offset)


@pytest.mark.parametrize("why", [errno.ENOSPC, errno.EIO])
def test_a_failure_to_write_the_hint_is_ignored_only_on_a_full_disk(tmp_path: Path, why: int) -> None:
    wal = Wal(tmp_path / "log", segment_bytes=SEGMENT, files=Hintless(why))
    wal.write(frames(1, 3))
    os.fdatasync(wal.descriptor)
    if why == errno.ENOSPC:
        wal.synced(3)
        wal.close()
        assert opened(tmp_path).recovered.last == 3
    else:
        with pytest.raises(OSError, match=os.strerror(why)):
            wal.synced(3)
        wal.close()


def test_a_reset_starts_anew_and_keeps_the_old_log_aside(tmp_path: Path) -> None:
    wal = opened(tmp_path)
    durably(wal, frames(1, 10))
    wal.reset(500)
    durably(wal, frames(501, 3, epoch=303))
    wal.close()
    again = opened(tmp_path)
    assert (again.recovered.first, again.recovered.last) == (501, 503)
    assert list((tmp_path / "cut").glob("replaced-*"))


def test_a_reset_can_bring_more_entries_than_a_segment_holds(tmp_path: Path) -> None:
    wal = opened(tmp_path)
    durably(wal, frames(1, 10))
    brought = frames(501, 100, epoch=303)
    assert sum(map(len, brought)) > SEGMENT
    wal.spare.prepare()
    wal.prepare_reset(brought)
    wal.reset(500, brought)
    wal.close()
    again = opened(tmp_path)
    assert (again.recovered.first, tuple(again.recovered.frames)) == (501, brought)
    assert again.base_number == 2
    size = segments(tmp_path)[-1].stat().st_size
    durably(again, frames(601, 3, epoch=303))
    assert segments(tmp_path)[-2].stat().st_size == size, "there was room for a mark at its end"
    again.truncate(600, frames(601, 3, epoch=303))
    again.close()
    assert opened(tmp_path).recovered.last == 600


def test_damage_to_entries_written_by_a_reset_is_noticed(tmp_path: Path) -> None:
    wal = opened(tmp_path)
    brought = frames(501, 10, epoch=303)
    wal.prepare_reset(brought)
    wal.reset(500, brought)
    wal.close()
    path = segments(tmp_path)[-1]
    content = path.read_bytes()
    path.write_bytes(content.replace(stored(path, brought[5]), bytes(len(brought[5]))))
    with pytest.raises(CorruptDiskError, match="after entry 505, but entries up to 510 were durable"):
        opened(tmp_path)


def test_a_spare_that_a_crash_left_half_begun_is_not_used(tmp_path: Path) -> None:
    wal = opened(tmp_path)
    wal.spare.prepare()
    wal.close()
    spare = tmp_path / "log" / "spare"
    assert opened(tmp_path).spare.ready
    spare.write_bytes(bytes(100) + b"".join(frames(1, 3)) + bytes(100))
    again = opened(tmp_path)
    assert not again.spare.ready
    assert not spare.exists()


def test_a_crash_in_the_middle_of_a_reset_is_finished_at_the_next_start(tmp_path: Path) -> None:
    wal = opened(tmp_path)
    durably(wal, frames(1, 10))
    old = segments(tmp_path)[0]
    content = old.read_bytes()
    wal.reset(500)
    wal.close()
    old.write_bytes(content)  # as if it had not been moved aside yet
    again = opened(tmp_path)
    assert (again.recovered.first, again.recovered.last) == (501, 500)
    assert not old.exists()


def test_compaction_removes_only_whole_segments(tmp_path: Path) -> None:
    wal = opened(tmp_path)
    for first in range(1, 301, 10):
        durably(wal, frames(first, 10))
    before = len(segments(tmp_path))
    wal.compact(150)
    wal.close()
    assert len(segments(tmp_path)) < before
    again = opened(tmp_path)
    assert 1 < again.recovered.first <= 151
    assert again.recovered.last == 300


STEP = st.one_of(
    st.tuples(st.just("write"), st.integers(1, 12)),
    st.tuples(st.just("sync"), st.just(0)),
    st.tuples(st.just("cut"), st.integers(0, 30)),
    st.tuples(st.just("reopen"), st.just(0)),
    st.tuples(st.just("tear"), st.integers(1, 200)),
)


@settings(suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(steps=st.lists(STEP, max_size=30))
def test_synced_entries_survive_any_crash(
    tmp_path_factory: pytest.TempPathFactory, steps: list[tuple[str, int]]
) -> None:
    directory = tmp_path_factory.mktemp("wal")
    wal, model, durable, epoch = opened(directory), [], 0, 101

    def mark() -> tuple[Path, int]:
        return segments(directory)[-1], SEGMENT - wal.remaining_bytes

    safe = mark()
    for step, number in steps:
        if step == "write":
            new = frames(len(model) + 1, number, epoch=epoch)
            wal.write(new)
            model.extend(new)
        elif step == "sync":
            os.fdatasync(wal.descriptor)
            durable = len(model)
            wal.synced(durable)
            safe = mark()
        elif step == "cut":
            after = max(0, len(model) - number)
            wal.truncate(after, tuple(model[after:]))
            del model[after:]
            durable, epoch, safe = len(model), epoch + 100, mark()
        else:
            if step == "tear":
                tear(mark(), safe, number)
            wal.close()
            wal = opened(directory)
            assert wal.recovered.frames == model[: wal.recovered.last]
            assert wal.recovered.last >= durable
            model = list(wal.recovered.frames)
            durable, safe = len(model), mark()
    wal.close()


def tear(end: tuple[Path, int], safe: tuple[Path, int], count: int) -> None:
    """Lose the last `count` bytes, but nothing that was made durable: the head of a segment is."""
    path, used = end
    start = max(used - count, safe[1] if path == safe[0] else 16)
    data = path.read_bytes()
    path.write_bytes(data[:start] + bytes(len(data) - start))


class Filling(HostFiles):
    """Files that cannot grow beyond `limit` bytes. A write that crosses the limit is shortened, and then fails."""

    limit = 2000

    def write(self, descriptor: int, data: bytes, offset: int) -> None:
        super().write(descriptor, data[: self.limit - offset], offset)
        if offset + len(data) > self.limit:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def test_a_log_that_outgrows_its_preallocated_part_recovers_from_a_short_write(tmp_path: Path) -> None:
    wal = Wal(tmp_path / "log", files=Filling(), segment_bytes=SEGMENT, preallocate_bytes=1024)
    assert segments(tmp_path)[0].stat().st_size == 1024
    durably(wal, frames(1, 20))
    with pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
        wal.write(frames(21, 1, size=1500))
    wal.close()
    again = opened(tmp_path)
    assert again.recovered.last == 20 and again.recovered.torn_bytes
    durably(again, frames(21, 2))
    again.close()
    assert opened(tmp_path).recovered.last == 22


def test_a_frame_that_ends_with_its_file_is_checked_as_if_zeros_followed(tmp_path: Path) -> None:
    wal = Wal(tmp_path / "log", files=HostFiles(), segment_bytes=SEGMENT, preallocate_bytes=1024)
    durably(wal, frames(1, 30))
    wal.close()
    (segment,) = segments(tmp_path)
    os.truncate(segment, segment.stat().st_size - 10)
    with pytest.raises(CorruptDiskError, match="wrong checksum"):
        opened(tmp_path)
