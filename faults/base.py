"""What the built-in faults share: access to capabilities, and the same steps on several nodes.

Keeps nodes down for a fault, and restarts each node when the last such fault heals.

Kills and power cuts that strike at a chosen step on the way to an acknowledgement.
"""

from abc import abstractmethod
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from functools import cached_property
from typing import Annotated, Any, TypeVar, cast

from msgspec import Meta

from harness.api import (
    CrashPoints,
    Draws,
    Evidence,
    Fault,
    HarnessError,
    Killable,
    Options,
    Point,
    PowerControl,
    SettingError,
    World,
    database_pids,
    together,
)
from harness.api.planning import MANY, ONE, SOON_S, InjectionSpec
from harness.text import first_few


class Downtime:
    """The nodes that one fault holds down during one injection (`World.hold`).

    Call `begin`, take the node down, and then call `confirm`. `end` is safe after any of these steps.
    Calling `end` again retries a start that failed.
    """

    def __init__(self) -> None:
        self._held: set[str] = set()
        self._emptied: dict[str, bool] = {}
        self._to_start: set[str] = set()
        self._ended: dict[str, Evidence] = {}

    async def begin(self, world: World, name: str) -> None:
        """Hold a node, unless it holds it already; call before anything is broken on it."""
        if name not in self._held:
            await world.hold(name)
            self._held.add(name)

    def confirm(self, name: str, *, emptied: bool = True) -> None:
        """Note that the injection is complete on a node. Without `emptied`, the server may still run there."""
        self._emptied[name] = emptied

    async def end(self, world: World, name: str) -> Evidence:
        """Release a node and return the evidence of its restart; raises what the system's `start` raises.

        If another fault still holds the node, it stays down, and the heal counts as done.
        """
        if name in self._to_start:
            await self.begin(world, name)
        if name not in self._held:
            return self._ended.get(name, Evidence(what=f"{name} had not been touched", shown=True))
        machine = world.machine(name)
        if name not in self._emptied and isinstance(machine, Killable):
            await machine.kill()  # the injection was cut short: half of the processes may be gone
        again = "" if await database_pids(world.system, machine) else " again"
        if not again and self._emptied.get(name):
            # An adapter's command may have begun just after the fault. It must not pass for the server.
            await database_pids(world.system, machine, kill=True)
            again = " again"
        self._held.discard(name)
        self._to_start.add(name)
        started = await world.release(name)
        self._to_start.discard(name)
        if not started:
            evidence = Evidence(what=f"{name} released; another fault still keeps it down", shown=True)
        else:
            pids = sorted(await database_pids(world.system, machine))
            what = (
                f"{name} runs{again}, {listing(pids)}" if pids else f"nothing runs on {name} after its start"
            )
            evidence = Evidence(what=what, shown=bool(pids))
        self._ended[name] = evidence
        return evidence


async def revive(world: World, name: str, *, on: str = "") -> Evidence:
    """Start the system on a node where it has ended by itself; one that runs is left alone."""
    if await database_pids(world.system, world.machine(name)):
        return Evidence(what=f"{name} runs", shown=True)
    downtime = Downtime()
    await downtime.begin(world, name)
    downtime.confirm(name)
    evidence = await downtime.end(world, name)
    return Evidence(what=f"{evidence.what}, on {on}", shown=evidence.shown) if on else evidence


def listing(pids: list[int]) -> str:
    """Format process ids for a proof, at most five of them."""
    return f"{'pids' if len(pids) > 1 else 'pid'} {first_few(pids, 5)}"


T = TypeVar("T")
EvidenceItems = Evidence | tuple[Evidence, ...]


def able(subject: object, capability: Callable[..., T]) -> T:
    """Return a machine or a cluster as the capability protocol that the fault lists in its `needs`."""
    if not isinstance(subject, cast(type, capability)):
        raise HarnessError(f"{type(subject).__name__} lacks the capability {capability.__name__}")
    return cast(T, subject)


async def is_off(world: World, name: str) -> bool:
    """Return whether a machine has no power."""
    target = world.machine(name)
    return isinstance(target, PowerControl) and not await target.powered()


class NodeFault(Fault):
    """A fault that takes each step on all of its targets at the same time."""

    async def inject(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        return await all_evidence(self._inject_on(world, name) for name in targets)

    async def heal(self, world: World, targets: tuple[str, ...]) -> tuple[Evidence, ...]:
        return await all_evidence(self._heal_on(world, name) for name in targets)

    @abstractmethod
    async def _inject_on(self, world: World, name: str) -> EvidenceItems: ...

    @abstractmethod
    async def _heal_on(self, world: World, name: str) -> EvidenceItems: ...

    @cached_property
    def _touched(self) -> set[str]:
        """The nodes on which the heal has something to undo. Add a node before changing it."""
        return set()

    @cached_property
    def _downtime(self) -> Downtime:
        return Downtime()


async def all_evidence(steps: Iterable[Awaitable[EvidenceItems]]) -> tuple[Evidence, ...]:
    """Run the steps at the same time, and return their proofs in order."""
    found = await together(steps)
    return tuple(evidence for each in found for evidence in (each if isinstance(each, tuple) else (each,)))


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


def draw_crash(draws: Draws, nodes: int) -> InjectionSpec:
    """Draw a crash at any time, or at a step of the acknowledgement path.

    Half of the untimed crashes are short, so that the node returns while its leases still hold.
    """
    if draws.chance(0.5):
        for_s = draws.choice(SOON_S) if draws.chance(0.5) else None
        return InjectionSpec(target=draws.choice(ONE + MANY), for_s=for_s)
    target = draws.choice(ONE)
    steps = ("write", "flush", "flushed", "send", "any") + (("reply",) if target == "primary" else ())
    point = draws.choice(steps)
    count = 1 + draws.below(draws.choice((6, 6, 60)))
    return InjectionSpec(
        target=target, options={"at": point, "count": count, "within_s": draws.choice((1.5, 2.5))}
    )
