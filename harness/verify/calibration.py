"""The cases of real databases: losses that Acked must find, and safe configurations on which it must be silent.

A case is a scenario file plus an entry in the `cases.yaml` beside it.
"""

import fnmatch
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from harness import plugins
from harness.errors import UsageError
from harness.record.summary import RunSummary
from harness.scenario import overrides, scenario_file, yaml_document
from harness.scenario.overrides import Override
from harness.scenario.problems import hint
from harness.scenario.scenario import Scenario
from harness.verdict import Verdict


class KnownBehaviour(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """An entry of `cases.yaml`; `docs/how-to/work-on-acked.md` explains the fields."""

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

    def shown_by(self, result: RunSummary) -> bool:
        """Return whether a run has the expected verdict, from the expected checker, with the expected loss."""
        violated = {check.checker for check in result.checks if check.verdict is Verdict.VIOLATED}
        return (
            result.verdict is self.verdict
            and (self.checker is None or self.checker in violated)
            and (self.loses is None or (result.lost is not None and (result.lost > 0) == self.loses))
        )

    def contradicted_by(self, result: RunSummary) -> bool:
        """Return whether a run shows harm that the case rules out. No further try can make up for that."""
        accused = result.verdict is Verdict.VIOLATED and self.verdict is not Verdict.VIOLATED
        return accused or (self.loses is False and bool(result.lost))


class CalibrationCase(Struct, frozen=True, kw_only=True):
    """A row of the track record. Only an open case may lack a scenario."""

    name: str
    known: KnownBehaviour
    scenario: Scenario | None = None


def cases(
    wanted: Sequence[str] = (),
    *,
    short: bool = False,
    soak_s: float | None = None,
    changes: Sequence[Override] = (),
) -> tuple[CalibrationCase, ...]:
    """Return the installed cases that are named by number, system, name or pattern; raises UsageError."""
    index = dict(sorted(catalogue(), key=lambda entry: entry[0].name))
    for word in wanted:
        if not any(_matches(path, word) for path in index):
            systems = sorted({path.parent.name for path in index})
            raise UsageError(f"no case matches {word!r} (`acked list cases` lists all){hint(word, systems)}")
    soak = [overrides.of_set(f"time_limit_s={soak_s:g}")] if soak_s else []
    return tuple(
        load(path, known, [*(soak if known.soak else ()), *changes])
        for path, known in index.items()
        if (known.ci or not short) and any(_matches(path, word) for word in wanted or ("*",))
    )


def catalogue() -> Iterator[tuple[Path, KnownBehaviour]]:
    """Yield the scenario file and the entry of each case."""
    for file in Path(plugins.import_builtin("cases").__file__).parent.rglob("cases.yaml"):
        try:
            entries = msgspec.convert(
                yaml_document.read(yaml_document.read_text(file), str(file)).plain(),
                dict[str, KnownBehaviour],
            )
        except msgspec.ValidationError as error:
            raise UsageError(f"{file}: {error}") from error
        yield from ((file.with_name(f"{case}.yaml"), known) for case, known in entries.items())


def _matches(path: Path, word: str) -> bool:
    row = word.lstrip("0")
    patterns = (row, f"{row}-*", f"{row}[a-z]-*")
    return word == path.parent.name or any(fnmatch.fnmatch(path.stem.lstrip("0"), each) for each in patterns)


def load(path: Path, known: KnownBehaviour, changes: Sequence[Override] = ()) -> CalibrationCase:
    """Load a case of the `catalogue`; raises UsageError."""
    if known.open and not path.exists():
        return CalibrationCase(name=path.stem, known=known)
    return CalibrationCase(name=path.stem, known=known, scenario=scenario_file.load(path, changes))
