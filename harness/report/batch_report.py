"""Writes the reports of a batch: a page, JUnit XML and a Markdown summary."""

import re
import shlex
from collections.abc import Collection
from pathlib import Path
from urllib.parse import quote

from harness import files
from harness.history import json_lines
from harness.history.record import run_directory, summary
from harness.history.record.batch_result import BATCH_FILE, BatchResult
from harness.history.record.run_directory import RunInfo
from harness.report import batch_text, junit, markdown, overview, pages
from harness.report.run_page import REPORT_FILE


def write(folder: Path) -> Path:
    """Write the reports from `batch.json`, and return the path of the page."""
    result = json_lines.read_record(folder / BATCH_FILE, BatchResult)
    with_pages = {str(page.parent.relative_to(folder)) for page in folder.glob(f"*/*/{REPORT_FILE}")}
    if config := result.configuration:
        for snippet in filter(None, (config.snippet, config.full_snippet)):
            files.write(folder / snippet.file, snippet.text.encode())
    files.write(folder / junit.FILE, junit.of_batch(result))
    files.write(folder / markdown.FILE, markdown.of_batch(result))
    files.write(folder / REPORT_FILE, render(result, run_directory.info_of(folder), with_pages).encode())
    return folder / REPORT_FILE


def render(result: BatchResult, info: RunInfo | None, with_pages: Collection[str]) -> str:
    """Return the page. `with_pages` names the folders of the runs that have a page to link to."""
    addresses = {folder: quote(f"{folder}/{REPORT_FILE}") for folder in with_pages}
    examples = overview.examples(result.cells)
    commands = [("Run all of it again", shlex.join(info.command))] if info else []
    if result.failed_scenarios_directory:
        commands.append(
            (
                "Run what failed again",
                batch_text.again(Path(result.folder, result.failed_scenarios_directory)),
            )
        )
    return pages.render(
        "batch.html",
        result=result,
        examples=examples,
        overview=overview,
        measurements=batch_text,
        words=batch_text,
        headline=[re.split(r"([\w.-]+)", part) for part in result.headline.split("; ")],
        backends=summary.compared_backends(examples),
        side_by_side=summary.side_by_side(examples),
        info=info,
        addresses=addresses,
        links={cell.name: cell.example and addresses.get(cell.example.folder or "") for cell in result.cells},
        commands=commands,
    )
