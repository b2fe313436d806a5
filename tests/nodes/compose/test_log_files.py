"""Which lines of the files in a container count as the log of its database."""

import os
from pathlib import Path

import pytest

from nodes.compose.log_files import LogFiles

READY = "LOG:  database system is ready to accept connections"


def append(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a") as file:
        file.write(text)


def read(log_files: LogFiles) -> list[str]:
    log_files.read([os.getpid()])
    return [line.text for line in log_files.lines]


def following(disk: Path, known_lines: set[int]) -> LogFiles:
    append(disk / "log/db-Mon-1.log", f"a crash of last year\n{disk.name} {READY}\n")
    log_files = LogFiles([disk], disk, known_lines, limit_mb=1)
    assert log_files.find(0, ())
    return log_files


def test_the_new_lines_of_the_log_and_of_its_successors_are_read_once(tmp_path: Path) -> None:
    log_files = following(tmp_path, set())
    append(tmp_path / "log/db-Mon-1.log", "one\ntw")
    assert read(log_files) == ["one"]
    append(tmp_path / "log/db-Mon-1.log", "o\none\n")
    append(tmp_path / "log/db-Tue-22.log", "three\n")
    append(tmp_path / "log/backup.log", "another program\n")
    assert read(log_files) == read(log_files) == ["one", "two", "one", "three"]


@pytest.mark.parametrize("text", ["starting\n", f"{READY}\ndatabase system is shut down\n", f"\0{READY}\n"])
def test_a_file_without_a_running_server_is_no_log(tmp_path: Path, text: str) -> None:
    append(tmp_path / "db.log", text)
    assert not LogFiles([tmp_path], tmp_path, set(), limit_mb=1).find(0, ())


def test_a_file_from_before_the_run_is_no_log(tmp_path: Path) -> None:
    append(tmp_path / "db.log", f"{READY}\n")
    os.utime(tmp_path / "db.log", (1, 1))
    assert not LogFiles([tmp_path], tmp_path, set(), limit_mb=1).find(2 * 10**9, ())


def test_neither_a_link_nor_a_pipe_is_read(tmp_path: Path) -> None:
    log_files = following(tmp_path / "n1", set())
    append(tmp_path / "host", "a file of the host\n")
    (tmp_path / "n1/log/db-Mon-2.log").symlink_to(tmp_path / "host")
    os.mkfifo(tmp_path / "n1/log/db-Mon-3.log")
    assert read(log_files) == []


def test_a_copy_of_the_log_of_another_node_is_skipped(tmp_path: Path) -> None:
    known_lines = set[int]()
    primary = following(tmp_path / "n1", known_lines)
    replica = following(tmp_path / "n2", known_lines)
    append(tmp_path / "n1/log/db-Mon-1.log", "a crash\n")
    assert read(primary) == ["a crash"]
    append(tmp_path / "n2/log/db-Mon-2.log", (tmp_path / "n1/log/db-Mon-1.log").read_text() + "own line\n")
    assert read(replica) == ["own line"]


def test_a_file_that_a_power_cut_has_shortened_is_continued(tmp_path: Path) -> None:
    log_files = following(tmp_path, set())
    path = tmp_path / "log/db-Mon-1.log"
    flushed_bytes = path.stat().st_size
    append(path, "not flushed\n")
    assert read(log_files) == ["not flushed"]
    log_files.set_mounted(False)
    os.truncate(path, flushed_bytes)
    append(path, "\0\0a longer line after the restart\n")
    assert read(log_files) == ["not flushed"]
    log_files.set_mounted(True)
    assert read(log_files) == ["not flushed", "a longer line after the restart"]


def test_in_a_shared_volume_only_the_open_files_of_the_container_count(tmp_path: Path) -> None:
    for node in ("db1", "db2"):
        append(tmp_path / f"shared/{node}.log", f"{node} {READY}\n")
    log_files = LogFiles([tmp_path / "shared"], tmp_path / "disk", set(), limit_mb=1)
    with (tmp_path / "shared/db1.log").open("a"):
        assert log_files.find(0, [os.getpid()])
    for node in ("db1", "db2"):
        append(tmp_path / f"shared/{node}.log", f"a crash of {node}\n")
    assert log_files.is_shared
    assert read(log_files) == ["a crash of db1"]


def test_only_the_lines_of_the_run_count_towards_the_limit(tmp_path: Path) -> None:
    lines = "".join(f"{number:0999}\n" for number in range(2500))
    append(tmp_path / "log/db-Mon-1.log", lines)
    log_files = following(tmp_path, set())
    assert (read(log_files), log_files.is_full) == ([], False)
    append(tmp_path / "log/db-Mon-1.log", lines)
    read(log_files)
    read(log_files)
    assert log_files.is_full


def test_a_log_with_another_name_is_found_after_a_restart(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("nodes.compose.log_files._SEARCH_EVERY_NS", 0)
    log_files = following(tmp_path, set())
    append(tmp_path / "c0ffee.err", "a warning of the recovery\n")
    assert read(log_files) == []
    append(tmp_path / "c0ffee.err", f"{READY}\n")
    assert read(log_files) == ["a warning of the recovery", READY]
