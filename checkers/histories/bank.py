"""Checks that every read of all accounts shows the same total.

Each transfer is a transaction, and each read shows all balances at one moment. So all reads must have the same
accounts and the same sum. A transfer that is lost on both sides leaves no trace.

The option `total` gives the sum. Without it the most common sum counts, so a consistently wrong system passes. The
option `negative` allows negative balances.
"""

from collections.abc import Mapping
from typing import Annotated, Any

import numpy as np
from msgspec import Meta
from numpy.typing import NDArray

from checkers.arrays import Ints
from checkers.histories.text import describe, with_story
from harness.api import BareHistory, Checker, CheckResult, Options, doubt, result_of
from harness.history.columns.identity import identified, ranked
from harness.history.columns.values import Kind, children
from harness.history.history import OK, History
from harness.text import plural, share_of

TRANSFERS = ("transfer",)
READS = ("read",)


class _Options(Options, frozen=True):
    total: Annotated[int, Meta(ge=0, description="the sum of all balances")] | None = None
    negative: Annotated[bool, Meta(description="allow balances below 0")] = False


class Bank(Checker[BareHistory]):
    """Checks that money is conserved. O(balances shown)."""

    name = "bank"
    accepts = (BareHistory,)

    def __init__(self, options: Mapping[str, Any]) -> None:
        read = _Options.read(options)
        self._total, self._negative = read.total, read.negative

    def fits(self, evidence: BareHistory) -> bool:
        history = evidence.history
        reads = history.rows(*READS)
        kinds = history.values.kinds_at(history.value[reads[history.outcome[reads] == OK]])
        return bool(history.called(*TRANSFERS).any() and len(kinds) and (kinds == Kind.MAP).all())

    def knows(self, evidence: BareHistory) -> tuple[str, ...]:
        return (*TRANSFERS, *READS)

    def check(self, evidence: BareHistory) -> CheckResult:
        history = evidence.history
        balances = _Balances(history)
        whole = balances.sums[~balances.missing]
        total = self._total if self._total is not None else _most_common(whole)
        defects = {
            "wrong-total": (~balances.missing & (balances.sums != total), f"with a total other than {total}"),
            "negative-balance": (balances.negative & (not self._negative), "with a negative balance"),
            "missing-balance": (balances.missing, "without all accounts"),
        }
        findings, counts = [], {}
        for anomaly, (mask, what) in defects.items():
            count = counts[anomaly] = int(mask.sum())
            rows, told = balances.rows[mask], f"showed the bank {what}"
            cases = (
                (f"{describe(history, row)}: total {sum_}", f"{told}; the balances added up to {sum_}", [row])
                for row, sum_ in zip(rows, balances.sums[mask], strict=True)
            )
            title = f"{plural(count, 'read')} {what}"
            headline = f"{share_of(count, len(mask), 'read')} {told}"
            findings += with_story(history, anomaly, title, cases, count, headline=headline, wrong=rows)
        if self._total is None and len(whole) < 2 and not findings:
            findings = [doubt("fewer than two reads to compare, and no total is given")]
        wrong = np.any([mask for mask, _ in defects.values()], axis=0).sum()
        return result_of(
            self.name,
            f"{plural(len(balances.rows), 'read')} of a total of {total}: {wrong} wrong",
            findings,
            figures={"reads": len(balances.rows), "total": total, **counts},
            anomalies=tuple(name for name, count in counts.items() if count),
        )


class _Balances:
    """The answered reads, with the sum and the defects of each."""

    def __init__(self, history: History) -> None:
        values, rows = history.values, history.rows(*READS)
        self.rows = rows[history.outcome[rows] == OK]
        cells = history.value[self.rows]
        shown = values.kinds_at(cells) == Kind.MAP
        starts = np.where(shown, values.payload[cells], 0)
        counts = np.where(shown, values.size[cells].astype(np.int64) // 2, 0)
        inside = children(starts, 2 * counts)
        whole, payloads = values.kind[inside][1::2] == Kind.INT, values.payload[inside][1::2]
        amounts = payloads if whole.all() else np.where(whole, payloads, 0)
        accounts = np.arange(len(values))[inside][::2]
        sound = _by_read(np.logical_and, whole, counts, empty=True)
        fingerprints = _by_read(np.add, _hashes(identified(values, accounts).codes), counts, empty=0)
        self.sums = _by_read(np.add, amounts, counts, empty=0)
        self.negative = _by_read(np.minimum, amounts, counts, empty=0) < 0
        self.missing = ~sound | ~shown | (fingerprints != _most_common(fingerprints))
        """The read shows other accounts than most reads, or a balance that is no integer."""


def _by_read(ufunc: np.ufunc, column: NDArray[Any], counts: Ints, *, empty: Any) -> NDArray[Any]:
    """Reduce each read's part of the column with `ufunc`."""
    found = np.full(len(counts), empty, column.dtype)
    some = counts > 0
    if some.any():
        found[some] = ufunc.reduceat(column, (np.cumsum(counts) - counts)[some])
    return found


def _hashes(accounts: Ints) -> Ints:
    """Return a random number for each account. Their sum is a fingerprint of a set of accounts."""
    return np.random.default_rng(0).integers(2**32, size=int(accounts.max(initial=-1)) + 1)[accounts]


def _most_common(numbers: Ints) -> int:
    if not len(numbers):
        return 0
    found = ranked(numbers)
    return int(numbers[found.first[np.bincount(found.codes).argmax()]])
