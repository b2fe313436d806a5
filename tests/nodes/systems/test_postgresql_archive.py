"""What Acked's WAL archive accepts, what it contributes to a restore, and when the servers archive at all."""

import asyncio
import gzip
import subprocess

import pytest

from harness.api import LogPosition, NodeError
from harness.scenario import assembly, scenario_file
from harness.tasks import cancel_and_wait
from nodes.systems.postgresql import spool
from nodes.systems.postgresql.archive import WalArchive, WalPosition
from nodes.systems.postgresql.node import SEGMENT
from nodes.systems.postgresql.recovery import describe_restore

BACKUP_END = WalPosition(1, 4 * SEGMENT + 256)
HISTORY = "00000002.history"


def segment(timeline, number):
    return f"{timeline:08X}{number:016X}"


def add(archive, name, content=b"WAL"):
    return archive.add(name, gzip.compress(content))


def after_failover(*segments):
    """Return an archive whose timeline 2 began in the middle of segment 6, in epoch 3."""
    archive = WalArchive()
    archive.begin_timeline(2, epoch=3)
    assert add(archive, HISTORY, b"1\t0/680000\tno recovery target specified\n")
    for timeline, number in segments:
        assert add(archive, segment(timeline, number))
    return archive


def test_a_restore_uses_only_the_surviving_timeline_after_the_backup():
    plan = after_failover((1, 3), (1, 4), (1, 5), (1, 6), (1, 7), (1, 8), (2, 6), (2, 7)).plan_recovery(
        BACKUP_END
    )
    assert set(plan.files) == {HISTORY, segment(1, 4), segment(1, 5), segment(2, 6), segment(2, 7)}
    assert (plan.archived, plan.missing) == (LogPosition(epoch=3, offset=8 * SEGMENT), {})


def test_the_archive_ends_in_the_old_epoch_until_the_new_primary_archives_a_segment():
    plan = after_failover((1, 4), (1, 5), (1, 6)).plan_recovery(BACKUP_END)
    assert plan.archived == LogPosition(epoch=1, offset=6 * SEGMENT)


def test_a_segment_that_nobody_archived_is_a_gap():
    plan = after_failover((1, 4), (2, 6), (2, 7)).plan_recovery(BACKUP_END)
    restore = describe_restore(plan, replayed=5 * SEGMENT)
    assert restore.archived == LogPosition(epoch=3, offset=8 * SEGMENT)
    assert segment(1, 5) in restore.gap


def test_a_missing_segment_is_no_gap_if_the_backup_had_all_of_it():
    plan = after_failover((1, 5), (2, 6)).plan_recovery(BACKUP_END)
    assert not describe_restore(plan, replayed=7 * SEGMENT).gap
    assert segment(1, 4) in describe_restore(plan, replayed=BACKUP_END.offset).gap


def test_a_history_file_that_nobody_archived_is_a_gap():
    archive = WalArchive()
    add(archive, "00000003.history", b"1\t0/580000\treason\n\n2\t0/590000\treason\n")
    add(archive, segment(1, 4))
    add(archive, segment(3, 5))
    assert HISTORY in describe_restore(archive.plan_recovery(BACKUP_END), replayed=5 * SEGMENT).gap


def test_a_backup_that_ends_after_the_failover_is_restored_alone():
    plan = after_failover((1, 6), (2, 6), (2, 7)).plan_recovery(WalPosition(1, 0x680008))
    assert (plan.follows_latest, plan.archived, set(plan.files)) == (False, None, {HISTORY})


def test_a_differing_file_is_refused_unless_no_restore_uses_it():
    archive = after_failover((1, 5), (1, 6))
    assert add(archive, segment(1, 5))
    assert not add(archive, segment(1, 5), b"other")
    assert not add(archive, HISTORY, b"other")
    assert add(archive, segment(1, 6), b"incomplete")
    assert gzip.decompress(archive.plan_recovery(BACKUP_END).files[segment(1, 5)]) == b"WAL"


@pytest.mark.parametrize(
    ("name", "compressed"),
    [
        (segment(1, 4), gzip.compress(b"WAL")[:-1]),
        (segment(1, 4), b""),
        (segment(1, 4), gzip.compress(bytes(SEGMENT + 2))),
        ("../data/PG_VERSION", gzip.compress(b"WAL")),
    ],
    ids=["torn", "empty", "too large", "another name"],
)
def test_a_damaged_offer_is_refused(name, compressed):
    archive = WalArchive()
    assert not archive.add(name, compressed)
    assert not archive.plan_recovery(BACKUP_END).files


def test_a_reused_timeline_replaces_the_abandoned_one():
    archive = after_failover((1, 4), (2, 6), (2, 7))
    archive.begin_timeline(2, epoch=4)
    assert add(archive, HISTORY, b"1\t0/580000\tno recovery target specified\n")
    assert add(archive, segment(2, 5))
    assert archive.plan_recovery(BACKUP_END).archived == LogPosition(epoch=4, offset=6 * SEGMENT)


class Account:
    """Runs commands in a directory of this host."""

    def __init__(self, home):
        self._home = home

    async def output(self, *argv):
        process = await asyncio.create_subprocess_exec(*argv, cwd=self._home, stdout=subprocess.PIPE)
        try:
            output, _ = await process.communicate()
        except asyncio.CancelledError:
            process.kill()
            await process.communicate()
            raise
        if process.returncode:
            raise NodeError(f"{argv[0]} failed")
        return output

    run = output


def test_the_archive_command_succeeds_only_if_the_archive_has_the_file(tmp_path):
    archive = WalArchive()
    account = Account(tmp_path)
    (tmp_path / "data").mkdir()
    command = spool.ARCHIVE_COMMAND.replace("%p", "file").replace("%f", segment(1, 4))

    async def offer(content):
        (tmp_path / "data/file").write_bytes(content)
        process = await asyncio.create_subprocess_shell(command, cwd=tmp_path / "data")
        status = await process.wait()
        return status, gzip.decompress(archive.plan_recovery(BACKUP_END).files[segment(1, 4)])

    async def offer_three():
        await spool.empty_spool(account)
        collector = asyncio.create_task(spool.collect(account, archive))
        try:
            return [await offer(content) for content in (b"first", b"other", b"first")]
        finally:
            await cancel_and_wait(collector)

    assert asyncio.run(offer_three()) == [(0, b"first"), (1, b"first"), (0, b"first")]


def settings_of(tmp_path, text):
    config = "mode: async"
    if text is not None:
        (tmp_path / "my.conf").write_text(text)
        config = f"config: {tmp_path}/my.conf"
    return assembly.system(scenario_file.parse(f"name: x\nsystem: postgresql\n{config}", "s.yaml"))._settings


def archive_parameters(settings):
    written = settings.parameters.written
    return {name.removeprefix("archive_"): written[name] for name in written if name.startswith("archive_")}


USERS_ARCHIVE = "archive_mode = on\narchive_timeout = 60\narchive_command = 'cp %p /mnt/%f'"


@pytest.mark.parametrize(
    ("text", "archives", "parameters"),
    [
        (None, True, {"mode": "always", "timeout": "1s"}),
        (USERS_ARCHIVE, True, {"mode": "on", "timeout": "60"}),
        ("archive_mode = off", False, {"mode": "off"}),
        ("fsync = on", False, {}),
    ],
)
def test_the_users_files_decide_whether_and_when_the_servers_archive(text, archives, parameters, tmp_path):
    settings = settings_of(tmp_path, text)
    assert settings.use_archive("own") == archives
    assert archive_parameters(settings) == {**parameters, "command": "own"}


@pytest.mark.parametrize(("text", "parameters"), [(None, {}), (USERS_ARCHIVE, {"mode": "0", "timeout": "0"})])
def test_a_run_without_a_backup_archives_nothing(text, parameters, tmp_path):
    settings = settings_of(tmp_path, text)
    settings.use_no_archive()
    assert archive_parameters(settings) == parameters
