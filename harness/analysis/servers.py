"""The check `servers`, which reports servers that crashed, did not return, or did not replicate again.

An *absence* is a server that kept exiting, stayed silent or did not replicate until the recovery phase ended.
No adapter or scenario can deselect this check. It has a result only if a run recorded an exit or an absence.

Each unexpected exit is classified by the first of these rules that applies:

1. A fault had affected the disk or the clock of the same node. A crash is then tolerated and counted, and an
   orderly or intended exit is no finding. A power cut is not such a fault. This rule does not apply if a signal
   such as SIGKILL ended the process, because a failed disk sends none. A restore permits no crash.
2. A measured shortage on the host explains the exit. The run is inconclusive.
3. The adapter declares the exit as intended. It is no finding.
4. A fatal signal, a panic or a failed assertion ended the process. This is a violation.
5. The exit is part of normal operation: a fault killed a process that this one needs, the server's own manager
   or entry point stopped and restarted it, or it failed to start until the adapter repaired it.
   It is no finding.
6. Any other exit makes the run inconclusive. In a simulation it is a violation, because nothing else can cause it.

An absence is a violation if the guarantees cover the faults, and nothing else may explain it. If no node can
return the data (see `unreadable`), the server's own reasons explain nothing: neither an intended exit, nor a
request for an operator, nor a disk error that the guarantees cover.

The *clause* of a finding is the name of the rule that it falls under, such as `crash`. Its *signature* says how
the process ended and with which error. Both are part of the finding's key, and exits with the same clause and
signature are reported as one finding.
"""

import math
import re
from collections.abc import Iterator, Sequence
from itertools import takewhile

from harness.analysis import unreadable
from harness.api import server_failures
from harness.api.checker import (
    CheckResult,
    Diagnosis,
    ExplanationLine,
    Finding,
    RecordedRun,
    decisive,
    in_order,
    result_of,
)
from harness.api.injection import Effect, Injection, since_restore
from harness.api.machine import MACHINE, UnexpectedExit
from harness.api.server_failures import CHECK, CONTAINER, MAY_STOP_A_SERVER, Absence, AbsenceKind
from harness.api.suspects import Suspects, find_suspects, lead_for_exit, stall_evident_ns
from harness.text import plural
from harness.verdict import Verdict, merge

CRASH = "crash"
TOLERATED_CRASH = "tolerated-crash"
HOST_SHORTAGE = "host-shortage"
UNEXPLAINED_EXIT = "unexplained-exit"
UNEXPLAINED_ABSENCE = "unexplained-absence"

ABSENCE_CLAUSES = {
    AbsenceKind.EXITED: "failed-recovery",
    AbsenceKind.SILENT: "no-answer",
    AbsenceKind.NOT_REPLICATING: "replication-stopped",
    AbsenceKind.NO_MANAGER: "no-manager",
}
"""The clause of the violation for each kind of absence."""

_EXIT_VERDICTS = {
    CRASH: Verdict.FAILED,
    TOLERATED_CRASH: Verdict.PASSED,
    HOST_SHORTAGE: Verdict.INCONCLUSIVE,
    UNEXPLAINED_EXIT: Verdict.INCONCLUSIVE,
}

_KEY_WORDS = 10
_NOT_IN_KEYS = re.compile(
    r"[\w.@-]*/[\w.@/-]*|\w*\d\w*|\b[a-f]{6,}\b"
    r"|\b(Mon|Tue|Wed|Thu|Fri|Sat|Sun|Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec|UTC)\b"
)
"""Paths, numbers, node names, ids and dates, which differ between two occurrences of the same error."""
_SOURCE_FILE = re.compile(r"[\w.@/-]*/(\w+)\.(?:rs|go|c|cc|cpp|h|java|py|erl)\b")
_BEFORE_MESSAGE = re.compile(
    r'^.*"msg":|^.*?(\b(panic|fatal( error)?|error)[]:]|\bpanicked at |\bduring boot )', re.IGNORECASE
)


def check_servers(run: RecordedRun, *, acknowledged: int) -> CheckResult:
    """Classify the exits and the absences of a run. `acknowledged` is the number of acknowledged writes."""
    findings = list(_absence_findings(run, acknowledged))
    findings += _exit_findings(run)
    verdict = merge((Verdict.PASSED, *(finding.verdict for finding in findings)))
    titles = (finding.title for finding in findings if finding.verdict is verdict)
    summary = next(titles, f"{plural(len(run.state.incidents.unexpected_exits), 'exit')}, but no crash")
    tolerated = [
        server_exit
        for server_exit in run.state.incidents.unexpected_exits
        if _classify_exit(run, server_exit) == TOLERATED_CRASH
    ]
    return result_of(CHECK, summary, findings, statistics={"tolerated_crashes": len(tolerated)})


def _classify_exit(run: RecordedRun, server_exit: UnexpectedExit) -> str | None:
    """Return the clause of the finding for an exit, or None if the exit is no finding."""
    if _permitting_fault(run, server_exit):
        return TOLERATED_CRASH if server_exit.crashed_by and not server_exit.intended else None
    if server_exit.shortage:
        return HOST_SHORTAGE
    if server_exit.intended:
        return None
    # Acked causes a SIGPIPE if it kills the reader of a pipe.
    if server_exit.crashed_by and not (
        server_exit.crashed_by == "SIGPIPE" and _is_during_kill(run, server_exit)
    ):
        return CRASH
    if not _has_started(run) or _is_normal_operation(run, server_exit):  # a failed start is the run's error
        return None
    return UNEXPLAINED_EXIT if run.external_kills_possible else CRASH


def _has_started(run: RecordedRun) -> bool:
    # The sampling of statuses begins with the clients.
    return bool(run.state.startup.first_primary if run.contract.has_primary else run.statuses)


def _permitting_fault(run: RecordedRun, server_exit: UnexpectedExit) -> Injection | None:
    """Return the last fault after which the server on this node may stop."""
    if run.external_kills_possible and server_failures.was_stopped_by_signal(server_exit):
        return None
    faults: Sequence[Injection] = [fault for fault in run.injections if fault.from_ns <= server_exit.at_ns]
    if server_exit.crashed_by:
        faults = since_restore(faults)
    for fault in reversed(faults):
        if set(fault.effects or ()).isdisjoint(MAY_STOP_A_SERVER):
            continue
        # A server can notice a fault without a failed request, for example by asking for the free space.
        if server_exit.node in fault.targets or (
            server_exit.node in fault.spared and _is_active(fault, server_exit.at_ns)
        ):
            return fault
    return None


def _is_active(fault: Injection, at_ns: int) -> bool:
    return fault.from_ns <= at_ns and (fault.until_ns is None or at_ns <= fault.until_ns)


def _kills_of(run: RecordedRun, node: str) -> list[Injection]:
    kills = (fault for fault in run.injections if fault.has_effect(Effect.KILLED, Effect.PARTLY_KILLED))
    return [kill for kill in kills if node in kill.targets]


def _is_during_kill(run: RecordedRun, server_exit: UnexpectedExit) -> bool:
    kills = _kills_of(run, server_exit.node)
    return any(kill.from_ns <= server_exit.at_ns <= (kill.healing_ns or server_exit.at_ns) for kill in kills)


def _is_normal_operation(run: RecordedRun, server_exit: UnexpectedExit) -> bool:
    """Return whether rule 5 in the module's docstring explains an exit."""
    if server_exit.process == MACHINE:
        return False
    if _is_during_kill(run, server_exit):
        return True
    if server_exit.process == CONTAINER:
        # An entry point may start the server, prepare it, and shut it down before it starts it for good.
        was_started_again = any(kill.from_ns < server_exit.at_ns for kill in _kills_of(run, server_exit.node))
        return not server_exit.child or (server_exit.status == 0 and was_started_again)
    next_fault_ns = min(
        (fault.from_ns for fault in _kills_of(run, server_exit.node) if fault.from_ns > server_exit.at_ns),
        default=math.inf,
    )
    if server_failures.was_stopped_by_signal(server_exit):
        # Only a manager can have brought the server back before Acked started it.
        return server_exit.node not in run.state.incidents.restarted and _answered(
            run, server_exit.node, server_exit.at_ns, next_fault_ns
        )
    repairs = (repair for repair in run.state.incidents.repairs if repair.node == server_exit.node)
    return _was_starting(run, server_exit) and any(
        server_exit.at_ns <= repair.at_ns < next_fault_ns for repair in repairs
    )


def _was_starting(run: RecordedRun, server_exit: UnexpectedExit) -> bool:
    """Return whether a server exited after a restart, before it had answered."""
    restarts_ns = [kill.healing_ns for kill in _kills_of(run, server_exit.node) if kill.healing_ns]
    restart_ns = max((at_ns for at_ns in restarts_ns if at_ns <= server_exit.at_ns), default=None)
    return restart_ns is not None and not _answered(run, server_exit.node, restart_ns, server_exit.at_ns)


def _answered(run: RecordedRun, node: str, from_ns: int, until_ns: float) -> bool:
    return any(
        sample.node == node and sample.role and from_ns < sample.at_ns < until_ns for sample in run.statuses
    )


def _exit_findings(run: RecordedRun) -> Iterator[Finding]:
    groups: dict[tuple[str, str], list[UnexpectedExit]] = {}
    for server_exit in run.state.incidents.unexpected_exits:
        clause = _classify_exit(run, server_exit)
        if clause and not _is_reported_as_absence(run, server_exit, clause):
            signature = "" if clause == HOST_SHORTAGE else _signature(server_exit)
            groups.setdefault((clause, signature), []).append(server_exit)
    for (clause, signature), exits in groups.items():
        first = exits[0]
        suspects = _suspects_of_exit(run, first)
        faults = suspects.likeliest
        verb = "crashed" if clause in (CRASH, TOLERATED_CRASH) else "stopped"
        title = f"a server {verb}: {first.description}"
        sentence = _explain_exit_finding(run, first, clause)
        if len(exits) > 1:
            nodes = _names([server_exit.node for server_exit in exits])
            sentence += f" This happened {len(exits)} times, on {nodes}."
        if clause == CRASH:
            sentence = suspects.explain(sentence)
        outcome = decisive(first.at_ns, first.description, signature)
        diagnosis = Diagnosis(
            clause=clause,
            title=title,
            sentence=sentence,
            lines=in_order((*(_fault_line(fault, first.node) for fault in faults), outcome)),
            injections=tuple(fault.id for fault in faults),
            possible_causes=("retention/readable-disk",),
        )
        yield Finding(verdict=_EXIT_VERDICTS[clause], title=title, diagnosis=diagnosis)


def _is_reported_as_absence(run: RecordedRun, server_exit: UnexpectedExit, clause: str) -> bool:
    """Return whether the finding for a crash loop already covers this exit."""
    for absence in run.state.recovery.absences:
        if absence.kind is AbsenceKind.EXITED and absence.node == server_exit.node:
            last = _last_exit(run, absence)
            same_error = last is not None and _signature(last) == _signature(server_exit)
            is_violation = _classify_absence(run, absence)[0] in ABSENCE_CLAUSES.values()
            return same_error and (is_violation or clause not in (CRASH, TOLERATED_CRASH))
    return False


def _explain_exit_finding(run: RecordedRun, server_exit: UnexpectedExit, clause: str) -> str:
    if fault := _permitting_fault(run, server_exit):
        return f"A server may stop after {fault.fault} on its own node, so this is no violation."
    if clause == HOST_SHORTAGE:
        return f"The cause may be {server_exit.shortage}."
    if clause == CRASH:
        return f"No fault had affected the disk or the clock of {server_exit.node}."
    if cause := server_failures.explain_exit(server_exit):
        return f"The cause may be {cause}."
    return "Acked does not know why. If the server exits by design, declare that in `intended_exits`."


def _signature(server_exit: UnexpectedExit) -> str:
    """Return the end of the finding's key: how the process ended, and the first words of its error."""
    if server_exit.crashed_by.startswith("SIG"):  # the last output before a signal is arbitrary
        return server_exit.crashed_by.lower()
    if server_failures.was_stopped_by_signal(server_exit):
        return "signal"
    return f"{server_exit.crashed_by or 'exit'}/{_key_words(server_exit.last_line)}"


def _key_words(line: str) -> str:
    message = _BEFORE_MESSAGE.sub("", line, count=1)
    message = _NOT_IN_KEYS.sub(" ", _SOURCE_FILE.sub(r"\1", message))
    # Without a last component, the key would also match every other error as a known finding.
    words = re.findall(r"[a-z]{2,}", message.lower())[:_KEY_WORDS] or ["no-message"]
    return "-".join(words)


def _absence_findings(run: RecordedRun, acknowledged: int) -> Iterator[Finding]:
    groups: dict[object, list[Absence]] = {}
    for absence in run.state.recovery.absences:
        if absence in _held_back(run):
            continue
        similarity = (
            absence.kind,
            absence.started,
            _classify_absence(run, absence),
            _absence_signature(run, absence),
        )
        groups.setdefault(similarity, []).append(absence)
    for absences in groups.values():
        yield _absence_finding(run, absences, acknowledged)


def _held_back(run: RecordedRun) -> list[Absence]:
    """Return the servers that Acked has not started only because the source of their data keeps exiting."""
    absences = run.state.recovery.absences
    if not any(absence.kind is AbsenceKind.EXITED for absence in absences):
        return []
    return [absence for absence in absences if absence.waits_for_peer and not absence.started]


def _absence_finding(run: RecordedRun, absences: Sequence[Absence], acknowledged: int) -> Finding:
    """Return one finding for several servers that are absent in the same way."""
    first = absences[0]
    last_exit = _last_exit(run, first)
    clause, cause = _classify_absence(run, first)
    title = _describe_absences(first, _names([absence.node for absence in absences]))
    if run.final_primary is None and not run.state.reading.read_through and acknowledged:
        title += f", which left {plural(acknowledged, 'acknowledged write')} unreadable"
    exit_description = last_exit.description if last_exit else ""
    if reason := "; ".join(filter(None, (first.reason, exit_description))):
        title += f": {reason}"
    signature = _absence_signature(run, first)
    suspects = _suspects_of(run, first)
    if cause:
        sentence = f"The cause may be {cause}."
        signature = f"{first.kind}/{signature}".removesuffix("/")
    else:
        sentence = "The servers worked before the faults, and the guarantees cover these faults."
        if any(fault.has_restored for fault in run.injections):
            sentence = "The cluster was restored from a backup that had reported success, and must be usable."
        sentence = suspects.explain(sentence)
        if last_exit and server_failures.asks_for_operator(last_exit):
            sentence += " The server asks for a step that is not among the repairs that Acked was given."
    if first.kind is AbsenceKind.EXITED and (waiting := [absence.node for absence in _held_back(run)]):
        sentence += f" Without {first.node}, Acked could not rebuild {_names(waiting)}."
    faults = suspects.likeliest
    outcome = decisive(last_exit.at_ns if last_exit else None, reason or title, signature)
    diagnosis = Diagnosis(
        clause=clause,
        title=title,
        sentence=sentence,
        lines=in_order((*(_fault_line(fault, first.node) for fault in faults), outcome)),
        injections=tuple(fault.id for fault in faults),
    )
    return Finding(
        verdict=Verdict.INCONCLUSIVE if cause else Verdict.FAILED, title=title, diagnosis=diagnosis
    )


def _absence_signature(run: RecordedRun, absence: Absence) -> str:
    if last_exit := _last_exit(run, absence):
        return _signature(last_exit)
    return f"exit/{_key_words(absence.reason)}" if absence.kind is AbsenceKind.EXITED else ""


def _describe_absences(absence: Absence, nodes: str) -> str:
    kind = absence.kind
    waited_s = absence.waited_s
    if not absence.started:
        return f"the recovery failed, because Acked could not start {nodes} again"
    if kind is AbsenceKind.EXITED:
        return f"the recovery failed, because {nodes} kept exiting"
    if kind is AbsenceKind.SILENT:
        return f"the recovery failed, because {nodes} did not answer for {waited_s:.0f} s"
    if kind is AbsenceKind.NO_MANAGER:
        return f"the failover manager in {nodes} did not return within {waited_s:.0f} s"
    return f"{nodes} did not replicate again within {waited_s:.0f} s"


def _classify_absence(run: RecordedRun, absence: Absence) -> tuple[str, str]:
    """Return the clause of the finding, and what may explain the absence. The latter is "" for a violation."""
    # A server may exit or wait because a peer is missing, so the explanations of all absent servers count.
    down = [other for other in run.state.recovery.absences if other.kind is not AbsenceKind.NOT_REPLICATING]
    related = [absence, *down]
    exits = list(filter(None, (_last_exit(run, other) for other in related)))
    # A server may be silent until its cluster has a quorum, which more CPU time would not have given it.
    looping = [other for other in down if other.kind is AbsenceKind.EXITED]
    may_await_quorum = absence.kind is AbsenceKind.SILENT and looping and run.final_primary is None
    shortages = [other.shortage for other in looping] if may_await_quorum else [absence.shortage]
    shortages += (server_exit.shortage for server_exit in exits)
    if absence.kind is AbsenceKind.EXITED and absence.node in run.derived(unreadable.responsible_nodes):
        uncovered = server_failures.LOST_QUORUM if _may_need_bootstrap(run, exits) else ""
        causes = [other.other_cause for other in related if not other.waits_for_peer]
        causes += [other.shortage for other in related]
        causes += map(server_failures.explain_by_host, exits)
    else:
        uncovered = server_failures.why_not_covered(
            absence.node, absence.kind, _faults(run), run.contract, absent=[other.node for other in down]
        )
        causes = [other.other_cause or other.shortage for other in related]
        causes += map(server_failures.explain_exit, exits)
    if uncovered is server_failures.AFTER_FAILOVER:  # what was observed says more than this mere possibility
        return UNEXPLAINED_ABSENCE, next(filter(None, causes), uncovered)
    if uncovered:
        return UNEXPLAINED_ABSENCE, uncovered
    if shortage := next(filter(None, shortages), ""):
        return HOST_SHORTAGE, shortage
    if cause := next(filter(None, causes), ""):
        return UNEXPLAINED_ABSENCE, cause
    return ABSENCE_CLAUSES[absence.kind], ""


def _may_need_bootstrap(run: RecordedRun, exits: Sequence[UnexpectedExit]) -> bool:
    """Return whether a cluster whose quorum shrinks has a member that might start if it were bootstrapped."""
    if not run.contract.copies.quorum_shrinks or len(run.contract.nodes) == 1:
        return False
    unable = {ending.node for ending in exits if not server_failures.ABOUT_QUORUM.search(ending.last_line)}
    return not unable.issuperset(run.contract.nodes)


def _last_exit(run: RecordedRun, absence: Absence) -> UnexpectedExit | None:
    if absence.kind is not AbsenceKind.EXITED:
        return None
    return next(
        (
            server_exit
            for server_exit in reversed(run.state.incidents.unexpected_exits)
            if server_exit.node == absence.node
        ),
        None,
    )


def _faults(run: RecordedRun) -> list[Injection]:
    return server_failures.faults_before_recovery(run.injections, run.stopped_ns)


def _suspects_of_exit(run: RecordedRun, server_exit: UnexpectedExit) -> Suspects:
    node = server_exit.node
    exit_ns = server_exit.at_ns
    faults = _faults(run)
    answers_ns = [sample.at_ns for sample in run.statuses if sample.node == node and sample.role]
    answered_ns = max((at_ns for at_ns in answers_ns if at_ns < exit_ns), default=None)
    lead = None if answered_ns is None else lead_for_exit(faults, node, answered_ns, exit_ns)
    return find_suspects(faults, [node], [exit_ns], exit_ns, lead=lead)


def _suspects_of(run: RecordedRun, absence: Absence) -> Suspects:
    """Return the faults around the time at which an absent server last worked."""
    faults = _faults(run)
    answers = [sample for sample in run.statuses if sample.node == absence.node and sample.role]
    if not answers:
        return find_suspects(faults, [absence.node], [run.stopped_ns], run.stopped_ns)
    last = answers[-1]
    if absence.kind is AbsenceKind.NOT_REPLICATING and last.offset is not None:
        *_, last = takewhile(lambda sample: sample.offset == answers[-1].offset, reversed(answers))
    evident_ns = stall_evident_ns(faults, last.at_ns, run.recovery_s)
    lead = None
    if last_exit := _last_exit(run, absence):
        for server_exit in run.state.incidents.unexpected_exits:
            is_same = server_exit.node == absence.node and _signature(server_exit) == _signature(last_exit)
            if is_same and server_exit.at_ns > last.at_ns:
                evident_ns = min(evident_ns, server_exit.at_ns)
                lead = lead or _suspects_of_exit(run, server_exit).lead
    return find_suspects(faults, [absence.node], [last.at_ns], evident_ns, lead=lead)


def _fault_line(fault: Injection, node: str) -> ExplanationLine:
    text = f"{fault.fault} of {_names(fault.targets)}" if fault.targets else fault.fault
    for evidence in fault.injected:
        if evidence.node == node and evidence.remark:
            text += f" ({evidence.remark})"
    return ExplanationLine(fault.from_ns, text)


def _names(nodes: Sequence[str]) -> str:
    return ", ".join(sorted(set(nodes)))
