"""A file that is not YAML gets advice that names the line to change."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.scenario import scenario_file, yaml_document
from harness.scenario.problems import ScenarioError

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
    ("right", "wrong", "advice"),
    [
        ("mode:", "  mode:", "remove the spaces at the start of line 3"),
        ("name: cut", " name: cut", "remove the spaces at the start of line 1"),
        ("  name:", "name:", "indent line 5 by 2 spaces, not 0"),
        ("  name:", "    name:", "indent line 5 by 2 spaces, not 4"),
        ("  rate", "    rate", "indent line 6 by 2 spaces, not 4"),
        ("  rate", " rate", "indent line 6 by 2 spaces, not 1"),
        ("  rate", "rate", "indent line 6 by 2 spaces, not 0"),
        ("    at_s", "  at_s", "indent line 11 by 4 spaces, not 2"),
        ("    at_s", "      at_s", "indent line 11 by 4 spaces, not 6"),
        ("    at_s", "at_s", "indent line 11 by 4 spaces, not 0"),
        ("  - {p", "- {p", "indent line 12 by 2 spaces, not 0"),
        ("  rate", "\trate", "replace each tab in line 6 with spaces"),
        ("    at_s", "\tat_s", "replace each tab in line 11 with spaces"),
        ("name: cut", "name:cut", "put a space after the colon in line 1"),
        ("mode: ", "mode:", "put a space after the colon in line 3"),
        ("mode:", "mode", "put a colon after 'mode' in line 3"),
        ("faults:", "faults", "put a colon after 'faults' in line 9"),
        ("pause:", "pause", "put a colon after 'pause' in line 12"),
        ("mode:", "mode =", "write line 3 as `name: value`, with a colon"),
        ("- {p", "-{p", "put a space after the dash in line 12"),
        ("- {p", "{p", "begin line 12 with a dash and a space"),
        ('cut"', "cut", "close the quotation mark in line 2"),
        ("async", "'async", "close the quotation mark in line 3"),
        ("a cut", r"C:\data", "double each backslash in line 2, or use single quotes"),
        ('"a cut"', "the plan: a cut", "put the whole value of 'description' in line 2 in quotes"),
        ('"a cut"', "@home", "put the whole value of 'description' in line 2 in quotes"),
        ("2}", "2", "close the { in line 12 with }"),
        ("2}", "2}}", "remove the last } in line 12"),
        ("2}", "2},", "remove the comma at the end of line 12"),
        ("{}, at", "{} at", "put a comma before 'at_s' in line 12"),
    ],
)
def test_the_advice_names_the_slip(right: str, wrong: str, advice: str) -> None:
    with pytest.raises(ScenarioError) as caught:
        yaml_document.read(GOOD.replace(right, wrong, 1), "s.yaml")
    line = re.search(r"line (\d+)", advice)[1]
    assert str(caught.value) == f"s.yaml:{line}: {advice}"


@pytest.mark.parametrize(
    ("rest", "advice"),
    [
        ("rate: 5", "this is workload.rate: indent it below `workload:`"),
        ("settings:\nk: 2", "k: unknown field; if it belongs to 'settings', indent its line"),
        ("faults: [{kill: {}, at_s:1}]", "put a space after the colon: `at_s: 1`"),
    ],
)
def test_a_slip_that_leaves_valid_yaml_gets_advice_too(rest: str, advice: str) -> None:
    with pytest.raises(ScenarioError, match=advice):
        scenario_file.parse(f"name: a\nmode: async\n{rest}", "s.yaml")


@given(st.integers(0, len(GOOD)), st.text(" \t\r\n:-{}[],\"'\\#&*!|>%@?a\x85", max_size=5))
def test_no_damage_brings_out_the_words_of_the_parser(at: int, damage: str) -> None:
    try:
        yaml_document.read(GOOD[:at] + damage + GOOD[at + 1 :], "s.yaml")
    except ScenarioError as error:
        assert not re.search("while (pars|scann)ing|token|scalar|<stream|mapping values", str(error))


def test_no_repair_is_tried_on_deeply_nested_text(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("harness.scenario.yaml_advice._reached", lambda _: pytest.fail("a repair was parsed"))
    with pytest.raises(ScenarioError, match=r"s\.yaml:2"):
        scenario_file.parse(f"name: x\nmode: syn,: 1}}\nfaults: {'[' * 900}{']' * 900}\n", "s.yaml")
