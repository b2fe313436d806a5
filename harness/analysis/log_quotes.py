"""Quotes the warnings and errors that the affected nodes logged near a loss or a failed recovery.

Servers use many formats for times, and some print none. A line is therefore dated by its arrival, which the run
records in `log_times.jsonl`. In a log that was fetched at the end of the run, such as that of a container, a line
is dated by the last RFC 3339 time that began a line. Lines without a time are never quoted.

The quotes are only hints. They are added after the verdict and the keys of the findings have been determined.
"""

import contextlib
import re
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from operator import attrgetter

from msgspec.structs import replace

from harness import files
from harness.analysis import log_patterns
from harness.api.checker import LossSite
from harness.api.machine import LogTime
from harness.errors import DamagedError
from harness.history import json_lines
from harness.record.recording import Recording
from harness.record.result import LogQuote, RootCause
from harness.record.run_directory import LOG_TIMES_FILE, LOGS
from harness.text import escape_invisible

QUOTES = 3

_MARGIN_NS = 1_000_000_000
"""Lines count as near a loss if they are at most this far outside of its period."""

_LONGEST = 300

_ABOUT_DATA = re.compile(
    r"truncat|corrupt|checksum(?! version)|\bcrc|\btorn\b|damaged|discard(?!_)|diverg"
    r"|\bdiffers\b|rewind|\broll(ed|ing)? ?back"
    r"|\b(bad|invalid|incomplete|partial|missing) (record|entry|entries|block|page|segment|frame|magic)"
    r"|\b(drop|skipp|ignor|delet|remov|overwrit)\w* .{0,30}\b(log|tail|records?|entry|entries|writes?)\b"
    r"|\b(f?sync|fdatasync|flush|write) (error|fail)|(could not|cannot|failed to) (f?sync|fdatasync|flush)"
    r"|\bEIO\b|ENOSPC|input/output error|no space left|data loss",
    re.IGNORECASE,
)
"""Matches messages about damaged or discarded data. Many servers log them without a level, or as information."""

_PROBLEM = re.compile(
    r"\b(warn|warning|wrn|err|error|severe|crit|critical|fatal|panic|failed|failure|cannot|could not|unable)\b"
    r"|(?-i:\w(Error|Exception)\b|^[WEF]\d{4} |\d [WE] \| |\d\.\d{3} # |\"s\":\"[WEF]\")",
    re.IGNORECASE,
)
"""Matches the usual words for problems, and the levels of glog, capnslog, Redis and MongoDB."""

_EXPECTED = re.compile(
    r"connect|socket|timeout|timed out|deadline|broken pipe|unreachable|\bEOF\b|starting up|shutting down"
    r"|in recovery mode",
    re.IGNORECASE,
)
"""Matches the problems that partitions and restarts cause in a correct server."""

_LEADING_TIME = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)")


def add_quotes(causes: Sequence[RootCause], recording: Recording) -> tuple[RootCause, ...]:
    """Return the causes, with `RootCause.logged` set for those that have a site."""
    if not any(cause.site for cause in causes):
        return tuple(causes)
    times = _read_times(recording)
    return tuple(
        replace(cause, logged=_quotes_near(cause.site, recording, times)) if cause.site else cause
        for cause in causes
    )


def _quotes_near(
    site: LossSite, recording: Recording, times: Mapping[str, Sequence[LogTime]]
) -> tuple[LogQuote, ...]:
    """Return the most telling lines in time order. Lines that differ only in numbers are quoted once per node."""

    def priority(quote: LogQuote) -> tuple[int, int, int]:
        return _rank(quote.text), site.nodes.index(quote.node), abs(quote.at_ns - site.cause_ns)

    started_ns = recording.state.started_ns if recording.state else None
    best: dict[tuple[str, str], LogQuote] = {}
    usual = set()
    for node in site.nodes:
        for line in _dated_lines(node, recording, times):
            at_startup = line.at_ns < (started_ns or 0)
            is_near = site.from_ns - _MARGIN_NS <= line.at_ns <= site.until_ns + _MARGIN_NS
            if not (at_startup or is_near) or not _is_notable(line.text):
                continue
            quote = replace(line, text=escape_invisible(recording.mask.text(line.text)[:_LONGEST]))
            kind = (node, log_patterns.pattern_of(quote.text))
            if at_startup:
                usual.add(kind)  # the server also logs this when nothing is wrong
            else:
                best[kind] = min(best.get(kind, quote), quote, key=priority)
    unusual = [quote for kind, quote in best.items() if kind not in usual]
    chosen = sorted(unusual, key=priority)[:QUOTES]
    return tuple(sorted(chosen, key=attrgetter("at_ns")))


def _is_notable(text: str) -> bool:
    start = text[:_LONGEST]
    return bool(_ABOUT_DATA.search(start) or _PROBLEM.search(start))


def _rank(text: str) -> int:
    """Return 0 for a message about data, 2 for a problem that faults always cause, and 1 for anything else."""
    if _ABOUT_DATA.search(text):
        return 0
    return 2 if _EXPECTED.search(text) else 1


def _read_times(recording: Recording) -> Mapping[str, Sequence[LogTime]]:
    times = defaultdict(list)
    with contextlib.suppress(DamagedError):  # the verdict does not depend on the logs
        for _, log_time in json_lines.read(recording.directory / LOG_TIMES_FILE, LogTime):
            times[log_time.log].append(log_time)
    return times


def _dated_lines(
    node: str, recording: Recording, times: Mapping[str, Sequence[LogTime]]
) -> Iterator[LogQuote]:
    """Yield the lines of a node's logs that have a time. Their secrets are not masked."""
    origin = recording.history.origin
    assert origin is not None, "a history file has its origin in its header"
    for name in log_patterns.logs_in(recording.directory / LOGS):
        if not name.startswith(f"{node}/"):
            continue
        log = f"{LOGS}/{name}"
        arrivals = times.get(log, ())
        offset_bytes = 0
        at_ns = None
        with contextlib.suppress(OSError), files.open_to_read(recording.directory / log) as file:
            for number, line in enumerate(file, start=1):
                text = line.decode(errors="backslashreplace").strip()
                if earlier := bisect_right(arrivals, offset_bytes, key=attrgetter("offset_bytes")):
                    at_ns = arrivals[earlier - 1].at_ns
                elif stamp := _LEADING_TIME.match(text):
                    with contextlib.suppress(ValueError):
                        elapsed = datetime.fromisoformat(stamp[0]) - datetime.fromisoformat(origin.utc)
                        at_ns = round(elapsed.total_seconds() * 1e9)
                offset_bytes += len(line)
                if at_ns is not None:
                    yield LogQuote(
                        node=node, at_ns=at_ns, text=text, place=escape_invisible(f"{log}:{number}")
                    )
