"""Kills and power cuts that strike at a chosen step on the way to an acknowledgement."""

from collections.abc import Collection, Mapping
from typing import Any

from msgspec import Struct

from faults.base import able
from harness.api import CrashPoints, Draws, Options, Point, SettingError, World
from harness.api.planning import MANY, ONE, SOON_S, Strike


class CrashPoint(Struct, frozen=True, kw_only=True):
    """A step at which to crash."""

    at: Point
    count: int
    within_s: float

    async def crash(self, world: World, name: str, *, power: bool) -> Collection[int]:
        """Let a machine crash there; return the ids of the processes that died, none if it was not reached."""
        target = able(world.machine(name), CrashPoints)
        async with world.alone(name, "steps"):  # a process can have only one tracer
            return await target.crash_at(self.at, count=self.count, power=power, within_s=self.within_s)

    def missed(self, name: str) -> str:
        """Say that the step was not reached."""
        return f"{name} did not reach step {self.at} {self.count} times within {self.within_s:g} s"


def read(options: Mapping[str, Any], **others: str) -> CrashPoint | None:
    """Return the step that the options name; None if there is none. `others` are the fault's further options."""
    meanings = {
        "at": f"strike at this step of the target's work, on local or simulated machines: {', '.join(Point)}",
        "count": "at which occurrence of the step",
        "within_s": "how long to wait for the step",
    }
    given = Options(options, meanings | others)
    count, within_s = given.whole("count", 1, least=1), given.number("within_s", 2.0, above=0, below=30)
    if "at" not in options:
        for name in sorted(options.keys() - others.keys()):
            raise SettingError(name, f"{name} needs the option `at`, which names the step", tuple(Point))
        return None
    return CrashPoint(at=Point(given.choice("at", "", list(Point))), count=count, within_s=within_s)


def needs(point: CrashPoint | None) -> tuple[type, ...]:
    """Return the abilities that a crash at this step needs."""
    return () if point is None else (CrashPoints,)


def strike(draws: Draws, nodes: int) -> Strike:
    """Draw a crash at any time, or at a step of the acknowledgement path.

    Half of the untimed crashes are short, so that the node returns while its leases still hold.
    """
    if draws.chance(0.5):
        for_s = draws.choice(SOON_S) if draws.chance(0.5) else None
        return Strike(target=draws.choice(ONE + MANY), for_s=for_s)
    target = draws.choice(ONE)
    steps = ("write", "flush", "flushed", "send", "any") + (("reply",) if target == "primary" else ())
    point = draws.choice(steps)
    count = 1 + draws.below(draws.choice((6, 6, 60)))
    return Strike(target=target, options={"at": point, "count": count, "within_s": 1.5})
