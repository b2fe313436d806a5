"""Replays the archived WAL onto a base backup, as in "Recovering Using a Continuous Archive Backup" in the manual.

The functions work on the directory `data` of a stopped server, which contains the backup.
"""

import asyncio
import io
import re
import signal
import tarfile
from collections.abc import Mapping

import msgspec

from harness.api import NodeError, OperationFailed, Restore
from harness.tasks import cancel_and_wait
from harness.text import first_few
from nodes.systems.postgresql.archive import RecoveryPlan, WalPosition, parse_history
from nodes.systems.postgresql.configuration import DELAY, NEVER_ARCHIVED
from nodes.systems.postgresql.node import parse_lsn
from nodes.systems.sql.account import ServiceAccount

_RESTORE_COMMAND = (
    f"file=../archive/%f; [ -e $file.missing ] && echo %f {NEVER_ARCHIVED};"
    " [ -e $file.gz ] && gzip -d < $file.gz > %p"
)

_OPTIONS = {
    "restore_command": _RESTORE_COMMAND,
    DELAY: "0",
    # No client may connect. The server needs one socket, on which pg_hba.conf rejects every login.
    "listen_addresses": "",
    "unix_socket_directories": ".",
    "hot_standby": "off",
    # The server marks the files of its new timeline, and archives them after its next start.
    "archive_mode": "on",
    "archive_command": "",
    "log_min_messages": "error",  # a report would quote the warning about the empty command
    "fsync": "off",  # `ReplicaGroup` flushes the disk afterwards
    "lc_messages": "C",
}

_READY = "database system is ready to accept connections"
_ERROR = re.compile(r"(?:FATAL|PANIC): +(.*)")
_REJECTION = re.compile(
    r"has wrong size|WAL ends before|could not locate .*checkpoint record|this server's history|history file"
    r"|backup_label|invalid (page|data|magic|checkpoint)|incorrect checksum|references to invalid pages"
)
"""Matches the errors with which the server rejects the content of a backup or of an archived file."""

_NEWEST_HISTORY = 'cd data/pg_wal && for name in *.history; do :; done && echo "$name" && cat "$name"'


class _WalRange(msgspec.Struct, rename={"timeline": "Timeline", "end": "End-LSN"}):
    timeline: int
    end: str


class _Manifest(msgspec.Struct, rename={"wal_ranges": "WAL-Ranges"}):
    wal_ranges: list[_WalRange]


async def read_backup_end(account: ServiceAccount) -> WalPosition:
    """Return the position up to which the backup must replay the WAL to become consistent."""
    if not await account.has("data/backup_manifest"):  # it is new in version 13, so use the backup's start
        label = await account.run("cat", "data/backup_label")
        if match := re.match(r"START WAL LOCATION: (\S+) \(file ([0-9A-F]{8})", label):
            return WalPosition(int(match[2], 16), parse_lsn(match[1]))
        raise OperationFailed("the file backup_label of the backup is damaged")
    try:
        manifest = msgspec.json.decode(await account.download("data/backup_manifest"), type=_Manifest)
    except msgspec.DecodeError as error:
        raise OperationFailed(f"the file backup_manifest of the backup is damaged: {error}") from error
    return max(WalPosition(wal.timeline, parse_lsn(wal.end)) for wal in manifest.wal_ranges)


async def recover(account: ServiceAccount, program: str, plan: RecoveryPlan) -> WalPosition:
    """Run the server `program` until it has recovered, stop it, and return where its new timeline begins.

    Raises OperationFailed if the server rejects the backup or the archive, and NodeError for other failures.
    """
    files = {f"archive/{name}.gz": file for name, file in plan.files.items()}
    files |= {f"archive/{name}.missing": b"" for name in plan.missing}
    files["data/recovery.signal"] = b""
    await account.run("rm", "-rf", "archive", "data/standby.signal", "data/backup_manifest")
    await account.unpack(_pack(files))
    target = "latest" if plan.follows_latest else "current"
    await _run_until_ready(account, program, _OPTIONS | {"recovery_target_timeline": target})
    await account.run("rm", "-rf", "archive")
    name, _, history = (await account.run("sh", "-c", _NEWEST_HISTORY)).partition("\n")
    return parse_history(name, history)[-1]


def describe_restore(plan: RecoveryPlan, replayed: int) -> Restore:
    """Describe a restore whose recovery has ended at the offset `replayed`."""
    if plan.archived is None:
        return Restore(by="pg_basebackup, without archived WAL")
    gap = ""
    if missing := [name for name, offset in plan.missing.items() if replayed < offset]:
        gap = f"the WAL archive lacks {first_few(missing, 3)}, although it has later segments"
    return Restore(by="pg_basebackup and the WAL archive", archived=plan.archived, gap=gap)


async def _run_until_ready(account: ServiceAccount, program: str, options: Mapping[str, str]) -> None:
    errors: list[str] = []
    ready = asyncio.Event()

    def on_line(_: int, line: bytes) -> None:
        text = line.decode(errors="replace")
        errors.extend(_ERROR.findall(text))
        if _READY in text:
            ready.set()

    argv = (program, "-D", "data", *(f"--{name}={value}" for name, value in options.items()))
    process = await account.start("postgres", "sh", "-c", 'exec "$@" 2>&1', "sh", *argv, on_line=on_line)

    async def stop_when_ready() -> None:
        await ready.wait()
        await account.machine.terminate("postgres", by=signal.SIGINT)

    stopping = asyncio.create_task(stop_when_ready())
    try:
        status = await process.wait()
    finally:
        await cancel_and_wait(stopping)
    if ready.is_set() and status == 0:
        return
    reason = errors[0] if errors else f"the server exited with status {status}"
    if _REJECTION.search(reason):
        raise OperationFailed(f"PostgreSQL cannot recover: {reason}")
    raise NodeError(f"{account.machine.name}: the recovery failed: {reason}")


def _pack(files: Mapping[str, bytes]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w:gz", compresslevel=1) as tar:
        for name, content in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(content)
            tar.addfile(member, io.BytesIO(content))
    return buffer.getvalue()
