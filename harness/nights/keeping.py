"""Prunes the folders of runs by the plan's policy, and removes whole nights in the end.

When room is short, runs that passed go first. Repetitions of a failure go next, then the examples of known
findings, and last the newest example of each other failure.
"""

import functools
from collections.abc import Hashable, Iterator, Sequence
from datetime import datetime
from pathlib import Path

from harness import files, ownership
from harness.nights import night_folder, opening
from harness.nights.known import KnownFinding
from harness.nights.night_folder import CELLS
from harness.nights.plan import KeepPolicy, NightPlan
from harness.nights.records import Night, NightRun
from harness.nights.states import CellState, state_of, violations
from harness.ownership import Manifest
from harness.record import pruning, run_folder
from harness.record.pruning import KeptRun
from harness.record.summary import AGAIN
from harness.scratch import remove_abandoned, unheld
from harness.verdict import Verdict


def run_name(cell: str, seed: int) -> str:
    """Return the name of a run's folder."""
    return f"{cell}-s{seed}"


def tries_of(night: Path, cell: str, seed: int) -> Iterator[Path]:
    """Yield the folders that the first and the second try of a run use."""
    for suffix in ("", AGAIN):
        yield night / CELLS / (run_name(cell, seed) + suffix)


def discard(night: Manifest, folder: Path) -> None:
    """Remove the folder of a try and the files beside it, unless the folder is in use or holds foreign files."""
    if folder.parent not in night or folder not in night:
        return
    with files.storing(folder):
        if folder.is_dir() and any(folder.iterdir()):
            pruning.remove(folder)
        if not any(folder.glob("*")):
            for suffix in ("", ".yaml", ".stdout", ".stderr"):
                night.remove(folder.with_name(folder.name + suffix))


def prune_all(root: Path, plan: NightPlan, now: datetime) -> None:
    """Prune the runs of the plan's nights in `root`. This needs no room on the disk."""
    keeper = Keeper(plan.keep, plan.known)
    with opening.locked(root, "shared", wait=True):
        for folder in night_folder.nights_in(root):
            if plan.made(night := night_folder.read(folder)):
                keeper.add_night(folder, night)
        keeper.prune(now)


class Keeper:
    """Knows the folders of the runs of all nights, and removes those that the policy does not keep.

    A copy of a night is the user's, and is left out. Shards may prune the same folders, so the caller of
    each method holds the lock "shared".
    """

    def __init__(self, policy: KeepPolicy, known: Sequence[KnownFinding] = ()) -> None:
        self._policy, self._known = policy, known
        self._excused: set[Path] = set()
        self._kept: dict[Path, tuple[KeptRun, Hashable]] = {}
        """Each folder, with what identifies its failure."""
        self._nights: set[Path] = set()

    def add_night(self, folder: Path, night: Night) -> None:
        """Take in the folders of a night. If the night is over, that includes what a crash left behind."""
        if not (manifest := Manifest(folder)).original:
            return
        self._nights.add(folder)
        for run in night.runs:
            self.add_run(folder, run)
        remove_abandoned(folder)
        with unheld(folder) as over:
            if over and (folder / CELLS).is_dir() and folder / CELLS in manifest:
                run_folder.remove_leftovers(folder / CELLS)
                for path in (folder / CELLS).iterdir():
                    if path not in self._kept and path in manifest and path.is_dir():
                        self._kept[path] = pruning.describe(path, night.started), None

    def add_run(self, night: Path, run: NightRun) -> None:
        """Take in the folders of a run."""
        for path in tries_of(night, run.cell, run.summary.seed):
            if night in self._nights and path.is_dir() and not path.is_symlink():
                failure = run.cell, frozenset(cause.key for cause in violations(run))
                self._kept[path] = pruning.describe(path, run.started), failure
                if state_of([run], self._known) is CellState.KNOWN:
                    self._excused.add(path)

    def prune(self, now: datetime) -> None:
        """Remove the runs that are too old, and then as many more as the size limit demands."""
        kept = sorted(self._kept.items(), key=lambda item: item[1][0].started)
        examples = {failure: path for path, (run, failure) in kept if run.verdict is not Verdict.HOLDS}

        def worth(path: Path) -> tuple[bool, ...]:
            run, failure = self._kept[path]
            failed = run.verdict is not Verdict.HOLDS
            limit_s = self._policy.failed_s if failed else self._policy.passed_s
            young = (now - run.started).total_seconds() < limit_s
            wanted = young and run.size_bytes <= self._policy.size_bytes  # else it would push out all others
            example = examples.get(failure) == path
            return wanted, failed, example, path not in self._excused, run.verdict is Verdict.VIOLATED

        manifest_of = functools.cache(Manifest)
        excess = sum(run.size_bytes for run, _ in self._kept.values()) - self._policy.size_bytes
        for path in sorted((path for path, _ in kept), key=worth):
            if excess <= 0 and worth(path)[0]:
                break
            discard(manifest_of(path.parents[1]), path)
            excess -= self._kept.pop(path)[0].size_bytes

    def forget(self, folder: Path, now: datetime) -> None:
        """Remove a night if it is too old and not in use. Files that Acked did not make stay."""
        shards = night_folder.shards_in(folder)
        if not shards or any((now - each.updated).total_seconds() < self._policy.nights_s for each in shards):
            return
        with files.storing(folder), unheld(folder) as over:
            if not over or not (manifest := Manifest(folder)).original:
                return
            for path in list(folder.glob(f"{CELLS}/*")):
                discard(manifest, path if path.is_dir() else path.with_suffix(""))
                self._kept.pop(path, None)
            # The shards go late, because without them no later start would continue the removal.
            for path in sorted(
                folder.iterdir(),
                key=lambda path: (path.name.endswith(ownership.FILE), path.match(night_folder.SHARDS)),
            ):
                if path.name != CELLS or not any(path.glob("*")):
                    manifest.remove(path)
            if not any(folder.iterdir()):
                folder.rmdir()
