"""Loads the known issues of real databases. Acked is tested by checking that it detects their data losses.

The list also includes safe configurations, which must pass. Each item has a scenario file, and an entry in the
file `known_issues.yaml` in the same directory.
"""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from harness import plugins
from harness.errors import UsageError
from harness.scenario import scenario_file, yaml_document
from harness.scenario.overrides import Override
from harness.scenario.scenario import Scenario
from harness.verdict import Verdict


class KnownIssue(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """An entry of `known_issues.yaml`; `CONTRIBUTING.md` explains the fields."""

    setting: str
    fault: str
    documented: str
    source: str
    verdict: Verdict
    loses: bool | None = None
    checker: str | None = None
    tries: Annotated[int, Meta(ge=1)] = 1
    ci: bool = False
    new: bool = False
    open: str | None = None
    soak: bool = False


def catalogue() -> Iterator[tuple[Path, KnownIssue]]:
    """Yield the scenario file and the entry of each known issue."""
    for file in Path(plugins.import_builtin("known_issues").__file__).parent.rglob("known_issues.yaml"):
        try:
            entries = msgspec.convert(
                yaml_document.read(yaml_document.read_text(file), str(file)).plain(),
                dict[str, KnownIssue],
            )
        except msgspec.ValidationError as error:
            raise UsageError(f"{file}: {error}") from error
        yield from ((file.with_name(f"{known_issue}.yaml"), known) for known_issue, known in entries.items())


def load(path: Path, known: KnownIssue, changes: Sequence[Override] = ()) -> Scenario | None:
    """Load a known issue's scenario, or return None for an `open` issue without a file. Raises UsageError."""
    return None if known.open and not path.exists() else scenario_file.load(path, changes)
