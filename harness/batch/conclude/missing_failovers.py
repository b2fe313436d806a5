"""Finds the modes that had no failover. A pass in such a mode says nothing about the risk of a failover."""

from collections.abc import Collection, Iterable, Mapping, Sequence

from harness.api.fault_scenario import FaultScenario
from harness.record.batch_result import Section
from harness.record.summary import RunSummary


def is_expected(scenario: FaultScenario) -> bool:
    """Return whether a user who selects this fault scenario expects a failover to be tested."""
    return scenario.failover and not scenario.may_wait


def find(runs: Sequence[RunSummary], removing: Collection[str], hints: Mapping[str, str]) -> dict[str, str]:
    """Return each mode that has complete runs but no failover, with the reason.

    `removing` names the runs that remove the primary. `hints` may say why a mode has no such run.
    """
    complete_runs = [run for run in runs if not (run.skipped or run.error or run.interrupted)]
    modes_with_failover = {run.mode for run in runs if run.failovers and not run.error}
    reasons = {}
    for mode in dict.fromkeys(run.mode for run in complete_runs if run.mode not in modes_with_failover):
        removing_runs = dict.fromkeys(
            run.name for run in complete_runs if run.mode == mode and run.name in removing
        )
        if removing_runs:
            reasons[mode] = f"no active primary was permanently replaced in {', '.join(removing_runs)}"
        else:
            reasons[mode] = hints.get(mode, "no test case that removes the primary was checked")
    return reasons


def section(reasons: Iterable[tuple[str, str]]) -> Section:
    """Return the section of the report, given pairs of a mode and a reason."""
    lines = tuple(f"{mode}: no failover was tested; {why}" for mode, why in reasons)
    return Section("Modes without a failover", lines, limits_result=True)
