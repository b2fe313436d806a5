"""The user's own SQL on real servers."""

import asyncio
import contextlib
import json
import re

import pytest

from harness.api.sql import SqlText, UserSql
from harness.errors import UsageError
from nodes.systems.mysql.client import MYSQL_SYNTAX, MySQLClient
from nodes.systems.postgresql.client import POSTGRESQL_SYNTAX, PostgresClient
from nodes.systems.sql.user_sql import SqlProgram
from tests.support import plain_servers
from tests.support.command import acked
from tests.support.ledger import write_ledger, write_split_ledger

pytestmark = pytest.mark.needs("power cuts", "PostgreSQL", "mariadbd")

CRASH = [{"kill": {}, "target": "primary", "at_s": 1, "for_s": 0.5}]


def run(workload, system, **fields):
    scenario = {"name": "own", "system": system, "mode": "async", "nodes": 2, "time_limit_s": 2, **fields}
    path = workload.with_name("scenario.yaml")
    path.write_text(json.dumps({**scenario, "workload": workload.name}))
    return acked("run", path, "--json", cwd=workload.parent, separate=True).json


def check_of(result, name):
    return next(check for check in result["checks"] if check["checker"] == name)


@pytest.mark.long
@pytest.mark.parametrize("system", ["postgresql", "mariadb"])
def test_the_ledger_survives_a_crash(system, tmp_path):
    result = run(write_ledger(tmp_path), system, faults=CRASH, final_power_cut=True)
    assert result["verdict"] == "passed", result
    assert check_of(result, "integrity")["summary"].startswith("1 invariant returned no rows on n1, n2;")


@pytest.mark.parametrize(
    ("system", "sleep"),
    [("postgresql", "pg_sleep"), pytest.param("mariadb", "sleep", marks=pytest.mark.long)],
)
@pytest.mark.parametrize(("faults", "verdict"), [([], "passed"), (CRASH, "failed")])
def test_a_split_ledger_fails_only_after_a_crash(system, sleep, faults, verdict, tmp_path):
    # With equal pauses, the clients can move in step, and the crash can miss them all. A long pause spans it.
    workload = write_split_ledger(tmp_path, f"{sleep}(CASE WHEN :number % 8 = 0 THEN 4 ELSE 0.1 END)")
    result = run(workload, system, faults=faults, operation_timeout_s=30)
    assert result["verdict"] == check_of(result, "integrity")["verdict"] == verdict, result
    assert result["lost"] == 0
    assert acked("check", "runs/latest", "--trust", "--json", cwd=tmp_path).json["verdict"] == verdict


def test_a_lost_transaction_is_found(tmp_path):
    path = write_ledger(
        tmp_path, "  UPDATE", "  DELETE FROM payments WHERE id = :number AND id % 10 = 0;\n  UPDATE"
    )
    result = run(path, "postgresql", nodes=1)
    assert check_of(result, "durability")["verdict"] == "failed"
    assert 0 < result["lost"] < result["acknowledged"]


@pytest.mark.long
def test_an_invariant_that_becomes_too_slow_is_inconclusive(tmp_path):
    slow = "  slow: SELECT 1 FROM payments WHERE CASE WHEN id = 3 THEN pg_sleep(600) IS NULL END\n"
    path = write_ledger(tmp_path, "invariants:\n", f"invariants:\n{slow}")
    result = run(path, "postgresql", nodes=1, recovery_s=8)
    assert result["verdict"] == "inconclusive"
    assert "the invariant 'slow' has no result on n1: timeout" in check_of(result, "integrity")["summary"]
    assert check_of(result, "durability")["verdict"] == "passed"


def test_a_mistake_ends_the_run_before_any_fault(tmp_path):
    result = run(write_ledger(tmp_path, "SET balance", "SET balnce"), "mariadb", nodes=1, faults=CRASH)
    assert result["verdict"] == "error"
    assert re.search(r"ledger\.yaml:8: .*Unknown column 'balnce'", result["state"]["termination"]["error"])
    assert not (tmp_path / "runs/latest/injections.jsonl").read_text()


@pytest.mark.long
def test_a_column_that_overflows_is_a_mistake_and_no_violation(tmp_path):
    result = run(write_ledger(tmp_path, "balance bigint", "balance numeric(3)"), "postgresql", nodes=1)
    assert result["verdict"] == "error", result
    assert "ledger.yaml:8: numeric field overflow" in result["state"]["termination"]["error"]


@pytest.fixture(scope="module")
def servers():
    with contextlib.ExitStack() as stack:
        postgresql, _ = stack.enter_context(plain_servers.pair(plain_servers.PostgreSQL, "fsync = off\n"))
        mariadb, _ = stack.enter_context(plain_servers.pair(plain_servers.MariaDB, "log_bin = changes\n"))
        yield {"postgresql": postgresql, "mariadb": mariadb}


def install(server, *, timeout_s=30, invariant="SELECT n FROM t WHERE n < 0", **parts):
    """Install and test a workload in an empty database. The name of each part is that of its file."""
    parts = {
        "schema": "CREATE TABLE t (n int PRIMARY KEY, note text)",
        "transaction": "INSERT INTO t VALUES (:number, '')",
        "read": "SELECT n FROM t",
        **parts,
    }
    texts = {name: SqlText(text, name, 1) for name, text in parts.items()}
    sql = UserSql(**texts, invariants={"mine": SqlText(invariant, "invariant", 1)})
    is_postgresql = isinstance(server, plain_servers.PostgreSQL)
    server.ask("DROP TABLE IF EXISTS t")

    async def connect():
        if is_postgresql:
            return PostgresClient(f"{server.login()} password={plain_servers.PASSWORD}")
        login = {"user": "me", "password": plain_servers.PASSWORD, "db": "shop"}
        return MySQLClient({"host": server.address, "port": plain_servers.PORT, **login})

    program = SqlProgram(sql, POSTGRESQL_SYNTAX if is_postgresql else MYSQL_SYNTAX)
    asyncio.run(program.install(connect, connect, timeout_s))


@pytest.mark.parametrize("system", ["postgresql", "mariadb"])
@pytest.mark.parametrize(
    ("parts", "message"),
    [
        ({"schema": "CREATE TABLE t (n int);\n\nCREAT INDEX i ON t (n)"}, "schema:3: .*syntax"),
        ({"transaction": "SELECT 1;\nINSERT INTO u VALUES (:number)"}, "transaction:2: .*exist"),
        ({"transaction": "INSERT INTO t VALUES (:number, :note)"}, "transaction:1: .*syntax"),
        (
            {"transaction": "INSERT INTO t VALUES (1, ':number')"},
            "transaction:1: :number occurs only in quotes",
        ),
        ({"transaction": "INSERT INTO t VALUES (1, :number)"}, "transaction:1: .*[Dd]uplicate"),
        ({"transaction": "INSERT INTO t VALUES (:number, ''); ROLLBACK"}, "read:1: .*returned no rows"),
        ({"read": "SELECT n, note FROM t"}, r"read:1: .*one column of integers.*\(n = 1, note = ''\)"),
        ({"read": "SELECT concat(n) AS n FROM t"}, r"one column of integers.*\(n = '1'\)"),
        ({"read": "SELECT n / 2.0 AS n FROM t"}, r"one column of integers.*\(n = 0\.5"),
        ({"read": "SELECT max(n) AS n FROM t"}, r"one column of integers.*\(n = NULL\)"),
        ({"read": "SELECT count(*) FROM t"}, "before the first transaction, the query must return no rows"),
        ({"read": "SELECT t.n FROM t, t AS other"}, r"must return \[1, 2\], but it returned \[1, 1, 2, 2\]"),
        ({"invariant": "SELECT count(*) FROM t"}, "invariant:1: .*'mine'.* before the first"),
        ({"invariant": "SELECT n FROM t WHERE n = 2"}, r"returned \(n = 2\) after .* :number = 2"),
        ({"invariant": "DELETE FROM t"}, "invariant:1: this must be one query"),
        ({"invariant": "SELECT 1 WHERE false; SELECT 1"}, "invariant:1: this must be one query"),
        ({"invariant": "-- to do"}, "invariant:1: this must be one query"),
    ],
)
def test_a_mistake_has_a_file_and_a_line(servers, system, parts, message):
    with pytest.raises(UsageError, match=message):
        install(servers[system], **parts)


def test_an_invariant_that_is_slow_from_the_start_is_a_mistake(servers):
    with pytest.raises(UsageError, match="invariant:1: no result within 3 s"):
        install(servers["mariadb"], invariant="SELECT sleep(6)", timeout_s=3)


def test_postgresql_receives_the_text_as_it_was_typed(servers):
    transaction = """
        BEGIN ISOLATION LEVEL SERIALIZABLE; -- it's 100% :number;
        INSERT INTO t VALUES (:number::bigint, format('%s: 5%%; é', :number) || $$ :number;$$);
        COMMIT;
    """
    read = "/* all */ SELECT n::numeric FROM t WHERE note LIKE '%;%';"
    install(servers["postgresql"], transaction=transaction, read=read)
    assert servers["postgresql"].ask("SELECT note FROM t WHERE n = 2") == "2: 5%; é :number;"


def test_mariadb_receives_the_text_as_it_was_typed(servers):
    schema = r"""
        CREATE TABLE `t` (n int PRIMARY KEY, note text CHARACTER SET utf8mb4); # it's here;
        CREATE TRIGGER marks BEFORE INSERT ON t FOR EACH ROW BEGIN SET NEW.note = concat(NEW.note, ';'); END;
        DELIMITER //
        CREATE PROCEDURE store(n int, note text CHARACTER SET utf8mb4)
        BEGIN INSERT INTO t VALUES (n, note); SELECT n; END//
    """
    transaction = r"""
        SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
        START TRANSACTION;
        SET @n := :number;
        CALL store(:number, concat(@n, '%s \' é :number'));
        COMMIT;
    """
    install(servers["mariadb"], schema=schema, transaction=transaction)
    assert servers["mariadb"].ask("SELECT note FROM t WHERE n = 2") == "2%s ' é :number;"
