"""Builds the timeline of a run from operations in memory."""

from collections.abc import Sequence
from pathlib import Path

from harness.api.injection import Injection
from harness.history.history import History
from harness.record.recording import Recording
from harness.record.result import RootCause, RunResult
from harness.report.timeline import build
from harness.verdict import Verdict


def timeline_of(
    history: History, causes: Sequence[RootCause] = (), injections: Sequence[Injection] = ()
) -> build.Timeline | None:
    """Return the timeline of a run that recorded no node events and no status samples."""
    recording = Recording(Path("/nonexistent"))
    recording.history = history
    result = RunResult(
        name="r",
        verdict=Verdict.PASSED,
        mode="async",
        seed=0,
        causes=tuple(causes),
        injections=tuple(injections),
    )
    return build.of_run(recording, result, None)
