"""Checks that a system never hands out the same identifier twice.

Every acknowledged `generate` returns an identifier. Operations with an unknown outcome returned none, so they are
left out.
"""

import numpy as np

from checkers.histories.text import Case, describe, shown, with_story
from harness.api import BareHistory, Checker, CheckResult, doubt, result_of
from harness.history.columns.identity import identified
from harness.history.history import OK
from harness.text import plural

GENERATES = ("generate",)


class UniqueIds(Checker[BareHistory]):
    """Checks that identifiers are unique. O(n log n)."""

    name = "unique-ids"
    accepts = (BareHistory,)

    def fits(self, evidence: BareHistory) -> bool:
        return bool(len(evidence.history.rows(*GENERATES)))

    def knows(self, evidence: BareHistory) -> tuple[str, ...]:
        return GENERATES

    def check(self, evidence: BareHistory) -> CheckResult:
        history = evidence.history
        rows = history.rows(*GENERATES)
        rows = rows[(history.outcome[rows] == OK) & (history.value[rows] >= 0)]
        cells = history.value[rows]
        found = identified(history.values, cells)
        times = np.bincount(found.codes)
        again = np.flatnonzero(times > 1)

        def case(code: int) -> Case:
            one, other = rows[found.codes == code][:2].tolist()
            identifier = shown(history.values.get(int(cells[found.first[code]])))
            line = f"{identifier}, {times[code]} times: {describe(history, one)}; {describe(history, other)}"
            return line, f"got the same identifier as operation {history.id[one]}", (one, other)

        title = f"{plural(len(again), 'identifier')} handed out more than once"
        headline = f"the system handed out {plural(len(again), 'identifier')} more than once"
        cases, wrong = map(case, again.tolist()), rows[np.isin(found.codes, again)]
        findings = with_story(history, "duplicated", title, cases, len(again), headline=headline, wrong=wrong)
        if not len(rows):
            findings = [doubt("no identifier was handed out")]
        return result_of(
            self.name,
            f"{plural(len(rows), 'identifier')}, {len(again)} of them more than once",
            findings,
            figures={"acknowledged": len(rows), "duplicated": len(again)},
            anomalies=("duplicated",) if len(again) else (),
        )
