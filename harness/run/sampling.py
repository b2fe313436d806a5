"""Samples the role and the lag of each node, for the live view and the timeline."""

import asyncio
import bisect
import contextlib
from collections.abc import Collection, Iterable, Iterator, Mapping

import msgspec
from msgspec.structs import replace

from harness.api.episode import Effect, Episode
from harness.api.events import Applied, Elected, Started, SteppedDown, Stored, Truncated
from harness.api.observer import StatusSample
from harness.api.system import NodeStatus, Role, System, primary_of
from harness.errors import FolderError
from harness.history.spool import LineFile
from harness.run.context import RunContext
from harness.run.status import applied_offset, ask_when_free
from harness.tasks import cancel_and_wait, together

EVERY_S = 0.25


class LagMeter:
    """Turns statuses into samples. It gives lag as a time, because each system has its own unit of offsets."""

    def __init__(self) -> None:
        self._term: tuple[str, int] | None = None
        self._reached: list[tuple[int, int]] = []
        """Each offset of the current primary, and the time at which the primary first reported it."""

    def samples(self, at_ns: int, answers: Mapping[str, NodeStatus | None]) -> Iterator[StatusSample]:
        """Yield a sample for each answer of one round. None stands for a node that gave no answer."""
        statuses = {node: status for node, status in answers.items() if status is not None}
        primary = primary_of(statuses)
        head = None if primary is None else self._note(at_ns, primary, statuses[primary])
        for node, status in answers.items():
            if status is None:
                yield StatusSample(at_ns=at_ns, node=node, role=None)
                continue
            applied = applied_offset(status)
            known = head is not None and status.role in (Role.REPLICA, Role.UNKNOWN)
            lag_s = self._lag_s(at_ns, applied) if known and applied is not None else None
            yield StatusSample(
                at_ns=at_ns,
                node=node,
                role=status.role,
                epoch=status.epoch,
                offset=_offset(status),
                lag_s=lag_s,
                degraded=status.degraded,
                needs_operator=status.needs_operator,
            )

    def _note(self, at_ns: int, primary: str, status: NodeStatus) -> int | None:
        """Remember and return the primary's offset."""
        head, term = applied_offset(status), (primary, status.epoch)
        if head is not None:
            if term != self._term or head < self._reached[-1][0]:
                self._term, self._reached = term, [(head, at_ns)]
            elif head > self._reached[-1][0]:
                self._reached.append((head, at_ns))
        return head

    def _lag_s(self, at_ns: int, offset: int) -> float:
        lacking = bisect.bisect_right(self._reached, offset, key=lambda reached: reached[0])
        return round((at_ns - self._reached[lacking][1]) / 1e9, 3) if lacking < len(self._reached) else 0.0


def _offset(status: NodeStatus) -> int | None:
    return max((offset for offset in (status.flushed, status.applied) if offset is not None), default=None)


class ReportedStatus:
    """Derives samples from the nodes' reports, for a simulation, where a request would change the history."""

    def __init__(self, system: System, data_nodes: Collection[str]) -> None:
        self._system, self._data_nodes = system, data_nodes
        self._statuses: dict[str, NodeStatus] = {}
        self._meter, self._sampled_ns = LagMeter(), 0

    def take(self, node: str, line: bytes) -> None:
        """Note a line of a node's output. The judge reports a malformed line."""
        statuses = self._statuses
        with contextlib.suppress(ValueError, KeyError):
            match self._system.report(node, line, 0):
                case Stored(last=last):
                    statuses[node] = replace(statuses[node], flushed=last)
                case Applied(offset=offset):
                    statuses[node] = replace(statuses[node], applied=offset)
                case Truncated(first=first):
                    statuses[node] = replace(statuses[node], flushed=first - 1)
                case Started(log_offset=offset):
                    role = Role.REPLICA if node in self._data_nodes else Role.WITNESS
                    statuses[node] = NodeStatus(role=role, flushed=offset)
                case Elected(epoch=epoch):
                    statuses[node] = replace(statuses[node], role=Role.PRIMARY, epoch=epoch)
                case SteppedDown():
                    statuses[node] = replace(statuses[node], role=Role.REPLICA)

    def due(self, now_ns: int, active: Iterable[Episode]) -> tuple[StatusSample, ...]:
        """Return new samples if it is time for them. A node that an active fault has stopped gives no answer."""
        if now_ns - self._sampled_ns < EVERY_S * 1e9:
            return ()
        self._sampled_ns = now_ns
        stopping = (each for each in active if each.has_effect(Effect.KILLED, Effect.PAUSED))
        stopped = {node: None for each in stopping for node in each.targets}
        return tuple(self._meter.samples(now_ns, self._statuses | stopped))


async def sample(run: RunContext, file: LineFile) -> None:
    """Record samples from the start of the clients until cancelled.

    A node has at most one open request, and a silent node does not delay the samples of the others.
    """
    meter, asked = LagMeter(), dict[str, asyncio.Task[NodeStatus | None]]()
    reported: set[type] = set()
    await run.started.wait()
    try:
        while True:
            began_ns = run.clock.now_ns()
            for node in run.cluster.machines:
                if node not in asked:
                    asked[node] = asyncio.create_task(_answer(run, node, reported))
            await asyncio.wait(asked.values(), timeout=EVERY_S)
            answers = {node: asked.pop(node).result() for node in run.cluster.machines if asked[node].done()}
            run.sampled |= answers
            samples = tuple(meter.samples(began_ns, answers))
            run.observer.on_status(samples)
            run.samples += samples if run.has_premises else ()
            with contextlib.suppress(FolderError):  # the history's recorder reports a full disk
                for each in samples:
                    file.append(msgspec.json.encode(each))
            await asyncio.sleep(max(0.0, EVERY_S - (run.clock.now_ns() - began_ns) / 1e9))
    finally:
        await together(cancel_and_wait(task) for task in asked.values())


async def _answer(run: RunContext, node: str, reported: set[type]) -> NodeStatus | None:
    """Return a node's status. A sample must not end a run, so a defect of the adapter gives only a warning."""
    try:
        status = await ask_when_free(run.system, node)
        return None if status is None else msgspec.convert(msgspec.to_builtins(status), NodeStatus)
    except Exception as error:  # the system's code may raise anything
        if type(error) not in reported:
            reported.add(type(error))
            run.warn(f"the adapter's `status` failed for {node} with {type(error).__name__}", error)
        return None
