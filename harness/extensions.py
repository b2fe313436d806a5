"""Finds out whether the optional C extensions were built. pip leaves them out in silence if it has no compiler."""

import importlib
import json
from importlib import metadata
from pathlib import Path
from urllib.parse import unquote

from harness.extras import pip_install

MODULES = (
    "harness.history.reading._scan",
    "checkers.linearizability._sweep",
    "checkers.linearizability._dive",
)

_REINSTALL = ("--force-reinstall", "--no-deps", "--no-cache-dir")


def warnings() -> tuple[str, ...]:
    """Return one warning with its remedy if an extension can't be imported, and otherwise none."""
    try:
        for module in MODULES:
            importlib.import_module(module)
    except ImportError:
        return (
            "Acked was installed without its C extensions, so checks are much slower and may end without a "
            f"verdict. To build them: apt-get install gcc python3-dev && {pip_install(*_REINSTALL, *_source())}",
        )
    return ()


def _source() -> tuple[str, ...]:
    """Return pip's arguments for the checkout that Acked runs from, or was installed from (PEP 610)."""
    top = Path(__file__).parents[1]
    if (top / "pyproject.toml").is_file():
        return "-e", str(top)
    origin = json.loads(metadata.distribution("acked").read_text("direct_url.json") or "{}")
    return (unquote(origin["url"].removeprefix("file://")) if "dir_info" in origin else "PATH-OF-A-CHECKOUT",)
