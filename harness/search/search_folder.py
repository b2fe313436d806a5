"""The folder of a search, from which the search can be resumed.

campaign.json       the plan
outcomes.jsonl      one line for each seed, in order
findings/           for the first seed of each finding:
  seed-N.yaml       the shrunk scenario
  seed-N.txt        its sequence chart
  seed-N-shrunk/    its run
  seed-N/           the original run
  seed-N.json       the finding
cells/seed-N/       each violated or failed run on real machines
errors/seed-N.yaml  each scenario with which the harness failed
fuzz.json           the result, as `acked fuzz --json` prints it
"""

import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from harness import files
from harness.errors import UsageError
from harness.history import json_lines
from harness.scenario import scenario_file
from harness.search.attempts import Try, TryResult, TrySummary
from harness.search.drawn_scenarios import Aim
from harness.search.findings import SearchFinding
from harness.search.worker import Counterexample
from harness.verdict import Verdict

FILE: Final = "campaign.json"
OUTCOMES: Final = "outcomes.jsonl"
FINDINGS: Final = "findings"
CELLS: Final = "cells"
ERRORS: Final = "errors"
RESULT: Final = "fuzz.json"
FORMAT: Final = 2


class SearchPlan(Struct, frozen=True, kw_only=True):
    """The aim of a search and its limits: `seeds` seeds from `first` on, within `time_s`. None is no limit."""

    aim: Aim
    first: int
    seeds: int | None
    time_s: float | None
    format: int = FORMAT


class _Line(TrySummary, frozen=True, kw_only=True, omit_defaults=True):
    """A line of `outcomes.jsonl`. `at_s` is the search's total running time when it wrote the line."""

    at_s: float = 0.0


class SearchFolder:
    """An open folder of a search; raises UsageError for another kind of folder, DamagedError for a damaged one."""

    def __init__(self, path: Path) -> None:
        if not (path / FILE).exists():
            raise UsageError(f"{path}: not the folder of a search: it has no {FILE}")
        self.path = path
        self.plan = json_lines.read_record(path / FILE, SearchPlan)
        if self.plan.format != FORMAT:
            raise UsageError(f"{path / FILE}: format {self.plan.format}; Acked resumes only format {FORMAT}")
        self.recorded = {line.seed: line for line in _read_lines(path / OUTCOMES)}
        """The seeds that finished before the search was resumed."""
        self.spent_s = max((line.at_s for line in self.recorded.values()), default=0.0)
        """How long the search ran before it was resumed."""
        self._began = time.monotonic()

    @classmethod
    def begin(cls, path: Path, plan: SearchPlan) -> "SearchFolder":
        """Begin a search in an empty folder."""
        files.write_json(path / FILE, plan)
        files.write(path / OUTCOMES, b"")
        return cls(path)

    def known(self, request: Try) -> TryResult | None:
        """Return the recorded result of a try, if there is one."""
        line = self.recorded.get(request.seed)
        return None if line is None else TryResult(scenario=request.scenario, **_fields(line))

    def add(self, result: TryResult) -> None:
        """Record a result. If the harness failed, save the scenario too."""
        line = _Line(at_s=round(self.spent_s + time.monotonic() - self._began, 1), **_fields(result))
        with files.storing(self.path), (self.path / OUTCOMES).open("ab") as outcomes:
            outcomes.write(msgspec.json.encode(line) + b"\n")
        if result.verdict is Verdict.ERROR:
            scenario = scenario_file.dump(result.scenario).encode()
            _unpack({f"seed-{result.seed}.yaml": scenario}, self.path / ERRORS)

    def save(self, finding: SearchFinding, example: Counterexample) -> SearchFinding:
        """Save a finding with its counterexample, and return the finding with the paths filled in."""
        stem = self.path / FINDINGS / f"seed-{finding.seed}"
        _unpack(example.first_run, stem)
        _unpack(example.run, Path(f"{stem}-shrunk"))
        texts = {".txt": example.chart, ".yaml": scenario_file.dump(example.shrunk.scenario)}
        _unpack({stem.name + suffix: text.encode() for suffix, text in texts.items() if text}, stem.parent)
        files.write_json(stem.with_suffix(".json"), self._with_paths(finding))
        return self._with_paths(finding)

    def saved(self, seed: int) -> SearchFinding | None:
        """Return the saved finding of a seed, if any. Its paths are correct even if the folder has moved."""
        path = self.path / FINDINGS / f"seed-{seed}.json"
        return self._with_paths(json_lines.read_record(path, SearchFinding)) if path.exists() else None

    def _with_paths(self, finding: SearchFinding) -> SearchFinding:
        stem = self.path / FINDINGS / f"seed-{finding.seed}"
        run = self.path / CELLS / stem.name if finding.repeated == 0 else f"{stem}-shrunk"
        chart = f"{stem}.txt" if finding.repeats is None else None
        return replace(finding, file=f"{stem}.yaml", run=str(run), chart=chart)


def _fields(summary: TrySummary) -> dict[str, Any]:
    return {name: getattr(summary, name) for name in TrySummary.__struct_fields__}


def _read_lines(path: Path) -> list[_Line]:
    """Read the recorded results. A torn last line is removed from the file."""
    text = path.read_bytes() if path.exists() else b""
    whole = text[: text.rfind(b"\n") + 1]
    if whole != text:
        files.write(path, whole)
    return [line for _, line in json_lines.read(path, _Line)] if whole else []


def _unpack(contents: Mapping[str, bytes], folder: Path) -> None:
    with files.storing(folder):
        for name, data in contents.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            files.write(folder / name, data)
