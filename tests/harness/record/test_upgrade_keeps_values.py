"""Every value that the releases since 0.7 have stored is still there after its record was read."""

import json
import zipfile
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from harness.batch.merge import bundles
from harness.batch.record import batch_directory
from harness.record import formats
from tests.support.releases import unpack
from tests.support.stored_shapes import FILES, RESULTS

RENAMED = {"rpo_operations": "operations", "first": "seed"}
"""The new names of old fields. A field needs an entry only if its value is true or 1 somewhere in the archives."""

REPLACED = {
    "format": "the number of the format",
    "generated": "the kind of the test case",
    "in_matrix": "the kind of the test case",
    "knows_mode": "the mode of the test case",
    "needs_failover": "a field of each scenario's description",
    "notes.title": "a heading that the conclusion adds",
    "notes.limits_result": "a flag that the conclusion adds",
    "since_last_run.title": "a heading that reports write from `previous`",
    "since_last_run.lines": "the sentences that reports write from `changes`",
    "batch.json.plan": "the same field of progress.json",
    "batch.json.harness": "the same field of progress.json",
    "batch.json.started": "the same field of progress.json",
    "test_cases.build": "the system and the version of a run in the journal",
    "test_cases.last_run": "the time of a run in the journal",
}
"""The old fields whose values a current record lacks, with what replaces them. A prefix names the parent."""

DERIVED_SECTIONS = ("Combinations", "Changes")
"""The titles of the stored sections that reports now write from the values beside them."""


@pytest.fixture(autouse=True, params=["release_0_7", "release_0_8", "release_0_9"])
def _release(request, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    unpack(request.param)


def values(record, name="") -> Iterator[tuple[str, object]]:
    """Yield each value in a JSON document with the name of its field, except for empty values."""
    if name == "sections" and isinstance(record, dict) and record["title"].startswith(DERIVED_SECTIONS):
        return
    if name == "summary" and isinstance(record, str):  # the field `applies` of a check says the same
        record = record.removeprefix("not applicable: ")
    if isinstance(record, dict):
        for key, value in record.items():
            if key not in REPLACED and f"{name}.{key}" not in REPLACED:
                yield from values(value, key)
    elif isinstance(record, list):
        for element in record:
            yield from values(element, name)
    elif record:
        yield RENAMED.get(name, name), record


def dropped(stored, read):
    """Return the stored values that a record lacks. A value other than true and 1 may have another name."""
    kept = set(values(json.loads(msgspec.json.encode(read, enc_hook=str))))
    distinctive = {value for _, value in kept if value != 1}
    return {(name, value) for name, value in set(values(stored)) - kept if value not in distinctive}


def lines(content):
    return [json.loads(line) for line in content.splitlines()]


def test_a_conversion_that_drops_a_value_is_noticed():
    stored = {"runs": [{"lost": 3, "hung": True, "name": "a"}], "finished": True}
    assert dropped(stored, {"losses": {"count": 3}, "finished": True}) == {("hung", True), ("name", "a")}


def test_each_json_file_is_read_whole():
    not_read_alone = ("progress.json", "contract.json")  # Acked never reads the latter
    paths = [path for path in sorted(Path().rglob("*.json")) if path.name not in not_read_alone]
    assert len(paths) > 10
    for path in paths:
        stored = json.loads(path.read_bytes())
        if path.name == "batch.json":
            kind = RESULTS[stored["command"]]
        else:
            (kind,) = (kind for pattern, kind in FILES.items() if path.match(pattern))
        assert dropped({path.name: stored}, formats.read(path, kind)) == set(), path


def test_each_log_of_injections_is_read_whole():
    paths = sorted(Path().rglob("injections.jsonl"))
    assert paths
    for path in paths:
        injections = [injection for _, injection in formats.read_lines(path, FILES[path.name])]
        assert dropped(lines(path.read_bytes()), injections) == set(), path


def test_each_batch_is_read_whole():
    paths = sorted(Path().rglob("progress.json"))
    assert paths
    for path in paths:
        batch = batch_directory.read(path.parent)
        journal = lines(path.with_name("journal.jsonl").read_bytes())
        assert (len(batch.runs), batch.damaged) == (len(journal), ())
        assert dropped([json.loads(path.read_bytes()), journal], batch) == set(), path
        runs = {run.summary.name: run for run in batch.runs}
        for entry in journal:
            assert dropped(entry, runs[entry["summary"]["name"]]) == set(), path


def test_each_bundle_is_read_whole():
    paths = sorted(Path().rglob("*.zip"))
    assert paths
    for path in paths:
        bundle = bundles.read(path)
        copies = {str(name): content for name, content in bundle.run_files()}
        with zipfile.ZipFile(path) as archive:
            stored = [json.loads(archive.read("shard.json")), lines(archive.read("journal.jsonl"))]
            assert dropped(stored, (bundle.header, bundle.runs)) == set(), path
            for name in (name for name in archive.namelist() if name.endswith("results.json")):
                assert dropped(json.loads(archive.read(name)), json.loads(copies[name])) == set(), name
