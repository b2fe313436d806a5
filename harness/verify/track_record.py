"""The results of a calibration as rows, and as the Markdown page `docs/track-record.md`."""

import re
import statistics
from collections import Counter
from collections.abc import Iterator, Mapping
from datetime import date

from msgspec import Struct

from harness.api.contract import Promise
from harness.text import escaped
from harness.verdict import Verdict
from harness.verify.calibration import Calibration, CalibrationCase

FILE = "track-record.json"

COLUMNS = (
    "case",
    "version",
    "promise",
    "expected",
    "found",
    "lost of acknowledged",
    "as expected",
    "seconds",
)

_PROMISES = {None: "contract", Promise.NO_LOSS: "no loss", Promise.READS_LAST: "reads last"}

_INTRODUCTION = """\
# Track record

Acked should find what a database is documented to lose, and stay silent where the database is documented to be
safe. [`acked calibrate --repeat {repeat} --table FILE`](calibration.md) wrote this page on {today}.

- **promise**: *contract* is what the settings promise. *No loss* is what users often believe: no acknowledged
  write is lost. *Reads last* adds the belief that no write is lost once a read has shown it. A run can lose
  writes and still hold, if the contract permits the loss.
- **lost of acknowledged**: writes, in the median repetition.
- **as expected**: how many repetitions had the expected verdict and loss. An *open* case has not been reproduced
  reliably.
- **seconds**: from the start of the servers to the expected result, failed tries included. With several
  repetitions this is the median, and the quartiles follow it.
"""


class CaseOutcome(Struct, frozen=True, kw_only=True):
    """How a case came out: `verdict` is `holds` if it was as documented. `row` has the `COLUMNS`."""

    verdict: Verdict
    row: Mapping[str, str]


class TrackRecord(Struct, frozen=True, kw_only=True):
    """The content of `track-record.json`: the cases that were run, by name."""

    verdict: Verdict
    cases: Mapping[str, CaseOutcome]


def record(calibration: Calibration) -> TrackRecord:
    """Return the record that a calibration leaves in its folder."""
    cases = {
        name: CaseOutcome(
            verdict=calibration.verdict_of_case(case),
            row=dict(zip(COLUMNS, row(calibration, case), strict=True)),
        )
        for name, case in calibration.cases.items()
        if calibration.repetitions(case)
    }
    return TrackRecord(verdict=calibration.verdict(), cases=cases)


def row(calibration: Calibration, case: CalibrationCase) -> tuple[str, ...]:
    """Return the `COLUMNS` of a case."""
    known, repetitions = case.known, calibration.repetitions(case)
    ends = [tries[-1] for tries in repetitions]
    seconds = [sum(run.seconds for run in tries) for tries in repetitions if tries[-1].as_expected]
    losses = sorted((run.lost, run.acknowledged) for run in ends if run.lost is not None)
    return (
        case.name,
        ", ".join(sorted({run.version for run in ends} - {""})) or "-",
        _PROMISES[case.scenario.promise if case.scenario else None],
        known.verdict + {True: ", a loss", False: ", no loss", None: ""}[known.loses],
        _verdicts(Counter(run.verdict for run in ends)),
        "{} of {}".format(*losses[len(losses) // 2]) if losses else "-",
        f"{len(seconds)} of {len(ends)}" + (", open" if known.open else "") + (", new" if known.new else ""),
        _spread(seconds),
    )


def markdown(calibration: Calibration, today: date) -> str:
    """Return the page: the table, and a section for each case."""
    lines = [_INTRODUCTION.format(repeat=calibration.repeat, today=today)]
    lines += [f"| {' | '.join(COLUMNS)} |", "|" + " --- |" * len(COLUMNS)]
    for name, case in calibration.cases.items():
        cells = (re.sub(r"([|<\[\\])", r"\\\1", escaped(cell)) for cell in row(calibration, case)[1:])
        lines.append(f"| [{name}](#{name.replace('.', '')}) | {' | '.join(cells)} |")
    for case in calibration.cases.values():
        lines += _section(case)
    return "\n".join(lines) + "\n"


def _section(case: CalibrationCase) -> Iterator[str]:
    known = case.known
    yield f"\n## {case.name}\n"
    yield f"- **Setting**: {known.setting}"
    yield f"- **Fault**: {known.fault}"
    yield f"- **{'New' if known.new else 'Documented'}**: {known.documented} ({known.source})"
    if known.open:
        yield f"- **Open**: {known.open}"
    if case.text:
        yield f"\n```yaml\n{case.text}```"


def _verdicts(counts: Counter[Verdict]) -> str:
    if len(counts) > 1:
        return ", ".join(f"{count} × {verdict}" for verdict, count in counts.most_common())
    return next(iter(counts), "not run")


def _spread(seconds: list[float]) -> str:
    if len(seconds) < 2:
        return f"{seconds[0]:.0f}" if seconds else "-"
    low, median, high = statistics.quantiles(seconds, method="inclusive")
    return f"{median:.0f} ({low:.0f} to {high:.0f})"
