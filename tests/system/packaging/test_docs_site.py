"""The documentation site builds without a warning: each page is listed, and each link and picture exists."""

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

DOCS = Path(__file__).parents[3] / "docs"


def test_the_site_builds_and_shows_every_picture(tmp_path: Path) -> None:
    argv = [sys.executable, "-m", "sphinx", "--quiet", "--fail-on-warning", str(DOCS), str(tmp_path)]
    done = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    pictures = {path.name for path in (DOCS / "pictures").iterdir() if path.suffix in (".png", ".svg")}
    assert {path.name for path in (tmp_path / "_images").iterdir()} == pictures


def test_no_page_has_a_name_that_sphinx_overwrites() -> None:
    assert {page.stem for page in DOCS.glob("*.md")}.isdisjoint({"search", "genindex"})
