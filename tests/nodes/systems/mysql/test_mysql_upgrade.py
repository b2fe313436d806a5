"""What a node of MySQL runs after `upgrade_to`. No server runs."""

import asyncio
from unittest.mock import AsyncMock, MagicMock, Mock

from nodes.systems.mysql.system import MySQLServer
from nodes.systems.sql.account import DataDirectoryCache


def test_each_release_makes_its_own_empty_database_once():
    settings = MagicMock(unflushed_setup=False)
    makers = []

    async def run(program, *options, stdin=""):
        if "--initialize-insecure" in options:
            makers.append(program)
        return f"mysqld  Ver {program}"

    server = MySQLServer(Mock(), settings, "", DataDirectoryCache())
    server.account = AsyncMock(run=run)
    for release in ("old", "old", "new", "new"):
        settings.build.current.return_value = release
        asyncio.run(server._create_empty())
    assert makers == ["old", "new"]
