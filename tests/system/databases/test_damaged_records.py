"""Adapters that guarantee to survive a damaged record store their keys so that `bit-rot` can find one.

Debian's NATS is left out, because it does not flush its recent records, so they are not on the disk.
"""

import json

import pytest

from harness.record.recording import Recording
from tests.support.command import acked

pytestmark = pytest.mark.needs("machines")


@pytest.mark.parametrize(
    "system",
    [
        pytest.param("etcd", marks=pytest.mark.needs("etcd")),
        pytest.param(
            "zookeeper", marks=[pytest.mark.long, pytest.mark.needs("/usr/share/zookeeper/bin/zkServer.sh")]
        ),
    ],
)
def test_the_damage_hits_a_recent_record(tmp_path, system):
    # The server keeps running, because a single node could not recover.
    steps = [{"wait": {"acknowledged": 40}, "within_s": 60}, {"bit-rot": {"record": True}, "target": "n1"}]
    scenario = {
        "name": "s",
        "system": system,
        "mode": "quorum",
        "nodes": 1,
        "steps": steps,
        "time_limit_s": 1,
    }
    (tmp_path / "s.yaml").write_text(json.dumps(scenario))
    acked("run", "s.yaml", "--directory", "run", cwd=tmp_path, separate=True)
    (damage,) = Recording(tmp_path / "run").injections
    assert "of a recent record" in damage.injected[0].what
