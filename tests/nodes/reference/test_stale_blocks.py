"""After a failed write, a file can show blocks of a deleted file. The store must not take them for its own."""

import shutil
from pathlib import Path

import pytest

from nodes.reference.files import CorruptDiskError, HostFiles
from nodes.reference.log import encode
from nodes.reference.settings import Member, NodeSettings
from nodes.reference.storage import Storage
from nodes.reference.wal import HEADER

BLOCK = 4096
SETTINGS = NodeSettings(name="n1", members=(Member(name="n1", host="-", port=1),), segment_bytes=4 * BLOCK)


def start(directory: Path, identity: str = "disk") -> Storage:
    return Storage(directory, SETTINGS, files=HostFiles(), identity=identity)


def write(storage: Storage, first: int, last: int, *, epoch: int = 1) -> None:
    """Write and flush entries one by one. Each takes 128 bytes with its mark."""
    for index in range(first, last + 1):
        storage.wal.write((encode(index, epoch, b"x" * 72),))
        storage.wal.flush(index)


def last_segment(directory: Path) -> Path:
    return max((directory / "log").glob("*.log"))


def reveal(path: Path, old: bytes, offset: int) -> None:
    """Let a file show the content of a deleted one from `offset` on."""
    path.write_bytes(path.read_bytes()[:offset] + old[offset:])


def recovered_end(directory: Path) -> int:
    storage = start(directory)
    storage.close()
    return storage.recovered.log.last


@pytest.mark.parametrize("offset", [HEADER.size + 5 * 128, BLOCK], ids=["the next entries", "later marks"])
def test_the_log_of_an_erased_directory_is_not_adopted(tmp_path, offset):
    directory = tmp_path / "data"
    erased = start(directory, "erased")
    write(erased, 1, 60)
    erased.close()
    old = last_segment(directory).read_bytes()
    shutil.rmtree(directory)
    storage = start(directory)
    write(storage, 1, 5)
    storage.close()
    reveal(last_segment(directory), old, offset)
    storage = start(directory)
    assert storage.recovered.log.last == 5
    write(storage, 6, 200)
    storage.close()
    assert recovered_end(directory) == 200


def test_a_truncation_in_a_deleted_segment_is_not_applied_again(tmp_path):
    storage = start(tmp_path)
    write(storage, 1, 40)
    storage.wal.truncate(38, ())
    first_segment = last_segment(tmp_path)
    write(storage, 39, 140, epoch=2)
    storage.close()
    assert last_segment(tmp_path) != first_segment
    reveal(last_segment(tmp_path), first_segment.read_bytes(), BLOCK)
    assert recovered_end(tmp_path) == 140


def test_a_segment_differs_from_one_with_its_number_that_a_crash_has_discarded(tmp_path):
    storage = start(tmp_path)
    storage.close()
    first_segment = last_segment(tmp_path)
    contents = []
    for last in (60, 5):
        first_segment.unlink()
        (tmp_path / "flushed").unlink()
        storage = start(tmp_path)
        write(storage, 1, last)
        storage.close()
        contents.append(first_segment.read_bytes())
    reveal(first_segment, contents[0], BLOCK)
    assert recovered_end(tmp_path) == 5


def test_a_whole_segment_is_refused_under_another_name(tmp_path):
    storage = start(tmp_path)
    write(storage, 1, 5)
    storage.close()
    last_segment(tmp_path).rename(tmp_path / "log" / "00000002.log")
    with pytest.raises(CorruptDiskError, match="is not a segment of this log"):
        start(tmp_path)


@pytest.mark.parametrize("name", ["flushed", "log/00000001.log", "meta"])
def test_a_hint_with_the_content_of_another_file_is_ignored(tmp_path, name):
    for identity, last in (("erased", 60), ("disk", 5)):
        storage = start(tmp_path / identity, identity)
        write(storage, 1, last)
        storage.close()
    hint = tmp_path / "disk" / "flushed"
    hint.write_bytes((tmp_path / "erased" / name).read_bytes()[: hint.stat().st_size])
    assert recovered_end(tmp_path / "disk") == 5


def test_a_snapshot_with_rows_of_an_older_one_is_refused(tmp_path):
    storage = start(tmp_path)
    contents = []
    for index, value in ((1, "old"), (2, "new")):
        storage.begin_snapshot(index, [(1, 1, index)])
        storage.snapshot_rows([["value", "key", value]])
        storage.finish_snapshot()
        contents.append((tmp_path / "snapshot").read_bytes())
    storage.close()
    assert recovered_end(tmp_path) == 2
    header_bytes = contents[1].index(b"}") + 1
    reveal(tmp_path / "snapshot", contents[0], header_bytes)
    with pytest.raises(CorruptDiskError, match="snapshot is damaged"):
        start(tmp_path)
