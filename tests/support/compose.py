"""Runs Acked on Compose files that use the image of the examples."""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

ROOT = Path(__file__).parents[2]
CACHE = ROOT / ".cache"
IMAGE = CACHE / "example-image.tar"
ACKED = (sys.executable, "-m", "harness")


def acked(*arguments: object, code: int) -> str:
    """Run a command, check its exit code, and return all its output as one line."""
    done = subprocess.run([*ACKED, *map(str, arguments)], capture_output=True, text=True, check=False)
    assert done.returncode == code, done.stdout + done.stderr
    return " ".join((done.stdout + done.stderr).split())


def verify(file: Path | str, url: str, *options: str, code: int) -> str:
    return acked("verify", "--compose", file, "--url", url, "--images", IMAGE, *options, code=code)


def result_of(test_case: str) -> Any:
    """Return the result of the last attempt at a test case of the latest batch."""
    attempts = Path("runs/latest/test_cases").glob(f"{test_case}*/results.json")
    return json.loads(max(attempts, key=lambda path: path.parent.name).read_text())
