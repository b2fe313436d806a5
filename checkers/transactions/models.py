"""The consistency models, their hierarchy, and the models that each anomaly rules out.

Adya's levels go by their common names (see `ALIASES`). Snapshot isolation follows Cerone and Gotsman: snapshots
may be stale, and cycles without two adjacent anti-dependencies are forbidden. Serializability therefore implies
it. The checker ignores predicates, so repeatable read and serializability forbid the same cycles.

Each level has two stronger variants. The *strong session* variant respects the order of each client's calls
(Daudjee and Salem, 2004). The *strong* variant respects real time; for serializability it is called strict.
"""

import functools
from collections.abc import Iterable

from checkers.transactions.anomalies import Anomaly, TimeOrder, parts

BASES: dict[str, tuple[str, ...]] = {
    "read-uncommitted": (),
    "read-committed": ("read-uncommitted",),
    "read-atomic": ("read-committed",),
    "cursor-stability": ("read-committed",),
    "consistent-view": ("cursor-stability",),
    "repeatable-read": ("cursor-stability",),
    "snapshot-isolation": ("consistent-view", "read-atomic"),
    "serializable": ("repeatable-read", "snapshot-isolation"),
}
"""Each level with the levels that it directly implies, weakest first."""

RULES_OUT: dict[Anomaly, tuple[str, ...]] = {
    Anomaly.DUPLICATES: ("read-uncommitted",),
    Anomaly.GARBAGE: ("read-uncommitted",),
    Anomaly.CYCLIC_VERSIONS: ("read-uncommitted",),
    Anomaly.G0: ("read-uncommitted",),
    Anomaly.INCOMPATIBLE_ORDER: ("read-committed",),
    Anomaly.DIRTY_UPDATE: ("read-committed",),
    Anomaly.G1A: ("read-committed",),
    Anomaly.G1B: ("read-committed",),
    Anomaly.G1C: ("read-committed",),
    Anomaly.INTERNAL: ("read-atomic",),
    Anomaly.UNREPEATABLE_READ: ("read-atomic", "consistent-view", "repeatable-read"),
    Anomaly.FRACTURED_READ: ("read-atomic", "consistent-view", "repeatable-read"),
    Anomaly.LOST_UPDATE: ("cursor-stability",),
    Anomaly.G_CURSOR: ("cursor-stability",),
    Anomaly.G_SINGLE: ("consistent-view", "repeatable-read"),
    Anomaly.G_NONADJACENT: ("snapshot-isolation", "repeatable-read"),
    Anomaly.G2_ITEM: ("repeatable-read",),
}
"""The weakest levels that each anomaly rules out. With a time order, it rules out only that order's variants."""

_PREFIXES = {TimeOrder.NONE: "", TimeOrder.PROCESS: "strong-session-", TimeOrder.REALTIME: "strong-"}

STRICTEST = "strict-serializable"
"""The default model. It forbids every anomaly."""

ALIASES: dict[str, str] = {
    "strong-serializable": STRICTEST,
    "strong-session": "strong-session-serializable",
    "PL-1": "read-uncommitted",
    "PL-2": "read-committed",
    "PL-2+": "consistent-view",
    "PL-2.99": "repeatable-read",
    "PL-3": "serializable",
    "PL-SI": "snapshot-isolation",
    "PL-SS": STRICTEST,
    "conflict-serializable": "serializable",
}


def model(base: str, order: TimeOrder = TimeOrder.NONE) -> str:
    """Return the name of a level's variant for a time order."""
    name = _PREFIXES[order] + base
    return ALIASES.get(name, name)


_WEAKER = {TimeOrder.NONE: (), TimeOrder.PROCESS: (TimeOrder.NONE,), TimeOrder.REALTIME: (TimeOrder.PROCESS,)}

IMPLIES = {
    model(base, order): [model(each, order) for each in implied]
    + [model(base, each) for each in _WEAKER[order]]
    for order in TimeOrder
    for base, implied in BASES.items()
}
"""Each model with the models that it directly implies."""

MODELS = tuple(IMPLIES)

_LEVELS = {alias: name for alias, name in ALIASES.items() if name in BASES}

CANONICAL = (
    {name: name for name in MODELS}
    | {_PREFIXES[order] + alias: model(name, order) for alias, name in _LEVELS.items() for order in TimeOrder}
    | ALIASES
)
"""The model that each name stands for."""

NAMES = tuple(CANONICAL)


def without_time(name: str) -> str:
    """Return the level of which a model is a variant."""
    return next(base for base in BASES for order in TimeOrder if model(base, order) == name)


@functools.cache
def weaker(name: str) -> frozenset[str]:
    """Return a model and every model that it implies."""
    return frozenset((name,)).union(*(weaker(each) for each in IMPLIES[name]))


def ruled_out(anomalies: Iterable[Anomaly]) -> tuple[str, ...]:
    """Return the models that can't hold, in the order of `MODELS`."""
    named = set()
    for anomaly in anomalies:
        base, order = parts(anomaly)
        named |= {model(each, order) for each in RULES_OUT[base]}
    return tuple(each for each in MODELS if not named.isdisjoint(weaker(each)))


def weakest(names: Iterable[str]) -> tuple[str, ...]:
    """Return the given models that imply no other given model."""
    given = tuple(names)
    return tuple(each for each in given if weaker(each).isdisjoint(set(given) - {each}))


def strongest(names: Iterable[str]) -> tuple[str, ...]:
    """Return the given models that no other given model implies."""
    given = tuple(names)
    implied = {each for other in given for each in weaker(other) if each != other}
    return tuple(each for each in given if each not in implied)
