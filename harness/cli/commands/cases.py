"""List the textbook cases and the cases of real databases.

NAME describes one case. A part of a name, such as redis, lists the cases that have it. Acked tries the machines
of this host, and looks for the databases' programs, to see where each case works. That takes a few seconds.
"""

from collections.abc import Iterator
from pathlib import Path

import click
from msgspec.structs import replace

from harness.api.options import OptionField
from harness.cli import catalogue, options
from harness.cli.catalogue import CatalogueEntry
from harness.cli.display import Display
from harness.errors import AckedError, UsageError
from harness.scenario import scenario_file, yaml_document
from harness.scenario.problems import nearest
from harness.scenario.scenario import Scenario
from harness.verify import availability, calibration, matrix


@click.command(help=__doc__)
@click.argument("name", required=False)
@options.as_json
def command(*, name: str | None, as_json: bool) -> int:
    textbook = {file.removesuffix(".yaml"): text for file, text in matrix.textbook_texts()}
    databases = {path.stem: (path, known) for path, known in calibration.catalogue()}
    names = [*textbook, *sorted(databases)]
    wanted = [name] if name and name in names else [each for each in names if (name or "") in each]
    if not wanted:
        near = nearest(name or "", (*names, *(word for each in names for word in each.split("-"))))
        guess = f" did you mean '{near}'?" if near else ""
        raise UsageError(f"no case is called {name!r};{guess} `acked cases` lists all")
    with Display(stderr=True, quiet=as_json) as display:
        display.status("trying the machines of this host")
        found = [
            _of_textbook(each, textbook[each]) if each in textbook else _of_database(*databases[each])
            for each in wanted
        ]
        machines = availability.by_machines({entry.name: scenario for entry, scenario in found if scenario})
    entries = [
        replace(entry, machines=machines[entry.name], fields=list(_fields(scenario))) if scenario else entry
        for entry, scenario in found
    ]
    return catalogue.show("cases", entries, detailed=len(entries) == 1, as_json=as_json)


def _of_textbook(name: str, text: str) -> tuple[CatalogueEntry, Scenario | None]:
    scenario, facts = scenario_file.parse(text, name), {"run it": f"`acked run {name}`"}
    return CatalogueEntry(name=name, description=[scenario.description], facts=facts), scenario


def _of_database(path: Path, known: calibration.KnownBehaviour) -> tuple[CatalogueEntry, Scenario | None]:
    name = path.stem
    try:
        case = calibration.load(path, known)
    except AckedError as error:  # a driver may be missing
        return CatalogueEntry(name=name, description=[f"Does not work here: {error}"]), None
    facts = {
        "documented": known.documented,
        "source": known.source,
        "expected": known.verdict,
        "still open": known.open,
        "run it": f"`acked run {name}`" if case.scenario else None,
    }
    description = [f"{known.setting}; {known.fault}", case.scenario.description if case.scenario else ""]
    entry = CatalogueEntry(
        name=name,
        description=list(filter(None, description)),
        facts={label: text for label, text in facts.items() if text},
    )
    return entry, case.scenario


def _fields(scenario: Scenario) -> Iterator[OptionField]:
    """Yield the fields of a scenario, by the names that `--set` takes."""
    for key, value in yaml_document.read(scenario_file.dump(scenario), scenario.name).plain().items():
        if isinstance(value, dict | list):
            parts = value.items() if isinstance(value, dict) else enumerate(value)
            yield from (OptionField(f"{key}.{part}", each) for part, each in parts)
        elif key not in ("name", "description"):
            yield OptionField(key, value)
