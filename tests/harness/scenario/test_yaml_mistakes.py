"""A file that is not YAML is shown at the place where the parser gave up."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.scenario import scenario_file, yaml_document
from harness.scenario.yaml_document import ScenarioError
from harness.text import escape_invisible

GOOD = """name: cut
description: "a cut"
mode: async
workload:
  name: append
  rate: 50
  clients: 2
# the plan
faults:
  - kill: {}
    at_s: 1
  - {pause: {}, at_s: 2}
system: "reference"
"""


@pytest.mark.parametrize(
    ("rest", "advice"),
    [
        ("rate: 5", "this is workload.rate: indent it below `workload:`"),
        ("settings:\nk: 2", "k: unknown field; if it belongs to 'settings', indent its line"),
        ("faults: [{kill: {}, at_s:1}]", "put a space after the colon: `at_s: 1`"),
    ],
)
def test_a_typo_that_is_still_valid_yaml_gets_advice(rest: str, advice: str) -> None:
    with pytest.raises(ScenarioError, match=advice):
        scenario_file.parse(f"name: a\nmode: async\n{rest}", "s.yaml")


@given(st.integers(0, len(GOOD)), st.text(" \t\r\n:-{}[],\"'\\#&*!|>%@?a\x85", max_size=5))
def test_any_damage_gets_a_message_that_can_be_printed(at: int, damage: str) -> None:
    try:
        yaml_document.read(GOOD[:at] + damage + GOOD[at + 1 :], "s.yaml")
    except ScenarioError as error:
        assert all(line == escape_invisible(line) for each in error.problems for line in each.excerpt)


def error_message(text: str) -> list[str]:
    with pytest.raises(ScenarioError) as caught:
        yaml_document.read(text, "s.yaml")
    return str(caught.value).splitlines()


@pytest.mark.parametrize(
    ("right", "wrong", "where", "line", "caret"),
    [
        ("  rate", "    rate", "6:9", "    rate: 50", "        ^"),
        ("  rate", "\trate", "6:1", escape_invisible("\trate: 50"), "^"),
        ("{}, at", "{} at", "12:16", "  - {pause: {} at_s: 2}", "               ^"),
        ('"a cut"', "x" * 999 + ": y", "2:1013", "x" * 50 + ": y", " " * 50 + "^"),
    ],
)
def test_the_line_is_shown_with_a_caret(right: str, wrong: str, where: str, line: str, caret: str) -> None:
    head, *excerpt = error_message(GOOD.replace(right, wrong, 1))
    assert head.startswith(f"s.yaml:{where}: not valid YAML: ")
    assert excerpt == [f"    {line}", f"    {caret}"]


def test_an_open_bracket_is_named_by_the_line_in_which_it_begins() -> None:
    assert "a flow mapping that begins in line 12" in error_message(GOOD.replace("2}", "2"))[0]


@pytest.mark.parametrize(
    "line", ["password:hunter2: x: y", "masterauth hunter2: x: y", "url: a://b:hunter2@c: d"]
)
def test_the_line_is_shown_without_its_secret(line: str) -> None:
    _, shown, _ = error_message(line)
    assert "***" in shown and "hunter2" not in shown
