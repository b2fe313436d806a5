"""Builds recorded runs for the checkers' tests: a few lines a run, times in milliseconds."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from harness.api.checker import CheckResult, RecordedRun
from harness.api.contract import Contract, Mode, contract_for
from harness.api.events import Cause, Elected, Medium, NodeEvent, Stored, Truncated
from harness.api.fault import effects_of
from harness.api.injection import Effect, Evidence, Injection
from harness.api.leaderless import LeaderlessSystem
from harness.api.progress import StatusSample
from harness.api.run_state import (
    Ending,
    Incidents,
    Preparation,
    Reading,
    Recovery,
    RunState,
    Startup,
    WorkloadResult,
)
from harness.api.steps import MOST_ADVANCED, Inject
from harness.api.system import Role, SystemConfig
from harness.api.workload import Workload
from harness.history.history import History
from harness.history.operation import Operation, Outcome
from harness.scenario import assembly
from harness.scenario.workloads.standard import add_to_set, append, mixed

MS = 1_000_000
NODES = ("n1", "n2", "n3")
STOPPED = 10_000
"""When the clients of these runs stop, in milliseconds."""

SHOWN = (Evidence(what="seen", shown=True),)


class Script:
    """A run in the making; every method adds something and returns nothing."""

    def __init__(
        self,
        mode: Mode = Mode.ASYNC,
        nodes: tuple[str, ...] = NODES,
        *,
        contract: Contract | None = None,
        workload: Workload | None = None,
        reports: bool = True,
        **settings: Any,
    ) -> None:
        self.contract = contract or contract_for(mode, nodes, **settings)
        self.workload = workload or append({})
        self.reports = reports
        self.operations: list[Operation] = []
        self.events: list[NodeEvent] = []
        self.injections: list[Injection] = []
        self.next_id = 0

    def op(
        self,
        f: str,
        *args: Any,
        at: float,
        returned: float | None = None,
        outcome: Outcome = Outcome.OK,
        **fields: Any,
    ) -> Operation:
        """Add an operation called at `at`; an unanswered one is given by `outcome`."""
        return_ns = (
            None
            if returned is None and outcome is Outcome.INFO
            else ms(at + 1 if returned is None else returned)
        )
        operation = Operation(
            id=self.next_id,
            process=0,
            f=f,
            args=args,
            call_ns=ms(at),
            return_ns=return_ns,
            outcome=outcome,
            **fields,
        )
        self.next_id += 1
        self.operations.append(operation)
        return operation

    def append(
        self,
        value: int,
        *,
        at: float,
        entry: tuple[int, int] | None = None,
        by: str | None = "n1",
        key: str = "list-0",
        **fields: Any,
    ) -> Operation:
        """Add an acknowledged append, one millisecond long unless said otherwise."""
        epoch, offset = entry or (None, None)
        return self.op("append", key, value, at=at, epoch=epoch, offset=offset, node=by, **fields)

    def write(
        self,
        value: int,
        *,
        at: float,
        entry: tuple[int, int],
        on: Sequence[str] = ("n1",),
        memory: Sequence[str] = (),
        by: str = "n1",
        key: str = "list-0",
        **fields: Any,
    ) -> Operation:
        """Add an acknowledged append that the nodes `on` reported on disk, and those in `memory` there."""
        for node in on:
            self.stored(node, entry, at=at + 0.5)
        for node in memory:
            self.stored(node, entry, at=at + 0.5, medium=Medium.MEMORY)
        return self.append(value, at=at, entry=entry, by=by, key=key, **fields)

    def stored(
        self,
        node: str,
        entry: tuple[int, int],
        *,
        at: float,
        last: int | None = None,
        medium: Medium = Medium.DISK,
    ) -> None:
        """Add a report of entries from `entry` to offset `last`."""
        epoch, first = entry
        self.events.append(
            Stored(node=node, at_ns=ms(at), epoch=epoch, first=first, last=last or first, medium=medium)
        )

    def elected(
        self,
        node: str,
        epoch: int,
        *,
        at: float,
        log: tuple[int, int] = (0, 0),
        heard: Iterable[str] | None = None,
        cause: Cause = Cause.ELECTION,
        gave_up_on: str | None = None,
    ) -> None:
        """Add the report of a new primary."""
        self.events.append(
            Elected(
                node=node,
                at_ns=ms(at),
                epoch=epoch,
                cause=cause,
                heard=tuple(heard or (node,)),
                log_epoch=log[0],
                log_offset=log[1],
                gave_up_on=gave_up_on,
            )
        )

    def bootstrap(self, node: str = "n1", *, at: float = 0.0) -> None:
        """Add the first primary."""
        self.elected(node, 1, at=at, heard=self.contract.nodes, cause=Cause.BOOTSTRAP)

    def truncated(
        self, node: str, epoch: int, first: int, last: int, *, at: float, follows: int | None = None
    ) -> None:
        """Add the report of a cut log."""
        self.events.append(
            Truncated(node=node, at_ns=ms(at), epoch=epoch, first=first, last=last, follows=follows)
        )

    def injection(
        self, fault: str, *targets: str, at: float, until: float | None = None, aim: str | None = None
    ) -> Injection:
        """Add a fault that took a millisecond to inject and one to heal."""
        injection = Injection(
            id=len(self.injections) + 1,
            fault=fault,
            targets=targets,
            aim=aim,
            effects=effects(fault),
            from_ns=ms(at),
            injected_ns=ms(at + 1),
            healing_ns=None if until is None else ms(until - 1),
            until_ns=None if until is None else ms(until),
            injected=SHOWN,
            healed=SHOWN,
        )
        self.injections.append(injection)
        return injection

    def partition(self, links: Iterable[tuple[str, str]], *, at: float = 100, until: float = 5_000) -> None:
        """Add a partition whose probes prove that these links are cut."""
        injection = self.injection("partition", at=at, until=until)
        self.injections[-1] = replace(
            injection, injected=(Evidence(what="probes", shown=True, cut=tuple(links)),)
        )

    def rescue(self, node: str, compared: Iterable[str], *, at: float = STOPPED + 10) -> None:
        """Add the operator who helps in the end, by the runbook; its election is to be added as well."""
        promotion = self.injection("promote", node, at=at, until=at + 5, aim=MOST_ADVANCED)
        self.injections[-1] = replace(promotion, compared=tuple(compared))

    def final(self, node: str, lists: Mapping[str, Any], *, at: float = STOPPED + 100) -> None:
        """Add the reads that end a run on one node."""
        self.op("peek", tuple(lists), at=at, node=node, value=list(lists.values()))

    def run(self, final_primary: str | None = "n1", **fields: Any) -> RecordedRun:
        """Return the run. `fields` are those of a `RecordedRun`, or of the result of one of its phases."""
        fields = {
            "recovered": True,
            "settled": True,
            "stopped_ns": ms(STOPPED),
            "reports": self.reports,
            **fields,
        }

        def take(kind: type[Struct]) -> dict[str, Any]:
            return {name: fields.pop(name) for name in kind.__struct_fields__ if name in fields}

        own = take(RecordedRun)
        recovery = Recovery(primary=final_primary, **take(Recovery))
        state = RunState(
            preparation=Preparation(**take(Preparation)),
            startup=Startup(**take(Startup)),
            workload=WorkloadResult(**take(WorkloadResult)),
            endings=(Ending(recovery=recovery, reading=Reading(**take(Reading)), **take(Ending)),),
            incidents=Incidents(**take(Incidents)),
        )
        assert not fields, "no record has these fields"
        return RecordedRun(
            contract=self.contract,
            history=History.of(self.operations),
            workload=self.workload,
            injections=tuple(self.injections),
            events=tuple(sorted(self.events, key=lambda event: event.at_ns)) if self.reports else (),
            state=state,
            **own,
        )


def after_final_cut(run: RecordedRun, at: float) -> RecordedRun:
    """Return the run with a second ending, which has the same primary and follows a power cut at this time."""
    (first,) = run.state.endings
    state = replace(run.state, endings=(first, replace(first, cut_ns=ms(at))))
    return replace(run, state=state, stopped_ns=ms(at))


def effects(fault: str, **options: Any) -> tuple[Effect, ...] | None:
    """Return what a built-in fault declares."""
    return effects_of(assembly.fault(Inject(fault, options=options)))


def apart(one: str, others: Iterable[str]) -> list[tuple[str, str]]:
    """Return the links between a node and some others, in both directions."""
    return [link for other in others for link in ((one, other), (other, one))]


def samples(*terms: tuple[int, str | None, int], until: int = 9_000) -> tuple[StatusSample, ...]:
    """Return samples every 250 ms. Each term is its start, its primary (None: nobody answers) and its epoch."""
    statuses = []
    for at in range(0, until, 250):
        _, primary, epoch = [term for term in terms if term[0] <= at][-1]
        for node in NODES:
            role = primary and (Role.PRIMARY if node == primary else Role.REPLICA)
            statuses.append(StatusSample(at_ns=ms(at), node=node, role=role, epoch=epoch))
    return tuple(statuses)


def ms(time_ms: float) -> int:
    """Return milliseconds as nanoseconds."""
    return round(time_ms * MS)


def result_text(result: CheckResult) -> str:
    """Return a result's summary and findings as text."""
    lines = [result.summary]
    for finding in result.findings:
        lines += [f"{finding.verdict}: {finding.title}", *finding.lines]
    return "\n".join(lines)


def permitted(result: CheckResult) -> dict[str, int]:
    """Return how many anomalies each rule has permitted."""
    counts = Counter[str]()
    for exemption in result.exemptions:
        counts[exemption.rule] += exemption.count
    return dict(counts)


def mixed_script(mode: Mode = Mode.ASYNC, **settings: Any) -> Script:
    """Return a script of the mixed workload."""
    return Script(mode, workload=mixed({}), **settings)


class _TwoCopies(LeaderlessSystem):
    ports = {"server": 1}  # noqa: RUF012
    copies = 2
    start = client = None


def set_script(*faults: str, on_disk: bool = True, **options: Any) -> Script:
    """Return a script without a primary, in which n1 acknowledges the elements 0 and 1 with two copies each.

    Each fault is a name followed by its targets. It follows the writes, and lasts from 300 to 900 ms.
    """
    system = _TwoCopies(SystemConfig(mode=Mode.QUORUM, nodes=NODES, settings={}, seed=0))
    system.on_disk = on_disk
    script = Script(contract=system.contract(), workload=add_to_set(options), reports=False)
    script.op("add", "set-0", 0, at=50, node="n1")
    script.op("add", "set-0", 1, at=200, node="n1")
    for fault in faults:
        script.injection(*fault.split(), at=300, until=900)
    return script


def read_set(script: Script, *values: Sequence[int], **fields: Any) -> RecordedRun:
    """Return the run, after final reads through n1, n2 and so on have returned these values."""
    for node, elements in zip(NODES, values, strict=False):
        script.op("get", "set-0", at=STOPPED + 100, node=node, value=list(elements))
    return script.run(None, **{"read_through": NODES, **fields})
