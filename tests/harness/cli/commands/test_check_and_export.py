import json
from pathlib import Path

import pytest

from harness.cli import command_line


@pytest.fixture
def acked(tmp_path, monkeypatch, capsys):
    """Call the command line in a folder of its own; return exit code, standard output and standard error."""
    monkeypatch.chdir(tmp_path)

    def run(*args):
        code = command_line.main(args)
        captured = capsys.readouterr()
        return code, captured.out, captured.err

    return run


HISTORY = """\
{"format":"acked-history","version":1,"origin":{"utc":"2000-01-01T00:00:00.000Z","monotonic_ns":0}}
{"id":0,"process":6,"f":"append","args":["k",403],"call":10}
{"id":0,"return":20,"outcome":"ok","epoch":1,"offset":4,"node":"n1"}
{"id":1,"proc"""


def test_export_writes_the_history_of_a_run_as_edn_and_notes_an_incomplete_line(acked, tmp_path):
    Path("history.jsonl").write_text(HISTORY)
    code, out, _ = acked("export", ".")
    assert (code, out.splitlines()) == (0, [
        f"{tmp_path}/history.edn: 1 operation, as edn",
        "  note: the last line of the history is incomplete and was left out",
    ])  # fmt: skip
    assert Path("history.edn").read_text().splitlines() == [
        '{:type :invoke, :process 6, :f :append, :value ["k" 403], :node "n1", :time 10, :index 0}',
        '{:type :ok, :process 6, :f :append, :value ["k" 403], :node "n1", :time 20, :index 1}',
    ]
    code, out, _ = acked("export", "history.jsonl", "--to", "json", "--out", "h", "--json")
    assert (code, json.loads(out)["operations"]) == (0, 1)
    assert json.loads(Path("h").read_text().splitlines()[1])["type"] == "ok"


def test_export_refuses_to_overwrite_an_existing_file_or_its_input(acked, tmp_path):
    Path("history.jsonl").write_text(HISTORY)
    Path("history.edn").write_text("mine")
    code, _, err = acked("export", ".")
    assert (code, err) == (
        64,
        f"acked: {tmp_path}/history.edn: already exists; name another file with --out\n",
    )
    code, _, err = acked("export", ".", "--out", "./history.jsonl")
    assert (code, err) == (64, "acked: history.jsonl: is the history itself; name another file with --out\n")
    assert (Path("history.edn").read_text(), Path("history.jsonl").read_text()) == ("mine", HISTORY)


def test_export_refuses_a_directory_without_a_history(acked):
    code, _, err = acked("export", ".")
    assert (code, err) == (
        64,
        "acked: .: there is no history.jsonl; name the directory of a run that has started\n",
    )
