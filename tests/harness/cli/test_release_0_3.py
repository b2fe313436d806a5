"""A name of release 0.3 gets an error that names its replacement, and a recording of 0.3 is left unchanged."""

import shutil
from pathlib import Path

import pytest

from harness import renamed
from harness.cli import command_line

pytest_plugins = ["pytester"]

SCENARIO = "name: x\nmode: sync\nnodes: 3\nbackend: sim\n"
PLAN = "name: p\nbudget: 1m\nmatrix:\n  - {scenarios: [x.yaml], backend: sim}\n"


@pytest.fixture(autouse=True)
def _working_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("x.yaml").write_text(SCENARIO)
    Path("plan.yaml").write_text(PLAN)


def error_of(capsys: pytest.CaptureFixture[str], command: str) -> str:
    """Run an invalid command line, and return its one-line error message."""
    assert command_line.main(command.split()) == 64
    (line,) = capsys.readouterr().err.splitlines()
    return line


@pytest.mark.parametrize(
    ("command", "replacement"),
    [
        ("verify --machines sim", "--backend"),
        ("run x.yaml --machines=sim", "--backend"),
        ("fuzz --machines sim", "--backend"),
        ("nightly plan.yaml --machines sim", "--backend"),
        ("cluster clean --machines ssh", "--backend"),
        ("verify --failure primary-paused", "--scenario"),
        ("verify --case primary-paused", "--scenario"),
        ("run x.yaml --folder out", "--directory"),
        ("nightly plan.yaml --night 1", "--name"),
        ("verify --fail-on violated", "failed"),
        ("list machines", "backends"),
        ("list cases", "scenarios"),
        ("list faults flush-hold", "'flush-stall'"),
        ("verify --backend sim --scenario primary-lost", "'primary-destroyed'"),
        ("verify --backend sim --scenario primary-cut-off", "'primary-isolated'"),
        ("verify --backend sim --fault flush-hold", "'flush-stall'"),
        ("fuzz --fault flush-hold", "'flush-stall'"),
        ("run x.yaml --set machines=sim", "'backend'"),
    ],
)
def test_an_old_option_or_value_names_its_replacement(capsys, command: str, replacement: str) -> None:
    assert f"renamed to {replacement} in release 0.4" in error_of(capsys, command)


@pytest.mark.parametrize("command", ["verify --backend sim --fault", "fuzz --fault", "list faults"])
@pytest.mark.parametrize("old,new", renamed.REMOVED_FAULTS.items())
def test_a_removed_fault_names_the_most_similar_one(capsys, command: str, old: str, new: str) -> None:
    assert f"the most similar fault is '{new}'" in error_of(capsys, f"{command} {old}")


def test_a_replacement_is_named_only_if_the_command_has_it(capsys) -> None:
    assert "No such option" in error_of(capsys, "doctor --failure primary-paused")


@pytest.mark.parametrize(
    ("command", "text", "replacement"),
    [
        ("run", SCENARIO + "machines: sim", "backend"),
        ("run", SCENARIO + "promise: no acknowledged write is lost", "guarantee"),
        ("run", SCENARIO + "drawn: true", "generated"),
        ("run", SCENARIO + "faults: [{flush-hold: {}, at_s: 1}]", "flush-stall"),
        ("run x.yaml --system", "timers: {}", "timeouts"),
        ("run x.yaml --system", "folder: .", "directory"),
        ("nightly", PLAN + "  - {scenarios: [primary-paused], machines: [sim]}", "backend"),
        ("nightly", PLAN + "  - {failures: all}", "scenarios"),
        ("nightly", PLAN + "  - {drawn: all}", "generated"),
        ("nightly", PLAN + "  - {scenarios: [textbook]}", "examples"),
        ("nightly", PLAN + "  - {scenarios: [primary-lost]}", "primary-destroyed"),
        ("nightly", PLAN + "keep: {nights: 3d}", "nightly_runs"),
    ],
)
def test_an_old_field_names_its_replacement(capsys, command: str, text: str, replacement: str) -> None:
    Path("old.yaml").write_text(text)
    error = error_of(capsys, f"{command} old.yaml")
    assert "old.yaml:" in error
    assert f"renamed to '{replacement}' in release 0.4" in error


def test_an_old_field_of_a_known_finding_names_its_replacement(capsys) -> None:
    Path("known.yaml").write_text("known:\n  - {finding: a/b/c, cells: x, issue: DB-1, reason: It is known.}")
    Path("plan.yaml").write_text(PLAN + "known: known.yaml")
    assert "renamed to 'test_cases' in release 0.4" in error_of(capsys, "nightly plan.yaml")


def test_the_old_option_of_the_pytest_plugin_names_its_replacement(pytester: pytest.Pytester) -> None:
    result = pytester.runpytest_subprocess("-p", "harness.testing.plugin", "--acked-machines=sim")
    assert result.ret == pytest.ExitCode.USAGE_ERROR
    assert "renamed to --acked-backend" in result.stderr.str()


@pytest.mark.parametrize(
    "command",
    [
        "check old/run",
        "check old/run/scenario.json",
        "export old/run",
        "check old/batch",
        "verify --backend sim --resume old/batch",
        "verify --backend sim --resume old/run",
        "nightly plan.yaml --resume old/batch",
        "nightly plan.yaml --results old",
        "nightly plan.yaml --results old --name batch",
    ],
)
def test_an_old_recording_is_refused_and_left_unchanged(capsys, command: str) -> None:
    def contents() -> dict[Path, bytes | bool]:
        return {path: path.is_file() and path.read_bytes() for path in Path("old").rglob("*")}

    shutil.copytree(Path(__file__).with_name("recorded_by_0_3"), "old")
    before = contents()
    assert "Acked 0.3 recorded this directory" in error_of(capsys, command)
    assert contents() == before
