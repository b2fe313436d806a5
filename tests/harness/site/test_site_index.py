"""The index follows the folders beside it, whatever happens to either."""

import contextlib
import os
import shutil
import sqlite3
from concurrent.futures import ThreadPoolExecutor

import pytest
from night_records import run
from site_results import indexed, save, site_of

from harness.site.contents import Site


def sql(root, statement):
    with contextlib.closing(sqlite3.connect(root / "index.sqlite")) as database, database:
        return database.execute(statement).fetchall()


@pytest.fixture
def root(tmp_path):
    save(tmp_path, 0, run("a"))
    save(tmp_path, 1, run("a", "lost"), run("a", seed=2**63))
    return tmp_path


def test_only_new_and_changed_folders_are_read(root):
    assert [indexed(root).folders_read, indexed(root).folders_read] == [2, 0]
    save(root, 2, run("a"))
    index = indexed(root)
    rebuilt = indexed(root, rebuild=True)
    assert (index.folders_read, rebuilt.folders_read) == (1, 3)
    assert rebuilt.entries == index.entries
    assert sql(root, "SELECT batch, seed, findings FROM runs WHERE verdict = 'violated'") == [
        ("n1", 1, "lost")
    ]


def test_a_night_is_compared_again_when_an_earlier_night_changes_or_goes(root):
    assert site_of(root).nights[0].changes
    save(root, 0, run("a", "lost"))
    assert not site_of(root).nights[0].changes
    shutil.rmtree(root / "n0")
    assert site_of(root).nights[0].previous is None
    assert sql(root, "SELECT DISTINCT batch FROM runs") == [("n1",)]
    shutil.rmtree(root / "n1")
    assert not site_of(root).nights and not sql(root, "SELECT * FROM runs")


@pytest.mark.parametrize(
    "damage",
    [
        lambda root: (root / "index.sqlite").write_bytes(b"garbage" * 999),
        lambda root: os.truncate(root / "index.sqlite", 5000),
        lambda root: sql(root, "PRAGMA user_version = 1"),
        lambda root: sql(root, "DROP TABLE folders"),
        lambda root: sql(root, "DROP TABLE runs"),
        lambda root: sql(root, "UPDATE folders SET entry = substr(entry, 1, 50)"),
    ],
)
def test_a_damaged_index_or_one_of_another_version_is_rebuilt(root, damage):
    entries, warnings = indexed(root).entries, []
    damage(root)
    assert indexed(root, warnings).entries == entries
    assert len(warnings) == 1 and "rebuilt from the runs" in warnings[0]
    assert indexed(root).folders_read == 0


@pytest.mark.parametrize("linked", [False, True])
def test_a_file_of_somebody_else_stays_as_it_is(root, linked):
    file, warnings = root / "index.sqlite", []
    if linked:
        (root / "theirs").write_text("theirs")
        file.symlink_to("theirs")
    else:
        sql(root, "CREATE TABLE theirs (x)")
    before = file.read_bytes()
    index = indexed(root, warnings, rebuild=True)
    assert len(Site([index]).nights) == 2 and "not saved" in warnings[0]
    save(root, 2, run("a"))
    assert indexed(root, warnings).folders_read == 3
    assert file.read_bytes() == before


def test_several_users_at_once_see_every_run_once(root):
    def use(number):
        index = indexed(root, rebuild=number % 2 == 0)
        return sum(night.runs for night in Site([index]).nights)

    with ThreadPoolExecutor(6) as pool:
        assert set(pool.map(use, range(6))) == {3}
    assert sql(root, "SELECT count(*) FROM runs") == [(3,)]


def test_damaged_records_are_named_and_skipped(root):
    with (root / "n0/shard-1-of-1.jsonl").open("a") as journal:
        journal.write("{\n")
    (save(root, 2, run("a")) / "shard-1-of-1.json").write_text("[")
    for name in ("pipe", "notes"):
        (root / name).mkdir()
    os.mkfifo(root / "pipe/run.json")
    for site in (site_of(root), site_of(root)):
        places = [line.removeprefix(f"{root}/").split(": ")[0] for line in site.damaged]
        assert places == ["n0/shard-1-of-1.jsonl:2", "n2/shard-1-of-1.json", "pipe/run.json"]
        assert [night.verdict for night in site.batches] == ["violated", "inconclusive"]
        assert "3 damaged records" in site.pages["index.html"]()
        assert "pipe/run.json" in site.pages["runs.html"]()
