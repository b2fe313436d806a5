"""Judges simulated runs twice, and prints the table of docs/blind.md.

    python -m tests.detection.blind RUNS [FIRST_SEED]

The *truth* judges with the nodes' reports, whose copies on disk come from the simulated disks. The *blind* judge
gets only what the adapter of a real database gives: a history without log positions, samples of the roles, the
evidence of faults, and the final reads.
"""

from unittest import mock

from msgspec.structs import replace

from harness.api import Mode, RecordedRun
from harness.api.checker import Limits
from harness.draws import Draws, derive
from harness.judge import runs
from harness.record.recording import Recording
from harness.run import running
from harness.run.context import RunContext
from harness.scenario.scenario import FaultStep, Scenario
from harness.scratch import Scratch, in_memory
from harness.search import aims, drawn_scenarios
from harness.search.drawn_scenarios import Aim
from nodes.planted import BUGS

SPAN_S = 6.0


def scenario(seed: int) -> Scenario:
    """Return the scenario of a seed. Even seeds run the correct store, and odd seeds take turns with the bugs.

    The search's own plans seldom lose a write of a synchronous mode. So most scenarios also get an accident.
    """
    draws = Draws(derive(seed, "blind"))
    aim = aims.planted(tuple(BUGS.values())[seed // 2 % len(BUGS)]) if seed % 2 else Aim()
    if not aim.modes:
        aim = replace(aim, modes=(draws.choice(tuple(Mode)),))
    if draws.chance(0.3) and "give_up_after_ms" not in aim.settings:
        aim = replace(aim, settings={"failover": "manual", **aim.settings})
    drawn = drawn_scenarios.scenario(seed, replace(aim, span_s=SPAN_S, last_s=1.0))
    added = _accident(draws) if draws.chance(0.7) else ()
    return replace(drawn, faults=tuple(sorted((*drawn.faults, *added), key=lambda step: step.at_s)))


def _accident(draws: Draws) -> list[FaultStep]:
    """Draw a cut, then the end of the primary and perhaps of a holder, and perhaps an operator's promotion."""
    at_s = round(0.3 + 2.5 * draws.unit(), 3)
    end_s = round(at_s + draws.choice((0.2, 0.5, 1.5)), 3)
    shape = draws.choice(("isolated", "isolated", "primary-isolated"))
    target = "replica" if shape == "isolated" else "primary"
    fault = draws.choice(("kill", "power-cut", "disk-loss", "disk-loss"))
    victims = draws.choice(("primary", "primary+holder"))
    steps = [
        FaultStep(
            fault="partition", target=target, at_s=at_s, for_s=end_s - at_s + 0.2, options={"shape": shape}
        ),
        FaultStep(fault=fault, target=victims, at_s=end_s, for_s=draws.choice((0.3, 1.5))),
    ]
    if draws.chance(0.6):
        chosen = draws.choice(("most-advanced", "least-advanced", "n2", "slowest"))
        steps.append(FaultStep(fault="promote", target=chosen, at_s=end_s + 0.25, options={"force": True}))
    return steps


def simulate(seed: int) -> RecordedRun:
    """Return the run of a seed, with both the reports and the samples."""
    with (
        Scratch(in_memory()) as folder,
        mock.patch.object(RunContext, "observed", True),
        mock.patch.object(
            runs,
            "_judge",
            lambda run, scenario, state, killed: runs.unjudged(scenario, state, runs.Verdict.HOLDS),
        ),
    ):
        running.perform(Recording(folder, scenario(seed)))
        recording = Recording(folder)
        assert recording.state is not None, "the run has saved its state"
        return replace(runs._for_checkers(recording, recording.state, Limits()), statuses=recording.statuses)
