"""One validator reads the options of all plugins."""

import math
from typing import Annotated, Any, Literal

import msgspec
import pytest
from msgspec import Meta

from harness.api import Options, SettingError, Visibility
from harness.api.options import OptionField, OptionSurvey
from harness.scenario import fields
from harness.scenario.yaml_document import InvalidValue, YamlNode


class Mine(Options):
    name: Annotated[str, Meta(description="what it is called")]
    share: Annotated[float, Meta(ge=0, lt=1, description="how much")] | None = None
    count: Annotated[int, Meta(ge=1)] = 3
    side: Literal["left", "right"] = "left"
    visibility: Visibility = Visibility.ON_ACK
    words: list[str] = msgspec.field(name="with", default_factory=list)


def test_options_are_converted_to_their_types_and_missing_ones_get_defaults() -> None:
    read = Mine.read({"name": "a", "visibility": "on_apply", "with": ["b"]})
    assert read == Mine(name="a", words=["b"], visibility=Visibility.ON_APPLY)
    assert read.visibility is Visibility.ON_APPLY


@pytest.mark.parametrize(
    ("field", "value", "message", "allowed"),
    [
        ("cuont", 1, "unknown option 'cuont'", ("name", "share", "count", "side", "visibility", "with")),
        ("count", True, "count must be a whole number of at least 1, not True", ()),
        ("count", 0, "count must be a whole number of at least 1, not 0", ()),
        ("share", "0.5", "share must be a number of at least 0 and below 1, not '0.5'", ()),
        ("share", math.nan, "share must be a number of at least 0 and below 1, not nan", ()),
        ("share", 10**400, "share must be a number of at least 0 and below 1, not 1000", ()),
        ("side", "up", "side cannot be 'up'", ("left", "right")),
        ("visibility", [], "visibility cannot be []", ("on_ack", "on_apply")),
        ("with", "b", "with must be a list, not 'b'", ()),
        ("with", [1], "with cannot be [1]: Expected `str`", ()),
    ],
    ids=lambda each: str(each)[:12],
)
def test_an_invalid_option_names_its_field(
    field: str, value: Any, message: str, allowed: tuple[str, ...]
) -> None:
    with pytest.raises(SettingError) as caught:
        Mine.read({"name": "a", field: value})
    assert (caught.value.field, caught.value.allowed) == (field, allowed)
    assert str(caught.value).startswith(message)


def test_a_survey_lists_every_option_although_a_required_one_is_missing() -> None:
    survey = OptionSurvey()
    with pytest.raises(SettingError, match="name is missing"):
        Mine.read(survey)
    assert survey.fields["name"] == OptionField("name", required=True, meaning="what it is called")
    assert survey.fields["share"] == OptionField("share", meaning="how much")
    assert survey.fields["visibility"] == OptionField("visibility", "on_ack", allowed=("on_ack", "on_apply"))


def test_an_option_and_the_field_of_a_file_describe_the_same_bounds_alike() -> None:
    class Copies(Options, frozen=True):
        copies: Annotated[int, Meta(ge=1, le=9)]

    with pytest.raises(SettingError, match="a whole number from 1 to 9"):
        Copies.read({"copies": 10})
    with pytest.raises(InvalidValue, match="a whole number from 1 to 9"):
        fields.integer(1, 9)(YamlNode(10, ""))
