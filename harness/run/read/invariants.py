"""Evaluates the workload's invariants after the final reads, and after a restore.

They are separate from the final reads, so that a slow invariant cannot hide a lost write. The checker `integrity`
interprets the results.
"""

from collections.abc import Collection

from msgspec.structs import replace

from harness.api.system import Role
from harness.history.operation import Invocation, Outcome
from harness.run.context import RunContext
from harness.run.monitors.status import ask
from harness.run.workload.session import harness_session
from harness.tasks import polls, together

_PAUSE_S = 1.0


async def evaluate_invariants(run: RunContext, absent: Collection[str]) -> None:
    """Evaluate each invariant on each node that works and is not `absent`. Other checks report the others."""
    for read in run.workload.invariant_reads:
        statuses = await ask(run.system, tuple(node for node in run.nodes if node not in absent))
        nodes = (node for node, status in statuses.items() if status.role is not Role.UNKNOWN)
        await together(_evaluate(run, replace(read, node=node)) for node in nodes)


async def _evaluate(run: RunContext, read: Invocation) -> None:
    """Repeat a read that fails. On a standby, for example, the replay of the log can cancel a query."""
    limit_s = run.scenario.recovery_s
    async with harness_session(run, least_timeout_s=limit_s) as session:
        async for _ in polls(every_s=_PAUSE_S, within_s=limit_s):
            if (await session.perform(read)).outcome is Outcome.OK:
                return
