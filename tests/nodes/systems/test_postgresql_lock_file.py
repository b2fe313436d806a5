"""The PostgreSQL adapter deletes `postmaster.pid` only if the server would refuse to start with it."""

import os
import subprocess

import pytest

pytest.importorskip("psycopg")

from nodes.systems.postgresql.server import DELETE_UNUSABLE_LOCK_FILE

UNUSED_PID = 2**22 + 1  # above the kernel's limit


def run_script(path):
    return subprocess.check_output(["sh", "-c", DELETE_UNUSABLE_LOCK_FILE, str(path)], text=True).strip()


@pytest.mark.parametrize("content", ["", "\0" * 80, "x\n/data\n"], ids=["empty", "zeros", "text"])
def test_a_damaged_lock_file_is_deleted(tmp_path, content):
    path = tmp_path / "postmaster.pid"
    path.write_text(content)
    assert run_script(path) == "is empty or damaged"
    assert not path.exists()


def test_a_lock_file_with_the_pid_of_another_process_is_deleted(tmp_path):
    path = tmp_path / "postmaster.pid"
    path.write_text(f"{os.getpid()}\n/data\n")
    assert run_script(path) == "names the PID of another process"
    assert not path.exists()


def test_a_stale_or_missing_lock_file_needs_no_repair(tmp_path):
    path = tmp_path / "postmaster.pid"
    assert run_script(path) == ""
    path.write_text(f"{UNUSED_PID}\n/data\n")
    assert run_script(path) == ""
    assert path.exists()
