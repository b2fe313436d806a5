"""Makes the records of nights in a few words."""

import functools
from datetime import UTC, datetime, timedelta

import msgspec
from msgspec.structs import replace

from harness import files
from harness.batch import batch_directory
from harness.batch.records import Batch, BatchRecord, JournalEntry, NightCell
from harness.history.record.batch_result import BATCH_FILE
from harness.history.record.result import RootCause, RunResult
from harness.history.record.summary import summarise
from harness.nightly.history import NightHistory, history_of
from harness.report import batch_report
from harness.verdict import Verdict


def day(number):
    return datetime(2026, 1, 1, tzinfo=UTC) + timedelta(days=number)


def cell(name, mode="sync", rotation=None):
    return NightCell(name=name, scenario=name, system="db", mode=mode, backend="sim", rotation=rotation)


def run(name, *keys, seed=1, on=0, seconds=1.0, hung=False, doubt=False, losing=(), folder=None, **more):
    """Return a run with a violation for each key. `doubt` adds an inconclusive cause.

    The causes with the keys in `losing` lost writes.
    """
    found = [*((Verdict.FAILED, key) for key in keys), *[(Verdict.INCONCLUSIVE, "doubt")] * doubt]
    causes = tuple(
        RootCause(
            verdict=v, checker="c", key=key, title=f"title of {key}", lost_write=1 if key in losing else None
        )
        for v, key in found
    )
    more.setdefault("verdict", found[0][0] if found else Verdict.PASSED)
    summary = summarise(
        RunResult(name=name, mode="sync", system="db", seed=seed, causes=causes, **more), folder=folder
    )
    return JournalEntry(cell=name, started=day(on), seconds=seconds, hung=hung, summary=summary)


def night(name, *runs, cells="", rotation=None, **more):
    planned = tuple(
        cell(each, rotation=rotation) for each in cells or dict.fromkeys(each.cell for each in runs)
    )
    usual = {"plan": "plan", "harness": "1.0", "started": day(0), "updated": day(0), "finished": True}
    return Batch(name=name, record=BatchRecord(cells=planned, budget_s=60, **usual | more), runs=runs)


def save(root, number, *runs, commit="", **more):
    """Save the records of the nightly run `nNUMBER`, without the directories of its runs."""
    folder = root / f"n{number}"
    folder.mkdir(parents=True, exist_ok=True)
    batch_directory.save_record(folder, night(folder.name, *runs, started=day(number), **more).record)
    lines = msgspec.json.Encoder().encode_lines(replace(run, commit=commit) for run in runs)
    (folder / batch_directory.JOURNAL).write_bytes(lines)
    return folder


def write_reports(folder, result):
    """Write the reports of a night, and return its summary."""
    files.write_json(folder / BATCH_FILE, result)
    batch_report.write(folder)
    return (folder / "summary.md").read_text()


def past(*nights):
    return functools.reduce(NightHistory.then, map(history_of, nights), NightHistory())
