"""A deployment must fail if one of its servers crashes, does not return, or does not replicate again."""

import html
import json
from pathlib import Path

import pytest

from tests.support.command import acked
from tests.support.compose import IMAGE, REDIS_IMAGE, brief_fault, result_of, verify

pytestmark = [
    pytest.mark.needs("disk faults", "Compose", "redis-server"),
    pytest.mark.usefixtures("redis_image"),
]

FILES = Path(__file__).parent / "failures"
RECREATE = ("--scenario=containers-recreated", "--time-limit=4", "--set=compose.settle_s=0")
REDIS = "redis-server --appendonly yes --appendfsync always --protected-mode no --repl-diskless-sync-delay 0"


def known(*nodes):
    """Return the options with which Acked skips the first start of the deployment, which saves time."""
    return (*(f"--db-node={node}" for node in nodes), "--set=compose.others=[]")


def assert_reported(output, *texts):
    """Assert that the terminal, the summary and the report of the batch contain each text."""
    for page in (output, *(Path("runs/latest", name).read_text() for name in ("summary.md", "report.html"))):
        for text in texts:
            assert text in html.unescape(page)


def service(script, **options):
    return {
        "image": "acked-example",
        "working_dir": "/var/lib/redis",
        "command": ["sh", "-c", script],
        **options,
    }


def exiting_once(line, **options):
    """Return a server whose second start ends with this line as soon as Acked has asked for its status."""
    asked = "until redis-cli client list | grep -q cmd=info"
    second_start = f"{REDIS} & {asked}; do sleep 0.1; done; redis-cli shutdown; echo '{line}'; exit 2"
    return service(f"if ! mkdir first && mkdir second; then {second_start}; fi; exec {REDIS}", **options)


def run_kill(services, *options, code, **compose):
    """Kill the only node of a Redis deployment, which is `db`."""
    Path("compose.yaml").write_text(json.dumps({"services": services}))
    deployment = {"files": "compose.yaml", "url": "redis://db", "images": str(REDIS_IMAGE), "settle_s": 0}
    scenario = {
        "name": "kill",
        "compose": {**deployment, "nodes": ["db"], "others": [], **compose},
        "time_limit_s": 4,
        "steps": [{"sleep": 1}, *brief_fault({"kill": {}}), {"sleep": 2}],
    }
    Path("kill.yaml").write_text(json.dumps(scenario))
    return acked("run", "kill.yaml", *options, code=code, separate=True).text


@pytest.mark.long
def test_a_write_ahead_log_outside_the_volume_fails():
    file = FILES / "wal-outside-the-volume.yaml"
    output = verify(file, "postgresql://postgres@db/postgres", *RECREATE, *known("db"), code=1)
    assert_reported(output, "/var/tmp/wal", "could not locate a valid checkpoint record")


@pytest.mark.long
def test_a_standby_that_deletes_the_last_copy_fails():
    options = ("--failover=manual", "--set=compose.settle_s=1", *known("primary", "standby"))
    deployment = (FILES / "standby-clones.yaml", "postgresql://postgres@primary/postgres")
    output = verify(*deployment, *options, "--scenario=primary-destroyed", "--scenario=flush-pending", code=1)
    assert result_of("primary-destroyed")["verdict"] == "passed"
    assert_reported(output, "standby did not answer", "deleted its data")
    assert "--failover-timeout" not in output


@pytest.mark.long
def test_a_replica_that_loses_its_relay_log_fails():
    options = ("--setup=sh replicate.sh", "--failover=manual", *RECREATE, *known("source", "replica"))
    output = verify(FILES / "relay-log.yaml", "mariadb://admin:secret@source/app", *options, code=1)
    assert_reported(output, "replica did not replicate again", "relay log")
    assert result_of("containers-recreated")["lost"] == 0


@pytest.mark.long
def test_a_replica_that_the_declared_step_repairs_passes_with_a_note():
    options = ("--setup=sh replicate.sh", "--rejoin=sh rejoin.sh", "--failover=manual", *RECREATE)
    deployment = (FILES / "relay-log.yaml", "mariadb://admin:secret@source/app")
    output = verify(*deployment, *options, *known("source", "replica"), code=0)
    assert_reported(output, "replica rejoined only after Acked had run the command of --rejoin")


def test_a_crash_inside_a_container_fails_but_the_crash_of_an_application_does_not():
    crash_once = (
        "if [ -e crash ]; then rm crash; redis-server --port 6380 --bind 127.0.0.1 & "
        "until redis-cli -p 6380 ping; do sleep 0.1; done; kill -SEGV $$!; wait; else touch crash; fi"
    )
    application = service("redis-cli -h db blpop never 0; exit 139")
    services = {"db": service(f"{crash_once}; exec {REDIS}"), "app": {**application, "restart": "always"}}
    output = run_kill(services, code=1, others=["app"])
    assert "a child process of the container on db was killed by SIGSEGV" in output
    state = json.loads(Path("runs/latest/course.json").read_text())
    assert {ending["node"] for ending in state["incidents"]["unexpected_exits"]} == {"db"}
    assert any("the container on app" in warning for warning in state["incidents"]["warnings"])


@pytest.mark.long
def test_a_declared_exit_is_no_crash():
    services = {"db": exiting_once("panic: fencing this node", restart="always")}
    run_kill(services, "--intended-exit=fencing this node", code=0)
    assert "panic: fencing this node" in Path("runs/latest/logs/db/container.log").read_text()


@pytest.mark.long
def test_a_container_without_a_restart_policy_is_started_again():
    output = run_kill({"db": exiting_once("FATAL: not yet")}, code=0)
    assert "db returned only after Acked had started it again" in output


PANIC = r"printf 'panic: no bucket\n\ngoroutine 1 [running]:\nmain.main()\n' >&2"


def run_without_kill(database, url, *, code):
    """Run a deployment with the single service `db`, whose only fault is a brief pause."""
    Path("compose.yaml").write_text(json.dumps({"services": {"db": database}}))
    deployment = {"files": "compose.yaml", "url": url, "images": str(IMAGE), "settle_s": 0}
    scenario = {
        "name": "pause",
        "compose": {**deployment, "nodes": ["db"], "others": []},
        "time_limit_s": 7,
        "faults": [{"pause": {}, "target": "db", "at_s": 0.2, "for_s": 0.2}],
    }
    Path("pause.yaml").write_text(json.dumps(scenario))
    return acked("run", "pause.yaml", code=code, separate=True).text


def run_postgresql(event, options="", *, code):
    """Run PostgreSQL as process 1. One of its children runs the command `event` after about 100 writes."""
    script = f"""
        export PGDATA=/tmp/data PGHOST=/tmp
        initdb --auth=trust --no-sync >/dev/null
        echo host all all all trust >>$PGDATA/pg_hba.conf
        echo "{PANIC}; exit 2" >/tmp/archive
        ask() {{ psql -Atc "$1" 2>/dev/null; }}
        (until [ "$(ask "select txid_snapshot_xmax(txid_current_snapshot()) > 820")" = t ]; do sleep 0.3; done
        {event}) &
        exec postgres -c listen_addresses=* -c unix_socket_directories=/tmp {options}
    """
    database = service(script.replace("$", "$$"), user="postgres", working_dir="/tmp")
    return run_without_kill(database, "postgresql://postgres@db/postgres", code=code)


@pytest.mark.long
def test_a_crash_that_is_logged_only_in_a_file_is_noticed():
    crash = 'kill -SEGV $(ask "select min(pid) from pg_stat_activity where client_addr is not null")'
    output = run_postgresql(crash, "-c logging_collector=on", code=1)
    assert "servers/crash/sigsegv" in Path("runs/latest/results.json").read_text()
    assert "ended, and the server restarted" not in output, "one restart was reported twice"
    assert "terminated by signal 11" in Path("runs/latest/logs/db/container.log").read_text()


@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "code"),
    [
        ("--logfile server.log", 0),
        ("--logfile /tmp/server.log --loglevel warning", 0),
        ("--logfile server.log --rename-command CONFIG ''", 0),
        ("--loglevel warning", 0),
        ("--logfile /dev/null", 2),
    ],
)
def test_a_run_passes_only_if_the_log_of_its_database_can_be_read(options, code):
    output = run_kill({"db": service(f"exec {REDIS} {options}")}, code=code)
    assert ("Acked cannot see the crashes of the database on db" in output) == bool(code)


@pytest.mark.long
def test_output_that_docker_may_have_discarded_is_inconclusive():
    flood = "n=0; while [ $$((n += 1)) -le 3000 ]; do printf '%0999d\\n' 0; done"
    services = {"db": service(f"{flood}; exec {REDIS}")}
    assert "logs/db/container.log is truncated" in run_kill(services, "--set=log_limit_mb=1", code=2)


@pytest.mark.long
def test_a_crash_recovery_after_the_exit_of_an_orphan_is_inconclusive():
    output = run_postgresql("exit 2", code=2)
    assert "exited with exit code 2" in output
    assert "ended, and the server restarted" not in output, "one restart was reported twice"


@pytest.mark.long
def test_the_panic_of_an_archive_command_is_only_a_warning():
    options = "-c archive_mode=on -c 'archive_command=sh /tmp/archive'"
    output = run_postgresql('ask "select pg_switch_wal()"', options, code=0)
    assert "a server logged: " in output and "panic: no bucket" in output
    assert "cannot see" not in output


@pytest.mark.long
@pytest.mark.parametrize(
    ("report", "code", "text"),
    [(PANIC, 1, "exited with status 2: panic: no bucket"), ("true", 2, "ended, and the server restarted")],
)
def test_a_restart_that_a_wrapper_hides_is_reported(report, code, text):
    written = "until redis-cli info commandstats | grep -Eq 'push:calls=[0-9]{3}'; do sleep 0.3; done"
    script = f"{REDIS} & {written}; {report}; kill -KILL $$!; wait; {REDIS}; exit"
    assert text in run_without_kill(service(script), "redis://db", code=code)


def proxy(second_start):
    """Return an HAProxy in front of `db`. From its second start on, it first runs a command."""
    settings = r"listen db\n bind :6379\n server db db:6379\n timeout connect 2s\n"
    script = f"printf '{settings}' >/tmp/proxy.cfg; mkdir /state/first || {second_start}; "
    return service(
        f"{script}exec haproxy -db -f /tmp/proxy.cfg", depends_on=["db"], init=True, volumes=["proxy:/state"]
    )


@pytest.mark.long
@pytest.mark.parametrize(
    ("url", "second_start", "code"),
    [("redis://db", "sleep 3", 0), ("redis://db", "sleep 900", 1), ("redis://proxy", "sleep 900", 1)],
)
def test_a_proxy_must_forward_connections_again(url, second_start, code):
    services = {"db": service(f"exec {REDIS}", volumes=["db:/var/lib/redis"]), "proxy": proxy(second_start)}
    Path("compose.yaml").write_text(json.dumps({"services": services, "volumes": {"db": {}, "proxy": {}}}))
    output = verify("compose.yaml", url, *RECREATE, "--set=recovery_s=10", code=code)
    assert ("the proxy does not listen on the port 6379" in output) == bool(code)


@pytest.mark.long
def test_a_manager_that_does_not_start_in_a_running_container_fails():
    start = "echo 'sentinel monitor db 127.0.0.1 6379 1' >/tmp/s.conf; redis-server /tmp/s.conf --sentinel"
    script = f"if mkdir first; then {start} & sleep 1; fi; exec {REDIS}"
    output = run_kill({"db": service(script)}, "--set=recovery_s=10", code=1)
    assert "the failover manager in db did not return" in output
