"""Evaluates the conditions which show that a fault, and above all a disk fault, reached what it is meant to test.

A disk error alone is not enough. A full disk may refuse only the preallocation of the next log file, while the
server goes on writing to the current one. A server that restarts after a failed flush may still be starting when
the power is cut, and so never appends to its damaged log.
"""

from dataclasses import replace
from itertools import groupby, pairwise

from harness.api.fault_scenario import SOME_WRITES
from harness.api.injection import Effect, Injection
from harness.api.runbook import POWER_CUT
from harness.api.system import Role
from harness.history.operation import Outcome
from harness.record.result import PreconditionResult
from harness.run.steps.window import Window, has_caught_up
from harness.text import plural

_STOPPED_S = 1.0
"""The shortest time without an acknowledgement after which writes count as stopped."""


def took_effect(window: Window) -> PreconditionResult:
    """Check that the evidence shows an effect on at least `count` targets."""
    injection = window.injection
    affected = injection.confirmed_targets
    missed = ", ".join(node for node in injection.intended_targets if node not in affected)
    if missed and len(affected) < window.condition.count:
        text = f"nothing shows that {injection.phrase} affected the server on {missed}"
        return window.fact(text, met=False)
    servers = "servers" if len(affected) > 1 else "server"
    text = f"{injection.phrase} affected the {servers} on {', '.join(affected)}"
    return window.counted(text, len(affected))


def interrupted(window: Window) -> PreconditionResult:
    """Check that a node crashed while its backup ran. That depends on timing, so a miss is only not tested."""
    backup = window.injection
    has_succeeded = backup.backed_up_node is not None
    nodes = set(backup.intended_targets)
    for crash in window.observed.injections:
        is_crash = crash.injection_proven and crash.has_effect(Effect.KILLED, Effect.PARTLY_KILLED)
        if not is_crash or nodes.isdisjoint(crash.targets):
            continue
        # A backup can fail before the fault has confirmed the crash. One that succeeded may have preceded it.
        crashed_ns = (crash.injected_ns or 0) if has_succeeded else crash.from_ns
        if backup.from_ns <= crash.from_ns and crashed_ns <= (backup.injected_ns or 0):
            after_ms = (crash.from_ns - backup.from_ns) / 1e6
            outcome = "reported success" if has_succeeded else "failed"
            text = (
                f"{', '.join(sorted(nodes))} crashed {after_ms:,.0f} ms into a backup, which then {outcome}"
            )
            return window.fact(text, met=True)
    return window.impossible("a crash during a backup was not tested, because the backup ended too soon")


def needed_room(window: Window) -> PreconditionResult:
    """Check that a server needed more space while its disk was full.

    If it acknowledged `count` writes and the full disk had no effect, the scenario is not applicable.
    """
    nodes = ", ".join(window.injection.intended_targets)
    count = len(window.acknowledged())
    if window.injection.idle and count >= window.condition.count:
        text = f"{nodes} acknowledged {plural(count, 'write')} on its full disk, and needed no new space"
        text += "; a larger `key_bytes` in the adapter makes each write need more"
        return window.fact(text, met=False, applies=False)
    if window.injection.injection_proven:
        return window.fact(
            f"{', '.join(window.injection.confirmed_targets)} needed more space on its full disk", met=True
        )
    return took_effect(window)


def ran_out_of_room(window: Window) -> PreconditionResult:
    """Check that a full disk kept the server from accepting writes."""
    if window.exits(window.injection.from_ns) or _has_stopped_writes(window):
        return window.fact(f"the full disk of {window.who} stopped writes", met=True)
    count = len(_acknowledged_ns(window, window.injection.from_ns, window.until_ns))
    writes = f"{plural(count, 'write')} were acknowledged" if count != 1 else "1 write was acknowledged"
    if any(evidence.refused_space for evidence in window.injection.injected):
        text = f"the full disk of {window.who} refused a request, but stopped no write: {writes}"
        return window.fact(f"{text}; use smaller log files", met=False, applies=False)
    text = f"{window.who} needed no new space on its full disk while {writes}"
    return window.impossible(text) if count >= window.condition.count else window.fact(text, met=False)


def _has_stopped_writes(window: Window) -> bool:
    """Return whether several writes in a row were not acknowledged, or none was for a long time."""
    ended = sorted(window.ended(), key=window.end_ns)
    for is_acknowledged, streak in groupby(write.outcome is Outcome.OK for write in ended):
        if not is_acknowledged and len(list(streak)) >= SOME_WRITES:
            return True
    moments_ns = (window.from_ns, *_acknowledged_ns(window, window.from_ns, window.until_ns), window.until_ns)
    longest_s = max(later - earlier for earlier, later in pairwise(moments_ns)) / 1e9
    return longest_s >= max(_STOPPED_S, window.observed.blocked_s)


def _acknowledged_ns(window: Window, from_ns: int, until_ns: int) -> list[int]:
    """Return when any node acknowledged a write in this period, in order."""
    returns_ns = (write.return_ns for write in window.observed.writes if write.outcome is Outcome.OK)
    return sorted(at_ns for at_ns in returns_ns if at_ns is not None and from_ns <= at_ns <= until_ns)


def stored_again(window: Window) -> PreconditionResult:
    """Check that each node has stored new writes after a disk error, or has had the opportunity."""
    results = [_stored_again_on(replace(window, nodes=(node,))) for node in window.nodes]
    unmet = [result for result in results if not result.met]
    text = "; ".join(result.text for result in unmet or results)
    return window.fact(f"{window.when}, {text}", met=bool(results) and not unmet)


def _stored_again_on(window: Window) -> PreconditionResult:
    node = window.who
    if _has_new_writes(window):
        return window.fact(f"{node} stored new writes", met=True)
    # A server that is still loading its data may answer, but has neither a role nor an offset.
    ready = [sample for sample in window.answers if sample.role is not Role.UNKNOWN or sample.offset]
    ready_s = (window.until_ns - ready[0].at_ns) / 1e9 if ready else 0.0
    if ready_s >= window.condition.seconds:
        return window.fact(f"{node} was responsive for {ready_s:.1f} s, but stored no new write", met=True)
    error_ns = window.injection.from_ns
    exits = [end for end in window.exits(error_ns) if not end.child]
    if len(exits) > 1 or any(end.at_ns >= window.from_ns for end in exits):
        return window.fact(f"{node} exited instead of storing new writes", met=True)
    took_s = window.seconds(window.until_ns)
    is_starting = bool(exits) and not window.answers
    if not is_starting and took_s >= window.condition.seconds + window.observed.start_s:
        return window.fact(f"{node} ran for {took_s:.1f} s, but never resumed its work", met=True)
    return window.fact(f"{node} had not stored a new write within {took_s:.1f} s", met=False)


def _has_new_writes(window: Window) -> bool:
    """Return whether `count` new writes were acknowledged, and the window's only node has caught up since."""
    returns_ns = sorted(window.end_ns(write) for write in window.ended() if write.outcome is Outcome.OK)
    if len(returns_ns) < window.condition.count:
        return False
    later = replace(window, from_ns=returns_ns[window.condition.count - 1])
    # The lag is only a lower bound, so the node's log must also have changed.
    offsets = {sample.offset for sample in window.answers if sample.offset is not None}
    return len(offsets) != 1 and has_caught_up(later)


def torn(window: Window) -> PreconditionResult:
    """Check that power cuts tore `count` writes. If clients wrote while they waited in vain, none can."""
    cuts = [injection for injection in _begun_in(window) if injection.fault == POWER_CUT]
    count = sum(evidence.torn_writes for cut in cuts for evidence in cut.healed)
    if count:
        return window.counted(f"power cuts tore {plural(count, 'write')}", count)
    if not window.observed.waits_for_tears:
        return window.impossible("torn writes were not tested, because this backend cannot wait for one")
    writes = _writes_during(window, cuts)
    if writes >= SOME_WRITES:
        return window.impossible(
            f"torn writes were not tested, because none of the server's {writes:,} writes could be torn"
        )
    return window.fact(f"no write was torn, and the power cuts met only {plural(writes, 'write')}", met=False)


def shortened(window: Window) -> PreconditionResult:
    """Check that full disks shortened `count` writes. One that met enough writes shows that none can."""
    fillings = [injection for injection in _begun_in(window) if injection.fault == "disk-full"]
    evidence_items = [evidence for filling in fillings for evidence in filling.injected]
    count = sum(evidence.short_writes for evidence in evidence_items)
    if count:
        return window.counted(f"full disks shortened {plural(count, 'write')}", count)
    if not window.observed.counts_short_writes:
        return window.impossible("short writes were not tested, because this backend cannot show one")
    if any(evidence.refused_space for evidence in evidence_items):
        return window.impossible(
            "short writes were not tested, because the server left none on its full disk"
        )
    writes = sum(
        len(_acknowledged_ns(window, filling.from_ns, filling.healing_ns or window.until_ns))
        for filling in fillings
    )
    if writes >= SOME_WRITES:
        return window.impossible(
            f"short writes were not tested, because {writes:,} writes needed no new space"
        )
    text = f"no write was shortened, and the full disks met only {plural(writes, 'write')}"
    return window.fact(text, met=False)


def _begun_in(window: Window) -> list[Injection]:
    return [injection for injection in window.observed.injections if injection.from_ns >= window.from_ns]


def _writes_during(window: Window, cuts: list[Injection]) -> int:
    """Return how many writes were acknowledged while these power cuts were waiting for their moment."""
    return sum(len(_acknowledged_ns(window, cut.from_ns, cut.injected_ns or 0)) for cut in cuts)
