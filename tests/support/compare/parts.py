"""The four parts of the comparison. Each runs commands of one commit, and yields their results as named texts."""

import hashlib
import json
import re
import shutil
import tarfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from harness.record import formats, upgrade
from tests.support.compare.commits import CACHE, INPUTS, OUTPUT_FILE, ROOT, CannotCompare, Commit

Texts = Iterator[tuple[str, str]]

_ARCHIVE = ROOT / "tests/checkers/durability/recorded_losses.tar.xz"
_REPORTS = ("batch.json", "summary.md", "junit.xml", "report.html")
_RESULT = "results/batch"
"""Where a command keeps its batch or its run, relative to its working directory."""

_USUAL_SYSTEMS = ("postgresql", "mariadb", "redis", "etcd")
_OTHER_SYSTEMS = (
    *("patroni", "mysql", "galera", "valkey", "mongodb", "nats"),
    *("zookeeper", "sqlite", "litestream", "mirror"),
)

_VARIABLE_TEXT = {
    re.escape(str(CACHE)) + r"(/[0-9a-f]{12})+": "CACHE",
    r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d[\d:.+]*Z?( to \d\d:\d\d)?": "DATE",
    r"(?m)^\.seconds = .*": ".seconds = DURATION",
    r"(?m) in( \d+[hms])+$| in \d+:\d\d:\d\d": " in DURATION",
}
"""Patterns for the text that differs between two executions of the same command, with their replacements."""


class Inputs(NamedTuple):
    """What both commits are given."""

    recorder: Commit
    """The commit whose simulated runs and journals both commits read."""
    complete: bool
    recorded: Sequence[Path]
    """Directories with further recorded runs."""
    only: str
    """A regular expression that the name of a command or of a run must contain."""
    with_digests: bool
    """Whether the digests of simulations are comparable. They include `results.json`, and thus its format."""

    def select[T](self, named: Mapping[str, T]) -> dict[str, T]:
        """Return the items whose names are selected."""
        return {name: item for name, item in named.items() if re.search(self.only, name)}


def plans(commit: Commit, inputs: Inputs) -> Texts:
    """Yield the scenarios that each command plans, and its result if none of them runs."""
    commands = {
        "reference": ["verify", "--full"],
        "reference-quick": ["verify", "--quick"],
        "reference-five-nodes": ["verify", "--nodes", "5", "--backend", "sim"],
        "reference-vagrant": ["verify", "--no-quick", "--backend", "vagrant"],
    }
    systems = (*_USUAL_SYSTEMS, *_OTHER_SYSTEMS) if inputs.complete else _USUAL_SYSTEMS
    for system in systems:
        commands[system] = ["verify", "--system", system]
    commands["sqlite-one-node"] = ["verify", "--system", "sqlite", "--nodes", "1"]
    for plan in (*sorted(commit.source.glob(".ci/*.yaml")), INPUTS / "nightly-databases.yaml"):
        commands[plan.stem] = ["nightly", str(plan)]
    for name, command in inputs.select(commands).items():
        directory = _without_runs(commit, command)
        yield from _reports(commit, name, directory, ["batch.json"])
        if (directory / "scenarios.json").exists():
            for scenario in _load(directory / "scenarios.json"):
                identity = " ".join(
                    scenario.get(field, "") for field in ("name", "system", "mode", "backend")
                )
                yield f"{name}: {identity}", _format(_upgraded(commit, directory / "scenario.json", scenario))


def simulations(commit: Commit, inputs: Inputs) -> Texts:
    """Yield the result of each simulated run, and the digests. For runs that keep files, show which differ."""
    for name, command in _simulated_batches(inputs).items():
        batch = _simulate(commit, command)
        digests = []
        for line in (batch / "journal.jsonl").read_text().splitlines():
            entry = _upgraded(commit, batch / "journal.jsonl", json.loads(line))
            run_name = f"{entry['summary']['name']}, seed {entry['summary']['seed']}"
            digests.append(f"{run_name}: {entry.pop('digest', '')}")
            del entry["started"], entry["seconds"]
            yield f"{name}: {run_name}", _format(entry)
        if inputs.with_digests:
            yield f"{name}: digests", "\n".join(sorted(digests))
        for run in _runs_below(batch):
            log = run / "injections.jsonl"
            injections = [_upgraded(commit, log, json.loads(line)) for line in log.read_text().splitlines()]
            yield f"{name}: {run.name}/injections.jsonl", _format(injections)
        for pattern in ("history.jsonl", "steps.jsonl", "evidence/*", "logs/*/*"):
            paths = sorted(filter(Path.is_file, batch.rglob(pattern)))
            hashes = [
                f"{path.relative_to(batch)}: {hashlib.sha256(path.read_bytes()).hexdigest()}"
                for path in paths
            ]
            yield f"{name}: {pattern}", "\n".join(hashes)


def analyses(commit: Commit, inputs: Inputs) -> Texts:
    """Yield what `acked check` concludes from each recorded run."""
    runs = {f"archive/{run.name}": run for run in _archived_runs()}
    runs = inputs.select(runs)
    for name, command in _simulated_batches(inputs).items():
        runs |= {f"{name}/{run.name}": run for run in _runs_below(_simulate(inputs.recorder, command))}
    if not inputs.complete:
        runs = dict(list(runs.items())[::3])
    for directory in inputs.recorded:
        runs |= {str(run): run for run in _runs_below(directory)}
    for name, run in runs.items():
        directory = commit.run(
            ["check", _RESULT, "--trust", "--json", "--time-limit", "600"],
            prepare=partial(_copy, run),
            variant=f"{run} {(run / 'history.jsonl').stat().st_mtime_ns}",
        )
        yield from _reports(commit, name, directory, ["summary.md"])


def conclusions(commit: Commit, inputs: Inputs) -> Texts:
    """Yield the reports of each batch when it is resumed after its last run, and when it is checked."""
    for name, command in _simulated_batches(inputs).items():
        batch = _simulate(inputs.recorder, command)
        own_batch = _without_runs(commit, command) / _RESULT
        resumed = commit.run(
            _with_destination(command), prepare=partial(_adopt, batch, own_batch), variant=str(batch)
        )
        yield from _reports(commit, f"{name} resumed", resumed, _REPORTS)
        killed = commit.run(["check", _RESULT, "-v"], prepare=partial(_copy, batch), variant=str(batch))
        yield from _reports(commit, f"{name} killed", killed, ["summary.md"])


PARTS: Mapping[str, Callable[[Commit, Inputs], Texts]] = {
    "P": plans,
    "S": simulations,
    "R": analyses,
    "B": conclusions,
}


def _simulated_batches(inputs: Inputs) -> dict[str, list[str]]:
    verify = ["verify", "--backend", "sim"]
    fuzz = ["fuzz", "--no-shrink", "--seed", "1"]
    batches = {
        "modes": [*verify, "--scenario", "primary-isolated"],
        "failed": [*verify, "--mode", "async", "--scenario", "flush-pending", "--expect-no-loss"],
        "one-mode": [*verify, "--mode", "semi_sync"],
        "known-bad": [
            *(*verify, "--system", f"{INPUTS}/known_bad.py:KnownBadStore", "--scenario", "primary-restarts"),
            *("--mode", "async", "--mode", "sync"),
        ],
        "fuzz": [*fuzz, "--seeds", "12"],
        "nightly": ["nightly", str(INPUTS / "nightly-simulated.yaml")],
    }
    if inputs.complete:
        batches["matrix"] = verify
        batches["long-fuzz"] = [*fuzz, "--seeds", "200"]
    return inputs.select(batches)


def _with_destination(command: Sequence[str]) -> list[str]:
    """Return a command that starts or resumes the batch in `_RESULT`. With one job, the journal has one order."""
    results, name = _RESULT.split("/")
    destination = ["--name", name] if command[0] == "nightly" else ["--resume", _RESULT]
    return [*command, "--results", results, *destination, "--jobs", "1", "--verbose"]


def _simulate(commit: Commit, command: Sequence[str]) -> Path:
    """Return the directory of a finished batch. Raises CannotCompare if the command did not finish one."""
    directory = commit.run(_with_destination(command))
    if not (directory / _RESULT / "batch.json").exists():
        raise CannotCompare(
            f"{commit.name}: `acked {command[0]}` saved no result; see {directory / OUTPUT_FILE}"
        )
    return directory / _RESULT


def _without_runs(commit: Commit, command: Sequence[str]) -> Path:
    return commit.run(_with_destination(command), launcher=[str(INPUTS / "without_runs.py")])


def _archived_runs() -> list[Path]:
    directory = CACHE / f"archive-{_ARCHIVE.stat().st_mtime_ns}"
    if not directory.exists():
        with tarfile.open(_ARCHIVE) as archive:
            for member in archive:
                path = directory / member.name
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_bytes(archive.extractfile(member).read())
    return _runs_below(directory)


def _runs_below(directory: Path) -> list[Path]:
    return sorted(history.parent for history in directory.rglob("history.jsonl"))


def _copy(original: Path, directory: Path) -> None:
    """Copy a run or a batch without its own reports, so that a report that is not written again is noticed."""
    shutil.copytree(original, directory / _RESULT, symlinks=True)
    for name in _REPORTS:
        (directory / _RESULT / name).unlink(missing_ok=True)


def _adopt(batch: Path, own_batch: Path, directory: Path) -> None:
    """Copy a batch, and give it the fingerprints of `own_batch`. A commit resumes only the batches of its code."""
    _copy(batch, directory)
    own_record = _load(own_batch / "progress.json")
    record = _load(batch / "progress.json") | {key: own_record[key] for key in ("digest", "tested")}
    (directory / _RESULT / "progress.json").write_text(json.dumps(record))


def _reports(commit: Commit, name: str, directory: Path, files: Sequence[str]) -> Texts:
    """Yield the output of a command, and those of the `files` that it has written."""
    exit_code, _, output = (directory / OUTPUT_FILE).read_text().partition("\n")
    yield f"{name}: output", f"{exit_code}\n{_readable_output(commit, output)}"
    for path in filter(Path.exists, (directory / _RESULT / file for file in files)):
        if path.suffix == ".json":
            yield f"{name}: {path.name}", _format(_upgraded(commit, path, _load(path)))
        else:
            yield f"{name}: {path.name}", _mask(path.read_text())


def _readable_output(commit: Commit, text: str) -> str:
    try:
        printed = json.loads(text)
    except ValueError:
        return _mask(text)
    is_summary_of_run = "checks" in printed
    if is_summary_of_run and commit.format < formats.FORMAT:
        printed = upgrade.run.summary(upgrade.completion.outcome(printed))
    return _format(printed)


def _upgraded(commit: Commit, path: Path, record: dict[str, Any]) -> dict[str, Any]:
    """Convert a record from the file `path` to the format of the working tree, without the format's number."""
    fields = {name: value for name, value in record.items() if name != "format"}
    if commit.format >= formats.FORMAT:
        return fields
    return upgrade.conversion_for(path.name, formats.files_beside(path))(fields)


def _format(value: Any) -> str:
    return _mask("\n".join(_flatten("", value)))


def _flatten(path: str, value: Any) -> Iterator[str]:
    """Yield one line for each value in a JSON document. It has no list indexes, which an insertion would shift."""
    if isinstance(value, dict) and value:
        for key in sorted(value):
            yield from _flatten(f"{path}.{key}", value[key])
    elif isinstance(value, list) and value:
        for element in value:
            yield from _flatten(f"{path}[]", element)
    else:
        yield f"{path} = {json.dumps(value, ensure_ascii=False)}"


def _mask(text: str) -> str:
    for pattern, replacement in _VARIABLE_TEXT.items():
        text = re.sub(pattern, replacement, text)
    return text


def _load(path: Path) -> Any:
    return json.loads(path.read_bytes())
