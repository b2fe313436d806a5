"""The WAL archive of a PostgreSQL cluster, which Acked keeps in its own memory.

The WAL consists of numbered *segments*. Each promotion and each restore begins a *timeline*, whose *history file*
says at which offset each of its ancestors ended. The segment that contains such an offset exists on both
timelines, and recovery needs the newer one, which begins with a copy of the older one. The *surviving* timeline is
the latest one in the archive, together with its ancestors.

For example, a backup ends in segment 4 of timeline 1. The primary archives segment 4, and crashes before it has
archived segment 5. A standby is promoted in the middle of segment 6, and archives the segments 6 and 7 of timeline
2. With `archive_mode = always`, that standby has also archived segment 5, so a restore reaches the end of segment
7. With `archive_mode = on`, segment 5 is a *gap*, at which the restore ends without an error.

See "Continuous Archiving and Point-in-Time Recovery" and "Continuous Archiving in Standby" in PostgreSQL's manual.
"""

import gzip
import re
import zlib
from collections.abc import Mapping
from typing import NamedTuple

from msgspec import Struct

from harness.api import LogPosition
from nodes.systems.postgresql.node import SEGMENT, parse_lsn, segment_number

_SEGMENT_NAME = re.compile(r"[0-9A-F]{24}")
_HISTORY_NAME = re.compile(r"[0-9A-F]{8}\.history")
_FILE_NAME = re.compile(r"[0-9A-F]{8}\.history|[0-9A-F]{24}(\.partial|\.[0-9A-F]{8}\.backup)?")
_ANCESTOR = re.compile(r"^(\d+)\t([0-9A-F]+/[0-9A-F]+)\t", re.MULTILINE)
_GZIP = 16 + zlib.MAX_WBITS


class WalPosition(NamedTuple):
    """An offset in the WAL, and the timeline to which it belongs."""

    timeline: int
    offset: int


class RecoveryPlan(Struct, frozen=True, kw_only=True):
    """What the archive contributes to the restore of one backup."""

    files: Mapping[str, bytes]
    """The files that recovery may need, by name. Each is compressed with gzip."""
    follows_latest: bool = False
    """False if the backup is not part of the surviving timeline, so that only the backup can be restored."""
    archived: LogPosition | None = None
    """The end of the last archived segment of the surviving timeline."""
    missing: Mapping[str, int] = {}
    """The files between the backup and `archived` that were never archived. A recovery that has passed the offset
    next to a name did not need that file, because the backup had a copy."""


class WalArchive:
    """The files that the servers have archived."""

    def __init__(self) -> None:
        self._files: dict[str, bytes] = {}
        self._epochs = {1: 1}
        """The epoch of `ReplicaGroup` in which each timeline began."""

    def add(self, name: str, compressed: bytes) -> bool:
        """Store a file that is compressed with gzip, and return whether `archive_command` may report success.

        Several servers may archive the same file, and the first copy is never overwritten. As the manual requires,
        a later copy is refused if it differs. The exception is a segment that the surviving timeline does not use:
        when a timeline ends, a standby archives its incomplete last segment under the name of the complete one.
        """
        content = _decompress(compressed)
        if content is None or not _FILE_NAME.fullmatch(name):
            return False
        if gzip.decompress(self._files.setdefault(name, compressed)) == content:
            return True
        return not _HISTORY_NAME.fullmatch(name) and not _is_used(name, self._lineage())

    def begin_timeline(self, timeline: int, epoch: int) -> None:
        """Record that a primary of `epoch` will write to `timeline`, before it archives anything.

        Acked's standbys do not read the archive, so they may reuse the number of a timeline that they have never
        followed. The files of that abandoned timeline are then removed.
        """
        self._files = {name: file for name, file in self._files.items() if timeline_of(name) < timeline}
        self._epochs = {older: began for older, began in self._epochs.items() if older < timeline}
        self._epochs[timeline] = epoch

    def plan_recovery(self, backup_end: WalPosition) -> RecoveryPlan:
        """Return what the archive has for a backup whose own WAL ends at `backup_end`."""
        histories = {name: file for name, file in self._files.items() if _HISTORY_NAME.fullmatch(name)}
        lineage = self._lineage()
        if not _contains(lineage, backup_end):
            return RecoveryPlan(files=histories)
        used = [name for name in self._files if _is_used(name, lineage)]
        if not used:
            return RecoveryPlan(files=histories, follows_latest=True)
        last = max(used, key=segment_number)
        last_number = segment_number(last)
        numbers = range((backup_end.offset - 1) // SEGMENT, last_number + 1)
        needed = {_segment_name(number, lineage): (number + 1) * SEGMENT for number in numbers}
        # The server finds the latest timeline by trying one number after another.
        for timeline in range(backup_end.timeline + 1, timeline_of(last) + 1):
            needed[f"{timeline:08X}.history"] = last_number * SEGMENT + 1
        epoch = max(began for timeline, began in self._epochs.items() if timeline <= timeline_of(last))
        return RecoveryPlan(
            files=histories | {name: self._files[name] for name in needed if name in self._files},
            follows_latest=True,
            archived=LogPosition(epoch=epoch, offset=(last_number + 1) * SEGMENT),
            missing={name: offset for name, offset in needed.items() if name not in self._files},
        )

    def _lineage(self) -> list[WalPosition]:
        """Return where the latest timeline and each of its ancestors begin, the oldest first."""
        latest = max(filter(_HISTORY_NAME.fullmatch, self._files), default=None)
        if latest is None:
            return [WalPosition(1, 0)]
        return parse_history(latest, gzip.decompress(self._files[latest]).decode(errors="replace"))


def parse_history(name: str, text: str) -> list[WalPosition]:
    """Return where the timeline of a history file and each of its ancestors begin, the oldest first."""
    ancestors = _ANCESTOR.findall(text)
    timelines = [*(int(timeline) for timeline, _ in ancestors), timeline_of(name)]
    offsets = [0, *(parse_lsn(end) for _, end in ancestors)]
    return list(map(WalPosition, timelines, offsets, strict=True))


def timeline_of(name: str) -> int:
    """Return the timeline with which the name of a segment or of a history file begins."""
    return int(name[:8], 16)


def _contains(lineage: list[WalPosition], position: WalPosition) -> bool:
    """Return whether the WAL up to a position is part of the surviving timeline."""
    is_ancestor = any(start.timeline == position.timeline for start in lineage)
    later_starts = (start.offset for start in lineage if start.timeline > position.timeline)
    return is_ancestor and all(offset >= position.offset for offset in later_starts)


def _is_used(name: str, lineage: list[WalPosition]) -> bool:
    return bool(_SEGMENT_NAME.fullmatch(name)) and name == _segment_name(segment_number(name), lineage)


def _segment_name(number: int, lineage: list[WalPosition]) -> str:
    """Return the name under which the surviving timeline has a segment."""
    timeline = max(start.timeline for start in lineage if start.offset // SEGMENT <= number)
    high, low = divmod(number, 2**32 // SEGMENT)
    return f"{timeline:08X}{high:08X}{low:08X}"


def _decompress(compressed: bytes) -> bytes | None:
    """Return the content of a gzip file, or None if a disk fault has damaged it or if it exceeds a segment."""
    decompressor = zlib.decompressobj(_GZIP)
    try:
        content = decompressor.decompress(compressed, SEGMENT + 1)
    except zlib.error:
        return None
    return content if decompressor.eof and not decompressor.unused_data else None
