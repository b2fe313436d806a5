"""Checks that all nodes hold the same data at the end of a run.

After recovery the harness reads every data node in full. Lists must be equal in order, and sets in any order. A
write with an unknown outcome may still be on its way to some nodes, so a difference in such writes alone proves
nothing. Nor does it prove anything that a node which still catches up lacks the latest writes.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from checkers.evidence.divergence import diagnoses
from checkers.evidence.facts import RunFacts
from checkers.evidence.keys import increments
from checkers.evidence.ledger import appended_keys
from checkers.evidence.text import NO_RECOVERY, names
from harness.api import (
    Checker,
    CheckResult,
    Diagnosis,
    Finding,
    Outcome,
    RecordedRun,
    Verdict,
    doubt,
    is_final_read,
    result_of,
    undecided,
)
from harness.text import first_few, plural

STORIES = 10
"""The number of differing keys that get a finding of their own."""

_NOTHING = {"keys": 0, "differing": 0}

_encode = msgspec.json.Encoder().encode


class Convergence(Checker):
    """Checks that the final reads of all data nodes are equal."""

    name = "convergence"
    position = 4

    def check(self, run: RecordedRun) -> CheckResult:
        if run.left_down:
            return result_of(self.name, f"not compared: {NO_RECOVERY}", figures=_NOTHING, applies=False)
        views = _final_views(run)
        if not views:
            return replace(undecided(self.name, "no node was read in the end"), figures=_NOTHING)
        unread = Counter(node for node in run.contract.nodes for shown in views.values() if node not in shown)
        lists = {key for operation in run.history for key in appended_keys(operation)}
        differing = {
            key: shown
            for key, shown in views.items()
            if len({_canonical(view, ordered=key in lists) for view in shown.values()}) > 1
        }
        findings = [
            doubt(f"{node} was not read in full: {plural(unread[node], 'key')} missing") for node in unread
        ]
        findings += _differences(run, differing)
        if differing:
            summary = f"the nodes differ in {len(differing)} of {plural(len(views), 'key')}"
        elif unread:
            summary = f"{names(unread)} could not be read in full"
        elif len(run.contract.nodes) == 1:
            summary = f"{names(run.contract.nodes)} is the only node with data: nothing to compare"
        else:
            summary = f"{names(run.contract.nodes)} agree on {plural(len(views), 'key')}"
        figures = {"keys": len(views), "differing": len(differing)}
        return result_of(self.name, summary, findings, figures=figures)


def _final_views(run: RecordedRun) -> dict[str, dict[str, Any]]:
    """Return the final value of each key on each node. The last answered read of a key counts."""
    views: dict[str, dict[str, Any]] = {}
    for read in run.history:
        if read.node in run.contract.nodes and is_final_read(read, node=read.node, stopped_ns=run.stopped_ns):
            for key, value in zip(read.args[0], read.value or (), strict=False):
                views.setdefault(key, {})[read.node] = value
    return views


def _canonical(value: Any, *, ordered: bool) -> bytes:
    """Encode a value so that the order of a set does not matter, and an empty collection equals None."""
    if isinstance(value, list | tuple):
        if not value:
            return _encode(None)
        if not ordered:
            return b",".join(sorted(_encode(element) for element in value))
    return _encode(value)


def _differences(run: RecordedRun, views: Mapping[str, Mapping[str, Any]]) -> Iterator[Finding]:
    """Yield what was different. `views` has the value on each node of the keys that differ."""
    if not views:
        return
    unknown: dict[str, set[int]] = defaultdict(set)
    open_sums: set[str] = set()
    for operation in run.history:
        if operation.outcome is Outcome.INFO:
            for key, value in run.workload.writes(operation):
                unknown[key].add(value)
            open_sums.update(key for key, _ in increments(operation))
    certain = [key for key in views if key not in open_sums and not _only_unknown(views[key], unknown[key])]
    certain_set = set(certain)
    groups: list[tuple[list[str], Diagnosis | UnsetType]] = [(certain, UNSET)]
    if run.recovered and (run.settled or (run.catching_up and run.survivor)):
        facts = RunFacts(run)
        shown = {key: _not_merely_behind(facts, key, views[key]) for key in certain}
        wrong = {key: found for key, found in shown.items() if _differ(facts, key, found, unknown[key])}
        groups = [*diagnoses(facts, wrong), ([key for key in certain if key not in wrong], UNSET)]
    for group, diagnosis in (*groups, ([key for key in views if key not in certain_set], UNSET)):
        verdict = Verdict.INCONCLUSIVE if diagnosis is UNSET else Verdict.VIOLATED
        for key in group[:STORIES]:
            title = f"{key} differs between nodes"
            if key not in certain_set:
                title += ", by writes of unknown outcome only"
            yield Finding(verdict=verdict, title=title, lines=tuple(_views(views[key])), diagnosis=diagnosis)
        if group[STORIES:]:
            title = f"the nodes differ in {plural(len(group) - STORIES, 'more key')}"
            yield Finding(verdict=verdict, title=title, diagnosis=diagnosis)


def _not_merely_behind(facts: RunFacts, key: str, views: Mapping[str, Any]) -> dict[str, list[Any]]:
    """Return the elements on each node, without the catching-up nodes that may show an earlier state."""
    run, final = facts.run, views.get(facts.run.survivor or "")

    def is_earlier(view: Any) -> bool:
        if not isinstance(view, list | tuple):
            return True
        if key in facts.ledger.lists:
            return list(view) == _elements(final)[: len(view)]
        return set(view) <= set(_elements(final))

    unproved = {
        node
        for node, offset in run.catching_up.items()
        if offset is None or run.survivor not in views or is_earlier(views.get(node))
    }
    return {node: _elements(view) for node, view in views.items() if node not in unproved}


def _differ(facts: RunFacts, key: str, views: Mapping[str, Sequence[Any]], unknown: Collection[int]) -> bool:
    """Return whether the nodes differ in more than writes of unknown outcome and the order of a set."""
    known = ([element for element in view if element not in unknown] for view in views.values())
    return len({_canonical(view, ordered=key in facts.ledger.lists) for view in known}) > 1


def _only_unknown(views: Mapping[str, Any], unknown: Collection[int]) -> bool:
    """Return whether the nodes differ only in elements whose writes may still be under way."""
    known = [[element for element in _elements(view) if element not in unknown] for view in views.values()]
    return all(view == known[0] for view in known)


def _views(views: Mapping[str, Any]) -> Iterator[str]:
    everything = list(dict.fromkeys(element for view in views.values() for element in _elements(view)))
    for node, view in sorted(views.items()):
        shown = _elements(view)
        missing = [element for element in everything if element not in set(shown)]
        lacks = f", lacks {_some(missing)}" if missing else ""
        yield f"{node}: {plural(len(shown), 'element')}{lacks}, ends with {_some(shown[-3:])}"


def _elements(view: Any) -> list[Any]:
    if view is None:
        return []
    return list(view) if isinstance(view, list | tuple) else [view]


def _some(elements: Sequence[Any]) -> str:
    return first_few(elements, 10) or "nothing"
