"""The progress of a batch: a line for each finished run, and on a terminal the runs in progress."""

import contextlib
import statistics
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from harness.batch import conclusion
from harness.batch.records import BatchRecord, JournalEntry
from harness.batch.states import state_of
from harness.batch.suite import PlannedRun
from harness.batch.units import clock
from harness.cli import live
from harness.cli.display import Coloured, Display, LiveView
from harness.record.run_folder import CELLS
from harness.record.summary import AGAIN
from harness.report import overview, summary_text
from harness.text import plural
from harness.verdict import Verdict


class BatchProgress:
    """Shows the progress of a batch in `folder`, which makes `total` runs if that is known."""

    def __init__(
        self, display: Display, folder: Path, record: BatchRecord, *, total: int | None, jobs: int
    ) -> None:
        self.folder, self.record = folder, record
        self._display, self._total, self._jobs = display, total, jobs
        self._origin_s = time.monotonic() - record.spent_s
        self._running: dict[str, None] = {}
        self._verdicts = Counter[Verdict]()
        self._seconds: list[float] = []
        self._first_places: dict[str, str] = {}

    @contextlib.contextmanager
    def show(self) -> Iterator[None]:
        """Show the runs in progress during the block, if there is a terminal."""
        with self._display:
            if self._display.is_terminal:
                self._display.follow(self._view)
            yield

    def started(self, planned: PlannedRun) -> None:
        """Note that a run is in progress."""
        if planned.counts:
            self._running[planned.name] = None
        if planned.note:
            self.note(planned.note)

    def ended(self, planned: PlannedRun, entry: JournalEntry, spent_s: float) -> None:
        """Print the run's line. A terminal only counts the many simulations of a search."""
        self._running.pop(planned.name, None)
        self._verdicts[entry.summary.verdict] += 1
        if self._total and not entry.summary.skipped:
            self._seconds.append(entry.seconds)
        if entry.summary.folder or planned.keep or not self._display.is_terminal:
            place = f"[{self._done()}/{self._total}]" if self._total else f"[{clock(spent_s)}]"
            state = state_of([entry], self.record.known)
            outcome = entry.summary.outcome if entry.provoked else state.outcome
            line = f"{place} {_title(planned)}: {outcome}{self._details(entry, place)}{self._time_left()}"
            self._display.say(Coloured(line, state.verdict))

    def note(self, text: str) -> None:
        """Print a line."""
        self._display.say(text)

    def _done(self) -> int:
        return self.record.runs + self._verdicts.total()

    def _details(self, entry: JournalEntry, place: str) -> str:
        """Only the first run with a certain error, or reason to skip, spells it out."""
        run = conclusion.hide_known(entry, self.record.known)
        if (why := run.skipped or run.error) and run.verdict is not Verdict.VIOLATED:
            first = self._first_places.setdefault(why, place)
            return f": {why}" if first == place else f": see {first}"
        failovers = plural(run.failovers, "failover")
        figures = f"{run.acknowledged} acknowledged, {summary_text.losses(run)}, {failovers}"
        if run.fault:
            figures = ", ".join(filter(None, (figures, summary_text.stop(run), summary_text.left_out(run))))
        headline = "" if run.verdict is Verdict.HOLDS else f": {overview.headline(run)}"
        return f", {figures}, {entry.seconds:.1f} s{headline}"

    def _time_left(self) -> str:
        """Estimate from the finished runs how long the others will take. Say nothing of a minute or less."""
        left_s = (
            statistics.fmean(self._seconds[-100:] or [0]) * ((self._total or 0) - self._done()) / self._jobs
        )
        return f"; about {left_s / 60:.0f} min left" if left_s > 60 else ""

    def _view(self) -> LiveView:
        spent_s, budget_s = time.monotonic() - self._origin_s, self.record.budget_s
        verdicts = ", ".join(f"{count} {verdict}" for verdict, count in sorted(self._verdicts.copy().items()))
        head = f"{plural(self._done(), 'run')} done after {live.duration(spent_s)}" + (
            verdicts and f": {verdicts}"
        )
        head += f"; at most {live.duration(budget_s - spent_s)} left" if budget_s else self._time_left()
        folders = (
            self.folder / CELLS / (name + again) for name in list(self._running) for again in ("", AGAIN)
        )
        return LiveView(screen=[head, *(line for folder in folders for line in live.in_short(folder))])


def _title(planned: PlannedRun) -> str:
    if planned.fault is None:
        return planned.name
    return f"{planned.scenario.mode} × {planned.fault}" + (planned.variant and f" ({planned.variant})")
