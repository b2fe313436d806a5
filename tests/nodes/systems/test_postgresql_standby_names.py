"""How the removal of a member changes `synchronous_standby_names` and the names of the standbys."""

import pytest

from nodes.systems.postgresql.settings import StandbyNames

NODES = ("n1", "n2", "n3")


@pytest.mark.parametrize(
    ("setting", "without_n2", "confirming"),
    [
        ("ANY 1 (n1, n2, n3)", "ANY 1 (n1, n3)", 1),
        ('FIRST 1 ("N2", "East B")', 'FIRST 1 ("East B")', 1),
        ("ANY 1 (*)", "ANY 1 (*)", 1),
        ("n1, n2", "n1", 0),
        ("", "", 0),
    ],
)
def test_a_removed_node_is_not_listed_until_it_is_added(setting, without_n2, confirming):
    names = StandbyNames(setting, NODES)
    assert names.confirming_without("n2", primary="n1") == confirming
    names.remove("n2")
    assert names.setting == without_n2
    assert names.may_confirm("n2") == ("*" in setting)
    names.add("n2")
    assert names.setting == setting


def test_another_standby_gets_the_name_of_a_removed_one_and_keeps_it():
    names = StandbyNames("east", NODES)
    assert names.assign("n1")["n2"] == "east"
    names.remove("n2")
    assert names.assign("n1") == {"n1": "n1", "n2": "n2", "n3": "east"}
    names.add("n2")
    assert names.assign("n1") == {"n1": "n1", "n2": "n2", "n3": "east"}
