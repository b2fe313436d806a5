"""The system `mysql`. A position is the number of GTIDs in a set.

A new or diverged node starts empty, and replays the primary's whole binary log. That needs no program but the
server, and it works while the primary's commits wait for a replica.
"""

import re
from typing import Any

from harness.api import Machine
from nodes.systems.mysql.configuration import MYSQL
from nodes.systems.mysql.server import BinlogServer
from nodes.systems.mysql.system import BinlogSystem

_QUICK = (
    *("--innodb-flush-method=nosync", "--innodb-flush-log-at-trx-commit=0", "--innodb-doublewrite=0"),
    *("--innodb-redo-log-capacity=32M", "--innodb-log-writer-threads=0", "--auto-generate-certs=0"),
)
_APPLIED = "SELECT GTID_SUBSET(%s, @@gtid_executed)"


class MySQLServer(BinlogServer):
    """The server of one node."""

    user = "daemon"  # every Linux has it, and conda-forge's package creates no user
    programs = ("mysqld",)
    dry_run = ("--validate-config", "--log-error-verbosity=1")

    async def clone(self, primary: Machine) -> None:
        await self.account.run("rm", "-rf", "data")  # the disk has no room for two folders
        await self._unpack_empty()
        await self.account.replace_data("new")

    async def _initialize(self, *options: str) -> None:
        schema = f"--init-file={self.account.home}/schema.sql"
        await self._run("mysqld", "--initialize-insecure", *options, *_QUICK, schema)
        # Each copy draws its own UUID. The redo log has nothing to recover, and would double the archive.
        await self.account.run("sh", "-c", "rm new/auto.cnf new/#innodb_redo/*")

    async def _logged(self) -> int:
        return _count(await self.admin.value("SELECT @@gtid_executed"))

    async def _replicated(self, link: dict[str, Any]) -> tuple[int, int]:
        applied = await self.admin.value("SELECT @@gtid_executed")
        waiting = await self.admin.value("SELECT GTID_SUBTRACT(%s, %s)", link["Retrieved_Gtid_Set"], applied)
        return _count(applied), _count(applied) + _count(waiting)

    async def _apply_relay_log(self) -> None:
        received = (await self.link())["Retrieved_Gtid_Set"]
        await self.admin.wait_for("the relay log to be applied", _APPLIED, received)

    def _change_source(self, source: dict[str, Any]) -> str:
        source = source | {"auto_position": 1, "retry_count": 86400, "ssl": 0}
        options = ", ".join(f"source_{name} = {value!r}" for name, value in source.items())
        return f"CHANGE REPLICATION SOURCE TO {options}, get_source_public_key = 1"


class MySQLSystem(BinlogSystem[MySQLServer]):
    """MySQL 8.0.30 or newer. A primary, and replicas that follow it by GTID."""

    name = "mysql"
    read_config = MYSQL.dialect.read
    _flavor = MYSQL
    _server = MySQLServer


def _count(gtids: str) -> int:
    """Return the size of a set of GTIDs, such as `UUID:1-5:7,UUID:1`."""
    return sum(int(last or first) - int(first) + 1 for first, last in re.findall(r":(\d+)(?:-(\d+))?", gtids))
