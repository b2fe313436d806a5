"""The correct store passes simulated restores and changes of members, and the matrix finds the bugs in them."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from harness.api import Mode
from harness.api.checker import Uncertainty
from harness.api.planning import Bug
from harness.api.steps import Block, Heal, Inject, Parallel, Sleep, Step
from harness.features.fuzzing import scenarios
from harness.features.fuzzing.scenarios import FuzzTarget
from harness.features.fuzzing.target import planted
from harness.randomness import Draws, derive
from harness.record.recording import Recording
from harness.record.result import RunResult
from harness.run.lifecycle import perform
from harness.scenario import timed_faults
from harness.scenario.builtin.matrix import FaultScenarioId
from harness.scenario.scenario import Scenario
from harness.verdict import Verdict
from nodes.reference.bugs import operations
from tests.support.effort import sample, size
from tests.support.planned import matrix_scenario

pytestmark = pytest.mark.slow

WITH_SPARE_MEMBER = (Mode.ASYNC, Mode.SEMI_SYNC, Mode.SEMI_SYNC_MEMORY, Mode.QUORUM)

every_bug = pytest.mark.parametrize("bug", operations.BUGS, ids=lambda bug: bug.name)


def scenario_of(seed: int) -> Scenario:
    """Return a scenario with the fuzzer's settings. The seeds take turns with four kinds of steps.

    These are the two scenarios of the matrix, and a plan of the fuzzer with either removals or a restore added.
    """
    draws = Draws(derive(seed, "operator"))
    changes_members = seed % 2 == 0
    nodes = draws.choice((3, 5))
    failover = draws.choice(("automatic", "automatic", "manual"))
    fuzz_target = FuzzTarget(
        modes=WITH_SPARE_MEMBER if changes_members else (),
        nodes=nodes,
        settings={"failover": failover, "k": 1 + draws.below(nodes // 2)},
    )
    if not has_random_faults(seed):
        name = "member-replaced" if changes_members else "backup-restored"
        return scenarios.scenario(seed, replace(fuzz_target, fault_scenario=name))
    generated = scenarios.scenario(seed, fuzz_target)
    plan = generated.steps or timed_faults.independent(generated.faults)
    add_steps = removals if changes_members else restore
    added = tuple(add_steps(draws, generated.time_limit_s))
    return replace(generated, faults=(), steps=(Parallel((Block(plan), Block(added))),))


def has_random_faults(seed: int) -> bool:
    return seed % 4 >= 2


def removals(draws: Draws, span_s: float) -> Iterator[Step]:
    for name in ("first-removal", "second-removal"):
        target = draws.choice(("primary", "replica", "holder", "n2"))
        yield pause(draws, span_s / 4)
        yield Inject("remove-member", target, name=name, options={"keep_running": draws.chance(0.5)})
        yield pause(draws, span_s / 4)
        yield Heal((name,))


def restore(draws: Draws, span_s: float) -> Iterator[Step]:
    for name in ("first-backup", "second-backup"):
        yield pause(draws, span_s / 4)
        yield Inject("backup", draws.choice(("primary", "replica")), name=name)
        yield Heal((name,))
    yield pause(draws, span_s / 4)
    yield Inject("restore")


def pause(draws: Draws, most_s: float) -> Sleep:
    return Sleep(round(0.05 + draws.unit() * most_s, 3))


def unexplained(result: RunResult) -> list[str]:
    """Return the findings, except those about a fault or a restore that another fault has kept from working.

    A node that was promoted by force and then erased may reuse an epoch. Losses are then rightly unproved.
    """
    findings = [finding for check in result.checks for finding in check.findings]
    if any("(rule epoch-reused)" in line for finding in findings for line in finding.lines):
        findings = [finding for finding in findings if not finding.title.endswith("unproved")]
    return [
        finding.title
        for finding in findings
        if finding.verdict is not Verdict.PASSED
        if finding.uncertainty is not Uncertainty.UNTESTED and finding.label != "unfinished-restore"
    ]


@pytest.mark.parametrize("seed", range(1, size(4, 1000) + 1))
def test_the_correct_store_passes(tmp_path: Path, seed: int) -> None:
    result = perform(Recording(tmp_path, scenario_of(seed)))
    assert not unexplained(result)
    may_be_inconclusive = has_random_faults(seed) and result.verdict is Verdict.INCONCLUSIVE
    assert result.verdict is Verdict.PASSED or may_be_inconclusive, result.headline


@every_bug
@pytest.mark.parametrize("seed", sample(range(1, 7), [1]))
def test_the_matrix_finds_each_bug(tmp_path: Path, bug: Bug, seed: int) -> None:
    assert bug.where.fault_scenario
    base_scenario = Scenario(
        name="x", mode=Mode.QUORUM, backend="sim", time_limit_s=4, settings={"bug": bug.name}
    )
    scenario = matrix_scenario(base_scenario, FaultScenarioId(bug.where.fault_scenario), seed)
    assert perform(Recording(tmp_path, scenario)).verdict is Verdict.FAILED


@pytest.mark.long
@every_bug
def test_fuzzing_finds_each_bug_with_its_hints(tmp_path: Path, bug: Bug) -> None:
    results = (
        perform(Recording(tmp_path / str(seed), scenarios.scenario(seed, planted(bug))))
        for seed in range(1, 6)
    )
    assert any(result.verdict is Verdict.FAILED for result in results)
