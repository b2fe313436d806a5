"""Each fix as an operator applies it: plain servers with data, the printed steps, and then a restart."""

import pytest

from harness.features.advice import explanation
from harness.scenario import scenario_file
from tests.support.plain_servers import (
    Galera,
    MariaDB,
    MySQL,
    Patroni,
    PostgreSQL,
    Redis,
    follow,
    pair,
    steps,
)

pytestmark = pytest.mark.slow

ON_MYSQL = [pytest.mark.needs("MySQL")]
ON_MARIADB = [pytest.mark.needs("mariadbd"), pytest.mark.long]

MYSQL = "[mysqld]\ngtid_mode = ON\nenforce_gtid_consistency = ON\nperformance_schema = OFF\n"
MARIADB = "[mysqld]\nlog_bin = changes\nlog_slave_updates\n"
CARELESS_BINLOG = """sync_binlog = 0
innodb_flush_log_at_trx_commit = 2
innodb_flush_method = nosync
innodb_doublewrite = OFF
slave_skip_errors = 1062
slave_exec_mode = IDEMPOTENT
relay_log_recovery = ON
"""
SEMI_SYNC = """rpl_semi_sync_{0}_enabled = ON
rpl_semi_sync_{1}_enabled = ON
rpl_semi_sync_{0}_timeout = 1000
rpl_semi_sync_{0}_wait_no_{1} = OFF
rpl_semi_sync_{0}_wait_point = AFTER_COMMIT
"""
PLUGINS = "plugin_load = semisync_{0}.so;semisync_{1}.so\n"
CARELESS_POSTGRESQL = {
    **dict.fromkeys(("fsync", "synchronous_commit", "full_page_writes"), "off"),
    **dict.fromkeys(
        ("data_sync_retry", "zero_damaged_pages", "ignore_checksum_failure", "ignore_invalid_pages"), "on"
    ),
}


def find_fix(kind, *files):
    fields = {"name": "x", "system": kind.__name__.lower(), "nodes": 2, "config": list(map(str, files))}
    cluster = scenario_file.parse(fields, "x.yaml")
    fix = explanation.merge(risk for risk, _ in explanation.find_risks(cluster))
    return fix, explanation.snippet(cluster, fix, "fix", ()).text


def apply_fix(directory, text, primary, replica):
    """Fix all risks of a file, and return the printed text. Data, replication and the new values must last."""
    file = directory / primary.file.name
    file.write_text(text)
    fix, printed = find_fix(type(primary), file)
    assert_replicates(primary, replica, 0)
    follow(printed, primary, replica)
    assert_replicates(primary, replica, 10)
    assert_in_force(fix, primary, replica, but="relay_log_recovery")
    for act in (replica.stop, primary.stop, primary.start, replica.start):
        act()
    assert_replicates(primary, replica, 20)
    assert_in_force(fix, primary, replica)
    return printed


def assert_replicates(primary, replica, written):
    primary.write(range(written, written + 10))
    assert primary.count() == written + 10
    replica.wait(lambda: replica.count() == written + 10, "all rows")


def assert_in_force(fix, primary, replica, but=""):
    for path, value in fix.items():
        table, _, name = path.partition(".")
        # MariaDB does not show debug_no_sync, and each side of semi-sync is on only in its role.
        if name == "wsrep_provider_options":
            assert all(value in server.shows(name).replace(" ", "") for server in (primary, replica))
        elif table == "parameters" and name not in (but, "debug_no_sync") and not name.endswith("_enabled"):
            spellings = {str(value), {0: "OFF", 1: "ON"}.get(value, value)}
            for server in (primary, replica):
                server.wait(lambda: server.shows(name) in spellings, f"{name} = {value}")  # noqa: B023


@pytest.mark.parametrize(
    "text",
    [
        "save 600 1\nappendonly no",
        'save ""',
        "appendonly yes\nno-appendfsync-on-rewrite yes\nmaxmemory 1gb\nmaxmemory-policy allkeys-lru",
        'save ""\nrename-command CONFIG ""',
    ],
    ids=["snapshots", "cache", "careless", "hardened"],
)
@pytest.mark.needs("redis-server")
def test_redis_keeps_its_keys(tmp_path, text):
    with pair(Redis, text) as servers:
        apply_fix(tmp_path, text, *servers)
        assert [server.shows("appendfsync") for server in servers] == ["always"] * 2


@pytest.mark.parametrize(
    ("kind", "side", "text"),
    [
        pytest.param(
            MySQL,
            "source",
            f"{MYSQL}{CARELESS_BINLOG}binlog_error_action = IGNORE_ERROR\nsuper_read_only",
            marks=ON_MYSQL,
        ),
        pytest.param(
            MySQL,
            "source",
            MYSQL + (PLUGINS + SEMI_SYNC).format("source", "replica"),
            marks=[*ON_MYSQL, pytest.mark.long],
        ),
        pytest.param(
            MySQL,
            "master",
            MYSQL + (PLUGINS + SEMI_SYNC).format("master", "slave"),
            marks=[*ON_MYSQL, pytest.mark.long],
        ),
        pytest.param(MariaDB, "master", f"{MARIADB}{CARELESS_BINLOG}debug_no_sync", marks=ON_MARIADB),
        pytest.param(
            MariaDB,
            "master",
            f"{MARIADB}innodb_flush_method = O_DIRECT_NO_FSYNC",
            marks=[*ON_MARIADB, pytest.mark.long],
        ),
        pytest.param(MariaDB, "master", MARIADB + SEMI_SYNC.format("master", "slave"), marks=ON_MARIADB),
    ],
    ids=[
        "mysql-careless",
        "mysql-semi-sync",
        "mysql-old-words",
        "mariadb-careless",
        "mariadb-no-fsync",
        "mariadb-semi-sync",
    ],
)
def test_a_replica_confirms_and_applies_before_and_after_a_failover(tmp_path, kind, side, text):
    confirmed = f"SHOW GLOBAL STATUS LIKE 'rpl_semi_sync_{side}_yes_tx'"
    with pair(kind, text) as (old, new):
        if kind is MySQL:
            new.ask("SET PERSIST sync_relay_log = 500")
        printed = apply_fix(tmp_path, text, old, new)
        assert int(old.ask(confirmed)) >= 10
        assert not find_fix(kind, new.file, old.file)[0]
        old.stop()
        new.ask("STOP REPLICA", "RESET REPLICA ALL")
        for sentence, typed in steps(printed):
            if sentence.startswith(
                ("On the primary only, run", "On the primary only, append", "On each replica, append")
            ):
                where, _, action = sentence.partition(", ")
                (new if "primary" in where else old).do(action, typed, printed)
        old.start()
        old.replicate(new)
        assert_replicates(new, old, 30)
        assert int(new.ask(confirmed)) >= 10


@pytest.mark.long
@pytest.mark.parametrize(
    "values",
    [CARELESS_POSTGRESQL, {"synchronous_commit": "local", "synchronous_standby_names": "walreceiver"}],
    ids=["careless", "named"],
)
@pytest.mark.needs("PostgreSQL")
def test_postgresql_waits_for_its_standby_despite_alter_system(tmp_path, values):
    text = "\n".join(f"{name} = {value}" for name, value in values.items())
    with pair(PostgreSQL, text) as (primary, standby):
        standby.ask("ALTER SYSTEM SET synchronous_commit = remote_write")
        apply_fix(tmp_path, text, primary, standby)
        assert primary.ask("SELECT sync_state FROM pg_stat_replication") in ("sync", "quorum")


@pytest.mark.long
@pytest.mark.parametrize(
    ("synchronous", "own"), [(False, CARELESS_POSTGRESQL), (True, {})], ids=["careless", "lax"]
)
@pytest.mark.needs("PostgreSQL", "patroni", "etcd")
def test_patroni_becomes_strict_despite_the_lines_of_a_node(tmp_path, synchronous, own):
    dynamic = {"loop_wait": 1, "synchronous_mode": synchronous}
    text = str({"bootstrap": {"dcs": dynamic}, "postgresql": {"parameters": own}})
    with pair(Patroni, text) as (primary, standby):
        apply_fix(tmp_path, text, primary, standby)
        shown = primary.run("patronictl", "-c", primary.file, "show-config")
        assert ("check_timeline: true" in shown) is not synchronous
        # Patroni replaces a lost standby's name only if it has recorded that name in the DCS.
        primary.wait(
            lambda: "Sync Standby" in primary.run("patronictl", "-c", primary.file, "list"), "a record"
        )
        standby.stop()
        primary.wait(lambda: primary.shows("synchronous_standby_names") == "*", "commits that block")


@pytest.mark.long
@pytest.mark.needs("mariadbd")
def test_galera_flushes_and_respects_its_quorum(tmp_path):
    text = """[mysqld]
wsrep_on = ON
wsrep_provider_options = "pc.ignore_sb=true"
innodb_flush_log_at_trx_commit = 0
innodb_doublewrite = OFF
"""
    with pair(Galera, text) as servers:
        apply_fix(tmp_path, text, *servers)
        assert [server.shows("innodb_flush_log_at_trx_commit") for server in servers] == ["1"] * 2
        assert not find_fix(Galera, servers[0].file)[0]
