"""What the faults of a run did to copies: wiped, damaged and lying disks, power cuts, and stopped nodes.

An episode struck at some moment between `from_ns` and `injected_ns`. It may have destroyed any copy that was
reported before `injected_ns`, and the copy may be missing from `from_ns` on. Both ends are kept, because every
doubt must count in favour of the system.
"""

from collections.abc import Iterable, Sequence

from msgspec import Struct

from harness.api import Effect, Episode, RecordedRun, Role
from harness.api.injection import DAMAGE, UNSOUND_DISK

FOREVER = (1 << 62) - 1

_NOTICED_NS = 1_000_000_000
"""After this time, the status of a primary shows that a member has left."""


class Destruction(Struct, frozen=True, kw_only=True):
    """A node lost its memory, and with `disk` also its disk, at some moment in [`from_ns`, `until_ns`].

    With `damage` the disk still exists, but its contents no longer count. With `power` the node lost power, which
    exposes flushes that the disk only pretended.
    """

    node: str
    from_ns: int
    until_ns: int
    disk: bool
    episode: int
    damage: bool
    power: bool


def destructions(episodes: Sequence[Episode], *, kills: bool = False) -> tuple[Destruction, ...]:
    """Return the disk losses, disk damages and power cuts, by time. With `kills`, a kill destroys memory, too.

    An injection that failed half-way counts as having destroyed its target at any time until its heal. Such a run
    is inconclusive anyway. Damage lasts until the heal, when a node that refuses to start gets a blank disk.
    """
    found = [
        destruction
        for episode in episodes
        for node in episode.targets
        if (destruction := _destruction(episode, node, episodes, kills=kills)) is not None
    ]
    return tuple(sorted(found, key=lambda destruction: (destruction.until_ns, destruction.node)))


def _destruction(
    episode: Episode, node: str, episodes: Sequence[Episode], *, kills: bool
) -> Destruction | None:
    """Return what an episode destroyed on a node. A lie does no harm unless the power was cut meanwhile."""
    damage = episode.has_effect(*DAMAGE) or (
        episode.has_effect(Effect.FLUSHES_LIED) and _cut_during(episode, node, episodes)
    )
    killed = kills and episode.has_effect(Effect.KILLED, Effect.PARTLY_KILLED)
    killed = killed and not episode.has_effect(Effect.SHUT_DOWN)
    if not (damage or killed or episode.has_effect(Effect.DISK_LOST, Effect.MEMORY_LOST)):
        return None
    ends_ns = () if damage else (episode.injected_ns, episode.healing_ns)
    return Destruction(
        node=node,
        from_ns=episode.from_ns,
        until_ns=_first(*ends_ns, episode.until_ns),
        disk=damage or episode.has_effect(Effect.DISK_LOST),
        episode=episode.id,
        damage=damage,
        power=episode.has_effect(Effect.MEMORY_LOST),
    )


def _cut_during(lie: Episode, node: str, episodes: Sequence[Episode]) -> bool:
    active = active_episodes(episodes, since_ns=lie.from_ns, until_ns=_first(lie.until_ns))
    return any(each.has_effect(Effect.MEMORY_LOST) and node in each.targets for each in active)


class LyingDisk(Struct, frozen=True, kw_only=True):
    """From `from_ns` until `until_ns`, a node's disk may have confirmed flushes that it did not perform."""

    node: str
    from_ns: int
    until_ns: int


def lying_disks(episodes: Iterable[Episode]) -> tuple[LyingDisk, ...]:
    """Return when each disk lied. A lie ends with its fault."""
    return tuple(
        LyingDisk(node=node, from_ns=episode.from_ns, until_ns=_first(episode.until_ns))
        for episode in episodes
        if episode.has_effect(Effect.FLUSHES_LIED)
        for node in episode.targets
    )


def perhaps_alone(run: RecordedRun) -> list[tuple[int, int]]:
    """Return the intervals in which the primary of a system with `quorum_shrinks` may rightly be the only member.

    An interval begins when a member may leave, or when an operator starts the cluster anew.
    It ends once a primary says that it is not alone. A kill or a cut begins none.
    """
    if not run.contract.copies.quorum_shrinks:
        return []
    joined_ns = [each.at_ns for each in run.statuses if each.role is Role.PRIMARY and not each.degraded]
    # A server leaves before it aborts.
    leaving = [(each.at_ns - _NOTICED_NS, each.at_ns) for each in run.deaths]
    for each in run.episodes:
        if each.has_effect(Effect.SHUT_DOWN, Effect.STOP_TIMED_OUT, Effect.FORCED):
            leaving.append((each.from_ns, _first(each.injected_ns)))
        elif each.has_effect(Effect.DISK_FAILED):
            leaving.append((each.from_ns, _first(each.until_ns)))
    return [
        (from_ns, next((at_ns for at_ns in joined_ns if at_ns > left_ns + _NOTICED_NS), FOREVER))
        for from_ns, left_ns in leaving
    ]


def proved_during(episode: Episode) -> tuple[int, int] | None:
    """Return the interval in which a fault was certainly active, or None if no evidence shows that it acted."""
    if not episode.injection_proven or episode.struck_ns is None:
        return None
    return episode.struck_ns, _first(episode.healing_ns)


def perhaps_down(episodes: Iterable[Episode], at_ns: int) -> frozenset[str]:
    """Return the nodes that a fault may have kept from answering at a time."""
    return frozenset(
        node
        for episode in active_episodes(episodes, since_ns=at_ns, until_ns=at_ns)
        if episode.has_effect(Effect.KILLED, Effect.PARTLY_KILLED, Effect.PAUSED)
        for node in episode.targets
    )


def crashed(run: RecordedRun, since_ns: int, until_ns: int) -> frozenset[str]:
    """Return the nodes that may have lost data in an interval: a process ended, or a disk failed."""
    found = {death.node for death in run.deaths if since_ns <= death.at_ns <= until_ns}
    for episode in active_episodes(run.episodes, since_ns=since_ns, until_ns=until_ns):
        sudden = episode.has_effect(Effect.KILLED, Effect.PARTLY_KILLED, Effect.MEMORY_LOST, Effect.DISK_LOST)
        lasting = episode.has_effect(Effect.DISK_FAILED, *UNSOUND_DISK)
        if lasting or (sudden and _first(episode.injected_ns) >= since_ns):
            found.update(episode.targets)
    return frozenset(found)


def active_episodes(episodes: Iterable[Episode], *, since_ns: int, until_ns: int = FOREVER) -> list[Episode]:
    """Return the episodes that were active during the interval. Any of them may have caused a failover."""
    return [each for each in episodes if each.from_ns <= until_ns and _first(each.until_ns) >= since_ns]


def suspects(
    episodes: Sequence[Episode], *, node: str | None, since_ns: int, until_ns: int
) -> tuple[Episode, ...]:
    """Return the episodes that may have caused the loss of a write that `node` acknowledged.

    The write was called at `since_ns`, and the next primary was elected at `until_ns`. The result is the episodes
    that hit the node in between, latest first. If none did, it is the latest episode on any node.
    """
    acted = [
        each
        for each in active_episodes(episodes, since_ns=since_ns, until_ns=until_ns)
        if not each.idle and not each.has_effect(Effect.PINNED)
    ]
    acted.sort(key=lambda episode: episode.from_ns, reverse=True)
    hit = tuple(episode for episode in acted if node in episode.targets)
    return hit or tuple(acted[:1])


def _first(*times: int | None) -> int:
    return next((time for time in times if time is not None), FOREVER)
