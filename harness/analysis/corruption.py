"""Finds the reports of corruption in the servers' logs and replies. The checker `integrity` evaluates them."""

import re
from collections.abc import Sequence
from itertools import chain
from operator import attrgetter

from harness.analysis import log_quotes
from harness.api.checker import RecordedRun
from harness.api.interfaces import BY_THE_END, Corruption
from harness.history.operation import Operation, Outcome
from harness.record.recording import Recording
from harness.record.result import LogQuote

_CALLS_DATA_DAMAGED = (
    r"(?i)\b(corrupt(ed|ion)?|damaged|marked as crashed|checksum (mismatch|error)|(bad|wrong|invalid) checksum)\b"
    r"(?! shared memory)|\binvalid page in block\b"
)
"""Matches the errors with which any server refuses a request because its data is damaged.

PostgreSQL speaks of "possibly corrupted shared memory" whenever one of its processes has been killed.
"""


def find_logged(recording: Recording) -> tuple[Corruption, ...]:
    """Return the reports in the servers' logs and in the errors of the history, in time order."""
    return tuple(sorted((*_find_in_logs(recording), *_find_in_replies(recording)), key=attrgetter("at_ns")))


def is_shown(run: RecordedRun) -> bool:
    """Return whether a server or the database's own tool has reported corruption."""
    damaged_at_end = any(inspection.damage for inspection in run.state.reading.inspections.values())
    return bool(run.logged_corruption or run.state.incidents.erased_corruption or damaged_at_end)


def _find_in_replies(recording: Recording) -> tuple[Corruption, ...]:
    """Return a report for each node that called its data damaged in its last reply to Acked's own requests.

    Acked retries its requests after the faults, so a server that repairs the damage gives another last reply.
    """
    state = recording.state
    if state is None or state.ending_ns is None:
        return ()
    since_ns = max(state.ending_ns, state.ending.reread_ns)
    # A request that names no node goes to the primary.
    only_primary = state.recovery.primaries[0] if len(state.recovery.primaries) == 1 else None
    last: dict[str, Operation] = {}
    columns = recording.history.columns
    for operation in recording.history.select((columns.process < 0) & (columns.call_ns >= since_ns)):
        if node := operation.node or state.recovery.primary or only_primary:
            last[node] = operation
    patterns = (_CALLS_DATA_DAMAGED, *recording.system.corruption_messages)
    errors = {node: str(op.error) for node, op in last.items() if op.outcome is not Outcome.OK}
    return tuple(
        Corruption(node=node, at_ns=last[node].end_ns, lines=(log_quotes.printable(error, recording),))
        for node, error in sorted(errors.items())
        if any(re.search(pattern, error) for pattern in patterns)
    )


def _find_in_logs(recording: Recording) -> tuple[Corruption, ...]:
    """Return each node's first report in every second, in time order."""
    system = recording.system
    reports = log_quotes.matching(system.corruption_messages, recording, BY_THE_END)
    if not reports:
        return ()
    copy_lines = log_quotes.matching(chain(*system.copy_messages), recording, BY_THE_END)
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


def _is_copying(
    report: LogQuote, copy_lines: Sequence[LogQuote], messages: Sequence[tuple[str, str]]
) -> bool:
    """Return whether the node's last message about a copy before the report is one that begins a copy."""
    earlier = [line for line in copy_lines if line.node == report.node and line.at_ns <= report.at_ns]
    return bool(earlier) and any(re.search(begins, earlier[-1].text) for begins, _ in messages)
