"""Follows the README and the tutorials block by block, as a reader would.

A command must end with 0, unless its comment names another exit code. A verdict that a page quotes must be in the
output of the command before it, apart from its numbers.
"""

import ast
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]

PAGES = {
    "README.md": [pytest.mark.needs("disk faults", "PostgreSQL")],
    "docs/tutorials/first-run.md": [],
    "docs/tutorials/first-adapter.md": [pytest.mark.needs("redis-server")],
}

INSTALLS = "it installs packages on the host, as `make test-system` has done before this test"
IN_IMAGE_TEST = "tests/system/packaging/test_image.py builds and runs the image without a registry"
NOT_RUN = {
    "make install install-databases": INSTALLS,
    "sudo make install-databases": INSTALLS,
    "sudo apt-get install postgresql": INSTALLS,
    "apt-get install redis-server": INSTALLS,
    "source .venv/bin/activate": "the test puts its own environment first in PATH",
    "sudo make verify": "it installs packages, and the weekly workflow runs the complete matrix",
    "(cd vagrant && vagrant up)": "`make test-vm` runs it",
    ".venv/bin/acked verify --backend vagrant": "`make test-vm` runs it for two test cases",
    "docker build --tag acked .": IN_IMAGE_TEST,
    'docker run --rm -it --privileged --stop-timeout 120 --volume "$PWD:/work" acked verify --quick': (
        IN_IMAGE_TEST
    ),
    "make test": "it runs the other tests",
}


def blocks(page: str) -> list[tuple[str, str]]:
    """Return the language and the text of each block of code."""
    return re.findall(r"^```(\w*)\n(.*?)^```", (ROOT / page).read_text(), re.DOTALL | re.MULTILINE)


def commands(block: str) -> list[tuple[str, int]]:
    """Return each command with the exit code that it should have."""
    lines = (line.partition(" # ") for line in block.replace("\\\n", "").splitlines())
    return [
        (command.strip(), int(code[1]) if (code := re.search(r"exit code (\d+)", comment)) else 0)
        for command, _, comment in lines
    ]


def run(command: str, code: int, directory: Path) -> str:
    done = subprocess.run(
        ["bash", "-c", command.removeprefix("sudo ").removeprefix(".venv/bin/")],
        cwd=directory,
        env=os.environ | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == code, f"{command}\n{done.stdout}\n{done.stderr}"
    return done.stdout


def replace_methods(adapter: Path, block: str) -> None:
    methods = {node.name: node for node in ast.parse(block).body}

    class Reader(ast.NodeTransformer):
        def visit_AsyncFunctionDef(self, node: ast.AsyncFunctionDef) -> ast.AST:
            return methods.pop(node.name, node)

    adapter.write_text(ast.unparse(Reader().visit(ast.parse(adapter.read_text()))))
    adapter.with_name("server.py").unlink(missing_ok=True)  # the toy must not stand in for the real server
    assert not methods


@pytest.mark.long
@pytest.mark.needs("machines")
@pytest.mark.parametrize("page", [pytest.param(page, marks=marks) for page, marks in PAGES.items()])
def test_a_reader_who_follows_the_page_gets_what_it_says(page: str, tmp_path: Path) -> None:
    (tmp_path / "docs").symlink_to(ROOT / "docs")
    output = None
    for language, block in blocks(page):
        if language == "sh":
            for command, code in commands(block):
                output = None if command in NOT_RUN else run(command, code, tmp_path)
                if command.startswith("acked system check"):
                    assert output and not re.search(r"\bmissing\b", output), output
        elif language == "python":
            replace_methods(tmp_path / "mine/system.py", block)
        elif language == "text" and output is not None:
            (verdict,) = re.findall(r"^(?:PASSED|FAILED): .*", block, re.MULTILINE)
            assert re.sub(r"[\d.,]+", "", verdict) in re.sub(r"[\d.,]+", "", output)


@pytest.mark.parametrize(("mode", "loses"), [("async", True), ("semi_sync", False)])
def test_the_first_scenario_loses_writes_only_in_async(mode: str, loses: bool, tmp_path: Path) -> None:
    (tmp_path / "docs").symlink_to(ROOT / "docs")
    output = run(f"acked run docs/examples/async-loss.yaml --set mode={mode} --backend sim", 0, tmp_path)
    assert (int(re.search(r"PASSED: (\d+)", output)[1]) > 0) == loses


def test_the_scenarios_in_the_reference_pass(tmp_path: Path) -> None:
    scenarios = [block for language, block in blocks("docs/reference/scenarios.md") if language == "yaml"]
    assert scenarios
    for scenario in scenarios:
        (tmp_path / "mine.yaml").write_text(scenario)
        run("acked run mine.yaml --backend sim --set workload.rate=40", 0, tmp_path)


def test_the_first_pytest_example_passes_with_the_printed_command(tmp_path: Path) -> None:
    _, ini, test, command, *_ = (block for _, block in blocks("docs/how-to/use-pytest.md"))
    (tmp_path / "pytest.ini").write_text(ini)
    (tmp_path / "test_failover.py").write_text(test)
    assert "2 passed" in run(command, 0, tmp_path)


def test_every_command_is_run_or_has_a_reason() -> None:
    tutorials = {str(path.relative_to(ROOT)) for path in ROOT.glob("docs/tutorials/*.md")}
    assert PAGES.keys() == {"README.md", *tutorials}
    found = [each for page in PAGES for each in blocks(page)]
    assert {language for language, _ in found} == {"sh", "python", "yaml", "text"}
    printed = {command for language, block in found if language == "sh" for command, _ in commands(block)}
    assert NOT_RUN.keys() <= printed


def test_a_printed_scenario_is_the_file_that_the_commands_run() -> None:
    files = {path.read_text() for path in ROOT.glob("docs/examples/*.yaml")}
    printed = {block for page in PAGES for language, block in blocks(page) if language == "yaml"}
    assert printed and printed <= files
