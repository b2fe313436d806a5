"""Compares black-box analysis of simulated runs with the ground truth, for docs/explanation/verdicts.md.

    python -m tests.support.campaigns.black_box RUNS [FIRST_SEED]

Each run is checked twice. The ground truth uses node events, in which the copies on disk come from the simulated
disks. The black-box analysis gets only what the adapter of PostgreSQL provides: a history without log positions,
samples of the roles, the evidence of faults, the final reads, and the disk log with its replays. The adapter's
`flushed` offsets are left out, because simulations do not sample them.
"""

import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from unittest import mock

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from checkers.durability.classification import LossStatus, ViolationKind
from checkers.durability.classifier import LossClassifier
from checkers.evidence.copy_holders import count_copies
from checkers.evidence.facts import facts_of
from harness.analysis import checking, run_analysis
from harness.api import Mode
from harness.api.checker import Limits, RecordedRun
from harness.api.run_state import RunState
from harness.api.steps import Steps
from harness.features.disk_log import in_run
from harness.features.disk_log.in_record import DiskLogRecord
from harness.features.fuzzing import scenarios, target
from harness.features.fuzzing.fault_plans import Planner
from harness.features.fuzzing.scenarios import FuzzTarget
from harness.files.scratch import Scratch, in_memory
from harness.history.history import History, without_positions
from harness.randomness import Draws, derive
from harness.record.recording import Recording
from harness.record.result import RunResult
from harness.run import final_cut, lifecycle
from harness.run.context import RunContext
from harness.scenario.scenario import Scenario
from harness.scenario.timed_faults import TimedFault
from harness.verdict import Verdict
from nodes.reference.bugs import BUGS
from tests.support.backends.logged_sim_disk import logged_disks

SPAN_S = 6.0
BY_SEVERITY = (LossStatus.FORBIDDEN, LossStatus.UNPROVED, LossStatus.PERMITTED)


def scenario(seed: int) -> Scenario:
    """Return the scenario of a seed. Even seeds run the correct store, and odd seeds take turns with the bugs.

    Generated fault plans seldom lose a write in a synchronous mode, so most scenarios also get the steps of
    `_accident`. All get a flush stall. Half of the correct store's runs end with a power cut after recovery.
    """
    draws = Draws(derive(seed, "blind"))
    bugs = [bug for bug in BUGS.values() if not bug.where.fault_scenario]  # the others have no random plan
    fuzz_target = target.planted(bugs[seed // 2 % len(bugs)]) if seed % 2 else FuzzTarget()
    if not fuzz_target.modes:
        fuzz_target = replace(fuzz_target, modes=(draws.choice(tuple(Mode)),))
    if draws.chance(0.3) and "give_up_after_ms" not in fuzz_target.settings:
        fuzz_target = replace(fuzz_target, settings={"failover": "manual", **fuzz_target.settings})
    added = _accident(draws) if draws.chance(0.7) else []
    added.append(_stall(draws))
    as_steps = Planner.as_steps

    def extended(plan: Sequence[TimedFault]) -> tuple[TimedFault, ...]:
        return tuple(sorted((*plan, *added), key=lambda fault: fault.at_s))

    def as_extended_steps(planner: Planner, plan: Sequence[TimedFault], end_s: float) -> Steps:
        return as_steps(planner, extended(plan), SPAN_S)

    with mock.patch.object(Planner, "as_steps", as_extended_steps):
        generated = scenarios.scenario(seed, replace(fuzz_target, span_s=SPAN_S, last_s=1.0))
    faults = () if generated.steps else extended(generated.faults)
    return replace(generated, faults=faults, time_limit_s=SPAN_S, final_power_cut=seed % 4 == 0)


def _stall(draws: Draws) -> TimedFault:
    target, at_s = draws.choice(("primary", "replica", "replicas", "all")), round(0.1 + 4 * draws.unit(), 3)
    return TimedFault(fault="flush-stall", target=target, at_s=at_s, for_s=draws.choice((0.1, 0.3, 1.5)))


def _accident(draws: Draws) -> list[TimedFault]:
    """Generate a partition, then a crash of the primary and perhaps a replica, and perhaps a forced promotion."""
    at_s = round(0.3 + 2.5 * draws.unit(), 3)
    end_s = round(at_s + draws.choice((0.2, 0.5, 1.5)), 3)
    shape = draws.choice(("isolated", "isolated", "primary-isolated"))
    target = "replica" if shape == "isolated" else "primary"
    fault = draws.choice(("kill", "power-cut", "disk-loss", "disk-loss"))
    victims = draws.choice(("primary", "primary+holder"))
    steps = [
        TimedFault(
            fault="partition", target=target, at_s=at_s, for_s=end_s - at_s + 0.2, options={"shape": shape}
        ),
        TimedFault(fault=fault, target=victims, at_s=end_s, for_s=draws.choice((0.3, 1.5))),
    ]
    if draws.chance(0.6):
        chosen = draws.choice(("most-advanced", "least-advanced", "n2", "slowest"))
        steps.append(TimedFault(fault="promote", target=chosen, at_s=end_s + 0.25, options={"force": True}))
    return steps


def simulate(generated: Scenario) -> RecordedRun:
    """Return the run of a scenario. The harness asks the simulated nodes as it asks real ones."""

    def unchecked_result(recording: Recording, live: bool) -> RunResult:
        recovered = (
            recording.state is not None
            and recording.state.recovery.primary
            and not recording.state.ending.unsettled
        )
        return run_analysis.unchecked_result(
            recording.scenario, RunState(), Verdict.PASSED if recovered else Verdict.INCONCLUSIVE
        )

    def build_blinded(*arguments) -> RecordedRun:
        return blinded(_with_statuses(*arguments), named=True)

    with (
        Scratch(in_memory()) as directory,
        logged_disks(),
        mock.patch.object(in_run, "build_recorded_run", build_blinded),
        mock.patch.object(RunContext, "observed", True),
        mock.patch.object(lifecycle, "analyze", unchecked_result),
        mock.patch.object(final_cut, "analyze", unchecked_result),
    ):
        lifecycle.perform(Recording(directory, generated))
        recording = Recording(directory, generated)
        assert recording.state is not None, "the run has saved its state"
        run = _with_statuses(recording, recording.state, Limits())
        evidence = DiskLogRecord(recording).add_evidence(blinded(run, named=True))
        return replace(run, disk_copies=evidence.disk_copies)


def _with_statuses(recording: Recording, state: RunState, limits: Limits) -> RecordedRun:
    return replace(run_analysis.build_recorded_run(recording, state, limits), statuses=recording.statuses)


def blinded(run: RecordedRun, *, named: bool) -> RecordedRun:
    """Return a run without node events, log positions and `flushed` offsets.

    Unless `named`, write replies also omit their node.
    """
    history = without_positions(run.history)
    if not named:
        history = History.of(replace(op, node=None) if run.workload.writes(op) else op for op in history)
    return replace(run, history=history, events=(), reports=False, flushed_samples=())


class Comparison(Struct, frozen=True, kw_only=True):
    """The differences between the ground truth and the black-box analysis of one run."""

    seed: int
    named: bool
    losses: Counter[tuple[LossStatus, LossStatus, str]]
    """The number of lost writes by true status, black-box status, and true violation or permitted cause."""
    short: int
    """The number of writes that truly had too few copies."""
    found: int
    """How many of the `short` writes the black-box analysis finds."""
    false_positives: tuple[str, ...]
    """The black-box findings that contradict the ground truth, and all findings against the correct store."""

    @property
    def is_inconclusive(self) -> bool:
        """Whether the black-box analysis of the run's losses is inconclusive."""
        blind = {status for _, status, _ in self.losses}
        return LossStatus.UNPROVED in blind and LossStatus.FORBIDDEN not in blind

    @property
    def missed(self) -> set[str]:
        """The violations that the black-box analysis treats as permitted."""
        return {how for *both, how in self.losses if both == [LossStatus.FORBIDDEN, LossStatus.PERMITTED]}


def compare(generated: Scenario) -> list[Comparison]:
    """Compare each lost write's true status with its black-box status, with and without node names in replies."""
    run, seed = simulate(generated), generated.seed
    # The truth must not rest on the evidence of stalls, or it could never contradict that evidence.
    plain = [
        replace(each, injected=tuple(replace(p, stall=None) for p in each.injected))
        for each in run.injections
    ]
    facts = facts_of(replace(run, statuses=(), injections=plain, disk_copies=None))
    rows, copies = np.flatnonzero(facts.ledger.lost()).tolist(), count_copies(facts)
    truth = {lost.write.row: lost.classification for lost in LossClassifier(facts).classify(rows)}
    compared = []
    for named in (True, False):
        blind = facts_of(blinded(run, named=named))
        pairs = [
            (truth[lost.write.row], lost.classification) for lost in LossClassifier(blind).classify(rows)
        ]
        short = count_copies(blind).too_few
        false_positives = {
            own.rule
            for true, own in pairs
            if (true.status, own.status) == (LossStatus.PERMITTED, LossStatus.FORBIDDEN)
        }
        # In a one-way partition, a bug may acknowledge copies that exist but were never confirmed.
        unconfirmed = seed % 2 and any("one-way" in each.detail for each in run.injections)
        if (short & ~copies.too_few & ~copies.unproved).any() and not unconfirmed:
            false_positives.add("too few copies")
        if rows and named and not seed % 2:
            false_positives.update(true.rule for true, _ in pairs if true.status is LossStatus.FORBIDDEN)
            checks = checking.run_checkers(blind, (), ())
            false_positives.update(each.summary for each in checks if each.verdict is Verdict.FAILED)
        compared.append(
            Comparison(
                seed=seed,
                named=named,
                losses=Counter((true.status, own.status, true.kind) for true, own in pairs),
                short=int(copies.too_few.sum()),
                found=int((short & copies.too_few).sum()),
                false_positives=tuple(sorted(false_positives)),
            )
        )
    return compared


def forbidden_losses(compared: Sequence[Comparison]) -> dict[str, Counter[LossStatus]]:
    """Count the truly forbidden losses by their black-box status. A run gets the most severe status among them."""
    writes = Counter[LossStatus]()
    runs = Counter[LossStatus]()
    for comparison in compared:
        in_run = Counter[LossStatus]()
        for (true_status, black_box_status, _), count in comparison.losses.items():
            if true_status is LossStatus.FORBIDDEN:
                in_run[black_box_status] += count
        if in_run:
            writes += in_run
            runs[min(in_run, key=BY_SEVERITY.index)] += 1
    return {"writes": writes, "runs": runs}


def tables(compared: Sequence[Comparison]) -> Iterator[str]:
    """Yield the lines of the tables in Markdown."""
    yield (
        "| replies name the node | runs | with losses | inconclusive | lost writes | inconclusive | missed "
        "| false positives |"
    )
    yield "| --- " * 8 + "|"
    for named in (True, False):
        yield _row("yes" if named else "no", [each for each in compared if each.named == named])
    yield "\n| replies name the node | truly forbidden | total | forbidden | unproved | permitted |"
    yield "| --- " * 6 + "|"
    for named in (True, False):
        for unit, counts in forbidden_losses([run for run in compared if run.named == named]).items():
            total = counts.total()
            shares = (f"{counts[status]:,} ({counts[status] / max(1, total):.0%})" for status in BY_SEVERITY)
            yield f"| {'yes' if named else 'no'} | {unit} | {total:,} | {' | '.join(shares)} |"
    some = [each for each in compared if each.named]
    yield "\n| violation | runs | runs with a missed write | seeds |\n| --- | --- | --- | --- |"
    for violation in ViolationKind:
        if true := [each for each in some if any(how == violation for _, _, how in each.losses)]:
            seeds = [str(each.seed) for each in true if violation in each.missed]
            yield f"| `{violation}` | {len(true)} | {len(seeds)} | {', '.join(seeds[:3])} |"
    found, short = (
        sum(map(bool, counts)) for counts in zip(*((each.found, each.short) for each in some), strict=True)
    )
    yield f"\nToo few copies, with or without a loss: in {short} runs. Black-box analysis finds {found} of these."
    yield from (f"seed {each.seed}: FALSE: {text}" for each in compared for text in each.false_positives)


def _row(title: str, compared: Sequence[Comparison]) -> str:
    lossy = [each for each in compared if each.losses]
    inconclusive, writes = sum(each.is_inconclusive for each in lossy), Counter[str]()
    for each in lossy:
        for (true, own, _), count in each.losses.items():
            if LossStatus.UNPROVED in (true, own):
                writes["inconclusive"] += count
            else:
                writes["same" if true is own else "missed" if own is LossStatus.PERMITTED else "false"] += (
                    count
                )
    counts = (
        len(compared),
        len(lossy),
        f"{inconclusive} ({inconclusive / max(1, len(lossy)):.0%})",
        writes.total(),
    )
    kinds = (writes[kind] for kind in ("inconclusive", "missed", "false"))
    return f"| {title} | {' | '.join(map(str, (*counts, *kinds)))} |"


def main(count: str, first: str = "0") -> int:
    """Compare `count` seeds on all cores. Return 1 if the black-box analysis had a false positive."""
    with ProcessPoolExecutor() as pool:
        seeds = range(int(first), int(first) + int(count))
        compared = [each for both in pool.map(compare, map(scenario, seeds), chunksize=10) for each in both]
    print(*tables(compared), sep="\n")
    return int(any(each.false_positives for each in compared))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
