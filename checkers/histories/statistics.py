"""Counts operations by name, node and outcome, and measures their latency.

A history without an acknowledged operation is inconclusive. The checker also names each kind of operation that was
never acknowledged, because checks of that kind prove nothing.
"""

from typing import Any

import numpy as np

from checkers.arrays import Mask
from checkers.histories.text import quantiles_s
from harness.api import BareHistory, Checker, CheckResult, Finding, Verdict, doubt, result_of
from harness.history.columns.values import distinct
from harness.history.history import FAIL, INFO, OK, OUTCOMES, History
from harness.text import plural


class Statistics(Checker[BareHistory]):
    """Counts operations. O(n log n)."""

    name = "statistics"
    accepts = (BareHistory,)
    descriptive = True

    def check(self, evidence: BareHistory) -> CheckResult:
        history = evidence.history
        everything = np.ones(len(history), np.bool_)
        total = _counted(history, everything)
        by_f = {name: _counted(history, history.called(name)) for name in history.names}
        by_node = {
            history.values.texts[place]: _counted(history, history.node == place)
            for place in distinct(history.node).tolist()
            if place >= 0
        }
        unproved = (
            f"no {f} of {each['count']} was acknowledged" for f, each in by_f.items() if not each["ok"]
        )
        findings = [Finding(verdict=Verdict.HOLDS, title=title) for title in unproved]
        if not total["ok"]:
            findings = [doubt("no operation was acknowledged")]
        return result_of(
            self.name,
            f"{plural(len(history), 'operation')}: {total['ok']} acknowledged, {total['fail']} failed, "
            f"{total['info']} unknown",
            findings,
            figures={**total, "by_f": by_f, "by_node": by_node},
        )


def _counted(history: History, mask: Mask) -> dict[str, Any]:
    outcome = history.outcome[mask]
    ok = mask & (history.outcome == OK)
    counts = {str(OUTCOMES[code]): int((outcome == code).sum()) for code in (OK, FAIL, INFO)}
    took = quantiles_s(history.return_ns[ok] - history.call_ns[ok]) if history.timed else {}
    return {"count": len(outcome), **counts, "latency_s": took}
