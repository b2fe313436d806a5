"""Changes and measures the steps of built-in scenarios."""

from typing import Any

from msgspec.structs import replace

from harness.api.steps import Block, Inject, Step, Wait, least_s, rewrite
from harness.scenario.scenario import Scenario


def with_injections(scenario: Scenario, fault: str, **fields: Any) -> Scenario:
    """Return the scenario with these fields changed in each injection of a fault."""
    steps = rewrite(scenario.steps, lambda step: replace(step, **fields) if _injects(step, fault) else step)
    return replace(scenario, steps=steps)


def without_fault(scenario: Scenario, fault: str) -> Scenario:
    """Return the scenario without the injections of a fault."""
    return replace(
        scenario, steps=rewrite(scenario.steps, lambda step: None if _injects(step, fault) else step)
    )


def with_waits_of(scenario: Scenario, within_s: float) -> Scenario:
    """Return the scenario with this limit for each wait."""
    steps = rewrite(
        scenario.steps, lambda step: replace(step, within_s=within_s) if isinstance(step, Wait) else step
    )
    return replace(scenario, steps=steps)


def sleeps_between(scenario: Scenario, earlier: str, later: str) -> float:
    """Return the seconds for which a scenario sleeps between the first injections of two faults."""
    faults = [step.fault if isinstance(step, Inject) else None for step in scenario.steps]
    return least_s(Block(scenario.steps[faults.index(earlier) : faults.index(later)]))


def _injects(step: Step, fault: str) -> bool:
    return isinstance(step, Inject) and step.fault == fault
