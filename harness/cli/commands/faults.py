"""List the faults, or describe one.

NAME is an installed fault, or ./mine.py:MyFault. Acked tries the machines of this host to see where it works.
"""

import click
from msgspec.structs import replace

from harness import plugins
from harness.api import Fault, System
from harness.api.options import OptionField
from harness.cli import catalogue, options
from harness.cli.catalogue import CatalogueEntry
from harness.errors import AckedError
from harness.run import abilities
from harness.scenario.scenario import ROLES
from harness.verify import availability

_GROUP = "acked.faults"

_OF_EVERY_STEP = (
    OptionField("at_s", required=True, meaning="when the fault strikes, in seconds after the clients start"),
    OptionField("for_s", meaning="how long the fault lasts; without it, until the clients stop"),
    OptionField("every_s", meaning="repeat the fault with this period"),
    OptionField("as", meaning="a name by which later steps aim at the same nodes: $name"),
    OptionField("or", meaning="another fault, for machines that can't do this one"),
)


@click.command(help=__doc__)
@click.argument("name", required=False)
@options.as_json
def command(*, name: str | None, as_json: bool) -> int:
    entries, needs = {}, {}
    for each in (
        (name,) if name and ".py" in name else catalogue.chosen("fault", name, plugins.installed(_GROUP))
    ):
        try:
            with plugins.blaming(f"fault {each}"):
                entries[each], needs[each] = _entry(each)
        except AckedError as error:
            if name:
                raise
            entries[each] = CatalogueEntry(name=each, description=[str(error)])
    machines = availability.by_machines(needs)
    found = [replace(entry, machines=machines.get(each, {})) for each, entry in entries.items()]
    return catalogue.show("faults", found, detailed=bool(name), as_json=as_json)


def _entry(name: str) -> tuple[CatalogueEntry, tuple[type, ...]]:
    """Return the entry of a fault, and the abilities that the fault needs of machines with its default options."""
    maker = plugins.load(_GROUP, name)
    fault, fields = catalogue.surveyed(lambda survey: plugins.make(_GROUP, name, Fault, survey))
    needs = getattr(fault or maker, "needs", ())
    of_machines = tuple(ability for ability in needs if ability.__module__ != System.__module__)
    given = ", ".join(f"{field.name}: …" for field in fields if field.required)
    facts = {
        "needs": "; ".join(map(abilities.describe, of_machines)),
        catalogue.SYSTEM: "; ".join(abilities.describe(each) for each in needs if each not in of_machines),
        "effects": ", ".join(getattr(fault or maker, "effects", None) or ()),
        "example": f"faults: [{{{name}: {{{given}}}, at_s: 1, for_s: 2}}]",
    }
    meaning = f"a node such as n2, $name, or one of {', '.join(ROLES)}; + joins several"
    target = OptionField("target", fault.target() if fault else "(the fault chooses)", meaning=meaning)
    entry = CatalogueEntry(
        name=name,
        description=catalogue.paragraphs(maker),
        facts={label: text for label, text in facts.items() if text},
        fields=[*(replace(field, name=f"{name}.{field.name}") for field in fields), target, *_OF_EVERY_STEP],
    )
    return entry, of_machines
