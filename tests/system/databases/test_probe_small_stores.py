"""The probe on small servers that are unusual but correct, or that sometimes acknowledge too early."""

import json
import shutil
import subprocess
import sys

import pytest

from harness.api.configuration import Copy
from harness.scenario.builtin.probe import SHORT_STALLS
from tests.support import small_store
from tests.support.effort import sample

pytestmark = pytest.mark.needs("power cuts", "FUSE")


def probe(directory, policy, mode, nodes, *, stalls=SHORT_STALLS, **contract):
    """Return the verdict and the measured copies. A semi-synchronous primary needs half of the nodes."""
    shutil.copy(small_store.__file__, directory)
    program, k = [sys.executable, "./small_store.py", policy], nodes // 2
    system = {
        "modes": [mode],
        "ports": {"client": small_store.PORT},
        "timeouts": {},
        "contract": {"failover": "manual", "k": k or 1, **contract},
        "client": program,
        "start": [*program, "{directory}", "{address}", "{members}", str(k)],
    }
    (directory / "store.yaml").write_text(json.dumps(system))
    options = (
        "--probe",
        "--system=./store.yaml",
        f"--mode={mode}",
        f"--nodes={nodes}",
        "--no-shrink",
        "--json",
    )
    shorten = f"from harness.scenario.builtin import probe; probe.SHORT_STALLS = {stalls}"
    argv = [sys.executable, "-c", f"{shorten}; from harness.__main__ import main; main()", "verify", *options]
    result = json.loads(subprocess.run(argv, cwd=directory, stdout=subprocess.PIPE, check=False).stdout)
    return result["verdict"], result["comparison"]["probes"][0]["measurement"]["copies"]


SERVERS = [
    ("skips-flush", "async", 1, [0]),
    ("timer", "async", 1, [0]),
    ("slow", "async", 1, [1]),
    ("skips-replicas", "semi_sync_memory", 2, [1, 0]),
    ("counts-twice", "semi_sync", 5, [1, 1, 1]),
]


@pytest.mark.parametrize(("policy", "mode", "nodes", "counts"), sample(SERVERS, SERVERS[:1]))
def test_the_probe_measures_the_fewest_copies_that_a_server_waits_for(tmp_path, policy, mode, nodes, counts):
    verdict = "passed" if policy == "slow" else "failed"
    found, copies = probe(tmp_path, policy, mode, nodes)
    assert (found, [each["measured"] for each in copies[: len(counts)]]) == (verdict, counts)
    assert not any("any" in each["behaviour"] for each in copies)


DESIGNS = ("append", "delay", "timer", "dsync", "preallocated", "concurrent", "two-files")
GROUP_COMMITS = [(design, where) for design in DESIGNS for where in ("primary", "replicas", "nowhere")]


@pytest.mark.long
@pytest.mark.parametrize(("design", "where"), GROUP_COMMITS)
def test_a_write_must_not_be_acknowledged_by_a_flush_that_began_before_it(tmp_path, design, where):
    mode, nodes = ("sync", 2) if where == "replicas" else ("async", 1)
    verdict, copies = probe(tmp_path, f"group:{design}:{where}", mode, nodes, stalls=10)
    broken = [copy["copy"] for copy in copies if copy["state"] == "broken"]
    if where == "nowhere":
        assert (verdict, broken) == ("passed", [])
        assert copies[0]["group_commit_samples"] > 0
    else:
        assert (verdict, broken) == ("failed", [Copy.PRIMARY_DISK if nodes == 1 else Copy.REPLICA_DISK])


@pytest.mark.long
def test_a_client_that_replicates_is_measured_if_the_contract_says_so(tmp_path):
    verdict, copies = probe(tmp_path, "client-replicates", "sync", 2, client_replicates=True)
    assert (verdict, [each["measured"] for each in copies]) == ("passed", [1, 1, 1])


@pytest.mark.long
def test_the_probe_names_the_field_that_a_replicating_client_needs(tmp_path):
    verdict, copies = probe(tmp_path, "client-replicates", "semi_sync_memory", 2)
    assert verdict == "inconclusive" and "`client_replicates`" in copies[1]["evidence"]
