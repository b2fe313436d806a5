"""List the faults, checkers, modes, scenarios and more, or describe one.

KIND is faults, checkers, modes, scenarios, systems, backends, workloads, bugs or schemas.

NAME is an entry of the list, or a class such as ./mine.py:MyFault. For scenarios, NAME can be part of a name,
such as redis, to list all matches. For schemas, NAME is a command, and Acked prints the JSON Schema of that
command's --json output.

For faults, modes, example scenarios and known issues, the list also shows which backends support them on this
host. This command starts no machines.
"""

import json
import re
from collections.abc import Iterator, Sequence

import click
import msgspec

from harness.api.options import OptionField
from harness.cli import catalog, options
from harness.cli.catalog import SYSTEM, CatalogEntry
from harness.cli.display import print_result


@click.command(help=__doc__, no_args_is_help=True)
@click.argument("kind", metavar="KIND", type=click.Choice(tuple(catalog.KINDS)))
@click.argument("name", required=False)
@options.as_json
def command(*, kind: str, name: str | None, as_json: bool) -> None:
    entries = catalog.KINDS[kind](name)
    if name and kind == "schemas":
        click.echo(msgspec.json.format(msgspec.json.encode(catalog.generate(name)), indent=2))
    else:
        lines = _details(entries[0]) if name and len(entries) == 1 else _overview(kind, entries)
        print_result({kind: entries}, lines, as_json=as_json)


def _overview(listed: str, entries: Sequence[CatalogEntry]) -> Iterator[str]:
    for entry in entries:
        backends = [
            backend if support.works else f"{backend}?"
            for backend, support in entry.backends.items()
            if support.works is not False
        ]
        where = f"  (here: {', '.join(backends) or 'no backend'})" if entry.backends else ""
        yield entry.name + where
        yield "    " + re.sub(r"\. [A-Z].*", ".", entry.description[0])
        if SYSTEM in entry.facts:
            yield f"    Only with {entry.facts[SYSTEM]}."
    yield ""
    # `works` is None if support is uncertain, which is shown as "backend?". The footer explains that mark, and
    # names each backend that supports no entry, if the reason is the same for all entries.
    reasons: dict[str, set[str]] = {}
    for entry in entries:
        for backend, support in entry.backends.items():
            reasons.setdefault(backend, set()).add(support.why if support.works is False else "")
            if support.works is None:
                reasons[f"{backend}?"] = {support.why}
    yield from (f"{backend}: {why}" for backend, (why, *others) in reasons.items() if why and not others)
    yield f"`acked list {listed} NAME` shows the details."


def _details(entry: CatalogEntry) -> Iterator[str]:
    yield entry.name
    yield from (f"  {paragraph}" for paragraph in entry.description)
    words = {True: "works", False: "not here: ", None: "perhaps: "}
    backends = {backend: words[support.works] + support.why for backend, support in entry.backends.items()}
    for title, rows in (("In short", entry.facts), ("Backends on this host", backends)):
        if rows:
            yield from ("", title)
            width = max(map(len, rows))
            yield from (f"  {label:<{width}}  {text}" for label, text in rows.items())
    if entry.fields:
        yield from ("", "Fields and their defaults")
    for field in entry.fields:
        yield f"  {field.name}: {_default(field)}"
        allowed = f"one of {', '.join(field.allowed)}" if field.allowed else ""
        if about := "; ".join(filter(None, (field.meaning, allowed))):
            yield f"      {about}"


def _default(field: OptionField) -> str:
    if field.required or field.default in (None, ""):
        return "(required)" if field.required else "(not set)"
    return field.default if isinstance(field.default, str) else json.dumps(field.default)
