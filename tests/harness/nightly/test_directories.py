import os
import shutil

import pytest
from msgspec.structs import replace

from harness import files
from harness.batch import batch_directory
from harness.batch.known_findings import KnownFinding
from harness.errors import UsageError
from harness.nightly import directories, history_cache
from harness.nightly.plan import NightPlan, NightsPolicy, PlannedCell
from harness.scenario.scenario import Scenario
from tests.support.nightly_records import cell, day, night, run

PLAN = NightPlan(name="plan", budget_s=60, cells=())
RUNS = (
    run("a", "rare", seed=1, folder="cells/a-s1"),
    run("a", "often", seed=2, folder="cells/a-s2"),
    run("a", "often", seed=3, on=1, folder="cells/a-s3"),
    run("a", seed=4, on=1, folder="cells/a-s4"),
)


@pytest.fixture
def folder(tmp_path):
    """A night with four runs of a little over 100 kB."""
    record, folder = night("1", *RUNS).record, tmp_path / "1"
    folder.mkdir()
    files.begin(folder)
    for each in RUNS:
        home = folder / each.summary.folder
        files.claim(home).mkdir(parents=True)
        files.begin(home)
        files.write(home.with_suffix(".stdout"), b"")
        files.write_json(home / "results.json", each.summary)
        files.write(home / "history.jsonl", os.urandom(100_000))
        batch_directory.add_run(folder, each)
    batch_directory.save_record(folder, record)
    return folder


def prune(root, plan, now):
    history_cache.recall_and_prune(directories.nights_in(root), plan, now)


@pytest.mark.parametrize(
    ("size_bytes", "today", "seeds"),
    [
        (10**6, 2, "1234"),
        (390_000, 2, "123"),
        (290_000, 2, "13"),
        (0, 2, ""),
        (10**6, 4, "123"),
        (10**6, 30.5, "3"),
    ],
)
def test_pruning_keeps_an_example_of_each_failure_longest(folder, size_bytes, today, seeds):
    prune(folder.parent, replace(PLAN, keep=NightsPolicy(size_bytes=size_bytes)), day(today))
    assert {path.stem[-1] for path in folder.glob("cells/*")} == set(seeds)
    assert batch_directory.read(folder).runs == RUNS


def test_an_old_night_is_removed_entirely(folder):
    directories.remove_if_old(folder, PLAN, day(179))
    assert batch_directory.read(folder).runs == RUNS
    directories.remove_if_old(folder, PLAN, day(181))
    assert not folder.exists()


def test_foreign_files_and_linked_folders_stay(folder, tmp_path):
    for name in ("notes.txt", "cells/a-s1/KEEP"):
        (folder / name).touch()
    (folder / "cells/a-s2").symlink_to((folder / "cells/a-s2").rename(tmp_path / "moved"))
    prune(folder.parent, replace(PLAN, keep=NightsPolicy(size_bytes=0)), day(999))
    directories.remove_if_old(folder, PLAN, day(999))
    assert (folder / "notes.txt").exists()
    assert {path.parent.name for path in tmp_path.rglob("history.jsonl")} == {"a-s1", "moved"}


def test_pruning_keeps_user_files_and_copies_that_are_named_like_ours(folder, tmp_path):
    mine = [folder / name for name in ("summary.md", "batch.json", "cells/a-s9.yaml")]
    for path in mine:
        path.touch()
    copies = [shutil.copytree(folder / "cells/a-s1", folder / "cells/a-s7")]
    copies.append(shutil.copytree(folder, tmp_path / "1.saved") / "cells/a-s2")
    prune(tmp_path, PLAN, day(999))
    for each in directories.nights_in(tmp_path):
        directories.remove_if_old(each, PLAN, day(999))
    assert all(path.exists() for path in mine)
    assert all((copy / "history.jsonl").exists() for copy in copies)
    assert not (folder / "cells/a-s1").exists()
    assert directories.nights_in(tmp_path) == [tmp_path / "1.saved"]


def test_a_copy_of_an_unfinished_night_is_not_resumed(tmp_path):
    first, _ = directories.open_night(tmp_path, PLAN, None, day(0))
    shutil.copytree(first, f"{first}.saved")
    assert directories.open_night(tmp_path, PLAN, None, day(0))[0] == first


def test_a_damaged_journal_line_is_skipped_and_reported_and_a_torn_end_is_ignored(folder):
    journal = folder / "journal.jsonl"
    journal.write_bytes(journal.read_bytes().replace(b'"cell":"a"', b'"cell":"../a"', 1) + b'{"cell":')
    batch_directory.add_run(folder, added := run("a", seed=5, on=2))
    read = batch_directory.read(folder)
    assert read.runs == (*RUNS[1:], added)
    assert ["jsonl:1: damaged line" in each for each in read.damaged] == [True]


@pytest.mark.parametrize(
    ("change", "today", "resumes"),
    [({}, 0.1, True), ({}, 1, False), ({"finished": True}, 0, False), ({"digest": "other"}, 0.1, False)],
)
def test_only_a_recent_unfinished_night_of_the_same_plan_resumes(tmp_path, change, today, resumes):
    first, record = directories.open_night(tmp_path, PLAN, None, day(0))
    batch_directory.save_record(first, replace(record, spent_s=40, **change))
    second, record = directories.open_night(tmp_path, PLAN, None, day(today))
    assert (second == first, record.spent_s) == (resumes, 40 * resumes)
    assert (tmp_path / "latest").resolve() == second


@pytest.mark.parametrize(("name", "message"), [("1", "have changed"), ("mine", "not the folder of a night")])
def test_a_named_directory_must_hold_a_nightly_run_of_the_same_plan(folder, tmp_path, name, message):
    (tmp_path / "mine/photos").mkdir(parents=True)
    with pytest.raises(UsageError, match=message):
        directories.open_night(tmp_path, PLAN, name, day(0))


def test_a_journal_that_lost_its_end_is_damaged(folder):
    batch_directory.save_record(folder, replace(batch_directory.read(folder).record, runs=4))
    assert not batch_directory.read(folder).damaged
    journal = folder / "journal.jsonl"
    journal.write_bytes(journal.read_bytes()[:-9])
    assert batch_directory.read(folder).damaged == (f"{journal}: holds only 3 of 4 runs",)


@pytest.mark.parametrize(
    "damage",
    [
        lambda lines: [lines[0].replace(b'"cell":"a"', b'"cell":"c"'), *lines[1:]],
        lambda lines: [lines[1], *lines[1:]],
        lambda lines: [*lines, b'{"cell":'],
    ],
    ids=["another-cell", "overwritten", "torn-after-the-end"],
)
def test_damage_shows_even_if_all_whole_lines_are_well_formed(folder, damage):
    batch_directory.save_record(folder, replace(batch_directory.read(folder).record, runs=4))
    journal = folder / "journal.jsonl"
    journal.write_bytes(b"".join(damage(journal.read_bytes().splitlines(keepends=True))))
    assert batch_directory.read(folder).damaged


def plan_of(**fields):
    scenario = Scenario(name="a", mode="sync", **fields)
    return replace(PLAN, cells=(PlannedCell(cell=cell("a"), scenario=scenario),))


def test_running_a_lost_seed_again_does_not_mend_the_journal(tmp_path):
    folder, record = directories.open_night(tmp_path, plan_of(), None, day(0))
    batch_directory.save_record(folder, replace(record, runs=1))
    directories.open_night(tmp_path, plan_of(), None, day(0))
    batch_directory.add_run(folder, run("a"))
    assert "had lost 1 run" in batch_directory.read(folder).damaged[0]


def test_a_night_does_not_go_on_after_its_adapter_was_edited(tmp_path):
    plan, root = plan_of(system=f"{tmp_path}/mine.py:Mine"), tmp_path / "nights"
    root.mkdir()
    first, _ = directories.open_night(root, plan, None, day(0))
    assert directories.open_night(root, plan, None, day(0))[0] == first
    (tmp_path / "mine.py").write_text("BROKEN = True")
    assert directories.open_night(root, plan, None, day(0))[0] != first
    with pytest.raises(UsageError, match="have changed"):
        directories.open_night(root, plan, first.name, day(0))


def test_a_linked_journal_is_not_written_through(folder, tmp_path):
    (theirs := tmp_path / "theirs").write_text("precious")
    (folder / "journal.jsonl").unlink()
    (folder / "journal.jsonl").symlink_to(theirs)
    with pytest.raises(UsageError, match="can't be written"):
        batch_directory.add_run(folder, RUNS[0])
    assert theirs.read_text() == "precious"


def test_a_known_finding_does_not_push_out_another_failure(folder):
    known = [KnownFinding(finding="often", issue="1", reason="by design")]
    prune(folder.parent, replace(PLAN, keep=NightsPolicy(size_bytes=190_000), known=known), day(2))
    assert {path.stem for path in folder.glob("cells/*")} == {"a-s1"}


def test_pruning_for_one_plan_keeps_the_runs_of_another(folder):
    prune(folder.parent, replace(PLAN, name="other"), day(99))
    assert len(list(folder.rglob("history.jsonl"))) == len(RUNS)


def test_a_later_night_prunes_a_run_that_was_spared_before(folder, tmp_path):
    directories.open_night(tmp_path, PLAN, "2", day(40))
    (theirs := folder / "cells/a-s1/KEEP").touch()
    prune(tmp_path, PLAN, day(40))
    assert [path.name for path in folder.glob("cells/*/")] == ["a-s1"]
    theirs.unlink()
    prune(tmp_path, PLAN, day(41))
    assert not any(folder.glob("cells/*"))


def test_the_runs_of_earlier_nights_are_pruned_by_the_plan_as_it_is_now(folder, tmp_path):
    directories.open_night(tmp_path, PLAN, "2", day(2))
    prune(tmp_path, PLAN, day(2))
    prune(tmp_path, replace(PLAN, name="other", keep=NightsPolicy(size_bytes=0)), day(2))
    prune(tmp_path, PLAN, day(2))
    assert len(list(folder.glob("cells/*/"))) == 4
    known = [KnownFinding(finding="often", issue="1", reason="by design")]
    prune(tmp_path, replace(PLAN, keep=NightsPolicy(size_bytes=190_000), known=known), day(2))
    assert {path.stem for path in folder.glob("cells/*")} == {"a-s1"}
