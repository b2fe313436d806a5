"""Each kind of plugin has one public module, and the docs import nothing else."""

import ast
import importlib
import re
import subprocess
import sys
from pathlib import Path
from types import ModuleType

import pytest

from harness import api
from tests.support.pages import adapter_api

ROOT = Path(__file__).parents[1]


FOR_AUTHORS = (
    "harness.api",
    *(f"harness.api.{kind}" for kind in ("fault", "checker", "workload", "backend")),
)
"""The module from which the author of each kind of plugin imports."""

OWN_SYSTEMS = {"reference.py"}
"""The adapters that implement `harness.api.builtin_interfaces`, which the adapter reference omits."""

UTILITIES = {
    "harness.limits.LARGEST_NUMBER",
    "harness.limits.LONGEST_KEY_BYTES",
    "harness.limits.MOST_NODES",
    "harness.randomness.Draws",
    "harness.randomness.derive",
    "harness.tasks.cancel_and_wait",
    "harness.tasks.polls",
    "harness.text.first_few",
    "harness.text.plural",
}
"""Conveniences that our adapters use. Other adapters can use the manual's limits, `random` and `asyncio`."""

INSTALLERS = {"installing.py", "releases.py", "sources.py", "own_code.py", "planting.py"}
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
            assert (source or module) in (*FOR_AUTHORS, "harness.testing.strategies"), path
        for name in re.findall(r"\w+", names):
            imported = importlib.import_module(source)
            assert name in getattr(imported, "__all__", vars(imported)), f"{path}: {name}"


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
        if OWN_SYSTEMS.isdisjoint(path.relative_to(ROOT).parts):
            used = names_from_the_harness(path.read_text().replace("@Name@", ""))
            assert used - adapter_api.NAMES - UTILITIES == set(), path


def test_docs_mention_only_names_that_are_exported() -> None:
    mentioned = {name for path in PUBLIC for name in re.findall(r"\bharness\.api\.(\w+)", path.read_text())}
    modules = {name.rpartition(".")[2] for name in FOR_AUTHORS} | {
        name.split(".")[0] for name in adapter_api.NAMES
    }
    assert mentioned
    assert mentioned - {*api.__all__, *modules} == set()


def test_the_reference_lists_every_name_that_the_package_exports() -> None:
    public = {
        name for name, value in vars(api).items() if name[0] != "_" and not isinstance(value, ModuleType)
    }
    assert set(api.__all__) == public | {"servers"}
    assert public <= adapter_api.NAMES


def test_the_adapter_reference_omits_what_only_our_own_systems_need() -> None:
    page = (ROOT / "docs/reference/adapter-api.md").read_text()
    assert re.findall(r"planted_bugs|triggers|simulated_program|draw_setup|protocol_simulator", page) == []


@pytest.mark.parametrize("package", ["faults", "checkers"])
def test_our_faults_and_checkers_do_not_need_the_names_for_adapters(package: str) -> None:
    for path in (ROOT / package).rglob("*.py"):
        assert names_from_the_harness(path.read_text()).isdisjoint(api.__all__), path


def test_importing_the_api_loads_no_heavy_library() -> None:
    code = "import sys, harness.api; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    assert {"numpy", "networkx", "paramiko", "jinja2", "rich", "yaml"}.isdisjoint(loaded)
