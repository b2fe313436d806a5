"""`acked verify` on real processes: every mode against every failure, and the textbook cases."""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from harness.scenario.builtin.fault_scenarios import FAULT_SCENARIOS, usual
from tests.support.effort import LONG, size

pytestmark = pytest.mark.needs("machines")

MODES = size(
    {"async", "semi_sync", "sync"}, {"async", "semi_sync", "semi_sync_memory", "sync", "quorum", "hybrid"}
)
COLUMNS = size(
    {"primary-destroyed"}, {*usual(FAULT_SCENARIOS), "partition", "kill", "pause", "power-cut", "disk-loss"}
)
LOSING = {
    "01-async-failover",
    "04-sync-degraded-loss",
    "05-semi-sync-both-disks",
    "06-semi-sync-wrong-promotion",
    "07-memory-power-cut",
    "08-hybrid-third-site",
    "10-witness-forced",
    "11-async-long-batches",
    "11-async-short-batches",
}
"""The textbook cases that are there to show a loss."""
EXAMPLES = size({"07-memory-power-cut", "08-hybrid-third-site"}, LOSING)

SAMPLE = [
    f"--{what}={name}"
    for what, names in (("mode", MODES), ("scenario", COLUMNS), ("scenario", EXAMPLES))
    for name in sorted(names)
]


def verify(folder: Path, *options: str) -> tuple[int, dict[str, Any]]:
    done = subprocess.run(
        [sys.executable, "-m", "harness", "verify", "--json", "--results", str(folder), *options],
        capture_output=True,
        timeout=size(1200, 3600),
        check=False,
    )
    print(done.stderr.decode())
    result: dict[str, Any] = json.loads(done.stdout)
    return done.returncode, result


@pytest.mark.needs("power cuts")
def test_every_mode_keeps_its_promise_and_async_is_shown_to_lose(tmp_path: Path) -> None:
    status, result = verify(tmp_path, *size(SAMPLE, ["--full"]))
    cells = [cell["example"] for cell in result["cells"]]
    unlike = [cell for cell in cells if cell["verdict"] != "passed" and cell["applies"]]
    assert not unlike, unlike
    assert status == 0
    matrix = [cell for cell in cells if cell["fault"] is not None]
    assert {(cell["mode"], cell["fault"]) for cell in matrix} == {(m, f) for m in MODES for f in COLUMNS}
    assert all(cell["acknowledged"] > 50 for cell in matrix if cell["applies"])
    assert all(cell["failovers"] for cell in matrix if cell["fault"] == "primary-destroyed")
    losing = {cell["mode"] for cell in matrix if cell["fault"] == "primary-destroyed" and cell["lost"]}
    assert losing == {"async"}
    textbook = {cell["name"]: cell for cell in cells if cell["name"][0].isdigit()}
    assert textbook.keys() >= EXAMPLES
    for name, cell in textbook.items():
        assert cell["forbidden"] == 0
        assert (cell["permitted"] > 0) is (name in LOSING), f"{name}: {cell['permitted']} lost"
        assert cell["rpo"]["operations"] == cell["lost"]
    rows = {name: [value["text"] for value in row] for name, row in result["comparison"]["rows"].items()}
    fewest, *_, more, most = rows["Copies at the acknowledgement"]
    assert (fewest, more, most) == ("1 of 3 disks", "2 of 3 disks", "3 of 3 disks")
    assert set(rows["The primary is lost"][1:]) == {"loses nothing"}
    latencies = rows["Latency at a round trip of 20 ms"]  # only a whole verification measures them
    assert all(text.endswith(" ms") for text in latencies) is LONG
