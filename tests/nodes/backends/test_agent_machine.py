"""Copies from a machine, against a fake agent: complete files, limits, and what an aborted copy leaves."""

import asyncio
import stat
from collections.abc import Mapping
from pathlib import Path
from typing import Any, cast

import pytest

from harness.errors import NodeError
from nodes.agent.linux.files import MachineFiles
from nodes.backends.agent_machine import download

PIECE = 1000


@pytest.fixture(autouse=True)
def small_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("nodes.backends.agent_machine.CHUNK_BYTES", PIECE)


class Played:
    """An agent with some files; a file whose content is an error cannot be read beyond its first piece.

    After so many `answers` it gives none any more; `silent` is set when all that are under way wait for one.
    """

    def __init__(
        self,
        files: Mapping[str, bytes | NodeError],
        *,
        links: Mapping[str, str] | None = None,
        answers: int = 1_000_000,
        mode: int = 0o640,
    ) -> None:
        self.mode = mode
        self.files, self.links, self.answers = files, links or {}, answers
        self.asked = self.most = 0
        self.silent = asyncio.Event()

    async def read(self, remote: str, parts: list[str], at: int) -> tuple[int, bytes]:
        self.asked += 1
        self.most = max(self.most, self.asked)
        if self.answers <= 0:
            if self.asked == self.most:
                self.silent.set()
            await asyncio.Event().wait()
        self.answers -= 1
        await asyncio.sleep(0)  # the others ask meanwhile
        self.asked -= 1
        content = self.files["/".join(parts)]
        if isinstance(content, NodeError):
            if at:
                raise content
            return 1, b"x" * PIECE
        return id(content), content[at : at + PIECE]

    async def walk(self, remote: str) -> list[dict[str, Any]]:
        kinds = (
            {"": stat.S_IFDIR}
            | dict.fromkeys(self.links, stat.S_IFLNK)
            | dict.fromkeys(self.files, stat.S_IFREG)
        )
        return [
            {"path": name.split("/") if name else [], "mode": kind | self.mode, "modified_ns": 10**18}
            for name, kind in kinds.items()
        ]


def download_all(agent: Played, to: Path) -> dict[str, bytes]:
    """Copy all of it and return what there is then."""
    asyncio.run(download(cast(MachineFiles, agent), "/from", to, limit_mb=1))
    return there(to)


def there(directory: Path) -> dict[str, bytes]:
    files = [path for path in directory.rglob("*") if path.is_file()]
    return {str(path.relative_to(directory)): path.read_bytes() for path in files}


def test_many_small_files_are_read_at_the_same_time(tmp_path: Path) -> None:
    files = {f"cut/{number}": b"%d" % number * (number % 7 * 200) for number in range(300)}
    agent = Played(files)
    assert download_all(agent, tmp_path / "to") == files
    assert agent.most == 8


@pytest.mark.parametrize("size", [0, 1, PIECE - 1, PIECE, PIECE + 1, 3 * PIECE])
def test_files_of_any_size_are_downloaded_whole(tmp_path: Path, size: int) -> None:
    assert download_all(Played({"one": b"a" * size}), tmp_path / "to") == {"one": b"a" * size}


def test_a_file_that_fails_is_not_there_in_part_and_the_others_are_whole(tmp_path: Path) -> None:
    files = {str(number): b"%d" % number * 500 for number in range(40)}
    with pytest.raises(NodeError, match="the disk does not answer"):
        download_all(Played({**files, "bad": NodeError("the disk does not answer")}), tmp_path / "to")
    assert there(tmp_path / "to") == files


def test_a_file_that_is_replaced_during_the_copy_is_not_mixed(tmp_path: Path) -> None:
    old, new = b"a" * 2500, b"b" * 1500

    class Rotating(Played):
        async def read(self, remote: str, parts: list[str], at: int) -> tuple[int, bytes]:
            if at == 2 * PIECE:
                self.files = {"log": new}
            return await super().read(remote, parts, at)

    assert download_all(Rotating({"log": old}), tmp_path / "to") == {"log": new}


def test_a_download_stops_at_its_size_limit(tmp_path: Path) -> None:
    with pytest.raises(NodeError, match="is larger than the limit of 1 MB"):
        download_all(Played({str(number): b"a" * 300_000 for number in range(9)}), tmp_path / "to")
    assert sum(map(len, there(tmp_path / "to").values())) <= 1 << 20


def test_a_copy_that_is_broken_off_leaves_no_part_of_a_file(tmp_path: Path) -> None:
    async def cancel_and_wait() -> None:
        agent = Played({str(number): b"a" * 5000 for number in range(20)}, answers=60)
        task = asyncio.create_task(download(cast(MachineFiles, agent), "/from", tmp_path / "to", limit_mb=1))
        await agent.silent.wait()
        assert len(there(tmp_path)) > 8, "some are whole, and others begun"
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task

    asyncio.run(cancel_and_wait())
    assert {len(content) for content in there(tmp_path / "to").values()} == {5000}


@pytest.mark.parametrize("path", ["../out", "a//b", "./a"])
def test_file_names_that_lead_outside_the_directory_are_not_downloaded(tmp_path: Path, path: str) -> None:
    with pytest.raises(NodeError, match="unsafe name"):
        download_all(Played({path: b"x"}), tmp_path / "to")
    assert not there(tmp_path)


def test_files_are_plain_whatever_the_machine_says(tmp_path: Path) -> None:
    (tmp_path / "elsewhere").mkdir()
    agent = Played({"aside/x": b"x"}, links={"aside": str(tmp_path / "elsewhere")}, mode=0o6755)
    assert download_all(agent, tmp_path / "to") == {"aside/x": b"x"}
    assert not there(tmp_path / "elsewhere")
    assert stat.S_IMODE((tmp_path / "to" / "aside" / "x").stat().st_mode) == 0o644
