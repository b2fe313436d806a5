"""List the sync modes, or describe one.

The numbers are those of three nodes, and the fields are the settings of the reference store.
"""

from collections.abc import Mapping

import click
from msgspec.structs import replace

from harness.api.contract import TEXTS, Mode
from harness.cli import catalogue, options
from harness.cli.catalogue import CatalogueEntry
from harness.scenario import assembly
from harness.scenario.scenario import Scenario
from harness.verify import availability
from harness.verify.availability import MachineSupport


@click.command(help=__doc__)
@click.argument("name", required=False)
@options.as_json
def command(*, name: str | None, as_json: bool) -> int:
    scenarios = {
        each: Scenario(name=each, mode=Mode(each)) for each in catalogue.chosen("mode", name, tuple(Mode))
    }
    entries = [_entry(scenarios[each], where) for each, where in availability.by_machines(scenarios).items()]
    return catalogue.show("modes", entries, detailed=bool(name), as_json=as_json)


def _entry(scenario: Scenario, machines: Mapping[str, MachineSupport]) -> CatalogueEntry:
    _, fields = catalogue.surveyed(lambda survey: assembly.system(replace(scenario, settings=survey)))
    contract = assembly.system(scenario).contract()
    return CatalogueEntry(
        name=scenario.name,
        description=[f"An acknowledged write is {contract.promise}."],
        facts={
            "loss permitted": "; or ".join(TEXTS[permit] for permit in contract.permits),
            "election needs": contract.election,
            "reads": f"{contract.primary_reads} on the primary, {contract.replica_reads} on replicas",
            "example": f"`acked verify --mode {scenario.mode}`",
        },
        machines=machines,
        fields=[replace(field, name=f"settings.{field.name}") for field in fields],
    )
