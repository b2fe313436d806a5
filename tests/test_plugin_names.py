"""`harness` knows no system and no backend by name. It asks them what they can do."""

import ast
import re
from pathlib import Path

from harness import plugins
from harness.scenario import scenario

ROOT = Path(__file__).parents[1]
NAMES = {*plugins.installed("acked.systems"), *plugins.installed("acked.backends")}
DEFAULTS = ("DEFAULT_SYSTEM", "DEFAULT_BACKEND", "SIMULATOR", "HOSTS_BACKEND")
"""The constants of `harness.scenario.scenario` that name a system or a backend."""

NODES = [
    (str(path.relative_to(ROOT)), node)
    for path in sorted((ROOT / "harness").rglob("*.py"))
    for node in ast.walk(ast.parse(path.read_text()))
]


def test_only_the_defaults_name_a_system_or_a_backend() -> None:
    found = {
        (path, node.value) for path, node in NODES if isinstance(node, ast.Constant) and node.value in NAMES
    }
    chosen = {("harness/scenario/scenario.py", getattr(scenario, name)) for name in DEFAULTS}
    chosen.add(("harness/api/compose.py", "compose"))  # the scenario field of this name selects both
    assert found == {*chosen, ("harness/plugins.py", "program")}, "that is the system of a YAML file"


def test_the_harness_never_compares_a_name_with_a_default() -> None:
    comparisons = [f"{path}: {ast.unparse(node)}" for path, node in NODES if isinstance(node, ast.Compare)]
    assert [each for each in comparisons if re.search(rf"\b({'|'.join(DEFAULTS)})\b", each)] == []


def test_no_template_names_a_system_or_backend_and_the_harness_ships_no_scenario() -> None:
    quoted = re.compile(rf"""{{[{{%][^}}]*["']({"|".join(NAMES)})["']""")
    assert [path.name for path in (ROOT / "harness").rglob("*.html") if quoted.search(path.read_text())] == []
    assert list((ROOT / "harness").rglob("*.yaml")) == []
