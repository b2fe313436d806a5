"""Acked builds the deployment that a file means, or warns, or refuses the file. No server runs."""

import json
import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from harness.api import ServerSetting, UsageError
from harness.scenario import assembly, overrides, scenario_file

NAMES = "synchronous_standby_names"
SEMI_SYNC = "rpl_semi_sync_master_enabled\nrpl_semi_sync_slave_enabled"
HEADS = {"mysql": "[mysqld]", "mariadb": "[mysqld]", "galera": "[galera]", "patroni": "postgresql:"}


@pytest.fixture(autouse=True)
def in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def scenario(system, text, *changes):
    """Return a scenario whose file `mine` has the text from its second line on."""
    Path("mine").write_text(f"{HEADS.get(system, '')}\n{text}")
    changes = [overrides.of_set(each) for each in changes]
    return scenario_file.parse(f"name: x\nsystem: {system}\nconfig: mine", "s.yaml", changes)


def deployment(*arguments):
    return assembly.system(scenario(*arguments)).deployment()


@pytest.mark.parametrize(
    ("system", "text", "reason"),
    [
        ("postgresql", "wal_level = MINIMAL\nmax_wal_senders = 0", "no standby can connect"),
        ("postgresql", f"max_wal_senders = 0\n{NAMES} = a", "lets 0 of 2"),
        ("postgresql", "max_wal_senders = 1", "--nodes 2"),
        ("postgresql", f"{NAMES} = 'ANY 3 (a, b, c)'", "--nodes 4"),
        ("postgresql", f"{NAMES} = 'ANY 2 (a)'", "covers only 1"),
        (
            "postgresql",
            f"recovery_min_apply_delay 1h\nsynchronous_commit remote_apply\n{NAMES} a",
            "each commit",
        ),
        ("postgresql", "shared_preload_libraries = 'auto_explain, $libdir/bdr'", "its own way"),
        ("postgresql", "data_directory = '/dev/shm/pg'", "in memory"),
        ("postgresql", "listen_addresses = ''", "prevents standbys"),
        ("patroni", "tags: {nosync: true}\nscope: a", "without this tag"),
        ("patroni", "tags: {failover_priority: 0}\nscope: a", "without this tag"),
        ("patroni", "tags: {replicatefrom: b}\nscope: a", "without this tag"),
        ("patroni", "bootstrap: {dcs: {standby_cluster: {host: b}}}", "does not accept writes"),
        ("patroni", "citus: {group: 0}\nscope: a", "Citus"),
        ("patroni", "pause: true", "resume"),
        ("patroni", "postgresql: {custom_conf: /x}", "--config"),
        ("patroni", f"postgresql: {{parameters: {{{NAMES}: b}}}}", "--nodes 2"),
        ("mysql", f"disable-log-bin\n{SEMI_SYNC}", "binary log"),
        ("mysql", "server-id = 0", "prevents replicas"),
        ("mysql", "wsrep_provider = /usr/lib/libgalera_smm.so", "Galera"),
        ("mysql", "loose-group_replication_group_seeds = a:1", "Group Replication"),
        ("mysql", "skip-grant-tables", "prevents replicas"),
        ("mysql", "ndbcluster", "NDB"),
        ("mysql", "log-bin-index = /run/mysqld/binlog.index", "in memory"),
        ("mysql", "innodb_data_file_path = /dev/shm/ibdata1:12M", "in memory"),
        ("mysql", "init_connect = 'SET sql_log_bin = 0'", "does not run statements"),
        ("mysql", "innodb_force_recovery = 1", "normal operation"),
        ("mysql", "replicate-wild-ignore-table = %.%\nreplicate-wild-ignore-table = a.%", "every table"),
        ("mysql", "rpl_semi_sync_source_enabled\nrpl_semi_sync_source_timeout = 99999", "never comes"),
        ("mariadb", "wsrep_on\nlog-bin", "--system galera"),
        ("galera", "wsrep_provider = none\nwsrep_on", "--system mariadb"),
        ("galera", "wsrep_cluster_address = gcomm://a,b?pc.ignore_sb=true\nwsrep_on", "Move them"),
        ("galera", "pxc_strict_mode = ENFORCING\nwsrep_on", "Percona"),
        ("galera", "wsrep_sst_method = xtrabackup-v2\nwsrep_on", "Percona"),
        ("galera", "group_replication_group_name = a\nwsrep_on", "Group Replication"),
        ("galera", "wsrep_provider_options = evs.suspect_timeout=soon\nwsrep_on", "period"),
        ("mariadb", "skip-networking\nlog-bin", "prevents replicas"),
        ("mariadb", "default-storage-engine = Aria\nlog-bin", "only InnoDB"),
        ("valkey", "cluster-enabled yes", "Redis Cluster"),
        ("redis", "loadmodule /opt/redisraft.so\nloadmodule /opt/json.so", "its own way"),
        ("redis", 'rename-command PSYNC ""\nrename-command KEYS ""', "replicas need"),
        ("redis", "port 0\nunixsocket /run/redis.sock", "no replica"),
        ("redis", "port 0\ntls-port 6379\ntls-replication no", "no replica"),
        ("redis", "min-slaves-to-write 3", "--nodes 4"),
    ],
)
def test_another_deployment_is_refused_with_its_line_and_advice_that_works(system, text, reason):
    with pytest.raises(UsageError, match=f"mine:2: .*{reason}") as refusal:
        scenario(system, text)
    said = str(refusal.value)
    changes = [*re.findall(r"--set (\S+)", said), *(f"nodes={n}" for n in re.findall(r"--nodes (\d)", said))]
    scenario(system, text if changes and "Remove" not in said else text.partition("\n")[2], *changes)


@pytest.mark.parametrize(
    ("system", "text"),
    [
        ("postgresql", "wal_level = minimal\nwal_level = logical\nmax_wal_senders = 2"),
        ("postgresql", "shared_preload_libraries = pg_stat_statements\nlisten_addresses = 'localhost, db'"),
        (
            "postgresql",
            f"recovery_target_time = ''\nrecovery_target_timeline = latest\n{NAMES} = walreceiver",
        ),
        (
            "patroni",
            "scope: a\ntags: {nosync: false, nofailover: no, clonefrom: true, failover_priority: 10}",
        ),
        ("postgresql", f'{NAMES} = \'ANY 1 ("15/main", "db:5432")\''),
        ("redis", "port 0\ntls-port 6379\ntls-replication yes"),
        ("redis", "tls-port 0\ntls-replication no"),
        ("patroni", "pause: false\nstandby_cluster: {}"),
        ("patroni", "postgresql: {parameters: {wal_level: minimal, max_wal_senders: 0}}"),
        ("mysql", "skip-log-bin\nlog-bin = OFF\nskip-networking = 0\nserver-id = 10"),
        ("mysql", "wsrep_provider = none\nwsrep_cluster_address = gcomm://\ninit_connect = 'SET NAMES utf8'"),
        (
            "mariadb",
            "log-bin\nwsrep_on\nwsrep_provider = /a.so\nwsrep_on = OFF\ndefault_storage_engine = INNODB",
        ),
        (
            "redis",
            "cluster-enabled yes\ncluster-enabled no\nrename-command KEYS ''\nrequirepass a\nmasterauth a",
        ),
    ],
)
def test_a_harmless_value_or_an_overridden_line_is_neither_refused_nor_warned_of(system, text):
    assert deployment(system, text).warnings == ()


@pytest.mark.parametrize(
    ("system", "text", "words"),
    [
        ("postgresql", f"{NAMES} = 'ANY 1 (a, b, barman_receive_wal)'", "barman_receive_wal"),
        ("patroni", f"postgresql: {{parameters: {{{NAMES}: 'a, pg_receivewal'}}}}", "WAL archiver"),
        ("postgresql", f"{NAMES} = 'a, walg_stream'", "WAL archiver"),
        ("postgresql", "recovery_min_apply_delay = 2h", "is 2h"),
        ("postgresql", "recovery_target_timeline = current", "a new primary"),
        ("patroni", "synchronous_commit: off", "no effect"),
        ("patroni", "postgresql: {recovery_conf: {recovery_min_apply_delay: 1h}}", "delays"),
        ("postgresql", "default_table_access_method = columnar", "only heap"),
        ("patroni", "postgresql: {callbacks: {on_role_change: /a.sh}}", "script"),
        ("patroni", "postgresql: {parameters: {include_dir: conf.d}}", "does not cover"),
        ("patroni", "postgresql: {pre_promote: /a.sh}", "script"),
        ("patroni", "postgresql: {parameters_primary: {synchronous_commit: off}}", "without it"),
        ("patroni", "postgresql: {synchronous_commit: off}", "no effect"),
        ("patroni", "postgresql: {use_pg_rewind: false}", "with it on"),
        ("patroni", "postgresql: {recovery_conf: {recovery_target_lsn: 0/1}}", "stop its replay"),
        ("mysql", "gtid_mode = OFF", "diverged"),
        ("mysql", "loose-rocksdb_flush_log_at_trx_commit = 0", "only InnoDB"),
        ("mysql", "tc-heuristic-recover = ROLLBACK", "without it"),
        ("mysql", "loose-debug-no-sync", "only MariaDB"),
        ("galera", "binlog_format = STATEMENT\nwsrep_on", "ROW"),
        ("mysql", SEMI_SYNC, "primary only"),
        ("mysql", "binlog-do-db = shop", "filters"),
        ("mysql", "skip-log-slave-updates", "up to date"),
        ("mysql", "skip-slave-start", "START REPLICA"),
        ("galera", "wsrep_provider_options = pc.weight=3\nwsrep_on", "one vote"),
        ("galera", "wsrep_cluster_address = gcomm://\nwsrep_on", "bootstrap a new cluster"),
        ("galera", "wsrep_cluster_address = gcomm://?pc.wait_prim=no\nwsrep_on", "bootstrap a new cluster"),
        ("galera", "wsrep_sst_method = mariabackup\nwsrep_on", "rsync"),
        ("mariadb", "bind-address = 127.0.0.1\nlog-bin", "other hosts"),
        ("redis", "requirepass a", "masterauth"),
        ("redis", 'rename-command CONFIG ""', "a failover"),
        ("redis", "slave-priority 0", "never promote"),
    ],
)
def test_a_setting_that_would_harm_a_replica_is_a_warning_with_its_line(system, text, words):
    (warning,) = deployment(system, text).warnings
    assert warning.startswith("mine:2: ") and words in warning


@pytest.mark.parametrize(
    "section",
    [
        "synchronous_mode: true",
        "maximum_lag_on_failover: 0",
        "dcs: {synchronous_mode: true}",
        "bootstrap: {postgresql: {parameters: {fsync: off}}}",
        "bootstrap: {post_init: /a.sh}",
        "watchdog: {mode: required}",
    ],
)
def test_an_unused_section_of_patronis_local_file_is_a_warning(section):
    Path("mine").write_text(f"etcd3: {{host: a}}\n{section}")
    made = scenario_file.parse("name: x\nsystem: patroni\nconfig: mine", "s.yaml")
    (warning,) = assembly.system(made).deployment().warnings
    assert made.mode == "async" and warning.startswith("mine:2: ")


def test_a_server_without_wal_senders_is_not_told_to_name_standbys():
    made = assembly.system(scenario("postgresql", "max_wal_senders = 0", "nodes=1"))
    assert not any(risk.fix for risk in made.risks())


def test_sentinel_needs_a_server_that_it_may_promote():
    with pytest.raises(UsageError, match="mine:2: replica-priority is 0"):
        scenario("redis", "replica-priority 0", "settings.failover=sentinel")


def test_mariadb_without_a_binary_log_runs_only_alone_and_has_no_binary_log_risk():
    with pytest.raises(UsageError, match=r"mine: log_bin is not set.*--nodes 1"):
        scenario("mariadb", SEMI_SYNC)
    assert not [
        risk for risk in assembly.system(scenario("mariadb", SEMI_SYNC, "nodes=1")).risks() if risk.faults
    ]


@pytest.mark.parametrize(("version", "counts"), [("10.11.2-MariaDB", True), ("11.4.1-MariaDB", False)])
def test_a_binary_log_in_the_group_of_a_version_counts_only_there(version, counts):
    made = scenario("mariadb", "[mariadb-10.11]\nlog-bin", "nodes=1")
    asked = replace(made.config, answers=(ServerSetting("version", version, "the server"),))
    found = assembly.system(replace(made, config=asked)).deployment()
    assert ("The server has no binary log." not in found.cluster, not found.warnings) == (counts, counts)


def test_the_cluster_says_which_node_took_which_name():
    assert deployment("postgresql", f"{NAMES} = 'FIRST 1 (a, b, c)'").cluster[:2] == (
        "Cluster: the primary n1, and the standbys n2 (as a), n3 (as b).",
        "A commit waits for 1 of n2, n3. No node is named c.",
    )


@pytest.mark.parametrize(
    ("system", "text", "name", "persisted"),
    [
        ("postgresql", f"{NAMES} = a", "postgresql.auto.conf", f"{NAMES} = ''"),
        ("patroni", "synchronous_mode: on", "postgresql.auto.conf", "synchronous_commit = 'local'"),
        (
            "mysql",
            SEMI_SYNC,
            "mysqld-auto.cnf",
            json.dumps({"any": {"rpl_semi_sync_master_enabled": {"Value": "OFF"}}}),
        ),
    ],
)
def test_what_the_server_has_persisted_is_read_last_whether_it_is_named_or_not(system, text, name, persisted):
    assert scenario(system, text).mode != "async"
    Path(name).write_text(persisted)
    assert scenario(system, text).mode == scenario(system, text, f"config=[{name}, mine]").mode == "async"
    assert deployment(system, text).cluster[-1].startswith(f"Acked also read {name}")


def test_standby_names_that_override_patronis_choice_are_refused():
    Path("postgresql.auto.conf").write_text(f"{NAMES} = ''")
    with pytest.raises(UsageError, match=r"auto.conf:1: .*ALTER SYSTEM RESET"):
        scenario("patroni", "synchronous_mode: on")


def test_a_strict_patroni_needs_a_standby():
    text = "synchronous_mode_strict: on\nsynchronous_mode: on"
    with pytest.raises(UsageError, match=r"mine:2: .*--nodes 2"):
        scenario("patroni", text, "nodes=1")
    scenario("patroni", text, "nodes=2")


def test_persisted_values_that_the_server_would_ignore_are_refused():
    text, persisted = "persisted-globals-load = OFF\nsync_binlog = 0", Path("mysqld-auto.cnf")
    scenario("mysql", text)
    persisted.write_text(json.dumps({"any": {"sync_binlog": {"Value": "1"}}}))
    with pytest.raises(UsageError, match="mine:2: persisted_globals_load is off"):
        scenario("mysql", text)


@pytest.mark.parametrize(
    ("system", "line"),
    [
        ("mariadb", "loose-rpl_semi_sync_master_wait_for_slave_count = 2"),
        ("mysql", "loose-debug-no-sync"),
    ],
)
def test_a_loose_option_of_the_other_flavor_changes_neither_contract_nor_fix(system, line):
    one, other = (assembly.system(scenario(system, f"log-bin\n{SEMI_SYNC}\n{each}")) for each in (line, ""))
    assert (one.contract(), list(one.risks())) == (other.contract(), list(other.risks()))


@pytest.mark.parametrize("text", ["rpl_semi_sync_master_enabled", "loose-rpl_semi_sync_slave_enabled"])
def test_a_fix_keeps_the_old_words_of_semi_sync_because_the_new_plugins_exclude_the_old(text):
    names = {path for risk in assembly.system(scenario("mysql", text)).risks() for path in risk.fix}
    assert {f"parameters.{name}" for name in SEMI_SYNC.split()} <= names


def test_galera_gets_the_timeouts_of_its_file_but_no_address_command_or_secret():
    options = "evs.suspect_timeout = PT1M2.5S; socket.ssl_key=s3cret; ist.recv_bind=s3cret; gcache.dir=s3cret"
    others = "wsrep_sst_auth = a:s3cret\nwsrep_notify_cmd = s3cret"
    made = scenario("galera", f'wsrep_on\nwsrep_provider_options = "{options}"\n{others}')
    assert "s3cret" not in repr(made)
    assert [timeout.seconds for timeout in assembly.system(made).timeouts] == [62.5, 15]


@pytest.mark.parametrize(
    ("text", "wrong", "right"), [("log-bin", "galera", "mariadb"), ("wsrep_on", "mariadb", "galera")]
)
def test_a_file_for_the_other_kind_of_mariadb_names_its_system(text, wrong, right):
    with pytest.raises(UsageError, match=f"use --system {right}"):
        scenario(wrong, text)
    assert deployment(right, text).cluster
