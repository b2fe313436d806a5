"""Checks that each object behaves as if every operation happened at one instant between its call and its return.

`checkers.linearizability` holds the search and the models. In a bare history all objects have
one model. In a run each key that a client read gets its own: list, set, or register with compare-and-set. A run is
judged only if its contract promises linearizable reads under the faults that happened.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cache
from typing import Annotated, Any

import numpy as np
from msgspec import Meta

from checkers.evidence.involved import connected
from checkers.evidence.keys import calls_by_model, keys, why_not_ordered
from checkers.histories.calls import OPERATION_NAMES, MalformedOperationError, calls_for, plain_calls
from checkers.histories.initial import InitialValues, StartOptions
from checkers.histories.origins import origins
from checkers.histories.recognized import model_for
from checkers.linearizability import MODELS, CallTable, Model, ObjectResult, ObjectResults, Window, check
from checkers.linearizability.budget import Budget
from checkers.linearizability.columns import freeze, identity, in_order, unique
from checkers.linearizability.findings import ExtraLines, check_result
from checkers.linearizability.model import Starting
from checkers.linearizability.models.formatting import shown
from checkers.linearizability.models.registers import MultiRegister, accesses
from checkers.linearizability.objects import EXPLAIN_S
from harness.api import (
    BareHistory,
    Checker,
    CheckResult,
    Evidence,
    RecordedRun,
    Request,
    SettingError,
    not_judged,
    undecided,
)
from harness.api.checker import LINEARIZABLE
from harness.history.history import History
from harness.text import plural

Part = tuple[Model, CallTable]
"""A model, and the calls on the objects that share its initial value."""

SEARCH_MB = 2_000
"""The memory limit of a search in a run that has no other limit."""


class _Options(StartOptions, frozen=True):
    explain_s: Annotated[
        float,
        Meta(
            gt=0,
            lt=86_400,
            description="the CPU time in which to find the fewest operations that prove the violations",
        ),
    ] = EXPLAIN_S
    failed_cas: Annotated[
        bool,
        Meta(description="a compare-and-set that failed without an error proves that the value differed"),
    ] = False


class Linearizable(Checker[Evidence]):
    """Checks that each object behaves as if every operation happened at one instant.

    The options apply only to bare histories. `failed_cas` is true of Jepsen's clients, but others may fail for any
    reason.
    """

    name = "linearizable"
    accepts = (BareHistory, RecordedRun)
    position = 11
    levels = LINEARIZABLE
    history_options = ("explain_s", "failed_cas", "start")

    def __init__(self, options: Mapping[str, Any] = {}) -> None:
        read = _Options.read(options)
        self._failed_cas, self._explain_s = read.failed_cas, read.explain_s
        self._start = InitialValues(self.name, read)

    def fits(self, evidence: Evidence) -> bool:
        return isinstance(evidence, RecordedRun) or model_for(evidence.history) is not None

    def knows(self, evidence: BareHistory) -> Collection[str] | None:
        history = evidence.history
        if evidence.request.own_model is not None:
            return None
        aliases = OPERATION_NAMES.get(evidence.request.model or model_for(history) or "")
        return aliases if aliases and history.called(*aliases).any() else None

    def check(self, evidence: Evidence) -> CheckResult:
        if isinstance(evidence, RecordedRun):
            return self._check_run(evidence)
        return self._check_history(evidence.history, evidence.request)

    def _check_run(self, run: RecordedRun) -> CheckResult:
        if why := why_not_ordered(run):
            return not_judged(self.name, why)
        limit_s, limit_mb = run.limits.time_limit_s, run.limits.memory_limit_mb or SEARCH_MB
        results = list[ObjectResult]()
        read_keys = operations = 0
        for batch in keys(run):
            read = {key: done for key, done in batch.items() if any(each.observes for each in done)}
            read_keys += len(read)
            for model, calls in calls_by_model(read):
                results += check(calls, model, time_limit_s=limit_s, memory_limit_mb=limit_mb).objects
                operations += len(calls)
        if not results:
            return not_judged(self.name, "no key was read that is a list, a set or a register")
        count, size = len(results), plural(operations, "operation")
        scope = f"{size} on {plural(count, 'key')} that {'was' if count == 1 else 'were'} read:"
        figures = {"keys": count, "not_judged": read_keys - count}
        return connected(run, check_result(self.name, scope, ObjectResults(tuple(results)), figures))

    def _check_history(self, history: History, request: Request) -> CheckResult:
        if request.own_model is not None:
            model = self._starting_at(request.own_model, self._start.of(None))
            return self._judged([(model, plain_calls(history))], request)
        name = request.model or model_for(history)
        if name is None:
            return undecided(self.name, "the operations do not identify a model: name one with --model")
        if name not in MODELS:
            raise SettingError("model", f"there is no model {name!r}", tuple(MODELS))
        if len(history) and not history.called(*OPERATION_NAMES[name]).any():
            return undecided(self.name, f"there is no operation of a {name}")
        try:
            calls = calls_for(history, name, failed_cas=self._failed_cas)
        except MalformedOperationError as error:
            return undecided(self.name, f"{name}: {error}")
        doubted = cache(lambda: calls_for(history.doubted(), name, failed_cas=self._failed_cas))

        def more(window: Window) -> Iterator[str]:
            with suppress(MalformedOperationError):  # a failed operation need not fit the model
                yield from origins(history, doubted(), window)

        return self._judged(list(self._parts(MODELS[name], calls)), request, more)

    def _parts(self, model: Model, calls: CallTable) -> Iterator[Part]:
        """Group the objects by initial value."""
        start = self._start
        if not isinstance(start.given, Mapping) or not start.given:
            yield self._starting_at(model, start.of(None)), calls
        elif isinstance(model, MultiRegister):
            done = (each for call in calls for each in accesses(call) or ())
            names = [name for name in unique(name for _, name, _ in done) if start.of(name) is not None]
            start.refuse_others(names)
            yield self._starting_at(model, in_order((name, start.of(name)) for name in names)), calls
        else:
            start.refuse_others(calls.keys)
            starts = [start.of(key) for key in calls.keys]
            for each in unique(starts):
                alike = np.array([identity(other) == identity(each) for other in starts], np.bool_)
                yield self._starting_at(model, each), calls.take(alike[calls.key])

    def _starting_at(self, model: Model, start: Any) -> Model:
        """Return the model with this initial value. None keeps the model's default."""
        if start is None:
            return model
        if not isinstance(model, Starting):
            raise self._start.wrong(f"a {model.name} has a fixed initial state", start)
        try:
            return model.starting(start)
        except ValueError as error:
            raise self._start.wrong(str(error), start) from error

    def _judged(self, parts: Sequence[Part], request: Request, more: ExtraLines | None = None) -> CheckResult:
        name, size = parts[0][0].name, sum(len(calls) for _, calls in parts)
        if not size:
            return undecided(self.name, f"there is no operation of a {name}")
        results = _results(parts, request, self._explain_s / len(parts))
        count = len(results.objects)
        begun = "" if self._start.given is None else f", begun as {shown(freeze(self._start.given))}"
        scope = f"{name}{begun}: {plural(size, 'operation')} on {plural(count, 'object')},"
        figures = {"objects": count, "steps": results.steps}
        return check_result(self.name, scope, results, figures, more)


def _results(parts: Sequence[Part], request: Request, explain_s: float) -> ObjectResults:
    """Check all objects; each part gets its share of the time that is left."""
    budget, results = Budget(time_limit_s=request.time_limit_s), list[ObjectResult]()
    for place, (model, calls) in enumerate(parts):
        left_s = budget.left_s()
        result = check(
            calls,
            model,
            time_limit_s=None if left_s is None else left_s / (len(parts) - place),
            memory_limit_mb=request.memory_limit_mb,
            jobs=request.jobs,
            confined=request.own_model is not None,
            explain_s=explain_s,
        )
        results += result.objects
    return ObjectResults(tuple(results))
