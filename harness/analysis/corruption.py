"""Finds the servers' own reports of corruption in the logs of a run. The checker `integrity` evaluates them."""

import re
from collections.abc import Iterable, Sequence
from operator import attrgetter

from harness.analysis import log_quotes
from harness.api.interfaces import BY_THE_END, Corruption
from harness.record.recording import Recording
from harness.record.result import LogQuote


def find_logged(recording: Recording) -> tuple[Corruption, ...]:
    """Return each node's first report in every second, in time order."""
    system = recording.system
    reports = _matching(system.corruption_messages, recording)
    if not reports:
        return ()
    copy_lines = _matching((pattern for pair in system.copy_messages for pattern in pair), recording)
    first_reports: dict[tuple[str, int], LogQuote] = {}
    for report in reports:
        first_reports.setdefault((report.node, report.at_ns // 10**9), report)
    return tuple(
        Corruption(
            node=report.node,
            at_ns=report.at_ns,
            lines=(log_quotes.printable(report.text, recording),),
            place=report.place,
            in_unfinished_copy=_is_copying(report, copy_lines, system.copy_messages),
        )
        for report in first_reports.values()
    )


def _matching(patterns: Iterable[str], recording: Recording) -> list[LogQuote]:
    # The patterns are not joined, because each of them may begin with flags.
    compiled = [re.compile(pattern) for pattern in patterns]
    if not compiled:
        return []
    lines = log_quotes.dated_lines(recording, undated_ns=BY_THE_END)
    matches = (line for line in lines if any(pattern.search(line.text) for pattern in compiled))
    return sorted(matches, key=attrgetter("at_ns"))


def _is_copying(
    report: LogQuote, copy_lines: Sequence[LogQuote], messages: Sequence[tuple[str, str]]
) -> bool:
    """Return whether the node's last message about a copy before the report is one that begins a copy."""
    earlier = [line for line in copy_lines if line.node == report.node and line.at_ns <= report.at_ns]
    return bool(earlier) and any(re.search(begins, earlier[-1].text) for begins, _ in messages)
