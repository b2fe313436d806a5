"""A server that cannot start says why, and so does a client that cannot connect."""

import asyncio
import socket
from types import SimpleNamespace

import pytest

from harness.api import OperationFailed
from nodes.backends.process_output import find_exit_reason
from nodes.systems.etcd import EtcdClient
from nodes.systems.mysql.client import MySQLClient
from nodes.systems.nats import NatsClient
from nodes.systems.zookeeper import ZooKeeperClient


@pytest.mark.parametrize(
    "log",
    [
        """*LOG:  unrecognized configuration parameter "x" in file "postgresql.conf" line 13
FATAL:  configuration file "postgresql.conf" contains errors""",
        """FATAL:  the database system is starting up
*PANIC:  could not locate a valid checkpoint record
LOG:  database system is shut down""",
        """*0 [ERROR] Can't init tc log
0 [ERROR] Aborting""",
        """*flag provided but not defined: -x
Usage:
  --strict: reject an invalid value""",
        """*** FATAL CONFIG FILE ERROR (Redis 7.0.15) ***
>>> 'x 1'
*Bad directive or wrong number of arguments""",
        """*UTC [63] FATAL:  could not map anonymous shared memory: Cannot allocate memory
patroni.exceptions.PatroniFatalException: 'Failed to bootstrap cluster'""",
        """*java.io.IOException: No snapshot found
 at org.apache.zookeeper.server.ZKDatabase.loadDataBase""",
    ],
)
def test_the_log_line_that_explains_a_failed_start_is_found(log):
    lines = log.splitlines()
    (marked,) = (line for line in lines if line.startswith("*") and not line.startswith("**"))
    assert find_exit_reason([line[1:] if line is marked else line for line in lines]) == marked[1:]


def mariadb_client(machine, *, port):
    return MySQLClient({"host": machine.address, "port": port}, node=machine.name)


@pytest.mark.parametrize("connect", [EtcdClient, NatsClient, ZooKeeperClient, mariadb_client])
def test_a_client_that_cannot_connect_says_why(connect):
    async def main(port):
        client = connect(SimpleNamespace(name="n1", address="127.0.0.1"), port=port)
        try:
            while True:  # ZooKeeper's driver connects in a thread, which may be late
                with pytest.raises(OperationFailed) as failure:
                    await client.get("key")
                if not str(failure.value).endswith("no answer"):
                    return str(failure.value)
        finally:
            await client.close()

    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        message = asyncio.run(asyncio.wait_for(main(closed.getsockname()[1]), 60))
    assert message.startswith("cannot connect to n1: ")
    assert "refused" in message
