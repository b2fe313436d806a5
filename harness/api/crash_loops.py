"""Decides whether servers are in a crash loop that the system is responsible for.

During recovery, Acked restarts a server that has exited, as a service manager would. The server is in a *crash
loop* if it exits at least `EXITS` times, and still exits after half of `recovery_s`. A crash loop is a failed
recovery unless `other_cause` names a possible cause outside the system. Such a cause counts for all nodes, because
a server may exit when its peers are missing.

The run uses this module to decide when to stop waiting, and the checker `liveness` uses it for the verdict.
"""

import re
from collections.abc import Sequence
from typing import NamedTuple

from harness.api.contract import Contract
from harness.api.injection import Effect, Injection
from harness.api.machine import UnexpectedExit

CLAUSE = "failed-recovery"
"""The `Diagnosis.clause` of a crash loop."""

CONTAINER = "the container"
"""The `UnexpectedExit.process` of a container. Acked records only the last line of its log."""

EXITS = 6
"""This is one more than the number of starts that systemd allows by default."""

OTHER_CAUSES = {
    "a port conflict": r"address (is )?(already )?in use|EADDRINUSE|AddrInUse|cannot assign requested"
    r"|\bport .*(in use|taken|busy|allocated)|(cannot|can't|could not|failed to|unable to) (bind|listen)",
    "a lack of memory": r"out ?of ?memory|(cannot|can't|could not|failed to|unable to) allocate|MemoryError"
    r"|bad_alloc|ENOMEM|(insufficient|not enough) memory|allocation (of .* )?failed|terminated by signal 9"
    r"|memory (exhausted|limit exceeded)",
    "a limit or an error of the host": r"no space left|ENOSPC|quota exceeded|input/output error"
    r"|read-only file system|too many open files|pthread_create failed|can't start new thread",
    "a step that an operator must take": r"-check-aof|safe.to.bootstrap|heuristic-recover"
    r"|\ban (operator|administrator)\b|(operator|manual) (action|intervention|recovery|repair|step)"
    r"|\b(run|use) .*(repair|--fix|--recover)|start (\w+ ){0,2}with --|\bmanually\b|\bby hand\b"
    r"|\b(re-?run|run|execute) .*(\brecover\b|fsck|--force)|\b(remove|delete) .*(\block|\bpid)(file)?\b"
    r"|\b(for|needs|requires) (the )?operator\b|\b(operator|administrator) must\b",
}
"""Regular expressions, which ignore case, for the messages of servers that exit through no defect of their own."""

_TIMED_OUT = re.compile(r"timed out|timeout (while )?waiting|deadline exceeded", re.IGNORECASE)
_STOPPED_FROM_OUTSIDE = {status for number in (1, 2, 9, 15, 24, 25) for status in (-number, 128 + number)}
"""SIGHUP, SIGINT, SIGKILL, SIGTERM, SIGXCPU and SIGXFSZ, also as a shell reports them."""
_NOT_EXECUTED = (126, 127)
"""The statuses with which a shell or the dynamic linker reports that it could not run a program."""

_COVERED = {
    *(Effect.KILLED, Effect.PARTLY_KILLED, Effect.MEMORY_LOST, Effect.SHUT_DOWN, Effect.STOP_TIMED_OUT),
    *(Effect.PAUSED, Effect.SLOWED, Effect.FLUSHES_STALLED, Effect.NETWORK_CUT, Effect.SWITCHED_OVER),
    Effect.PINNED,
}
"""After faults with only these effects, every server must be able to start on its own disk."""


class Crashes(NamedTuple):
    """The unexpected exits of a run, and their circumstances. `RecordedRun` describes the fields."""

    exits: Sequence[UnexpectedExit]
    contract: Contract
    injections: Sequence[Injection]
    stopped_ns: int
    recovery_s: float

    def loops(self) -> dict[str, list[UnexpectedExit]]:
        """Return the nodes in a crash loop that has no other cause, each with its exits during recovery."""
        began_ns = max((self.stopped_ns, *(fault.until_ns or 0 for fault in self.faults())))
        by_node: dict[str, list[UnexpectedExit]] = {}
        for crash in () if self.other_cause() else self.exits:
            if crash.at_ns >= began_ns:
                by_node.setdefault(crash.node, []).append(crash)
        return {
            node: exits
            for node, exits in sorted(by_node.items())
            if len(exits) >= EXITS and exits[-1].at_ns - began_ns >= self.recovery_s / 2 * 1e9
        }

    def other_cause(self) -> str | None:
        """Return what may explain the exits, or None if they are the system's own failure."""
        for crash in self.exits:
            for cause, pattern in OTHER_CAUSES.items():
                if re.search(pattern, crash.last_line, re.IGNORECASE):
                    return cause
            if crash.status in _STOPPED_FROM_OUTSIDE:
                return "a signal from outside the run, as after a lack of memory"
            if crash.process == CONTAINER:
                return "explained earlier in the container's log"
            if crash.status in _NOT_EXECUTED:
                return "a program or a library that is missing on the host"
            if crash.status >= 0 and _TIMED_OUT.search(crash.last_line):
                return "a slow start"
        for fault in self.faults():
            if not (fault.effects and _COVERED.issuperset(fault.effects)):
                return f"the fault {fault.fault}, which the guarantees are not known to cover"
            # The heal of a kill has no evidence if the server exits before Acked has seen its process.
            if not (fault.heal_proven or (fault.until_ns and fault.has_effect(Effect.KILLED))):
                return f"the fault {fault.fault}, which may not have been healed"
        if not any(all(fault.from_ns < crash.at_ns for crash in self.exits) for fault in self.faults()):
            return "unrelated to any fault"
        if self.contract.copies.quorum_shrinks and self.contract.nodes[1:]:
            return "the loss of the quorum, after which an operator must bootstrap the cluster"
        return None

    def faults(self) -> list[Injection]:
        """Return the injections that may have had an effect, except a promotion by Acked during recovery."""
        acted = (fault for fault in self.injections if not fault.idle)
        return [fault for fault in acted if not (fault.compared and fault.from_ns >= self.stopped_ns)]
