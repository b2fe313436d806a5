"""Adjusts a system's timeouts, so that a fault scenario can outlast them within a run of reasonable length."""

import math
from collections.abc import Iterator, Sequence

from harness.api.system import Timeout
from harness.scenario import assembly, overrides, scenario_file
from harness.scenario.scenario import Scenario
from harness.text import plural

LONGEST_S = 60.0
"""A timeout that is longer than this is shortened."""

NEVER_S = 86_400.0
"""A timeout that is longer than this is treated as infinite."""

SHORT_S = 20.0
"""The minimum value of a shortened timeout. Some servers silently lengthen a lease that is shorter than this."""


def shorten(base_scenario: Scenario) -> Scenario:
    """Return the scenario with its long timeouts shortened. Raises ScenarioError if the system refuses that."""
    return change(base_scenario, _to_shorten(_timeouts(base_scenario)))


def to_lengthen(base_scenario: Scenario, least_s: float) -> Sequence[tuple[Timeout, float]]:
    """Return new, longer values for the timeouts if all are below `least_s` and the user has not set any."""
    timeouts = [
        timeout for timeout in _timeouts(base_scenario) if timeout.unit_s and timeout.seconds <= NEVER_S
    ]
    set_by_user = base_scenario.config or any(
        timeout.name.partition(".")[0] in base_scenario.settings for timeout in timeouts
    )
    now_s = longest_s(base_scenario)
    if set_by_user or not 0 < now_s < least_s:
        return ()
    return [(timeout, timeout.seconds * math.ceil(least_s / now_s)) for timeout in timeouts]


def change(base_scenario: Scenario, timeouts: Sequence[tuple[Timeout, float]]) -> Scenario:
    """Return the scenario with these timeouts set, in seconds. Raises ScenarioError if the system rejects them."""
    changes = [
        overrides.of_option(
            f"the changed {timeout.name}", f"settings.{timeout.name}", round(to_s / timeout.unit_s)
        )
        for timeout, to_s in timeouts
        if timeout.unit_s
    ]
    return scenario_file.change(base_scenario, changes) if changes else base_scenario


def longest_s(base_scenario: Scenario) -> float:
    """Return the longest timeout that is not treated as infinite."""
    return max(
        (timeout.seconds for timeout in _timeouts(base_scenario) if timeout.seconds <= NEVER_S), default=0.0
    )


def describe(base_scenario: Scenario) -> Iterator[str]:
    """Yield a note for each timeout that is shortened, cannot be shortened, or is treated as infinite."""
    timeouts = _timeouts(base_scenario)
    shortened = dict(_to_shorten(timeouts))
    for timeout in timeouts:
        named = f"{timeout.name} is {timeout.seconds:g} s."
        if timeout in shortened:
            yield f"{named} Acked shortened it to {shortened[timeout]:g} s for the fault scenarios."
        elif LONGEST_S < timeout.seconds <= NEVER_S and timeout in _timeouts(shorten(base_scenario)):
            yield f"{named} Acked cannot shorten it, so the fault scenarios waited for it."
        elif timeout.seconds > NEVER_S:
            days = plural(round(timeout.seconds / NEVER_S), "day")
            yield f"{timeout.name} is {days}, which is treated as infinite. No fault scenario waited for it."


def _timeouts(base_scenario: Scenario) -> Sequence[Timeout]:
    return assembly.system(base_scenario).timeouts


def _to_shorten(timeouts: Sequence[Timeout]) -> list[tuple[Timeout, float]]:
    """Return the long timeouts with their new values.

    Servers may require one timeout to exceed another. The timeouts therefore keep their order, and each new value
    is at least three times as long as any timeout that was short to begin with.
    """
    longest_unchanged_s = max(
        (timeout.seconds for timeout in timeouts if timeout.seconds <= LONGEST_S), default=0.0
    )
    long = [timeout for timeout in timeouts if timeout.unit_s and LONGEST_S < timeout.seconds <= NEVER_S]
    ranks = sorted({timeout.seconds for timeout in long})
    wanted = (
        (timeout, max(SHORT_S, 3 * longest_unchanged_s) * (1 + ranks.index(timeout.seconds)))
        for timeout in long
    )
    return [(timeout, to_s) for timeout, to_s in wanted if to_s < timeout.seconds]
