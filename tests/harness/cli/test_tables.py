"""Tables break only between words."""

import pytest

from harness.cli.display import Display


def test_a_table_that_cannot_fit_becomes_a_list(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(Display, "width", 20)
    Display(stderr=False).table("Bugs", ("bug", "found by"), [("old-primary-not-fenced", "durability")])
    assert capsys.readouterr().out == "Bugs\nold-primary-not-fenced\n  found by: durability\n"
