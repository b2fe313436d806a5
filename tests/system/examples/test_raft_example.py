"""The Raft example, as the page prints it."""

import json
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

DOCS = Path(__file__).parents[3] / "docs"
PAGE = (DOCS / "how-to/test-a-raft-server.md").read_text()
COMMANDS, *EXCERPTS = re.findall(r"```\w+\n(.*?)```", PAGE, re.DOTALL)
CORRECT, WITH_BUG = COMMANDS.splitlines()


def run(command: str, directory: Path, code: str = "", fault: str = "") -> dict:
    """Run a command of the page in a copy of the example, with more code in the server and another fault."""
    example = shutil.copytree(DOCS / "examples/raft", directory / "raft")
    server = example / "server.py"
    server.write_text(server.read_text().replace("\nBUGS = ", f"\n{code}\nBUGS = "))
    with (example / "restarts.yaml").open("a") as scenario:
        scenario.write(fault)
    argv = [sys.executable, "-m", "harness", *shlex.split(command, comments=True)[1:], "--json"]
    return json.loads(subprocess.run(argv, cwd=example, capture_output=True, timeout=300, check=False).stdout)


def test_the_page_quotes_the_adapter() -> None:
    adapter = "".join((DOCS / "examples/raft/system.py").read_text().split())
    assert EXCERPTS and [excerpt for excerpt in EXCERPTS if "".join(excerpt.split()) not in adapter] == []


@pytest.mark.needs("machines")
def test_the_correct_server_survives_an_erased_disk_and_a_critical_line_is_a_warning(tmp_path: Path) -> None:
    erase = "  - {disk-loss: {}, target: n3, as: erased}\n  - sleep: 0.3\n  - heal: erased\n  - sleep: 0.7\n"
    result = run(CORRECT, tmp_path, 'print("CRITICAL for the test", flush=True)', erase)
    assert result["verdict"] == "passed"
    assert "a server logged: CRITICAL for the test" in " ".join(result["warnings"])
    assert (
        "epochs checked"
        in next(check for check in result["checks"] if check["checker"] == "durability")["summary"]
    )


@pytest.mark.needs("machines")
def test_a_server_that_does_not_save_its_term_fails(tmp_path: Path) -> None:
    result = run(WITH_BUG, tmp_path)
    assert result["verdict"] == "failed"
    assert "unique-epochs" in [cause["clause"] for cause in result["causes"]]


PARTIAL_WRITE_BUGS = {
    "short": ("file.write(data) != len(data)", "not file.write(data)"),
    "torn": ("self.compact(*max(", "self.entries or self.compact(*max("),
}
"""The server ignores the count that a write returns, or does not remove a torn record when it starts."""


@pytest.mark.long
@pytest.mark.needs("power cuts", "disk faults")
@pytest.mark.parametrize("kind", PARTIAL_WRITE_BUGS)
def test_a_server_that_mishandles_a_partial_write_loses_writes(tmp_path: Path, kind: str) -> None:
    example = shutil.copytree(DOCS / "examples/raft", tmp_path / "raft")
    server = example / "server.py"
    server.write_text(server.read_text().replace(*PARTIAL_WRITE_BUGS[kind]))
    options = ["--system=./system.py:RaftSystem", "--scenario=partial-writes", "--seed=1", "--no-shrink"]
    # With such keys, even a few writes cross a block boundary.
    argv = [sys.executable, "-m", "harness", "verify", *options, "--set=workload.key_bytes=3000"]
    subprocess.run(argv, cwd=example, capture_output=True, timeout=600, check=False)
    result = json.loads((example / "runs/latest/test_cases/quorum-partial-writes/results.json").read_text())
    assert result["verdict"] == "failed"
    assert result["lost"] > 0
    assert result["state"]["postmortem"]["partial_writes"][kind] > 0
