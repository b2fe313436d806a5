"""The breadth-first search of `_sweep.c` in plain Python, as an oracle for the compiled searches.

`sweep` advances all configurations together from return to return, and drops the dominated ones.
"""

from dataclasses import dataclass
from unittest import mock

from checkers.arrays import Mask
from checkers.linearizability import CallTable, Model, engine
from checkers.linearizability.budget import Budget
from checkers.linearizability.moves import Configuration, Moves
from checkers.linearizability.problem import (
    Layer,
    Question,
    Rows,
    SearchResult,
    blamed,
    layers,
    unknown_operations,
)
from checkers.linearizability.search import CONFIGURATION_BYTES, StateChanges, Trail, unwound


def swept(model: Model, calls: CallTable, events: Rows, excused: Mask) -> SearchResult:
    """Return what `engine.interpreted` answers if it searches breadth first, and prunes no path by later reads."""
    with (
        mock.patch.object(engine.search, "dive", sweep),
        mock.patch.object(engine, "showing", return_value=frozenset()),
    ):
        return engine.interpreted(model, calls, events, excused, Budget())


def sweep(question: Question, budget: Budget) -> StateChanges:
    """Search breadth first; raises OverBudget."""
    unknown = unknown_operations(question.events)
    front: dict[Configuration, Trail] = {(question.start, 0, 0, 0): ()}
    steps = 0
    for layer in layers(question):
        moves = Moves(question, unknown, layer)
        reached = _through(moves, layer, front)
        steps += len(reached)
        budget.spend(len(reached) * CONFIGURATION_BYTES + question.automaton.held_bytes)
        front = _beyond(moves, layer, reached)
        if not front:
            states = dict.fromkeys(each.configuration[0] for each in reached)
            return StateChanges(stuck=blamed(question, layer), states=tuple(states), steps=steps)
    trail = next(iter(front.values()))
    return StateChanges(uses=unwound(trail), steps=steps)


@dataclass(slots=True, eq=False)
class _Candidate:
    """A configuration within a layer. Only a `fresh` one may leave the layer. A dominated one is not `alive`."""

    configuration: Configuration
    trail: Trail
    fresh: bool
    alive: bool = True


def _through(moves: Moves, layer: Layer, front: dict[Configuration, Trail]) -> list[_Candidate]:
    """Return the configurations that are reachable before the layer's return.

    If the returning operation is free, a configuration either stays as it is or uses that operation last. Its
    other moves matter only as steps towards that use.
    """
    bit = layer.bit
    best = _Best()
    for configuration, trail in front.items():
        best.take(_Candidate(moves.enter(configuration), trail, True))
    for candidate in best.all:
        _, opened, free, _ = candidate.configuration
        if candidate.alive and (opened | free) & bit:
            for operation, after in moves.uses(candidate.configuration):
                fresh = bool(opened & bit) or operation == layer.operation
                best.take(_Candidate(after, (candidate.trail, operation, layer.at), fresh))
    return best.all


def _beyond(moves: Moves, layer: Layer, before: list[_Candidate]) -> dict[Configuration, Trail]:
    """Return the configurations after the layer's return that no other one dominates."""
    bit = layer.bit
    left = _Best()
    for candidate in before:
        if candidate.alive and candidate.fresh and not candidate.configuration[1] & bit:
            left.take(_Candidate(moves.leave(candidate.configuration), candidate.trail, True))
    return {candidate.configuration: candidate.trail for candidate in left.all if candidate.alive}


class _Best:
    """A set of configurations, in order of discovery, in which no living one dominates another."""

    def __init__(self) -> None:
        self.all: list[_Candidate] = []
        self._by_state: dict[int, list[_Candidate]] = {}

    def take(self, candidate: _Candidate) -> None:
        """Add a configuration, unless an existing one dominates it.

        The new configuration kills those that it dominates, and inherits their freshness. A configuration that is
        not fresh may dominate a fresh one, because its ancestor survives and can make the same moves later.
        """
        rivals = self._by_state.setdefault(candidate.configuration[0], [])
        for place, other in enumerate(rivals):
            if _dominates(other.configuration, candidate.configuration):
                rivals.insert(0, rivals.pop(place))
                return
        for other in rivals:
            if _dominates(candidate.configuration, other.configuration):
                candidate.fresh |= other.fresh
                other.alive = False
        rivals[:] = [other for other in rivals if other.alive]
        rivals.append(candidate)
        self.all.append(candidate)


def _dominates(better: Configuration, worse: Configuration) -> bool:
    """Return whether `better` allows every order that `worse`, which has the same state, allows.

    That holds if each operation that is not free in `better` has the same condition in both, and if `better` has
    used no unknown operation that `worse` still has.
    """
    _, opened, free, used = better
    _, opened_, free_, used_ = worse
    return not (((opened ^ opened_) | free_) & ~free or used & ~used_)
