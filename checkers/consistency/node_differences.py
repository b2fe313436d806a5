"""Decides how the final reads of the nodes differ, and which nodes are wrong. `convergence` words the findings.

Lists must have the same elements in the same order, and sets must have the same elements. A difference is
inconclusive if it involves only writes with an unknown outcome, or if a node that is still catching up lacks the
latest writes.

One bug often causes several kinds of difference, so only the most specific kind is reported for each node.

A *view* is the value of one key in the final read of one node. `Recovery.settled` says whether all nodes had
applied the same entries, and is None if that is unknown. `Recovery.catching_up` maps each node that was still
catching up to its log offset, or to None if the offset is unknown. `facts.ledger` is the table of all writes.
"""

import enum
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import chain
from typing import Any

import msgspec
import numpy as np
from msgspec import Struct

from checkers.evidence.facts import RunFacts
from checkers.evidence.keys import elements_of, increments
from checkers.evidence.ledger import LedgerRow
from harness.api.checker import RecordedRun, is_final_read
from harness.api.workload import DELETED
from harness.history.operation import INFO, OK

Views = Mapping[str, Any]
"""The view of one key on each node."""

Elements = Mapping[str, Sequence[Any]]
"""The elements of one key on each node."""

_encode = msgspec.json.Encoder().encode


class Kind(enum.StrEnum):
    """The kinds of difference, from the most specific to the least specific."""

    REPEATS = "repeats-a-write"
    KEEPS = "keeps-a-dropped-write"
    LACKS = "lacks-a-write"


class WrongCopy(Struct, frozen=True):
    """A node that wrongly repeats, keeps or lacks a write."""

    kind: Kind
    node: str
    write: LedgerRow


class Divergence(Struct, frozen=True, kw_only=True):
    """A group of keys whose difference is a violation."""

    kind: Kind | None
    """The most specific kind that the wrong nodes show in any key. None if no write explains the difference."""
    elements: Mapping[str, Elements]
    """The elements of each key, without the nodes that may only be lagging."""
    wrong_copies: Sequence[WrongCopy]
    """The most specific kind comes first, and within a kind the earliest write."""
    other_operations: Sequence[int]
    """The ids of the increments of these keys, and of the writes that the nodes hold in different orders."""


class Comparison(Struct, frozen=True, kw_only=True):
    """The result of comparing the final reads. Each differing key is in exactly one of the last three fields."""

    views: Mapping[str, Views]
    """The views of every key that a node has returned."""
    unread: Mapping[str, int]
    """The number of missing keys of each node that was not read in full."""
    divergences: Sequence[Divergence]
    unproved_keys: Sequence[str]
    """The keys whose difference may be due to replication lag, or to a recovery that did not finish."""
    unknown_keys: Sequence[str]
    """The keys that differ only in writes with an unknown outcome."""

    @property
    def differing(self) -> int:
        """The number of keys that differ."""
        divergent = sum(len(divergence.elements) for divergence in self.divergences)
        return divergent + len(self.unproved_keys) + len(self.unknown_keys)


def compare_nodes(facts: RunFacts) -> Comparison:
    """Compare the final reads of all data nodes."""
    views = _final_views(facts)
    unread = Counter(node for node in facts.contract.nodes for shown in views.values() if node not in shown)
    lists = facts.ledger.lists
    differing = [key for key, shown in views.items() if not _are_equal(shown, ordered=key in lists)]
    if not differing:
        return Comparison(views=views, unread=unread, divergences=(), unproved_keys=(), unknown_keys=())
    unknown_writes, unknown_keys = _unknown_outcomes(facts)
    certain = {
        key: views[key]
        for key in differing
        if key not in unknown_keys and not _only_unknown(views[key], unknown_writes[key])
    }
    wrong = _wrong_keys(facts, certain, unknown_writes)
    return Comparison(
        views=views,
        unread=unread,
        divergences=list(_divergences(facts, wrong)),
        unproved_keys=[key for key in certain if key not in wrong],
        unknown_keys=[key for key in differing if key not in certain],
    )


def _final_views(run: RecordedRun) -> dict[str, dict[str, Any]]:
    """Return the final value of each key on each node. If a key was read repeatedly, use the last result."""
    views: dict[str, dict[str, Any]] = {}
    for read in run.history.select(run.history.columns.call_ns >= run.final_reads_ns):
        if read.node in run.contract.nodes and is_final_read(
            read, node=read.node, stopped_ns=run.final_reads_ns
        ):
            for key, value in zip(read.args[0], read.value or (), strict=False):
                views.setdefault(key, {})[read.node] = value
    return views


def _are_equal(views: Views, *, ordered: bool) -> bool:
    return len({_canonical(view, ordered=ordered) for view in views.values()}) <= 1


def _canonical(value: Any, *, ordered: bool) -> bytes:
    """Encode a value for comparison. The order of a set is ignored, and an empty collection equals None."""
    if isinstance(value, list | tuple):
        if not value:
            return _encode(None)
        if not ordered:
            return b",".join(sorted(_encode(element) for element in value))
    return _encode(value)


def _unknown_outcomes(run: RecordedRun) -> tuple[Mapping[str, set[int]], set[str]]:
    """Return the values that writes with an unknown outcome gave to each key, and the keys that may differ.

    These are the keys that such a write incremented or deleted.
    """
    values = defaultdict[str, set[int]](set)
    keys = set[str]()
    for operation in run.history.select(run.history.columns.outcome == INFO):
        for key, value in run.workload.writes(operation):
            values[key].add(value)
            if value == DELETED:
                keys.add(key)
        keys.update(key for key, _ in increments(operation))
    return values, keys


def _without(unknown: Collection[int], views: Views) -> Elements:
    return {
        node: [element for element in elements_of(view) if element not in unknown]
        for node, view in views.items()
    }


def _only_unknown(views: Views, unknown: Collection[int]) -> bool:
    """Return whether the views are equal, also in their order, without the `unknown` elements."""
    first, *others = _without(unknown, views).values()
    return all(elements == first for elements in others)


def _wrong_keys(
    facts: RunFacts, views: Mapping[str, Views], unknown_writes: Mapping[str, set[int]]
) -> dict[str, Elements]:
    """Return the keys that differ although the cluster has recovered, and although lag does not explain it."""
    recovery = facts.state.recovery
    is_lag_known = recovery.settled or (recovery.catching_up and facts.final_primary)
    if not (recovery.recovered and is_lag_known):
        return {}
    wrong = {}
    for key, shown in views.items():
        elements = _not_merely_behind(facts, key, shown)
        if not _are_equal(_without(unknown_writes[key], elements), ordered=key in facts.ledger.lists):
            wrong[key] = elements
    return wrong


def _not_merely_behind(facts: RunFacts, key: str, views: Views) -> Elements:
    """Return the elements on each node, omitting the nodes whose value may be explained by replication lag."""
    final = elements_of(views.get(facts.final_primary or ""))

    def is_earlier(view: Any) -> bool:
        if not isinstance(view, list | tuple) or facts.ledger.erased[facts.rows_of(key)].any():
            return True
        if key in facts.ledger.lists:
            return tuple(view) == final[: len(view)]
        return set(view) <= set(final)

    # A node that is catching up is compared only if its offset is known, and its view is not an earlier state of
    # the final primary's view.
    unproved = {
        node
        for node, offset in facts.state.recovery.catching_up.items()
        if offset is None or facts.final_primary not in views or is_earlier(views.get(node))
    }
    return {node: elements_of(view) for node, view in views.items() if node not in unproved}


def _divergences(facts: RunFacts, elements: Mapping[str, Elements]) -> Iterator[Divergence]:
    """Group each key under the most specific kind of difference that its wrong nodes show in any key."""
    wrong_copies = _wrong_copies(facts, elements)
    kind_by_node: dict[str, Kind] = {}
    for copy in sorted(chain.from_iterable(wrong_copies.values()), key=_rank):
        kind_by_node.setdefault(copy.node, copy.kind)
    groups = defaultdict[Kind | None, dict[str, Elements]](dict)
    for key, copies in wrong_copies.items():
        wrong_nodes = {copy.node for copy in copies}
        # If no write explains the difference in this key, as for a counter, attribute it to the nodes that are
        # wrong in other keys, provided that all remaining nodes agree.
        correct_views = {repr(view) for node, view in elements[key].items() if node not in kind_by_node}
        if not wrong_nodes and len(correct_views) <= 1:
            wrong_nodes = set(kind_by_node)
        kind = min((kind_by_node[node] for node in wrong_nodes), key=list(Kind).index, default=None)
        groups[kind][key] = elements[key]
    for kind, group in groups.items():
        yield Divergence(
            kind=kind,
            elements=group,
            wrong_copies=sorted((copy for key in group for copy in wrong_copies[key]), key=_rank),
            other_operations=list(_other_operations(facts, group)),
        )


def _wrong_copies(facts: RunFacts, elements: Mapping[str, Elements]) -> dict[str, list[WrongCopy]]:
    """Return the wrong copies in each key.

    If a write is on some nodes and not on others, either side may be wrong. A node that lacks a write that had to
    survive is a *lacking* node. If only lacking nodes lack a write, they are wrong. Otherwise, or if the write is
    repeated, the nodes that have it most often are wrong.
    """
    uneven = {key: list(_uneven_writes(facts, key, by_node)) for key, by_node in elements.items()}
    required = (counts for tally in uneven.values() for write, counts in tally if _must_survive(facts, write))
    lacking_nodes = {node for counts in required for node in counts if not counts[node]}
    return {
        key: [copy for write, counts in tally for copy in _wrong_copies_of(write, counts, lacking_nodes)]
        for key, tally in uneven.items()
    }


def _rank(copy: WrongCopy) -> tuple[int, int]:
    return list(Kind).index(copy.kind), copy.write.call_ns


def _uneven_writes(
    facts: RunFacts, key: str, elements: Elements
) -> Iterator[tuple[LedgerRow, Mapping[str, int]]]:
    """Yield each write that occurs more often on some nodes than on others, with its count on every node."""
    counts = {
        node: Counter(item for item in view if isinstance(item, int)) for node, view in elements.items()
    }
    delete = facts.write_of(key, DELETED)
    if delete and _must_survive(facts, delete) and not all(elements.values()):
        yield delete, {node: int(not view) for node, view in elements.items()}
        return
    rows = facts.rows_of(key)
    for row, value in zip(rows.tolist(), facts.ledger.value[rows].tolist(), strict=True):
        count_by_node = {node: counter[value] for node, counter in counts.items()}
        if min(count_by_node.values()) < max(count_by_node.values()):
            yield facts.ledger.write(row), count_by_node


def _must_survive(facts: RunFacts, write: LedgerRow) -> bool:
    """Return whether the final primary's log may contain a write. Without epochs, use whether it was `ok`."""
    if facts.final_primary_epoch is not None and write.epoch is not None and write.offset is not None:
        return facts.lineage.contains(facts.final_primary_epoch, write.epoch, write.offset) is not False
    return bool(facts.ledger.outcome[write.row] == OK)


def _wrong_copies_of(
    write: LedgerRow, count_by_node: Mapping[str, int], lacking_nodes: Collection[str]
) -> list[WrongCopy]:
    without = [node for node in count_by_node if not count_by_node[node]]
    most = max(count_by_node.values())
    if most == 1 and all(node in lacking_nodes for node in without):
        return [WrongCopy(Kind.LACKS, node, write) for node in without]
    kind = Kind.REPEATS if most > 1 else Kind.KEEPS
    return [WrongCopy(kind, node, write) for node in count_by_node if count_by_node[node] == most]


def _other_operations(facts: RunFacts, elements: Mapping[str, Elements]) -> Iterator[int]:
    yield from (op.id for op in facts.history.called("increment") if op.args[0] in elements)
    for key in sorted(facts.ledger.lists.intersection(elements)):
        common = set.intersection(*map(set, elements[key].values()))
        orders = (filter(common.__contains__, dict.fromkeys(view)) for view in elements[key].values())
        moved = [values[0] for values in zip(*orders, strict=True) if len(set(values)) > 1]
        rows = facts.rows_of(key)
        yield from facts.ledger.id[rows[np.isin(facts.ledger.value[rows], moved)]].tolist()
