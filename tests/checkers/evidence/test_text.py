import pytest

from checkers.evidence.text import at, format_offsets, names, summarize_remaining
from harness.verdict import Verdict


@pytest.mark.parametrize(
    ("entries", "expected"),
    [
        ([], ""),
        ([(2, 4)], "epoch 2: 4"),
        ([(2, 4), (2, 6), (2, 5), (2, 5)], "epoch 2: 4-6"),
        ([(3, 1), (2, 4), (2, 9), (2, 10)], "epoch 2: 4, 9-10; epoch 3: 1"),
        ([(None, None), (1, 7)], "epoch 1: 7"),
        ([(1, 2 * offset) for offset in range(1, 9)], "epoch 1: 2, 4, 6, 8, 10, 12, 14, 16"),
        ([(1, 2 * offset) for offset in range(1, 10)], "epoch 1: 2-18, 9 of them"),
    ],
)
def test_consecutive_entries_are_formatted_as_ranges(entries, expected):
    assert format_offsets(entries) == expected


def test_the_summary_of_writes_without_entries_lists_no_offsets():
    assert summarize_remaining(Verdict.PASSED, "lost", [(None, None)]).lines == ()
    assert summarize_remaining(Verdict.PASSED, "lost", [(None, None)]).title == "1 more: lost"


def test_times_and_node_lists_are_formatted_for_reports():
    assert at(1_234_567_890) == "1.235 s"
    assert names({"n2", "n1"}) == "n1, n2"
    assert names([]) == "no node"
