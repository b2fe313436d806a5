"""Without node events and log positions, a restore of the correct store after random faults is no violation."""

import pytest
from msgspec.structs import replace

from harness.analysis import checking
from harness.api import LogPosition
from harness.api.checker import RecordedRun, Started
from harness.api.steps import Block, Heal, Inject, Parallel, Sleep, Step
from harness.randomness import Draws, derive
from harness.scenario import timed_faults
from harness.scenario.scenario import Scenario
from harness.verdict import Verdict
from tests.support.campaigns import black_box
from tests.support.effort import size

pytestmark = pytest.mark.slow


def scenario_of(seed: int) -> Scenario:
    """Return a plan that often loses writes, with two backups and a restore at random times."""
    draws = Draws(derive(seed, "restore"))
    generated = black_box.scenario(2 * seed)  # an even seed has no planted bug
    added = list[Step]()
    for name in ("first", "second"):
        added.append(Sleep(round(0.2 + 2 * draws.unit(), 3)))
        added.append(Inject("backup", draws.choice(("primary", "replica")), name=name))
        added.append(Heal((name,)))
    added += (Sleep(round(0.05 + 4 * draws.unit(), 3)), Inject("restore"), Sleep(2))
    plan = generated.steps or timed_faults.independent(generated.faults)
    return replace(generated, faults=(), steps=(Parallel((Block(plan), Block(tuple(added)))),))


def with_archive(run: RecordedRun) -> RecordedRun:
    """Declare the end of the restored log as the end of an archive, which the store does not have."""
    injections = []
    for fault in run.injections:
        starts = [event for event in run.events if isinstance(event, Started) and event.at_ns > fault.from_ns]
        if fault.has_restored and starts:
            end = LogPosition(epoch=starts[0].log_epoch, offset=starts[0].log_offset)
            evidence = replace(fault.injected[-1], restore=replace(fault.restore, archived=end))
            injections.append(replace(fault, injected=(*fault.injected[:-1], evidence)))
        else:
            injections.append(fault)
    return replace(run, injections=injections)


def violations(run: RecordedRun) -> list[str]:
    findings = (finding for check in checking.run_checkers(run, (), ()) for finding in check.findings)
    return [finding.title for finding in findings if finding.verdict in (Verdict.FAILED, Verdict.ERROR)]


@pytest.mark.parametrize("seed", sorted({*range(size(0, 200)), 7, 15, 51}))
def test_no_checker_reports_a_violation(seed: int) -> None:
    run = black_box.simulate(scenario_of(seed))
    for truth in (run, with_archive(run)):
        assert not violations(replace(truth, statuses=()))
        assert not violations(black_box.blinded(truth, named=True))
        assert not violations(black_box.blinded(truth, named=False))
