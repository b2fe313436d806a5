"""Queues the findings of a batch for shrinking, and saves the shortest scenario that reproduces each one.

A *finding* is a violation, identified by a *key* that names its root cause. If a simulation can reproduce the
finding, the shrinker removes both faults and client operations from the scenario. On real machines, the shrinker
can only remove faults and shorten the run.

A scenario with rounds is instead reduced to the round with the first evidence, and to as few of its predecessors
as necessary. A round stays whole, because without some of its steps it could exceed the guarantee.
"""

import asyncio
import time
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Literal

from msgspec import Struct
from msgspec.structs import replace

from harness.api.steps import rounds_in
from harness.batch.execute import shrinker
from harness.batch.execute.attempts import Attempts
from harness.batch.plan.suite import PlannedRun, Purpose, RecordingPolicy
from harness.batch.record import batch_directory, retention
from harness.batch.record.records import Batch, JournalEntry, ShrunkScenario, failed_causes, known_finding_for
from harness.batch.record.test_case import TestCase
from harness.files.manifests import Manifest
from harness.files.scratch import Scratch
from harness.record.result import RootCause
from harness.scenario import editing, plugin_facts, scenario_file
from harness.scenario.scenario import SIMULATOR, Scenario
from harness.text import plural

SIMULATED_SEEDS = 3
"""The number of seeds with which the shrinker attempts to reproduce a finding in simulation."""

SIMULATED_TRIES = 400
REAL_TRIES = 20
"""The maximum number of tries that the shrinker may use on real machines."""
REPEATS = 5
"""How many times a shrunk scenario is run on real machines, to measure how often it reproduces the finding."""

ROUND_TRIES = (1, 1, 1, 1, 2, 2, 2, 4, 8)
"""The number of rounds in each try. A violation may need lucky timing, so the shortest scenarios get several."""

_SLOWER = 3
"""Half of the tries divide the rate by this, so that a node more often returns before the next checkpoint."""

PROGRESS_EVERY_S = 10.0
"""Progress is shown after this long, even if no fault was dropped."""

Room = Callable[[Sequence[Scenario]], AbstractContextManager[Sequence[Scenario]]]
"""Reserves room for concurrent runs of the first few scenarios, and yields those. It yields at least one."""


class ShrinkRequest(Struct, frozen=True, kw_only=True):
    """A request to shrink the `scenario` that produced the finding `key`. `batch` is the batch's directory."""

    batch: Path
    test_case: TestCase
    subject: str
    key: str
    scenario: Scenario
    suspects: tuple[int, ...] = ()
    """The ids of the injections that the finding's explanation names."""
    last_round: int = 0
    """For a scenario with rounds, the one with the first evidence, or else the last one that began."""

    def save(self, scenario: Scenario, cause: RootCause | None = None, **more: int | bool) -> None:
        """Save a scenario as the shortest so far, with the violation that one of its runs showed.

        `more` sets other fields of the saved `ShrunkScenario`.
        """
        calls = scenario.workload_options["calls"] if scenario.workload == shrinker.SCRIPT else None
        shortest = ShrunkScenario(
            key=self.key,
            system=self.subject,
            test_case=self.test_case.name,
            faults=_count_faults(scenario),
            operations=None if calls is None else len(calls),
            time_limit_s=scenario.time_limit_s,
            complete=False,
        )
        if cause and shortest.faults < _count_faults(self.scenario):
            shortest = replace(shortest, kept=_count_by_type(scenario, cause), cause=cause)
        batch_directory.save_shortest(self.batch, replace(shortest, **more), scenario_file.dump(scenario))

    async def shrink(
        self, executor: Attempts, limit_s: float, room: Room, note: Callable[[str], None]
    ) -> None:
        """Shrink the finding within `limit_s`. Raises AckedError or OSError if the results cannot be saved."""
        # The system's temporary directory may be too small for the nodes' disks.
        with Scratch(self.batch) as scratch:
            trials = _Trials(self, executor, scratch, time.monotonic() + limit_s, room=room, note=note)
            if self.last_round:
                await trials.reduce_to_rounds()
            elif not await trials.shrink_in_simulation() and not plugin_facts.is_simulator(
                self.scenario.backend
            ):
                await trials.shrink_with_real_runs()


class ShrinkQueue:
    """The findings that await shrinking. The argument `shrunk` lists the (system, key) pairs to skip.

    With `only_rounds`, the only finding to be queued is the most severe one of each run with several rounds,
    among those that the user has not accepted and that no known issue explains.
    """

    def __init__(
        self, batch: Batch, shrunk: Collection[tuple[str, str]], *, only_rounds: bool = False
    ) -> None:
        self._only_rounds = only_rounds
        self._directory = batch.directory
        self._known = batch.record.known
        self._seen = {*shrunk, *((saved.system, saved.key) for saved in batch.shortest if saved.complete)}
        self.requests: list[ShrinkRequest] = []

    def new_causes(self, planned: PlannedRun, entry: JournalEntry) -> list[RootCause]:
        """Return the findings that this run is the first to show."""
        if planned.subject is None or planned.purpose is Purpose.AUXILIARY:
            return []
        subject = planned.subject or planned.scenario.system
        return [cause for cause in failed_causes(entry.summary) if (subject, cause.key) not in self._seen]

    def add(self, planned: PlannedRun, entry: JournalEntry) -> None:
        """Save the run's scenario for each new finding, and queue that finding."""
        subject = planned.subject or planned.scenario.system
        unexplained = [
            cause
            for cause in failed_causes(entry.summary)
            if not (entry.summary.resemblance(cause.key) or known_finding_for(entry, cause.key, self._known))
        ]
        for cause in self.new_causes(planned, entry):
            self._seen.add((subject, cause.key))
            request = ShrinkRequest(
                batch=self._directory,
                test_case=planned.test_case,
                subject=subject,
                key=cause.key,
                scenario=planned.scenario,
                suspects=cause.injections,
                last_round=cause.round or max((round_.number for round_ in entry.summary.rounds), default=0),
            )
            request.save(request.scenario)
            has_several_rounds = request.last_round and len(rounds_in(planned.scenario.steps)) > 1
            if not self._only_rounds or (has_several_rounds and cause in unexplained[:1]):
                self.requests.append(request)


class _Trials:
    """Executes the runs that shrink one finding, until the monotonic time `end_s` or an interrupt."""

    def __init__(
        self,
        request: ShrinkRequest,
        executor: Attempts,
        scratch: Path,
        end_s: float,
        *,
        room: Room,
        note: Callable[[str], None],
    ) -> None:
        self._request = request
        self._executor = executor
        self._scratch = scratch
        self._end_s = end_s
        self._room = room
        self._note = note
        self._began_s = time.monotonic()
        self._noted_s = self._began_s
        self._faults = _count_faults(request.scenario)
        self._cause: RootCause | None = None  # the violation in a run of the shortest scenario so far
        self._runs = 0
        self._run_s = 0.0
        self._cut_short = False
        self._sample_directory = request.batch / batch_directory.shortest_run(
            request.test_case.name, request.key
        )

    async def reduce_to_rounds(self) -> None:
        """Save the shortest sequence of rounds that ends with `last_round` and shows the finding again, if any."""
        request = self._request
        counts = [count for count in ROUND_TRIES if count < request.last_round] or [1] * ROUND_TRIES.count(1)
        for number, count in enumerate((*counts, request.last_round)):
            first = request.last_round - count + 1
            candidate = editing.with_rounds(request.scenario, first, request.last_round)
            # A simulation would repeat itself with the same seed. With all rounds, that is what is wanted.
            if number < len(counts):
                rate = candidate.rate / _SLOWER if number % 2 else candidate.rate
                candidate = replace(candidate, seed=candidate.seed ^ number, rate=rate)
            self._note(
                f"shrinking {request.key}: trying {plural(count, 'round')} up to round {request.last_round}"
            )
            reproduced = await self._reproduces(candidate, keep=True)
            if reproduced:
                request.save(candidate, reproduced, complete=True, rounds=count)
            if reproduced is not False:
                return

    async def shrink_in_simulation(self) -> bool:
        """Try to reproduce the finding in simulation and shrink it there. Return whether it was reproduced."""
        original = self._request.scenario
        if not plugin_facts.can_simulate(original.system):
            return False
        for seed in dict.fromkeys((original.seed, *range(1, SIMULATED_SEEDS))):
            scenario = replace(original, backend=SIMULATOR, seed=seed)
            if cause := await self._reproduces(scenario):
                best = await shrinker.shrink(scenario, cause.injections, self, SIMULATED_TRIES)
                in_sample = await self._reproduces(best, keep=True)
                self._request.save(best, in_sample or self._cause, complete=not self._cut_short)
                return True
        return False

    async def shrink_with_real_runs(self) -> None:
        best = await shrinker.shrink(self._request.scenario, self._request.suspects, self, REAL_TRIES)
        complete = not self._cut_short
        repeated = 0
        self._request.save(best, self._cause, complete=complete)
        for repeats in range(1, REPEATS + 1):
            if (reproduced := await self._reproduces(best, keep=not repeated)) is None:
                return
            if reproduced and not repeated:  # the directory of this run is kept
                self._cause = reproduced
            if reproduced:
                repeated += 1
            self._request.save(best, self._cause, complete=complete, repeated=repeated, repeats=repeats)
            self._note(
                f"shrinking {self._request.key}: it recurred in {repeated} of {plural(repeats, 'run')}"
            )

    def _has_time_left(self) -> bool:
        """Return whether there is time for another run, after reserving time to rerun the final scenario."""
        reserve_s = min(REPEATS * self._run_s, (self._end_s - self._began_s) / 2)
        self._cut_short |= self._left_s() <= reserve_s
        return not self._cut_short

    async def first_failing(self, candidates: Sequence[Scenario]) -> int | None:
        """Run as many candidates at a time as there is room for, and save the first that shows the finding."""
        start = 0
        while start < len(candidates) and self._has_time_left():
            with self._room(candidates[start:]) as running:
                # After an error, the other runs must still finish and heal their faults.
                tasks = [asyncio.create_task(self._reproduces(candidate)) for candidate in running]
                await asyncio.gather(*tasks, return_exceptions=True)
            self._runs += len(tasks)
            failing = [index for index, task in enumerate(tasks, start) if task.result()]
            if failing:
                best = candidates[failing[0]]
                self._cause = tasks[failing[0] - start].result() or None
                self._request.save(best, self._cause)
                self._show_progress(_count_faults(best))
                return failing[0]
            self._show_progress(self._faults)
            start += len(tasks)
        return None

    def _show_progress(self, faults: int) -> None:
        if faults < self._faults or time.monotonic() >= self._noted_s + PROGRESS_EVERY_S:
            self._faults = faults
            self._noted_s = time.monotonic()
            left = f"{faults} of {plural(_count_faults(self._request.scenario), 'fault')} left"
            self._note(f"shrinking {self._request.key}: {left} after {plural(self._runs, 'run')}")

    async def record(self, scenario: Scenario) -> Path:
        directory = self._scratch / "recording"
        await self._executor.record(scenario, directory, self._left_s())
        return directory

    def _left_s(self) -> float:
        return 0.0 if self._executor.interrupts.stop.is_set() else self._end_s - time.monotonic()

    async def _reproduces(
        self, scenario: Scenario, *, keep: bool = False
    ) -> RootCause | Literal[False] | None:
        """Run a scenario, and return the finding if it recurs, False if it does not, or None if time ran out.

        With `keep`, the run's directory is kept if the finding was reproduced.
        """
        if (left_s := self._left_s()) <= 0:
            self._cut_short = True
            return None
        if keep:
            retention.discard(Manifest(self._request.batch), self._sample_directory)
        with Scratch(self._scratch) as place:
            # If the files will be kept, write them to their final path, because the report contains that path.
            directory = self._sample_directory if keep else place / "run"
            recording = RecordingPolicy.KEEP if keep else RecordingPolicy.DISCARD
            planned = PlannedRun(
                name=directory.name,
                test_case=self._request.test_case,
                scenario=scenario,
                purpose=Purpose.AUXILIARY,
                recording=recording,
            )
            entry = await self._executor.make(planned, directory, left_s)
        self._run_s = entry.seconds
        for cause in failed_causes(entry.summary):
            # Without the later rounds, which repaired a part of the damage, it may show as another violation.
            is_other_symptom = self._request.last_round and not cause.resembles
            if cause.key == self._request.key or is_other_symptom:
                return cause
        if keep:
            retention.discard(Manifest(self._request.batch), self._sample_directory)
        self._cut_short |= entry.summary.interrupted
        return None if entry.summary.interrupted else False


def _count_by_type(scenario: Scenario, cause: RootCause) -> dict[str, int]:
    """Count the faults of a scenario. The types of those that the explanation names come first, in its order."""
    names = [step.fault for step in (*scenario.injections, *scenario.closing_steps)]
    counts = Counter(names)
    named = [names[id_] for id_ in cause.injections if id_ < len(names)]
    return {name: counts[name] for name in (*named, *names)}


def _count_faults(scenario: Scenario) -> int:
    return len(scenario.injections) + len(scenario.closing_steps)
