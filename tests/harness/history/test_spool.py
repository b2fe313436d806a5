import threading
from pathlib import Path

import pytest

from harness.errors import DirectoryError
from harness.history.recorder import MOST_PENDING, LineFile, Spool
from tests.support.fakes.small_disk import SmallDisk, wait_for


def test_a_spool_without_a_thread_holds_only_so_many_lines(tmp_path: Path) -> None:
    with Spool(threaded=False) as spool:
        file = spool.open(tmp_path / "lines")
        for _ in range(MOST_PENDING + 1):
            file.append(b"x")
        assert file.path.read_bytes() == b"x\n" * MOST_PENDING


def test_the_spool_writes_lines_without_an_explicit_flush(tmp_path: Path) -> None:
    path = tmp_path / "deep" / "lines"
    with Spool() as spool:
        file = spool.open(path)
        file.append(b"one")
        file.append(b"two")
        wait_for(lambda: path.read_bytes() == b"one\ntwo\n", "the spool thread to write")
        file.append(b"three")
    assert path.read_bytes() == b"one\ntwo\nthree\n"


def test_partial_writes_lose_nothing() -> None:
    disk = SmallDisk(room=10_000)
    with Spool() as spool:
        file = spool.adopt(Path("x"), disk)
        for number in range(100):
            file.append(b"line %d" % number)
    assert disk.data == b"".join(b"line %d\n" % number for number in range(100))
    assert disk.closed


def test_a_full_disk_stops_the_file_for_good_and_is_reported() -> None:
    disk = SmallDisk(room=20)
    file = LineFile(Path("history.jsonl"), disk)
    file.append(b"x" * 12)
    file.drain()
    file.check()
    file.append(b"y" * 12)
    file.drain()
    disk.room = 10_000
    with pytest.raises(DirectoryError, match=r"history\.jsonl: No space left on device"):
        file.append(b"z")
    with pytest.raises(DirectoryError):
        file.check()
    with pytest.raises(DirectoryError):
        file.close()
    assert disk.data == b"x" * 12 + b"\n" + b"y" * 7
    assert disk.closed


def test_closing_writes_and_closes_every_file_even_when_one_fails() -> None:
    full, fine = SmallDisk(room=1), SmallDisk(room=100)
    spool = Spool()
    with pytest.raises(DirectoryError, match="full"), spool:
        spool.adopt(Path("full"), full).append(b"abc")
        spool.adopt(Path("fine"), fine).append(b"abc")
    assert (fine.data, fine.closed, full.closed) == (b"abc\n", True, True)


def test_a_file_that_cannot_be_created_raises_a_directory_error(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with Spool() as spool, pytest.raises(DirectoryError, match="file"):
        spool.open(tmp_path / "file" / "lines")


def test_lines_of_many_threads_stay_whole(tmp_path: Path) -> None:
    path = tmp_path / "lines"
    with Spool() as spool:
        file = spool.open(path)
        threads = [
            threading.Thread(target=lambda mark=mark: [file.append(mark * 50) for _ in range(500)])
            for mark in (b"a", b"b", b"c")
        ]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
    lines = path.read_bytes().splitlines()
    assert len(lines) == 1500
    assert set(lines) == {b"a" * 50, b"b" * 50, b"c" * 50}
