"""Where a run's page leads: to the run's files, back to its batch, and to the commands that repeat the run."""

import os
import shlex
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote

from msgspec import Struct

from harness import plugins
from harness.api import MachineKind
from harness.record import run_folder
from harness.record.recording import check_command
from harness.record.run_folder import PROGRESS_FILE
from harness.scenario.scenario import Scenario

_MAIN_FILES = {
    "history": run_folder.HISTORY_FILE,
    "scenario": "scenario.yaml",
    "results": run_folder.RESULTS_FILE,
}


class PageLink(Struct, frozen=True):
    """A relative address, and the text that stands for it."""

    href: str
    text: str


class RunFiles(Struct, frozen=True, kw_only=True):
    """Links to those files of a run that exist."""

    main: tuple[PageLink, ...] = ()
    logs: tuple[PageLink, ...] = ()


def files_of(folder: Path) -> RunFiles:
    """Return the links to the files in a run's folder."""

    def link(path: Path, text: str) -> PageLink:
        return PageLink(quote(os.fsencode(path.relative_to(folder))), text)

    logs = [*sorted(folder.glob(f"{run_folder.LOGS}/*/*")), folder / run_folder.ERROR_FILE]
    return RunFiles(
        main=tuple(
            link(folder / name, text) for text, name in _MAIN_FILES.items() if (folder / name).is_file()
        ),
        logs=tuple(
            link(path, "/".join(path.relative_to(folder).parts[-2:])) for path in logs if path.is_file()
        ),
    )


def to_batch(folder: Path) -> PageLink | None:
    """Return the link to the page of the batch, if the run is a part of one."""
    in_batch = (folder.parent.parent / PROGRESS_FILE).exists()
    return PageLink("../../report.html", "all cells") if in_batch else None


def commands(folder: Path, scenario: Scenario | None) -> Iterator[tuple[str, str]]:
    """Yield the purpose and the text of each command that repeats or checks the run."""
    again = ["acked", "run", str(file if (file := folder / _MAIN_FILES["scenario"]).is_file() else folder)]
    yield "Run the scenario again", shlex.join(again)
    yield "Judge the recording again", check_command(folder, scenario)
    kind = plugins.load_installed(MachineKind, scenario.machines) if scenario else MachineKind
    # A simulation repeats itself. Other machines need the user's hosts, virtual machines or database.
    others = (MachineKind.new_event_loop, MachineKind.on_hosts, MachineKind.provision)
    if not (kind is MachineKind or kind.no_shell or any(plugins.implements(kind, each) for each in others)):
        yield "Run it ten times, and count the violations", shlex.join((*again, "--times", "10"))
