"""With `unflushed_setup`, the SQL adapters let the setup tools flush, and flush no whole disk themselves."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from harness.api import Mode, SystemConfig
from harness.api.machine import CommandResult
from nodes.systems.mysql.system import MariaDBServer, MariaDBSystem, MySQLServer, MySQLSystem
from nodes.systems.postgresql.server import PostgresServer
from nodes.systems.postgresql.system import PostgresSystem
from nodes.systems.sql.account import DataDirectoryCache


def fake_machine():
    machine = AsyncMock(address="10.0.0.1")
    machine.name = "n1"
    machine.run.return_value = CommandResult(returncode=0, stdout=b"", stderr=b"")
    return machine


def settings_of(kind, flush_setup):
    config = SystemConfig(
        mode=Mode.ASYNC, nodes=("n1", "n2"), settings={}, seed=0, unflushed_setup=not flush_setup
    )
    settings = kind(config)._settings
    settings.build = Mock(current=lambda machine, program: f"/bin/{program}")
    return settings


def arguments(machine):
    return [word for call in machine.run.call_args_list for word in call.args[0]]


def flushed_whole_disk(machine):
    return any(call.kwargs.get("file_system") for call in machine.flush.call_args_list)


@pytest.mark.parametrize("flush_setup", [True, False])
def test_postgresql(flush_setup):
    machine = fake_machine()
    server = PostgresServer(machine, settings_of(PostgresSystem, flush_setup), "secret", Mock())
    asyncio.run(server._create())
    asyncio.run(server.back_up(machine, "new"))
    skipping = [word for word in arguments(machine) if word in ("--no-sync", "-F")]
    assert skipping == (["--no-sync", "-F", "--no-sync"] if flush_setup else [])
    assert flushed_whole_disk(machine) == flush_setup
    flushed_own_file = any(call.args[0].endswith("pg_hba.conf") for call in machine.flush.call_args_list)
    assert flushed_own_file != flush_setup


@pytest.mark.parametrize("flush_setup", [True, False])
@pytest.mark.parametrize(
    ("kind", "server_class", "skipping"),
    [
        (MariaDBSystem, MariaDBServer, "--debug-no-sync"),
        (MySQLSystem, MySQLServer, "--innodb-flush-method=nosync"),
    ],
)
def test_mysql_and_mariadb(kind, server_class, skipping, flush_setup):
    machine = fake_machine()
    server = server_class(machine, settings_of(kind, flush_setup), "secret", DataDirectoryCache())
    asyncio.run(server._create_empty())
    asyncio.run(server._install_new())
    assert (skipping in arguments(machine)) == flush_setup
    assert ("tar" in arguments(machine)) == flush_setup
    assert flushed_whole_disk(machine) == flush_setup
