"""Supplies the headings and the notes of the table that compares the modes, for every format of a report."""

from collections.abc import Callable, Iterator, Sequence
from operator import attrgetter
from typing import NamedTuple

from harness.record.batch_result import MeasuredValue, TradeOff
from harness.scenario.builtin.latency import PAUSE_S

TITLE = "What each mode guarantees and costs"
GUARANTEE = "An acknowledged write is"


class Measure(NamedTuple):
    """One kind of measured value. `charted` tells whether the chart shows it too."""

    heading: str
    of: Callable[[TradeOff], MeasuredValue | None]
    charted: bool


def measures(trade_offs: Sequence[TradeOff]) -> list[Measure]:
    """Return the measures whose scenario was selected for at least one mode."""
    if not trade_offs:
        return []
    round_trip_ms = trade_offs[0].round_trip_ms
    possible = (
        Measure(f"Latency at a round trip of {round_trip_ms} ms", attrgetter("latency"), charted=True),
        Measure("With a slow replica", attrgetter("with_slow_replica"), charted=False),
        Measure("With a dead replica", attrgetter("with_dead_replica"), charted=False),
        Measure("Lost when the primary is destroyed", attrgetter("lost_with_primary"), charted=True),
        Measure("Lost if the replicas also lose power", attrgetter("lost_with_power"), charted=True),
    )
    return [measure for measure in possible if any(map(measure.of, trade_offs))]


def bars(measure: Measure, trade_offs: Sequence[TradeOff]) -> Iterator[tuple[str, float]]:
    """Yield the label of each mode's bar, and its length as a fraction of the longest bar."""
    values = list(map(measure.of, trade_offs))
    largest = max((value.number or 0 for value in values if value), default=0)
    for value in values:
        if value and value.number:
            yield value.text, value.number / largest
        else:
            yield value.text if value else "not run", 0.0


def notes(trade_offs: Sequence[TradeOff]) -> Iterator[str]:
    """Yield sentences that say how the values were measured."""
    if any(trade_off.latency for trade_off in trade_offs):
        yield (
            "A latency is the median of the writes in one run of the latency scenario. The slow replica is paused "
            f"repeatedly, for at least {PAUSE_S:g} s each time. The dead one stays down until "
            "the system's timeouts have expired."
        )
    if any(trade_off.lost_with_primary or trade_off.lost_with_power for trade_off in trade_offs):
        yield "The number of lost writes depends on the write rate and on the timing of the faults."
    if len(trade_offs) > 1 and any(trade_off.lost_with_power for trade_off in trade_offs):
        yield (
            "Only as many replicas lose power as a mode waits for, or all of them if it waits for none. "
            "The last column therefore compares the modes under different faults."
        )
