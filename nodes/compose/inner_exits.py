"""Finds the crashes and restarts of a server in the log of a container that kept running. This module does no I/O.

The server shares this log with every other program in its container, such as PostgreSQL's `archive_command` or an
exporter. A crash report therefore counts only if it names the database, or if the server's process ended at that
time. Any other report remains an alarming log line, which gives a warning.
"""

import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from nodes.backends.exit_reasons import (
    NEARBY_LINES,
    REPORT_LINES,
    explain_crash_report,
    find_child_crash,
    find_reported_status,
)
from nodes.compose.log_files import LogLine
from nodes.compose.server_process import ProcessEnd

_DATABASE_CRASH = re.compile(
    r"\(PID \d+\) was terminated by signal|\b(mysqld|mariadbd) got signal"
    r"|# (\w+ [\w.]+ crashed by signal|==> |Guru Meditation: )"
)
"""The crash reports that only PostgreSQL, MySQL, MariaDB, Redis and its forks print."""

_CHILD_ENDED = re.compile(r"\(PID \d+\) (?:exited with exit code (\d+)|was terminated by signal (\d+))")
_RESTART_BEGINS = "terminating any other active server processes"
_RESTARTED = "all server processes terminated; reinitializing"


class InnerExit(NamedTuple):
    """The end of a process in a container. `UnexpectedExit` describes `status` and `crashed_by`."""

    at_ns: int
    status: int | None
    crashed_by: str
    reason: str
    """The line of the log that explains the exit."""


def find_crashes(log: Sequence[LogLine], ends: Sequence[ProcessEnd]) -> Iterator[InnerExit]:
    """Yield each crash report of the server, whose process ended at `ends`. One crash may have several."""
    texts = [line.text for line in log]
    for index, line in enumerate(log):
        report = texts[index : index + REPORT_LINES]
        fatal_signal = find_child_crash(line.text.encode())
        status = -fatal_signal if fatal_signal else find_reported_status(report)
        if status is None:
            continue
        if _DATABASE_CRASH.search(line.text) or any(end.is_near(line.at_ns) for end in ends):
            before = texts[max(0, index - NEARBY_LINES) : index]
            yield InnerExit(line.at_ns, status, *explain_crash_report(before, report, status))


def find_crash_recoveries(log: Sequence[LogLine]) -> Iterator[InnerExit]:
    """Yield the exits after which PostgreSQL restarted itself, except those that `find_crashes` yields."""
    latest = None
    cause = None
    for line in log:
        if match := _CHILD_ENDED.search(line.text):
            status = int(match[1]) if match[1] else -int(match[2])
            latest = InnerExit(line.at_ns, status, "", line.text)
        elif _RESTART_BEGINS in line.text:
            cause = latest
        elif _RESTARTED in line.text and cause and not find_child_crash(cause.reason.encode()):
            yield cause
