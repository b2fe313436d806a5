"""Writes the reports of a verification: the page of the matrix, JUnit XML and a Markdown summary."""

import shlex
from collections.abc import Collection
from pathlib import Path
from urllib.parse import quote

from harness import files
from harness.history import json_lines
from harness.record import run_folder, summary
from harness.record.run_folder import RunInfo
from harness.record.summary import AGAIN, VERIFY_FILE, VerifyResult
from harness.report import junit, markdown, overview, pages, summary_text
from harness.report.html import REPORT_FILE


def write(folder: Path) -> Path:
    """Write the reports from `verify.json`, and return the path of the page."""
    result = json_lines.read_record(folder / VERIFY_FILE, VerifyResult)
    with_pages = {page.parent.name for page in folder.glob(f"cells/*/{REPORT_FILE}")}
    files.write(folder / junit.FILE, junit.of_verification(result))
    files.write(folder / markdown.FILE, markdown.of_verification(result))
    files.write(folder / REPORT_FILE, render(result, run_folder.info_of(folder), with_pages).encode())
    return folder / REPORT_FILE


def render(result: VerifyResult, info: RunInfo | None, with_pages: Collection[str]) -> str:
    """Return the page. `with_pages` names the folders in `cells/` that have a page to link to."""
    addresses = {name: quote(f"cells/{name}/{REPORT_FILE}") for name in with_pages}
    again = shlex.join(info.command) if info else f"acked verify --seed {result.seed}"
    return pages.render(
        "verify.html",
        result=result,
        overview=overview,
        kinds=summary.compared_kinds(result.cells),
        side_by_side=summary.side_by_side(result.cells),
        without_failover=summary_text.without_failover(
            result.without_failover, expected=result.expect_no_loss
        ),
        info=info,
        links={cell.name: addresses.get(cell.name + AGAIN * bool(cell.first_try)) for cell in result.cells},
        first_links=addresses,
        commands=(("Verify again", again),),
    )
