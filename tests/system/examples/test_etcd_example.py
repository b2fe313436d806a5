"""The example of a system without Python, as the page prints it."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

DOCS = Path(__file__).parents[3] / "docs"
PAGE = (DOCS / "how-to/write-a-yaml-adapter.md").read_text()
BLOCKS = dict(re.findall(r"```(\w+)\n(.*?)```", PAGE, re.DOTALL))


def test_the_page_shows_the_file() -> None:
    assert BLOCKS["yaml"] == (DOCS / "examples/etcd/etcd.yaml").read_text()


@pytest.mark.long
@pytest.mark.needs("machines", "go", "etcd")
def test_etcd_passes_through_its_client_in_go(tmp_path: Path) -> None:
    directory = shutil.copytree(DOCS / "examples/etcd", tmp_path / "etcd")
    env = {"GOCACHE": str(tmp_path / "cache"), "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    subprocess.run(["sh", "-ec", BLOCKS["sh"]], cwd=directory, env=os.environ | env, timeout=600, check=True)
