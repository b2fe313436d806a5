"""Whole deployments must get the verdicts that their settings deserve."""

import json
import re
from pathlib import Path

import pytest

from tests.support.command import acked
from tests.support.compose import IMAGE, REDIS_IMAGE, ROOT, result_of, verify
from tests.support.ledger import LEDGER, write_split_ledger

pytestmark = [
    pytest.mark.needs("disk faults", "Compose", "redis-server"),
    pytest.mark.usefixtures("redis_image"),
]

EXAMPLES, HERE = ROOT / "docs/examples/compose", Path(__file__).parent
PATRONI = EXAMPLES / "patroni/compose.yaml", "postgresql://app:secret@proxy:5000/app"
SENTINEL = EXAMPLES / "sentinel/compose.yaml", "redis+sentinel://:secret@sentinel/main"
MARIADB = EXAMPLES / "mariadb/compose.yaml", "mariadb://app:secret@db/app"
REPMGR = HERE / "repmgr/compose.yaml", "postgresql://app:secret@pg1,pg2,pg3/app"
PAIR = HERE / "mariadb-pair/compose.yaml", "mariadb://app:secret@proxy/app"
REDIS = HERE / "no-manager/redis.yaml", "redis://:secret@localhost:16379/1?timeout=5"
POSTGRESQL = (
    HERE / "no-manager/postgresql.yaml",
    "jdbc:postgresql://pg1/postgres?user=postgres&currentSchema=app",
)
NO_SETTLING = "--set=compose.settle_s=0"
MANUAL = ("--failover=manual", "--failover-timeout=15", "--set=compose.settle_s=1")


def test_sentinel_loses_the_writes_of_an_isolated_primary():
    output = verify(*SENTINEL, "--scenario=primary-isolated", NO_SETTLING, code=1, image=REDIS_IMAGE)
    assert "Redis nodes: redis1 (primary), redis2, redis3 Other containers: sentinel-1, sentinel-2," in output
    assert "redis1 acknowledged one of these writes" in output
    run = Path("runs/latest/test_cases/primary-isolated")
    assert "+switch-master" in (run / "logs/sentinel-1/container.log").read_text()
    assert re.search(r"image of redis3.*?sha256:\w{64}", (run / "report.html").read_text(), re.DOTALL)
    assert "FAILED" in acked("check", run, "--trust", code=1).text


@pytest.mark.long
def test_asynchronous_patroni_loses_the_writes_of_an_isolated_primary():
    output = verify(*PATRONI, "--scenario=primary-isolated", NO_SETTLING, code=1)
    assert "Proxies: proxy Other containers: etcd" in output
    assert re.search(r"pg\d acknowledged one of these writes", output)


@pytest.mark.long
@pytest.mark.parametrize(
    ("deployment", "variable", "scenario", "loses"),
    [
        (MARIADB, "FLUSH_LOG=1", "all-lose-power", False),
        (MARIADB, "FLUSH_LOG=0", "all-lose-power", True),
        (PATRONI, "FSYNC=off", "all-lose-power", True),
        (PATRONI, "SYNCHRONOUS=true", "primary-isolated", False),
        (REPMGR, "SYNCHRONOUS=false", "primary-isolated", True),
        (REPMGR, "SYNCHRONOUS=true", "primary-destroyed", False),
    ],
)
def test_the_verdict_depends_on_the_setting(deployment, variable, scenario, loses, monkeypatch):
    monkeypatch.setenv(*variable.split("="))
    verify(*deployment, f"--scenario={scenario}", code=int(loses))
    assert (result_of(scenario)["lost"] > 0) == loses


@pytest.mark.long
def test_a_power_cut_separates_the_transactions_of_a_split_ledger(tmp_path):
    workload = write_split_ledger(tmp_path, "sleep(0.1)")
    output = verify(*MARIADB, "--scenario=all-lose-power", f"--set=workload={workload}", code=1)
    assert "the invariant 'balances-match-payments' is violated on db" in output


@pytest.mark.long
def test_the_invariants_of_the_ledger_are_evaluated_on_the_replicas_too(monkeypatch):
    monkeypatch.setenv("SYNCHRONOUS", "true")
    verify(*PATRONI, "--scenario=primary-isolated", f"--set=workload={LEDGER}", code=0)
    summaries = [check["summary"] for check in result_of("primary-isolated")["checks"]]
    assert any("1 invariant returned no rows on pg1, pg2, pg3" in summary for summary in summaries)


@pytest.mark.long
def test_a_primary_that_is_never_fenced_prevents_a_pass(monkeypatch):
    monkeypatch.setenv("SYNCHRONOUS", "true")
    # A pause does not reliably cause a failover, because repmgrd can hang until the paused primary resumes.
    partition = {"partition": {"shape": "primary-isolated"}, "at_s": 3, "for_s": 40}
    Path("s.yaml").write_text(json.dumps({"name": "never-fenced", "time_limit_s": 45, "faults": [partition]}))
    output = acked(
        "run", "s.yaml", "--compose", REPMGR[0], "--url", REPMGR[1], "--images", IMAGE, code=2, separate=True
    ).text
    assert "split brain: pg1 and pg" in output


@pytest.mark.long
def test_behind_a_load_balancer_the_final_reads_come_from_the_primary():
    output = verify(*PAIR, "--scenario=primary-restarts", "--primary-query=SELECT @@server_id = 1", code=0)
    assert "nodes: primary (primary), replica Proxies: proxy" in output
    state = json.loads(Path("runs/latest/test_cases/primary-restarts/course.json").read_text())
    assert state["endings"][-1]["recovery"]["primary"] == "primary" and not (PAIR[0].parent / "data").exists()


@pytest.mark.long
def test_the_scenario_in_the_manual_passes_on_synchronous_patroni(monkeypatch):
    page = (ROOT / "docs/how-to/test-your-deployment.md").read_text()
    Path("s.yaml").write_text(re.search(r"```yaml\n(.*?)```", page, re.DOTALL)[1])
    monkeypatch.setenv("ACKED_URL", PATRONI[1])
    monkeypatch.setenv("SYNCHRONOUS", "true")
    acked("run", "s.yaml", "--compose", PATRONI[0], "--images", IMAGE, code=0, separate=True)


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


@pytest.mark.long
def test_without_a_manager_acked_promotes_the_most_advanced_replica():
    output = verify(
        *REDIS, *MANUAL, "--scenario=primary-isolated", "--time-limit=4", code=1, image=REDIS_IMAGE
    )
    assert "waiting, because" in output and "ignore these parameters of the URL: timeout" in output
    assert "Your own failover procedure was not tested" in output
    logs = Path("runs/latest/test_cases/primary-isolated/logs").glob("redis[23]/container.log")
    assert sorted("MASTER MODE enabled" in log.read_text() for log in logs) == [False, True]
    assert 0 < result_of("primary-isolated")["lost"] < result_of("primary-isolated")["acknowledged"]


@pytest.mark.long
@pytest.mark.parametrize(("standbys", "scenario"), [("1", "replica-lags"), ("2", "replicas-down")])
def test_synchronous_postgresql_survives_a_manual_failover(standbys, scenario, monkeypatch):
    monkeypatch.setenv("SYNCHRONOUS", standbys)
    verify(*POSTGRESQL, *MANUAL, f"--scenario={scenario}", code=0)


@pytest.mark.long
def test_a_manual_failover_of_mariadb_needs_an_administrator():
    options = (*MANUAL, f"--compose={PAIR[0].with_name('spare.yaml')}", "--scenario=primary-isolated")
    assert "needs the URL of an administrator" in verify(*PAIR, *options, code=64)
    verify(PAIR[0], "mysql2://admin:admin-secret@localhost/app?encoding=utf8mb4", *options, code=1)
    assert 0 < result_of("primary-isolated")["lost"] < result_of("primary-isolated")["acknowledged"]


@pytest.mark.long
def test_without_a_manager_acked_gives_up_and_suggests_a_manual_failover():
    scenarios = ("--scenario=primary-destroyed", "--scenario=primary-isolated")
    assert "add --failover manual" in verify(*REDIS, *MANUAL[1:], *scenarios, code=2)
    assert not Path("runs/latest/test_cases/primary-isolated").exists()


@pytest.mark.long
def test_a_container_that_crashes_at_every_start_is_reported_early():
    service = {"image": "acked-example", "restart": "always", "command": "redis-server --nonsense"}
    Path("compose.yaml").write_text(json.dumps({"services": {"db": service}}))
    output = verify("compose.yaml", "redis://db", code=3)
    assert re.search(r"waiting, because .* db has exited \d times.* db has exited at each of", output)


@pytest.mark.long
def test_a_manual_failover_is_refused_if_a_manager_acts():
    watch = (
        "until redis-cli -h redis1 ping; do sleep 1; done;"
        "while timeout 1 redis-cli -h redis1 ping; do sleep 1; done;"
        "redis-cli -h redis2 replicaof no one; sleep infinity"
    )
    service = {
        "image": "acked-example",
        "environment": {"REDISCLI_AUTH": "secret"},
        "command": ["sh", "-c", watch],
    }
    Path("manager.yaml").write_text(json.dumps({"services": {"manager": service}}))
    output = verify(*REDIS, *MANUAL, "--compose=manager.yaml", "--scenario=primary-destroyed", code=3)
    assert "redis2 became a primary, although Acked had not promoted it" in output
