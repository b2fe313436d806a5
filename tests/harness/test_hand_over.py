"""Under sudo, the invoking user gets the files that a command created, and no others."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from harness import files

pytestmark = pytest.mark.needs("other users")

ROOT = Path(__file__).parents[2]
USER = 65534


@pytest.fixture(autouse=True)
def _under_sudo(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SUDO_UID", str(USER))
    monkeypatch.setenv("SUDO_GID", str(USER))
    monkeypatch.setattr(files, "_created", set())
    monkeypatch.setattr(files, "_recording", set())


def owned_by(uid: int) -> set[str]:
    return {str(path) for path in Path().rglob("*") if path.lstat().st_uid == uid}


def begin_results() -> Path:
    files.claim(directory := Path("runs/new")).mkdir(parents=True)
    files.begin(directory)
    return directory


@pytest.mark.slow
def test_everything_that_the_commands_create_belongs_to_the_user() -> None:
    Path("s.yaml").write_text("{name: s, mode: sync, backend: sim, time_limit_s: 1, workload: {rate: 20}}")
    Path("plan.yaml").write_text("{budget: 1h, seeds: {new: 0}, matrix: [{scenarios: s.yaml}]}")
    for command in ("run s.yaml --results a/b", "export a/b/latest", "nightly plan.yaml"):
        subprocess.run([sys.executable, "-m", "harness", *command.split()], check=True)
    assert owned_by(0) == {"s.yaml", "plan.yaml"}
    assert {"a", "a/b/latest", "nightly/index.html"} < owned_by(USER)


def test_modes_are_kept_and_other_files_are_left_alone() -> None:
    Path("runs").mkdir()
    directory = begin_results()
    files.claim(directory / "private").touch(0o600)
    (directory / "foreign").touch()
    files.hand_over()
    assert owned_by(0) == {"runs", "runs/new/foreign"}
    assert (directory / "private").stat().st_mode & 0o7777 == 0o600


def test_an_edited_manifest_gives_the_user_nothing() -> None:
    Path("old").mkdir()
    Path("old/secret").touch()
    Path("old", files.FILE).write_text(f"old\n{files.FILE}\nsecret")
    files.resume(Path("old"))
    files.write(Path("old/report.html"), b"")
    files.hand_over()
    assert owned_by(USER) == {"old/report.html"}


def test_links_are_not_followed() -> None:
    Path("etc").mkdir()
    for name in ("hard", "soft", "below"):
        Path("etc", name).touch()
    directory = begin_results()
    hard, soft, below = (files.claim(directory / name) for name in ("hard", "soft", "parent/below"))
    hard.hardlink_to("etc/hard")
    soft.symlink_to("../../etc/soft")
    below.parent.symlink_to("../../etc")
    files.hand_over()
    assert owned_by(0) == {"etc", "etc/hard", "etc/soft", "etc/below", "runs/new/hard"}


@pytest.mark.needs("privileged machines")
def test_mounts_are_not_entered() -> None:
    Path("etc").mkdir()
    Path("etc/secret").touch()
    script = """
import pathlib, subprocess
from harness import files
files.claim(pathlib.Path("runs/disk/secret")).parent.mkdir(parents=True)
subprocess.run(["mount", "--bind", "etc", "runs/disk"], check=True)
files.hand_over()
"""
    subprocess.run(["unshare", "--mount", sys.executable, "-c", script], check=True)
    assert owned_by(USER) == {"runs"}


def test_without_sudo_nothing_changes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("SUDO_UID")
    begin_results()
    files.hand_over()
    assert not owned_by(USER)


@pytest.mark.parametrize("owner", [USER, 0])
def test_make_writes_as_the_user_only_in_the_users_directory(owner: int) -> None:
    os.chown(".", owner, owner)
    assert int(subprocess.check_output([ROOT / ".ci/as-user", "new/venv", "id", "-u"])) == owner
