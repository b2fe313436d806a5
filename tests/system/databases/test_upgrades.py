"""Upgrades on real servers, from and to releases, directories and the machine's own server."""

import json
import re
import shlex
import subprocess
import tempfile
from pathlib import Path

import pytest

from nodes.systems import releases
from nodes.systems.sources import SOURCES
from tests.support.command import acked

pytestmark = pytest.mark.needs("power cuts")

FIELD = Path(__file__).with_name("field")
REDIS_RELEASES = ("Redis 6.2", "Redis 7.2")


@pytest.fixture
def directory():
    """Servers that run as other users cannot read pytest's own directories."""
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        yield Path(name)


def make_build(system, directory):
    """Imitate a build with scripts that write their path to the server's log, and then run the usual programs."""
    (directory / "bin").mkdir(parents=True)
    (directory / "lib").mkdir()
    if system == "zookeeper":  # the server logs its class path
        jars = Path("/usr/share/java")
        for jar in (*jars.glob("zookeeper-[0-9]*.jar"), jars / "slf4j-simple.jar"):
            (directory / "lib" / jar.name).symlink_to(jar)
        return
    if system == "galera":
        (directory / "lib/libgalera_smm.so").symlink_to("/usr/lib/galera/libgalera_smm.so")
    for program in programs_of(system):
        script = directory / "bin" / program.name
        script.write_text(f'#!/bin/sh\necho "running $0" >&2\nexec {shlex.quote(str(program))} "$@"\n')
        script.chmod(0o755)


def programs_of(system):
    source = SOURCES[system]
    if system in ("postgresql", "patroni"):
        return Path(releases.find_newest(list(map(str, Path("/usr/lib/postgresql").glob("*/bin"))))).iterdir()
    if source.default:
        return Path(releases.installed(system, source.default).directory, "bin").iterdir()
    prefix = re.match("mariadb|[a-z]+", source.programs[0])[0]
    return (*Path("/usr/bin").glob(f"{prefix}*"), *Path("/usr/sbin").glob(f"{prefix}*"))


def logs_of(run, node):
    return "".join(path.read_text(errors="replace") for path in (run / "logs" / node).glob("*.log"))


def case(system, mode, *needs, long=True):
    marks = [pytest.mark.needs(*needs), *([pytest.mark.long] if long else [])]
    return pytest.param(system, mode, marks=marks, id=system)


@pytest.mark.parametrize(
    ("system", "mode"),
    [
        case("redis", "async", "redis-server", long=False),
        case("etcd", "quorum", "etcd"),
        case("galera", "semi_sync_memory", "mariadbd"),
        case("mariadb", "async", "mariadbd"),
        case("mongodb", "quorum", "MongoDB"),
        case("mysql", "async", "MySQL"),
        case("nats", "quorum", "nats-server"),
        case("patroni", "async", "PostgreSQL", "patroni", "etcd"),
        case("postgresql", "async", "PostgreSQL"),
        case("valkey", "async", "Valkey"),
        case("zookeeper", "quorum", "java"),
    ],
)
def test_only_the_stopped_node_starts_the_programs_of_a_directory(system, mode, directory):
    make_build(system, directory / "new")
    steps = [
        {"wait": {"acknowledged": 10}},
        {"stop": {}, "target": "n2", "as": "upgraded"},
        {"heal": "upgraded"},
        {"wait": {"caught-up": "all"}},
        {"stop": {"upgrade": False}, "target": "n3", "as": "restarted"},
        {"heal": "restarted"},
    ]
    scenario = {
        "name": "x",
        "system": system,
        "mode": mode,
        "time_limit_s": 1,
        "recovery_s": 60,
        "steps": steps,
    }
    (directory / "x.yaml").write_text(json.dumps({**scenario, "settings": {"upgrade_to": "./new"}}))
    result = acked("run", "x.yaml", "--json", cwd=directory, separate=True).json
    assert result["verdict"] == "passed", result["causes"]
    assert result["upgraded_to"] == [result["state"]["startup"]["version"]]
    logs = {node: logs_of(directory / "runs/latest", node) for node in ("n1", "n2", "n3")}
    assert [node for node, log in logs.items() if f"{directory}/new/" in log] == ["n2"]
    if system == "galera":
        assert f"{directory}/new/lib/libgalera_smm.so" in logs["n2"]


@pytest.mark.long
@pytest.mark.needs(*REDIS_RELEASES)
@pytest.mark.parametrize("as_directories", [False, True], ids=["releases", "directories"])
def test_redis_loses_writes_if_its_primary_is_upgraded_first(as_directories, tmp_path):
    changes = []
    if as_directories:
        (tmp_path / "old").symlink_to(releases.installed("redis", "6.2.6").directory)
        (tmp_path / "new").symlink_to(releases.installed("redis", "7.2.4").directory)
        changes = ["--set", "settings.version=./old", "--set", "settings.upgrade_to=./new"]
    text = acked("run", FIELD / "redis-upgrade.yaml", *changes, cwd=tmp_path, separate=True, code=1).text
    assert "redis 6.2.6 and 7.2.4" in text
    assert "acknowledged writes were lost" in text
    assert "Can't handle RDB format version 11" in text


@pytest.mark.long
@pytest.mark.needs("PostgreSQL", "PostgreSQL 15.4", "PostgreSQL 15.8")
@pytest.mark.parametrize("is_own", [False, True], ids=["release", "the machine's own"])
def test_postgresql_fails_over_with_mixed_versions(is_own, tmp_path):
    version = "15.8"
    if is_own:
        output = subprocess.check_output(["/usr/lib/postgresql/15/bin/postgres", "--version"], text=True)
        version = releases.VERSION.search(output)[0]
    change = f'settings.upgrade_to="{version}"'
    run = acked("run", FIELD / "mixed-failover.yaml", "--set", change, cwd=tmp_path, separate=True, code=0)
    assert f"postgresql 15.4 and {version}" in run.text
    assert f"15.4 and {version}" in (tmp_path / "runs/latest/summary.md").read_text()
