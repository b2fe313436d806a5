"""Creates and finds the folders of runs.

runs/20260131T101500Z-async-failover-s7/    one run, never overwritten
    run.json        command line, versions, host, start and end
    scenario.yaml   the scenario: run it again to reproduce
    …               the recording, the results and the reports
runs/latest         a link to the newest

Finds the commit of Acked, and of the source of a system.
"""

import contextlib
import errno
import functools
import hashlib
import json
import os
import platform
import re
import secrets
import stat
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime
from importlib import metadata
from pathlib import Path

import msgspec
from msgspec import Struct

from harness import files
from harness.errors import DamagedError, UsageError
from harness.files import (
    Manifest,
    explain_write_errors,
    hold,
    in_memory,
    lock_if_unused,
    remove_abandoned,
    temporary_folder,
)
from harness.history import json_lines
from harness.masking import Mask

LATEST = "latest"
SCENARIO_FILE = "scenario.json"
HISTORY_FILE = "history.jsonl"
EPISODES_FILE = "episodes.jsonl"
STATUS_FILE = "status.jsonl"
ERROR_FILE = "error.txt"
CONTRACT_FILE = "contract.json"

RESULTS_FILE = "results.json"

LOGS = "logs"
"""The subfolder that holds one folder of logs for each machine."""

PROGRESS_FILE = "progress.json"
"""The file that records what a batch tests and its progress. Only the directory of a batch has it."""

CELLS = "cells"
"""The subfolder of a batch that holds the folders of its runs."""

MACHINES = "machines"
"""The subfolder that holds the disks of local machines during the run."""

PACKAGES = ("click", "jinja2", "msgspec", "networkx", "numpy", "pyyaml", "rich", "uvloop")

ELSEWHERE = "; name another place with --results"


class RunInfo(Struct, frozen=True, kw_only=True):
    """Where and how a run was made: the content of `run.json`. Times are UTC, ISO 8601. Secrets are masked."""

    acked: str
    commit: str = ""
    python: str
    kernel: str
    distribution: str
    packages: Mapping[str, str]
    cores: int
    seed: int
    command: tuple[str, ...]
    started: str
    ended: str | None = None

    def __post_init__(self) -> None:
        msgspec.structs.force_setattr(self, "command", Mask().record(self.command))


def create(root: Path, name: str, seed: int, now: datetime) -> Path:
    """Create a unique folder for a run in `root`, and point `root/latest` at it.

    The folder stays locked while this process or its forks live. Leftovers of killed runs are removed first.
    """
    with explain_write_errors(root, ELSEWHERE):
        root.mkdir(parents=True, exist_ok=True)
        _refuse_real_latest(root)
        remove_leftovers(root)
        stem = f"{now.astimezone(UTC):%Y%m%dT%H%M%SZ}-{name}-s{seed}"
        folder = _unique(root, stem)
        hold(folder)
        files.begin(folder)
        point_latest(root, folder)
    return folder


def create_exactly(folder: Path) -> Path:
    """Like `create`, but use `folder` itself. Raises UsageError if it is not empty."""
    with explain_write_errors(folder, "; name another place with --folder"):
        folder.mkdir(parents=True, exist_ok=True)
        if any(folder.iterdir()):
            raise UsageError(f"{folder}: not empty; a run needs a folder of its own")
        remove_leftovers(folder.parent)
        hold(folder)
        files.begin(folder)
    return folder


def remove_leftovers(root: Path) -> None:
    """Remove the temporary folders and the machines' disks that killed runs left behind."""
    for home in filter(None, (temporary_folder(), in_memory())):
        remove_abandoned(Path(home))
    for run in [run for run in root.iterdir() if Manifest(run).original]:
        remove_abandoned(run)
        for disks in [path for path in (run / MACHINES, *run.glob(f"*/*/{MACHINES}")) if path.is_dir()]:
            with contextlib.suppress(OSError), lock_if_unused(disks.parent) as free:  # it may be gone by now
                if free and (manifest := Manifest(disks.parent)).original:
                    manifest.remove(disks)


def point_latest(root: Path, folder: Path) -> None:
    """Point `root/latest` at `folder` atomically."""
    _refuse_real_latest(root)
    link = root / f".{LATEST}-{os.getpid()}-{secrets.token_hex(4)}"
    link.symlink_to(folder.name, target_is_directory=True)
    try:
        link.replace(root / LATEST)
    except OSError:
        link.unlink()
        raise


def find(run: Path) -> Path:
    """Return the run folder that the user named. Raises UsageError if it does not exist.

    The folder may be untrusted. Links, pipes and devices in it raise DamagedError, because reading them could
    expose other files or never end.
    """
    folder = Path(os.path.realpath(run))  # `resolve` raises RuntimeError for a loop of links
    try:
        folder.stat()  # since Python 3.14, `is_dir` hides why a path can't be reached
    except OSError as error:
        if error.errno in (errno.EACCES, errno.ENAMETOOLONG):
            raise UsageError(f"{run}: {error.strerror}") from error
    if folder.is_file():
        folder = folder.parent
    if not folder.is_dir():
        raise UsageError(f"{run}: there is no such run folder")
    for path, status in contents(folder):
        if not (stat.S_ISREG(status.st_mode) or stat.S_ISDIR(status.st_mode)):
            raise DamagedError(f"{path}: not a regular file or folder")
    return folder


def contents(folder: Path) -> Iterator[tuple[Path, os.stat_result]]:
    """Yield every entry of a run's folder except the machines' disks. Links are not followed."""
    for parent, folders, names in os.walk(folder):
        for name in (*folders, *names):
            with contextlib.suppress(FileNotFoundError):
                yield Path(parent, name), Path(parent, name).lstat()
        if MACHINES in folders:
            folders.remove(MACHINES)


def describe(seed: int, command: Sequence[str], started: datetime) -> RunInfo:
    """Describe this host and the installed versions."""
    return RunInfo(
        acked=metadata.version("acked"),
        commit=of_acked(),
        python=platform.python_version(),
        kernel=f"{platform.system()} {platform.release()}",
        distribution=_distribution(),
        packages=dict(_versions()),
        cores=os.cpu_count() or 1,
        seed=seed,
        command=tuple(command),
        started=started.astimezone(UTC).isoformat(timespec="seconds"),
    )


def info_of(folder: Path) -> RunInfo | None:
    """Return the content of a folder's `run.json`, or None if Acked did not create the folder."""
    try:
        return json_lines.read_record(folder / "run.json", RunInfo)
    except DamagedError:
        return None


def in_progress(folder: Path) -> bool:
    """Return whether a command still works in a folder. The kernel releases the lock of a killed command."""
    try:
        with lock_if_unused(folder) as free:
            return not free
    except OSError:
        return False


def ended(info: RunInfo, now: datetime) -> RunInfo:
    """Return `info` with the end of the run."""
    return msgspec.structs.replace(info, ended=now.astimezone(UTC).isoformat(timespec="seconds"))


def _unique(root: Path, stem: str) -> Path:
    for attempt in range(1, 1000):
        folder = root / (stem if attempt == 1 else f"{stem}-{attempt}")
        with contextlib.suppress(FileExistsError):
            folder.mkdir()
            return folder
    raise UsageError(f"{root}: a thousand runs called {stem} already; name another place with --results")


def _refuse_real_latest(root: Path) -> None:
    latest = root / LATEST
    if latest.exists() and not latest.is_symlink():
        raise UsageError(f"{latest}: not a link to the latest run; move it or name another --results")


def _distribution() -> str:
    try:
        return platform.freedesktop_os_release().get("PRETTY_NAME", "Linux")
    except OSError:
        return "unknown"


def _versions() -> Iterator[tuple[str, str]]:
    for package in PACKAGES:
        with contextlib.suppress(metadata.PackageNotFoundError):
            yield package, metadata.version(package)


_STATUS = ("git", "--no-optional-locks", "status", "--porcelain=v2", "--branch", "--untracked-files=no")
_DIFF = ("git", "--no-optional-locks", "diff-index", "--patch", "--binary", "--submodule=diff", "HEAD", "--")


def of_checkout(folder: Path) -> str:
    """Return the commit of the Git checkout around `folder`, or "". Changes add "-dirty" and their hash."""

    def git(argv: tuple[str, ...]) -> bytes:
        return subprocess.run(argv, cwd=folder, capture_output=True, timeout=30, check=True).stdout

    try:
        status = git(_STATUS)
        dirty = any(not line.startswith(b"#") for line in status.splitlines())
        changes = f"-dirty-{hashlib.sha256(git(_DIFF)).hexdigest()[:6]}" if dirty else ""
    except (OSError, subprocess.SubprocessError):
        return ""
    commit = re.search(rb"^# branch\.oid ([0-9a-f]{12})", status, re.MULTILINE)
    return commit[1].decode() + changes if commit else ""


@functools.cache
def of_acked() -> str:
    """Return the commit that Acked runs from or was installed from, or "" for a release."""
    top = Path(__file__).parents[3]
    if (top / ".git").exists():
        return of_checkout(top)
    origin = json.loads(metadata.distribution("acked").read_text("direct_url.json") or "{}")
    return str(origin.get("vcs_info", {}).get("commit_id", ""))[:12]
