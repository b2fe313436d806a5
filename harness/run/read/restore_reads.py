"""Reads the nodes before a backup or a restore, and evaluates the invariants after a restore.

Few systems name the log position of a write in their replies. Reads show directly what a node had applied when its
backup began, and which writes the primary had already lost before a restore erased that evidence.
`checkers.evidence.restored_writes` interprets them. Without them, a restore can make a run inconclusive, so they
get the timeout of the final reads, and are repeated after an error.
"""

from collections.abc import Iterator

from harness.api.system import Role, primary_of
from harness.api.workload import SetWorkload
from harness.history.operation import Invocation
from harness.run.context import RunContext
from harness.run.monitors.status import ask
from harness.run.read.final_reads import ATTEMPTS, READ_S
from harness.run.read.invariants import evaluate_invariants
from harness.run.read.node_reads import perform_reads
from harness.tasks import polls, together

_NEWEST_KEYS = 4
"""These keys are also read first. They show how far the node had applied its log before the other reads."""

_POLL_S = 0.1


async def read_before(run: RunContext, targets: tuple[str, ...]) -> None:
    """Read the recently written keys from the primary, and from the target of a fault that has only one."""
    statuses = await ask(run.system, run.nodes)
    wanted = {primary_of(statuses), *(targets if len(targets) == 1 else ())}
    await together(
        perform_reads(run, _reads_of(run, node), attempts=ATTEMPTS, least_timeout_s=READ_S)
        for node in statuses
        if node in wanted
    )


async def evaluate_after(run: RunContext) -> None:
    """Evaluate the workload's invariants as soon as all nodes have loaded the restored data."""
    if not run.workload.invariant_reads:
        return
    loading = set(run.nodes)
    async for _ in polls(every_s=_POLL_S, within_s=run.scenario.recovery_s):
        statuses = await ask(run.system, run.nodes)
        loading = {node for node in run.nodes if node not in statuses or statuses[node].role is Role.UNKNOWN}
        loading.update(node for status in statuses.values() for node in status.joining)
        if not loading:
            break
    await evaluate_invariants(run, absent=loading)


def _reads_of(run: RunContext, node: str) -> Iterator[Invocation]:
    workload = run.workload
    if isinstance(workload, SetWorkload) and not workload.drains:
        yield Invocation(f="get", args=(workload.key,), node=node)
    newest_first = tuple(dict.fromkeys(reversed(run.written_keys)))
    yield from workload.final_reads(newest_first[:_NEWEST_KEYS], node)
    yield from workload.final_reads(newest_first, node)
