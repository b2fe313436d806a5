"""The record of an injection: one use of a fault, with its times, its effects and the evidence that it worked.

A fault returns `Evidence` when it is injected and when it is healed. Each observation has one of three results:

- `shown`: the observation confirms that the injection or the heal took effect.
- `idle`: the fault certainly had no effect, for example because there was no process to kill.
- Neither: the fault may or may not have taken effect. The injection is then neither `idle` nor `injection_proven`.
  `Injection.unconfirmed_targets` describes the only exception.

The nodes on which a fault had no effect are listed in `spared` instead of `targets`.
"""

import enum
import re
from collections.abc import Iterable, Sequence

from msgspec import Struct

from harness.history.operation import Int64


class Effect(enum.StrEnum):
    """What a fault does to its targets. Checkers use effects, never the name of a fault."""

    MEMORY_LOST = "memory-lost"
    """Unflushed data is lost when the fault is injected, as in a power cut."""
    DISK_LOST = "disk-lost"
    """All stored data is lost, and the node returns with a blank disk."""
    DISK_DAMAGED = "disk-damaged"
    """Some stored data is permanently missing or changed."""
    BIT_FLIPPED = "bit-flipped"
    """One stored bit is changed. A node that verifies checksums must notice."""
    FLUSHES_LIED = "flushes-lied"
    """The disk reports that flushes succeed, but the data is not durable until the fault is healed."""
    DISK_FAILED = "disk-failed"
    """Reads, writes or flushes fail with an error."""
    KILLED = "killed"
    """The processes end when the fault is injected, and do not restart until it is healed."""
    SHUT_DOWN = "shut-down"
    """Accompanies `KILLED`: the processes were asked to shut down, and exited cleanly."""
    STOP_TIMED_OUT = "stop-timed-out"
    """Accompanies `KILLED`: the processes were asked to shut down, and were killed before they finished."""
    PARTLY_KILLED = "partly-killed"
    """Only some processes are killed. The node may keep working, or stop answering until the fault is healed."""
    PAUSED = "paused"
    """The processes are stopped until the heal."""
    SLOWED = "slowed"
    """The processes, the disk or the network are slow."""
    FLUSHES_STALLED = "flushes-stalled"
    """No flush finishes until the heal, except as recorded in `Evidence.stall`."""
    NETWORK_CUT = "network-cut"
    """Packets or connections are dropped. This can also affect nodes that are not targets."""
    CLOCK_CHANGED = "clock-changed"
    """A clock is set, or runs too fast or too slow."""
    PINNED = "pinned"
    """Some clients write to the target, whatever its role."""
    UNFENCED = "unfenced"
    """Nothing stops the target from answering as the primary after it has been replaced."""
    FAILED_OVER = "failed-over"
    """The target's endpoint is now served by a different server."""
    PROMOTED = "promoted"
    """An operator makes the target the primary."""
    FORCED = "forced"
    """The operator overrides the system's refusal to promote."""
    SWITCHED_OVER = "switched-over"
    """The running primary hands over to the target, in a planned switchover."""
    REMOVED = "removed"
    """Accompanies `DISK_LOST`: the target is no longer a member, although its server may still run."""
    RESTORED = "restored"
    """Accompanies `DISK_LOST`: the cluster returns with the data of a backup."""


DAMAGE = (Effect.DISK_DAMAGED, Effect.BIT_FLIPPED)
"""After these effects, no data on the disk is reliable."""

UNRELIABLE_DISK = (*DAMAGE, Effect.FLUSHES_LIED)
"""After these effects, a node may refuse to use its disk."""


class Omission(enum.StrEnum):
    """Why a fault was never injected."""

    RUN_ENDED = "run-ended"
    """The injection had only just begun, or still waited for its trigger, when the steps ended."""
    NO_SAFE_SUCCESSOR = "no-safe-successor"
    """No replica was safe to promote, so the operator waited for the old primary."""
    OTHER = "other"


class Stall(Struct, frozen=True, kw_only=True):
    """A stall of a disk's flushes. No flush finished for at least `for_ns` after the injection began.

    `caveat` is a sentence that describes what else was delayed. It is empty if only flushes were stalled.
    """

    for_ns: Int64
    caveat: str = ""
    later_from_ns: Int64 = 0
    """If some flushes were released, they covered only data written up to this long after `inject` returned."""
    later_for_ns: Int64 = 0
    """Later data could not become durable for at least this long after the injection began. It is 0 if no flush
    was released."""


class LogPosition(Struct, frozen=True, kw_only=True):
    """A place in the log, in the units of `NodeStatus.epoch` and `NodeStatus.flushed`."""

    epoch: int
    offset: Int64


class Restore(Struct, frozen=True, kw_only=True):
    """What an adapter knows about a restore of its cluster from a backup."""

    by: str
    """The tools that restored the data, such as "etcdctl snapshot restore"."""
    archived: LogPosition | None = None
    """The end of the log of the surviving timeline that the server has archived, or None without an archive.
    Derive it from what the server has handed over, and not from what the restore has replayed."""
    gap: str = ""
    """Describes a part of the log before `archived` that the server has never archived, if there is one."""
    rejection: str = ""
    """The error with which the server's tool rejected the backup or the archive. Nothing was restored then."""


class Evidence(Struct, frozen=True, kw_only=True):
    """One observation of whether an injection or a heal took effect, independent of the injecting tool."""

    what: str
    """The observation in one line, such as "412 packets dropped n1 -> n2"."""
    shown: bool
    """The observation confirms the injection or the heal."""
    idle: bool = False
    """The fault certainly had no effect, as in "nothing ran on n1"."""
    node: str | None = None
    """The node that was observed, or None for all targets. If `shown` is true, this node is added to the targets
    of the injection."""
    cut: tuple[tuple[str, str], ...] = ()
    """The links that the fault blocks, each as source and destination."""
    remark: str = ""
    """Extra text to show when a report explains a loss, such as who performed a switchover."""
    observed_ms: int = 0
    """The time from the start of the observation until `inject` returned, such as the wait for a ping timeout."""
    stall: Stall | None = None
    """How long the disk of `node` stalled its flushes."""
    torn_writes: int = 0
    """For a heal, how many writes the power cut has torn on the disk with which the node restarts."""
    short_writes: int = 0
    """How many writes the full disk has shortened."""
    refused_space: bool = False
    """The full disk has refused the server some space."""
    rebuilt: bool = False
    """For a heal, whether `node` refused to work, and was given a blank disk."""
    version: str = ""
    """For a heal that upgraded a server, the version that it then ran."""
    backed_up: bool = False
    """A backup of `node` has reported success. It began no earlier than the injection."""
    restore: Restore | None = None
    """The whole cluster was restored from the latest backup that had reported success."""


def idle(what: str, node: str | None = None) -> Evidence:
    """Return evidence that the fault had no effect on `node`, or by default on any target."""
    return Evidence(what=what, shown=False, idle=True, node=node)


class Injection(Struct, frozen=True, kw_only=True):
    """The record of one injected fault. Times are nanoseconds since the start of the run.

    The fault was possibly active from `from_ns` to `until_ns`, and certainly from `injected_ns` to `healing_ns`.
    """

    id: int
    name: str | None = None
    """The name of the injection, from the scenario's field `as`."""
    fault: str
    targets: tuple[str, ...]
    spared: tuple[str, ...] = ()
    """The nodes on which the fault had no effect. They are not in `targets`."""
    aim: str | None = None
    """The target as the scenario gave it, such as a role, before it was resolved to nodes."""
    primary: str | None = None
    """The primary at the time of the injection, if the choice of the target depended on it."""
    still_primary: bool | None = True
    """Whether the node `primary` still reported that it was the primary. None if it did not answer."""
    candidates: tuple[str, ...] = ()
    """The nodes whose logs were compared, if the target was `successor` (a replica that is safe to promote)."""
    detail: str = ""
    effects: tuple[Effect, ...] | None = None
    """None if the fault does not declare its effects. Checkers then assume that it may have done anything."""
    from_ns: Int64
    injected_ns: Int64 | None = None
    healing_ns: Int64 | None = None
    until_ns: Int64 | None = None
    injected: tuple[Evidence, ...] = ()
    healed: tuple[Evidence, ...] = ()
    error: str | None = None
    omission: Omission | None = None
    """Why the fault was never injected, if it was not. `error` states the reason in words."""
    compared: tuple[str, ...] = ()
    """The nodes whose logs Acked compared. Set only for a promotion that Acked forced at the end of the run."""
    repeats: int | None = None
    """If the injection repeats a step of the scenario, the id of that step's first injection."""

    @property
    def phrase(self) -> str:
        """A noun phrase such as "the fault 'kill'". For a fault that calls a method, it names the method."""
        method = re.search(r"(?:^|, )method: (\w+)", self.detail)
        return f"the fault '{self.fault}' ({method[1]})" if method else f"the fault '{self.fault}'"

    @property
    def step(self) -> int:
        """The id of the first injection of the same step."""
        return self.id if self.repeats is None else self.repeats

    def has_effect(self, *effects: Effect) -> bool:
        """Return whether the fault declares one of these effects. False if it is known to have done nothing."""
        return self.effects is not None and not self.idle and not set(effects).isdisjoint(self.effects)

    @property
    def flushes_stalled(self) -> dict[str, tuple[int, int]]:
        """For each node, the interval in which its flushes were certainly stalled. It may end before the heal."""
        if self.injected_ns is None:
            return {}
        return {
            node: (self.injected_ns, self.from_ns + stall.for_ns)
            for node, stall in self._stalls
            if self.from_ns + stall.for_ns > self.injected_ns
        }

    @property
    def later_flushes_stalled(self) -> dict[str, tuple[int, int]]:
        """For each node, the interval in which only flushes of data from before the interval could finish."""
        if self.injected_ns is None:
            return {}
        return {
            node: (self.injected_ns + stall.later_from_ns, self.from_ns + stall.later_for_ns)
            for node, stall in self._stalls
            if stall.later_for_ns
        }

    @property
    def _stalls(self) -> list[tuple[str, Stall]]:
        """Each confirmed stall, with its node."""
        confirmed = (evidence for evidence in self.injected if evidence.shown)
        return [(evidence.node, evidence.stall) for evidence in confirmed if evidence.node and evidence.stall]

    @property
    def effective_ns(self) -> int | None:
        """The estimated time at which the fault took effect, or None if `inject` has not finished."""
        observed_ms = max((evidence.observed_ms for evidence in self.injected), default=0)
        return None if self.injected_ns is None else self.injected_ns - observed_ms * 1_000_000

    @property
    def rebuilt(self) -> frozenset[str]:
        """The nodes that refused to work after the fault, and were given a blank disk."""
        return frozenset(item.node for item in self.healed if item.node and item.rebuilt)

    @property
    def backed_up_node(self) -> str | None:
        """The node of which the fault took a backup that reported success, if there is one."""
        return next((evidence.node for evidence in self.injected if evidence.backed_up), None)

    @property
    def restore(self) -> Restore | None:
        """The result of the restore of the whole cluster, if the fault has reported one."""
        return next((evidence.restore for evidence in self.injected if evidence.restore), None)

    @property
    def has_restored(self) -> bool:
        """Whether the fault restored the whole cluster, and the server's tool accepted the backup."""
        return self.restore is not None and not self.restore.rejection

    @property
    def is_restore(self) -> bool:
        """Whether the fault restored the whole cluster, or tried to and ended without a result."""
        return self.restore is not None or (self.has_effect(Effect.RESTORED) and self.injected_ns is None)

    @property
    def intended_targets(self) -> tuple[str, ...]:
        """All nodes that the fault was meant to affect."""
        return (*self.targets, *self.spared)

    @property
    def idle(self) -> bool:
        """Whether the fault certainly had no effect on any node."""
        return (
            not self.targets
            and self._all_evidence_is_definite
            and any(evidence.idle for evidence in self.injected)
        )

    @property
    def never_injected(self) -> bool:
        """Whether the fault found no target, missed its trigger, or was not yet due when the run ended."""
        # `injected_ns` is set only once `inject` has finished.
        return self.error is not None and self.idle and self.injected_ns is None

    @property
    def injection_proven(self) -> bool:
        """Whether an observation confirms the injection, and none is unclear except on `unconfirmed_targets`."""
        return (
            (self._all_evidence_is_definite or bool(self.unconfirmed_targets))
            and not self.idle
            and any(evidence.shown for evidence in self.injected)
        )

    @property
    def unconfirmed_targets(self) -> tuple[str, ...]:
        """The targets that a disk failure may or may not have affected, provided that it affected another.

        The first error can stop replication, so that the other servers flush nothing more. Their disks may still
        fail the kernel's own writes, so these nodes are not spared.
        """
        if Effect.DISK_FAILED not in (self.effects or ()):
            return ()
        unclear = {evidence.node for evidence in self.injected if not (evidence.shown or evidence.idle)}
        if not unclear < set(self.targets):
            return ()
        return tuple(node for node in self.targets if node in unclear)

    @property
    def confirmed_targets(self) -> tuple[str, ...]:
        """The targets that the fault certainly affected."""
        if not self.injection_proven:
            return ()
        return tuple(node for node in self.targets if node not in self.unconfirmed_targets)

    @property
    def _all_evidence_is_definite(self) -> bool:
        return all(evidence.shown or evidence.idle for evidence in self.injected)

    @property
    def heal_proven(self) -> bool:
        """Whether there is evidence of the heal, and all of it confirms the heal."""
        return bool(self.healed) and all(evidence.shown for evidence in self.healed)


def since_restore(injections: Sequence[Injection]) -> Sequence[Injection]:
    """Omit the last successful restore, and the earlier faults of which it has left no trace on the nodes.

    A fault that may have corrupted a disk remains, because the backup may contain the corruption.
    """
    restores = (fault for fault in injections if fault.has_restored)
    restore = max(restores, key=lambda fault: fault.from_ns, default=None)
    if restore is None:
        return injections

    def is_erased(fault: Injection) -> bool:
        has_ended = fault.until_ns is not None and fault.until_ns <= restore.from_ns
        return has_ended and fault.effects is not None and not fault.has_effect(*UNRELIABLE_DISK)

    return [fault for fault in injections if fault is not restore and not is_erased(fault)]


def only_maintenance(injections: Iterable[Injection]) -> bool:
    """Return whether the faults were only maintenance: clean shutdowns or switchovers, possibly with slowdowns."""
    effective = [fault for fault in injections if not fault.idle and fault.effects != (Effect.SLOWED,)]
    return bool(effective) and all(
        fault.has_effect(Effect.SHUT_DOWN, Effect.SWITCHED_OVER) for fault in effective
    )
