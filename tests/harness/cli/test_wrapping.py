"""Lines and tables break only between words."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.cli.display import Display
from harness.cli.wrapping import columns, wrapped


@given(st.lists(st.text("ab-/雪", max_size=12), max_size=30), st.integers(24, 80))
def test_every_word_stays_whole_and_every_line_fits(words: list[str], width: int) -> None:
    line = " ".join(words)
    parts = wrapped(line, width)
    assert " ".join(parts).split() == line.split()
    assert all(columns(part) <= width for part in parts)


@pytest.mark.parametrize(
    ("label", "whole"),
    [
        ("page: ", "/home/a user/some long runs/report.html"),
        ("  again: ", "acked run 'my runs/cell.yaml' --machines sim"),
        ("try ", "`acked check runs/latest --trust --json`,"),
    ],
)
def test_paths_and_commands_can_be_copied(label: str, whole: str) -> None:
    assert wrapped(label + whole, 30) == [label.rstrip(), whole]


def test_a_path_that_does_not_fit_becomes_relative() -> None:
    assert wrapped("page: /home/somebody/runs/report.html", 30, "/home/somebody") == [
        "page: runs/report.html"
    ]


def test_text_continues_in_its_column() -> None:
    assert wrapped("  holds  one two three 1.5 s", 26) == ["  holds  one two three", "         1.5 s"]


def test_a_table_that_cannot_fit_becomes_a_list(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(Display, "width", 20)
    Display(stderr=False).table("Bugs", ("bug", "found by"), [("old-primary-not-fenced", "durability")])
    assert capsys.readouterr().out == "Bugs\nold-primary-not-fenced\n  found by: durability\n"
