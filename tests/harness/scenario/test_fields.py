"""A field's annotation determines what a file may contain."""

from typing import Annotated

import msgspec
import pytest
from msgspec.structs import replace

from harness.api.contract import Mode
from harness.api.options import Range
from harness.scenario import fields, scenario_file, yaml_document
from harness.scenario.scenario import Scenario
from harness.scenario.yaml_document import InvalidValue, ScenarioError


class Record(msgspec.Struct):
    size: Annotated[int | None, Range(least=2, most=5)]
    wait_s: Annotated[float, Range(above=0)]
    title: Annotated[str, fields.name]
    mode: Mode | None
    quiet: bool


@pytest.mark.parametrize(
    ("field", "valid", "invalid", "message"),
    [
        ("size", 5, 6, "a whole number from 2 to 5"),
        ("wait_s", 0.5, 0, "a number above 0, at most 1000000"),
        ("title", "a-b", "a b", "cannot name a directory"),
        ("mode", "sync", "snyc", "did you mean 'sync'"),
        ("quiet", True, 1, "true, false"),
    ],
)
def test_a_reader_follows_from_the_annotation(
    field: str, valid: object, invalid: object, message: str
) -> None:
    reader = fields.readers_of(Record)[field]
    assert reader(yaml_document.of_value(valid, "test")) == valid
    with pytest.raises(InvalidValue, match=message):
        reader(yaml_document.of_value(invalid, "test"))


def test_a_range_limits_a_file_but_not_a_recorded_scenario() -> None:
    computed = replace(Scenario(name="x", mode=Mode.ASYNC), recovery_s=5400.0)
    assert msgspec.json.decode(msgspec.json.encode(computed), type=Scenario) == computed
    with pytest.raises(ScenarioError, match=r"recovery_s: .* at most 3600"):
        scenario_file.parse(scenario_file.dump(computed), "test")
