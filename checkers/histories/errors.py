"""Groups the errors of a history by operation, outcome and message.

Digits are ignored, because addresses and offsets differ between otherwise equal errors. Errors never change a
verdict.
"""

import re
from collections import Counter

import numpy as np

from checkers.histories.text import EXAMPLES, LONG, describe, with_examples
from harness.api import BareHistory, Checker, CheckResult, Verdict, result_of
from harness.history.columns.identity import paired
from harness.history.history import OUTCOMES, History
from harness.text import plural, shorten

_DIGITS = re.compile(r"\d+")


class Errors(Checker[BareHistory]):
    """Lists the errors that clients got. O(n)."""

    name = "errors"
    accepts = (BareHistory,)
    descriptive = True

    def fits(self, evidence: BareHistory) -> bool:
        return bool((evidence.history.error >= 0).any())

    def check(self, evidence: BareHistory) -> CheckResult:
        history = evidence.history
        groups = _grouped(history)
        examples = (
            f"{count} × {f}, {outcome}: {shorten(text, LONG)}" for count, f, outcome, text, _ in groups
        )
        total = sum(count for count, *_ in groups)
        findings = with_examples(Verdict.HOLDS, plural(total, "error"), examples, len(groups))
        kinds = [
            {"f": f, "outcome": outcome, "error": text, "count": count, "example": describe(history, row)}
            for count, f, outcome, text, row in groups[: 4 * EXAMPLES]
        ]
        summary = f"{plural(total, 'error')} of {plural(len(groups), 'kind')}"
        return result_of(self.name, summary, findings, figures={"errors": total, "kinds": kinds})


def _grouped(history: History) -> list[tuple[int, str, str, str, int]]:
    """Return the count, operation, outcome, one message and its row for each kind, the most frequent first."""
    rows = np.flatnonzero(history.error >= 0)
    kind = history.f[rows].astype(np.int64) * len(OUTCOMES) + history.outcome[rows]
    found = paired(kind, history.error[rows].astype(np.int64))
    first: dict[tuple[str, str, str], tuple[str, str, str, int]] = {}
    counts = Counter[tuple[str, str, str, int]]()
    for row, count in zip(rows[found.first].tolist(), np.bincount(found.codes).tolist(), strict=True):
        text = history.values.texts[int(history.error[row])]
        f, outcome = history.names[int(history.f[row])], str(OUTCOMES[int(history.outcome[row])])
        counts[first.setdefault((f, outcome, _DIGITS.sub("#", text)), (f, outcome, text, row))] += count
    return [(counts[each], *each) for each in sorted(counts, key=lambda each: (-counts[each], each))]
