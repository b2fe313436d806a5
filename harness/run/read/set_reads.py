"""Performs the final reads of a `SetWorkload`, which are repeated through all nodes and then combined.

A store may need time to repair a node, and a queue may return its elements in several parts. The reads therefore
continue until they have returned every acknowledged element, or until `recovery_s` has passed. Only then is
`Reading.read_through` set, so an interrupted wait cannot make an element appear to be lost.

Unless the contract has `partial_reads`, the reads of a set also continue until each node returns all of them.

If the system has a primary, only the final primary is read.
"""

import asyncio
from collections import Counter

import msgspec

from harness.api.run_state import Recovery
from harness.api.workload import SetWorkload
from harness.errors import UsageError
from harness.history.operation import Invocation, Outcome, Reply
from harness.history.reader import read_recorded
from harness.record.run_directory import HISTORY_FILE
from harness.run.context import RunContext
from harness.run.start.readiness import looping_nodes
from harness.run.workload.session import CallResult, harness_session
from harness.tasks import Deadline, together

_PAUSE_S = 0.5

_PROGRESS_S = 5.0
"""A drain continues for at least this long after it has returned a missing element."""


class SetReader:
    """Reads the set of one run."""

    def __init__(self, run: RunContext, workload: SetWorkload, recovery: Recovery) -> None:
        self._recovery = recovery
        self._run = run
        self._workload = workload
        additions = read_recorded(run.directory / HISTORY_FILE).called("add")
        self._acknowledged = {add.args[1] for add in additions if add.outcome is Outcome.OK}
        self._missing = set(self._acknowledged)
        self._incomplete: set[str] = set()
        """The nodes whose latest successful read lacks an acknowledged element."""
        self._errors: dict[str, str] = {}
        """The error of each node whose latest read has failed."""
        self._has_unknown_drain = False
        """Whether a read with an unknown outcome may have removed elements."""

    async def read(self) -> tuple[tuple[str, ...], list[str]]:
        """Perform the reads. Return the nodes whose reads count, and the reasons why the reads are incomplete."""
        run = self._run
        nodes = run.nodes
        if run.contract.has_primary:  # a former primary could show writes that a failover has lost
            nodes = tuple(filter(None, [self._recovery.primary]))
        if not nodes:
            return (), []
        deadline = Deadline(run.scenario.recovery_s)
        while True:
            missing_before = len(self._missing)
            returned = await together(map(self._get, nodes))
            if self._workload.drains and len(self._missing) < missing_before:
                deadline = Deadline(max(deadline.left_s, _PROGRESS_S))
            is_draining = self._workload.drains and any(returned)
            lacks_copies = self._workload.peeks and await self._lacks_copies()
            awaited = self._errors.keys() - looping_nodes(run)
            must_converge = not (self._workload.drains or run.contract.reads.partial_reads)
            lacks_elements = self._missing or (must_converge and self._incomplete - self._errors.keys())
            if deadline.passed or not (lacks_elements or awaited or is_draining or lacks_copies):
                break
            await asyncio.sleep(0 if is_draining else _PAUSE_S)
        if self._missing and is_draining:
            return (), ["the queue was not empty in time; try a longer recovery_s"]
        if self._missing and self._has_unknown_drain:
            return (), [
                f"a read with an unknown outcome may have removed the {len(self._missing)} missing elements"
            ]
        read_through = tuple(node for node in nodes if node not in self._errors)
        problems = [f"the final reads through {node} failed: {error}" for node, error in self._errors.items()]
        return read_through, problems

    async def _get(self, node: str) -> list[int]:
        """Read the set through a node, and return its elements."""
        # The set's table is taken to be gone only if writes, which worked before the faults, fail as well.
        if_absent = Reply(value=[]) if self._recovery.recovered is False else None
        answer = await self._perform(Invocation(f="get", args=(self._workload.key,), node=node), if_absent)
        self._has_unknown_drain |= self._workload.drains and answer.outcome is Outcome.INFO
        if answer.reply is None:
            self._errors[node] = str(answer.error)
            return []
        self._errors.pop(node, None)
        elements = _validated("get", answer.reply, list[int], "a list of integers")
        self._missing.difference_update(elements)
        if self._acknowledged.issubset(elements):
            self._incomplete.discard(node)
        else:
            self._incomplete.add(node)
        return elements

    async def _lacks_copies(self) -> bool:
        """Read each node's own copy, and return whether an element is on fewer nodes than guaranteed."""
        copies = Counter[int]()
        for node in self._run.nodes:
            answer = await self._perform(Invocation(f="peek", args=((self._workload.key,),), node=node))
            if answer.reply:
                (elements,) = _validated(
                    "peek", answer.reply, tuple[list[int]], "one list of integers for each key"
                )
                copies.update(set(elements))
            else:
                self._errors[node] = str(answer.error)
        guaranteed = self._run.contract.copies.count
        return any(copies[element] < guaranteed for element in self._acknowledged)

    async def _perform(self, read: Invocation, if_absent: Reply | None = None) -> CallResult:
        async with harness_session(self._run, least_timeout_s=self._run.scenario.recovery_s / 2) as session:
            return await session.perform(read, if_absent=if_absent)


def _validated[T](f: str, reply: Reply, form: type[T], description: str) -> T:
    try:
        return msgspec.convert(reply.value, form)
    except msgspec.ValidationError as error:
        raise UsageError(f"the value of the client's `{f}` must be {description}: {error}") from error
