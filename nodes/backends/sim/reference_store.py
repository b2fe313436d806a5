"""Runs the reference store (Acked's own database) on a simulated machine, and reports its durable log entries.

A node prints a `stored` event after it has flushed log entries, but a buggy node may do so too early. The
simulator therefore suppresses those events, and emits its own as soon as an entry would survive a power cut.

`LogWatch` parses a log segment or the snapshot whenever a flush makes part of it durable. `nodes.reference.wal`
defines the format. A frame with index 0 is a control record, whose epoch field has its type. The records CUT and
BASE both mean that the log now ends at the index in their payload. A `Range` is (epoch, first index, last index).

A node prints `truncated` before the truncation reaches its disk. A flush in between may still make the truncated
entries durable, and they must not be reported as stored.
"""

import json
from argparse import ArgumentParser, Namespace
from collections.abc import Callable, Sequence
from functools import cache, lru_cache, partial
from pathlib import Path
from typing import Any

from nodes.backends.sim.disk import SimulatedDisk
from nodes.backends.sim.disk_files import Ranges
from nodes.backends.sim.process import SimulatedProcess
from nodes.backends.sim.store_transitions import TransitionTracer
from nodes.reference.log import FRAME, HEAD, Range, position
from nodes.reference.server import Server
from nodes.reference.wal import BASE, CUT, HEADER, VALUE, intact_frame, salt_in
from nodes.source_code import OWN_CODE, load


async def run(process: SimulatedProcess, argv: Sequence[str]) -> int:
    """Run a node with the options of `python -m nodes.reference`, loading the store's code from PYTHONPATH."""
    code = process.env.get("PYTHONPATH", OWN_CODE).partition(":")[0]
    settings, options = _parse(code, tuple(argv))
    directory = Path(options.data)
    if options.restore:
        process.kernel.disk.watcher = None  # as on a real machine, the tool reports no entries as stored
        restore_node = load(code, "restore").restore_node
        return int(restore_node(settings, directory, process, Path(options.restore), options.above_epoch))
    _watch_log(process)
    status: int = await load(code, "server").run_node(settings, directory, process, partial(_attach, process))
    return status


def _attach(process: SimulatedProcess, server: Server) -> None:
    process.trace_transitions = partial(TransitionTracer, process, server)
    if process.kernel.traces_transitions:
        process.trace_transitions()


def _watch_log(process: SimulatedProcess) -> None:
    disk = process.kernel.disk
    time_ns = process.kernel.loop.time_ns
    watch = LogWatch(disk, lambda entries: process.print(line(entries, time_ns())))
    process.suppress = watch.replaces


@lru_cache(maxsize=256)
def _parse(code: str, argv: tuple[str, ...]) -> tuple[Any, Namespace]:
    parsed = _parser(code).parse_args(argv)
    return load(code, "settings").settings_from(vars(parsed)), parsed


@cache
def _parser(code: str) -> ArgumentParser:
    parser: ArgumentParser = load(code, "settings").parser()
    return parser


_SNAPSHOT_HEAD_BYTES = 8
_STORED = b'{"event":"stored"'
_TRUNCATED = b'{"event":"truncated"'


class LogWatch:
    """Watches a disk, and calls `report` for the log entries that become durable."""

    def __init__(self, disk: SimulatedDisk, report: Callable[[Range], None]) -> None:
        self._disk = disk
        self._report = report
        self._parsed_bytes: dict[tuple[str, str], int] = {}
        """How many bytes of each log segment have been parsed, by the disk's identity and the segment's path."""
        self._salts: dict[tuple[str, str], int] = {}
        self._truncated: list[Range] = []
        """The entries that the node has reported as truncated since the last durable CUT or BASE record."""
        disk.watcher = self._durable

    def replaces(self, printed: bytes) -> bool:
        """Return True if an output line is a `stored` event that must be suppressed. Also record truncations."""
        if printed.startswith(_TRUNCATED):
            event = json.loads(printed)
            self._truncated.append((event["epoch"], event["first"], event["last"]))
        return printed.startswith(_STORED) and b'"medium":"disk"' in printed

    def _durable(self, path: str, ranges: Ranges) -> None:
        directory, _, name = path.rpartition("/")
        if name.endswith(".log") and directory.endswith("/log"):
            changed_from, _ = min(ranges, default=(0, 0))
            durable = self._entries_of_segment(path, changed_from)
        elif name == "snapshot":
            durable = _entries_of_snapshot(self._disk.durable_tail(path, 0))
        else:
            return
        for entries in durable:
            self._report(entries)

    def _entries_of_segment(self, path: str, changed_from: int) -> list[Range]:
        """Return the entries that have become durable in a log segment, except for those that were truncated."""
        key = (self._disk.identity, path)
        begin = self._parsed_bytes.get(key, HEADER.size)
        if changed_from < begin:  # data that was already parsed has been overwritten, for example by recovery
            begin = HEADER.size
        if begin == HEADER.size:
            self._salts[key] = salt_in(self._disk.durable_tail(path, 0))
        content = self._disk.durable_tail(path, begin)
        offset = 0
        ranges: list[Range] = []
        while (frame := intact_frame(content, offset, self._salts[key])) is not None:
            index, epoch = position(frame)
            if index and not (self._truncated and self._is_truncated(epoch, index)):
                _extend(ranges, epoch, index)
            elif not index and epoch in (CUT, BASE):
                self._truncated.clear()
                _cut(ranges, VALUE.unpack_from(frame, FRAME.size + HEAD.size)[0])
            offset += len(frame)
        self._parsed_bytes[key] = begin + offset
        return ranges

    def _is_truncated(self, epoch: int, index: int) -> bool:
        return any(
            truncated_epoch == epoch and first <= index <= last
            for truncated_epoch, first, last in self._truncated
        )


def _extend(ranges: list[Range], epoch: int, index: int) -> None:
    if ranges and ranges[-1][0] == epoch and ranges[-1][2] + 1 == index:
        ranges[-1] = (epoch, ranges[-1][1], index)
    else:
        ranges.append((epoch, index, index))


def _cut(ranges: list[Range], after: int) -> None:
    """Apply a truncation record, by removing the entries whose index is greater than `after`."""
    while ranges and ranges[-1][2] > after:
        epoch, first, _ = ranges.pop()
        if first <= after:
            ranges.append((epoch, first, after))


def line(entries: Range, at_ns: int) -> bytes:
    """Return a `stored` event for durable entries, in the store's own format."""
    return b'{"event":"stored","at":%d,"epoch":%d,"first":%d,"last":%d,"medium":"disk"}' % (at_ns, *entries)


def _entries_of_snapshot(content: bytes) -> list[Range]:
    """Return the entries that a snapshot covers, according to its header."""
    length = int.from_bytes(content[:4], "big")
    try:
        head = json.loads(content[_SNAPSHOT_HEAD_BYTES : _SNAPSHOT_HEAD_BYTES + length])
    except ValueError:
        return []
    return [tuple(row) for row in head.get("history", ())]
