"""Without the C extensions, the doctor and every result say so, and name the command that builds them."""

import functools
import html
import json
import re
import sys
from pathlib import Path

import pytest

from harness import installation
from harness.batch.attempts import Attempts, acked_run
from harness.cli import batches, command_line
from harness.cli.commands import doctor

pytestmark = pytest.mark.slow

SCENARIO = "name: short\nmode: sync\nmachines: sim\ntime_limit_s: 1\n"


@pytest.fixture
def warning(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> str:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(installation, "EXTENSIONS", (*installation.EXTENSIONS, "harness._never_built"))
    (text,) = installation.warnings()
    return text


def test_the_list_of_c_extensions_matches_pyproject() -> None:
    project = (Path(__file__).parents[2] / "pyproject.toml").read_text()
    assert list(installation.EXTENSIONS) == re.findall(r'ext-modules\]\]\nname = "(.*)"', project)
    assert installation.warnings() == ()


def test_the_doctor_prints_the_command_that_builds_missing_extensions(warning: str, tmp_path: Path) -> None:
    assert f"apt-get install gcc python3-dev && {installation.pip_install()} --force-reinstall" in warning
    row = next(check for check in doctor.examine(tmp_path) if check.what == "C extensions")
    assert (row.ok, row.needed, row.detail) == (False, False, warning)


@pytest.mark.parametrize(
    ("args", "field"),
    [(("run", "short.yaml", "--folder"), "warnings")],
)
def test_terminal_page_and_json_warn_of_missing_extensions(
    warning: str, args: tuple[str, ...], field: str, capsys: pytest.CaptureFixture[str]
) -> None:
    Path("short.yaml").write_text(SCENARIO)
    command_line.main([*args, "one"])
    assert capsys.readouterr().out.count(warning) == 1
    assert warning in html.unescape(Path("one/report.html").read_text())
    assert all(
        "without its C extensions" in Path("one", file).read_text() for file in ("summary.md", "junit.xml")
    )
    command_line.main([*args, "two", "--json"])
    assert warning in json.loads(capsys.readouterr().out)[field]


def test_a_verification_warns_of_missing_extensions_once(
    warning: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    unbuilt = "import sys; sys.modules['harness.history.reading._scan'] = None"
    main = "import runpy; runpy.run_module('harness', run_name='__main__')"

    def worker(scenario: Path, folder: Path) -> tuple[str, ...]:
        argv = acked_run(scenario, folder)
        return (sys.executable, "-c", f"{unbuilt}; {main}", *argv[argv.index("run") :])

    monkeypatch.setattr(batches, "Attempts", functools.partial(Attempts, command=worker))
    for name in ("short", "other"):
        Path(f"{name}.yaml").write_text(SCENARIO.replace("short", name))
    command_line.main(["verify", "short.yaml", "other.yaml", "--machines", "sim"])
    assert capsys.readouterr().out.count(warning) == 1
    assert html.unescape(Path("runs/latest/report.html").read_text()).count(warning) == 1
    assert Path("runs/latest/summary.md").read_text().count("without its C extensions") == 1
