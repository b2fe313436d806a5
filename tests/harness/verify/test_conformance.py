"""`acked system check` names the mistake of a wrong adapter, and passes the adapter once it is fixed."""

import json
from pathlib import Path

import pytest

from harness.cli import command_line
from nodes.systems import reference

pytestmark = pytest.mark.slow

ADAPTERS = Path(__file__).parents[2] / "support/fakes/wrong_adapters.py"


@pytest.mark.parametrize(
    ("adapter", "step", "words"),
    [
        ("ShortTimeout", "timeouts", "but the longest of the `timeouts` is 0.5 s"),
        ("NoTimeout", "timeouts", "but `timeouts` is empty"),
        ("TextAsEpoch", "start", "invalid NodeStatus: Expected `int`, got `str` - at `$.epoch`"),
        ("Slow", None, ""),
        ("RoutedByStatus", None, ""),
        ("EagerPeek", "waiting", "set `peek_shows_pending_writes`"),
        ("DeclaredEagerPeek", None, ""),
        ("EagerGet", "waiting", "set `visibility` to `on_apply`"),
        ("EagerStore", None, ""),
        ("Manual", None, ""),
        ("Backwards", "order", "but they are -1 and 1"),
        ("NeverBehind", "order", "but they are 1 and 0"),
        ("NeverHandsOver", "switchover", "no node has taken over"),
        ("HangsAfterStop", "stop", "s; no status from n"),
        ("NeverAdds", "membership", "there is no such command"),
        ("StaleBackups", "restore", "the restored data lacks"),
        ("Raises", "version", f"KeyError: 'n1' (in `version`, {ADAPTERS}:"),
        ("NeverReturns", "cancel", f"`status` has ignored its cancellation, and waits at {ADAPTERS}:"),
        ("SpoiltConnection", "cancel", "after calls were cancelled (no status from n3"),
    ],
)
def test_only_the_step_with_the_mistake_is_wrong(
    adapter: str, step: str | None, words: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    options = ["--set", "backend=sim", "--json", "--results", str(tmp_path)]
    code = command_line.main(["system", "check", f"{ADAPTERS}:{adapter}", "--in-process", *options])
    wrong = [each for each in json.loads(capsys.readouterr().out)["steps"] if each["state"] == "wrong"]
    assert (code, [each["step"] for each in wrong]) == ((1, [step]) if step else (0, []))
    assert all(words in each["detail"] for each in wrong)


@pytest.mark.parametrize(("failover", "state"), [("automatic", "ok"), ("manual", "missing")])
def test_compare_is_missing_only_if_an_operator_fails_over(
    failover: str, state: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    options = ["--set", "backend=sim", "--set", f"settings.failover={failover}", "--results", str(tmp_path)]
    source = Path(reference.__file__).read_text()
    adapter = tmp_path / "without_compare.py"
    adapter.write_text(source.replace("api.LogComparison,", "").replace("def compare(", "def _compare("))
    command_line.main(["system", "check", f"{adapter}:ReferenceSystem", "--in-process", "--json", *options])
    steps = json.loads(capsys.readouterr().out)["steps"]
    assert [step["state"] for step in steps if step["step"] == "compare"] == [state]


def test_the_final_run_finds_a_mistake_that_the_other_steps_miss(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    options = ["--set", "backend=sim", "--json", "--results", str(tmp_path)]
    code = command_line.main(["system", "check", f"{ADAPTERS}:WrongWorkload", *options])
    (wrong,) = [step for step in json.loads(capfd.readouterr().out)["steps"] if step["state"] == "wrong"]
    assert (code, wrong["step"]) == (1, "run")
    assert "'increment'" in wrong["detail"]


def test_the_check_imports_only_what_the_runs_of_a_batch_can_import(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "packages").mkdir()
    (tmp_path / "packages/my_driver.py").touch()
    monkeypatch.syspath_prepend(tmp_path / "packages")
    adapter = tmp_path / "mine.py"
    adapter.write_text("import my_driver\nfrom nodes.systems.reference import ReferenceSystem")
    options = ["--set", "backend=sim", "--json", "--results", str(tmp_path)]
    assert command_line.main(["system", "check", f"{adapter}:ReferenceSystem", *options]) == 3
    assert "No module named 'my_driver'" in json.loads(capfd.readouterr().out)["error"]
