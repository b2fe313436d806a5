"""Explains how the final states of nodes differ: which node is wrong, and in which way.

One accident often leaves several kinds of difference on a node. A node that keeps a dropped entry, for example,
lacks the entry that took its place. So all differences of one node count under the most specific kind.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from msgspec import Struct

from checkers.evidence.facts import RunFacts
from checkers.evidence.ledger import LedgerRow
from checkers.evidence.steps import fault_step, last_fault, write_steps
from checkers.evidence.text import at, listed
from harness.api import Diagnosis, StoryStep, decisive
from harness.api.diagnosis import in_order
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
    flaws = {key: sorted(_flaws(facts, key, shown), key=_rank) for key, shown in views.items()}
    worst: dict[str, _Flaw] = {}
    for flaw in sorted((flaw for found in flaws.values() for flaw in found), key=_rank):
        worst.setdefault(flaw.node, flaw)
    groups: dict[str, list[str]] = {}
    for key, found in flaws.items():
        sound = {repr(view) for node, view in views[key].items() if node not in worst}
        nodes = [flaw.node for flaw in found] or (list(worst) if len(sound) <= 1 else [])
        groups.setdefault(min((worst[node].kind for node in nodes), key=_KINDS.index, default=""), []).append(
            key
        )
    for kind, keys in groups.items():
        title = f"the nodes ended with different data in {plural(len(keys), 'key')}"
        own = sorted((flaw for key in keys for flaw in flaws[key]), key=_rank)
        yield (
            keys,
            (
                _of_writes(facts, title, kind, own, views)
                if own
                else _of_values(facts, title, keys[0], views[keys[0]])
            ),
        )


def _rank(flaw: _Flaw) -> tuple[int, int]:
    return _KINDS.index(flaw.kind), flaw.write.call_ns


def _flaws(facts: RunFacts, key: str, views: Views) -> Iterator[_Flaw]:
    counts = {node: Counter(each for each in view if isinstance(each, int)) for node, view in views.items()}
    rows = facts.rows_of(key)
    for row, value in zip(rows.tolist(), facts.ledger.value[rows].tolist(), strict=True):
        times = {node: found[value] for node, found in counts.items()}
        if min(times.values()) < max(times.values()):
            write = facts.ledger.write(row)
            kind = _REPEATS if max(times.values()) > 1 else _KEEPS if _dropped(facts, write) else _LACKS
            wrong = 0 if kind == _LACKS else max(times.values())
            yield from (_Flaw(kind, node, write) for node in times if times[node] == wrong)


def _dropped(facts: RunFacts, write: LedgerRow) -> bool:
    """Return whether the surviving history should lack a write."""
    if facts.survivor_epoch is not None and write.epoch is not None and write.offset is not None:
        return facts.lineage.contains(facts.survivor_epoch, write.epoch, write.offset) is False
    return bool(facts.ledger.outcome[write.row] != OK and not facts.ledger.present[write.row])


def _of_writes(
    facts: RunFacts, title: str, kind: str, flaws: Sequence[_Flaw], views: Mapping[str, Views]
) -> Diagnosis:
    node, write = flaws[0].node, flaws[0].write
    others = listed(views[write.key].keys() - {flaw.node for flaw in flaws if flaw.write == write})
    wrong = {
        _REPEATS: f"{node} holds {write.element} more often than {others}",
        _KEEPS: f"{node} still holds {write.element}, which the surviving history dropped",
        _LACKS: f"{node} lacks {write.element}, which is on {others}",
    }[flaws[0].kind]
    faults = last_fault(facts.run.episodes, [node], facts.run.stopped_ns)
    return Diagnosis(
        clause="same-data",
        title=title,
        sentence=f"All nodes said that they had caught up, but {wrong}; the write dates from {at(write.call_ns)}.",
        steps=in_order(
            (
                *write_steps(facts, write),
                *map(fault_step, faults),
                decisive(facts.read_ns(write.key), wrong, kind),
            )
        ),
        episodes=tuple(each.id for each in faults),
        operations=[flaw.write.id for flaw in flaws],
        follows=("durability/exactly-once",) if kind == _REPEATS else ("durability/unique-epochs",),
        through=[(flaw.write.id,) for flaw in flaws if flaw.kind == flaws[0].kind],
    )


def _of_values(facts: RunFacts, title: str, key: str, views: Views) -> Diagnosis:
    (one, first), *rest = sorted(views.items())
    other, second = next(((node, view) for node, view in rest if view != first), rest[0])
    reordered = Counter(map(repr, first)) == Counter(map(repr, second))
    wrong = f"the elements of {key} in another order" if reordered else f"another value of {key}"
    return Diagnosis(
        clause="same-data",
        title=title,
        sentence=f"All nodes said that they had caught up, but {other} holds {wrong} than {one}.",
        steps=(
            StoryStep(facts.run.stopped_ns, "the clients stop, and the nodes get time to catch up"),
            decisive(
                facts.read_ns(key),
                f"{other} shows {wrong} than {one}",
                "other-order" if reordered else "other-value",
            ),
        ),
    )
