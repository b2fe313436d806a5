"""Notices the crash of a server that a wrapper starts again, from the report that the server prints as it ends.

Acked receives the exit status only of the process that it has started. If that process is a loop in a script, the
output is the only sign of a crash. A server without a wrapper prints the same report, but its exit describes the
crash better. A report therefore counts only if no crash is announced in another way within `REPORT_S`. If the exit
takes longer, the run replaces the report with it (see `harness.api.server_failures.with_exit`).
"""

import asyncio
from collections import deque
from typing import NamedTuple

from harness.api.machine import OnUnexpectedExit, UnexpectedExit
from nodes.backends.exit_reasons import (
    NEARBY_LINES,
    REPORT_LINES,
    explain_crash_report,
    find_reported_status,
    may_begin_crash_report,
)

REPORT_S = 0.3
"""How long Acked waits for the rest of a report. It is short, because a run may end soon after a crash."""


class _Candidate(NamedTuple):
    """Output that may be a crash report. `lines` grows until it has `REPORT_LINES` lines."""

    at_ns: int
    shortage: str
    before: list[str]
    lines: list[str]
    timer: asyncio.TimerHandle


class CrashReportWatch:
    """Reads the output of one supervised process, and calls `report` for each crash of one of its descendants."""

    def __init__(self, node: str, process: str, log: str, report: OnUnexpectedExit) -> None:
        self._node = node
        self._process = process
        self._log = log
        self._report = report
        self._recent_lines = deque[str](maxlen=NEARBY_LINES)
        self._candidates: list[_Candidate] = []

    def take(self, line: str, at_ns: int, shortage: str) -> None:
        """Examine a complete line. `shortage` is what the machine measured when it read the line."""
        if not line:
            return
        if may_begin_crash_report(line):
            timer = asyncio.get_running_loop().call_later(REPORT_S, self._examine_oldest)
            self._candidates.append(_Candidate(at_ns, shortage, list(self._recent_lines), [], timer))
        for candidate in self._candidates[-REPORT_LINES:]:
            if len(candidate.lines) < REPORT_LINES:
                candidate.lines.append(line)
        self._recent_lines.append(line)

    def decide(self, *, has_crashed: bool) -> None:
        """Stop waiting. `has_crashed` means that the caller reports a crash, which explains the recent output."""
        if has_crashed:
            self._discard_candidates()
        while self._candidates:
            self._examine_oldest()

    def _examine_oldest(self) -> None:
        candidate = self._candidates.pop(0)
        candidate.timer.cancel()
        status = find_reported_status(candidate.lines)
        if status is None:
            return
        self._discard_candidates()  # one report may have both a failed assertion and the signal that follows it
        crashed_by, reason = explain_crash_report(candidate.before, candidate.lines, status)
        crash = UnexpectedExit(
            node=self._node,
            process=self._process,
            at_ns=candidate.at_ns,
            status=status,
            last_line=reason,
            log=self._log,
            crashed_by=crashed_by,
            shortage=candidate.shortage,
            child=True,
            from_log=True,
        )
        self._report(crash)

    def _discard_candidates(self) -> None:
        for candidate in self._candidates:
            candidate.timer.cancel()
        self._candidates.clear()
