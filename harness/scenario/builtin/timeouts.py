"""Fits a system's timers to the length of a run, so that a failure can outlast them."""

import math
from collections.abc import Iterator, Sequence

from harness.api.system import Timer
from harness.scenario import assembly, overrides, scenario_file
from harness.scenario.scenario import Scenario
from harness.text import plural

LONGEST_S = 60.0
"""A longer timer is shortened."""

NEVER_S = 86_400.0
"""A longer timer counts as never."""

SHORT_S = 20.0
"""A timer is shortened to this, or to three times the longest timer that stays, which may have to fit into it.

Some servers silently raise a lease that is shorter than this.
"""


def shorten(cluster: Scenario) -> Scenario:
    """Return the scenario with its long timers shortened. Raises ScenarioError if the system refuses that."""
    return change(cluster, _to_shorten(_timers(cluster)))


def to_lengthen(cluster: Scenario, least_s: float) -> Sequence[tuple[Timer, float]]:
    """Return new seconds for all timers, if even the longest is below `least_s`. The user's own timers stay."""
    timers = [each for each in _timers(cluster) if each.unit_s and each.seconds <= NEVER_S]
    chosen = cluster.config or any(each.name.partition(".")[0] in cluster.settings for each in timers)
    if chosen or not 0 < (now_s := longest_s(cluster)) < least_s:
        return ()
    return [(each, each.seconds * math.ceil(least_s / now_s)) for each in timers]


def change(cluster: Scenario, timers: Sequence[tuple[Timer, float]]) -> Scenario:
    """Return the scenario with new seconds for these timers. Raises ScenarioError if the system refuses that."""
    changes = [
        overrides.of_option(f"the changed {timer.name}", f"settings.{timer.name}", round(to_s / timer.unit_s))
        for timer, to_s in timers
        if timer.unit_s
    ]
    return scenario_file.change(cluster, changes) if changes else cluster


def longest_s(cluster: Scenario) -> float:
    """Return the longest timer that does not count as never."""
    return max((timer.seconds for timer in _timers(cluster) if timer.seconds <= NEVER_S), default=0.0)


def describe(cluster: Scenario) -> Iterator[str]:
    """Yield a sentence for each timer that the failures do not wait for as it is."""
    timers = _timers(cluster)
    shortened = dict(_to_shorten(timers))
    for timer in timers:
        named = f"{timer.name} is {timer.seconds:g} s."
        if timer in shortened:
            yield f"{named} The failures ran with {shortened[timer]:g} s, so that they outlast it."
        elif LONGEST_S < timer.seconds <= NEVER_S and timer in _timers(shorten(cluster)):
            yield f"{named} Acked can't shorten it, so the failures waited for it."
        elif timer.seconds > NEVER_S:
            days = plural(round(timer.seconds / NEVER_S), "day")
            yield f"{timer.name} is {days}, which counts as never. No failure waited for it."


def _timers(cluster: Scenario) -> Sequence[Timer]:
    return assembly.system(cluster).timers


def _to_shorten(timers: Sequence[Timer]) -> list[tuple[Timer, float]]:
    """Return the long timers with their new seconds. They keep their order, which may decide who acts first."""
    staying_s = max((each.seconds for each in timers if each.seconds <= LONGEST_S), default=0.0)
    long = [each for each in timers if each.unit_s and LONGEST_S < each.seconds <= NEVER_S]
    ranks = sorted({each.seconds for each in long})
    wanted = ((each, max(SHORT_S, 3 * staying_s) * (1 + ranks.index(each.seconds))) for each in long)
    return [(each, to_s) for each, to_s in wanted if to_s < each.seconds]
