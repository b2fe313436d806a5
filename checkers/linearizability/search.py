"""The exact search for a valid order, in plain Python. `moves` defines its configurations.

`dive` follows one configuration as far as possible, and remembers the visited ones (the search of Wing and Gong
with the memo of Lowe). It serves models of your own, and all models if the C extensions were not built.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from msgspec import Struct

from checkers.linearizability.budget import Budget
from checkers.linearizability.moves import Configuration, Moves
from checkers.linearizability.problem import Layer, Question, Use, blamed, layers, unknown_operations

Trail = tuple["Trail", int, int] | tuple[()]
"""A linked list of state changes: (earlier trail, operation, index of the next event). It starts as ()."""

CONFIGURATION_BYTES = 400
"""The approximate memory of a configuration with its trail."""

LEVEL_BYTES = 1_000
"""The approximate memory of a layer in the depth-first search."""


class StateChanges(Struct, frozen=True, kw_only=True):
    """The state changes of a valid order. Without an order, `stuck` and `states` are set as in `SearchResult`."""

    uses: tuple[Use, ...] = ()
    stuck: int | None = None
    states: tuple[int, ...] = ()
    steps: int = 0


def dive(question: Question, budget: Budget) -> StateChanges:
    """Search depth first; raises OverBudget."""
    unknown = unknown_operations(question.events)
    levels: list[tuple[Layer, Moves]] = []
    for layer in layers(question):
        levels.append((layer, Moves(question, unknown, layer)))
        budget.spend(len(levels) * LEVEL_BYTES)
    held = len(levels) * LEVEL_BYTES
    seen: set[tuple[int, Configuration, bool]] = set()
    deepest, states = 0, {question.start: None}
    first = _Node(
        0, levels[0][1].enter((question.start, 0, 0, 0)) if levels else (question.start, 0, 0, 0), False, ()
    )
    stack = [iter((first,))]
    while stack:
        node = next(stack[-1], None)
        if node is None:
            stack.pop()
        elif node.depth == len(levels):
            return StateChanges(uses=unwound(node.trail), steps=len(seen))
        elif node[:3] not in seen:
            seen.add(node[:3])
            budget.spend(held + len(seen) * CONFIGURATION_BYTES + question.automaton.held_bytes)
            if node.depth > deepest:
                deepest, states = node.depth, {}
            if node.depth == deepest:
                states[node.configuration[0]] = None
            stack.append(_onward(levels, node))
    return StateChanges(stuck=blamed(question, levels[deepest][0]), states=tuple(states), steps=len(seen))


class _Node(NamedTuple):
    """A configuration in a layer; if `committed`, only a use of the returning operation may leave the layer."""

    depth: int
    configuration: Configuration
    committed: bool
    trail: Trail


def _onward(levels: Sequence[tuple[Layer, Moves]], node: _Node) -> Iterator[_Node]:
    """Yield the successors of a node, beginning with the move to the next layer."""
    depth, configuration, committed, trail = node
    layer, moves = levels[depth]
    _, opened, free, _ = configuration
    if not opened & layer.bit and not committed:
        after = moves.leave(configuration)
        if depth + 1 < len(levels):
            after = levels[depth + 1][1].enter(after)
        yield _Node(depth + 1, after, False, trail)
    if (opened | free) & layer.bit:
        for operation, after in moves.uses(configuration):
            committed = bool(free & layer.bit) and operation != layer.operation
            yield _Node(depth, after, committed, (trail, operation, layer.at))


def full_order(question: Question, uses: Sequence[Use]) -> list[int]:
    """Extend the operations that changed the state to an order of all operations that must have happened.

    A search decides only which operations change the state, and when. Every other operation fits in between: as a
    read that leaves the state unchanged, or as a write that is overwritten before any read.
    """
    automaton, numbers, events = question.automaton, question.numbers, question.events
    called = {event: at for at, event in enumerate(events) if event >= 0}
    used = {use.operation for use in uses}
    states = [question.start]
    for use in uses:
        states.append(automaton.step(states[-1], numbers[use.operation]))
    times = [use.event for use in uses]
    placed = [((4 * index, 0), use.operation) for index, use in enumerate(uses, start=1)]
    for at, event in enumerate(events):
        if event < 0 and ~event not in used and ~event not in question.excused:
            operation = ~event
            number = numbers[operation]
            first, last = bisect_left(times, called[operation]), bisect_right(times, at)
            place = next(
                (4 * index + 1 for index in range(first, last + 1)
                 if automaton.step(states[index], number) == states[index]),
                None,
            )  # fmt: skip
            if place is None:
                assert automaton.overwrites[number], "a search leaves no operation out"
                place = next(
                    4 * index + 2
                    for index in range(first, last)
                    if automaton.overwrites[numbers[uses[index].operation]]
                )
            placed.append(((place, called[operation]), operation))
    return [operation for _, operation in sorted(placed)]


def unwound(trail: Trail) -> tuple[Use, ...]:
    """Return the state changes of a trail, the earliest first."""
    uses: list[Use] = []
    while trail:
        trail, operation, event = trail
        uses.append(Use(operation, event))
    return tuple(reversed(uses))
