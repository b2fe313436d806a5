"""Steps with `repeat` or `punctual`, in simulation."""

from itertools import pairwise

import pytest

from harness.batch.shrinker import as_script
from harness.record.recording import Recording
from harness.run import lifecycle
from harness.scenario import scenario_file
from harness.scenario.yaml_document import ScenarioError
from harness.verdict import Verdict

STALL = {"flush-stall": {}, "target": "n1", "at_s": 0.2, "for_s": 0.1}


def scenario(*faults):
    fields = {"name": "x", "mode": "async", "nodes": 1, "backend": "sim", "time_limit_s": 1}
    return scenario_file.parse({**fields, "workload": {"rate": 20}, "faults": list(faults)}, "a test")


@pytest.mark.parametrize(("within_s", "repetitions"), [(60, 4), (0.7, 2), (0.05, 0)])
def test_a_step_repeats_up_to_either_limit_and_later_steps_wait(tmp_path, within_s, repetitions):
    repeat = {"times": 4, "within_s": within_s, "pause_s": 0.2}
    planned = scenario({**STALL, "repeat": repeat}, {**STALL, "at_s": 0.4})
    result = lifecycle.perform(Recording(tmp_path, planned))
    injections = sorted(result.injections, key=lambda each: each.from_ns)
    assert result.verdict is Verdict.PASSED
    assert [each.repeats for each in injections] == [None, *[0] * repetitions, None]
    assert all(one.until_ns < following.from_ns for one, following in pairwise(injections))
    assert scenario(*map(scenario_file.entry, planned.faults)) == planned
    assert [step.repeat for step in as_script(planned, tmp_path)[0].faults] == [None] * len(injections)


@pytest.mark.parametrize(("punctual", "lasted_s"), [(True, 0.3), (False, 2.3)])
def test_a_wait_prolongs_an_active_fault_unless_it_is_punctual(tmp_path, punctual, lasted_s):
    waiting = {**STALL, "at_s": 0.3, "when": "new-primary", "wait_s": 2}
    planned = scenario({**STALL, "for_s": 0.3, "punctual": punctual}, waiting)
    first, second = lifecycle.perform(Recording(tmp_path, planned)).injections
    assert (first.healing_ns - first.injected_ns) / 1e9 == pytest.approx(lasted_s, abs=0.1)
    assert second.injected_ns - first.injected_ns > 2e9
    assert scenario(*map(scenario_file.entry, planned.faults)) == planned


@pytest.mark.parametrize(
    ("step", "message"),
    [
        ({**STALL, "repeat": {"times": 2}}, "within_s"),
        ({**STALL, "repeat": {"times": 0, "within_s": 1}}, "times"),
        ({**STALL, "repeat": 3}, "repeat"),
        ({"kill": {}, "at_s": 0, "repeat": {"times": 2, "within_s": 1}}, "must be healed"),
    ],
)
def test_an_incomplete_repetition_is_rejected(step, message):
    with pytest.raises(ScenarioError, match=message):
        scenario(step)
