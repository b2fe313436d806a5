"""Loads the known issues of real databases. Acked is tested by checking that it detects their data losses.

The list also includes safe configurations, which must pass. Each item has a scenario file, and an entry in the
file `known_issues.yaml` in the same directory. The file `signatures.yaml` says how to recognize some of the issues
in other runs.
"""

import functools
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Annotated, Literal, TypeVar

import msgspec
from msgspec import Meta, Struct

from harness import plugins
from harness.errors import UsageError
from harness.scenario import scenario_file, yaml_document
from harness.scenario.overrides import Override
from harness.scenario.scenario import Scenario
from harness.verdict import Verdict

EntryT = TypeVar("EntryT")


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


class SignatureEvent(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """One of the `faults` took effect, or a line of a log matched the regular expression `log`."""

    faults: tuple[str, ...] = ()
    log: str = ""
    any_node: bool = False
    """By default, all events of a signature must occur on the same node."""


class Signature(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """An entry of `signatures.yaml`: how to recognize a known issue, and what to tell the user about it."""

    system: str
    """A regular expression for the name of the system."""
    settings: Mapping[str, str] = {}
    """A regular expression for the value of each setting. With another value, that setting is a likelier cause."""
    events: tuple[SignatureEvent, ...]
    """What must have happened, in order. There must be at least one fault and one line of a log."""
    lines: str = ""
    """A regular expression for the lines of the `events`, joined by spaces, which can compare them."""
    unless_log: str = ""
    """A regular expression for a line that shows another cause."""
    outage: bool = False
    """Whether the issue can keep a node from recovering or from replicating."""
    crash: str = ""
    """A regular expression for the messages of the crashes that the issue can cause."""
    corrupts: bool = False
    """Whether the issue can leave corrupt files."""
    loses: Literal["nothing", "later writes", "earlier writes", "waiting writes"] = "nothing"
    """Which writes the issue can lose: those acknowledged after the first event, those acknowledged before the
    last one, or those that were in progress when the first line was logged."""
    cause: str
    fix: str


def catalogue() -> Iterator[tuple[Path, KnownIssue]]:
    """Yield the scenario file and the entry of each known issue."""
    for file in _directory().rglob("known_issues.yaml"):
        entries = _read(file, dict[str, KnownIssue])
        yield from ((file.with_name(f"{known_issue}.yaml"), known) for known_issue, known in entries.items())


@functools.cache
def signatures() -> Mapping[str, Signature]:
    """Return the signature of each issue that Acked can recognize, by the issue's name."""
    return _read(_directory() / "signatures.yaml", dict[str, Signature])


def load(path: Path, known: KnownIssue, changes: Sequence[Override] = ()) -> Scenario | None:
    """Load a known issue's scenario, or return None for an `open` issue without a file. Raises UsageError."""
    return None if known.open and not path.exists() else scenario_file.load(path, changes)


def _directory() -> Path:
    return Path(plugins.import_builtin("known_issues").__file__).parent / "track_record"


def _read(file: Path, entries: type[dict[str, EntryT]]) -> dict[str, EntryT]:
    try:
        return msgspec.convert(yaml_document.load(file).plain(), entries)
    except msgspec.ValidationError as error:
        raise UsageError(f"{file}: {error}") from error
