"""Tests of each mode of the file mirror with a real application."""

from pathlib import Path
from typing import Any

import pytest

from tests.support.command import acked
from tests.support.effort import sample

pytestmark = pytest.mark.needs("power cuts", "FUSE")


def make_test_case(directory: Path, mode: str, failure: str, **settings: object) -> dict[str, Any]:
    changes = (f"--set=settings.{name}={value}" for name, value in settings.items())
    options = f"--mode={mode}", f"--scenario={failure}", "--no-shrink"
    (found,) = acked(
        "verify", "--system=mirror", *options, *changes, "--json", cwd=directory, separate=True
    ).json["test_cases"]
    return dict(found["example"])


@pytest.mark.needs("PostgreSQL")
@pytest.mark.parametrize(
    "mode,failure,application,loses",
    sample(
        [
            ("sync", "all-lose-power", "postgresql", False),
            ("semi_sync_memory", "flush-pending", "sqlite", True),
            ("async", "replicas-down", "postgresql", True),
        ],
        [("async", "replicas-down", "postgresql", True)],
    ),
)
def test_each_mirror_mode_loses_only_the_writes_that_it_may_lose(
    tmp_path: Path, mode: str, failure: str, application: str, loses: bool
) -> None:
    run = make_test_case(tmp_path, mode, failure, application=application)
    assert (run["verdict"], run["lost"] > 0) == ("passed", loses), run
    assert "integrity" in {check["checker"] for check in run["checks"]}


@pytest.mark.long
@pytest.mark.needs("PostgreSQL")
@pytest.mark.parametrize("application", ["sqlite", "postgresql"])
def test_an_isolated_asynchronous_primary_loses_writes(tmp_path: Path, application: str) -> None:
    # An isolated primary acknowledges writes only until its lease expires. On a busy disk, a single flush can
    # outlast the default lease, and then there is no write to lose.
    run = make_test_case(tmp_path, "async", "primary-isolated", application=application, lease_ms=10_000)
    assert (run["verdict"], run["lost"] > 0) == ("passed", True), run
    assert "integrity" in {check["checker"] for check in run["checks"]}
