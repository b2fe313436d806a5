"""Removes injections and periods of time from a scenario, whether it has steps or their short form.

An injection is identified by its *id*, which is its index in `Scenario.injections`. A name can be used again, so a
reference belongs to the closest injection above it that has the name.

The times in this module are *planned* times. Those of steps are estimates: a sleep takes its own time, a repeat
takes the time of one round, and any other step takes a short fixed time.
"""

import itertools
import math
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from harness.api.conditions import ALL, ConditionKind
from harness.api.steps import (
    Background,
    Block,
    Check,
    Compound,
    Heal,
    Inject,
    Parallel,
    Round,
    Sleep,
    Step,
    Steps,
    Unmet,
    Wait,
    is_precondition,
    least_s,
    rewrite,
    walk,
)
from harness.scenario.scenario import Scenario

_WAIT_S = 0.1
_ACTION_S = 1e-6
"""The planned time of an injection, a heal or a check. It only keeps their order."""

_LEAST_LIMIT_S = 0.1


@dataclass
class Span:
    """The planned period of one injection. `until_s` is infinite if only the end of the run heals the fault."""

    id: int
    from_s: float
    until_s: float
    needs: Collection[int]
    """The ids of the injections to which its target refers."""


def spans(scenario: Scenario) -> list[Span]:
    """Return the span of each injection, in the order of their ids."""
    planned = list[Span]()
    ids = {fault.name: id_ for id_, fault in enumerate(scenario.faults)}

    def add(step: Inject, from_s: float, until_s: float) -> None:
        needs = [ids[name] for name in references(step) if name in ids]
        planned.append(Span(len(planned), from_s, until_s, needs))

    for fault in scenario.faults:
        add(fault.step, fault.at_s, fault.at_s + (fault.for_s or math.inf))
    for at_s, step in _timeline(scenario.steps):
        if isinstance(step, Inject):
            add(step, at_s, math.inf)
            ids[step.name] = planned[-1].id
        elif isinstance(step, Heal):
            for name in step.names:
                planned[ids[name]].until_s = at_s
    return planned


def references(step: Inject) -> list[str]:
    """Return the names of the injections to which a step's target refers."""
    return [part[1:] for part in step.target_parts if part.startswith("$")]


def with_needed(scenario: Scenario, ids: Collection[int]) -> set[int]:
    """Return these ids, and those of all injections to which their targets refer directly or indirectly."""
    needed = {*ids, *(id_ for span in spans(scenario) if span.id in ids for id_ in span.needs)}
    return with_needed(scenario, needed) if needed.difference(ids) else needed


def with_injections(scenario: Scenario, ids: Collection[int]) -> Scenario:
    """Return the scenario with only these injections, which must include those that they need.

    The others are removed with their heals, the conditions that refer to them, and the waits that served them.
    """
    planned = spans(scenario)
    remaining_spans = iter(planned)
    times_s = (at_s for at_s, _ in _timeline(scenario.steps))
    is_kept = dict[str | None, bool]()

    def change(step: Step) -> Step | None:
        at_s = next(times_s)
        match step:
            case Inject():
                is_kept[step.name] = next(remaining_spans).id in ids
                return step if is_kept[step.name] else None
            case Heal(names):
                kept_names = tuple(name for name in names if is_kept[name])
                return Heal(kept_names) if kept_names else None
            case Wait(condition) if condition.kind is ConditionKind.CAUGHT_UP:
                # Without this wait, later faults could destroy the last copy of a write.
                subjects = tuple(name for name in condition.of if name == ALL or is_kept[name])
                if not all(is_kept[name] for name in (condition.since, condition.after) if name):
                    condition = replace(condition, since=None, after=None)
                return replace(step, condition=replace(condition, of=subjects)) if subjects else None
            case Wait(condition) | Check(condition) if condition.names:
                return step if all(is_kept[name] for name in condition.names) else None
            case Wait():
                return step if _is_useful(step, at_s, planned, ids) else None
        return step

    faults = tuple(fault for id_, fault in enumerate(scenario.faults) if id_ in ids)
    return replace(scenario, steps=simplified(rewrite(scenario.steps, change)), faults=faults)


def without_period(scenario: Scenario, from_s: float, until_s: float) -> Scenario:
    """Return the scenario without the time between two moments. All injections remain, with their ids."""

    def shifted_s(at_s: float) -> float:
        return min(at_s, max(from_s, at_s - (until_s - from_s)))

    if not scenario.steps:
        faults = tuple(replace(fault, at_s=round(shifted_s(fault.at_s), 6)) for fault in scenario.faults)
        return replace(scenario, faults=faults, time_limit_s=round(shifted_s(scenario.time_limit_s), 3))
    times_s = (at_s for at_s, _ in _timeline(scenario.steps))

    def shorten(step: Step) -> Step | None:
        at_s = next(times_s)
        if not isinstance(step, Sleep):
            return step
        left_s = round(shifted_s(at_s + step.seconds) - shifted_s(at_s), 3)
        return Sleep(left_s) if left_s else None

    steps = rewrite(scenario.steps, shorten)
    saved_s = least_s(Block(scenario.steps)) - least_s(Block(steps))
    limit_s = from_s if math.isinf(until_s) else max(_LEAST_LIMIT_S, scenario.time_limit_s - saved_s)
    return replace(scenario, steps=steps, time_limit_s=min(scenario.time_limit_s, round(limit_s, 3)))


def with_rounds(scenario: Scenario, first: int, last: int) -> Scenario:
    """Return the scenario with only these rounds, which are counted from 1, and without a limit on their time."""
    numbers = itertools.count(1)
    steps = (step for step in scenario.steps if not isinstance(step, Round) or first <= next(numbers) <= last)
    return replace(scenario, steps=tuple(steps), combinations_s=0.0)


def simplified(steps: Steps) -> Steps:
    """Return the steps without needless blocks and idle branches, and with adjacent sleeps joined."""
    joined = list[Step]()
    for step in steps:
        for part in _unpack(step):
            if isinstance(part, Sleep) and joined and isinstance(joined[-1], Sleep):
                joined[-1] = Sleep(round(joined[-1].seconds + part.seconds, 6))
            else:
                joined.append(part)
    return tuple(joined)


def _unpack(step: Step) -> Steps:
    """Return the simplest steps that can take the place of one step in a sequence."""
    if not isinstance(step, Compound):
        return (step,)
    if not _has_effect(step):
        return (Sleep(round(least_s(step), 6)),) if least_s(step) else ()
    if isinstance(step, Parallel):
        branches = [_unpack(Block((branch,))) for branch in step.steps if _has_effect(branch)]
        if len(branches) == 1:
            return branches[0]
        return (Parallel(tuple(Block(branch) if len(branch) > 1 else branch[0] for branch in branches)),)
    nested = simplified(step.steps)
    may_skip = any(isinstance(inner, Wait) and inner.otherwise is Unmet.SKIP for inner in nested)
    return nested if isinstance(step, Block) and not may_skip else (replace(step, steps=nested),)


def _has_effect(step: Step) -> bool:
    return any(isinstance(inner, Inject | Heal) or is_precondition(inner) for _, inner in walk([step]))


def _is_useful(wait: Wait, at_s: float, planned: Sequence[Span], kept_ids: Collection[int]) -> bool:
    """Return whether a wait that names no injection still has a purpose if only some injections are kept."""
    active_ids = {span.id for span in planned if span.from_s < at_s < span.until_s}
    later_spans = [span for span in planned if span.until_s > at_s]
    if not later_spans or (is_precondition(wait) and not active_ids):
        return True
    delayed = min(later_spans, key=lambda span: span.until_s if span.id in active_ids else span.from_s)
    return delayed.id in kept_ids or not active_ids.isdisjoint(kept_ids)


def _timeline(steps: Steps, at_s: float = 0.0) -> Iterator[tuple[float, Step]]:
    """Yield each step that contains no others with the time at which it begins, from top to bottom."""
    for step in steps:
        if isinstance(step, Parallel):
            for branch in step.steps:
                yield from _timeline((branch,), at_s)
        elif isinstance(step, Compound):
            yield from _timeline(step.steps, at_s)
        else:
            yield at_s, step
        at_s += _duration_s(step)


def _duration_s(step: Step) -> float:
    match step:
        case Sleep(seconds):
            return seconds
        case Wait():
            return _WAIT_S
        case Inject() | Heal() | Check() | Background():
            return _ACTION_S
        case Parallel(branches):
            return max(map(_duration_s, branches))
    return sum(map(_duration_s, step.steps))
