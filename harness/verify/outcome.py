"""Computes the result of `acked verify` from the journal of its runs and from an outline of its plan.

The outline is plain data without settings or paths, and concluding it loads no plugin. The shards of a batch can
therefore pass it to `acked merge`, which has neither the user's files nor a reason to trust the shards.

The *probe* is the scenario that measures which copies of a write an acknowledgement waits for. A *gap* is a reason
why the result cannot be a pass, even if every test case passed.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Annotated, Self

from msgspec import Meta, Struct
from msgspec.structs import asdict, replace

from harness.batch import conclusion, known_bad, trade_offs
from harness.batch.missing_flushes import link_losses_to_probes
from harness.batch.records import Batch, by_test_case, state_of
from harness.batch.suite import conclude_listed
from harness.record.batch_result import BatchResult, LossesByMode, Section, TestCaseResult
from harness.record.result import qualify
from harness.record.summary import RunSummary
from harness.report import batch_text
from harness.scenario import assembly
from harness.scenario.builtin.fault_scenarios import CRASH_POINTS
from harness.verify.crash_point_runs import Coverage
from harness.verify.losses import count_losses, losses_by_mode
from harness.verify.verify_run import RunOutline

_SIMULATED = "all runs used simulated machines, not real processes"


class VerifyResult(BatchResult, frozen=True, kw_only=True):
    """The result of `acked verify`."""

    seed: int
    expect_no_loss: bool
    failovers: int
    without_failover: Mapping[str, str]
    """Maps each mode that had no failover to the reason. With `expect_no_loss`, such a mode prevents a pass."""


class VerifyOutline(Struct, frozen=True, kw_only=True):
    """What the result of `acked verify` needs to know about the plan."""

    runs: tuple[RunOutline, ...]
    backends: Annotated[tuple[str, ...], Meta(min_length=1)]
    seed: int
    expect_no_loss: bool
    named: tuple[str, ...]
    """The fault scenarios and examples that the user has named. Each must run in at least one mode."""
    excluded: tuple[str, ...] = ()
    """The fault scenarios that the user has left out."""
    needs_failover: bool
    """Whether each mode is expected to have a failover."""
    no_failover_planned: Mapping[str, str]
    """For each mode in which no planned run removes the primary, the reason."""
    descriptions: LossesByMode
    """The descriptions of the planned fault scenarios."""
    notes: tuple[Section, ...]
    left_out: tuple[str, ...]
    """For a quick run, a phrase for each part of the complete matrix that it leaves out."""

    def including(self, other: Self) -> Self:
        """Return an outline that also has the runs of a shard with another plan."""
        names = {run.name for run in self.runs}
        added = (run for run in other.runs if run.name not in names)
        groups = dict(self.descriptions.groups)
        for heading, members in other.descriptions.groups.items():
            groups[heading] = tuple(dict.fromkeys((*groups.get(heading, ()), *members)))
        fault_scenarios = {**self.descriptions.fault_scenarios, **other.descriptions.fault_scenarios}
        return replace(
            self,
            runs=(*self.runs, *added),
            backends=tuple(dict.fromkeys((*self.backends, *other.backends))),
            descriptions=replace(self.descriptions, fault_scenarios=fault_scenarios, groups=groups),
        )

    def conclude(self, batch: Batch) -> VerifyResult:
        """Combine the results of all runs, and compare the modes."""
        return self.finish(self.summarize(batch), batch)

    def summarize(self, batch: Batch, more_gaps: Sequence[str] = ()) -> BatchResult:
        """Return the common fields of the result. A caller can amend them before it calls `finish`."""
        batch = self.relate_runs(batch)
        done = self.done(batch)
        without_failover = self._without_failover(done)
        untested = tuple(f"{mode}: no failover was tested; {why}" for mode, why in without_failover.items())
        counts = Counter(run.test_case for run in self.runs)
        result = conclude_listed(
            batch, {run.test_case: (run.mode_name, counts[run.test_case]) for run in self.runs}
        )
        gaps = [*more_gaps, *self._gaps(batch, result.test_cases)]
        if self.expect_no_loss:
            gaps += untested
        if gaps:
            result = conclusion.conclude_batch(batch, result.test_cases, gaps=gaps)
        about = f"{result.about}, seed {self.seed}"
        if self.expect_no_loss:
            about += ", every loss counts as a violation"
        coverage = Coverage(by_test_case(batch.runs))
        test_cases = tuple(self._with_positions(map(coverage.in_headline, result.test_cases)))
        phrases = list(count_losses(self._tests(), test_cases))
        if CRASH_POINTS in self.named:
            phrases += coverage.phrases()
        no_failover = Section("Modes without a failover", () if self.expect_no_loss else untested)
        return replace(
            result,
            test_cases=test_cases,
            headline="; ".join((*phrases, *result.gaps[:1])),
            about=about,
            probes=tuple(conclusion.probes([summary for _, summary in done])),
            trade_offs=tuple(trade_offs.compare(test_cases)),
            answer=losses_by_mode(self.runs, result.test_cases, self.descriptions),
            sections=(no_failover, *coverage.sections(), *result.sections, *self.notes),
        )

    def finish(self, result: BatchResult, batch: Batch, complete_command: str = "") -> VerifyResult:
        """Add the limits of the verdict, and the fields that only `acked verify` has.

        `complete_command` runs the complete matrix. A merge does not know it.
        """
        if self.left_out:
            result = replace(
                result,
                headline=f"in a quick run, {result.headline}",
                left_out=self.left_out,
                complete_command=complete_command,
            )
        if self.excluded:
            result = replace(result, headline=f"{result.headline}; excluded: {', '.join(self.excluded)}")
        if all(map(assembly.is_simulator, self.backends)):
            result = replace(result, headline=f"{result.headline}; {_SIMULATED}")
        done = self.done(batch)
        return VerifyResult(
            **asdict(replace(result, headline=qualify(result.headline, batch_text.caveats(result)))),
            seed=self.seed,
            expect_no_loss=self.expect_no_loss,
            failovers=sum(summary.failovers for _, summary in done),
            without_failover=self._without_failover(done),
        )

    def relate_runs(self, batch: Batch) -> Batch:
        """Apply the results of the known-bad configurations and of the probes to the other runs."""
        groups = {run.test_case: (run.fault, run.backend) for run in self._tests()}
        return link_losses_to_probes(known_bad.apply_known_bad_results(batch, groups))

    def done(self, batch: Batch) -> list[tuple[RunOutline, RunSummary]]:
        """Return each planned run that has ended, with the most severe result among its attempts."""
        worst_last = sorted(batch.runs, key=lambda run: state_of([run], ()).rank(), reverse=True)
        summaries = {run.summary.name: run.summary for run in worst_last}
        return [(run, summaries[run.name]) for run in self.runs if run.name in summaries]

    def _tests(self) -> list[RunOutline]:
        """Return one run of each test case."""
        return list({run.test_case: run for run in self.runs}.values())

    def _gaps(self, batch: Batch, test_cases: Sequence[TestCaseResult]) -> Iterator[str]:
        """Yield the reasons why the test cases, even if they passed, did not test what the user asked for."""
        scenario_names = {run.test_case: run.fault for run in self.runs if run.is_fault_scenario}
        yield from conclusion.gaps_if_nothing_tested(scenario_names, test_cases)
        counted = {test_case.name for test_case in test_cases if test_case.counts}
        applicable = {run.fault or run.title for run in self._tests() if run.test_case in counted}
        missing = [name for name in self.named if name not in applicable]
        if applicable and missing and not batch.record.allow_skipped:
            yield f"no selected mode can run {', '.join(missing)} (--allow-skipped accepts this)"

    def _with_positions(self, test_cases: Iterable[TestCaseResult]) -> Iterator[TestCaseResult]:
        positions = {run.test_case: (run.row, run.column) for run in self.runs}
        for test_case in test_cases:
            row, column = positions[test_case.name]
            yield replace(test_case, row=row, column=column)

    def _without_failover(self, done: Sequence[tuple[RunOutline, RunSummary]]) -> Mapping[str, str]:
        """Return the modes that had no failover, each with the reason. Only complete runs count."""
        if not self.needs_failover:
            return {}
        by_mode: dict[str, list[RunOutline]] = {}
        for planned, run in done:
            if not (run.skipped or run.error or run.interrupted):
                by_mode.setdefault(run.mode, []).append(planned)
        seen = {run.mode for _, run in done if run.failovers and not run.error}
        return {mode: self._why_no_failover(runs) for mode, runs in by_mode.items() if mode not in seen}

    def _why_no_failover(self, runs: Sequence[RunOutline]) -> str:
        """Return why a mode had no failover. `runs` are its finished runs."""
        if tried := [run.name for run in runs if run.removes_primary]:
            return f"no active primary was permanently replaced in {', '.join(tried)}"
        return self.no_failover_planned.get(runs[0].mode, "no test case that removes the primary was checked")
