"""Archives the primary's binary logs on Acked's host, and selects those that a restore must replay.

The servers have no archive command. Their manuals advise to copy the binary logs continuously, which Acked does
with the files of the current primary. It sends no statement for this, so the server flushes no more than usual.

A *term* begins whenever a primary begins to accept writes: after a failover, a restart or a restore. The primary
may then lack the latest transactions of the previous term. Those are *dropped*, and new transactions take their
positions. The *surviving history* is what remains without the dropped transactions.

For example, n1 is archived up to position 100 and crashes. n2 is promoted at 90, and is archived up to 150.

- A backup at position 40 is followed by the transactions 41 to 150, as n2 has them. If n2's oldest log starts at
  60, the transactions up to 60 come from the logs of n1.
- A backup at position 95 contains dropped transactions, so no log continues it. It is restored without a replay.
"""

import asyncio
import contextlib
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple

from msgspec import Struct

from harness.api import LogPosition, NodeError
from harness.tasks import cancel_and_wait, polls
from nodes.systems.mysql import binary_log
from nodes.systems.mysql.binary_log import BinaryLog
from nodes.systems.sql.account import ServiceAccount

_COPY_S = 0.5
_LIST_FILES = ("find", "data", "-maxdepth", "1", "-name", "binlog.*", "-printf", r"%f %s\n")
_LOG_AND_SIZE = re.compile(r"^binlog\.(\d+) (\d+)$", re.MULTILINE)


class Term(Struct, kw_only=True):
    """What has been archived from one primary since it began to accept writes."""

    epoch: int
    start: int
    """The primary's position at the beginning of the term."""
    unlogged: int = 0
    """The number of transactions that the primary's logs do not count. See `binary_log.read`."""
    files: Mapping[int, bytes] = {}
    """The primary's logs by their numbers, including those that it wrote before the term."""


class ArchivedLog(NamedTuple):
    """A log with only complete transactions, and the epoch of the primary from which it was copied."""

    log: BinaryLog
    epoch: int

    @property
    def end(self) -> LogPosition:
        return LogPosition(epoch=self.epoch, offset=self.log.end)


def is_dropped(terms: Sequence[Term], term: int, position: int) -> bool:
    """Return whether a later term has dropped a transaction up to `position` of the term with the index `term`."""
    return any(later.start < position for later in terms[term + 1 :])


def logs_after(terms: Iterable[Term], position: int) -> list[ArchivedLog]:
    """Return the logs that continue the surviving history from a position, up to the first gap."""
    logs = []
    for archived in _surviving_logs(terms):
        if archived.log.start > position:
            break
        if archived.log.end > position:
            logs.append(archived)
            position = archived.log.end
    return logs


def _surviving_logs(terms: Iterable[Term]) -> list[ArchivedLog]:
    """Return logs that do not overlap, in order. Each log replaces what earlier ones have after its start."""
    logs: list[ArchivedLog] = []
    for term in terms:
        logs = _until(logs, term.start)
        for _, content in sorted(term.files.items()):
            if log := binary_log.read(content, unlogged=term.unlogged):
                logs = _until(logs, log.start) + _until([ArchivedLog(log, term.epoch)], log.end)
    return logs


def _until(logs: Iterable[ArchivedLog], position: int) -> list[ArchivedLog]:
    return [ArchivedLog(kept, epoch) for log, epoch in logs if (kept := log.until(position))]


class BinlogArchive:
    """The terms of one run. `primary` returns the name of the current primary, and its epoch."""

    def __init__(self, primary: Callable[[], tuple[str, int]]) -> None:
        self.terms: list[Term] = []
        self._primary = primary
        self._source: ServiceAccount | None = None
        self._copying = asyncio.Lock()
        self._copier: asyncio.Task[None] | None = None

    async def begin_term(self, source: ServiceAccount, *, start: int, unlogged: int) -> bool:
        """Copy the logs of a server that is about to accept writes. Return False if it has been replaced."""
        primary, epoch = self._primary()
        if source.machine.name != primary:
            return False
        await self.stop()
        self.terms.append(Term(epoch=epoch, start=start, unlogged=unlogged))
        self._source = source
        self._copier = asyncio.create_task(self._keep_copying())
        return True

    async def copy(self) -> None:
        """Copy what the primary has added to its logs. Raises NodeError."""
        async with self._copying:
            source = self._source
            if source is None:
                raise NodeError("there is no primary whose binary logs could be archived")
            term = self.terms[-1]
            files = dict(term.files)
            for suffix, size in _LOG_AND_SIZE.findall(await source.run(*_LIST_FILES)):
                copied = files.get(int(suffix), b"")
                if int(size) > len(copied):
                    files[int(suffix)] = copied + await source.download(f"data/binlog.{suffix}", len(copied))
            # The oldest log without the later ones would replace a longer history from the previous term.
            term.files = files

    async def stop(self) -> None:
        """Stop copying until the next term begins."""
        copier = self._copier
        self._copier = None
        self._source = None
        if copier and (error := await cancel_and_wait(copier)):
            raise error

    async def _keep_copying(self) -> None:
        async for _ in polls(every_s=_COPY_S):
            with contextlib.suppress(NodeError):  # the machine may have lost its power or its disk
                await self.copy()
