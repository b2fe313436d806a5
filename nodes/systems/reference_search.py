"""The search space of the reference store: the nodes, settings and load that a seed draws.

A choice is likelier if the seed's faults make it matter: patient clients meet slow disks, reads meet wrong clocks.
The scenario of every seed depends on the order of the draws, and tests and docs name seeds.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from harness.api import Draws, Effect, Failover, Mode, Setup, Wanted
from nodes.reference.options import default_of

_TIMERS_MS = ((250, 300), (700, 710), (1400, 1500))
"""Alternative pairs of lease and election time-out: fast, almost equal, and slow."""

CLIENTS = (5, 5, 5, 20)

_PACES = (
    *((1.0, 0.0),) * 6,
    (2.0, 0.2),
    (2.0, 1.5),
    (3.0, 2.5),
    (0.1, 0.0),
)
"""Pairs of a factor for the rate, and the length of the clients' alternating work and pause periods."""

_THRESHOLDS: Mapping[str, Sequence[int]] = {
    "batch_bytes": (1, 300, 2000),
    "window_bytes": (1, 1000),
    "part_bytes": (4000, 16_000),
    "snapshot_rows": (1, 10),
    "backlog_kb": (4, 8),
    "sessions": (40,),
}
"""Low values for limits of the store that a short run would otherwise never reach."""

LOW_LIMIT = 0.25
"""The probability that each of these limits is lowered."""

PATIENT = 0.15
PATIENCE_MS = 2500
"""The probability and the value of a long time-out, with which clients outwait slow disks and nodes."""


def draw_setup(draws: Draws, wanted: Wanted) -> Setup:
    """Draw the set-up of one scenario."""
    nodes = wanted.nodes or max(_nodes(draws, wanted), wanted.settings.get("k", 1) + 1)
    settings = {**_settings(draws, nodes, wanted), **wanted.settings}
    if settings.get("failover") == Failover.WITNESS:
        nodes = 3
        settings.pop("k", None)
    if _likelier(draws, wanted, PATIENT, Effect.SLOWED):
        settings.setdefault("timeout_ms", PATIENCE_MS)
    pace, quiet_s = draws.choice(_PACES)
    return Setup(
        nodes=nodes,
        settings=settings,
        workload=wanted.workload or draws.choice(("append", "mixed")),
        workload_options={**_reads(draws, wanted), **_keys(draws, wanted)},
        clients=draws.choice(CLIENTS),
        pace=pace,
        quiet_s=quiet_s,
        operation_timeout_s=max(1.0, settings.get("timeout_ms", 0) / 1000 + 0.5),
    )


def _likelier(draws: Draws, wanted: Wanted, probability: float, *effects: Effect) -> bool:
    """Return True with this probability, or with 2.5 times that if a fault may have one of the effects."""
    return draws.chance(probability * (1 if wanted.effects.isdisjoint(effects) else 2.5))


def _reads(draws: Draws, wanted: Wanted) -> dict[str, Any]:
    many = _likelier(draws, wanted, 0.3, Effect.PAUSED, Effect.CLOCK_CHANGED)
    options: dict[str, Any] = {"reads": 0.4 if many else draws.choice((0.1, 0.2))}
    options["replica_reads"] = draws.choice((0.25, 0.6))
    if draws.chance(0.5):
        options |= {"bounded": 0.5, "max_lag_ms": draws.choice((120, 250, 500))}
    return options


def _keys(draws: Draws, wanted: Wanted) -> dict[str, Any]:
    """Give some scenarios keys so long that a log entry spans disk sectors."""
    long = _likelier(draws, wanted, 0.2, Effect.MEMORY_LOST, Effect.DISK_FAILED)
    return {"key_bytes": draws.choice((300, 700))} if long else {}


def _nodes(draws: Draws, wanted: Wanted) -> int:
    least = {Mode.QUORUM: 3, Mode.HYBRID: 3}.get(wanted.mode, 2)
    return (
        5
        if _likelier(draws, wanted, 0.08, Effect.NETWORK_CUT)
        else max(least, draws.choice((3, 3, 3, 3, 2, 4)))
    )


def _settings(draws: Draws, nodes: int, wanted: Wanted) -> dict[str, Any]:
    mode = wanted.mode
    settings: dict[str, Any] = {
        "segment_kb": draws.choice((4, 16)),
        "snapshot_kb": draws.choice((4, 4, 16, 1024)),
    }
    settings["retain_kb"] = draws.choice((0, 2, 16))
    settings |= {name: draws.choice(few) for name, few in _THRESHOLDS.items() if draws.chance(LOW_LIMIT)}
    if mode in (Mode.SEMI_SYNC, Mode.SEMI_SYNC_MEMORY) and nodes > 2 and draws.chance(0.3):
        settings["k"] = 2
    if mode not in (Mode.ASYNC, Mode.QUORUM) and draws.chance(0.4):
        settings["degrade_after_ms"] = draws.choice((100, 400, 1000))
    if draws.chance(0.2):
        settings["visibility"] = "on_apply"
    operated = [fault.operated for fault in wanted.faults]
    manual = _likelier(draws, wanted, 0.12, Effect.DISK_LOST)
    if (operated and all(operated)) or (manual and (not operated or any(operated))):
        settings["failover"] = "manual"
    elif (
        nodes == 3
        and mode not in (Mode.QUORUM, Mode.HYBRID)
        and settings.get("k", 1) == 1
        and draws.chance(0.1)
    ):
        settings["failover"] = "witness"
    if mode is Mode.SEMI_SYNC_MEMORY:
        settings["flush_every_ms"] = draws.choice((200, 5000))
        failover = wanted.settings.get("failover", settings.get("failover"))
        if failover != Failover.MANUAL and draws.chance(0.2):
            settings["give_up_after_ms"] = draws.choice((500, 2000))
    if draws.chance(0.2):
        settings["apply_delay_ms"] = draws.choice((20, 200))
    if _likelier(draws, wanted, 0.2, Effect.SLOWED, Effect.PAUSED):
        settings["lease_ms"], settings["election_ms"] = draws.choice(_TIMERS_MS)
    if draws.chance(0.2):
        lease_ms = wanted.settings.get("lease_ms", settings.get("lease_ms", default_of("lease_ms")))
        settings["heartbeat_ms"] = draws.choice((50, lease_ms // 4))
    if draws.chance(0.3):
        settings["timeout_ms"] = draws.choice((100, 300))
    if draws.chance(0.1):
        settings["retries"] = False
    return settings
