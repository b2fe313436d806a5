"""Finds the example scenarios of a system, which are scenario files that come with its adapter."""

from collections.abc import Iterator
from pathlib import Path

from harness import plugins
from harness.api.system import System
from harness.scenario import scenario_file
from harness.scenario.scenario import DEFAULT_SYSTEM, Scenario


def files(system: str = DEFAULT_SYSTEM) -> list[Path]:
    """Return a system's example files, sorted by name. If it has none, return those of the default system."""
    maker = plugins.load(System, system)
    return sorted(maker.traits.examples.glob("*.yaml")) if maker.traits.examples else files()


def texts(system: str = DEFAULT_SYSTEM) -> Iterator[tuple[str, str]]:
    """Yield the file name and the text of every example scenario, sorted by name."""
    return ((file.name, file.read_text(encoding="utf-8")) for file in files(system))


def load(system: str) -> list[Scenario]:
    """Return every example scenario, sorted by the name of its file. Raises ScenarioError."""
    return [scenario_file.parse(text, f"examples/{name}") for name, text in texts(system)]
