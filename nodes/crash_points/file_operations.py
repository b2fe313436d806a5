"""Groups the file operations of one machine into crash points, and notices orders that may be unsafe.

File names are relative to the machine's disk, and the name of a directory ends with a slash. An unsafe order is
only a suspicion, because a server may not need the file after a crash, or may repair it.

A *crash point* is an operation, the pattern of the file's name, and the role that the node had at that moment. The
five suspicions arise as follows:

- UNFLUSHED_CONTENT: a file that was created or emptied is renamed before it has been flushed.
- UNFLUSHED_NAME: a file is renamed, or created and flushed, but its directory is not flushed within
  FLUSH_WITHIN_S. This is noticed at the first operation after that time.
- EARLY_REMOVAL: a flushed file is deleted or truncated while some rename still waits for its directory's flush.
- REWRITTEN: a flushed file is opened with O_TRUNC.
- UNFLUSHED_PREDECESSOR: a server flushes a numbered file, writes to it again, and then flushes a new file of the
  same series twice without returning to the old one. A series that is never flushed, such as that of a text log,
  is not suspicious. The tracer does not see write(2), so a write is recognized by the file's `Stamp`.
"""

import posixpath
from collections import Counter, defaultdict
from collections.abc import Callable

from nodes.backends.file_patterns import pattern_of
from nodes.crash_points.gaps import Gaps

Key = tuple[str, str, str]
"""A crash point: the operation (a value of `capabilities.Point`), the pattern of the file's name, and the role."""

Stamp = tuple[int, int]
"""The size of a file and the time of its last change."""

MOST_POINTS = 300
"""Further points are not recorded. This limit matters only if `pattern_of` misses a random part of a name."""

_MOST_GAPS = 20
"""The same limit for the gaps before one point."""

FLUSH_WITHIN_S = 1.0
"""A new name is suspicious if its directory has not been flushed after this time."""

UNFLUSHED_CONTENT = "the file was renamed before its content was flushed"
UNFLUSHED_NAME = "the directory was not flushed afterwards"
EARLY_REMOVAL = "data was removed before a renamed file was durable"
REWRITTEN = "a flushed file was emptied in order to be rewritten"
UNFLUSHED_PREDECESSOR = "the last writes to the previous file were not flushed"


class FileOperations:
    """`counts` says how often each crash point was reached, and `suspicions` why it may be unsafe.

    `stamp_of` returns the current stamp of a file, or None if there is no such file.
    """

    def __init__(self, stamp_of: Callable[[str], Stamp | None]) -> None:
        self._series = _FileSeries(stamp_of)
        self._gaps = Gaps(lambda name: stamp_of(name) is not None, pattern_of)
        self.counts: Counter[Key] = Counter()
        self.gap_counts: defaultdict[Key, Counter[str]] = defaultdict(Counter)
        """How often each gap preceded a crash point."""
        self.suspicions: dict[Key, str] = {}
        self._flushed: dict[str, bool] = {}
        """Whether the content of each file is flushed, as far as the traced calls show."""
        self._new_names: dict[str, tuple[Key, float]] = {}
        """The names whose directory has not been flushed, each with the point and the time of its creation."""
        self._temporary: set[str] = set()
        """The former names of renamed files. Such a name, like that of a spare log, need not be durable."""

    def forget_files(self) -> None:
        """Forget the state of the files, because the machine has lost its page cache."""
        self._flushed.clear()
        self._new_names.clear()
        self._series.forget_files()

    def add(self, key: Key, name: str, now_s: float, *, source: str = "", flags: str = "") -> str:
        """Record an operation on the file `name`. For a rename, `source` is the previous name.

        `flags` is `sync` if the file is opened for synchronous writes, and `empty` if opening it truncates it.
        Return the description of the gap before the operation, or "" if there is none. See `Gaps`.
        """
        gap = self._gaps.add(key[0], name, now_s, source)
        if key in self.counts or len(self.counts) < MOST_POINTS:
            self.counts[key] += 1
            if gap and (gap in self.gap_counts[key] or len(self.gap_counts[key]) < _MOST_GAPS):
                self.gap_counts[key][gap] += 1
        match key[0]:
            case "flush" if name.endswith("/"):
                for new_name in list(self._new_names):
                    if (posixpath.dirname(new_name.rstrip("/")) or ".") == name[:-1]:
                        del self._new_names[new_name]
            case "flush":
                self._flushed[name] = True
                if self._series.add_flush(name):
                    self.suspicions[key] = UNFLUSHED_PREDECESSOR
            case "create":
                self._flushed[name] = flags == "sync" or name.endswith("/")
                self._new_names[name] = key, now_s
            case "rename":
                self._flushed[name] = self._flushed.pop(source, True)
                self._new_names.pop(source, None)
                self._series.forget(source)
                self._series.forget(name)
                self._temporary.add(source)
                if name not in self._temporary:
                    self._new_names.setdefault(name, (key, now_s))
                if not self._flushed[name]:
                    self.suspicions[key] = UNFLUSHED_CONTENT
            case "delete" | "truncate":
                self._new_names.pop(name, None)
                self._series.forget(name)
                was_flushed = self._flushed.pop(name, None)
                if flags == "empty":
                    self._flushed[name] = False
                if flags == "empty" and was_flushed:
                    self.suspicions[key] = REWRITTEN
                elif was_flushed and any(origin[0] == "rename" for origin, _ in self._new_names.values()):
                    self.suspicions[key] = EARLY_REMOVAL
        # This comes last, so that a server that was only paused can still flush the directory.
        for new_name, (origin, since_s) in list(self._new_names.items()):
            if now_s - since_s > FLUSH_WITHIN_S:
                del self._new_names[new_name]
                if origin[0] == "rename" or self._flushed.get(new_name):
                    self.suspicions.setdefault(origin, UNFLUSHED_NAME)
        return gap

    def is_safe_exception(self, key: Key, name: str) -> bool:
        """Return whether the file `name` is flushed, although other files were renamed unflushed at this point."""
        return self.suspicions.get(key) == UNFLUSHED_CONTENT and self._flushed.get(name, False)


class _FileSeries:
    """Follows the flushes of each series, which consists of the files of one directory that share a pattern."""

    def __init__(self, stamp_of: Callable[[str], Stamp | None]) -> None:
        self._stamp_of = stamp_of
        self._flushed_stamps: dict[str, Stamp | None] = {}
        """The stamp that each file had when it was last flushed."""
        self._current: dict[tuple[str, str], str] = {}
        """The file that was flushed last, by directory and pattern."""
        self._left_behind: dict[tuple[str, str], tuple[str, Stamp]] = {}
        """The predecessor and its stamp, if it had unflushed writes when the current file was first flushed."""

    def forget_files(self) -> None:
        self._flushed_stamps.clear()
        self._current.clear()
        self._left_behind.clear()

    def forget(self, name: str) -> None:
        """Forget a file that was deleted, renamed, replaced or truncated."""
        self._flushed_stamps.pop(name, None)

    def add_flush(self, name: str) -> bool:
        """Record a flush. Return whether it shows that the file's predecessor was left with unflushed writes."""
        pattern = pattern_of(name)
        if "#" not in posixpath.basename(pattern):
            return False
        series = (posixpath.dirname(name), pattern)
        previous = self._current.get(series, name)
        is_first_flush = name not in self._flushed_stamps
        self._current[series] = name
        self._flushed_stamps[name] = self._stamp_of(name)
        left_behind = self._left_behind.pop(series, None)
        if previous == name:
            # A server may flush both files in either order, so only the second flush of the new file counts.
            return left_behind is not None and self._unflushed_stamp(left_behind[0]) == left_behind[1]
        if is_first_flush and (stamp := self._unflushed_stamp(previous)):
            self._left_behind[series] = (previous, stamp)
        return False

    def _unflushed_stamp(self, name: str) -> Stamp | None:
        """Return the stamp of a file that has changed since its last flush, and None for any other file."""
        flushed_stamp = self._flushed_stamps.get(name)
        stamp = self._stamp_of(name) if flushed_stamp else None
        return None if stamp == flushed_stamp else stamp
