"""Judges the history of one of our own runs without the rest of the run's folder.

The contract and the faults decide which losses are permitted, and a history contains neither. So the checkers of
runs first apply the strictest contract, without faults. If that fails, they apply the weakest, as if an operator
had promoted nodes all the time. A failure there is a violation in any run. Other failures are inconclusive.

Copies at acknowledgement, recovery and the evidence of faults are not judged.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Set
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace

from checkers.histories.isolation import RunTransactions
from checkers.histories.linearizable import Linearizable
from checkers.histories.text import EXAMPLES
from checkers.runs.convergence import Convergence
from checkers.runs.durability import Durability
from checkers.runs.phantom import PhantomReads
from checkers.runs.recency import Recency
from checkers.runs.sessions import Sessions
from checkers.runs.staleness import Staleness
from harness import plugins
from harness.api import (
    BareHistory,
    Checker,
    CheckResult,
    Effect,
    Episode,
    Failover,
    Finding,
    Limits,
    Mode,
    Operation,
    Outcome,
    RecordedRun,
    Request,
    Verdict,
    Visibility,
    contract_for,
    result_of,
    undecided,
)
from harness.api.runbook import PROMOTE
from harness.api.workload import takes
from harness.history.history import History
from harness.text import lost_of, plural, tallied

CHECKERS: tuple[type[Checker[RecordedRun]], ...] = (
    Durability, PhantomReads, Convergence, Recency, Staleness, Sessions, Linearizable, RunTransactions,
)  # fmt: skip
"""The checkers of runs that need nothing but a history."""

FOLDER = "judging faults and copies needs the run's folder"

READS = ("get", "get_within", "peek")


_MICRO: Mapping[str, str] = {"r": "get", "w": "put"}


class RunHistory:
    """Applies the checkers of runs to a bare history. All operations are held in memory."""

    name = "recorded"
    accepts = (BareHistory,)
    exclusive = True

    def fits(self, evidence: BareHistory) -> bool:
        history = evidence.history
        by_harness = bool((history.process < 0).any())  # the harness's own clients have negative numbers
        return by_harness and (history.origin is not None or bool(history.called("peek").any()))

    def check(self, evidence: BareHistory) -> CheckResult:
        operations = restored(evidence.history.by_call())
        possible = [each for each in operations if each.outcome is not Outcome.FAIL]
        if unknown := Counter(each.f for each in possible if not _ours(each)):
            why = f"unknown operations: {tallied(unknown)}; check the run's folder, or name a checker"
            return undecided(self.name, why)
        if not any(
            each.process >= 0 and each.f not in READS and each.outcome is Outcome.OK for each in possible
        ):
            return undecided(self.name, "no write of a client was acknowledged")
        strictest = _strictest(History.of(operations), evidence.request)
        results = {checker: checker().check(strictest) for checker in CHECKERS}
        weakest = _weakest(strictest, agreed=results[Convergence].verdict is Verdict.HOLDS)
        findings = tuple(
            _finding(checker(), result, weakest)
            for checker, result in results.items()
            if result.verdict is not Verdict.HOLDS
        )
        figures = results[Durability].figures
        lost = f"{figures['lost']} lost" if "lost" in figures else "not looked for"
        return result_of(
            self.name,
            f"{plural(figures['acknowledged'], 'write')} acknowledged, {lost}; {FOLDER}",
            findings,
            figures={name: figures[name] for name in ("acknowledged", "lost") if name in figures},
        )


def _finding(checker: Checker[RecordedRun], result: CheckResult, weakest: RecordedRun) -> Finding:
    """Return the finding for a checker that did not pass under the strictest contract."""
    if result.verdict is Verdict.VIOLATED:
        wrong = checker.check(weakest)
        if wrong.verdict is Verdict.VIOLATED:
            return _condensed(wrong, Verdict.VIOLATED, f"{checker.name}: {wrong.summary}")
        title = f"{checker.name}: violated, unless the mode of the run and its faults permit that"
        return _condensed(result, Verdict.INCONCLUSIVE, title)
    return _condensed(result, result.verdict, f"{checker.name}: {result.summary}")


def _condensed(result: CheckResult, verdict: Verdict, title: str) -> Finding:
    """Combine a result's first titles into one finding. Without the contract, no loss is called forbidden."""
    titles = (each.title.removesuffix(": forbidden") for each in result.findings)
    told = next((each.diagnosis for each in result.findings if each.verdict is Verdict.VIOLATED), UNSET)
    if told is not UNSET:
        told = replace(
            told,
            clause=f"{result.checker}/{told.clause.removeprefix('forbidden-')}",
            follows=tuple(f"{RunHistory.name}/{each.replace('forbidden-', '')}" for each in told.follows),
        )
        if told.lost:  # the contract is made up, so the story must not rest on it
            told = replace(
                told,
                title=lost_of(result.figures["lost"], result.figures["acknowledged"]),
                steps=tuple(replace(step, kind="") for step in told.steps),
            )
        if verdict is not Verdict.VIOLATED:
            told = replace(
                told, sentence="Only the run's folder shows whether its mode and its faults permit that."
            )
    return Finding(verdict=verdict, title=title, lines=tuple(titles)[:EXAMPLES], diagnosis=told)


def _strictest(history: History, request: Request) -> RecordedRun:
    """Return a run with this history, no faults, and a contract that permits no loss."""
    usual = Limits()
    clients = (each for each in history if each.process >= 0)
    stopped_ns = max((1 + (each.return_ns or each.call_ns) for each in clients), default=0)
    after = [each for each in history if each.call_ns >= stopped_ns]
    nodes = {each.node for each in after if each.f == "peek" and each.node is not None}
    writers = [each.node for each in after if each.f not in READS and each.outcome is Outcome.OK]
    return RecordedRun(
        contract=contract_for(Mode.QUORUM, tuple(sorted(nodes))),
        history=history,
        workload=plugins.load("acked.workloads", "mixed")({}),
        episodes=(),
        events=(),
        reports=False,
        survivor=writers[-1] if writers else None,
        recovered=bool(writers),
        settled=True,
        stopped_ns=stopped_ns,
        limits=Limits(
            time_limit_s=usual.time_limit_s if request.time_limit_s is None else request.time_limit_s,
            memory_limit_mb=request.memory_limit_mb,
        ),
    )


def _weakest(run: RecordedRun, *, agreed: bool) -> RecordedRun:
    """Return the run as if an operator had promoted arbitrary nodes all the time.

    Unless the nodes `agreed` at the end, the survivor is unknown.
    """
    nodes = run.contract.nodes
    return replace(
        run,
        contract=contract_for(Mode.ASYNC, nodes, visibility=Visibility.ON_APPLY, failover=Failover.MANUAL),
        episodes=(Episode(id=0, fault=PROMOTE, effects=(Effect.PROMOTED,), targets=nodes, from_ns=0),),
        survivor=run.survivor if agreed else None,
        settled=False,
    )


def _ours(operation: Operation) -> bool:
    """Return whether an operation's arguments and answer have the form that our workloads use."""
    if not takes(operation.f, operation.args):
        return False
    if operation.outcome is not Outcome.OK:
        return True
    match operation.f, operation.value:
        case "get" | "get_within", value:
            return _shown(value)
        case "peek", list() as values:
            return len(values) == len(operation.args[0]) and all(map(_shown, values))
        case "txn", list() as parts:
            return len(parts) == len(operation.args[0]) and all(
                isinstance(part, list) and len(part) == 3 and (part[0] != "get" or _shown(part[2]))
                for part in parts
            )
        case (("peek" | "txn"), _):
            return False
    return True


def _shown(value: Any) -> bool:
    """Return whether a value is None, an integer, or a list of integers."""
    return value is None or all(type(each) is int for each in (value if isinstance(value, list) else [value]))


def restored(operations: Iterable[Operation]) -> tuple[Operation, ...]:
    """Undo the export to Jepsen's formats. Operations in our own form stay as they are.

    An exported `add` was an increment if its key is read as a number.
    """
    found = tuple(map(_restored, operations))
    numbers = {key for each in found for key, value in _read(each) if type(value) is int and type(key) is str}
    return tuple(_counted(each, numbers) for each in found)


def _counted(operation: Operation, numbers: Set[str]) -> Operation:
    match operation.f, operation.args:
        case "add", (str() as key, _) if key in numbers:
            return replace(operation, f="increment")
    return operation


def _restored(operation: Operation) -> Operation:
    ok = operation.outcome is Outcome.OK
    match operation.f, operation.args:
        case "read", ([key, None],):
            match operation.value:
                case [_, value]:
                    return replace(operation, f="get", args=(key,), value=value)
            return replace(operation, f="get", args=(key,))
        case "write", ([key, value],):
            return replace(operation, f="put", args=(key, value), value=None)
        case "cas", ([key, [old, new]],):
            refused = operation.outcome is Outcome.FAIL and operation.error is None
            outcome = Outcome.OK if refused else operation.outcome
            value = ok if ok or refused else None
            return replace(operation, args=(key, old, new), outcome=outcome, value=value)
        case "add" | "append" as f, ([key, value],):
            return replace(operation, f=f, args=(key, value), value=None)
        case "get_within", ([key, limit_ms],):
            return replace(operation, args=(key, limit_ms))
        case "txn", (list() as asked,):
            answered = operation.value
            value = list(map(_micro, answered)) if isinstance(answered, list) else answered
            return replace(operation, args=(list(map(_micro, asked)),), value=value)
    return operation


def _micro(part: Any) -> Any:
    match part:
        case [str() as f, *rest]:
            return [_MICRO.get(f, f), *rest]
    return part


def _read(operation: Operation) -> Iterable[tuple[Any, Any]]:
    """Return what an operation showed of each key."""
    match operation.f, operation.args, operation.value:
        case "get", (key,), value:
            return ((key, value),)
        case "peek", (list() as keys,), list() as values:
            return zip(keys, values, strict=False)
    return ()
