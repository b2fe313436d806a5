"""Each adapter that guarantees to survive a damaged record stores its keys so that `bit-rot` can find one."""

import json

import pytest

from harness.record.recording import Recording
from tests.support.command import acked

pytestmark = pytest.mark.needs("machines")


@pytest.mark.parametrize(
    "system",
    [
        pytest.param("etcd", marks=pytest.mark.needs("etcd")),
        pytest.param("nats", marks=pytest.mark.needs("nats-server")),
        pytest.param(
            "zookeeper", marks=[pytest.mark.long, pytest.mark.needs("/usr/share/zookeeper/bin/zkServer.sh")]
        ),
    ],
)
def test_the_damage_hits_a_recent_record(tmp_path, system):
    steps = [
        {"wait": {"acknowledged": 40}, "within_s": 60},
        {"stop": {}, "target": "n1", "as": "down"},
        {"bit-rot": {"record": True}, "target": "n1"},
    ]
    scenario = {"name": "s", "system": system, "mode": "async", "nodes": 1, "steps": steps}
    scenario |= {"time_limit_s": 1, "expect": {"recovered": False}}
    (tmp_path / "s.yaml").write_text(json.dumps(scenario))
    acked("run", "s.yaml", cwd=tmp_path, separate=True)
    _, damage = Recording(tmp_path / "runs/latest").injections
    assert "of a recent record" in damage.injected[0].what
