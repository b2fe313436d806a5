"""Shrinks a failed run to the fewest faults and operations that still cause the violation.

For a simulated run, the shrinker first turns the client operations into a script with fixed times, so that
dropping one operation does not change when the others start. It keeps each smaller scenario in which the violation
recurs with the same root cause. Runs on real machines are slow and never repeat exactly, so for those runs the
shrinker only removes faults and lowers the time limit.

A *step* is one entry in the scenario's list of faults. The *script* is a workload whose option `calls` lists each
operation with its time. A *candidate* is a smaller variant of `best`, the smallest scenario known to fail. The
first candidates keep only the *suspects*, which are the steps that the explanation of the violation names.

Candidates may run concurrently, but `_Shrinker._attempt` takes the first failing one in its list, and uses up no
tries for those after it. The result of simulated shrinking therefore does not depend on the concurrency.
"""

import itertools
import math
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Protocol, TypeVar

import msgspec
from msgspec.structs import replace

from harness import files
from harness.api.injection import Injection
from harness.api.planning import BUG
from harness.api.steps import FaultStep
from harness.history.recorder import Line
from harness.record import run_state
from harness.record.recording import read_injections
from harness.record.run_directory import HISTORY_FILE, INJECTIONS_FILE
from harness.scenario import assembly
from harness.scenario.scenario import Scenario

TAIL_S = 0.2
"""The smallest number of seconds by which the shrinker attempts to shorten a simulated run."""

REAL_TAILS_S = (1, 4, 16, 64)
"""To shorten a run on real machines, the shrinker tries ending it this many seconds after its last injection."""

PAUSE_S = 0.05
"""On real machines, the shrinker first drops whole groups of faults, which longer pauses than this separate."""

SCRIPT = "script"

T = TypeVar("T")
Steps = tuple[FaultStep, ...]


class Trials(Protocol):
    """Executes runs on behalf of the shrinker."""

    async def first_failing(self, candidates: Sequence[Scenario]) -> int | None:
        """Return the index of the first candidate that reproduces the violation in the time left, or None."""

    async def record(self, scenario: Scenario) -> Path:
        """Simulate a scenario, and return the directory of its recording."""


async def shrink(scenario: Scenario, suspects: Collection[int], trials: Trials, tries: int) -> Scenario:
    """Return the smallest failing scenario found within `tries` runs. The given scenario must fail.

    `suspects` has the ids of injections. The id of a step's first injection is the index of that step.
    """
    shrinker = _Shrinker(scenario, trials, tries)
    selections = _select_suspects(scenario.faults, suspects)
    if assembly.is_simulator(scenario.backend):
        await shrinker.shrink_simulated(selections)
    else:
        await shrinker.shrink_real(selections)
    return shrinker.best


async def minimize(
    items: Sequence[T], first_failing: Callable[[Iterable[tuple[T, ...]]], Awaitable[tuple[T, ...] | None]]
) -> tuple[T, ...]:
    """Return a minimal subsequence of `items` that fails. The whole sequence must fail.

    This is Zeller and Hildebrandt's delta debugging. `first_failing` returns the first of the given subsequences
    that fails, or None.
    """
    remaining = tuple(items)
    if remaining and await first_failing([()]) is not None:
        return ()
    parts = 2
    while len(remaining) >= 2:
        size = math.ceil(len(remaining) / parts)
        starts = range(0, len(remaining), size)
        if rest := await first_failing(remaining[:start] + remaining[start + size :] for start in starts):
            remaining = rest
            parts = max(2, parts - 1)
        elif size == 1:
            break
        else:
            parts = min(len(remaining), 2 * parts)
    return remaining


class _Shrinker:
    def __init__(self, scenario: Scenario, trials: Trials, tries: int) -> None:
        self.best = scenario
        self._trials = trials
        self._left = tries

    async def shrink_simulated(self, selections: Sequence[Steps]) -> None:
        """Drop faults, replace the workload with a script, and then make two passes of all reductions."""
        await self._attempt([replace(self.best, faults=steps) for steps in selections])
        await self._drop_faults()
        if self.best.workload != SCRIPT:
            for scripted in as_script(self.best, await self._trials.record(self.best)):
                if await self._attempt([scripted]) is not None:
                    break
        for _ in range(2):
            if self.best.workload == SCRIPT:
                await self._cut_script()
                await self._minimize(_calls(self.best), _with_calls)
            await self._drop_faults()
            await self._simplify()

    async def shrink_real(self, selections: Sequence[Steps]) -> None:
        """Try the suspects, drop whole groups of faults, lower the time limit, and then drop single faults."""
        # A violation often recurs only in some real runs, so each selection is tried twice.
        await self._attempt([_with_steps(self.best, steps) for steps in selections] * 2)
        # Shorten the run first, because that makes all later runs faster.
        groups = group_steps(self.best.faults)
        if 1 < len(groups) < len(self.best.faults):
            await self._minimize(groups, lambda whole, kept: _with_steps(whole, [*itertools.chain(*kept)]))
        await self._cut_tail()
        faults = self.best.faults
        await self._drop_faults()
        if self.best.faults != faults:
            await self._cut_tail()

    async def _cut_tail(self) -> None:
        """Lower the time limit to the first of the `REAL_TAILS_S` with which the violation recurs."""
        last_s = max((step.at_s for step in self.best.faults), default=0.0)
        ends_s = (round(last_s + tail_s, 3) for tail_s in REAL_TAILS_S)
        shorter = [
            replace(self.best, time_limit_s=end_s) for end_s in ends_s if end_s < self.best.time_limit_s
        ]
        await self._attempt(shorter)

    async def _attempt(self, candidates: Sequence[Scenario]) -> int | None:
        """Make the first candidate that fails the new `best`, and return its index, or None."""
        candidates = candidates[: self._left]
        index = await self._trials.first_failing(candidates)
        if index is None:
            self._left -= len(candidates)
        else:
            self._left -= index + 1
            self.best = candidates[index]
        return index

    async def _minimize(
        self, items: Sequence[T], build: Callable[[Scenario, tuple[T, ...]], Scenario]
    ) -> None:
        """Drop as many items as possible. `build` returns a scenario with only the given items."""
        whole = self.best

        async def first_failing(subsets: Iterable[tuple[T, ...]]) -> tuple[T, ...] | None:
            valid = (subset for subset in subsets if _keeps_references(whole, build(whole, subset)))
            tried = list(itertools.islice(valid, self._left))
            index = await self._attempt([build(whole, subset) for subset in tried])
            return None if index is None else tried[index]

        await minimize(items, first_failing)

    async def _drop_faults(self) -> None:
        await self._try(final_power_cut=False)
        await self._minimize(self.best.faults, lambda whole, kept: replace(whole, faults=kept))

    async def _cut_script(self) -> None:
        """End the script earlier. Try to cut half of its time, and halve the cut if the violation is gone."""
        cut_s = self.best.time_limit_s / 2
        while cut_s > TAIL_S:
            if await self._attempt([_ending_at(self.best, round(self.best.time_limit_s - cut_s, 3))]) is None:
                cut_s /= 2
            else:
                cut_s = min(cut_s, self.best.time_limit_s / 2)

    async def _simplify(self) -> None:
        """Try to drop each setting except the planted bug, to use at most three nodes, and to round times."""
        for name in sorted(self.best.settings.keys() - {BUG}):
            await self._try(settings={key: value for key, value in self.best.settings.items() if key != name})
        await self._try(nodes=min(3, self.best.nodes))
        for index, step in enumerate(self.best.faults):
            rounded = replace(step, at_s=round(step.at_s, 1))
            await self._try(faults=(*self.best.faults[:index], rounded, *self.best.faults[index + 1 :]))

    async def _try(self, **changes: Any) -> None:
        """Run `best` with these fields changed, unless that changes nothing or no try is left."""
        changed = replace(self.best, **changes)
        if changed != self.best:
            await self._attempt([changed])


def _select_suspects(steps: Steps, suspects: Collection[int]) -> list[Steps]:
    """Return the selections of steps to try first, except those that are empty or have all steps.

    They are the suspects, the suspects with the steps that overlap them, and the groups that contain a suspect.
    Each also has the steps to which its steps refer.
    """
    named = [step for index, step in enumerate(steps) if index in suspects]
    overlapping = [step for step in steps if any(_overlap(step, suspect) for suspect in named)]
    grouped = [step for group in group_steps(steps) if any(step in group for step in named) for step in group]
    selections = []
    for selected in (named, overlapping, grouped):
        kept = _with_references(steps, selected)
        if 0 < len(kept) < len(steps) and kept not in selections:
            selections.append(kept)
    return selections


def _overlap(first: FaultStep, second: FaultStep) -> bool:
    earlier, later = sorted((first, second), key=lambda step: step.at_s)
    return earlier.for_s is None or later.at_s <= earlier.at_s + earlier.for_s


def _with_references(steps: Steps, selected: Sequence[FaultStep]) -> Steps:
    names = _references(selected)
    kept = tuple(step for step in steps if step in selected or step.bind in names)
    return kept if _references(kept) == names else _with_references(steps, kept)


def _references(steps: Sequence[FaultStep]) -> set[str]:
    """Return the names of the steps to which the targets and preconditions of these steps refer."""
    names = set[str]()
    for step in steps:
        names.update(part[1:] for part in step.target_parts if part.startswith("$"))
        for precondition in (*step.before, *step.during):
            names.update(precondition.names)
    return names


def _keeps_references(whole: Scenario, candidate: Scenario) -> bool:
    dropped = {step.bind for step in whole.faults} - {step.bind for step in candidate.faults}
    return dropped.isdisjoint(_references(candidate.faults))


def group_steps(steps: Sequence[FaultStep]) -> list[list[FaultStep]]:
    """Split a plan at each pause in which no fault is active."""
    groups: list[list[FaultStep]] = []
    end_s = -1.0
    for step in steps:
        if step.at_s > end_s + PAUSE_S:
            groups.append([])
        groups[-1].append(step)
        end_s = max(end_s, step.at_s + (step.for_s or 0))
    return groups


def _with_steps(scenario: Scenario, kept: Sequence[FaultStep]) -> Scenario:
    """Return the scenario with only these steps, and without the time of the groups that have none of them."""
    faults = list[FaultStep]()
    saved_s = 0.0
    # A dropped group saves the time until the next group begins, or until its last step if it is the last group.
    for group, following in itertools.pairwise((*group_steps(scenario.faults), scenario.faults[-1:])):
        if steps := [step for step in group if step in kept]:
            faults += (replace(step, at_s=round(step.at_s - saved_s, 3)) for step in steps)
        else:
            saved_s += following[0].at_s - group[0].at_s
    return replace(scenario, faults=tuple(faults), time_limit_s=round(scenario.time_limit_s - saved_s, 3))


def as_script(scenario: Scenario, recording: Path) -> tuple[Scenario, ...]:
    """Return two variants of a scenario that replay the recorded client operations, or () if no client started.

    In the first variant, each fault names the nodes that it hit in the recording, so that removing one fault does
    not change the targets of the others. That change can prevent the violation from recurring, so the second
    variant leaves the faults unchanged.
    """
    state = run_state.read(recording)
    if state is None or state.started_ns is None or state.stopped_ns is None:
        return ()
    calls = list(_read_calls(recording / HISTORY_FILE, state.started_ns, scenario.clients))
    injections = {injection.id: injection for injection in read_injections(recording / INJECTIONS_FILE)}
    waits = any(step.longest_wait_s for step in scenario.faults)
    until_s = round((state.stopped_ns - state.started_ns) / 1e9, 6) if waits else scenario.time_limit_s
    options = {
        "of": scenario.workload,
        "with": dict(scenario.workload_options),
        "until": until_s,
        "calls": calls,
    }
    scripted = replace(scenario, workload=SCRIPT, workload_options=options, rate=0.0, quiet_s=0.0)
    if waits:
        timed = _without_waits(scenario, injections, state.started_ns)
        return replace(scripted, faults=timed, time_limit_s=until_s), scripted
    faults = tuple(
        _pin_step(step, injections.get(index), state.started_ns) for index, step in enumerate(scenario.faults)
    )
    return replace(scripted, faults=faults), scripted


def _pin_step(step: FaultStep, injection: Injection | None, started_ns: int) -> FaultStep:
    """Pin a fault step to the nodes and the start time that were recorded for it, unless it has a trigger."""
    if injection is None or not injection.intended_targets or assembly.fault(step).trigger:
        return step
    at_s = round((injection.from_ns - started_ns) / 1e9, 6)
    return replace(step, target="+".join(injection.intended_targets), at_s=at_s, bind=None)


def _without_waits(
    scenario: Scenario, injections: Mapping[int, Injection], started_ns: int
) -> tuple[FaultStep, ...]:
    """Return the fault steps that were injected, with the recorded nodes and times instead of wait conditions."""
    steps = []
    for _, injection in sorted(injections.items()):
        if (
            injection.step >= len(scenario.faults)
            or injection.injected_ns is None
            or injection.healing_ns is None
        ):
            continue
        step = replace(
            scenario.faults[injection.step],
            target="+".join(injection.intended_targets) or None,
            at_s=round((injection.from_ns - started_ns) / 1e9, 6),
            for_s=round((injection.healing_ns - injection.injected_ns) / 1e9, 6) or None,
        )
        steps.append(
            replace(step, when=None, until=None, before=(), during=(), wait_s=None, repeat=None, bind=None)
        )
    return tuple(steps)


def _read_calls(path: Path, started_ns: int, clients: int) -> Iterator[dict[str, Any]]:
    decode = msgspec.json.Decoder(Line).decode
    with files.open_to_read(path) as file:
        for call in (decode(line) for line in file if b'"call":' in line):
            if call.call_ns is not None and call.process is not None and call.process >= 0:
                at = round((call.call_ns - started_ns) / 1e9, 6)
                entry = {"at": at, "by": call.process % clients, "f": call.f, "args": list(call.args)}
                if call.node:
                    entry["node"] = call.node
                yield entry


def _calls(scenario: Scenario) -> tuple[Mapping[str, Any], ...]:
    return tuple(scenario.workload_options["calls"])


def _with_calls(scenario: Scenario, calls: tuple[Mapping[str, Any], ...]) -> Scenario:
    return replace(scenario, workload_options={**scenario.workload_options, "calls": list(calls)})


def _ending_at(scenario: Scenario, at_s: float) -> Scenario:
    calls = [call for call in _calls(scenario) if call["at"] < at_s]
    faults = tuple(step for step in scenario.faults if step.at_s < at_s)
    options = {**scenario.workload_options, "calls": calls, "until": at_s}
    return replace(scenario, time_limit_s=at_s, workload_options=options, faults=faults)
