"""Checks a scenario's expectations about refused elections, truncations, and unapplied or unflushed log entries.

This module must not import numpy, which would slow down the parsing of scenario files.
"""

from collections.abc import Iterator

from checkers.evidence.fault_effects import active_injections
from checkers.evidence.positions import Position, position_at
from checkers.evidence.text import at
from harness.api.checker import Answer, Applied, Effect, RecordedRun, Truncated, Waiting, met, not_shown


def refused(run: RecordedRun) -> Answer:
    """Check that a node declined to become primary during a fault."""
    for event in (event for event in run.events if isinstance(event, Waiting)):
        if active_injections(run.injections, since_ns=event.at_ns, until_ns=event.at_ns):
            return met(f"{event.node} did not become primary: {event.reason}", f"at {at(event.at_ns)}")
    return not_shown("no node reported that it declined to become primary during a fault")


def truncated(run: RecordedRun) -> Answer:
    """Check that a node truncated a divergent suffix of its log."""
    for event in run.events:
        if isinstance(event, Truncated):
            what = f"offsets {event.first} to {event.last} of epoch {event.epoch}"
            return met(f"{event.node} truncated {what} from its log at {at(event.at_ns)}")
    return not_shown("no node reported that it truncated its log")


def unapplied(run: RecordedRun) -> Answer:
    """Check that a node crashed with log entries that it had not applied yet."""
    if not any(isinstance(event, Applied) for event in run.events):
        return not_shown("no node reported what it had applied")
    for node, time_ns, position in _crashes(run, Effect.KILLED):
        if position.memory > position.applied:
            behind = (
                f"it had logged up to offset {position.memory}, but applied only up to {position.applied}"
            )
            return met(f"{node} crashed at {at(time_ns)}: {behind}")
    return not_shown("no node crashed with entries that it had not applied")


def unflushed(run: RecordedRun) -> Answer:
    """Check that a node lost power with entries that it had not flushed yet."""
    for node, time_ns, position in _crashes(run, Effect.MEMORY_LOST):
        if position.memory > position.disk:
            behind = f"it had logged up to offset {position.memory}, but flushed only up to {position.disk}"
            return met(f"{node} lost power at {at(time_ns)}: {behind}")
    return not_shown("no node lost power with entries in memory only")


def _crashes(run: RecordedRun, effect: Effect) -> Iterator[tuple[str, int, Position]]:
    """Yield the node, the time and the node's log position for each target of a fault that has `effect`."""
    for injection in run.injections:
        if injection.has_effect(effect) and injection.injected_ns is not None:
            for node in injection.targets:
                yield node, injection.from_ns, position_at(run, node, injection.injected_ns)
