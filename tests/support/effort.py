"""Sets the size of test sweeps: `make test` runs a fixed sample, and `make test-long` runs everything."""

import os
from collections.abc import Container, Iterable
from typing import Any

import pytest

LONG = bool(os.environ.get("ACKED_LONG"))


def size(short: Any, long: Any) -> Any:
    """Return the size of a sweep: its number of seeds or examples, or its cases."""
    return long if LONG else short


def sample(cases: Iterable[Any], kept: Container[Any]) -> list[Any]:
    """Return the cases of a `parametrize`. Only `make test-long` runs those that are not `kept`."""
    cases = list(cases)
    assert any(case in kept for case in cases), "the sample is empty"
    return [
        pytest.param(
            *(case if type(case) is tuple else (case,)), marks=() if case in kept else pytest.mark.long
        )
        for case in cases
    ]
