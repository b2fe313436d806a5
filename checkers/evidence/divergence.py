"""Explains how the final states of nodes differ: which node is wrong, and in which way.

One accident often leaves several kinds of difference on a node. A node that keeps a dropped entry, for example,
lacks the entry that took its place. So all differences of one node count under the most specific kind.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from checkers.evidence.facts import RunFacts
from checkers.evidence.ledger import LedgerRow
from checkers.evidence.steps import last_fault, with_story, write_steps
from checkers.evidence.text import listed
from harness.api import Diagnosis, StoryStep, decisive
from harness.history.history import OK
from harness.text import plural

Views = Mapping[str, Sequence[Any]]
"""The elements of one key on each node."""

_KINDS = _REPEATS, _KEEPS, _LACKS = ("repeats-a-write", "keeps-a-dropped-write", "lacks-a-write")
"""The most specific kind comes first."""


class _Flaw(Struct, frozen=True):
    kind: str
    node: str
    write: LedgerRow


def diagnoses(facts: RunFacts, views: Mapping[str, Views]) -> Iterator[tuple[list[str], Diagnosis]]:
    """Group the keys that differ, and yield each group with its diagnosis.

    A key whose difference names no write, such as a counter, joins a group if only that group's nodes deviate.
    """
    uneven = {key: list(_uneven(facts, key, shown)) for key, shown in views.items()}
    owed = (times for found in uneven.values() for write, times in found if _owed(facts, write))
    gapped = {node for times in owed for node in times if not times[node]}
    flaws = {
        key: [flaw for write, times in found for flaw in _flaws(write, times, gapped)]
        for key, found in uneven.items()
    }
    worst: dict[str, _Flaw] = {}
    for flaw in sorted((flaw for found in flaws.values() for flaw in found), key=_rank):
        worst.setdefault(flaw.node, flaw)
    groups: dict[str, list[str]] = {}
    for key, found in flaws.items():
        sound = {repr(view) for node, view in views[key].items() if node not in worst}
        nodes = [flaw.node for flaw in found] or (list(worst) if len(sound) <= 1 else [])
        kind = min((worst[node].kind for node in nodes), key=_KINDS.index, default="")
        groups.setdefault(kind, []).append(key)
    for kind, keys in groups.items():
        title = f"the nodes ended with different data in {plural(len(keys), 'key')}"
        own = sorted((flaw for key in keys for flaw in flaws[key]), key=_rank)
        diagnosis = (
            _of_writes(facts, title, kind, own, views)
            if own
            else _of_values(facts, title, keys[0], views[keys[0]])
        )
        others = _changes(facts, {key: views[key] for key in keys})
        yield keys, replace(diagnosis, operations=[*diagnosis.operations, *others])


def _rank(flaw: _Flaw) -> tuple[int, int]:
    return _KINDS.index(flaw.kind), flaw.write.call_ns


def _uneven(facts: RunFacts, key: str, views: Views) -> Iterator[tuple[LedgerRow, Mapping[str, int]]]:
    """Yield the writes that the nodes don't hold equally often, each with its count on every node."""
    counts = {node: Counter(each for each in view if isinstance(each, int)) for node, view in views.items()}
    rows = facts.rows_of(key)
    for row, value in zip(rows.tolist(), facts.ledger.value[rows].tolist(), strict=True):
        times = {node: found[value] for node, found in counts.items()}
        if min(times.values()) < max(times.values()):
            yield facts.ledger.write(row), times


def _owed(facts: RunFacts, write: LedgerRow) -> bool:
    """Return whether a write was acknowledged, and no reported election dropped it."""
    if facts.survivor_epoch is not None and write.epoch is not None and write.offset is not None:
        return facts.lineage.contains(facts.survivor_epoch, write.epoch, write.offset) is not False
    return bool(facts.ledger.outcome[write.row] == OK)


def _flaws(write: LedgerRow, times: Mapping[str, int], gapped: Collection[str]) -> list[_Flaw]:
    """Blame nodes for an uneven write. The `gapped` nodes lack writes that they owe, so they prove nothing."""
    without, most = [node for node in times if not times[node]], max(times.values())
    if most == 1 and all(node in gapped for node in without):
        return [_Flaw(_LACKS, node, write) for node in without]
    return [_Flaw(_REPEATS if most > 1 else _KEEPS, node, write) for node in times if times[node] == most]


def _changes(facts: RunFacts, views: Mapping[str, Views]) -> Iterator[int]:
    """Yield the increments of the counters that differ, and the writes that nodes hold in different orders."""
    yield from (each.id for each in facts.run.history.called("increment") if each.args[0] in views)
    for key in sorted(facts.ledger.lists.intersection(views)):
        common = set.intersection(*map(set, views[key].values()))
        orders = (filter(common.__contains__, dict.fromkeys(view)) for view in views[key].values())
        moved = [values[0] for values in zip(*orders, strict=True) if len(set(values)) > 1]
        rows = facts.rows_of(key)
        yield from facts.ledger.id[rows[np.isin(facts.ledger.value[rows], moved)]].tolist()


def _sentence(facts: RunFacts, wrong: str) -> str:
    if facts.run.catching_up:
        return f"Lag does not explain that {wrong}."
    return f"All nodes said that they had caught up, but {wrong}."


def _of_writes(
    facts: RunFacts, title: str, kind: str, flaws: Sequence[_Flaw], views: Mapping[str, Views]
) -> Diagnosis:
    node, write = flaws[0].node, flaws[0].write
    others = listed(views[write.key].keys() - {flaw.node for flaw in flaws if flaw.write == write})
    wrong = {
        _REPEATS: f"{node} holds {write.element} more often than {others}",
        _KEEPS: f"{node} holds {write.element}, which {others} dropped or never had",
        _LACKS: f"{node} lacks {write.element}, which is on {others}",
    }[flaws[0].kind]
    faults = last_fault(facts.run.episodes, [node], facts.run.stopped_ns)
    diagnosis = Diagnosis(
        clause="same-data",
        title=title,
        sentence=_sentence(facts, wrong),
        operations=[flaw.write.id for flaw in flaws],
        follows=("durability/exactly-once",)
        if kind == _REPEATS
        else ("durability/unique-epochs", "truncation"),
        through=[(flaw.write.id,) for flaw in flaws if flaw.kind == flaws[0].kind],
    )
    read = decisive(facts.read_ns(write.key), wrong, kind)
    return with_story(diagnosis, *write_steps(facts, write), *faults, read)


def _of_values(facts: RunFacts, title: str, key: str, views: Views) -> Diagnosis:
    (one, first), *rest = sorted(views.items())
    other, second = next(((node, view) for node, view in rest if view != first), rest[0])
    reordered = Counter(map(repr, first)) == Counter(map(repr, second))
    wrong = f"the elements of {key} in another order" if reordered else f"another value of {key}"
    kind = "other-order" if reordered else "other-value"
    steps = (
        StoryStep(facts.run.stopped_ns, "the clients have stopped, and the nodes get time to catch up"),
        decisive(facts.read_ns(key), f"{other} shows {wrong} than {one}", kind),
    )
    sentence = _sentence(facts, f"{other} holds {wrong} than {one}")
    return Diagnosis(clause="same-data", title=title, sentence=sentence, steps=steps)
