"""How the user's SQL is split into statements, and which outcome an error gives."""

import asyncio

import pytest

from harness.api import NodeError, OperationFailed, Reply
from harness.api.sql import SqlText, UserSql
from nodes.systems.mysql.client import MYSQL_SYNTAX
from nodes.systems.postgresql.client import POSTGRESQL_SYNTAX
from nodes.systems.sql.connections import Conflict
from nodes.systems.sql.statements import Statement, split
from nodes.systems.sql.user_sql import SqlProgram

BEGIN = "START TRANSACTION READ WRITE"


@pytest.mark.parametrize(
    ("dialect", "statement"),
    [
        (POSTGRESQL_SYNTAX, r"""SELECT 'a;''b', 'c\', E'd\';', "e;" /* f; /* g; */ it's */ -- h;""" + "\n"),
        (POSTGRESQL_SYNTAX, "DO $body$ BEGIN PERFORM $$;$$; END $body$"),
        (
            POSTGRESQL_SYNTAX,
            "CREATE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT CASE WHEN a THEN 1 END; END",
        ),
        (POSTGRESQL_SYNTAX, "SELECT a #> b"),
        (MYSQL_SYNTAX, r"""SELECT 'a\';', "b;", `c;`, 1--1 # d;""" + "\n"),
        (MYSQL_SYNTAX, "/*!40101 SET NAMES utf8 */"),
        (
            MYSQL_SYNTAX,
            "create trigger t before insert on a for each row begin if new.end then do 1; end if; end",
        ),
        (MYSQL_SYNTAX, "CREATE TABLE event (begin int)"),
    ],
)
def test_only_a_semicolon_between_statements_separates_them(dialect, statement):
    text = f"-- it's first;\n\n{statement};; /* ; */\nSELECT 2; -- the end"
    first, second = split(SqlText(text, "f", 10), dialect)
    assert first == Statement(statement, "f:12")
    assert second == Statement("SELECT 2", f"f:{13 + statement.count('\n')}")


def test_the_delimiter_can_be_changed():
    text = "DELIMITER $$\nCREATE PROCEDURE p() BEGIN DO 1; END$$\nDELIMITER ;\nDO 2; DO 3"
    statements = [statement.text for statement in split(SqlText(text, "f", 1), MYSQL_SYNTAX)]
    assert statements == ["CREATE PROCEDURE p() BEGIN DO 1; END", "DO 2", "DO 3"]


def test_only_the_parameter_is_replaced():
    text = "SELECT :number::text, a::number, ':number %s', b[1:n], :number % 2; SELECT '5%' -- :number"
    first, second = split(SqlText(text, "f", 1), POSTGRESQL_SYNTAX, with_parameter=True)
    assert first.text % ("$1", "$2") == (
        "SELECT ($1::integer)::text, a::number, ':number %s', b[1:n], ($2::integer) % 2"
    )
    assert first.parameters == 2
    assert second == Statement("SELECT '5%' -- :number", "f:1")


class Client:
    """Reports a deadlock for the statements that contain `DEADLOCK`."""

    def __init__(self):
        self.sent = []

    async def execute(self, statement, *arguments):
        self.sent.append(statement % arguments)
        if "DEADLOCK" in statement:
            raise Conflict("deadlock")
        return []

    async def commit(self):
        self.sent.append("COMMIT")
        return Reply(degraded=self.sent.count("COMMIT") == 1)

    async def close(self):
        self.sent.append("close")


def add(transaction, client):
    read = SqlText("SELECT 1", "f", 9)
    sql = UserSql(schema=None, transaction=SqlText(transaction, "f", 1), read=read, invariants={})
    return asyncio.run(SqlProgram(sql, MYSQL_SYNTAX).add(client, 7))


@pytest.mark.parametrize(
    ("transaction", "sent"),
    [
        ("A :number; B", [BEGIN, "A 7", "B", "COMMIT"]),
        ("SET x; begin; A :number; commit;", ["SET x", "begin", "A 7", "COMMIT"]),
        ("A :number; COMMIT; B", [BEGIN, "A 7", "COMMIT", BEGIN, "B", "COMMIT"]),
        ("A :number; BEGIN; B; END", [BEGIN, "A 7", "COMMIT", "BEGIN", "B", "COMMIT"]),
    ],
)
def test_each_statement_runs_in_a_transaction_and_any_commit_can_be_degraded(transaction, sent):
    client = Client()
    assert add(transaction, client).degraded
    assert client.sent == sent


@pytest.mark.parametrize(
    ("before", "error"),
    [("A :number", OperationFailed), ("A :number; COMMIT", NodeError), ("CALL p(:number)", NodeError)],
)
def test_a_rollback_is_a_definite_failure_only_if_nothing_can_have_been_committed(before, error):
    client = Client()
    with pytest.raises(error, match="f:2: deadlock"):
        add(f"{before};\nDEADLOCK", client)
    assert client.sent[-1] == "close"
