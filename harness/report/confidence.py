"""Says how much "nothing was lost" proves, for one run or many, and what weakens the proof.

The trials are failovers, not writes: one bad failover loses many writes at once, and most writes are never at
risk. If n independent trials show no failure, the probability of a failure is below 3/n with 95 % confidence. This
is the rule of three (Hanley and Lippman-Hand, 1983). It is always a little weaker than the exact bound.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from harness.history.record.summary import Confidence, RunSummary
from harness.scenario.assembly import is_simulator
from harness.text import plural
from harness.verdict import Verdict

FEWEST_FAILOVERS = 10
"""With fewer failovers, the bound says next to nothing and is left out."""

SHORT_S = 60.0
"""Runs are short if the clients worked for less than this in each of them."""


def of(runs: Iterable[RunSummary]) -> Confidence:
    """Return the confidence of runs. Pass all runs of one system in one mode, whatever their verdicts.

    A loss or a violation in any run rules out the bound. A run without a verdict adds no failover to it.
    """
    runs = tuple(runs)
    judged = [run for run in runs if run.lost or (run.looked_for and _decided(run))]
    counted = _each_seed_once(judged)
    writes, lost = sum(run.looked_for for run in counted), sum(run.lost or 0 for run in counted)
    failovers = sum(run.failovers for run in counted)
    tally = f"{lost:,} of {writes:,} writes lost over {plural(failovers, 'failover')}"
    lost_at_first = sum(run.first_try.lost or 0 for run in runs if run.first_try)
    clean = not lost and not lost_at_first and not any(run.verdict is Verdict.FAILED for run in runs)
    sentence, weaknesses = None, []
    if clean and failovers >= FEWEST_FAILOVERS:
        sentence = (
            f"{tally}: if failovers like these are independent, "
            f"fewer than one in {failovers // 3:,} loses a write (95 % confidence)"
        )
    elif clean and failovers:
        weaknesses.append(
            f"Only {plural(failovers, 'failover')} counted. Estimating the risk takes {FEWEST_FAILOVERS}."
        )
    elif clean and counted:
        weaknesses.append("No failover counted, so nothing shows what a failover would lose.")
    if lost_at_first:
        weaknesses.append(f"First tries that do not count here lost {plural(lost_at_first, 'write')}.")
    if repeated := len(judged) - len(counted):
        weaknesses.append(f"{plural(repeated, 'simulated run')} repeated a seed and did not count.")
    return Confidence(
        writes=writes,
        lost=lost,
        failovers=failovers,
        tally=tally if counted else "No write counts as evidence",
        sentence=sentence,
        weaknesses=(*weaknesses, *_of_runs(runs), *_of_faults(runs), *_of_checks(runs)),
    )


def by_mode(test_cases: Sequence[RunSummary]) -> Mapping[str, Confidence]:
    """Return the confidence of each mode of a verification. Different systems are never added up.

    If a mode has test cases in the matrix, its cases that pass don't count. Cases have settings of their own,
    and many are built to lose writes.
    """
    systems = Counter(
        mode
        for mode, _ in {(test_case.mode, test_case.system) for test_case in test_cases if test_case.system}
    )
    groups: dict[str, list[RunSummary]] = {}
    for test_case in test_cases:
        label = (
            f"{test_case.mode} ({test_case.system or 'not started'})"
            if systems[test_case.mode] > 1
            else test_case.mode
        )
        groups.setdefault(label, []).append(test_case)
    return {mode: _of_mode(group) for mode, group in groups.items()}


def _of_mode(test_cases: Sequence[RunSummary]) -> Confidence:
    if not any(test_case.fault for test_case in test_cases):
        return of(test_cases)
    examples = [
        test_case
        for test_case in test_cases
        if test_case.fault is None and test_case.verdict is Verdict.PASSED
    ]
    found = of(test_case for test_case in test_cases if test_case not in examples)
    if losing := [test_case.name for test_case in examples if test_case.lost]:
        note = f"The count leaves out the cases, which had permitted losses in {', '.join(losing)}."
        return replace(found, weaknesses=(*found.weaknesses, note))
    return found


def _decided(run: RunSummary) -> bool:
    return run.verdict in (Verdict.PASSED, Verdict.FAILED)


def _each_seed_once(runs: Sequence[RunSummary]) -> Sequence[RunSummary]:
    """Keep one simulated run of each seed: the run with the most failovers. No distinct loss is dropped."""
    simulated = sorted((run for run in runs if is_simulator(run.backend)), key=lambda run: run.failovers)
    by_seed = {(run.seed, run.lost): run for run in simulated}
    return [*(run for run in runs if not is_simulator(run.backend)), *by_seed.values()]


def _of_runs(runs: Sequence[RunSummary]) -> Iterator[str]:
    for count, what in (
        (sum(bool(run.skipped) for run in runs), "had to be skipped"),
        (sum(not run.skipped and not _decided(run) for run in runs), "could not be judged"),
        (sum(run.flaky for run in runs), "passed only at the retry"),
        (sum(is_simulator(run.backend) for run in runs), "used simulated machines"),
    ):
        if 0 < count < len(runs):
            yield f"{count} of {len(runs)} runs {what}."
        elif count:
            yield f"{'The run' if count == 1 else 'All runs'} {what}."
    if unread := sum(run.acknowledged - run.looked_for for run in runs):
        yield f"The final reads did not look for {unread:,} of the acknowledged writes."
    if 0 < (longest_s := max((run.clients_s for run in runs), default=0)) < SHORT_S:
        span = f"only {longest_s:.1f} s" if len(runs) == 1 else f"less than {SHORT_S:g} s in each run"
        yield f"The clients worked for {span}. Defects that need more time or data stay hidden."


def _of_faults(runs: Sequence[RunSummary]) -> Iterator[str]:
    for names, what in (
        ([name for run in runs for name in run.faults.skipped], "skipped"),
        ([name for run in runs for name in run.faults.idle], "idle, with nothing to act on"),
        ([name for run in runs for name in run.faults.unproved], "not proved to have acted and healed"),
    ):
        if names:
            verb = "was" if len(names) == 1 else "were"
            yield f"{plural(len(names), 'fault')} {verb} {what}: {', '.join(sorted(set(names)))}."


def _of_checks(runs: Sequence[RunSummary]) -> Iterator[str]:
    checks = [check for run in runs for check in run.checks]
    if never := {check.checker for check in checks} - {check.checker for check in checks if check.applies}:
        yield f"{plural(len(never), 'check')} did not apply: {', '.join(sorted(never))}."
