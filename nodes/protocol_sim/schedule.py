"""Defines and generates *schedules*. A schedule determines one run: its cluster, its load and its faults.

Each schedule uses only a random subset of the actions and settings. This reaches deeper states than using all of
them at once (Groce and others 2012, "Swarm testing").

A *transition* is one action of a node, such as `send-append`, and a *trigger* is the moment before or after a
transition, such as `before-send-append` (see `nodes.reference.triggers`). `Draws` is a seeded source of
randomness. A value that is repeated in a table of this module is chosen more often. The *given* settings are those
that the user chose.
"""

import enum
from collections.abc import Iterator, Mapping, Sequence
from typing import Annotated, Any

from msgspec import Meta, Struct
from msgspec.structs import replace

from harness.randomness import Draws
from harness.text import suggest
from nodes.protocol_sim.cluster import node_settings
from nodes.reference.settings import NUMBERS, OPTION_TYPES
from nodes.reference.triggers import TRIGGERS

Milliseconds = Annotated[int, Meta(ge=0, le=600_000)]


class Action(enum.StrEnum):
    """A fault, an operator's command or a change of the load. `execution.SENTENCES` describes each one."""

    KILL = "kill"
    POWER_CUT = "power-cut"
    STOP = "stop"
    WIPE = "wipe"
    BIT_ROT = "bit-rot"
    PAUSE = "pause"
    ISOLATE = "isolate"
    DISCONNECT = "disconnect"
    DELAY_FROM = "delay-from"
    DELAY_TO = "delay-to"
    DELAY_LINK = "delay-link"
    FLUSH_STALL = "flush-stall"
    SNAPSHOT_STALL = "snapshot-stall"
    FLUSH_ERROR = "flush-error"
    DISK_FULL = "disk-full"
    CLOCK_JUMP = "clock-jump"
    SWITCHOVER = "switchover"
    PROMOTE = "promote"
    FORCE = "force"
    BURST = "burst"
    QUIET = "quiet"


class Fault(Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """An action that begins at `at_ms`. With a `trigger`, it begins at the first such transition from then on."""

    at_ms: Milliseconds
    action: Action
    target: str
    """One or more of these, joined by "+": a node's name, `primary`, `replicas`, `all`, `self` (the node that
    reaches the trigger, or else the last such node), `peer` (the other end of its message) and `others`."""
    for_ms: Milliseconds
    trigger: str = ""
    on: str = ""
    """If set, only this node's transitions match the trigger."""


class Schedule(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """One run. Clients send a request about every `interval_ms`. No fault begins after `end_ms`."""

    seed: int
    nodes: Annotated[int, Meta(ge=1, le=99)]
    settings: Mapping[str, Any]
    """The settings of the system `reference`, and its `mode`."""
    interval_ms: Milliseconds
    end_ms: Milliseconds
    slow_messages: float = 0.0
    slow_flushes: float = 0.0
    """The fractions of the messages and of the flushes that can take longer than an election."""
    faults: tuple[Fault, ...]


START_MS = 200
"""The time by which the cluster has formed."""

_ROLES = ("primary", "replicas", "all", "self", "peer", "others")
_TIMEOUTS = ("heartbeat_ms", "lease_ms", "election_ms")
_TIMEOUTS_MS = ((100, 250, 300), (150, 390, 400), (150, 320, 400))
_LONGEST_SETTING_MS = 2000
OPTIONAL_SETTINGS: Mapping[str, Sequence[Any]] = {
    "failover": (None, None, None, None, "manual", "witness"),
    "k": (None, None, 2, 3),
    "sync_set": (None, None, ["n1", "n2"], ["n1", "n3"]),
    "degrade_after_ms": (None, None, 30, 200),
    "visibility": (None, None, None, "on_apply"),
    "give_up_after_ms": (None, None, None, 600),
    "ship_every_ms": (None, None, 300),
    "apply_delay_ms": (None, None, None, 200),
    "flush_every_ms": (None, 2000),
    "snapshot_kb": (None, 1, 1, 3),
    "retain_kb": (0, 0, 1),
    "segment_kb": (1, 4, 16),
    "batch_bytes": (None, 1, 300),
    "window_bytes": (None, None, 1, 1000),
    "part_bytes": (None, 150),
    "snapshot_rows": (None, 1),
    "backlog_kb": (None, None, None, 2),
    "sessions": (None, None, None, 2),
}
"""The values to choose from. None stands for the default."""

_OUTAGES = (Action.KILL, Action.PAUSE, Action.DELAY_FROM, *(Action.POWER_CUT, Action.ISOLATE) * 2)
_ACTIONS = (*Action, *_OUTAGES * 2, Action.DELAY_TO, Action.DELAY_LINK)
_DURATIONS_MS = (30, 300, 600, 1200, 1200, 1200, 3000)
_GAPS_MS = (1, 10, 100, 300, 600, 900)


def kept_settings(given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the user's settings without the timeouts, and with delays that are short enough for a schedule."""
    return {
        name: min(value, _LONGEST_SETTING_MS) if name.endswith("_ms") else value
        for name, value in given.items()
        if name not in _TIMEOUTS
    }


def check_names(schedule: Schedule, given: Mapping[str, Any]) -> None:
    """Raise ValueError for an unknown setting, target, node or trigger. The `given` settings are already valid."""
    settings = (*NUMBERS, *OPTION_TYPES, "bug", "code", *given)
    if unknown := set(schedule.settings).difference(settings):
        name = min(unknown)
        raise ValueError(f"the schedule has the unknown setting {name!r}{suggest(name, settings)}")
    nodes = [f"n{number}" for number in range(1, schedule.nodes + 1)]
    for fault in schedule.faults:
        # The triggers of system calls contain the names of files, so there is no list of them.
        listed = fault.trigger and not fault.trigger.startswith("before-disk-")
        for kind, names, known in (
            ("target", fault.target.split("+"), (*nodes, *_ROLES)),
            ("node", [fault.on] if fault.on else [], nodes),
            ("trigger", [fault.trigger] if listed else [], TRIGGERS),
        ):
            if unknown := set(names).difference(known):
                name = min(unknown)
                raise ValueError(
                    f"the fault at {fault.at_ms} ms has the unknown {kind} {name!r}{suggest(name, known)}"
                )


def generate(draws: Draws, nodes: int | None, given: Mapping[str, Any]) -> Schedule:
    """Generate a schedule with the `given` settings. If `nodes` is None, the size of the cluster is random."""
    settings = kept_settings(given)
    settings.update(zip(_TIMEOUTS, draws.choice(_TIMEOUTS_MS), strict=True))
    # Larger clusters are used only if the given settings, such as `k`, are invalid for all of the usual sizes.
    sizes = (*draws.shuffled((2, 3, 3, 3, 3, 4, 5, 5)), *range(6, 100))
    nodes = nodes or next((size for size in sizes if _is_valid(size, settings)), 3)
    for name, values in OPTIONAL_SETTINGS.items():
        value = draws.choice(values)
        if value is not None and _is_valid(nodes, {name: value, **settings}):
            settings.setdefault(name, value)
    blank = Schedule(
        seed=draws.below(1 << 32),
        nodes=nodes,
        settings=settings,
        interval_ms=draws.choice((40, 100, 250)),
        end_ms=0,
        slow_messages=draws.choice((0, 0, 0, 0.01, 0.04)),
        slow_flushes=draws.choice((0, 0, 0, 0.1, 0.3)),
        faults=(),
    )
    return _with_faults(blank, *_faults(draws, blank, START_MS, 4 + draws.below(12)))


def branch(draws: Draws, parent: Schedule, at_ms: int, node: str, transition: str) -> Schedule:
    """Repeat `parent` until `node` performs `transition` at `at_ms`, and add faults there."""
    # A system call on the disk has a trigger only before it.
    side = "before" if transition.startswith("disk-") else draws.choice(("before", "after"))
    targeted = [
        replace(_fault(draws, parent.nodes, at_ms, _ACTIONS, f"{side}-{transition}"), on=node)
        for _ in range(1 + draws.below(3))
    ]
    earlier = [fault for fault in parent.faults if fault.at_ms <= at_ms]
    return _with_faults(parent, *earlier, *targeted, *_faults(draws, parent, at_ms, draws.below(6)))


def _with_faults(schedule: Schedule, *faults: Fault) -> Schedule:
    return replace(schedule, faults=faults, end_ms=faults[-1].at_ms + 800)


def _faults(draws: Draws, cluster: Schedule, at_ms: int, count: int) -> Iterator[Fault]:
    """Yield `count` random faults, with outages of the primary between them."""
    actions = [draws.choice(_ACTIONS) for _ in range(2 + draws.below(6))]
    outages = [draws.choice((*_OUTAGES * 2, Action.STOP, Action.WIPE, Action.SWITCHOVER)) for _ in range(3)]
    has_operator = cluster.settings.get("failover") == "manual" and draws.chance(0.5)
    outage_probability = draws.choice((0.1, 0.3, 0.6))
    for _ in range(count):
        at_ms += draws.below(draws.choice(_GAPS_MS))
        if draws.chance(outage_probability):
            yield Fault(
                at_ms=at_ms, action=draws.choice(outages), target="primary", for_ms=400 + draws.below(900)
            )
            at_ms += draws.below(draws.choice((1, 600, 600)))
            if has_operator:
                yield _fault(draws, cluster.nodes, at_ms, (Action.PROMOTE, Action.FORCE), "")
        trigger = draws.choice(TRIGGERS) if draws.chance(0.4) else ""
        yield _fault(draws, cluster.nodes, at_ms, actions, trigger)


def _fault(draws: Draws, nodes: int, at_ms: int, actions: Sequence[Action], trigger: str) -> Fault:
    """Return one of `actions` with a random target and duration. With a trigger, `self` is most likely."""
    one, other = (f"n{1 + draws.below(nodes)}" for _ in range(2))
    targets = ["primary"] * 3 + [one] * 2 + [f"primary+{one}", f"{one}+{other}", "replicas", "all"]
    # A target is repeated in this list to make it more likely.
    targets += ["self"] * 8 + ["peer", "peer", "self+peer", "others"] if trigger else ["self"]
    return Fault(
        at_ms=at_ms,
        action=draws.choice(actions),
        target=draws.choice(targets),
        for_ms=1 + draws.below(draws.choice(_DURATIONS_MS)),
        trigger=trigger,
    )


def _is_valid(nodes: int, settings: Mapping[str, Any]) -> bool:
    try:
        node_settings(nodes, settings)
    except ValueError:
        return False
    return True
