"""Selects the faults that an explanation names. Neither a verdict nor a key depends on them.

Only a fault that began before the first evidence of a problem is a *suspect*. It must also have acted on a node
that shows the problem, have affected data that may have been replicated from another node, or have been active at
a *moment* at which the problem may have arisen. If no fault acted on those nodes, all earlier faults are suspects.
An explanation lists the suspects that are nearest to a moment, and counts the rest.

It begins with one of them, the *lead*, only if it can state evidence that sets this fault apart. A checker may
supply a lead. Otherwise there is one if only one fault acted on the nodes from the first moment to the evidence.

For example, a write is acknowledged at 6 s while n3 is down. n3 loses power every two seconds from then on, and
first reports an offset beyond the write at 22 s. At 30 s, a read shows that n3 lacks the write. The moment is
22 s, so the power cuts from 18 s to 26 s are listed. Those after 30 s are neither listed nor counted.
"""

import math
from collections.abc import Collection, Iterable, Sequence

from msgspec import Struct

from harness.api.injection import UNRELIABLE_DISK, Effect, Injection
from harness.text import listed, plural

MOST_LISTED = 5

_MOST_LISTED_WITH_LEAD = 3

STORAGE_FAULTS = (Effect.DISK_LOST, Effect.DISK_FAILED, *UNRELIABLE_DISK)
"""The effects after which a node may lack data that it had flushed, or believes to have flushed."""

_AFFECTS_DATA = (Effect.MEMORY_LOST, *STORAGE_FAULTS)


class Lead(Struct, frozen=True):
    """The fault that the evidence singles out. `reason` states that evidence in complete sentences."""

    fault: Injection
    reason: str

    @property
    def sentence(self) -> str:
        """The sentences with which an explanation begins."""
        return f"The likeliest cause is {_describe(self.fault)}. {self.reason}"


class Suspects(Struct, frozen=True, kw_only=True):
    """The faults that may have caused a problem."""

    likeliest: Sequence[Injection]
    """At most `MOST_LISTED` faults, the most likely one first."""
    omitted: int
    """The number of further suspects."""
    lead: Lead | None = None
    """Set if the evidence singles out the first of `likeliest`."""

    def explain(self, problem: str) -> str:
        """Add the suspects to the sentences about a problem. A single fault precedes them, and a list follows."""
        names = [_describe(fault) for fault in self.likeliest]
        if self.omitted:
            names.append(plural(self.omitted, "more fault" if self.lead else "other fault"))
        if not names:
            return problem
        first, *others = names
        if self.lead:
            sentences = [self.lead.sentence, problem]
            if others:
                sentences.append(f"Other faults may have contributed: {listed(others)}.")
        elif others:
            undecided = "The evidence does not single out one fault."
            sentences = [problem, undecided, f"The possible causes, likeliest first, are {listed(names)}."]
        else:
            sentences = [f"A possible cause is {first}.", problem]
        return " ".join(filter(None, sentences))


def find_suspects(
    injections: Iterable[Injection],
    nodes: Collection[str],
    moments_ns: Sequence[int],
    evident_ns: int,
    preferred: Collection[int] = (),
    *,
    lead: Lead | None = None,
) -> Suspects:
    """Return the suspects for a problem of these nodes, whose first evidence dates from `evident_ns`.

    The `lead` comes first, and then the faults with the ids `preferred`.
    """

    def distance_ns(fault: Injection) -> float:
        until_ns = fault.until_ns or math.inf
        return min(max(0, fault.from_ns - at_ns, at_ns - until_ns) for at_ns in moments_ns)

    def is_direct(fault: Injection) -> bool:
        return not _is_mild(fault) and any(affects(fault, node) for node in nodes)

    def is_indirect(fault: Injection) -> bool:
        if is_direct(fault):
            return False
        return fault.id in preferred or distance_ns(fault) == 0 or fault.has_effect(*_AFFECTS_DATA)

    earlier = [fault for fault in injections if _is_harmful(fault) and fault.from_ns <= evident_ns]
    earlier.sort(key=lambda fault: (_is_mild(fault), distance_ns(fault), -fault.from_ns))
    direct = [fault for fault in earlier if is_direct(fault)]
    # The nearest fault of each type comes first, so that many power cuts do not displace one failed flush.
    nearest_by_type = {fault.fault: fault for fault in reversed(direct)}
    direct.sort(key=lambda fault: fault is not nearest_by_type[fault.fault])
    # A node is often stopped only so that its disk can be changed.
    if direct:
        nearest = direct[0]
        direct.sort(key=lambda fault: not _changes_disk_during(fault, nearest))
    suspects = [*direct, *filter(is_indirect, earlier)] if direct else earlier
    suspects.sort(key=lambda fault: fault.id not in preferred)
    if lead is None and len(suspects) > 1:
        since_ns = min((*moments_ns, *(fault.from_ns for fault in suspects if fault.id in preferred)))
        lead = _lead_by_elimination(earlier, nodes, since_ns, evident_ns)
    if lead:
        suspects = [lead.fault, *(fault for fault in suspects if fault.id != lead.fault.id)]
    count = _MOST_LISTED_WITH_LEAD if lead else MOST_LISTED
    return Suspects(likeliest=suspects[:count], omitted=len(suspects[count:]), lead=lead)


def only_fault(
    injections: Iterable[Injection], nodes: Collection[str], since_ns: int, until_ns: int
) -> Injection | None:
    """Return the fault that acted on these nodes in an interval, or None unless there is exactly one."""
    faults = [
        fault
        for fault in injections
        if _is_harmful(fault) and any(affects(fault, node) for node in nodes)
        if fault.from_ns <= until_ns and (fault.until_ns or math.inf) >= since_ns
    ]
    return faults[0] if len(faults) == 1 and faults[0].injection_proven else None


def lead_for_exit(injections: Iterable[Injection], node: str, answered_ns: int, exit_ns: int) -> Lead | None:
    """Return the only fault that stopped a server or harmed its disk between its last answer and its exit."""
    effects = (Effect.KILLED, Effect.PARTLY_KILLED, *STORAGE_FAULTS)
    faults = [
        fault
        for fault in injections
        if fault.has_effect(*effects) and node in fault.targets and fault.from_ns <= exit_ns
    ]
    if (fault := _only_explanation(faults, [node], answered_ns, exit_ns)) is None:
        return None
    period = f"{node} answered at {_at(answered_ns)} and exited at {_at(exit_ns)}"
    return Lead(fault, f"{period}, and no other fault stopped it or harmed its disk in between.")


def _lead_by_elimination(
    faults: Sequence[Injection], nodes: Collection[str], since_ns: int, evident_ns: int
) -> Lead | None:
    if (fault := _only_explanation(faults, nodes, since_ns, evident_ns)) is None:
        return None
    when = f"from {_at(since_ns)} until" if since_ns < evident_ns else "at the time of"
    where = listed(sorted(set(nodes)))
    return Lead(fault, f"No other fault acted on {where} {when} the first evidence, at {_at(evident_ns)}.")


def _only_explanation(
    faults: Sequence[Injection], nodes: Collection[str], since_ns: int, until_ns: int
) -> Injection | None:
    """Like `only_fault`, but any other storage fault is a rival, because its effects can appear much later."""
    fault = only_fault(faults, nodes, since_ns, until_ns)
    has_rival = any(other.has_effect(*STORAGE_FAULTS) for other in faults if other is not fault)
    return None if has_rival else fault


def _changes_disk_during(fault: Injection, stop: Injection) -> bool:
    is_inside = stop.from_ns <= fault.from_ns <= (stop.until_ns or math.inf) and fault.targets == stop.targets
    return is_inside and stop.effects == (Effect.KILLED,) and fault.has_effect(*STORAGE_FAULTS)


def _is_mild(fault: Injection) -> bool:
    """A delay or a backup changes no data, so any other fault is a likelier cause."""
    return only_delays(fault) or fault.backed_up_node is not None


def _is_harmful(fault: Injection) -> bool:
    """Pinned clients can reveal a problem, but cannot cause one."""
    return not (fault.idle or fault.has_effect(Effect.PINNED))


def stall_evident_ns(injections: Iterable[Injection], stalled_ns: int, recovery_s: float) -> int:
    """Return when a stall that began at `stalled_ns` had first lasted for `recovery_s` without an active fault."""
    recovery_ns = round(recovery_s * 1e9)
    calm_ns = stalled_ns
    for fault in sorted(injections, key=lambda fault: fault.from_ns):
        if not fault.idle and fault.from_ns <= calm_ns + recovery_ns:
            calm_ns = max(calm_ns, fault.until_ns or fault.from_ns)
    return calm_ns + recovery_ns


def affects(fault: Injection, node: str | None) -> bool:
    """Return whether a fault acted on a node or on its links. Any fault may have acted on an unknown node."""
    if node is None or node in fault.targets or not fault.targets:
        return True
    return any(node in link for evidence in fault.injected for link in evidence.cut)


def only_delays(fault: Injection) -> bool:
    """Return whether a fault has no effect other than a delay."""
    return fault.effects == (Effect.SLOWED,)


def _describe(fault: Injection) -> str:
    where = f" on {'+'.join(fault.targets)}" if fault.targets else ""
    detail = f" ({fault.detail})" if fault.detail else ""
    return f"'{fault.fault}'{where} at {_at(fault.from_ns)}{detail}"


def _at(time_ns: int) -> str:
    return f"{time_ns / 1e9:.3f} s"
