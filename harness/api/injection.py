"""An injection is one fault from injection to heal, with its effects and the evidence that it worked."""

import enum
from collections.abc import Iterable

from msgspec import Struct

from harness.history.history import Whole


class Effect(enum.StrEnum):
    """What a fault does to its targets. Checkers use effects, never the name of a fault."""

    MEMORY_LOST = "memory-lost"
    """Unflushed data is lost at the injection, as in a power cut."""
    DISK_LOST = "disk-lost"
    """All stored data is lost, and the node returns with a blank disk."""
    DISK_DAMAGED = "disk-damaged"
    """Some stored data is permanently missing or changed."""
    BIT_FLIPPED = "bit-flipped"
    """One stored bit is changed. A node that verifies checksums must notice."""
    FLUSHES_LIED = "flushes-lied"
    """Flushed data is not durable until the heal."""
    DISK_FAILED = "disk-failed"
    """Reads, writes or flushes fail with an error."""
    KILLED = "killed"
    """The processes end at the injection, and do not restart before the heal."""
    SHUT_DOWN = "shut-down"
    """With `KILLED`: the processes were asked to end, and have ended by themselves."""
    STOP_TIMED_OUT = "stop-timed-out"
    """With `KILLED`: the processes were asked to end, and were killed during their shutdown."""
    PARTLY_KILLED = "partly-killed"
    """Some processes end at the injection. The node may be silent until the heal, or may work on."""
    PAUSED = "paused"
    """The processes are stopped until the heal."""
    SLOWED = "slowed"
    """The processes, the disk or the network are slow."""
    FLUSHES_STALLED = "flushes-stalled"
    """No flush finishes until the heal."""
    NETWORK_CUT = "network-cut"
    """Packets or connections are dropped. This can also affect nodes that are not targets."""
    CLOCK_CHANGED = "clock-changed"
    """A clock is set, or runs too fast or too slow."""
    PINNED = "pinned"
    """Some clients write to the target, whatever its role."""
    UNFENCED = "unfenced"
    """Nothing stops the target from answering as the primary after it has been replaced."""
    FAILED_OVER = "failed-over"
    """Another server takes over behind the target's endpoint."""
    PROMOTED = "promoted"
    """An operator makes the target the primary."""
    FORCED = "forced"
    """The operator overrides the system's refusal to promote."""
    SWITCHED_OVER = "switched-over"
    """The living primary hands over to the target. That excuses a loss only if the contract says so."""


DAMAGE = (Effect.DISK_DAMAGED, Effect.BIT_FLIPPED)
"""After these effects, no data on the disk is reliable."""

UNSOUND_DISK = (*DAMAGE, Effect.FLUSHES_LIED)
"""After these effects, a node may refuse to use its disk."""


class Stall(Struct, frozen=True, kw_only=True):
    """A disk finished no flush for at least `for_ns` on the harness's clock, from the call that began the stall.

    `caveat` is a sentence about what else had to wait. It is empty if the disk stalled only flushes.
    """

    for_ns: Whole
    caveat: str = ""


class Evidence(Struct, frozen=True, kw_only=True):
    """One observation made from outside the injector.

    `what` describes the observation in one line, such as "412 packets dropped n1 -> n2". `shown` means that it
    confirms the injection or the heal. `idle` means that the fault certainly had no effect, as in "nothing ran on
    n1". An idle proof applies to `node`, or to all targets if `node` is None. The `node` of a shown proof
    becomes a target, if it was none. `cut` lists the links that the fault blocks, each as source and destination.
    """

    what: str
    shown: bool
    idle: bool = False
    node: str | None = None
    cut: tuple[tuple[str, str], ...] = ()
    remark: str = ""
    """What the explanation of a loss adds to this fault, such as who carried it out."""
    observed_ms: int = 0
    """The observation began this long before the injection ended. A probe that gets no answer takes that time."""
    stall: Stall | None = None
    """How long the disk of `node` stalled its flushes."""


def idle(what: str, node: str | None = None) -> Evidence:
    """Return a proof that the fault had no effect on `node`, or on any target."""
    return Evidence(what=what, shown=False, idle=True, node=node)


class Injection(Struct, frozen=True, kw_only=True):
    """A fault as it happened. Times are nanoseconds since the history's origin.

    The fault was possibly active from `from_ns` to `until_ns`, and certainly from `injected_ns` to `healing_ns`.
    """

    id: int
    name: str | None = None
    """The name that the scenario gives the injection with `as`."""
    fault: str
    targets: tuple[str, ...]
    spared: tuple[str, ...] = ()
    """The nodes on which the fault was idle. They are not in `targets`."""
    aim: str | None = None
    """The target before it was resolved, such as a role."""
    primary: str | None = None
    """The primary at that time, if the target depends on the primary."""
    still_primary: bool | None = True
    """False if `primary` no longer claimed that role, and None if it did not answer."""
    candidates: tuple[str, ...] = ()
    """The nodes whose logs were compared, if the target is the `successor`."""
    detail: str = ""
    effects: tuple[Effect, ...] | None = None
    """None if the fault declares no effects, and so may have done anything."""
    from_ns: Whole
    injected_ns: Whole | None = None
    healing_ns: Whole | None = None
    until_ns: Whole | None = None
    injected: tuple[Evidence, ...] = ()
    healed: tuple[Evidence, ...] = ()
    error: str | None = None
    compared: tuple[str, ...] = ()
    """Set only for a promotion by the runbook, which is not a fault: the nodes whose logs were compared."""

    def has_effect(self, *effects: Effect) -> bool:
        """Return whether the fault declares one of these effects and was not idle."""
        return self.effects is not None and not self.idle and not set(effects).isdisjoint(self.effects)

    @property
    def flushes_stalled(self) -> dict[str, tuple[int, int]]:
        """For each node, the interval in which no flush could begin and finish. It may end before the heal."""
        return {
            evidence.node: (self.injected_ns, until_ns)
            for evidence in self.injected
            if evidence.shown and evidence.node and evidence.stall and self.injected_ns is not None
            if (until_ns := self.from_ns + evidence.stall.for_ns) > self.injected_ns
        }

    @property
    def struck_ns(self) -> int | None:
        """When the observations of the injection began, or None if the injection has not ended."""
        observed_ms = max((evidence.observed_ms for evidence in self.injected), default=0)
        return None if self.injected_ns is None else self.injected_ns - observed_ms * 1_000_000

    @property
    def aimed_at(self) -> tuple[str, ...]:
        """All nodes that the fault was meant to strike."""
        return (*self.targets, *self.spared)

    @property
    def idle(self) -> bool:
        """Whether the fault certainly had no effect on any node."""
        return not self.targets and self._settled and any(evidence.idle for evidence in self.injected)

    @property
    def injection_proven(self) -> bool:
        """Whether at least one proof of the injection is shown, and all others are shown or idle."""
        return self._settled and not self.idle and any(evidence.shown for evidence in self.injected)

    @property
    def _settled(self) -> bool:
        return all(evidence.shown or evidence.idle for evidence in self.injected)

    @property
    def heal_proven(self) -> bool:
        """Whether the heal has at least one proof, and all its proofs are shown."""
        return bool(self.healed) and all(evidence.shown for evidence in self.healed)


def only_planned_work(injections: Iterable[Injection]) -> bool:
    """Return whether there were clean shutdowns or switchovers, and no other fault than a delay."""
    acted = [each for each in injections if not each.idle and each.effects != (Effect.SLOWED,)]
    return bool(acted) and all(each.has_effect(Effect.SHUT_DOWN, Effect.SWITCHED_OVER) for each in acted)
