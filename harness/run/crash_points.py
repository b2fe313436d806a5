"""Collects the crash points of a run, which are the distinct file operations of its servers."""

from msgspec.structs import replace

from harness.api.capabilities import CrashPoint
from harness.run.context import RunContext
from harness.tasks import together


async def collect(run: RunContext) -> tuple[CrashPoint, ...]:
    """Return the points that any node has reached, sorted by file. Raises HarnessError if a tracer has failed."""
    merged: dict[tuple[str, str, str], CrashPoint] = {}
    for points in await together(machine.crash_points() for machine in run.traced.values()):
        for point in points:
            key = (run.mask.text(point.file), point.at, point.role)
            known = merged.get(key, replace(point, file=key[0], count=0, tested=()))
            merged[key] = replace(
                known,
                count=known.count + point.count,
                suspicion=known.suspicion or point.suspicion,
                tested=known.tested + point.tested,
            )
    return tuple(merged[key] for key in sorted(merged))
