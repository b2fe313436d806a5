"""Which unflushed sectors a power cut may leave, and that none of them replaces anything newer."""

from pathlib import Path

import pytest

from harness.randomness import Draws
from nodes.agent.linux import extents
from nodes.agent.linux.disk import SECTOR, Sector, draw, unflushed, write
from nodes.agent.linux.extents import BLOCK, FileBlock


class Memory:
    """A disk of one block."""

    def __init__(self, content: bytes) -> None:
        self.content = content

    def read(self, physical: int) -> bytes:
        assert physical == 0
        return self.content

    def write(self, physical: int, content: bytes) -> None:
        assert (physical, len(content)) == (0, BLOCK)
        self.content = content


def sector(number: int, stale: bytes, fresh: bytes) -> Sector:
    return Sector(number * SECTOR, stale * SECTOR, fresh * SECTOR)


def test_sectors_that_differ_from_the_disk_are_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    content = bytearray(b"a" * (BLOCK - 100))
    content[SECTOR] = content[3 * SECTOR - 1] = ord("b")
    (tmp_path / "log").write_bytes(content)
    monkeypatch.setattr(extents, "blocks", lambda path: [FileBlock(0, 0)])
    disk = Memory((b"a" * (BLOCK - 100)).ljust(BLOCK, b"\0"))
    ((first, second),) = unflushed([tmp_path / "log"], disk).values()
    assert [first.physical, second.physical] == [SECTOR, 2 * SECTOR]
    assert first.stale == b"a" * SECTOR and first.fresh == b"b" + b"a" * (SECTOR - 1)
    disk.content = bytes(content).ljust(BLOCK, b"\0")
    assert unflushed([tmp_path / "log"], disk) == {}


def test_kept_sectors_are_written_unless_the_disk_has_newer_ones() -> None:
    disk = Memory(b"a" * SECTOR + b"n" * SECTOR + b"a" * (BLOCK - 2 * SECTOR))
    write([sector(0, b"a", b"b"), sector(1, b"a", b"b"), sector(7, b"a", b"c")], disk)
    assert disk.content == b"b" * SECTOR + b"n" * SECTOR + b"a" * (BLOCK - 3 * SECTOR) + b"c" * SECTOR


def test_a_torn_write_may_keep_none_part_or_all_of_each_file() -> None:
    files = [[sector(number, b"a", b"b") for number in range(4)], [sector(7, b"a", b"c")]]
    found = {tuple(each.physical // SECTOR for each in draw(files, Draws(seed))) for seed in range(500)}
    assert {(), (7,), (0, 1, 2, 3), (0, 1, 2, 3, 7), (0, 1), (0, 1, 7), (1, 3)} <= found
