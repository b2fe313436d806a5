"""What is taken from a machine is plain, and no link on a machine leads out of it."""

import asyncio
import os
import stat
from pathlib import Path

import pytest

from harness.errors import NodeError
from nodes.agent.linux.files import MachineFiles
from nodes.backends.agent_machine import download
from tests.support.host_capabilities import lacks


@pytest.fixture
def root(tmp_path: Path) -> Path:
    """A machine's root, beside which the harness's host has a secret."""
    (tmp_path / "secret").write_text("of the host")
    (tmp_path / "root" / "var" / "log").mkdir(parents=True)
    return tmp_path / "root"


def files(root: Path) -> MachineFiles:
    return MachineFiles("n1", lambda: root)


def fetch(root: Path, remote: str) -> dict[str, tuple[str, int]]:
    """Return what a copy consists of: content and permissions by path."""
    to = root.parent / "to"
    asyncio.run(download(files(root), remote, to, limit_mb=1))
    every = [to] if to.is_file() else [path for path in to.rglob("*") if not path.is_dir()]
    assert not any(path.is_symlink() for path in every)
    return {
        str(path.relative_to(to)): (path.read_text(), stat.S_IMODE(path.stat().st_mode)) for path in every
    }


def test_special_files_are_not_copied(root: Path) -> None:
    log = root / "var" / "log"
    for name, mode in (("shell", 0o6755), ("private", 0o2660), ("open", 0o666)):
        (log / name).write_text(name)
        (log / name).chmod(mode)
    (log / "link").symlink_to(root.parent / "secret")
    (log / "directory").symlink_to(root.parent)
    (log / "deep").mkdir()
    (log / "deep" / "file").write_text("deep")
    os.mkfifo(log / "pipe")
    if not lacks("device files"):
        os.mknod(log / "device", 0o666 | stat.S_IFCHR, os.makedev(1, 5))
    assert fetch(root, "/var/log") == {
        "shell": ("shell", 0o644), "private": ("private", 0o600), "open": ("open", 0o644),
        "deep/file": ("deep", 0o644),
    }  # fmt: skip


def test_a_copy_stops_at_its_size_limit(root: Path) -> None:
    log = root / "var" / "log"
    (log / "a").write_bytes(b"a" * 600_000)
    (log / "b").write_bytes(b"b" * 600_000)
    with pytest.raises(NodeError, match="is larger than the limit of 1 MB"):
        fetch(root, "/var/log")
    assert sum(path.stat().st_size for path in (root.parent / "to").iterdir()) == 600_000


def test_a_link_that_is_asked_for_leads_where_it_does_on_the_machine(root: Path) -> None:
    (root / "secret").write_text("of the machine")
    (root / "var" / "log" / "current").symlink_to("/secret")
    (root / "var" / "log" / "up").symlink_to("../../../secret")
    for name in ("current", "up"):
        assert fetch(root, f"/var/log/{name}")["."][0] == "of the machine"
    (root / "secret").unlink()
    with pytest.raises(NodeError, match="No such file"):
        fetch(root, "/var/log/current")


@pytest.mark.parametrize("replaced,aim", [("log/shadow", "/etc/shadow"), ("log", "/etc")])
def test_a_link_that_appears_after_the_listing_is_not_followed(root: Path, replaced: str, aim: str) -> None:
    (root / "etc").mkdir()
    (root / "etc/shadow").write_text("only for root")
    (root / "var/log/shadow").write_text("harmless")
    *_, entry = asyncio.run(files(root).walk("/var"))
    (root / "var" / replaced).rename(root / "aside")
    (root / "var" / replaced).symlink_to(aim)
    with pytest.raises(NodeError, match="symbolic links"):
        asyncio.run(files(root).read("/var", entry["path"], 0))


@pytest.mark.parametrize("aim", ["/outside", "../../../outside"])
def test_no_file_is_written_outside_the_target_directory(root: Path, aim: str) -> None:
    (root.parent / "outside").mkdir()
    (root / "var" / "log" / "aside").symlink_to(aim)
    (root.parent / "new").write_text("new")
    with pytest.raises(NodeError, match="dangling link"):
        asyncio.run(files(root).put(str(root.parent / "new"), "/var/log/aside/x"))
    (root / "outside").mkdir()
    for remote in ("/var/log/aside/x", "/var/log/aside/deep/er/x"):
        asyncio.run(files(root).put(str(root.parent / "new"), remote))
    assert (
        (root / "outside" / "x").read_text() == (root / "outside" / "deep" / "er" / "x").read_text() == "new"
    )
    assert not list((root.parent / "outside").iterdir())
