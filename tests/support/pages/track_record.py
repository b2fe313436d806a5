"""Writes the results for known issues into docs/explanation/track-record.md, for `make -C docs track-record`.

python -m tests.support.campaigns.track_record --json | python -m tests.support.pages.track_record PAGE
"""

import os
import re
import sys
from collections.abc import Iterator
from datetime import date
from importlib import metadata
from pathlib import Path

import msgspec

from harness.record.batch_result import Omission
from harness.scenario.builtin import known_issues
from harness.text import escape_invisible
from tests.support.campaigns.track_record import COLUMNS, TrackRecord
from tests.support.pages.marked_parts import replace_part

_SHOWN = [column for column in COLUMNS if column not in ("case", "expected")]
_DIRECTORY = Path(__file__).parents[3] / "docs/explanation"


def write(page: Path, printed: bytes) -> None:
    """Write the table into the page. Exits with a message if `printed` is not a complete result."""
    try:
        result = msgspec.json.decode(printed, type=TrackRecord)
    except msgspec.DecodeError:
        sys.exit(f"the campaign gave no result, so {page} is left as it was")
    if (
        result.interrupted
        or result.gaps
        or any(test_case.omission is Omission.UNFINISHED for test_case in result.test_cases)
    ):
        sys.exit(f"the campaign did not finish, so {page} is left as it was")
    table = "\n".join(_lines(result)) + "\n"
    page.write_text(replace_part(page.read_text("utf-8"), "make track-record", table), "utf-8")


def _lines(result: TrackRecord) -> Iterator[str]:
    release = metadata.version("acked")
    yield f"These results were measured on {date.today()}, with Acked {release} and `--repeat {result.repeat}`.\n"
    yield f"| known issue | {' | '.join(_SHOWN)} |"
    yield "| --- |" + " --- |" * len(_SHOWN)
    catalogue = {path.stem: (path, known) for path, known in known_issues.catalogue()}
    for known_issue in result.test_cases:
        path, known = catalogue[known_issue.name]
        name = (
            f"[{known_issue.name}]({os.path.relpath(path, _DIRECTORY)})"
            if path.exists()
            else known_issue.name
        )
        about = _escaped(f"Settings: {known.setting}. Faults: {known.fault}.")
        values = (_escaped(known_issue.table_row[column]) for column in _SHOWN)
        yield f"| {name}. {about} ([source]({known.source})) | {' | '.join(values)} |"


def _escaped(text: str) -> str:
    return re.sub(r"([|<\[\\])", r"\\\1", escape_invisible(text))


if __name__ == "__main__":
    write(Path(sys.argv[1]), sys.stdin.buffer.read())
