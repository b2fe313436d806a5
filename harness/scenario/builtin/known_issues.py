"""Loads the known issues of real databases. Acked is tested by checking that it detects their data losses.

The list also includes safe configurations, which must pass. Each item has a scenario file, and an entry in the
file `known_issues.yaml` in the same directory. The file `signatures.yaml` describes the bugs that Acked recognizes
in any run. An item that reproduces such a bug refers to that description.
"""

import functools
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Annotated, Literal

import msgspec
from msgspec import Meta, Struct

from harness import plugins
from harness.api.run_state import Startup
from harness.errors import UsageError
from harness.scenario import scenario_file, yaml_document
from harness.scenario.overrides import Override
from harness.scenario.scenario import Scenario
from harness.verdict import Verdict

_RELEASE = re.compile(r"\d+(\.\d+)+")
Release = Annotated[str, Meta(pattern=f"^{_RELEASE.pattern}$")]


class KnownIssue(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """An entry of `known_issues.yaml`: the conditions of a scenario, and the result that it should have."""

    setting: str
    fault: str
    documented: str = ""
    """The behavior that `source` documents."""
    shows: str = ""
    """The entry of `signatures.yaml` that describes the bug. It can replace `documented`."""
    source: str
    """The URL of the documentation or of the bug report."""
    verdict: Verdict
    loses: bool | None = None
    """Whether writes must be lost."""
    checker: str | None = None
    """The checker that must report the problem."""
    tries: Annotated[int, Meta(ge=1)] = 1
    """The maximum number of seeds to try. The first reproduction ends the tries."""
    ci: bool = False
    """Whether `--short` selects the issue."""
    new: bool = False
    """Whether we know of no report of this behavior for this version."""
    open: str | None = None
    """The reason why the issue cannot be reproduced reliably."""
    soak: bool = False
    """Whether `--soak` selects the issue."""


class SignatureEvent(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """One of the `faults` took effect, or a line of a log matched the regular expression `log`."""

    faults: tuple[str, ...] = ()
    log: str = ""
    """If it has a group named `offset`, that number must be less than the offset that the node had reported
    before the first event."""
    node: Literal["first", "second", "any"] = "first"
    """Where the event occurs: on the node of the first event, on one other node, or anywhere."""
    quoted: bool = False
    """Whether reports quote this line instead of the first one."""


class Signature(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """An entry of `signatures.yaml`: how to recognize a known issue, and what to tell the user about it."""

    systems: tuple[str, ...]
    seen_in: str
    """The releases in which Acked has shown the issue."""
    since: Release | None = None
    """The first release that has the issue, if it is known."""
    fixed_in: tuple[Release, ...] = ()
    """The first release with the fix in each series, in ascending order. Later series have the fix as well."""
    settings: Mapping[str, str] = {}
    """A regular expression for the value of each setting. With another value, that setting is a likelier cause."""
    events: tuple[SignatureEvent, ...]
    """What must have happened, in order. There must be at least one fault and one line of a log."""
    lines: str = ""
    """A regular expression for the lines of the `events`, joined by spaces, which can compare them."""
    unless_between: str = ""
    """A regular expression for a line that the first node must not have logged between the `events`."""
    unless_log: str = ""
    """A regular expression for a line that shows another cause."""
    acknowledges_unflushed: bool = False
    """Whether the issue is that writes are acknowledged before a flush. A finding that has measured this, as the
    probe does, needs no `events`."""
    outage: bool = False
    """Whether the issue can keep a node from recovering or from replicating."""
    crashed_by: str = ""
    """The fatal signal with which the issue can end a server on the node of the first event."""
    last_line: str = ""
    """A regular expression for the errors with which the issue can end a server on any node."""
    corrupts: bool = False
    """Whether the issue can leave corrupt files."""
    damage: str = ""
    """If set, it explains only the damage that matches this regular expression, and that the system's own check
    found on the node of the first event."""
    stale_reads: bool = False
    """Whether the issue can make the node of the first event serve a stale read, although it loses no write."""
    loses: Literal["nothing", "later writes", "earlier writes", "waiting writes", "any writes"] = "nothing"
    """Which writes the issue can lose: those acknowledged after the first event, those acknowledged before the
    last one, those that were in progress when the quoted line was logged, or all of them."""
    cause: str
    fix: str = ""
    """What an operator can do other than upgrading."""

    @property
    def can_lose(self) -> bool:
        """Whether the issue can lose writes."""
        return self.loses != "nothing"

    @property
    def advice(self) -> str:
        """The releases and the settings that fix the issue."""
        if not self.fixed_in:
            return self.fix
        return f"Upgrade to release {' or '.join(self.fixed_in)}, or to a later one. {self.fix}".strip()

    @property
    def releases(self) -> str:
        """What is known about the affected releases."""
        text = f"Seen in {self.seen_in}."
        if self.since:
            text += f" Introduced in {self.since}."
        if self.fixed_in:
            text += f" Fixed in {', '.join(self.fixed_in)}."
        return text

    def affects(self, systems: Collection[str], startup: Startup) -> bool:
        """Return whether a server can have the issue, and has no setting that is a likelier cause."""
        if set(systems).isdisjoint(self.systems) or not self._affects_release(startup.version):
            return False
        values = {setting.name: setting.value for setting in startup.settings}
        return all(
            re.fullmatch(pattern, values.get(name, ""), re.IGNORECASE)
            for name, pattern in self.settings.items()
        )

    def _affects_release(self, version: str) -> bool:
        release = _numbers(version)
        if not release:  # it may be one that has the fix
            return not (self.since or self.fixed_in)
        if self.since and release < _numbers(self.since):
            return False
        fixes = [_numbers(fix) for fix in self.fixed_in]
        return not any(release >= fix and (fix == fixes[-1] or release[:-1] == fix[:-1]) for fix in fixes)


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


def _numbers(version: str) -> tuple[int, ...]:
    """Return the first release in a text such as "3.0.2 with PostgreSQL 15.18", or () if it has none."""
    match = _RELEASE.search(version)
    return tuple(map(int, match[0].split("."))) if match else ()


def _directory() -> Path:
    return Path(plugins.import_builtin("known_issues").__file__).parent / "track_record"


def _read[EntryT](file: Path, entries: type[dict[str, EntryT]]) -> dict[str, EntryT]:
    try:
        return msgspec.convert(yaml_document.load(file).plain(), entries)
    except msgspec.ValidationError as error:
        raise UsageError(f"{file}: {error}") from error
