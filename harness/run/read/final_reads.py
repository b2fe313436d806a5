"""Reads every written key from every node at the end of a run, and records the results in the history.

A node may reply that the data does not exist, for example because its table is gone. However, a misconfigured
client would get the same reply. Such a reply is therefore recorded as an empty read only if the node repeats it
for each key and the client is known to work (the parameter `client_works`), for example because an earlier read
found data.
"""

import asyncio
from collections.abc import Sequence

from msgspec.structs import replace

from harness.api.builtin_interfaces import UnknownReplication
from harness.api.interfaces import ColdStandby
from harness.api.run_state import FailedInspection, Reading, Recovery
from harness.api.server_failures import AbsenceKind
from harness.api.system import primary_of
from harness.api.workload import SetWorkload, Workload
from harness.errors import NodeError
from harness.history.history import History
from harness.history.operation import Invocation, Outcome, Reply
from harness.history.reader import read_recorded
from harness.record.run_directory import HISTORY_FILE
from harness.run.context import RunContext
from harness.run.monitors.status import ask
from harness.run.phase import Phase
from harness.run.read.inspections import inspect_after_reads
from harness.run.read.invariants import evaluate_invariants
from harness.run.read.node_reads import read_keys
from harness.run.read.set_reads import SetReader
from harness.run.start.readiness import looping_nodes
from harness.run.workload.session import ABSENT_CONFIRMATIONS, CallResult, Session, harness_session
from harness.tasks import Deadline, polls, together

ATTEMPTS = 5
PATIENCE_S = 10.0
"""A failing read is retried for at least this long, because the node may still be starting."""

PAUSE_S = 0.2
READ_S = 5.0
"""The minimum timeout of a final read."""


class ReadingPhase(Phase[Reading]):
    """Reads all keys on all nodes concurrently, and has the system check their files.

    `recovery` is the result of the wait that preceded the reads. `earlier` has the checks of files from an earlier
    reading, each of which stays unless the node is checked again. A node with damaged files is not checked again.
    """

    def __init__(self, run: RunContext, recovery: Recovery, earlier: Reading) -> None:
        super().__init__(earlier)
        self._run = run
        self._recovery = recovery

    async def execute(self) -> Reading:
        """Read the nodes once."""
        run = self._run
        run.history_file.check()
        run.history_file.drain()
        with run.phase("read"):
            if isinstance(run.workload, SetWorkload):
                await self._read_set(run.workload)
            else:
                await self._read_keys()
            absent = {absence.node for absence in self._recovery.absences}
            await run.with_grace(evaluate_invariants(run, absent))
        return self.result

    @property
    def _tested_nodes(self) -> tuple[str, ...]:
        if isinstance(self._run.system, UnknownReplication):  # its replicas need not recover
            return tuple(filter(None, [self._recovery.primary]))
        return self._run.nodes

    async def _read_set(self, workload: SetWorkload) -> None:
        run = self._run
        read_through, problems = await run.with_grace(SetReader(run, workload, self._recovery).read())
        self._establish(read_through=read_through)
        self._record_problems(*problems)
        absent = {absence.node for absence in self._recovery.absences}
        checks = (self._inspect(node, is_readable=node not in absent) for node in self._tested_nodes)
        await run.with_grace(together(checks))
        await run.with_grace(self._after_reads())

    async def _read_keys(self) -> None:
        run = self._run
        recovery = self._recovery
        keys, client_works = _scan_history(read_recorded(run.directory / HISTORY_FILE), run.workload)
        # Even if recovery failed, the client is known to work, because it wrote data earlier in the run.
        client_works = client_works or (recovery.recovered is False and recovery.primary is not None)
        nodes = self._tested_nodes
        reads = together(self._examine(keys, node, client_works=client_works) for node in nodes)
        failures = await run.with_grace(reads)
        await run.with_grace(self._after_reads())
        primary = primary_of(await run.with_grace(ask(run.system, run.nodes)))
        readable = (node for node, failure in zip(nodes, failures, strict=True) if keys and not failure)
        self._establish(readable=tuple(readable))
        if recovery.primary not in (None, primary):
            self._establish(primary_changed=True)
            self._record_problems(
                f"the primary changed from {recovery.primary} to {primary or 'no node'} during the final reads"
            )
        self._record_problems(*filter(None, failures))

    async def _examine(self, keys: tuple[str, ...], node: str, *, client_works: bool) -> str | None:
        """Read all keys from a node, and have the system check its files. Return an error message, or None."""
        run = self._run
        system = run.system
        primary = self._recovery.primary
        if node in looping_nodes(run):
            if not isinstance(system, ColdStandby):
                await self._inspect(node, is_readable=False)
            return f"{node} could not be read, because its server keeps exiting"
        try:
            if isinstance(system, ColdStandby) and primary not in (None, node):
                await system.open_copy(node)
            failure = await _read_node(run, keys, node, client_works=client_works)
        except NodeError as error:
            failure = f"{node} could not be read: {error}"
        # The files of a cold standby need not be consistent until it has been opened.
        if primary or not isinstance(system, ColdStandby):
            await self._inspect(node, is_readable=failure is None)
        return failure

    async def _inspect(self, node: str, *, is_readable: bool) -> None:
        """Check the files of a node after its reads. `is_readable` is false if those reads have failed."""
        earlier = self.result.inspections.get(node)
        if earlier and earlier.damage:
            return
        # Other checks report a server that does not work. One that was only silent may have answered since.
        kinds = {absence.kind for absence in self._recovery.absences if absence.node == node}
        works = is_readable and bool(self._recovery.recovered) and kinds <= {AbsenceKind.SILENT}
        outcome = await inspect_after_reads(self._run, node, works=works)
        inspections = {name: check for name, check in self.result.inspections.items() if name != node}
        failures = [failure for failure in self.result.failed_inspections if failure.whose != node]
        if isinstance(outcome, FailedInspection):
            failures.append(outcome)
        elif outcome:
            inspections[node] = outcome
        self._establish(inspections=dict(sorted(inspections.items())), failed_inspections=tuple(failures))

    async def _after_reads(self) -> None:
        if self._recovery.primary or self.result.read_through:
            for feature in self._run.features:
                self._record_problems(*await feature.after_reads())

    def _record_problems(self, *problems: str) -> None:
        masked = map(self._run.mask.text, filter(None, problems))
        self._establish(problems=(*self.result.problems, *masked))


async def read_promoted(run: RunContext, node: str) -> None:
    """Read the most recently written keys from a node that was just promoted. Stop at the first failed read.

    If the node crashes later, these reads show whether a write was lost by the promotion or by the crash.
    """
    await read_keys(run, tuple(reversed(dict.fromkeys(run.written_keys))), node)


def _scan_history(history: History, workload: Workload) -> tuple[tuple[str, ...], bool]:
    """Return every key that may have been written, and whether any read has found data."""
    keys = dict[str, None]()
    saw_data = False
    for operation in history:
        if writes := workload.writes(operation):
            for key, _ in writes:
                keys[key] = None
        elif not saw_data and operation.outcome is Outcome.OK:
            saw_data = any(True for _ in workload.sees(operation))
    return tuple(keys), saw_data


async def _read_node(run: RunContext, keys: tuple[str, ...], node: str, *, client_works: bool) -> str | None:
    missing: list[Invocation] = []
    async with harness_session(run, least_timeout_s=READ_S) as session:
        for invocation in run.workload.final_reads(keys, node):
            answer = await _read(invocation, session)
            if answer.absent and invocation.f == "peek":
                # `peek` reads several keys and fails if any is missing, so read each key separately.
                missing += (replace(invocation, args=((key,),)) for key in invocation.args[0])
            elif answer.outcome is not Outcome.OK:
                return f"the final reads of {node} failed: {answer.error}"
            client_works = client_works or _has_data(answer)
        return await _read_missing(missing, node, session, client_works=client_works)


async def _read(invocation: Invocation, session: Session, *, if_absent: Reply | None = None) -> CallResult:
    """Retry a read until the node returns data or replies that none exists. Return the last attempt's result."""
    deadline = Deadline(PATIENCE_S)
    attempts = 0
    async for _ in polls(every_s=PAUSE_S):
        answer = await session.perform(invocation, if_absent=if_absent)
        attempts += 1
        if answer.outcome is Outcome.OK or answer.absent or (attempts >= ATTEMPTS and deadline.passed):
            break
    return answer


async def _read_missing(
    missing: Sequence[Invocation], node: str, session: Session, *, client_works: bool
) -> str | None:
    """Read each missing key up to `ABSENT_CONFIRMATIONS` times. Return an error message, or None on success."""
    if not missing:
        return None
    error = None
    for attempt in range(ABSENT_CONFIRMATIONS):
        if attempt:
            await asyncio.sleep(PAUSE_S)
        is_last = attempt == ABSENT_CONFIRMATIONS - 1
        if_absent = Reply(value=[[]], node=node) if client_works and is_last else None
        still_missing = []
        for invocation in missing:
            answer = await _read(invocation, session, if_absent=if_absent)
            if answer.absent:
                still_missing.append(invocation)
                error = answer.error
            elif answer.outcome is not Outcome.OK:
                return f"the final reads of {node} failed: {answer.error}"
            client_works = client_works or _has_data(answer)
        missing = still_missing
    if missing and not client_works:
        return f"{node} reports that the written data does not exist, but no read has ever found anything: {error}"
    return None


def _has_data(answer: CallResult) -> bool:
    return answer.reply is not None and any(value not in (None, []) for value in answer.reply.value or ())
