"""Adds runs of a system's protocol simulator to a batch.

A *protocol simulator* tests a system's replication logic without running a scenario, and checks the invariants
itself (see `harness.api.protocol`). A *schedule* is one short sequence of faults that it simulates. A *search*
(`ProtocolSearch`) simulates the schedules that one seed generates for one replication mode, and ends at the first
violation. The schedule of that violation is saved in a file, which `replay` reads.

Each search is one *protocol run* of the batch. These runs record no history, so they are left out of the batch's
statistics.
"""

import itertools
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from harness.api.contract import Mode
from harness.api.protocol import ProtocolSearch
from harness.batch import conclusion, time_limits
from harness.batch.records import Batch, JournalEntry, by_test_case
from harness.batch.suite import ListedRuns, PlannedRun, RecordingPolicy, Suite
from harness.batch.verdict import decide
from harness.errors import UsageError
from harness.record.batch_result import PROTOCOL, BatchResult, Section, TestCaseState
from harness.report import overview
from harness.scenario import assembly, scenario_file, yaml_document
from harness.scenario.overrides import Override
from harness.scenario.scenario import SIMULATOR, Scenario
from harness.text import plural

SCHEDULES = 100
"""The number of schedules for each seed."""

SEARCH_S = 5.0
"""The usual duration of a search."""

LIMIT_S = 900.0
"""The time after which a search is stopped as hung."""

_GROUP = "simulated"
"""The group under which reports list the test cases of protocol runs."""


def searches(
    system: str,
    modes: Sequence[Mode],
    settings: Mapping[str, Any],
    nodes: int | None,
    first: int,
    *,
    shrink: bool,
    expect_no_loss: bool = False,
) -> Iterator[PlannedRun]:
    """Yield a run for each seed from `first` on, or nothing if the system has no protocol simulator.

    The iterator never ends, and the seeds use the `modes` in turn. `ProtocolSearch` describes the other arguments.
    """
    if not (modes and assembly.protocol_simulator(system)):
        return
    for seed in itertools.count(first):
        search = ProtocolSearch(system=system, mode=modes[seed % len(modes)], settings=settings, nodes=nodes)
        yield _plan(
            replace(search, seed=seed, schedules=SCHEDULES, shrink=shrink, expect_no_loss=expect_no_loss)
        )


def expected_s(run: PlannedRun) -> float:
    """Return the expected duration of a protocol run or of an ordinary run."""
    if run.is_ruled_out:
        return 0.0
    return SEARCH_S if run.protocol else time_limits.expected_s(run.scenario)


def replay(path: Path, changes: Sequence[Override]) -> PlannedRun:
    """Return the run for a saved schedule. `changes` can select other code. Raises UsageError."""
    try:
        search = msgspec.json.decode(yaml_document.read_text(path), type=ProtocolSearch)
    except msgspec.DecodeError as error:
        raise UsageError(f"{path} is not a valid schedule: {error}") from error
    if search.replay is None:
        raise UsageError(f"{path} is not a valid schedule: the field `replay` is missing")
    for change in changes:
        if change.path[0] != "settings":
            raise UsageError(f"{change.label}: only the settings of a schedule can be changed")
    return _plan(replace(search, settings=scenario_file.change(_plan(search).scenario, changes).settings))


def _plan(search: ProtocolSearch) -> PlannedRun:
    """Return the run that performs a search. Its scenario is never executed, and only labels the result."""
    name = f"{PROTOCOL}-{search.seed}"
    scenario = Scenario(name=name, system=search.system, mode=search.mode, settings=search.settings)
    return PlannedRun(
        name=name,
        test_case=PROTOCOL,
        scenario=replace(scenario, backend=SIMULATOR, seed=search.seed, nodes=search.nodes or scenario.nodes),
        protocol=search,
        recording=RecordingPolicy.DISCARD,
        subject=None,  # the batch does not shrink the findings, because a search can shrink its own schedule
        due=False,  # the run does not take priority over the shrinking of other findings
        limit_s=LIMIT_S,
    )


class WithProtocol:
    """A suite that consists of another `suite` and of protocol `runs`. It implements `Suite`.

    The arguments select one of three orders:

    - With `every`, one protocol run follows each `every` runs of the suite, until the suite ends. `runs` may be
      endless, and all of them form one test case. `_since_last` implements this order.
    - By default, the protocol runs start after the suite has ended, so that they cannot slow real servers.
      `_unfinished` implements this order.
    - With `first`, the suite starts after all protocol runs have ended. `_unfinished_first` implements this order.

    Without `every`, all protocol runs are *required*: the batch cannot pass unless they have run. Each of them is
    a test case of its own, named after its mode, so that `acked verify` has as many test cases as runs.
    """

    def __init__(
        self, suite: Suite, runs: Iterable[PlannedRun], *, every: int | None = None, first: bool = False
    ) -> None:
        self._required = (
            [] if every else [replace(run, test_case=f"{run.scenario.mode}-{PROTOCOL}") for run in runs]
        )
        self.suite = suite
        self._runs = iter(runs if every else self._required)
        self._every = every
        self.scenarios = suite.scenarios or [run.scenario for run in self._required]
        sampled = [run.scenario for run in self._required] if not every else self.scenarios
        self._system = sampled[0].system if sampled else None
        # For each test case, the group under which it is reported and its number of runs. The batch saves this in
        # `BatchRecord.planned`, so that missing runs can be reported even if the batch is killed.
        self.planned: dict[str, tuple[str, int]] = {
            **(suite.planned if isinstance(suite, ListedRuns) else {}),
            **{run.test_case: (_GROUP, 1) for run in self._required},
        }
        self._since_last = 0
        """The number of the suite's runs that have started since the last protocol run."""
        self._unfinished = 0
        """The number of the suite's runs that are in progress."""
        self._unfinished_first = len(self._required) if first else 0
        """The number of protocol runs that must still end before the suite starts."""
        self._reached: set[str] = set()
        """The states of the simulator (`ProtocolSimulator.states`) that any protocol run has reached."""

    def next(self, left_s: float, busy: Collection[str]) -> PlannedRun | None:
        """Return the next run of either kind, or None if no run can start now."""
        if self._unfinished_first:
            return next(self._runs, None)
        planned = next(self._runs, None) if self._since_last == self._every else None
        if planned:
            self._since_last = 0
        elif planned := self.suite.next(left_s, busy):
            self._since_last += 1
            self._unfinished += 1
        # The suite has ended if it supplies no run while none of its runs is in progress.
        elif not (self._every or self._unfinished):
            planned = next(self._runs, None)
        return planned

    def take(self, planned: PlannedRun, entry: JournalEntry) -> JournalEntry:
        """Accept the result of a run. The journal gets only the states that no earlier run has reached."""
        if planned.protocol is None:
            self._unfinished -= 1
            return self.suite.take(planned, entry)
        self._unfinished_first = max(0, self._unfinished_first - 1)
        new = tuple(state for state in entry.reached if state not in self._reached)
        self._reached.update(new)
        return replace(entry, reached=new)

    def cancel(self, planned: PlannedRun) -> None:
        """Pass a canceled run to the suite. Protocol runs are never canceled."""
        self._unfinished -= 1
        self.suite.cancel(planned)

    def outline(self) -> "ProtocolOutline":
        """Return what the result needs to know about the protocol runs."""
        simulator = assembly.protocol_simulator(self._system) if self._system else None
        required = tuple(run.test_case for run in self._required)
        return ProtocolOutline(required=required, states=tuple(simulator.states) if simulator else ())

    def conclude(self, batch: Batch) -> BatchResult:
        """Return the suite's result, with the test cases, the findings and the coverage of the protocol runs."""
        return self.outline().conclude(batch, self.suite.conclude)


class ProtocolOutline(Struct, frozen=True, kw_only=True):
    """What the result of a batch needs to know about its protocol runs."""

    required: tuple[str, ...]
    """The test cases without which the batch cannot pass."""
    states: tuple[str, ...]
    """All states of the simulator. Each has the form "transition: circumstances"."""

    def conclude(self, batch: Batch, conclude_suite: Callable[[Batch], BatchResult]) -> BatchResult:
        """Conclude the other runs with `conclude_suite`, and add the results of the protocol runs."""
        runs = tuple(run for run in batch.runs if run.protocol)
        others = tuple(run for run in batch.runs if not run.protocol)
        result = conclude_suite(replace(batch, runs=others))
        if not (runs or self.required):
            return result
        names = self.required or [PROTOCOL]
        runs_by_case = by_test_case(runs)
        test_cases = []
        for name in names:
            test_case = conclusion.conclude_test_case(
                name, runs_by_case[name], batch.record.known, group=_GROUP
            )
            if test_case.state is TestCaseState.PASSING:
                test_case = replace(test_case, headline="the simulation found no violation", example=None)
            test_cases.append(test_case)
        state = min((test_case.state for test_case in test_cases), key=TestCaseState.rank)
        line = (
            f"Protocol simulation: {state.outcome} ({plural(len(runs), 'seed')}, "
            f"{plural(sum(run.summary.failovers for run in runs), 'simulated election')}, "
            f"{plural(sum(run.summary.acknowledged for run in runs), 'write')})."
        )
        protocol_result = conclusion.conclude_batch(replace(batch, runs=runs), test_cases)
        if not result.test_cases:  # the suite is empty, as when a schedule is replayed
            return replace(protocol_result, protocol=line, confidence={})
        verdicts = Counter(result.verdicts) + Counter(run.summary.verdict for run in runs)
        if state is TestCaseState.PASSING:
            result = replace(result, sections=(*result.sections, self._unreached(runs)))
        if self.required:
            phrases = (
                overview.describe_passes(test_cases, "protocol simulation"),
                *overview.describe_problems(test_cases),
            )
            result = replace(result, headline="; ".join((result.headline, *phrases)))
        elif state is not TestCaseState.PASSING:
            result = replace(result, headline=f"{result.headline}; protocol simulation: {state.outcome}")
        runs_made = result.runs + protocol_result.runs
        all_cases = (*result.test_cases, *test_cases)
        decision = decide(conclusion.evidence_of(batch, all_cases, gaps=result.gaps, damaged=result.damaged))
        return replace(
            result,
            verdict=decision.verdict,
            rules=decision.rules,
            about=result.about.replace(plural(result.runs, "run"), plural(runs_made, "run"), 1),
            runs=runs_made,
            protocol=line,
            verdicts=result.verdicts and dict(verdicts),  # only if the suite counts its verdicts
            known_verdicts=dict(Counter(result.known_verdicts) + Counter(protocol_result.known_verdicts)),
            entries_to_accept=(*result.entries_to_accept, *protocol_result.entries_to_accept),
            test_cases=all_cases,
            findings=(*result.findings, *protocol_result.findings),
            problems=(*result.problems, *protocol_result.problems),
        )

    def _unreached(self, runs: Sequence[JournalEntry]) -> Section:
        """List the states that no search reached."""
        reached = {state for run in runs for state in run.reached}
        missing = defaultdict(list)
        for state in self.states:
            if state not in reached:
                transition, _, circumstances = state.partition(": ")
                missing[transition].append(circumstances)
        title = "States that the protocol simulation never reached (some are impossible)"
        lines = tuple(f"{transition}: {'; '.join(problems)}" for transition, problems in missing.items())
        return Section(title, lines, detail=True)
