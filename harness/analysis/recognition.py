"""Recognizes the known issues of the track record among the causes of a run.

A user can accept a recognized issue, so a wrong match could hide another bug. A cause therefore resembles an issue
only if the run has the system, a release and the settings of its `Signature`, all of its events occurred in order,
and the cause is one that those events can explain. A finding that measures the mechanism itself, as the probe
does, needs no events. Recognition never changes a verdict or a key.

For example, a flush fails on n1 at 9 s, etcd logs the error and restarts at 10 s, and n1 loses power at 11 s. A
stale read at 15 s then resembles the issue 21d. A stale read at 5 s does not, and neither does the loss of a write
that was acknowledged at 8 s. An etcd that never flushes does not log the error, so nothing resembles the issue.
"""

import math
import re
from collections.abc import Sequence
from typing import assert_never

from msgspec.structs import replace

from harness.analysis import log_quotes, servers
from harness.analysis.issue_events import Event, Timeline
from harness.api import server_failures
from harness.api.checker import Operation, RecordedRun, Uncertainty
from harness.api.injection import Effect, Injection
from harness.api.machine import UnexpectedExit
from harness.api.runbook import erasures
from harness.record.recording import Recording
from harness.record.result import LogQuote, Resemblance, RootCause, ranges
from harness.scenario.builtin import known_issues
from harness.scenario.builtin.known_issues import Signature
from harness.verdict import Verdict

_SIGNS_OF_STALE_READ = ("linearizable", "recency", "sessions")
"""The checkers that can notice a stale read of a primary."""

_SIGNS_OF_LOSS = (*_SIGNS_OF_STALE_READ, "durability", "convergence", "dirty-read", "staleness")
"""The checkers that can notice a lost write."""

_ABSENCES = (*servers.ABSENCE_CLAUSES.values(), servers.UNEXPLAINED_ABSENCE)

_FAILED_REPLAY = "inconclusive/disk-log/no-recovery"
"""The key of the finding that a cluster did not recover from a replayed power cut."""

_UNFLUSHED_IN_REPLAY = "disk-log/lost-in-replay/not-flushed"
"""The key of the finding that a replayed power cut lost a write that had not yet reached the disks."""


def add_resemblances(
    causes: Sequence[RootCause], run: RecordedRun, recording: Recording, *, replayed_cut_ns: int | None = None
) -> tuple[RootCause, ...]:
    """Return the causes, with `RootCause.resembles` set to the first known issue that each of them matches.

    `replayed_cut_ns` is the time of a power cut of all nodes that was tested after the run, and showed the causes.
    """
    if not any(map(_needs_explanation, causes)):  # reading the signatures takes as long as all checkers
        return tuple(causes)
    signatures = _possible_issues(recording)
    timeline = Timeline(signatures.values(), run, recording, replayed_cut_ns)
    recognized = list(causes)
    for name, signature in signatures.items():
        matches = [_Match(signature, events, timeline, run) for events in timeline.sequences(signature)]
        for index, cause in enumerate(recognized):
            if not _needs_explanation(cause):
                continue
            # The cluster has recovered from the earlier sequences, so the last one best explains an outage.
            candidates = reversed(matches) if _is_outage(cause) else matches
            if match := next((match for match in candidates if match.explains(cause)), None):
                quote = replace(match.quote, text=log_quotes.printable(match.quote.text, recording))
                recognized[index] = replace(cause, resembles=_resemblance(name, signature, quote))
            elif signature.acknowledges_unflushed and _measures_missing_flush(cause, run):
                recognized[index] = replace(cause, resembles=_resemblance(name, signature, None))
    return tuple(recognized)


def _needs_explanation(cause: RootCause) -> bool:
    is_problem = cause.verdict is Verdict.INCONCLUSIVE and cause.uncertainty is not Uncertainty.UNTESTED
    return (cause.verdict is Verdict.FAILED or is_problem) and not cause.resembles


def _possible_issues(recording: Recording) -> dict[str, Signature]:
    if not recording.state:
        return {}
    # An adapter that derives from another inherits its known issues.
    names = (recording.system.name, *(vars(base).get("name") for base in type(recording.system).__mro__))
    systems = [name for name in names if isinstance(name, str)]
    return {
        name: signature
        for name, signature in known_issues.signatures().items()
        if signature.affects(systems, recording.state.startup)
    }


def _resemblance(name: str, signature: Signature, evidence: LogQuote | None) -> Resemblance:
    return Resemblance(
        known_issue=name,
        cause=signature.cause,
        fix=signature.advice,
        loses=signature.can_lose,
        evidence=evidence,
    )


class _Match:
    """One sequence of events that matches a signature."""

    def __init__(
        self, signature: Signature, events: Sequence[Event], timeline: Timeline, run: RecordedRun
    ) -> None:
        self._signature = signature
        self._events = events
        self._timeline = timeline
        self._run = run
        quoted = [event for event, wanted in zip(events, signature.events, strict=True) if wanted.quoted]
        self.quote = next(event.quote for event in quoted or events if event.quote)

    def explains(self, cause: RootCause) -> bool:
        """Return whether a cause is a symptom of the issue, and did not appear before the issue's faults."""
        if not self._is_symptom(cause):
            return False
        if not all(map(self._can_lose, _completed(cause.lost, self._run))):
            return False
        if not cause.lost and any(at_ns < self._events[0].at_ns for at_ns in _decisive_times_ns(cause)):
            return False
        last_fault_ns = max(event.at_ns for event in self._events if event.fault)
        returns_ns = (op.return_ns for op in _completed(cause.operations, self._run))
        times_ns = (cause.lost_ns, *(line.at_ns for line in cause.lines), *returns_ns)
        # A cause without any time concerns the end of the run.
        return max(filter(None, times_ns), default=last_fault_ns) >= last_fault_ns

    def _is_symptom(self, cause: RootCause) -> bool:
        signature = self._signature
        if cause.checker == server_failures.CHECK:
            return self._explains_server(cause)
        if cause.checker == "integrity":
            return self._explains_corruption()
        if _is_outage(cause):
            return signature.outage
        if cause.lost:
            return signature.can_lose
        if cause.checker not in _SIGNS_OF_LOSS:
            return cause.wrong_data and self._explains_corruption()
        if signature.stale_reads and cause.checker in _SIGNS_OF_STALE_READ:
            return self._was_served_by_first_node(cause)
        # The waiting writes are too few to explain a finding that does not name them.
        return signature.loses not in ("nothing", "waiting writes")

    def _explains_corruption(self) -> bool:
        signature = self._signature
        if not signature.damage:
            return signature.corrupts
        inspections = self._run.state.reading.inspections
        damage = [(node, line) for node, inspection in inspections.items() for line in inspection.damage]
        own = [line for node, line in damage if node == self._events[0].node]
        is_only_damage = bool(own) and len(own) == len(damage) and not self._run.logged_corruption
        return is_only_damage and all(re.search(signature.damage, line) for line in own)

    def _explains_server(self, cause: RootCause) -> bool:
        signature = self._signature
        is_absence = cause.clause in _ABSENCES
        times_ns = _decisive_times_ns(cause)
        exits = self._run.state.incidents.unexpected_exits
        server_exit = next((ending for ending in exits if ending.at_ns in times_ns), None)
        if server_exit is None:
            return is_absence and signature.outage
        if signature.last_line and re.search(signature.last_line, server_exit.last_line):
            return True
        first = self._events[0]
        erased_ns = erasures(self._run.injections, first.node)
        if server_exit.node != first.node or any(
            first.at_ns < at_ns < server_exit.at_ns for at_ns in erased_ns
        ):
            return False
        if is_absence:
            return signature.outage and self._explains_crash_loop(server_exit)
        return bool(signature.crashed_by) and server_exit.crashed_by == signature.crashed_by

    def _explains_crash_loop(self, last_exit: UnexpectedExit) -> bool:
        """Return False if the issue ends with an error, which the server did not log at its last start."""
        error = self._signature.events[-1].log
        exits = (ending for ending in self._run.state.incidents.unexpected_exits if not ending.child)
        times_ns = (ending.at_ns for ending in exits if ending.node == last_exit.node)
        since_ns = max((at_ns for at_ns in times_ns if at_ns < last_exit.at_ns), default=0)
        return not error or self._timeline.has_logged(last_exit.node, error, since_ns=since_ns)

    def _was_served_by_first_node(self, cause: RootCause) -> bool:
        """Return whether the node of the first event answered a read of a cause after that event."""
        first = self._events[0]
        reads = (op for op in _completed(cause.operations, self._run) if not self._run.workload.writes(op))
        return any(read.node == first.node and first.at_ns <= (read.return_ns or 0) for read in reads)

    def _can_lose(self, write: Operation) -> bool:
        assert write.return_ns is not None
        match self._signature.loses:
            case "nothing":
                return False
            case "later writes":
                return write.return_ns >= self._events[0].at_ns
            case "earlier writes":
                last = self._events[-1]
                return write.return_ns <= (last.injected_ns or last.at_ns)
            case "waiting writes":
                return write.call_ns <= self.quote.at_ns <= write.return_ns
            case "any writes":
                return True
            case _:
                assert_never(self._signature.loses)


def _measures_missing_flush(cause: RootCause, run: RecordedRun) -> bool:
    """Return whether the disk log or a stall of the flushes shows that each write of a cause was not flushed."""
    if cause.checker != "copies":
        return cause.key == _UNFLUSHED_IN_REPLAY
    stalls = [fault for fault in run.injections if fault.has_effect(Effect.FLUSHES_STALLED)]
    writes = _completed(cause.operations, run)
    return bool(writes) and all(any(_ended_during(write, stall) for stall in stalls) for write in writes)


def _ended_during(operation: Operation, fault: Injection) -> bool:
    return fault.from_ns <= (operation.return_ns or 0) <= (fault.until_ns or math.inf)


def _completed(ids: str, run: RecordedRun) -> list[Operation]:
    operations = run.history.with_ids(id_ for part in ranges(ids) for id_ in part)
    return [operation for operation in operations if operation.return_ns is not None]


def _is_outage(cause: RootCause) -> bool:
    timed_out = cause.uncertainty in (Uncertainty.TIMEOUT, Uncertainty.NO_FINAL_STATE)
    return cause.checker == "liveness" or timed_out or cause.key == _FAILED_REPLAY


def _decisive_times_ns(cause: RootCause) -> list[int]:
    return [line.at_ns for line in cause.lines if line.decisive and line.at_ns is not None]
