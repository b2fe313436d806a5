"""Connections to a PostgreSQL, MySQL or Redis server that may be behind a proxy. They need no special privileges.

Each class extends the usual client of its database so that the server identifies itself. An SQL server does that
in its reply to every write, because a proxy may send each statement to a different server.
"""

import contextlib
import itertools
import re
import ssl
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, NamedTuple, Protocol
from urllib.parse import unquote, unquote_plus

import aiomysql
import psycopg
import psycopg.conninfo

from harness.api import NodeError, OperationFailed, Reply, UsageError
from nodes.systems.mysql import client as mysql
from nodes.systems.postgresql import client as postgresql
from nodes.systems.redis.client import ErrorReply, RedisClient, RedisConnection, parse_info
from nodes.systems.sql.statements import Dialect

ERRORS = (psycopg.Error, aiomysql.Error, ErrorReply, OperationFailed, NodeError, OSError)
"""The exceptions that a connection raises if a server is down, slow or not ready."""

LOGIN_REFUSED = re.compile(
    "authentication failed|no password supplied|Access denied|WRONGPASS|NOAUTH|invalid password"
)

_URL = re.compile(
    r"(?:jdbc:)?(?P<scheme>[a-z0-9]+)(?P<driver>[+:-][\w+-]+)?://(?:(?P<login>[^@/?#]*)@)?(?P<hosts>[\w.,:\[\]-]*)"
    r"(?:/(?P<path>[^@?#]*))?(?:\?(?P<query>(?:[\w.\[\]-]+=[^&#]*(?:&|(?=#|$)))*))?(?:#(?P<master>[\w.-]+))?"
)
_MALFORMED = (
    "the URL is malformed. It must look like postgresql://app@db1:5432,db2:5432/app?name=value. "
    "Percent-encode @ / ? # % in the password."
)
_HOST = re.compile(r"([\w.-]*|\[::1\])(?::(\d{1,5}))?")
_LIBPQ_PARAMETERS = {option.keyword.decode() for option in psycopg.pq.Conninfo.get_defaults()} - {
    *("hostaddr", "port", "service", "target_session_attrs", "load_balance_hosts"),
    *("client_encoding", "replication"),
}
"""The parameters that Acked passes to libpq. The others would choose another server, or break Acked's client."""


class ServerState(NamedTuple):
    """What a server says about itself. `identity` differs between servers, and may change at a restart."""

    identity: str
    writable: bool
    version: str


class Link(NamedTuple):
    """What a replica says about its connection to the primary."""

    working: bool
    detail: str = ""
    """The state or the error, in the replica's own words."""
    stopped: bool = False
    """Whether the replica has stopped trying."""


class Connection(Protocol):
    """A connection to one address. It connects on first use."""

    async def describe(self) -> ServerState:
        """Return the state of the server to which a write would go."""

    async def describe_replication(self) -> object:
        """Return a value that changes when a replica connects, or when the replicas that a write needs change."""

    async def describe_link(self) -> Link:
        """Return the state of a replica's connection to its primary. The account may lack the privilege."""

    async def locate_log(self) -> Path | None:
        """Return the path of the log in the container, if the server may have started without writing to it."""

    async def create_table(self) -> None:
        """Create the table for the workload's lists, unless it exists."""

    async def append(self, key: str, element: int) -> Reply:
        """Append to a list. The reply's `node` is the identity of the server that acknowledged the write."""

    async def peek(self, keys: Sequence[str]) -> Reply:
        """Read several lists."""

    async def close(self) -> None:
        """Drop the connection."""


class Database(NamedTuple):
    """A kind of database. `programs` are the process names of its servers.

    `read_parameters` removes the parameters that it honors from a URL, and returns the arguments of the driver.
    """

    title: str
    port: int
    programs: tuple[str, ...]
    connect: Callable[[Url, str, int], Connection]
    read_parameters: Callable[[Url], dict[str, Any]]
    reconnect_s: float
    """How long a replica with default settings may need to notice a dead connection and to open another."""
    dialect: Dialect | None = None
    """If set, the connections are also an `SqlClient`, whose `commit` replies with the server's identity."""


class Url:
    """An application's URL, as libpq, SQLAlchemy, Rails, Prisma, JDBC or a Redis client spells it.

    Raises UsageError without quoting the URL.
    """

    def __init__(self, text: str, primary_query: str = "") -> None:
        # Celery repeats the whole URL for each Sentinel.
        parts = _URL.fullmatch(re.sub(r"(/\d+)?;sentinel://([^@;]*@)?", ",", text))
        if not parts:
            raise UsageError(_MALFORMED)
        if parts["scheme"] not in _DATABASES:
            raise UsageError(
                f"the URL must start with one of {', '.join(_DATABASES)}, not {parts['scheme']}."
            )
        self.database = _DATABASES[parts["scheme"]]
        self.sentinel = "sentinel" in f"{parts['scheme']}{parts['driver']}"
        if parts["master"] and not self.sentinel:
            raise UsageError(_MALFORMED)
        self.primary_query = primary_query.strip().rstrip(";")
        self.path = unquote(parts["path"] or "")
        pairs = [pair.partition("=")[::2] for pair in (parts["query"] or "").split("&") if pair]
        self.parameters = {
            name: unquote(value) if name == "password" else unquote_plus(value) for name, value in pairs
        }
        """After construction, only the parameters that Acked does not honor remain."""
        hosts = ",".join(unquote(value) for name, value in pairs if name == "host") or parts["hosts"]
        self.parameters.pop("host", None)
        self.hosts = self._read_hosts(hosts.split(","))
        user, colon, password = (parts["login"] or "").partition(":")
        if self.database is REDIS and not colon:
            password = user  # as in redis://PASSWORD@host
            user = ""
        self.user = self.take("user", "username") or unquote(user)
        self.password = self.take("password") or unquote(password)
        if not self.user and self.database is not REDIS:
            raise UsageError(
                "the URL names no account. Add the parameters user=NAME&password=PASSWORD to it."
            )
        self.promoted_address = ""
        """The address of a replica that Acked has promoted. `primary_query` may never be true there."""
        self.master = parts["master"] or ""
        self.schema = ""
        self.arguments = self.database.read_parameters(self)

    def take(self, *names: str, allowed: str = ".*") -> str:
        """Remove the first of these parameters whose value matches `allowed`, and return the value or ""."""
        for name in names:
            if name in self.parameters and re.fullmatch(allowed, self.parameters[name]):
                return self.parameters.pop(name)
        return ""

    def query_for(self, address: str) -> str:
        """Return the user's query that identifies a primary, or "" if none applies to this server."""
        return "" if address == self.promoted_address else self.primary_query

    def _read_hosts(self, hosts: Sequence[str]) -> list[tuple[str, int]]:
        default_port = 26379 if self.sentinel else self.database.port
        ports = self.take("port", allowed=r"\d+(,\d+)*") or str(default_port)
        endpoints = []
        for host, port in zip(hosts, itertools.cycle(ports.split(","))):
            match = _HOST.fullmatch(host)
            if not match or int(match[2] or port) >= 1 << 16:
                raise UsageError(_MALFORMED)
            endpoints.append((match[1] or "localhost", int(match[2] or port)))
        return endpoints

    async def ask_sentinel(self, address: str, port: int) -> tuple[str, int]:
        """Return the host and port of the master that the URL's path names. Raises one of ERRORS."""
        with contextlib.closing(await RedisConnection.open(address, port, "")) as sentinel:
            with contextlib.suppress(ErrorReply):  # a Sentinel often needs no password
                await sentinel.exchange("AUTH", *filter(None, (self.user, self.password)))
            names = [master[1] for master in await sentinel.exchange("SENTINEL", "MASTERS")]
            chosen = [self.master] if self.master else names
            if len(chosen) != 1 or chosen[0] not in names:
                raise NodeError(
                    f"the URL must end with the name of one of Sentinel's masters: {', '.join(names)}"
                )
            host, master_port = await sentinel.exchange("SENTINEL", "GET-MASTER-ADDR-BY-NAME", chosen[0])
        return host, int(master_port)


def _postgresql_arguments(url: Url) -> dict[str, Any]:
    url.take("target_session_attrs", "targetServerType", allowed="read-write|primary|master")
    schemas = url.take("schema", "currentSchema", "schema_search_path", "search_path", allowed=r"[\w,-]+")
    url.schema = schemas.partition(",")[0]
    arguments = {"user": url.user, "password": url.password, "dbname": url.path}
    arguments |= {name: url.take(name) for name in _LIBPQ_PARAMETERS & url.parameters.keys()}
    if level := url.take("synchronous_commit", allowed=r"\w+"):  # Go's drivers accept the server's parameters
        arguments["options"] = f"{arguments.get('options', '')} -c synchronous_commit={level}"
    return arguments


def _mysql_arguments(url: Url) -> dict[str, Any]:
    variables = url.take("sessionVariables")
    authority = url.take("ssl-ca", "ssl_ca")
    try:
        context = ssl.create_default_context(cafile=authority) if authority else None
    except OSError as error:
        raise UsageError(f"the URL's ssl-ca cannot be read: {error.strerror}") from None
    return {
        "user": url.user,
        "password": url.password,
        "db": url.path,
        "ssl": context,
        "charset": url.take("charset", "encoding", "characterEncoding", allowed="utf8(mb4)?|latin1|ascii"),
        "init_command": f"SET {variables}" if variables else url.take("init_command", "initSql") or None,
    }


def _redis_arguments(url: Url) -> dict[str, Any]:
    if url.primary_query:
        raise UsageError("Redis does not accept --primary-query.")
    number = ""
    for part in filter(None, url.path.split("/")):
        if part.isdecimal():
            number = part
        elif url.sentinel:
            url.master = part
        else:
            raise UsageError(_MALFORMED)
    if url.sentinel:
        url.master = url.take("sentinelMasterId", "service", "master_name") or url.master
    number = url.take("db", "database", allowed=r"\d+") or number
    return {"user": url.user, "password": url.password, "database": int(number or 0)}


def _state_query(identity: str, writable: str, version: str) -> str:
    # FOR UPDATE makes a proxy that separates reads from writes send the query to the primary.
    return f"SELECT {identity} AS identity, ({writable}) AS writable, {version} AS version FOR UPDATE"


class _PostgresConnection(postgresql.PostgresClient):
    _IDENTITY = "extract(epoch FROM pg_postmaster_start_time())::text"
    _WRITABLE = "current_setting('transaction_read_only') = 'off'"

    def __init__(self, url: Url, address: str, port: int) -> None:
        # A pooler may refuse to set `search_path`, so the table's name includes the schema.
        self._schema = f'"{url.schema}"' if url.schema else ""
        super().__init__(
            psycopg.conninfo.make_conninfo(**url.arguments, host=address, port=port),
            table=".".join(filter(None, (self._schema, postgresql.TABLE))),
        )
        self._url = url
        self._address = address

    async def describe(self) -> ServerState:
        writable = self._url.query_for(self._address) or self._WRITABLE
        query = _state_query(self._IDENTITY, writable, "current_setting('server_version')")
        return ServerState(**(await self.execute(query))[0])

    async def describe_replication(self) -> object:
        return await self.execute(
            "SELECT current_setting('synchronous_standby_names') AS names,"
            " ARRAY(SELECT concat(pid, state, sync_state) FROM pg_stat_replication ORDER BY pid) AS senders"
        )

    async def describe_link(self) -> Link:
        if not (await self.execute("SELECT pg_is_in_recovery() AS standby"))[0]["standby"]:
            return Link(working=False, detail="it is not a standby", stopped=True)
        receivers = await self.execute("SELECT status FROM pg_stat_wal_receiver")
        if not receivers:
            return Link(working=False, detail="it has no WAL receiver")
        status = receivers[0]["status"]  # an account without privileges sees NULL
        return Link(
            working=status in ("streaming", None), detail=f"its WAL receiver is {status or 'running'}"
        )

    async def locate_log(self) -> None:
        """Return None, because the server logs its crashes only at the levels at which it logs its start."""

    async def create_table(self) -> None:
        if self._schema:
            rows = await self.execute("SELECT to_regnamespace(%s) AS id", self._schema)
            if not rows[0]["id"]:
                await self.execute(f"CREATE SCHEMA {self._schema}")  # as the application's migrations would
        await self.execute(postgresql.CREATE_TABLE.format(table=f"IF NOT EXISTS {self._table}"))

    async def append(self, key: str, element: int) -> Reply:
        statement = f"{postgresql.APPEND.format(table=self._table)} RETURNING {self._IDENTITY} AS identity"
        return Reply(node=(await self.execute(statement, key, element))[0]["identity"])

    async def commit(self) -> Reply:
        (row,) = await self.execute(f"SELECT {self._IDENTITY} AS identity")
        await super().commit()
        return Reply(node=row["identity"])


class _MySQLConnection(mysql.GaleraClient):
    """The server may be a member of a Galera cluster, so this uses Galera's stricter rules for failed commits."""

    _IDENTITY = "CRC32(CONCAT(@@hostname, ' ', @@server_id))"
    _WRITABLE = "CONCAT(@@read_only) IN ('0', 'OFF')"

    def __init__(self, url: Url, address: str, port: int) -> None:
        super().__init__(url.arguments | {"host": address, "port": port})
        self._url = url
        self._address = address

    async def describe_replication(self) -> object:
        return await self.execute(
            "SHOW STATUS WHERE variable_name REGEXP"
            " '^(rpl_semi_sync_.*_(status|clients)|slaves_(connected|running)|wsrep_(cluster_size|local_state))$'"
        )

    async def describe(self) -> ServerState:
        writable = self._url.query_for(self._address) or self._WRITABLE
        query = _state_query(f"CONCAT({self._IDENTITY})", writable, "@@version")
        state = ServerState(**(await self.execute(query))[0])
        # A Galera node without a quorum refuses writes, although it is not read-only.
        galera = await self.execute("SHOW STATUS LIKE 'wsrep_cluster_status'")
        return state._replace(writable=False) if galera and galera[0]["Value"] == "non-Primary" else state

    async def describe_link(self) -> Link:
        try:
            rows = await self.execute("SHOW REPLICA STATUS")
        except ERRORS:  # older servers know only this spelling
            rows = await self.execute("SHOW SLAVE STATUS")
        if not rows:  # Galera and Group Replication work without a source
            return Link(working=False, detail="it has no replication source")
        row = {name.replace("Slave", "Replica"): value for name, value in rows[0].items()}
        receiver = row["Replica_IO_Running"]
        applier = row["Replica_SQL_Running"]
        threads = f"Replica_IO_Running is {receiver}, and Replica_SQL_Running is {applier}"
        return Link(
            working=receiver == applier == "Yes",
            detail=row["Last_SQL_Error"] or row["Last_IO_Error"] or threads,
            stopped="No" in (receiver, applier),
        )

    async def locate_log(self) -> None:
        """Return None, because the server logs its start at every level."""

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

    async def commit(self) -> Reply:
        (row,) = await self.execute(f"SELECT CONCAT({self._IDENTITY}) AS identity")
        await super().commit()
        return Reply(node=row["identity"])


class _RedisConnection(RedisClient):
    def __init__(self, url: Url, address: str, port: int) -> None:
        super().__init__(address, address, port, **url.arguments)
        self._identity = ""

    async def describe(self) -> ServerState:
        info = parse_info(await self.execute("INFO"))
        if info.get("cluster_enabled") == "1":
            raise UsageError("Acked cannot test Redis Cluster. It supports one primary with replicas.")
        if "role" not in info:
            raise NodeError(
                "the server has no role. If it is a Sentinel, start the URL with redis+sentinel://"
            )
        self._identity = info["run_id"]
        return ServerState(
            self._identity, info["role"] == "master", info.get("valkey_version", info["redis_version"])
        )

    async def describe_replication(self) -> object:
        return re.findall(r"(?:master_link_status:|state=)\w+", await self.execute("INFO", "replication"))

    async def describe_link(self) -> Link:
        info = await self.execute("INFO", "replication")
        if status := re.search(r"master_link_status:(\w+)", info):
            return Link(working=status[1] == "up", detail=status[0])
        return Link(working=False, detail="it is a master", stopped=True)

    async def locate_log(self) -> Path:
        _, file = await self.execute("CONFIG", "GET", "logfile")
        _, directory = await self.execute("CONFIG", "GET", "dir")
        return Path(directory, file or "/dev/stdout")

    async def create_table(self) -> None:
        """Do nothing, because Redis creates each list at its first write."""

    async def append(self, key: str, element: int) -> Reply:
        await super().append(key, element)
        return Reply(node=self._identity)


POSTGRESQL = Database(
    "PostgreSQL",
    5432,
    ("postgres", "postmaster"),
    _PostgresConnection,
    _postgresql_arguments,
    70.0,
    postgresql.POSTGRESQL_SYNTAX,
)
MYSQL = Database(
    "MySQL/MariaDB",
    3306,
    ("mysqld", "mariadbd"),
    _MySQLConnection,
    _mysql_arguments,
    130.0,
    mysql.MYSQL_SYNTAX,
)
REDIS = Database(
    "Redis", 6379, ("redis-server", "valkey-server", "keydb-server"), _RedisConnection, _redis_arguments, 70.0
)
_DATABASES = {
    **dict.fromkeys(("postgresql", "postgres", "postgis"), POSTGRESQL),
    **dict.fromkeys(("mysql", "mariadb", "mysql2", "trilogy"), MYSQL),
    **dict.fromkeys(("redis", "valkey", "sentinel"), REDIS),
}
