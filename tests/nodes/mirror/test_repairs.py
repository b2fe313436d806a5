"""Repairs make any copy equal to the primary's directory, whatever the application changes meanwhile."""

import contextlib
import os
import stat
import tempfile
from collections.abc import Iterable
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from nodes.mirror.files import BLOCK, Change, MirroredDirectory, block_hash
from nodes.mirror.primary import Repairs
from tests.support.effort import size
from tests.support.mirror_pair import tree

PATHS = st.sampled_from(["/f", "/g", "/d", "/d/f", "/e", "/e/f"])
PLACES = st.sampled_from([0, 5, BLOCK - 1, BLOCK, 17 * BLOCK])
OWNER = os.geteuid(), os.getegid()
CHANGES = st.one_of(
    st.tuples(st.just("write"), PATHS, st.tuples(PLACES), st.sampled_from([b"x", b"yy", b"\0"])),
    st.tuples(st.just("truncate"), PATHS, st.tuples(PLACES)),
    st.tuples(st.just("rename"), PATHS, st.tuples(PATHS)),
    st.tuples(st.sampled_from(["unlink", "rmdir"]), PATHS),
    st.tuples(st.just("chmod"), PATHS, st.just((0o750,))),
    st.tuples(
        st.just("create"),
        PATHS,
        st.sampled_from([(kind | 0o700, *OWNER) for kind in (stat.S_IFDIR, stat.S_IFREG)]),
    ),
).map(lambda fields: Change(*fields))


def directory(root: Path, content: bytes = b"", changes: Iterable[Change] = ()) -> MirroredDirectory:
    (root / "d").mkdir(parents=True)
    for name in ("f", "g", "d/f"):
        (root / name).write_bytes(content + name.encode())
    made = MirroredDirectory(root, lambda: pytest.fail("a flush failed"))
    for change in changes:
        with contextlib.suppress(OSError):
            made.apply(change)
    return made


def compare(ours: MirroredDirectory, theirs: MirroredDirectory) -> Repairs:
    entries = theirs.entries()
    hashes = {path: b"".join(map(block_hash, theirs.blocks(path))) for path in entries if entries[path].size}
    return Repairs(ours, entries, hashes)


@pytest.mark.slow
@settings(max_examples=size(100, 1000))
@given(st.lists(CHANGES), st.lists(CHANGES), st.lists(st.none() | CHANGES, min_size=5))
def test_any_copy_becomes_equal_while_the_application_works(
    own: list[Change], other: list[Change], meanwhile: list[Change | None]
) -> None:
    with tempfile.TemporaryDirectory() as name:
        ours, theirs = directory(Path(name, "a"), b"new", own), directory(Path(name, "b"), b"old", other)
        repairs = compare(ours, theirs)
        sent = list(repairs.first)
        for change in meanwhile:
            if change is None:
                sent += [] if repairs.done else repairs.next_batch()
                continue
            with contextlib.suppress(OSError):
                ours.apply(change)
                repairs.follow(change)
                sent.append(change)
        while not repairs.done:
            sent += repairs.next_batch()
        for change in sent:
            theirs.apply(change)
        assert tree(Path(name, "b")) == tree(Path(name, "a"))


def test_only_the_blocks_that_differ_are_sent(tmp_path: Path) -> None:
    content = os.urandom(40 * BLOCK)
    ours = directory(tmp_path / "a", content, [Change("write", "/g", (33 * BLOCK + 5,), b"changed")])
    repairs = compare(ours, directory(tmp_path / "b", content))
    sent = list(repairs.first)
    while not repairs.done:
        sent += repairs.next_batch()
    assert [(*change[:3], len(change.data)) for change in sent] == [("write", "/g", (33 * BLOCK,), BLOCK)]


@pytest.mark.parametrize(
    "change",
    [
        Change("unlink", "/../outside"),
        Change("unlink", "/d/../../outside"),
        Change("unlink", "-outside"),
        Change("rename", "/f", ("/../outside",)),
        Change("symlink", "/link", ("..",)),
    ],
)
def test_no_change_reaches_beyond_the_directory(tmp_path: Path, change: Change) -> None:
    for name in ("outside", "a-outside"):
        (tmp_path / name).write_text("mine")
    made, before = directory(tmp_path / "a"), tree(tmp_path)
    with pytest.raises(OSError, match=r"outside the mirrored directory|unknown call"):
        made.apply(change)
    assert tree(tmp_path) == before


def test_no_rename_makes_a_path_too_long_to_use(tmp_path: Path) -> None:
    made, deep = directory(tmp_path), "/".join(["x" * 250] * 9)
    for top in ("one", "two"):
        (tmp_path / top / deep).mkdir(parents=True)
    with pytest.raises(OSError, match="too long"):
        made.apply(Change("rename", "/one", (f"/two/{deep}/one",)))
    assert f"/one/{deep}" in made.entries()


def test_the_limit_on_paths_counts_bytes(tmp_path: Path) -> None:
    made, path = directory(tmp_path), ""
    for name in ["a" * 80, *["x" * 245] * 16]:
        made.apply(Change("create", path := f"{path}/{name}", (stat.S_IFDIR | 0o700, *OWNER)))
    for change in (
        Change("rename", "/" + "a" * 80, ("/" + "€" * 70,)),
        Change("rename", "/f", (f"{path}/{'€' * 70}",)),
        Change("create", f"{path}/{'€' * 70}", (stat.S_IFDIR | 0o700, *OWNER)),
    ):
        with pytest.raises(OSError, match="too long"):
            made.apply(change)
    assert path in made.reload()


@pytest.mark.parametrize("path", ["/to-directory/d/f", "/to-directory/f", "/to-file"])
def test_no_change_follows_a_link_in_any_part_of_its_path(tmp_path: Path, path: str) -> None:
    made, _ = directory(tmp_path / "a"), directory(outside := tmp_path / "outside")
    (tmp_path / "a/to-directory").symlink_to(outside)
    (tmp_path / "a/to-file").symlink_to(outside / "f")
    before = tree(outside)
    for change in (
        Change("write", path, (0,), b"x"),
        Change("truncate", path, (0,)),
        Change("chmod", path, (0o777,)),
        Change("chown", path, (7, 7)),
        Change("create", f"{path}-file", (stat.S_IFREG, *OWNER)),
        Change("create", f"{path}-directory", (stat.S_IFDIR | 0o700, *OWNER)),
        Change("rename", path, ("/f",)),
        Change("rename", "/g", (path,)),
        Change("unlink", path),
    ):
        with contextlib.suppress(OSError):
            made.apply(change)
        assert tree(outside) == before, change


def test_a_link_in_the_directory_is_refused_by_its_name(tmp_path: Path) -> None:
    made = directory(tmp_path)
    (tmp_path / "d" / "link").symlink_to("/etc")
    with pytest.raises(OSError, match=r"cannot be mirrored.*d/link"):
        made.entries()


def test_a_failed_flush_is_reported_before_it_is_raised(tmp_path: Path) -> None:
    failures: list[bool] = []
    with Path(os.devnull).open("rb") as unflushable, pytest.raises(OSError, match="Invalid argument"):
        MirroredDirectory(tmp_path, lambda: failures.append(True)).flush(unflushable.fileno(), data_only=True)
    assert failures == [True]
