"""Judges transactions: finds the anomalies, and derives which consistency models are violated."""

import numpy as np
from msgspec import Struct

from checkers.transactions.analysis import Analysis, MicroOperation
from checkers.transactions.anomalies import Anomaly
from checkers.transactions.columns import Transactions
from checkers.transactions.cycles import cycles
from checkers.transactions.dependencies import Graph, GraphBuilder
from checkers.transactions.explanation import Story, explain_case, explain_cycle
from checkers.transactions.list_append import ListAnalysis
from checkers.transactions.models import CANONICAL, MODELS, STRICTEST, ruled_out, strongest, weakest
from checkers.transactions.rw_register import RegisterAnalysis
from checkers.transactions.version_order import Inferences
from checkers.transactions.versions import Versions
from harness.errors import MissingError
from harness.history.history import OK
from harness.verdict import Verdict

EFFORT = 20_000_000
"""How many edges the search for short cycles may follow. This takes about ten seconds."""


STORIES = 10
"""How many instances of each anomaly are explained."""


class AnomalyReport(Struct, frozen=True):
    """An anomaly, the number of its instances, and explanations of the first few."""

    anomaly: Anomaly
    count: int
    stories: tuple[Story, ...]


class IsolationResult(Struct, frozen=True, kw_only=True):
    """The result of `check`. The verdict refers to the requested `consistency`.

    `violated` lists the weakest models that are ruled out, and `also_violated` the models that imply those.
    `may_hold` lists the strongest models that are not ruled out. `reason` explains an inconclusive verdict.
    """

    workload: str
    consistency: str
    verdict: Verdict
    found: tuple[AnomalyReport, ...]
    violated: tuple[str, ...]
    also_violated: tuple[str, ...]
    may_hold: tuple[str, ...]
    transactions: int
    acknowledged: int
    reason: str = ""

    @property
    def anomalies(self) -> tuple[str, ...]:
        """The names of the anomalies that were found."""
        return tuple(str(each.anomaly) for each in self.found)


def check(
    txns: Transactions,
    workload: str = "list-append",
    *,
    consistency: str = STRICTEST,
    infer: Inferences | None = None,
    effort: int = EFFORT,
    unknown: str = "",
) -> IsolationResult:
    """Judge transactions on lists (`list-append`) or registers (`rw-register`).

    `infer` states assumptions about registers. If the caller left out operations that it did not understand,
    `unknown` describes them, and the verdict is at best inconclusive. The same applies if the cycle search runs
    out of `effort` or memory, or if scipy is missing. The reported anomalies are real in every case.

    Takes O(n log n) in micro-operations and list elements, plus the cycle search. Raises KeyError for an unknown
    workload or model.
    """
    asked, infer = CANONICAL[consistency], infer or Inferences()
    if workload not in ("list-append", "rw-register"):
        raise KeyError(workload)
    analysis: Analysis = ListAnalysis(txns) if workload == "list-append" else RegisterAnalysis(txns, infer)
    versions = analysis.versions
    found: list[AnomalyReport] = []
    try:
        for cases in analysis.cases():
            if stories := tuple(explain_case(cases, micro, versions) for micro in cases.found[:STORIES]):
                found.append(AnomalyReport(cases.anomaly, len(cases.found), stories))
        writes = analysis.unordered()
        writers = txns.owner[writes], txns.key[writes]
        all_cycles, complete = cycles(_graph(analysis), versions.doubtful, writers, effort=effort)
        all_cycles.sort(key=lambda cycle: (len(cycle.rows), cycle.rows))
        for anomaly in Anomaly:
            if same := [cycle for cycle in all_cycles if cycle.anomaly is anomaly]:
                stories = tuple(explain_cycle(cycle, analysis) for cycle in same[:STORIES])
                found.append(AnomalyReport(anomaly, len(same), stories))
        unsearched = "" if complete else "there are too many cycles to search them all"
    except MemoryError as error:  # the anomalies found so far remain valid
        unsearched = f"not enough memory to search for cycles{f': {error}' if str(error) else ''}"
    except MissingError as error:
        unsearched = str(error)
    impossible = ruled_out(each.anomaly for each in found)
    reason = unknown or _doubt(versions) or unsearched
    verdict = Verdict.INCONCLUSIVE if reason else Verdict.HOLDS
    least = weakest(impossible)
    return IsolationResult(
        workload=workload,
        consistency=asked,
        verdict=Verdict.VIOLATED if asked in impossible else verdict,
        found=tuple(sorted(found, key=lambda each: list(Anomaly).index(each.anomaly))),
        violated=least,
        also_violated=tuple(each for each in impossible if each not in least),
        may_hold=strongest(each for each in MODELS if each not in impossible),
        transactions=len(txns),
        acknowledged=int(np.count_nonzero(txns.outcome == OK)),
        reason=reason,
    )


def _graph(analysis: Analysis) -> Graph:
    versions = analysis.versions
    graph = GraphBuilder(len(versions.txns))
    analysis.add_edges(graph)
    graph.add_time(versions.txns, np.flatnonzero(versions.happened))
    return graph.build()


def _doubt(versions: Versions) -> str:
    """Return the reason why these transactions cannot confirm any model, or an empty string."""
    if not (versions.txns.outcome == OK).any():
        return "no transaction was acknowledged"
    if not len(versions.reads):
        return "no acknowledged transaction read anything"
    if len(versions.ambiguous):
        write = MicroOperation(versions, versions.ambiguous[0])
        return f"{write.value} was written to {write.key} more than once, so this key cannot be checked"
    return ""
