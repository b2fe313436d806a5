"""Kills and power cuts that strike at a chosen step on the way to an acknowledgement."""

from collections.abc import Collection, Mapping
from typing import Annotated, Any

from msgspec import Meta

from faults.base import able
from harness.api import CrashPoints, Draws, Options, Point, SettingError, World
from harness.api.planning import MANY, ONE, SOON_S, Strike


class CrashOptions(Options, frozen=True):
    """The options that name a step."""

    at: Annotated[
        Point | None,
        Meta(description="strike at this step of the target's work, on local or simulated machines"),
    ] = None
    count: Annotated[int, Meta(ge=1, description="at which occurrence of the step")] = 1
    within_s: Annotated[float, Meta(gt=0, lt=30, description="how long to wait for the step")] = 2.0

    async def crash(self, world: World, name: str, *, power: bool) -> Collection[int]:
        """Let a machine crash there; return the ids of the processes that died, none if it was not reached."""
        assert self.at is not None, "the options name a step"
        target = able(world.machine(name), CrashPoints)
        async with world.alone(name, "steps"):  # a process can have only one tracer
            return await target.crash_at(self.at, count=self.count, power=power, within_s=self.within_s)

    def missed(self, name: str) -> str:
        """Say that the step was not reached."""
        return f"{name} did not reach step {self.at} {self.count} times within {self.within_s:g} s"


def read(options: Mapping[str, Any], checked: CrashOptions) -> CrashOptions | None:
    """Return `checked`, which `Options.read` made of a fault's `options`, or None if they name no step."""
    if checked.at is not None:
        return checked
    for name in sorted(options.keys() & {"count", "within_s"}):
        raise SettingError(name, f"{name} needs the option `at`, which names the step", tuple(Point))
    return None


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
    return Strike(target=target, options={"at": point, "count": count, "within_s": draws.choice((1.5, 2.5))})
