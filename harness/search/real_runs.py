"""Runs a try with real processes, as an `acked run` in a child process."""

import asyncio
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from harness import ownership
from harness.record import run_folder
from harness.record.recording import Recording
from harness.run.interrupts import Interrupts
from harness.scratch import Scratch
from harness.search import attempts
from harness.search.attempts import Try, TryResult
from harness.verdict import Verdict
from harness.verify import verification
from harness.verify.matrix import Cell


def attempt(
    request: Try, *, keep: Path | None = None, place: Path | None = None, options: Sequence[str] = ()
) -> TryResult:
    """Run a try in a temporary folder in `place`. A violated or failed run is copied to `keep`/seed-N.

    The `options` go to `acked run`.
    """
    with Scratch(place) as scratch:
        running = verification.run_cells(
            [Cell(name=f"seed-{request.seed}", fault=None, scenario=request.scenario)],
            scratch,
            jobs=1,
            watcher=verification.CellWatcher(),
            interrupts=Interrupts(),
            command=partial(verification.worker, options=options),
        )
        (done,), _ = asyncio.run(running)
        result = attempts.result_of(request, done.result, Recording(done.folder, request.scenario))
        if keep and result.verdict in (Verdict.VIOLATED, Verdict.ERROR) and done.folder.parent.exists():
            run_folder.remove_leftovers(done.folder.parent)  # the disks of a killed run
            ownership.copy(done.folder.parent, keep)
    return replace(result, seconds=done.seconds)
