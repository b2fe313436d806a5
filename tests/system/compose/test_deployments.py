"""Whole deployments must get the verdicts that their settings deserve."""

import json
import re
from pathlib import Path

import pytest

from tests.support.compose import IMAGE, ROOT, acked, result_of, verify

pytestmark = pytest.mark.needs("disk faults", "Compose")

EXAMPLES, HERE = ROOT / "docs/examples/compose", Path(__file__).parent
PATRONI = EXAMPLES / "patroni/compose.yaml", "postgresql://app:secret@proxy:5000/app"
SENTINEL = EXAMPLES / "sentinel/compose.yaml", "redis+sentinel://:secret@sentinel/main"
MARIADB = EXAMPLES / "mariadb/compose.yaml", "mariadb://app:secret@db/app"
REPMGR = HERE / "repmgr/compose.yaml", "postgresql://app:secret@pg1,pg2,pg3/app"
PAIR = HERE / "mariadb-pair/compose.yaml", "mariadb://app:secret@proxy/app"


def test_sentinel_loses_the_writes_of_an_isolated_primary():
    output = verify(*SENTINEL, "--scenario=primary-isolated", code=1)
    assert "Redis nodes: redis1 (primary), redis2, redis3 Other containers: sentinel-1, sentinel-2," in output
    assert "redis1 acknowledged one of these writes" in output
    run = Path("runs/latest/test_cases/primary-isolated")
    assert "+switch-master" in (run / "logs/sentinel-1/container.log").read_text()
    assert re.search(r"image of redis3.*?sha256:\w{64}", (run / "report.html").read_text(), re.DOTALL)
    assert "FAILED" in acked("check", run, code=1)


def test_asynchronous_patroni_loses_the_writes_of_an_isolated_primary():
    output = verify(*PATRONI, "--scenario=primary-isolated", code=1)
    assert "Proxies: proxy Other containers: etcd" in output
    assert re.search(r"pg\d acknowledged one of these writes", output)


@pytest.mark.parametrize(
    ("deployment", "variable", "scenario", "loses"),
    [
        (MARIADB, "FLUSH_LOG=1", "all-lose-power", False),
        *(
            pytest.param(*case, marks=pytest.mark.long)
            for case in (
                (MARIADB, "FLUSH_LOG=0", "all-lose-power", True),
                (PATRONI, "FSYNC=off", "all-lose-power", True),
                (PATRONI, "SYNCHRONOUS=true", "primary-isolated", False),
                (REPMGR, "SYNCHRONOUS=false", "primary-isolated", True),
                (REPMGR, "SYNCHRONOUS=true", "primary-destroyed", False),
            )
        ),
    ],
)
def test_the_verdict_depends_on_the_setting(deployment, variable, scenario, loses, monkeypatch):
    monkeypatch.setenv(*variable.split("="))
    verify(*deployment, f"--scenario={scenario}", code=int(loses))
    assert (result_of(scenario)["lost"] > 0) == loses


@pytest.mark.long
def test_a_primary_that_is_never_fenced_prevents_a_pass(monkeypatch):
    monkeypatch.setenv("SYNCHRONOUS", "true")
    assert "split brain: pg1 and pg" in verify(
        *REPMGR, "--scenario=primary-paused", "--failover-timeout=40", code=2
    )


@pytest.mark.long
def test_behind_a_load_balancer_the_final_reads_come_from_the_primary():
    output = verify(*PAIR, "--scenario=primary-restarts", "--primary-query=SELECT @@server_id = 1", code=0)
    assert "nodes: primary (primary), replica Proxies: proxy" in output
    state = json.loads(Path("runs/latest/test_cases/primary-restarts/course.json").read_text())
    assert state["final_primary"] == "primary" and not (PAIR[0].parent / "data").exists()


@pytest.mark.long
def test_the_scenario_in_the_manual_passes_on_synchronous_patroni(monkeypatch):
    page = (ROOT / "docs/how-to/test-your-deployment.md").read_text()
    Path("s.yaml").write_text(re.search(r"```yaml\n(.*?)```", page, re.DOTALL)[1])
    monkeypatch.setenv("ACKED_URL", PATRONI[1])
    monkeypatch.setenv("SYNCHRONOUS", "true")
    acked("run", "s.yaml", "--compose", PATRONI[0], "--images", IMAGE, code=0)


@pytest.mark.long
def test_writes_that_another_writable_node_has_not_replicated_yet_are_not_lost():
    verify(HERE / "mariadb-ring/compose.yaml", PAIR[1], "--scenario=primary-restarts", code=0)
    # Statement-based replication adds a warning to each reply, which must still identify the server.
    lines = Path("runs/latest/test_cases/primary-restarts/history.jsonl").read_text().splitlines()
    writes = [each for each in map(json.loads, lines) if each.get("outcome") == "ok" and "value" not in each]
    assert {each.get("node") for each in writes} == {"m1", "m2"}


@pytest.mark.long
def test_clients_leave_a_galera_node_that_has_lost_its_quorum():
    verify(
        HERE / "galera/compose.yaml",
        "mariadb://app:secret@g1,g2,g3/app",
        "--scenario=primary-isolated",
        code=0,
    )
    assert any("stepped down" in each["text"] for each in result_of("primary-isolated")["preconditions"])
