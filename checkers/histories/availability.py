"""Measures availability: the share of acknowledged operations, and the longest time without an acknowledgement.

The options `at_least` (a share) and `longest_gap_s` turn these figures into requirements. Reads and writes count
alike.
"""

from collections.abc import Iterator, Mapping
from typing import Annotated, Any

import numpy as np
from msgspec import Meta

from checkers.evidence.text import at, seconds
from checkers.histories.text import quantiles_s
from harness.api import (
    BareHistory,
    Checker,
    CheckResult,
    Diagnosis,
    Finding,
    Options,
    StoryStep,
    decisive,
    result_of,
    violation,
)
from harness.history.history import OK

YEAR_S = 3.2e7


class _Options(Options, frozen=True):
    at_least: Annotated[
        float, Meta(ge=0, lt=1, description="the share of operations that must be acknowledged")
    ] = 0.0
    longest_gap_s: (
        Annotated[
            float, Meta(gt=0, lt=YEAR_S, description="the longest allowed time without an acknowledgement")
        ]
        | None
    ) = None


class Availability(Checker[BareHistory]):
    """Measures acknowledgements, and checks the bounds that the options set. O(n log n)."""

    name = "availability"
    accepts = (BareHistory,)
    descriptive = True

    def __init__(self, options: Mapping[str, Any]) -> None:
        read = _Options.read(options)
        self._at_least, self._longest_s = read.at_least, read.longest_gap_s

    def fits(self, evidence: BareHistory) -> bool:
        history = evidence.history
        return history.timed and len(history) > 0

    def check(self, evidence: BareHistory) -> CheckResult:
        history = evidence.history
        ok = history.outcome == OK
        share = float(ok.mean()) if len(history) else 0.0
        acknowledged = np.sort(history.return_ns[ok])
        begin = int(history.call_ns.min()) if len(history) else 0
        end = int(max(history.call_ns.max(), history.return_ns.max())) if len(history) else 0
        times = np.concatenate(([begin], acknowledged, [end]))
        gaps = np.diff(times)
        longest = int(gaps.argmax())
        gap_ns, since_ns = int(gaps[longest]), int(times[longest])
        findings = tuple(self._findings(share, gap_ns, since_ns))
        return result_of(
            self.name,
            f"{share:.1%} acknowledged; longest gap: {seconds(gap_ns)}, from {at(since_ns)}",
            findings,
            figures={
                "share": share,
                "longest_gap_s": gap_ns / 1e9,
                "longest_gap_from_s": since_ns / 1e9,
                "gap_s": quantiles_s(gaps),
            },
            anomalies=("unavailable",) if findings else (),
        )

    def _findings(self, share: float, gap_ns: int, since_ns: int) -> Iterator[Finding]:
        if share < self._at_least:
            title = f"{share:.1%} of the operations were acknowledged; required: {self._at_least:.1%}"
            sentence = "The other operations failed, or their outcome is unknown."
            yield violation(title, diagnosis=Diagnosis(clause="share", title=title, sentence=sentence))
        if self._longest_s is not None and gap_ns > self._longest_s * 1e9:
            title = f"nothing was acknowledged for {seconds(gap_ns)} from {at(since_ns)} on"
            limit = f"the limit is {self._longest_s:g} s"
            steps = (
                StoryStep(since_ns, "the time without acknowledgements begins"),
                decisive(since_ns + round(self._longest_s * 1e9), "the limit passes"),
                StoryStep(since_ns + gap_ns, "the time without acknowledgements ends"),
            )
            sentence = f"That is the longest such gap in the history, and {limit}."
            diagnosis = Diagnosis(clause="longest-gap", title=title, sentence=sentence, steps=steps)
            yield violation(title, limit, diagnosis=diagnosis)
