"""A user's own file, on real servers."""

import json
import re
import subprocess

import pytest

from harness import interpreter
from tests.support.command import acked

pytestmark = pytest.mark.needs("power cuts", "PostgreSQL", "mariadbd", "redis-server")

FILES = {
    "redis": "dir {0}\nunixsocket {0}/socket\nlogfile {0}/log\nrequirepass made-up-word\nappendonly yes\n"
    "activedefrag yes\nloadmodule {0}/redisearch.so\nsearch-timeout 500\n",
    "postgresql": "data_directory = '{0}'\nunix_socket_directories = '{0}'\narchive_mode = on\n"
    "archive_command = 'touch {0}/made-up-word'\nfsync = no\nsynchronous_standby_names = 'east'\n",
}


def verify(directory, system, text, *more, fault_scenario="all-lose-power", file="my.conf"):
    (directory / file).write_text(text)
    options = ("--system", system, "--config", file, "--scenario", fault_scenario, "--json", *more)
    argv = interpreter.command("-m", "harness", "verify", *options)
    return subprocess.run(argv, cwd=directory, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(
    ("system", "setting"),
    [
        ("redis", "appendfsync = everysec (the server's default)"),
        pytest.param("postgresql", "fsync = off (my.conf:5)", marks=pytest.mark.long),
    ],
)
def test_verify_names_the_setting_finds_a_fix_and_touches_no_configured_path(tmp_path, system, setting):
    named = tmp_path / "production"
    named.mkdir()
    named.chmod(0o777)
    done = verify(tmp_path, system, FILES[system].format(named))
    assert done.returncode == 1, done.stderr
    result = json.loads(done.stdout)
    (explanation,) = result["configuration"]["explanations"]
    # Even if a replica had to replace the primary, the trial shows that asynchronous replication is no cause.
    assert [cause["setting"] for cause in explanation["causes"]] == [setting]
    assert explanation["trial"].startswith("0 of ")
    assert not list(named.iterdir()) and (tmp_path / "runs/latest/fix.conf").is_file()
    kept = b"".join(path.read_bytes() for path in (tmp_path / "runs").rglob("*") if path.is_file())
    assert b"made-up-word" not in kept and bytes(named) not in kept


@pytest.mark.parametrize(
    ("system", "text", "reason"),
    [
        ("redis", "hz 10\nappendfsync often", "must be one of the following"),
        pytest.param(
            "postgresql", "fsync = on\nwork_mem = 1kB", "outside the valid range", marks=pytest.mark.long
        ),
    ],
)
def test_a_line_that_the_server_refuses_is_named_with_the_reason(tmp_path, system, text, reason):
    done = verify(tmp_path, system, text)
    assert done.returncode == 64 and "my.conf:2: " in done.stderr and reason in done.stderr, done.stderr
    assert re.search(rf"Acked ran {system} \d+\.\d.*settings\.(version|build)", done.stderr)


@pytest.mark.parametrize(
    ("system", "text", "unknown"),
    [
        (
            "redis",
            "apendfsync always\nhzz 10\nlua-replicate-commands yes\nuser a on\nsave 1 1\nsearch-timeout 5",
            {1: "apendfsync", 2: "hzz", 6: "search-timeout"},
        ),
        (
            "postgresql",
            "fsynk = off\nsort_mem = 1MB\nown.level = 1\nsynchronous_standby_name = 'a'",
            {1: "fsynk", 4: "synchronous_standby_name"},
        ),
        (
            "mariadb",
            "[mysqld]\nlog_eror = /a\ninnodb_file_format = Barracuda\ninnodb_stats_sample_pagez = 8\n"
            "plugin_load_add = own\nown_level = 1\nsync_binlgo = 1\nwsrep_sync_wiat = 1\ntable_cache = 64",
            {2: "log_eror", 4: "innodb_stats_sample_pagez", 7: "sync_binlgo", 8: "wsrep_sync_wiat"},
        ),
        pytest.param(
            "patroni",
            "fsynk = off\nwal_levl = replica",
            {1: "fsynk", 2: "wal_levl"},
            marks=(pytest.mark.long, pytest.mark.needs("patroni", "etcd")),
        ),
    ],
)
def test_all_unknown_names_are_refused_at_once(tmp_path, system, text, unknown):
    done = verify(tmp_path, system, text, "--nodes=1")
    named = re.findall(r"my.conf:(\d+): the server has no option '(.*?)'", " ".join(done.stderr.split()))
    assert done.returncode == 64 and named == [(str(line), name) for line, name in unknown.items()], (
        done.stderr
    )


@pytest.mark.long
@pytest.mark.needs("patroni", "etcd")
def test_an_unknown_parameter_that_patroni_drops_is_a_warning(tmp_path):
    text = "ttl: 20\npostgresql:\n  parameters: {fsynk: off, wal_keep_segments: 8, work-mem: 1MB}"
    done = verify(tmp_path, "patroni", text, "--nodes=1", file="my.yml")
    caveats = json.loads(done.stdout)["test_cases"][0]["example"]["state"]["incidents"]["caveats"]
    assert [caveat.partition(" was ignored")[0] for caveat in caveats] == [
        "my.yml:3: fsynk",
        "my.yml:3: work-mem",
    ]


def test_every_report_of_a_run_names_an_include_that_found_no_file(tmp_path):
    done = verify(
        tmp_path,
        "redis",
        "appendonly yes\ninclude *.inc",
        "--nodes=1",
        "--set=settings.parameters.appendfsync=always",
        "--set=accept_omitted=['*.inc']",
    )
    result = json.loads(done.stdout)
    (caveat,) = result["test_cases"][0]["example"]["state"]["incidents"]["caveats"]
    assert done.returncode == 0 and caveat.startswith("my.conf:2 includes *.inc")
    assert result["headline"].endswith("limited by 1 warning about the configuration")
    for name in ("report.html", "junit.xml", "summary.md"):
        for report in (tmp_path / "runs/latest" / name, *tmp_path.glob(f"runs/latest/*/*/{name}")):
            assert "my.conf:2 includes" in report.read_text(), report


@pytest.mark.long
def test_mariadb_gets_no_binary_log_that_its_file_lacks(tmp_path):
    done = verify(tmp_path, "mariadb", "[mysqld]\nport = 3306", "--nodes=1")
    assert done.returncode == 0, done.stderr
    assert {each["name"]: each["value"] for each in json.loads(done.stdout)["configuration"]["settings"]}[
        "log_bin"
    ] == "OFF"


@pytest.mark.long
def test_a_delayed_standby_is_promoted_and_the_verdict_names_the_delay(tmp_path):
    text = "synchronous_standby_names = late\nrecovery_min_apply_delay = 2h"
    options = ("--nodes=2", "--set=accept_omitted=[recovery_min_apply_delay]")
    done = verify(tmp_path, "postgresql", text, *options, fault_scenario="primary-destroyed")
    assert done.returncode == 0, done.stderr
    assert re.search(r"(?s)warning: my.conf:2: recovery_min_apply_delay.*\n1 passed", done.stderr), (
        done.stderr
    )


@pytest.mark.long
@pytest.mark.needs("patroni", "etcd")
def test_patronis_quorum_mode_runs_or_is_refused_with_the_version(tmp_path):
    version = subprocess.check_output(["patroni", "--version"], text=True).split()[-1]
    text = "synchronous_mode: quorum\nsynchronous_mode_strict: true\nttl: 20\nloop_wait: 2\nretry_timeout: 5"
    done = verify(tmp_path, "patroni", text, fault_scenario="primary-destroyed", file="my.yml")
    old = version.startswith("3.")
    assert (f"needs Patroni 4, and n1 has Patroni {version}" if old else "\n1 passed") in done.stderr, (
        done.stderr
    )


def test_warnings_about_removed_options_do_not_hide_a_refusal(tmp_path):
    removed = ("thread_concurrency", "commit_concurrency", "page_cleaners", "sync_array_size")
    text = "".join(f"innodb_{name} = 1\n" for name in removed)
    done = verify(tmp_path, "mariadb", f"[mysqld]\n{text}sync_binlog = 1x\nlog_bin")
    assert done.stderr.startswith(
        "acked: my.conf:6: the server rejects this configuration: Unknown suffix 'x'"
    )


@pytest.mark.long
def test_a_changed_file_applies_to_a_printed_scenario_and_is_named_by_a_recorded_run(tmp_path):
    (tmp_path / "my.conf").write_text("appendonly yes\nappendfsync always\n")
    options = ("--system=redis", "--config=my.conf", "--nodes=1", "--scenario=all-lose-power", "--print")
    (tmp_path / "mine.yaml").write_text(acked("verify", *options, cwd=tmp_path, separate=True, code=0).out)
    (tmp_path / "my.conf").write_text("appendonly no\n")
    acked("run", "mine.yaml", "--directory=recorded", cwd=tmp_path, separate=True, code=1)
    (tmp_path / "my.conf").write_text("appendonly yes\nappendfsync always\n")
    repeated = acked("run", "recorded/scenario.yaml", "--trust", cwd=tmp_path, separate=True, code=1)
    assert "warning: my.conf has changed (appendonly, appendfsync)" in repeated.text
