"""Selects the faults that an explanation names. Neither a verdict nor a key depends on them.

Only a fault that began before the first evidence of a problem is a *suspect*. It must also have acted on a node
that shows the problem, have affected data that may have been replicated from another node, or have been active at
a *moment* at which the problem may have arisen. If no fault acted on those nodes, all earlier faults are suspects.
Acked can rarely tell which one is the cause, so it lists those that are nearest to a moment, and counts the rest.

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

_AFFECTS_DATA = (Effect.MEMORY_LOST, Effect.DISK_LOST, Effect.DISK_FAILED, *UNRELIABLE_DISK)


class Suspects(Struct, frozen=True, kw_only=True):
    """The faults that may have caused a problem."""

    likeliest: Sequence[Injection]
    """At most `MOST_LISTED` faults, the most likely one first."""
    omitted: int
    """The number of further suspects."""

    @property
    def sentence(self) -> str:
        """A sentence that lists the faults in time order, or "" if there are none."""
        names = [_describe(fault) for fault in sorted(self.likeliest, key=lambda fault: fault.from_ns)]
        if self.omitted:
            names.append(plural(self.omitted, "other fault"))
        if not names:
            return ""
        subject = "The possible causes are" if len(names) > 1 else "A possible cause is"
        return f"{subject} {listed(names)}."


def find_suspects(
    injections: Iterable[Injection],
    nodes: Collection[str],
    moments_ns: Sequence[int],
    evident_ns: int,
    preferred: Collection[int] = (),
) -> Suspects:
    """Return the suspects for a problem of these nodes, whose first evidence dates from `evident_ns`.

    The faults with the ids `preferred` come first.
    """

    def distance_ns(fault: Injection) -> float:
        until_ns = fault.until_ns or math.inf
        return min(max(0, fault.from_ns - at_ns, at_ns - until_ns) for at_ns in moments_ns)

    def is_direct(fault: Injection) -> bool:
        return not only_delays(fault) and any(affects(fault, node) for node in nodes)

    def is_indirect(fault: Injection) -> bool:
        if is_direct(fault):
            return False
        return fault.id in preferred or distance_ns(fault) == 0 or fault.has_effect(*_AFFECTS_DATA)

    # Pinned clients can reveal a problem, but cannot cause one.
    harmful = (fault for fault in injections if not (fault.idle or fault.has_effect(Effect.PINNED)))
    earlier = [fault for fault in harmful if fault.from_ns <= evident_ns]
    earlier.sort(key=lambda fault: (only_delays(fault), distance_ns(fault), -fault.from_ns))
    direct = [fault for fault in earlier if is_direct(fault)]
    # The nearest fault of each type comes first, so that many power cuts do not displace one failed flush.
    nearest_by_type = {fault.fault: fault for fault in reversed(direct)}
    direct.sort(key=lambda fault: fault is not nearest_by_type[fault.fault])
    suspects = [*direct, *filter(is_indirect, earlier)] if direct else earlier
    suspects.sort(key=lambda fault: fault.id not in preferred)
    return Suspects(likeliest=suspects[:MOST_LISTED], omitted=len(suspects[MOST_LISTED:]))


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
    return f"'{fault.fault}'{where} at {fault.from_ns / 1e9:.3f} s{detail}"
