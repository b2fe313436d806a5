from harness.text import plural


def test_plural_is_used_for_every_count_but_one() -> None:
    assert plural(1, "write") == "1 write"
    assert plural(0, "write") == "0 writes"
    assert plural(2, "write") == "2 writes"


def test_a_large_count_has_thousands_separators() -> None:
    assert plural(12901, "write") == "12,901 writes"
