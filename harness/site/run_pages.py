"""The page of a run, as a part of the site.

The `report.html` in a run's folder may come from anybody, so the site draws the page again from the run's data.
The files that the page links to get names that end in `.txt`, so that no web server offers them as pages.
Their secrets are masked.
"""

import contextlib
import itertools
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cached_property
from pathlib import Path
from typing import NamedTuple, NoReturn
from urllib.parse import unquote

from msgspec.structs import astuple, replace

from harness.errors import AckedError, DamagedError, UsageError
from harness.record import run_folder
from harness.record.recording import Recording
from harness.report import html, links
from harness.report.links import PageLink, RunFiles
from harness.scenario import scenario_file
from harness.site import reading
from harness.site.batches import RunBatch, slug

_UNTRUSTED = "the scenario names code, so the site shows the promise and the nodes' reports only with --trust"


class _WithoutCode(Recording):
    """A recording whose system and workload count as not installed, because loading them could run its code."""

    @cached_property
    def system(self) -> NoReturn:
        raise UsageError("the system is loaded only with --trust")

    @cached_property
    def workload(self) -> NoReturn:
        raise UsageError("the workload is loaded only with --trust")


class SiteRun(NamedTuple):
    """A run whose `folder` still exists below the folder of results `root`."""

    root: Path
    folder: Path
    batch: RunBatch

    def attachments(self) -> Mapping[str, Path]:
        """Return the files that the page links to, by their names in the site. Raises AckedError."""
        self._refuse_links()
        found = (link for group in astuple(links.files_of(self.folder)) for link in group)
        paths = {_name(link): self.folder / unquote(link.href, errors="surrogateescape") for link in found}
        for path in paths.values():
            if not reading.is_inside(self.root, path):
                raise DamagedError(f"{path}: not a regular file")
        return paths

    def content(self, attachment: Path) -> Iterator[bytes]:
        """Open one of the `attachments`, and return its content with secrets masked. Raises OSError."""
        recording = Recording(self.folder)
        if attachment == self.folder / "scenario.yaml":
            with contextlib.suppress(AckedError):
                if (masked := recording.mask.record(recording.scenario)) != recording.scenario:
                    return iter([scenario_file.dump(masked).encode()])
        is_json = attachment.parent == self.folder and attachment.suffix in (".json", ".jsonl")
        blocks = _blocks(attachment, recording.mask.exact if is_json else recording.mask.text)
        return itertools.chain([next(blocks, b"")], blocks)  # the first block opens the file

    def page(self, *, trust: bool) -> str:
        """Return the page. Raises AckedError if the run is damaged or has been pruned."""
        self._refuse_links()
        recording = Recording(self.folder)
        try:
            if not trust:
                recording.refuse_code()
        except UsageError:
            recording = _WithoutCode(self.folder)
        page = html.load(recording)
        if isinstance(recording, _WithoutCode):
            page = replace(page, result=replace(page.result, warnings=(*page.result.warnings, _UNTRUSTED)))
        files = RunFiles(main=_renamed(page.files.main), logs=_renamed(page.files.logs))
        back = PageLink(f"../../../batches/{self.batch.id}.html", f"{self.batch.kind} {self.batch.label}")
        return html.render_run(replace(page, files=files, back=back))

    def _refuse_links(self) -> None:
        if not reading.is_inside(self.root, self.folder / run_folder.RESULTS_FILE):
            raise DamagedError(f"{self.folder}: gone, or behind a symbolic link")
        run_folder.find(self.folder)


def _blocks(path: Path, mask: Callable[[str], str]) -> Iterator[bytes]:
    with path.open("rb") as file:
        while block := b"".join(file.readlines(1 << 16)).decode(errors="surrogateescape"):
            yield mask(block).encode(errors="surrogateescape")


def _name(link: PageLink) -> str:
    return f"{slug(link.href)}.txt"


def _renamed(found: Iterable[PageLink]) -> tuple[PageLink, ...]:
    return tuple(PageLink(_name(link), link.text) for link in found)
