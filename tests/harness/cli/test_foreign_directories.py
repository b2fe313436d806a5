"""A directory in a format that this release does not know gets an error, and is left unchanged."""

import json
from pathlib import Path

import pytest

from harness.cli import command_line

FILES = {
    "plan.yaml": "budget: 1m\nmatrix: [{scenarios: [primary-paused], modes: [sync], backend: sim}]",
    "foreign/run/scenario.json": json.dumps({"name": "x", "mode": "sync", "nodes": 3, "hosts": "sim"}),
    "foreign/run/history.jsonl": "",
    "foreign/run/report.html": "a report",
    "foreign/batch/state.json": "{}",
}


@pytest.mark.parametrize(
    ("command", "code", "message"),
    [
        ("check foreign/run", 3, "unknown field `hosts`"),
        ("check foreign/run --trust", 3, "unknown field `hosts`"),
        ("check foreign/batch", 64, "not the directory of a run"),
        ("verify --backend sim --scenario primary-paused --resume foreign/batch", 64, "not empty"),
        ("nightly plan.yaml --resume foreign/batch", 64, "not a nightly run"),
        ("nightly plan.yaml --results foreign --name batch", 64, "not the directory of a nightly run"),
    ],
)
def test_a_foreign_directory_is_refused_and_left_unchanged(
    tmp_path, monkeypatch, capsys, *, command: str, code: int, message: str
) -> None:
    monkeypatch.chdir(tmp_path)
    for name, text in FILES.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)
    assert command_line.main(command.split()) == code
    assert message in capsys.readouterr().err.splitlines()[-1]
    contents = {str(path): path.read_text() for path in Path("foreign").glob("*/*")}
    assert contents == {name: text for name, text in FILES.items() if name != "plan.yaml"}
