"""Connections to a PostgreSQL, MySQL or Redis server that may be behind a proxy. They need no special privileges.

Each class extends the usual client of its database so that the server identifies itself. An SQL server does that
in its reply to every write, because a proxy may send each statement to a different server.
"""

import contextlib
import re
from collections.abc import Callable, Sequence
from typing import NamedTuple, Protocol
from urllib.parse import unquote

import aiomysql
import psycopg
import psycopg.conninfo

from harness.api import NodeError, OperationFailed, Reply, UsageError
from nodes.systems import managed
from nodes.systems.mysql import client as mysql
from nodes.systems.postgresql import client as postgresql
from nodes.systems.redis.client import ErrorReply, RedisClient, RedisConnection

ERRORS = (psycopg.Error, aiomysql.Error, ErrorReply, OperationFailed, NodeError, OSError)
"""The exceptions that a connection raises if a server is down, slow or not ready."""

LOGIN_REFUSED = re.compile(
    "authentication failed|no password supplied|Access denied|WRONGPASS|NOAUTH|invalid password"
)

_SENTINEL = "redis+sentinel"
_URL = re.compile(r"(?P<scheme>[\w+]+)://(?P<login>[^@/?#]*@)?(?P<hosts>[\w.,:-]+)(?P<rest>[/?][^@]*)?")


class ServerState(NamedTuple):
    """What a server says about itself. `identity` differs between servers, and may change at a restart."""

    identity: str
    writable: bool
    version: str


class Connection(Protocol):
    """A connection to one address. It connects on first use."""

    async def describe(self) -> ServerState:
        """Return the state of the server to which a write would go."""

    async def create_table(self) -> None:
        """Create the table for the workload's lists, unless it exists."""

    async def append(self, key: str, element: int) -> Reply:
        """Append to a list. The reply's `node` is the identity of the server that acknowledged the write."""

    async def peek(self, keys: Sequence[str]) -> Reply:
        """Read several lists."""

    async def close(self) -> None:
        """Drop the connection."""


class Database(NamedTuple):
    """A kind of database. `programs` are the process names of its servers."""

    title: str
    port: int
    programs: tuple[str, ...]
    connect: Callable[["Url", str, int], Connection]


class Url:
    """The URL of a deployment, which may have several hosts. Raises UsageError without quoting the URL."""

    def __init__(self, text: str, primary_query: str = "") -> None:
        parts = _URL.fullmatch(text)
        hosts = (
            [re.fullmatch(r"([\w.-]+)(?::(\d{1,5}))?", host) for host in parts["hosts"].split(",")]
            if parts
            else []
        )
        if (
            not parts
            or parts["scheme"] not in _DATABASES
            or not all(host and int(host[2] or 0) < 1 << 16 for host in hosts)
        ):
            raise UsageError(
                f"the URL is malformed. It must start with one of {', '.join(_DATABASES)}, and look like "
                "postgresql://app@db1:5432,db2:5432/app. Percent-encode @ / ? # % in the password."
            )
        self._start, self._rest = f"{parts['scheme']}://{parts['login'] or ''}", parts["rest"] or ""
        self.database, self.sentinel = _DATABASES[parts["scheme"]], parts["scheme"] == _SENTINEL
        self.user, _, self.password = map(unquote, (parts["login"] or "@")[:-1].partition(":"))
        self.primary_query = primary_query.strip().rstrip(";")
        default_port = 26379 if self.sentinel else self.database.port
        self.hosts = [(host[1], int(host[2] or default_port)) for host in hosts if host]
        if self.database is not _REDIS:
            managed.check_url(self.with_host(*self.hosts[0]))
        elif primary_query or "?" in self._rest:
            raise UsageError("Redis accepts neither --primary-query nor parameters in its URL.")

    def with_host(self, host: str, port: int) -> str:
        """Return the URL with its hosts replaced by one host."""
        return f"{self._start}{host}:{port}{self._rest}"

    async def ask_sentinel(self, address: str, port: int) -> tuple[str, int]:
        """Return the host and port of the master that the URL's path names. Raises one of ERRORS."""
        with contextlib.closing(await RedisConnection.open(address, port, "")) as sentinel:
            with contextlib.suppress(ErrorReply):  # a Sentinel often needs no password
                await sentinel.exchange("AUTH", *filter(None, (self.user, self.password)))
            names = [master[1] for master in await sentinel.exchange("SENTINEL", "MASTERS")]
            path = [unquote(part) for part in self._rest.split("/") if part and not part.isdecimal()] or names
            if len(path) != 1 or path[0] not in names:
                raise NodeError(
                    f"the URL must end with the name of one of Sentinel's masters: {', '.join(names)}"
                )
            host, master_port = await sentinel.exchange("SENTINEL", "GET-MASTER-ADDR-BY-NAME", path[0])
        return host, int(master_port)


def _state_query(identity: str, writable: str, version: str) -> str:
    # FOR UPDATE makes a proxy that separates reads from writes send the query to the primary.
    return f"SELECT {identity} AS identity, ({writable}) AS writable, {version} AS version FOR UPDATE"


class _PostgresConnection(postgresql.PostgresClient):
    _IDENTITY = "extract(epoch FROM pg_postmaster_start_time())::text"
    _WRITABLE = "current_setting('transaction_read_only') = 'off'"

    def __init__(self, url: Url, address: str, port: int) -> None:
        super().__init__(
            psycopg.conninfo.make_conninfo(url.with_host(address, port), target_session_attrs="any")
        )
        writable = url.primary_query or self._WRITABLE
        self._query = _state_query(self._IDENTITY, writable, "current_setting('server_version')")

    async def describe(self) -> ServerState:
        return ServerState(**(await self.execute(self._query))[0])

    async def create_table(self) -> None:
        await self.execute(postgresql.CREATE_TABLE.format(table=f"IF NOT EXISTS {self._table}"))

    async def append(self, key: str, element: int) -> Reply:
        statement = f"{postgresql.APPEND.format(table=self._table)} RETURNING {self._IDENTITY} AS identity"
        return Reply(node=(await self.execute(statement, key, element))[0]["identity"])


class _MySQLConnection(mysql.GaleraClient):
    """The server may be a member of a Galera cluster, so this uses Galera's stricter rules for failed commits."""

    _IDENTITY = "CRC32(CONCAT(@@hostname, ' ', @@server_id))"
    _WRITABLE = "CONCAT(@@read_only) IN ('0', 'OFF')"

    def __init__(self, url: Url, address: str, port: int) -> None:
        super().__init__(managed.mysql_parameters(url.with_host(address, port)))
        self._query = _state_query(
            f"CONCAT({self._IDENTITY})", url.primary_query or self._WRITABLE, "@@version"
        )

    async def describe(self) -> ServerState:
        state = ServerState(**(await self.execute(self._query))[0])
        # A Galera node without a quorum refuses writes, although it is not read-only.
        galera = await self.execute("SHOW STATUS LIKE 'wsrep_cluster_status'")
        return state._replace(writable=False) if galera and galera[0]["Value"] == "non-Primary" else state

    async def create_table(self) -> None:
        # The table gets the default engine, like those of the application. MyISAM limits keys to 1000 bytes.
        columns = "name VARBINARY(1000) PRIMARY KEY, elements LONGTEXT NOT NULL"
        await self.execute(f"CREATE TABLE IF NOT EXISTS {self._table} ({columns})")

    async def append(self, key: str, element: int) -> Reply:
        # MySQL has no RETURNING, but its reply contains the last argument of LAST_INSERT_ID().
        values = f"(%s, %s + 0 * LAST_INSERT_ID({self._IDENTITY}))"
        await self.execute(
            mysql.APPEND.format(table=self._table).replace("(%s, %s)", values), key, element, element
        )
        return Reply(node=str(self._insert_id))


class _RedisConnection(RedisClient):
    def __init__(self, url: Url, address: str, port: int) -> None:
        super().__init__(address, address, port, password=url.password, user=url.user)
        self._identity = ""

    async def describe(self) -> ServerState:
        info = dict(line.partition(":")[::2] for line in (await self._execute("INFO")).splitlines())
        if info.get("cluster_enabled") == "1":
            raise UsageError("Acked cannot test Redis Cluster. It supports one primary with replicas.")
        if "role" not in info:
            raise NodeError(f"the server has no role. If it is a Sentinel, start the URL with {_SENTINEL}://")
        self._identity = info["run_id"]
        return ServerState(
            self._identity, info["role"] == "master", info.get("valkey_version", info["redis_version"])
        )

    async def create_table(self) -> None:
        """Do nothing, because Redis creates each list at its first write."""

    async def append(self, key: str, element: int) -> Reply:
        await super().append(key, element)
        return Reply(node=self._identity)


_POSTGRESQL = Database("PostgreSQL", 5432, ("postgres", "postmaster"), _PostgresConnection)
_MYSQL = Database("MySQL/MariaDB", 3306, ("mysqld", "mariadbd"), _MySQLConnection)
_REDIS = Database("Redis", 6379, ("redis-server", "valkey-server", "keydb-server"), _RedisConnection)
_DATABASES = {
    **dict.fromkeys(("postgresql", "postgres"), _POSTGRESQL),
    **dict.fromkeys(("mysql", "mariadb"), _MYSQL),
    **dict.fromkeys(("redis", "valkey", _SENTINEL), _REDIS),
}
