"""`harness.api` offers everything that a plugin needs, and the docs and examples import nothing else."""

import ast
import importlib
import re
import subprocess
import sys
from pathlib import Path
from types import ModuleType

from harness import api
from tests.support.pages import adapter_api

ROOT = Path(__file__).parents[1]


OF_THE_ENGINE = {
    "OfInjection",
    "Observer",
    "OptionField",
    "OptionSurvey",
    "ProgramClient",
    "RoutedClient",
}
"""The classes in `harness/api` that no plugin makes or receives by name."""

INSTALLERS = {"installing.py", "releases.py", "own_code.py", "planting.py"}
"""The modules of `nodes/systems` that fetch the servers of Acked's catalog, or copy Acked's own."""

OURS = r"((?:harness|nodes|checkers|faults)\b[\w.]*)"
IMPORT = re.compile(rf"^\s*(?:from {OURS} import (\([^)]*|[\w, ]+)|import {OURS})", re.MULTILINE)

PUBLIC = [
    path
    for pattern in (
        "README.md",
        "docs/**/*.md",
        "tests/system/examples/*/*.py",
        "tests/system/examples/*/*.md",
        "harness/**/*.py.in",
    )
    for path in sorted(ROOT.glob(pattern))
]


def test_docs_and_examples_import_only_public_names_that_exist() -> None:
    found = [(path, *match) for path in PUBLIC for match in IMPORT.findall(path.read_text())]
    assert {path.suffix for path, *_ in found} == {".md", ".py", ".in"}
    for path, source, names, module in found:
        if (source, names) != ("harness", "api"):
            assert (source or module) in ("harness.api", "harness.testing.strategies"), path
        for name in re.findall(r"\w+", names):
            assert hasattr(importlib.import_module(source), name), f"{path}: {name}"


def names_from_the_harness(source: str) -> set[str]:
    found = set()
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import | ast.ImportFrom):
            prefix = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
            found |= {prefix + alias.name for alias in node.names}
        elif isinstance(node, ast.Attribute) and (
            used := re.match(r"api\.(servers\.)?\w+", ast.unparse(node))
        ):
            found.add(f"harness.{used[0]}")
    ours = {name.removeprefix("harness.api.") for name in found if name.startswith("harness")}
    return ours - {"harness.api", "servers"}


def test_our_adapters_use_only_the_names_in_the_adapter_reference() -> None:
    assert names_from_the_harness("from harness import host; api.system.set_up") == {"harness.host", "system"}
    patterns = ("nodes/systems/**/*.py", "tests/system/examples/*/*.py", "harness/**/*.py.in")
    for path in (path for each in patterns for path in ROOT.glob(each) if path.name not in INSTALLERS):
        assert names_from_the_harness(path.read_text().replace("@Name@", "")) <= adapter_api.NAMES, path


def test_docs_mention_only_names_that_are_exported() -> None:
    hidden = {path.stem for path in (ROOT / "harness/api").glob("*.py")} - {
        "generators",
        "servers",
        "sharing",
    }
    mentioned = {name for path in PUBLIC for name in re.findall(r"\bharness\.api\.(\w+)", path.read_text())}
    assert mentioned
    assert {name for name in mentioned if name in hidden or not hasattr(api, name)} == set()


def test_a_plugin_or_a_page_uses_every_exported_name() -> None:
    plugins = ("nodes", "checkers", "faults", "harness/scenario/workloads")
    users = {path for directory in plugins for path in (ROOT / directory).rglob("*.py")}
    users |= {path for path in PUBLIC if path.suffix != ".py" or "examples" in path.parts}
    used = {word for path in users for word in re.findall(r"\w+", path.read_text())}
    exported = {
        name for name, value in vars(api).items() if name[0] != "_" and not isinstance(value, ModuleType)
    }
    assert exported - used == set()


def test_every_public_class_is_exported() -> None:
    classes = {
        node.name
        for path in (ROOT / "harness/api").glob("*.py")
        for node in ast.parse(path.read_text()).body
        if isinstance(node, ast.ClassDef) and not node.name.startswith("_")
    }
    assert classes - vars(api).keys() - vars(api.servers).keys() == OF_THE_ENGINE


def test_importing_the_api_loads_no_heavy_library() -> None:
    code = "import sys, harness.api; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    assert {"numpy", "networkx", "paramiko", "jinja2", "rich", "yaml"}.isdisjoint(loaded)
