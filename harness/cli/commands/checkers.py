"""List the checkers, or describe one.

NAME is an installed checker, or ./mine.py:MyChecker. Checkers read records, so they work with all machines.
"""

import click

from harness import plugins
from harness.api import BareHistory, RecordedRun
from harness.cli import catalogue, options
from harness.cli.catalogue import CatalogueEntry
from harness.errors import AckedError
from harness.judge.meanings import OF_THE_HARNESS
from harness.scenario import assembly
from harness.scenario.scenario import Asked

_GROUP = "acked.checkers"

_EVIDENCE = {RecordedRun: "runs on all machines", BareHistory: "history files"}


@click.command(help=__doc__)
@click.argument("name", required=False)
@options.as_json
def command(*, name: str | None, as_json: bool) -> int:
    entries, names = [], sorted((*plugins.installed(_GROUP), *OF_THE_HARNESS))
    for each in (name,) if name and ".py" in name else catalogue.chosen("checker", name, names):
        try:
            with plugins.blaming(f"checker {each}"):
                entries.append(_entry(each))
        except AckedError as error:
            if name:
                raise
            entries.append(CatalogueEntry(name=each, description=[str(error)]))
    return catalogue.show("checkers", entries, detailed=bool(name), as_json=as_json)


def _entry(name: str) -> CatalogueEntry:
    if name in OF_THE_HARNESS:
        return CatalogueEntry(
            name=name, description=[f"{OF_THE_HARNESS[name]} Acked adds this check by itself."]
        )
    maker = plugins.load(_GROUP, name)
    checker, fields = catalogue.surveyed(lambda survey: assembly.checker(Asked(name=name, options=survey)))
    accepts = getattr(checker or maker, "accepts", ())
    facts = {
        "judges": " and ".join(text for kind, text in _EVIDENCE.items() if kind in accepts),
        "--consistency": ", ".join(getattr(checker or maker, "levels", ())),
        "example": f"`acked check FILE --checker {name}`" if BareHistory in accepts else "",
        "set a field": f"`--set {name}.FIELD=VALUE`" if BareHistory in accepts and fields else "",
    }
    return CatalogueEntry(
        name=name,
        description=catalogue.paragraphs(maker),
        facts={label: text for label, text in facts.items() if text},
        fields=fields,
    )
