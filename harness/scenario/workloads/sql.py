"""The workload that a YAML file defines with the user's own SQL. See `docs/how-to/test-your-own-sql.md`."""

import re
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from harness.api.generator import Context, Decision, Generator, stateful
from harness.api.sql import FIRST_NUMBER, INVARIANT, PARAMETER, CustomSql, SqlText, UserSql
from harness.api.system import System
from harness.errors import UsageError
from harness.history.operation import Invocation
from harness.randomness import Draws
from harness.scenario import fields, yaml_document
from harness.scenario.fields import Readers, Validator
from harness.scenario.workloads.standard import StandardWorkload, add_to_set
from harness.scenario.yaml_document import InvalidValue, YamlNode

_KEY = "numbers"


class SqlWorkload(StandardWorkload):
    """Adds unique numbers to one set with the user's transaction, and reads the set from each node at the end.

    It declares no `operations`, because clients get them only from `CustomSql.install_sql`. Since it has no `get`,
    the disk log does not replace its numbers with large ones, which could overflow the user's columns.
    """

    checkers = add_to_set.checkers

    def __init__(self, path: Path, options: Mapping[str, Any], system: System | None) -> None:
        """Read the file. Raises UsageError if it is invalid, or if the system cannot run it."""
        super().__init__(options)
        self._sql = _read_file(path)
        if system and not isinstance(system, CustomSql):
            raise UsageError(
                f"{system.name} cannot run the SQL in {path.name}; "
                "allowed: postgresql, patroni, mysql, mariadb, galera, or a Compose deployment"
            )
        self.invariant_reads = tuple(Invocation(f=INVARIANT, args=(name,)) for name in self._sql.invariants)

    async def prepare_system(self, system: System, timeout_s: float) -> None:
        """Have the system create the schema and test the statements."""
        assert isinstance(system, CustomSql), "the constructor has checked it"
        await system.install_sql(self._sql, timeout_s)

    def generator(self, nodes: tuple[str, ...], *, seed: int) -> Generator:
        """Return a generator that adds increasing numbers."""

        def advance(_: Context, number: int, draws: Draws) -> tuple[Decision, int]:
            return Invocation(f="add", args=(_KEY, number)), number + 1

        return stateful(advance, FIRST_NUMBER, seed=seed)


def _read_file(path: Path) -> UserSql:
    text = yaml_document.read_text(path)
    root = yaml_document.read(text, str(path))
    validator = Validator(root, "a workload", path.parent)
    read_sql = partial(_read_sql, text.splitlines())
    readers: Readers = {
        "schema": read_sql,
        "transaction": read_sql,
        "read": read_sql,
        "invariants": fields.mapping,
    }
    values = validator.table(root, readers)
    validator.require(root, "transaction", f"give the statements that store {PARAMETER}")
    validator.require(root, "read", "give a query that returns the stored numbers")
    if "transaction" in values and not re.search(rf"(?<!:){PARAMETER}\b", values["transaction"].text):
        validator.reject_key(root["transaction"], f"no statement uses the parameter {PARAMETER}")
    named = root["invariants"]
    invariants = {name: sql for name in named.keys if (sql := validator.read(named[name], read_sql))}
    validator.finish()
    return UserSql(
        schema=values.get("schema"),
        transaction=values["transaction"],
        read=values["read"],
        invariants=invariants,
    )


def _read_sql(lines: Sequence[str], node: YamlNode) -> SqlText:
    """Read a value that holds SQL. `lines` are those of its file."""
    if not (isinstance(node.value, str) and node.value.strip()):
        raise InvalidValue(f"{node} is not SQL; write `|` after the colon, and the statements below it")
    file, line, column = node.where.rsplit(":", 2)
    if lines[int(line) - 1][int(column) - 1] == "|":
        return SqlText(node.value, file, int(line) + 1)
    if "--" in node.value:
        raise InvalidValue("YAML joins these lines, so `--` would hide the rest; write `|` after the colon")
    return SqlText(node.value, file, int(line))
