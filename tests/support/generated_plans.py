"""Inspects the fault plans that the fuzzer generates."""

from msgspec.structs import replace

from harness.api.steps import Wait, rewrite, walk
from harness.scenario import editing
from harness.scenario.scenario import Scenario
from harness.scenario.timed_faults import TimedFault


def waits_of(scenario: Scenario) -> list[Wait]:
    """Return all waits of a scenario, from top to bottom."""
    return [step for _, step in walk(scenario.steps) if isinstance(step, Wait)]


def planned_faults(scenario: Scenario) -> list[TimedFault]:
    """Return the faults of either form, with the times that they have if no wait takes any time."""
    steps = rewrite(scenario.steps, lambda step: None if isinstance(step, Wait) else step)
    spans = editing.spans(replace(scenario, steps=steps))
    return [
        TimedFault.of(step, span.from_s, min(span.until_s, scenario.time_limit_s) - span.from_s)
        for step, span in zip(scenario.injections, spans, strict=True)
    ]
