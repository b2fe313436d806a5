"""The YAML file of a workload with the user's own SQL."""

import asyncio
import textwrap
from unittest import mock

import pytest

from harness.api.sql import CustomSql
from harness.errors import UsageError
from harness.scenario import assembly, overrides, scenario_file, trust
from tests.support.ledger import LEDGER, write_ledger


def parse(directory, workload="ledger.yaml", system="postgresql"):
    fields = {"name": "x", "system": system, "mode": "async", "workload": workload}
    return scenario_file.parse(fields, "s.yaml", base=directory)


def installed_sql(scenario):
    system = mock.AsyncMock(CustomSql)
    asyncio.run(assembly.workload(scenario).prepare_system(system, 1))
    return system.install_sql.call_args.args[0]


def test_the_manual_shows_the_example():
    page = (LEDGER.parents[1] / "how-to/test-your-own-sql.md").read_text()
    assert LEDGER.read_text().partition("\n")[2] in page


@pytest.mark.parametrize("workload", ["ledger.yaml", {"name": "./ledger.yaml", "rate": 5}])
def test_a_path_starts_at_the_scenario_and_needs_trust(workload, tmp_path):
    path = write_ledger(tmp_path)
    scenario = parse(tmp_path, workload)
    assert scenario.workload == str(path)
    assert scenario_file.parse(scenario_file.dump(scenario), "copy.yaml") == scenario
    assert trust.ONLY_HARMLESS.refused(scenario) == [str(path)]


@pytest.mark.parametrize("field", ["workload", "workload.name"])
def test_a_path_on_the_command_line_starts_at_the_working_directory(field, tmp_path, monkeypatch):
    monkeypatch.chdir(LEDGER.parent)
    changes = [overrides.of_set(f"{field}=ledger.yaml")]
    fields = {"name": "x", "system": "mariadb", "mode": "async"}
    assert scenario_file.parse(fields, "s.yaml", changes, base=tmp_path).workload == str(LEDGER)


def test_a_file_from_windows_has_the_same_statements_and_lines(tmp_path):
    path = write_ledger(tmp_path)
    sql = installed_sql(parse(tmp_path))
    assert [part.line for part in (sql.schema, sql.transaction, sql.read)] == [3, 7, 9]
    path.write_text(path.read_text(), encoding="utf-8-sig", newline="\r\n")
    assert installed_sql(parse(tmp_path)) == sql


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        (":number", "%s", ":6:1: transaction: no statement uses the parameter :number"),
        (":number", ":numbers", "no statement uses the parameter :number"),
        ("read: SELECT id FROM payments\n", "", "read: missing; give a query"),
        ("SELECT id FROM payments", "[SELECT 1]", ":9:7: read: a list is not SQL"),
        ("SELECT id FROM payments", "", "read: nothing is not SQL"),
        ("invariants:", "invariant:", ":10:1: invariant: unknown field.*invariants"),
        ("balances-match-payments: |", "- |", "invariants: a list is not a mapping of names"),
        ("payments: |", "payments: >\n    -- a comment", ":11:28: .*`--` would hide the rest"),
        (LEDGER.read_text(), "SELECT 1;", "a workload must be a mapping"),
    ],
)
def test_a_mistake_in_the_file_has_a_position(old, new, message, tmp_path):
    write_ledger(tmp_path, old, new)
    with pytest.raises(UsageError, match=f"ledger.yaml.*{message}"):
        parse(tmp_path)


def test_the_schema_and_the_invariants_are_optional(tmp_path):
    text = """
        transaction: INSERT INTO t VALUES (:number)
        read: TABLE t
    """
    (tmp_path / "ledger.yaml").write_text(textwrap.dedent(text))
    assert assembly.workload(parse(tmp_path)).invariant_reads == ()


@pytest.mark.parametrize(
    ("workload", "system", "message"),
    [
        ("ledger.yaml", "redis", "redis cannot run the SQL in ledger.yaml; allowed: postgresql"),
        ("missing.yaml", "postgresql", "missing.yaml: cannot be read"),
        ({"name": "ledger.yaml", "reads": 0.5}, "postgresql", "unknown option 'reads'"),
    ],
)
def test_a_scenario_that_cannot_use_the_file_is_rejected(workload, system, message):
    with pytest.raises(UsageError, match=message):
        parse(LEDGER.parent, workload, system)
