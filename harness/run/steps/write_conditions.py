"""Evaluates the conditions which show that a node had the opportunity to acknowledge a write.

A correct primary that is isolated acknowledges nothing, but neither does a faulty one that is still flushing the
write. Silence alone therefore proves little. `tried` requires that clients kept writing, and `stored_alone` that
the primary was not merely slow.

For example, n1 is isolated at 10 s, when all nodes have the log up to offset 70. At 10.2 s it reports that it has
flushed offset 73. It could have acknowledged these writes, so the scenario may now destroy it.
"""

from statistics import median

from harness.api.conditions import ConditionKind
from harness.api.progress import StatusSample
from harness.api.system import Role
from harness.history.operation import Outcome
from harness.record.result import PreconditionResult
from harness.run.steps.window import Window
from harness.text import plural

STEPPED_DOWN_SAMPLES = 2
"""A primary counts as having stepped down once this many consecutive status samples show another role."""


def tried(window: Window) -> PreconditionResult:
    """Check that clients kept sending writes to the nodes for long enough to show that the writes block.

    The condition is also met if the nodes acknowledged `count` writes, or if the primary stepped down.
    """
    writes = [
        write
        for write in window.observed.writes
        if write.call_ns <= window.until_ns
        and window.end_ns(write) > window.from_ns
        and (write.forwarded_by in window.nodes or not window.went_elsewhere(write))
    ]
    start_ns = window.from_ns
    if window.observed.has_peers:
        # A write from before the window may have reached the other nodes, so its acknowledgement proves no
        # lack of copies. Later writes can be queued behind it, so the period starts after that acknowledgement.
        earlier = [write for write in writes if write.call_ns < start_ns and write.outcome is Outcome.OK]
        start_ns = max(map(window.end_ns, earlier), default=start_ns)
        writes = [write for write in writes if window.end_ns(write) > start_ns]
    if not writes:
        return window.fact(f"no client wrote to {window.who} {window.when}", met=False)
    first_ns = max(start_ns, min(write.call_ns for write in writes))
    waited_s = (max(map(window.end_ns, writes)) - first_ns) / 1e9
    met = waited_s >= max(window.condition.seconds, window.observed.blocked_s)
    gave_up_s = None
    stepped_down_s = _stepped_down_s(window)
    outcome = "acknowledged none"
    if acknowledged := window.acknowledged():
        gave_up_s = window.seconds(min(map(window.end_ns, acknowledged)))
        outcome = f"acknowledged {len(acknowledged):,}, the first after {gave_up_s:.2f} s"
    if stepped_down_s is not None:
        outcome += f", and stepped down after {stepped_down_s:.1f} s"
    tried = f"clients attempted {plural(len(writes), 'write')} for {waited_s:.1f} s"
    return PreconditionResult(
        that=ConditionKind.TRIED,
        met=met or len(acknowledged) >= window.condition.count or stepped_down_s is not None,
        text=f"{tried} {window.when}; {window.who} {outcome}",
        waited_s=round(waited_s, 3),
        gave_up_s=gave_up_s,
        stepped_down_s=stepped_down_s,
    )


def _stepped_down_s(window: Window) -> float | None:
    """Return how many seconds into the window the primary stepped down, or None if it did not."""
    if window.observed.has_peers:
        return None
    answers = window.answers
    last_primary_ns = max((sample.at_ns for sample in answers if sample.role is Role.PRIMARY), default=-1)
    denials = [sample.at_ns for sample in answers if sample.at_ns > last_primary_ns]
    return window.seconds(denials[0]) if len(denials) >= STEPPED_DOWN_SAMPLES else None


def stored_alone(window: Window) -> PreconditionResult:
    """Check that a primary acknowledged a write, or flushed one that no replica has.

    Some servers report no offsets, or store a write only after their replicas. They get `seconds` instead, and at
    least twice the latency of their slowest write.
    """
    who = window.who
    stepped_down_s = _stepped_down_s(window)
    # If a reply names no node, a successor may have sent it before any sample showed that successor.
    if count := sum(bool(write.node) or stepped_down_s is None for write in window.acknowledged()):
        return window.fact(f"{who} acknowledged {plural(count, 'write')} {window.when}", met=True)
    ahead = _samples_ahead_of_replicas(window)
    if stored := next((sample for sample in ahead if sample.role is Role.PRIMARY), None):
        after_s = window.seconds(stored.at_ns)
        text = f"{who} had stored writes that no replica had, {after_s:.1f} s {window.when}"
        return window.fact(f"{text}, and acknowledged none", met=True)
    if stepped_down_s is not None and _stepped_down_too_soon(
        window, stepped_down_s, stored_later=bool(ahead)
    ):
        return window.fact(f"{who} stepped down before it had stored a write {window.when}", met=False)
    took_s = window.seconds(window.until_ns)
    needed_s = max(window.condition.seconds, 2 * max(window.observed.calm_latencies_s, default=0))
    text = f"{who} had {took_s:.1f} s to store a write {window.when}, and acknowledged none"
    return window.fact(text, met=took_s >= needed_s)


def _samples_ahead_of_replicas(window: Window) -> list[StatusSample]:
    """Return the samples in which the node has stored more than any other node had before a failover."""
    others = (sample for sample in window.samples if sample.node not in window.nodes)
    offsets = [
        sample.offset for sample in others if sample.offset is not None and sample.at_ns < window.replaced_ns
    ]
    if not offsets:
        return []
    return [sample for sample in window.answers if _stored_offset(sample) > max(offsets)]


def _stored_offset(sample: StatusSample) -> int:
    return (sample.offset or 0) if sample.flushed is None else sample.flushed


def _stepped_down_too_soon(window: Window, stepped_down_s: float, *, stored_later: bool) -> bool:
    """Return whether the primary gave up its role in less time than a write needs, or before its flush ended."""
    earlier = (sample for sample in reversed(window.observed.samples) if sample.at_ns < window.from_ns)
    last_role = next((sample.role for sample in earlier if sample.node in window.nodes and sample.role), None)
    if last_role not in (Role.PRIMARY, None):
        return False  # it had stepped down before this fault, which is how it prevents writes
    injecting_s = (window.from_ns - window.injection.from_ns) / 1e9
    if injecting_s + stepped_down_s < median(window.observed.calm_latencies_s or [0]):
        return True
    # Without a sample from the second half of that time, it is unknown which of the two came first.
    primary_s = [window.seconds(sample.at_ns) for sample in window.answers if sample.role is Role.PRIMARY]
    return stored_later and 2 * max(primary_s, default=-1) >= stepped_down_s
