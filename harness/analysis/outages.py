"""Warns of outages that began while no fault was active. They may be the only sign of a hidden crash."""

from collections.abc import Sequence

from harness.api.injection import Injection
from harness.record.result import Outage
from harness.record.starvation import WINDOW_S, StarvationPeriod

_PATIENCE_SHARE = 0.01
"""Slow machines pause now and then. A pause is normal if it is shorter than this part of their extra time."""

_STARVED_SHARE = 0.25
"""The host explains an outage if it was short of CPU time for at least this part of it."""


def find_warnings(
    outages: Sequence[Outage],
    injections: Sequence[Injection],
    starved: Sequence[StarvationPeriod],
    patience_s: float = 0.0,
) -> list[str]:
    """Return one warning for the outages that neither a fault nor the host explains, or none if there are none.

    `patience_s` is the extra time that the backend allows its machines, because they are slow.
    """
    # Acked cannot tell whether the host was short of CPU time in a period shorter than `WINDOW_S`.
    shortest_s = WINDOW_S + _PATIENCE_SHARE * patience_s
    unexplained = [outage for outage in outages if not _is_explained(outage, injections, starved, shortest_s)]
    if not unexplained:
        return []
    longest = max(unexplained, key=lambda outage: outage.seconds)
    began_s = longest.from_ns / 1e9
    warning = f"an outage of {longest.seconds:.2f} s began at {began_s:.3f} s, while no fault was active"
    if len(unexplained) > 1:
        warning += f", and it was the longest of {len(unexplained)} such outages"
    return [f"{warning}; look in the logs for a restart or a stall"]


def _is_explained(
    outage: Outage, injections: Sequence[Injection], starved: Sequence[StarvationPeriod], shortest_s: float
) -> bool:
    """Examine only the part of the outage before the next fault, because a fault cannot explain that part."""
    from_ns = outage.from_ns
    until_ns = from_ns + round(outage.seconds * 1e9)
    for fault in injections:
        if not fault.idle and (fault.until_ns is None or fault.until_ns >= from_ns):
            until_ns = min(until_ns, fault.from_ns)
    if until_ns - from_ns < shortest_s * 1e9:
        return True
    overlaps_ns = (min(period.until_ns, until_ns) - max(period.from_ns, from_ns) for period in starved)
    return sum(max(0, overlap_ns) for overlap_ns in overlaps_ns) >= _STARVED_SHARE * (until_ns - from_ns)
