"""Random file operations give the same results on the mount and on a plain directory, and the copy follows."""

import mmap
import os
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, rule, run_state_machine_as_test

from tests.support.effort import size
from tests.support.mirror_pair import A, B, running, tree

pytestmark = pytest.mark.needs("FUSE")

PATHS = st.sampled_from(["f", "g", "d", "e", "d/f", "d/d", "e/f", "d/d/f", "ü \udcff\n"])
OFFSETS = st.sampled_from([0, 1, 4095, 4096, 70_000])
DATA = st.builds(bytes.__mul__, st.binary(min_size=1, max_size=3), st.sampled_from([1, 100, 50_000]))
SLOTS = st.integers(0, 1)
FLAGS = st.sampled_from([0, os.O_EXCL, os.O_TRUNC, os.O_APPEND, os.O_DSYNC])


class Files:
    """A directory, and the files that are open in it."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.open: dict[int, int] = {}

    def reopen(self, slot: int, path: str, flags: int) -> None:
        file = os.open(self.root / path, os.O_RDWR | os.O_CREAT | flags, 0o640)
        self.close(slot)
        self.open[slot] = file

    def close(self, slot: int) -> None:
        if slot in self.open:
            os.close(self.open.pop(slot))

    def file(self, slot: int) -> int:
        return self.open.get(slot, -1)

    def write_by_map(self, path: str, data: bytes) -> None:
        with (self.root / path).open("r+b") as file:
            if length := min(len(data), os.fstat(file.fileno()).st_size):
                with mmap.mmap(file.fileno(), length) as shared:
                    shared[:] = data[:length]
                    shared.flush()


def machine(mount: Path, copy: Path, plain: Path) -> type[RuleBasedStateMachine]:
    class Operations(RuleBasedStateMachine):
        def __init__(self) -> None:
            super().__init__()
            self.both = Files(mount / "top"), Files(plain / "top")
            for files in self.both:
                files.root.mkdir()

        def do(self, call: Callable[[Files], object]) -> None:
            results: list[object] = []
            for files in self.both:
                try:
                    results.append(call(files))
                except OSError as error:
                    results.append(os.strerror(error.errno or 0))
            assert results[0] == results[1]

        @rule(slot=SLOTS, path=PATHS, flags=FLAGS, offset=OFFSETS, data=DATA)
        def open_and_write(self, slot: int, path: str, flags: int, offset: int, data: bytes) -> None:
            self.do(lambda files: files.reopen(slot, path, flags))
            self.write(slot, offset, data)

        @rule(slot=SLOTS, offset=OFFSETS, data=DATA)
        def write(self, slot: int, offset: int, data: bytes) -> None:
            self.do(lambda files: os.pwrite(files.file(slot), data, offset))

        @rule(slot=SLOTS, offset=OFFSETS)
        def read(self, slot: int, offset: int) -> None:
            self.do(lambda files: os.pread(files.file(slot), 5000, offset))

        @rule(path=PATHS, data=DATA)
        def write_by_map(self, path: str, data: bytes) -> None:
            self.do(lambda files: files.write_by_map(path, data))

        @rule(path=PATHS, length=OFFSETS)
        def truncate(self, path: str, length: int) -> None:
            self.do(lambda files: os.truncate(files.root / path, length))

        @rule(slot=SLOTS, length=OFFSETS)
        def truncate_open_file(self, slot: int, length: int) -> None:
            self.do(lambda files: os.ftruncate(files.file(slot), length))

        @rule(path=PATHS)
        def make_directory(self, path: str) -> None:
            self.do(lambda files: (files.root / path).mkdir(0o750))

        @rule(path=PATHS, call=st.sampled_from([os.unlink, os.rmdir]))
        def remove(self, path: str, call: Callable[[Path], None]) -> None:
            self.do(lambda files: call(files.root / path))

        @rule(old=PATHS, new=PATHS)
        def rename(self, old: str, new: str) -> None:
            self.do(lambda files: (files.root / old).rename(files.root / new) and None)

        @rule(
            path=PATHS,
            mode=st.sampled_from([0o700, 0o444, 0o2770]),
            owner=st.sampled_from([(7, -1), (-1, 8)]),
        )
        def give_away(self, path: str, mode: int, owner: tuple[int, int]) -> None:
            self.do(lambda files: (files.root / path).chmod(mode))
            self.do(lambda files: os.chown(files.root / path, *owner))

        @rule()
        def flush_and_compare(self) -> None:
            directory = os.open(mount, os.O_RDONLY)
            os.fsync(directory)
            os.close(directory)
            assert tree(copy) == tree(plain)
            assert tree(mount) == tree(plain)

        def teardown(self) -> None:
            try:
                self.flush_and_compare()
            finally:
                for files in self.both:
                    files.close(0)
                    files.close(1)
                    shutil.rmtree(files.root)

    return Operations


def test_the_mount_the_copy_and_a_plain_directory_agree(tmp_path: Path) -> None:
    (tmp_path / "plain").mkdir()
    with running(tmp_path) as pair:
        operations = machine(pair.mount(A), pair.files(B), tmp_path / "plain")
        run_state_machine_as_test(operations, settings=settings(max_examples=size(30, 200)))  # type: ignore[no-untyped-call]
        assert pair.ask(B)["text"] == "secondary"
