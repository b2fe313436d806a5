"""Defines the *probe*, a scenario that measures which nodes must have a write before it is acknowledged.

The probe stalls flushes on one set of nodes at a time, and then isolates one set at a time. It tests each replica
alone, and then two replicas, three replicas and so on. This distinguishes a system that waits for any k replicas
from one that waits for specific replicas, without testing every subset. The `waits` checker analyzes the run.

Each stall ends before any server timeout expires. It begins while the disks are idle, because a replica that is
stuck flushing an earlier write can delay its confirmations even if it normally confirms writes from memory.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from harness.api.contract import Contract, Mode
from harness.scenario import assembly
from harness.scenario.builtin import timeouts
from harness.scenario.scenario import NOTHING, CheckerSpec, Condition, FaultStep, Scenario, numbered_replicas

PROBE = "probe"

TIMEOUT_S = 10.0
"""The client timeout. It is long so that a stalled write does not time out, even if ending the stall is slow."""

LEAST_TIMEOUT_S = 2.0
"""If all server timeouts are below this, they are lengthened so that none expires during a fault."""

_RATE = 60.0
_ROUNDS = 3
_SHORTEST_S, _LONGEST_S = 0.05, 0.3
_FLOW_S = 0.15
_RESEND_S = 0.2


def prepare(cluster: Scenario) -> Scenario:
    """Return the scenario with the `waits` checker, a light load, and timeouts that are longer than a stall."""
    cluster = timeouts.change(cluster, timeouts.to_lengthen(cluster, LEAST_TIMEOUT_S))
    settings = {**assembly.system(cluster).probe_settings, **cluster.settings}
    return replace(
        cluster,
        rate=min(cluster.rate or _RATE, _RATE),
        settings=settings,
        checkers=(*cluster.checkers, CheckerSpec(name="waits")),
    )


def notes(cluster: Scenario) -> Iterator[str]:
    """Yield a note that lists the settings changed by `prepare`, if there are any."""
    settings = prepare(cluster).settings.items()
    if changed := [f"{name} = {value}" for name, value in settings if cluster.settings.get(name) != value]:
        yield f"The probe ran with {', '.join(changed)}, so that these timeouts outlast a stall."


def steps(contract: Contract, shortest_timeout_s: float) -> Iterator[FaultStep]:
    """Yield the stalls, and then the partitions. Their times are relative to the first stall."""
    for_s = min(max(shortest_timeout_s / 8, _SHORTEST_S), _LONGEST_S)
    stall = FaultStep(
        fault="flush-stall",
        otherwise=NOTHING,
        at_s=0,
        for_s=for_s,
        when=Condition.ACKNOWLEDGED,
        until=Condition.OVERDUE,
        wait_s=TIMEOUT_S,
        quiet=True,
    )
    cut = replace(stall, fault="partition", options={"shape": "isolated", "brief": True})
    replicas = numbered_replicas(len(contract.nodes))
    # Start from the last replicas, because a system that waits for specific replicas usually picks the first ones.
    sets = [*replicas, *("+".join(replicas[-size:]) for size in range(2, len(replicas) + 1))]
    own = ["primary"]
    if contract.mode is Mode.QUORUM and len(replicas) > 1:  # a quorum need not include the primary
        own.append("+".join(("primary", *replicas[contract.copies.count - 1 :])))
    at_s = 0.0
    for step, targets, pause_s in ((stall, own + sets, _FLOW_S), (cut, sets, for_s + _RESEND_S)):
        for target in targets:
            for _ in range(_ROUNDS):
                yield replace(step, target=target, at_s=at_s)
                at_s += for_s + pause_s
