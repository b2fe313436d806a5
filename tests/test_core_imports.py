"""`acked verify --quick` loads only the core, and the module that plans its protocol simulation."""

import subprocess
import sys
from pathlib import Path

import pytest

FEATURES = (
    "harness.features.",
    "nodes.compose",
    "nodes.crash_points",
    "nodes.disk_log",
    "nodes.mirror",
    "nodes.protocol_sim",
    "nodes.systems.",
)
"""The beginnings of the names of the optional modules."""

EXCEPTIONS = {
    # The adapter of the reference store belongs to the core, but is next to those of the real databases.
    "nodes.systems.own_code",
    "nodes.systems.planting",
    "nodes.systems.reference",
    # The fingerprint of a batch asks these modules which server programs any system uses.
    "nodes.systems.releases",
    "nodes.systems.sources",
    # Only a worker loads the simulator itself.
    "harness.features.protocol_simulation",
    "harness.features.protocol_simulation.protocol",
}

# The command plans, concludes and reports as usual. In place of each run, it preloads what the fork server would.
# One of the planned scenarios is then simulated by `acked run`, which loads what a run imports only on demand.
QUICK_RUN = """
import sys
from pathlib import Path
from unittest import mock

from harness.batch.execute import attempts
from harness.cli import batches, command_line
from harness.scenario import scenario_file

async def preload(self, scenario, *_):
    command_line.preload(scenario.system, scenario.backend)
    if scenario.name == "async-primary-restarts":
        Path("planned.yaml").write_text(scenario_file.dump(scenario))
    return attempts.unchecked_result(scenario, skipped="only the imports are tested"), False

with mock.patch.object(batches, "require_host"), mock.patch.object(attempts.Attempts, "_in_subprocess", preload):
    command_line.main(["verify", "--quick", "--backend", sys.argv[1]])
assert command_line.main(["run", "planned.yaml", "--backend", "sim"]) == 0
Path("modules").write_text(" ".join(sys.modules))
"""


@pytest.mark.slow
@pytest.mark.parametrize("backend", ["local", "sim"])
def test_a_quick_run_loads_no_optional_feature(backend: str, tmp_path: Path) -> None:
    subprocess.run([sys.executable, "-c", QUICK_RUN, backend], cwd=tmp_path, check=True)
    loaded = set((tmp_path / "modules").read_text().split())
    assert {
        f"nodes.backends.{backend}.backend",
        "harness.batch.conclude.conclusion",
        "harness.report.run_page",
    } <= loaded
    assert {name for name in loaded if name.startswith(FEATURES)} == EXCEPTIONS
