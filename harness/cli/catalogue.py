"""What `acked faults`, `modes`, `checkers` and `cases` share: the entries, and how they are printed."""

import inspect
import json
import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import TypeVar

from msgspec import Struct

from harness.api.options import OptionField, OptionSurvey
from harness.cli.display import print_result
from harness.errors import SettingError, UsageError
from harness.scenario.problems import hint
from harness.verdict import ExitCode
from harness.verify.availability import MachineSupport

T = TypeVar("T")

SYSTEM = "only with"
"""The label of the fact that says what a fault needs of the system. The list shows it, too."""


class CatalogueEntry(Struct, frozen=True, kw_only=True):
    """One fault, mode, checker or case. The first sentence of the `description` is its summary."""

    name: str
    description: Sequence[str]
    facts: Mapping[str, str] = {}
    machines: Mapping[str, MachineSupport] = {}
    fields: Sequence[OptionField] = ()


def chosen(what: str, name: str | None, names: Collection[str]) -> Collection[str]:
    """Return all names, or the one that the user gave. Raises UsageError with the nearest spelling."""
    if name is None:
        return names
    if name not in names:
        raise UsageError(f"no {what} is called {name!r}{hint(name, names)}")
    return (name,)


def paragraphs(plugin: object) -> list[str]:
    """Return the paragraphs of a plug-in's docstring."""
    text = inspect.cleandoc(plugin.__doc__ or "Its author gave no description.")
    return [" ".join(paragraph.split()) for paragraph in text.split("\n\n")]


def surveyed(make: Callable[[OptionSurvey], T]) -> tuple[T | None, list[OptionField]]:
    """Build a plug-in without options. Return it, or None if it requires an option, and its options."""
    survey, made = OptionSurvey(), None
    try:
        made = make(survey)
    except SettingError as error:
        survey.field(error.field).required = True
    return made, list(survey.fields.values())


def show(command: str, entries: Sequence[CatalogueEntry], *, detailed: bool, as_json: bool) -> int:
    """Print a list of entries, or everything about the only entry. Return the exit code."""
    lines = _details(entries[0]) if detailed else _overview(command, entries)
    print_result({command: entries}, lines, as_json=as_json)
    return ExitCode.HOLDS


def _overview(command: str, entries: Sequence[CatalogueEntry]) -> Iterator[str]:
    for entry in entries:
        kinds = [
            kind + "?" * (not each.works) for kind, each in entry.machines.items() if each.works is not False
        ]
        where = f"  (here: {', '.join(kinds) or 'no machines'})" if entry.machines else ""
        yield entry.name + where
        yield "    " + re.sub(r"\. [A-Z].*", ".", entry.description[0])
        if SYSTEM in entry.facts:
            yield f"    Only with {entry.facts[SYSTEM]}."
    yield ""
    reasons: dict[str, set[str]] = {}
    for entry in entries:
        for kind, each in entry.machines.items():
            reasons.setdefault(kind, set()).add(each.why if each.works is False else "")
            if each.works is None:
                reasons[f"{kind}?"] = {each.why}
    yield from (f"{kind}: {why}" for kind, (why, *others) in reasons.items() if why and not others)
    yield f"`acked {command} NAME` shows the details, and each field with its default."


def _details(entry: CatalogueEntry) -> Iterator[str]:
    yield entry.name
    yield from (f"  {paragraph}" for paragraph in entry.description)
    words = {True: "works", False: "not here: ", None: "perhaps: "}
    machines = {kind: words[each.works] + each.why for kind, each in entry.machines.items()}
    for title, rows in (("In short", entry.facts), ("Machines on this host", machines)):
        if rows:
            yield from ("", title)
            width = max(map(len, rows))
            yield from (f"  {label:<{width}}  {text}" for label, text in rows.items())
    yield from ("", "Fields and their defaults" if entry.fields else "No fields.")
    for field in entry.fields:
        yield f"  {field.name}: {_default(field)}"
        allowed = f"one of {', '.join(field.allowed)}" if field.allowed else ""
        if about := "; ".join(filter(None, (field.meaning, allowed))):
            yield f"      {about}"


def _default(field: OptionField) -> str:
    if field.required or field.default in (None, ""):
        return "(required)" if field.required else "(not set)"
    return field.default if isinstance(field.default, str) else json.dumps(field.default)
