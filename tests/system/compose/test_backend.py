"""The faults, the safety and the errors of the backend `compose`, tested on small Redis deployments."""

import json
import os
import signal
import subprocess
from pathlib import Path

import pytest

from nodes.agent.linux.disk import loop_devices
from tests.support.command import ACKED, acked
from tests.support.compose import REDIS_IMAGE, brief_fault, result_of, verify
from tests.support.docker import docker, running_engine
from tests.support.effort import sample
from tests.support.waiting import wait_until

pytestmark = [
    pytest.mark.needs("disk faults", "Compose", "redis-server"),
    pytest.mark.usefixtures("redis_image"),
]

PASSWORD = "pw-7f3k9"  # noqa: S105 - it protects a temporary server
URL = f"redis://:{PASSWORD}@db"
DEPLOYMENT = {"files": "compose.yaml", "url": URL, "images": str(REDIS_IMAGE)}
KNOWN = {**DEPLOYMENT, "nodes": ["db"], "others": []}
"""With these keys, Acked skips the first start of the deployment, which saves time."""


def redis(fsync="always", **options):
    command = f"redis-server --appendonly yes --appendfsync {fsync} --repl-diskless-sync-delay 0"
    return {
        "image": "acked-example",
        "working_dir": "/var/lib/redis",
        "restart": "always",
        "env_file": "db.env",
        "command": [
            "sh",
            "-c",
            f"echo $$DB_PASS; exec {command} --requirepass $$DB_PASS --masterauth $$DB_PASS",
        ],
        **options,
    }


def write_compose(**services):
    Path("db.env").write_text(f"DB_PASS={PASSWORD}\n")
    volumes = {"data": {"name": "production", "external": True}}
    Path(".env").write_text(f"KEY='key-{PASSWORD}'\n")
    document = {"services": services, "volumes": volumes, "secrets": {"key": {"environment": "KEY"}}}
    Path("compose.yaml").write_text(json.dumps(document))


def write_scenario(name, *faults, compose=KNOWN, **fields):
    """Write a scenario that injects the faults one after another, each while writes are acknowledged."""
    steps = [step for fault in faults for step in brief_fault(fault)]
    if steps:
        steps.insert(0, {"sleep": 1})
    scenario = {"name": name, "compose": compose, "time_limit_s": len(faults) + 1, "steps": steps, **fields}
    Path(f"{name}.yaml").write_text(json.dumps(scenario))
    return f"{name}.yaml"


def run_scenarios(*files, code):
    return acked("run", *files, code=code, separate=True).text


STORAGE = {
    "layer": [],
    "named": ["data:/var/lib/redis"],
    "anonymous": ["/var/lib/redis"],
    "bind": ["./data:/var/lib/redis"],
}


@pytest.mark.parametrize("storage", sample(STORAGE, {"layer"}))
def test_a_kill_keeps_unflushed_data_a_power_cut_drops_it_and_a_wipe_drops_everything(storage):
    Path("data").mkdir()
    Path("data/dump.rdb").write_text("production")
    write_compose(db=redis("no", volumes=STORAGE[storage]))
    run_scenarios(*(write_scenario(each, {each: {}}) for each in ("kill", "power-cut", "disk-loss")), code=1)
    assert result_of("kill")["verdict"] == "passed"
    assert result_of("power-cut")["lost"] > 0 and result_of("disk-loss")["lost"] > 0
    assert {path.name: path.read_text() for path in Path("data").iterdir()} == {"dump.rdb": "production"}


def test_a_durable_server_passes_under_the_faults_that_it_tolerates_and_its_password_is_in_no_file():
    sidecar = {"image": "acked-example", "command": "sleep 1d", "init": True, "network_mode": "service:db"}
    write_compose(db=redis(secrets=["key"]), sidecar=sidecar)
    faults = [{name: {}} for name in ("pause", "stop", "kill", "power-cut", "slow-disk")]
    output = run_scenarios(
        write_scenario("all", {"partition": {"shape": "clients-cut-off"}}, *faults), code=0
    )
    assert json.loads(Path("runs/latest/results.json").read_text())["faults"]["proved"] == 6
    assert "Z ***\n" in Path("runs/latest/logs/db/container.log").read_text() and PASSWORD not in output
    assert [
        path for path in Path("runs").rglob("*") if path.is_file() and PASSWORD.encode() in path.read_bytes()
    ] == []


@pytest.mark.long
def test_services_can_join_a_sidecar_and_link_to_a_scaled_service():
    idle = {"image": "acked-example", "command": "sleep 1d", "init": True}
    sidecar = idle | {"network_mode": "service:db"}
    write_compose(
        db=redis(links=["cache:store"]),
        cache=idle | {"scale": 2},
        sidecar=sidecar,
        agent=sidecar | {"pid": "service:sidecar"},
    )
    refusal = run_scenarios(write_scenario("alias", compose={**KNOWN, "others": ["cache"]}), code=3)
    assert 'replace "cache" with cache-1, cache-2.' in " ".join(refusal.split())
    deployment = {**KNOWN, "others": ["cache-1", "cache-2"]}
    run_scenarios(write_scenario("crashes", {"kill": {}}, {"power-cut": {}}, compose=deployment), code=0)


def test_a_flush_error_reaches_the_server_and_the_verdict_says_whether_it_recovered():
    """Redis exits after a failed flush. It can restart only while the kernel still caches the unwritten page."""
    write_compose(db=redis())
    subprocess.run([*ACKED, "run", write_scenario("error", {"flush-error": {}})], check=False)
    result = json.loads(Path("runs/latest/results.json").read_text())
    log = Path("runs/latest/logs/db/container.log").read_text()
    _, after_the_error = log.split("Can't persist AOF for fsync error", 1)
    # The fault is proved only if the node also returns afterwards.
    expected = (0, "inconclusive") if "reading the append only file" in after_the_error else (1, "passed")
    assert (result["faults"]["proved"], result["verdict"]) == expected


@pytest.mark.long
@pytest.mark.parametrize("storage", STORAGE)
def test_recreating_the_containers_loses_the_data_that_is_in_no_named_volume(storage):
    write_compose(db=redis(volumes=STORAGE[storage], labels={"unset": "$ABSENT"}))
    loses = storage in ("layer", "anonymous")
    options = ("--scenario=containers-recreated", "--db-node=db", "--set=compose.others=[]", "--time-limit=4")
    output = verify(".", URL, *options, code=int(loses), image=REDIS_IMAGE)
    assert (result_of("containers-recreated")["lost"] > 0) == loses == ("without /var/lib/redis" in output)
    assert '"ABSENT" variable is not set' in output and not Path("data").exists()
    log = Path("runs/latest/test_cases/containers-recreated/logs/db/container.log").read_text()
    assert log.count("Ready to accept connections") == 2


@pytest.mark.long
@pytest.mark.parametrize(("storage", "code"), [("layer", 1), ("named", 0)])
def test_the_setup_command_is_repeated_only_if_its_account_went_with_the_data(storage, code):
    command = (
        "sh -c 'touch users.acl; exec redis-server --appendonly yes --aclfile users.acl --protected-mode no'"
    )
    write_compose(db=redis(command=command, volumes=STORAGE[storage]))
    script = "redis-cli flushall && redis-cli acl setuser app on nopass allkeys +@all && redis-cli acl save"
    setup = f"--setup=docker compose exec db sh -c '{script}'"
    verify(".", f"redis://app:{PASSWORD}@db", setup, "--scenario=containers-recreated", code=code)


@pytest.mark.long
def test_a_replica_that_never_starts_is_an_error_and_a_client_is_not():
    waiting = "until false; do sleep 1; done; exec "
    write_compose(
        db=redis(),
        client=redis(command=["sh", "-c", f"{waiting} redis-cli"]),
        replica=redis(command=["sh", "-c", f"{waiting} redis-server --replicaof db 6379"]),
    )
    assert "the database server in replica never became ready" in verify(".", URL, code=3)
    output = verify(".", URL, "--db-node=db", "--scenario=primary-restarts", code=0)
    assert "replica has a database server, but is not tested" in output and "client has" not in output


@pytest.mark.long
def test_a_deployment_that_does_not_fail_over_is_inconclusive():
    write_compose(db=redis(), replica=redis())
    setup = f"--setup=docker compose exec replica redis-cli -e -a {PASSWORD} replicaof db 6379"
    output = verify(
        "compose.yaml",
        f"{URL},replica",
        setup,
        "--scenario=primary-destroyed",
        "--failover-timeout=3",
        "--set=compose.settle_s=0",
        code=2,
        image=REDIS_IMAGE,
    )
    assert "Redis nodes: db (primary), replica" in output and "add --failover manual" in output


def test_a_setup_command_must_not_recreate_a_container():
    write_compose(db=redis("no"))
    setup = "--setup=docker compose up --detach --force-recreate"
    assert "removed or recreated a container" in verify(
        "compose.yaml", URL, setup, code=64, image=REDIS_IMAGE
    )


def test_a_setup_command_that_names_the_compose_file_does_not_reach_the_hosts_data():
    write_compose(db=redis(volumes=STORAGE["bind"]))
    original, setup = Path("compose.yaml").read_text(), "docker compose --file compose.yaml up --detach"
    run_scenarios(write_scenario("kill", {"kill": {}}, compose={**KNOWN, "setup": setup}), code=0)
    assert not Path("data").exists() and Path("compose.yaml").read_text() == original


@pytest.mark.long
def test_faults_wait_for_a_container_that_configures_the_server():
    script = "sleep 6; redis-cli -e -h db -a $$DB_PASS config set appendfsync always"
    write_compose(db=redis("no"), init=redis(command=["sh", "-c", script], restart="on-failure"))
    run_scenarios(write_scenario("cut", {"power-cut": {}}, compose={**DEPLOYMENT, "nodes": ["db"]}), code=0)


@pytest.mark.long
@pytest.mark.parametrize("program", ["redis-server", "unknown"])
def test_data_that_cannot_lose_power_is_inconclusive(program):
    backup = {"image": "acked-example", "command": "sleep 1d", "volumes": ["data:/backup"]}
    script = f"cp /bin/redis-server /{program}; exec /{program} --appendonly yes --requirepass $$DB_PASS"
    write_compose(db=redis(command=["sh", "-c", script], volumes=STORAGE["named"]), backup=backup)
    scenario = write_scenario("cut", {"power-cut": {}}, compose={**KNOWN, "others": ["backup"]})
    assert "cannot put /var/lib/redis of db on a disk that loses power" in run_scenarios(scenario, code=2)


@pytest.mark.parametrize(
    ("options", "url", "code", "message"),
    [
        ({"privileged": True}, URL, 64, "refuses `privileged` in the service db"),
        ({"imagee": "x"}, URL, 64, "imagee"),
        (
            {"image": "absent"},
            URL,
            3,
            "image absent of the service db is not available, because no Docker engine",
        ),
        ({}, f"{URL}x", 64, 'no service "dbx". Its services are db'),
        (
            {"command": "sh -c 'echo FATAL: no disk; seq 9; exit 2'", "restart": "no"},
            URL,
            3,
            "db (exited with status 2) acked: FATAL: no disk acked: ... acked: 6",
        ),
        pytest.param({}, f"{URL}:1", 3, "not ready after 90 s", marks=pytest.mark.long),
        pytest.param({}, "redis://:mistaken@db", 3, "user name or password is wrong", marks=pytest.mark.long),
    ],
)
def test_a_deployment_that_cannot_run_gets_one_error(options, url, code, message):
    write_compose(db=redis(**options))
    output = verify("compose.yaml", url, "--set=ready_s=90", code=code, image=REDIS_IMAGE)
    assert output.count(message) == 1 and "Traceback" not in output and PASSWORD not in output


def test_ctrl_c_leaves_nothing_behind_and_the_next_run_cleans_up_after_sigkill(tmp_path, monkeypatch):
    def groups(pid):
        return [path for path, _, _ in os.walk("/sys/fs/cgroup") if path.endswith(f"/acked-compose-{pid}")]

    def disks():
        return [image for image in loop_devices().values() if str(tmp_path) in image]

    def interrupt(number):
        injections = Path(number.name, "injections.jsonl")
        with subprocess.Popen([*ACKED, "run", scenario, "--directory", number.name]) as run:
            wait_until(lambda: injections.exists() and "stopped" in injections.read_text(), "the pause", 300)
            assert groups(run.pid) and disks()
            run.send_signal(number)
        wait_until(lambda: not disks(), "the release of the loop devices")
        return run.pid

    (scratch := tmp_path / "scratch").mkdir()
    monkeypatch.setenv("TMPDIR", str(scratch))
    write_compose(db=redis())
    scenario = write_scenario("long", faults=[{"pause": {}, "target": "db", "at_s": 1}], time_limit_s=400)
    killed = interrupt(signal.SIGKILL)
    assert any(scratch.iterdir())
    interrupted = interrupt(signal.SIGINT)
    assert (groups(killed), groups(interrupted), list(scratch.iterdir())) == ([], [], [])
    assert str(tmp_path) not in Path("/proc/self/mounts").read_text()


@pytest.fixture
def users_docker():
    """Start an engine that stands for the user's own, and return a function that runs its client."""
    with running_engine(online=False):
        yield lambda *arguments: docker(*arguments).stdout.strip()


@pytest.mark.long
def test_the_users_engine_builds_the_image_and_keeps_its_data(users_docker):
    users_docker("load", "--input", REDIS_IMAGE)
    users_docker("volume", "create", "production")
    data = Path(users_docker("volume", "inspect", "--format={{.Mountpoint}}", "production"))
    (data / "dump.rdb").write_text("production")
    Path("Dockerfile").write_text("FROM acked-example\nVOLUME /cache\n")
    write_compose(db=redis(image="built", build=".", volumes=STORAGE["named"]))
    run_scenarios(write_scenario("wipe", {"disk-loss": {}}, compose={**KNOWN, "images": []}), code=1)
    assert {path.name: path.read_text() for path in data.iterdir()} == {"dump.rdb": "production"}
    assert (
        users_docker("ps", "--all", "--quiet") == ""
        and users_docker("volume", "ls", "--quiet") == "production"
    )


@pytest.mark.long
def test_the_pytest_plugin_accepts_a_deployment():
    write_compose(db=redis("no"))
    Path("test_it.py").write_text(
        "def test_it(acked):\n"
        f"    cluster = acked.start(compose={DEPLOYMENT!r})\n"
        "    cluster.heal(cluster.inject('power-cut', cluster.primary()))\n"
        "    assert cluster.finish().lost\n"
    )
    subprocess.run([ACKED[0], "-m", "pytest", "-p", "harness.testing.plugin", "test_it.py"], check=True)


@pytest.mark.long
def test_fuzzing_finds_a_missing_flush():
    write_compose(db=redis("no"))
    options = ("--compose=compose.yaml", f"--url={URL}", f"--images={REDIS_IMAGE}", "--failover-timeout=5")
    search = ("--fault=power-cut", "--seed=1", "--seeds=2", "--no-shrink")
    assert "lost" in acked("fuzz", *options, *search, code=1, separate=True).text


@pytest.mark.long
def test_a_nightly_plan_accepts_a_deployment():
    write_compose(db=redis())
    shared = {"set": {"compose": {**DEPLOYMENT, "failover_timeout_s": 5}}}
    entries = [
        {"scenarios": ["all-lose-power", "primary-isolated"], **shared},
        {"generated": "all", **shared},
    ]
    Path("plan.yaml").write_text(
        json.dumps({"budget": "20m", "seeds": {"fixed": [1], "new": 0}, "matrix": entries})
    )
    nightly = acked("nightly", "plan.yaml", "--allow-skipped", code=0, separate=True)
    assert "2 passed, 1 not applicable" in nightly.text
    assert [
        path
        for path in Path("nightly").rglob("*")
        if path.is_file() and PASSWORD.encode() in path.read_bytes()
    ] == []


@pytest.mark.long
def test_a_second_server_without_the_data_needs_the_users_confirmation():
    write_compose(db=redis(), cache=redis())
    assert "If it is not a replica, add --db-node db." in verify("compose.yaml", URL, code=3)
    verify("compose.yaml", URL, "--db-node=db", "--scenario=primary-restarts", code=0)


@pytest.mark.long
def test_a_replica_that_takes_a_minute_to_clone_is_a_node():
    def postgres(prepare):
        script = f"export PGDATA=/tmp/data; {prepare}; exec postgres -h '*' -k /tmp"
        return {"image": "acked-example", "user": "postgres", "command": ["sh", "-c", script]}

    write_compose(
        db=postgres("initdb --no-sync; echo host all,replication all all trust >>/tmp/data/pg_hba.conf"),
        copy=postgres("until pg_basebackup -h db -D /tmp/data -R -c fast --max-rate=350k; do sleep 1; done"),
    )
    # No deployment can run this scenario, so the command ends as soon as it has found the nodes.
    output = verify("compose.yaml", "postgresql://postgres@db/postgres", "--scenario=switchover", code=64)
    assert "PostgreSQL nodes: copy, db (primary)" in output
    assert "switchover cannot run" in output


@pytest.mark.long
def test_a_configuration_in_a_bound_data_directory_must_be_accepted():
    Path("old").mkdir()
    for name in ("PG_VERSION", "postgresql.conf"):
        Path("old", name).touch()
    write_compose(db=redis(volumes=["./old:/old"]))
    scenario = write_scenario("kill", {"kill": {}})
    assert "accept_omitted=[postgresql.conf]" in run_scenarios(scenario, code=2)
    run_scenarios(scenario, "--set", "accept_omitted=[postgresql.conf]", code=0)
