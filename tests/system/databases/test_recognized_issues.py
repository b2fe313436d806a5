"""A known issue is recognized on a real server, its entry accepts it, and its fix prevents it."""

import pytest

from tests.support.command import acked

pytestmark = [pytest.mark.long, pytest.mark.needs("disk faults")]

SQLITE = ("verify", "--system=sqlite", "--nodes=1", "--scenario=flush-fails")


def test_one_entry_accepts_the_failed_flush_of_sqlite(tmp_path):
    entry = "{known_issue: sqlite-log-trusted-after-a-failed-flush, loses: true, reason: later}"
    (tmp_path / "known.yaml").write_text(f"known: [{entry}]")
    accepted = acked(*SQLITE, "--known=known.yaml", cwd=tmp_path, separate=True, code=0)
    assert "1 had only known findings" in accepted.out


def test_a_rollback_journal_survives_a_failed_flush(tmp_path):
    fix = ("--set=settings.journal=delete", "--set=settings.synchronous=extra")
    acked(*SQLITE, *fix, cwd=tmp_path, separate=True, code=0)


@pytest.mark.needs("disk faults", "PostgreSQL")
def test_a_commit_that_a_standby_confirms_after_a_failed_flush_is_recognized(tmp_path):
    name = "27a-postgresql-standby-confirms-after-a-failed-flush"
    failed = acked("run", name, "--repeat=5", cwd=tmp_path, separate=True, code=1)
    assert f"resembles the known issue {name}" in " ".join(failed.out.split())


@pytest.mark.needs("disk faults", "PostgreSQL")
def test_a_standby_that_is_rebooted_after_a_failed_flush_loses_nothing(tmp_path):
    acked("run", "27b-postgresql-rebooted-after-a-failed-flush", cwd=tmp_path, separate=True, code=0)
