from pathlib import Path

import pytest
from synthetic.catalogue import generated

from harness.cli import command_line

LOST = """\
{:type :invoke, :f :add, :value 0, :process 0, :time 10, :index 0}
{:type :ok, :f :add, :value 0, :process 0, :time 20, :index 1}
{:type :invoke, :f :read, :value nil, :process 0, :time 50, :index 4}
{:type :ok, :f :read, :value [], :process 0, :time 60, :index 5}
"""


@pytest.fixture
def acked(tmp_path, monkeypatch, capsys):
    """Call the command line in a folder of its own; return exit code, standard output and standard error."""
    monkeypatch.chdir(tmp_path)

    def run(*args):
        code = command_line.main(args)
        captured = capsys.readouterr()
        return code, captured.out, captured.err

    return run


def test_export_refuses_to_overwrite_an_existing_file_or_its_input(acked, tmp_path):
    (tmp_path / "h.edn").write_text(LOST)
    code, _, err = acked("export", "h.edn", "--to", "edn")
    assert (code, err) == (64, "acked: h.edn: already exists; name another file with --out\n")
    code, _, err = acked("export", "h.edn", "--to", "edn", "--out", "./h.edn")
    assert (code, err) == (64, "acked: h.edn: is the history itself; name another file with --out\n")
    assert (tmp_path / "h.edn").read_text() == LOST
    assert acked("export", "h.edn", "--to", "json")[1] == "h.json: 2 operations, as json\n"


def test_a_runs_history_is_exported_from_its_folder(acked, tmp_path):
    generated("history.jsonl", "counter")
    assert acked("export", ".", "--to", "json")[0] == 0
    assert Path("history.json").exists()
