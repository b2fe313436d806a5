"""Describes servers that did not return after the faults, and decides whether the system is responsible.

The run and the backends collect two kinds of evidence. An `UnexpectedExit` records that a process ended. An
`Absence` records that a server had not resumed its work when recovery ended. The check `servers` turns both into
findings. The run also uses this module, to decide whether waiting any longer could change the verdict.

A fault is *covered* if the system's guarantees require a server to return after it. An `Injection` is the record
of one fault. It is `idle` if it certainly had no effect, and `heal_proven` if evidence confirms that it was
healed. Its field `compared` is set only for the promotion that Acked forces at the end of a run. `stopped_ns` is
the time at which the clients stopped.
"""

import enum
import re
from collections.abc import Collection, Sequence

from msgspec import Struct
from msgspec.structs import replace

from harness.api.contract import Contract
from harness.api.injection import UNRELIABLE_DISK, Effect, Injection, since_restore
from harness.api.machine import UnexpectedExit

CHECK = "servers"
"""The name of the check that reports crashes and absent servers."""

CONTAINER = "the container"
"""The `UnexpectedExit.process` of a container, which its own restart policy may start again."""

LOST_QUORUM = "the loss of the quorum, after which an operator must bootstrap the cluster"
"""What may explain the absences in a cluster whose quorum shrinks."""

AFTER_FAILOVER = "a failover, after which a former primary may refuse to start"
"""What may explain an absence after a promotion, or after clients were pinned to a primary that was not fenced."""

EXITS = 6
"""The number of exits in a crash loop. By default, systemd allows five starts."""

START_FACTOR = 10
"""A restart may take this many times as long as the first start."""

MAY_STOP_A_SERVER = (Effect.DISK_FAILED, Effect.DISK_LOST, *UNRELIABLE_DISK, Effect.CLOCK_CHANGED)
"""After a fault with one of these effects, the server on the affected node may stop or crash."""

COVERED = {
    Effect.KILLED,
    Effect.PARTLY_KILLED,
    Effect.MEMORY_LOST,
    Effect.SHUT_DOWN,
    Effect.STOP_TIMED_OUT,
    Effect.PAUSED,
    Effect.SLOWED,
    Effect.FLUSHES_STALLED,
    Effect.NETWORK_CUT,
    Effect.SWITCHED_OVER,
    Effect.PINNED,
}
"""After faults with only these effects, every server must be able to start on its own disk."""

_FAILOVER = {Effect.PROMOTED, Effect.UNFENCED}
"""After faults with these effects, an old primary may refuse to start. A running replica must still replicate."""

_STOP_SIGNALS = (1, 2, 3, 9, 15, 24, 25)
"""SIGHUP, SIGINT, SIGQUIT, SIGKILL, SIGTERM, SIGXCPU and SIGXFSZ, which come from outside the process."""

_CRASH_REPORT_NS = 10_000_000_000
"""How long a process may take to print its crash report and to exit."""

_NOT_EXECUTED = (126, 127)
"""The statuses with which a shell or the dynamic linker reports that it could not run a program."""

ROUTINE_LINE = re.compile(
    r"\b(INFO|INF|DEBUG|DBG|TRACE|NOTICE|NOTE)\b|\[(?i:info|note|notice|debug|trace)\]|^I\d{4} | I \| "
    r"|level\W{1,4}(info|debug|trace)|\"s\":\"[ID]|^(?i:info|note|notice|debug|hint|tip)\b"
)
"""Matches a log line whose level is below that of a warning."""

OPERATOR_ACTION = re.compile(
    r"-check-aof|safe.to.bootstrap|heuristic-recover"
    r"|\ban (operator|administrator)\b|(operator|manual) (action|intervention|recovery|repair|step)"
    r"|\b(run|use) .*(repair|--fix|--recover)|start (\w+ ){0,2}with --|\bmanually\b|\bby hand\b"
    r"|\b(re-?run|run|execute) .*(\brecover\b|fsck|--force)|\b(remove|delete) .*(\block|\bpid)(file)?\b"
    r"|\b(for|needs|requires) (the )?operator\b|\b(operator|administrator) must\b",
    re.IGNORECASE,
)
"""Matches an error message that asks an operator to do something before the next start."""

ABOUT_QUORUM = re.compile(r"bootstrap|quorum|\bWSREP\b", re.IGNORECASE)
"""Matches the error of a member that may have exited only because its cluster needs a bootstrap."""

FAILED_START = re.compile(r"startup process \(PID \d+\) exited with exit code")
"""PostgreSQL's report of a failed start. Under a manager such as Patroni, Acked does not see the exit itself."""

TIMED_OUT = re.compile(r"timed out|timeout (while )?waiting|deadline exceeded", re.IGNORECASE)
"""Matches the error of a server that gave up waiting. A lack of CPU time can explain only such an exit."""

TCP_PAUSE_S = 120.0
"""The longest interval between two TCP retransmissions on Linux."""

RESUME_S = 3.0
"""The extra time allowed for servers to resume work after their reconnection timeouts have expired."""


class AbsenceKind(enum.StrEnum):
    """How a server failed to resume its work."""

    EXITED = "exited"
    """The server keeps exiting, or it has exited and nothing restarts it."""
    SILENT = "silent"
    """The server does not answer."""
    NOT_REPLICATING = "not-replicating"
    """The server answers, but does not receive the writes of the primary."""
    NO_MANAGER = "no-manager"
    """The failover manager in a running container has not started. A database beside it may still answer."""


class Absence(Struct, frozen=True, kw_only=True):
    """Records that a server had not resumed its work when the recovery phase ended."""

    node: str
    """The name of the machine, or of the container of a manager or a proxy."""
    kind: AbsenceKind
    waited_s: float
    """How long Acked observed the server in this state."""
    reason: str = ""
    """The server's own explanation, such as an error from its log. Secrets must be masked."""
    started: bool = True
    """False if `ReplicaGroup` has not started the server. `reason` then says why."""
    shortage: str = ""
    """A measured shortage on the host that may explain the absence, such as "a lack of CPU time"."""
    other_cause: str = ""
    """Any other observation that may explain it, as the end of the sentence "The cause may be ..."."""
    waits_for_peer: bool = False
    """True if `other_cause` says only that the server may wait for one that keeps exiting."""


def is_same_crash(earlier: UnexpectedExit, later: UnexpectedExit) -> bool:
    """Return whether two records of one process describe a single crash."""
    has_same_cause = (earlier.crashed_by, earlier.last_line) == (later.crashed_by, later.last_line)
    return has_same_cause and later.at_ns - earlier.at_ns <= _CRASH_REPORT_NS


def with_exit(exits: Sequence[UnexpectedExit], ending: UnexpectedExit) -> tuple[UnexpectedExit, ...]:
    """Return `exits` followed by `ending`, which replaces an earlier record of the same crash.

    A backend attributes a crash report to a child if the process that it has started does not exit at once.
    The merged record has the time of the report, because a fault that began later cannot explain the crash.
    """
    earlier = [other for other in exits if (other.node, other.process) == (ending.node, ending.process)]
    if earlier and earlier[-1].child and not ending.child:
        report = earlier[-1]
        # A backend does not classify an exit during a power cut, but the report has preceded that cut.
        classified = ending
        if ending.status == report.status and not ending.crashed_by:
            classified = replace(ending, crashed_by=report.crashed_by, shortage=report.shortage)
        elif report.from_log and ending.crashed_by == "SIGABRT":
            # A handler for a fatal signal may print its report, and then abort.
            classified = replace(ending, crashed_by=report.crashed_by, last_line=report.last_line)
        if is_same_crash(report, classified):
            exits = [other for other in exits if other is not report]
            ending = replace(classified, at_ns=report.at_ns)
    return (*exits, ending)


def crash_loops(exits: Sequence[UnexpectedExit], *, since_ns: int, recovery_s: float) -> tuple[str, ...]:
    """Return the nodes whose server has exited `EXITS` times, and still exited after half of `recovery_s`.

    Only exits after `since_ns` count, which is the time at which the last fault had been healed.
    """
    times_ns: dict[str, list[int]] = {}
    for ending in exits:
        if ending.at_ns >= since_ns and not ending.child:
            times_ns.setdefault(ending.node, []).append(ending.at_ns)
    late_ns = since_ns + recovery_s / 2 * 1e9
    return tuple(
        node for node, at_ns in sorted(times_ns.items()) if len(at_ns) >= EXITS and at_ns[-1] >= late_ns
    )


def was_stopped_by_signal(ending: UnexpectedExit) -> bool:
    """Return whether a process ended because of a signal that another process or the kernel had sent."""
    if ending.status is None:
        return False
    # A shell or a container runtime reports the signal n as the status 128 + n.
    return -ending.status in _STOP_SIGNALS or ending.status - 128 in _STOP_SIGNALS


def explain_exit(ending: UnexpectedExit) -> str:
    """Return a cause other than a defect for which this exit is evidence, or "" if there is none."""
    if ending.intended:
        return "a condition in which the server is declared to exit"
    if cause := explain_by_host(ending):
        return cause
    return "a step that an operator must take" if asks_for_operator(ending) else ""


def explain_by_host(ending: UnexpectedExit) -> str:
    """Return a cause outside the server for which this exit is evidence, or "" if there is none."""
    if was_stopped_by_signal(ending):
        return "a signal from outside the server"
    if ending.status in _NOT_EXECUTED:
        return "a program or a library that is missing on the host"
    return ""


def asks_for_operator(ending: UnexpectedExit) -> bool:
    """Return whether the error of an exit asks an operator to do something before the next start."""
    return bool(OPERATOR_ACTION.search(ending.last_line)) and not ROUTINE_LINE.search(ending.last_line)


def was_healed(fault: Injection) -> bool:
    """Return whether a fault has certainly ended."""
    # The heal of a kill has no evidence if the server exits before Acked has seen its process.
    return fault.heal_proven or bool(fault.until_ns and fault.has_effect(Effect.KILLED))


def faults_before_recovery(injections: Sequence[Injection], stopped_ns: int) -> list[Injection]:
    """Return the injections that may have had an effect, except backups and a promotion during recovery."""
    effective = (fault for fault in injections if not (fault.idle or fault.backed_up_node))
    return [fault for fault in effective if not (fault.compared and fault.from_ns >= stopped_ns)]


def why_not_covered(
    node: str, kind: AbsenceKind, faults: Sequence[Injection], contract: Contract, *, absent: Collection[str]
) -> str:
    """Return why the guarantees may not require `node` to return after these faults, or "" if they do.

    `absent` contains all nodes that did not return. A fault on another node's disk or clock counts only if that
    node is among them, or if it destroyed data in a system without elections. A server may rightly refuse to
    follow a primary that has lost its data. After a restore, every server must start from the restored data.
    """
    faults = since_restore(faults)
    uncovered = [fault for fault in faults if not _is_covered(fault, node, kind, contract, absent)]
    if harmful := [fault for fault in uncovered if not _only_fails_over(fault)]:
        likeliest = max(harmful, key=lambda fault: (node in fault.targets, fault.from_ns))
        return f"the fault {likeliest.fault}, which the guarantees are not known to cover"
    if unhealed := [fault for fault in faults if not was_healed(fault)]:
        return f"the fault {unhealed[0].fault}, which may not have been healed"
    if uncovered:
        return AFTER_FAILOVER
    if contract.copies.quorum_shrinks and len(contract.nodes) > 1:
        return LOST_QUORUM
    return ""


def _only_fails_over(fault: Injection) -> bool:
    return fault.has_effect(*_FAILOVER) and set(fault.effects or ()) <= COVERED | _FAILOVER


def _is_covered(
    fault: Injection, node: str, kind: AbsenceKind, contract: Contract, absent: Collection[str]
) -> bool:
    """Return whether `node` must return despite this fault. A fault without declared effects is never covered."""
    if not fault.effects or contract.storage.untolerated([fault]):
        return False
    effects = set(fault.effects) - COVERED
    if kind is AbsenceKind.NOT_REPLICATING:
        # The server has started, so it has survived a failed disk, and the adapter has rejoined an erased one.
        erasure = (Effect.DISK_LOST, Effect.REMOVED)
        return effects <= {*_FAILOVER, *erasure, Effect.DISK_FAILED, Effect.CLOCK_CHANGED}
    effects.discard(Effect.REMOVED)
    if not effects:
        return True
    if not effects.issubset(MAY_STOP_A_SERVER) or {node, *absent}.intersection(fault.targets):
        return False
    destroys_data = fault.has_effect(Effect.DISK_LOST, *UNRELIABLE_DISK)
    return not destroys_data or contract.failover.election_terms


def reconnection_s(contract: Contract, injections: Sequence[Injection], stopped_ns: int) -> float:
    """Return how long replicas may need to reconnect, counted from the start of the recovery phase.

    Because of TCP's exponential backoff, reconnecting after a partition may take as long as the partition lasted.
    The result is 0 if no fault was healed, or if the contract states no time for reconnecting.
    """
    recovery_began_s = stopped_ns / 1e9
    reachable_s = []
    for fault in injections:
        if fault.until_ns and not fault.idle:
            until_s = fault.until_ns / 1e9
            recovery_began_s = max(recovery_began_s, until_s)
            backoff_s = min(until_s - fault.from_ns / 1e9, TCP_PAUSE_S)
            reachable_s.append(until_s + backoff_s if fault.has_effect(Effect.NETWORK_CUT) else until_s)
    if not (reachable_s and contract.failover.reconnect_s):
        return 0.0
    return max(reachable_s) + contract.failover.reconnect_s + RESUME_S - recovery_began_s
