"""Finds the programs of one PostgreSQL node and queries its status, whether Acked or Patroni runs the server."""

import base64
import hashlib
import hmac
import re
import secrets
from collections.abc import Iterable, Mapping

import psycopg
from psycopg import sql

from harness.api import (
    Inspection,
    Machine,
    MissingError,
    NodeError,
    NodeStatus,
    OperationFailed,
    Role,
    UnsupportedCheck,
)
from harness.api.servers import WAIT_S
from nodes.systems.postgresql.client import CREATE_TABLE, POSTGRESQL_SYNTAX, TABLE, PostgresClient
from nodes.systems.postgresql.settings import PostgresSettings
from nodes.systems.releases import find_newest
from nodes.systems.sql.account import COMMAND_S, ServiceAccount
from nodes.systems.sql.connections import AdminPool

INITDB_OPTIONS = ("data-checksums", "wal-segsize=1", "locale=C", "encoding=UTF8")
HBA = ("host all all all scram-sha-256", "host replication all all scram-sha-256")
VERSION = "SELECT split_part(current_setting('server_version'), ' ', 1)"

INTENDED_PANIC = (
    r"PANIC: +could not (f(data)?sync|flush|write to|write) .*: (Input/output error|No space left on device)"
)
"""PostgreSQL stops by design if it cannot flush a file, or cannot write its WAL or its control file."""

SEGMENT = 2**20
_SEGMENT_HEADER = 40
_PAGE = 8192
_PAGE_HEADER = 24
"""The sizes in bytes of a WAL segment, a WAL page, and their headers."""

_STATUS = """
SELECT pg_is_in_recovery() AS standby,
    (pg_last_wal_receive_lsn() - '0/0')::bigint AS received,
    (CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END
        - '0/0')::bigint AS applied,
    CASE WHEN current_setting('synchronous_commit') = 'off' AND NOT pg_is_in_recovery()
        THEN (pg_current_wal_insert_lsn() - '0/0')::bigint END AS inserted,
    CASE WHEN pg_is_in_recovery() THEN (SELECT received_tli FROM pg_stat_wal_receiver)
        ELSE ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int END AS timeline,
    current_setting('synchronous_standby_names') = '' AS alone,
    ARRAY(SELECT application_name FROM pg_stat_replication WHERE sync_state = 'sync') AS awaited,
    (SELECT json_object_agg(application_name, CASE current_setting('synchronous_commit')
            WHEN 'remote_write' THEN write_lsn ELSE flush_lsn END - '0/0')
        FROM pg_stat_replication WHERE flush_lsn IS NOT NULL AND application_name = ANY(%s)) AS replicas
"""
"""`received` is read before `applied`, because it is NULL until a restarted standby has replayed its local WAL."""
_CANCEL = (
    "SELECT count(*) FILTER (WHERE pg_cancel_backend(pid)) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
)

_MAINTENANCE_OPTIONS = "options='-c synchronous_commit=local -c log_min_messages=info'"
"""A vacuum that truncates a table must not wait for a standby, and its summary must appear in the server's log."""

_KEEPALIVES = "keepalives_idle=1 keepalives_interval=1"
"""These end the wait for a command soon after a power cut has interrupted it."""

_OLDEST_SEGMENT = "SELECT min(right(name, 16)) FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}$'"

_USERS_OBJECTS = ("SCHEMAS", "TABLES", "SEQUENCES")
"""The clients may use all objects of these kinds that the schema of a workload creates."""

_CREATE_AMCHECK = "DO $$ BEGIN CREATE EXTENSION amcheck; EXCEPTION WHEN OTHERS THEN NULL; END $$"
"""A build may lack the extension. `PostgresNode.inspect` then says so."""
_CHECK_INDEXES = """
SELECT bt_index_check(indexrelid, heapallindexed => indrelid = to_regclass(%s))::text
FROM pg_index JOIN pg_class ON pg_class.oid = indexrelid JOIN pg_am ON pg_am.oid = relam
WHERE amname = 'btree' AND relpersistence = 'p' AND indisvalid
"""
_CHECK_TABLES = """
SELECT relname || ', block ' || blkno || ': ' || msg AS problem
FROM (SELECT oid, relname FROM pg_class WHERE relkind IN ('r', 't') AND relpersistence = 'p' OFFSET 0) AS tables,
    verify_heapam(tables.oid)
"""
_HAS_HEAP_CHECK = "SELECT to_regproc('verify_heapam') IS NOT NULL"
"""The function is new in version 14."""


class PostgresNode:
    """The Unix user, the programs and the connections of one node. Call `find_programs` first."""

    dialect = POSTGRESQL_SYNTAX

    def __init__(self, machine: Machine, settings: PostgresSettings, password: str) -> None:
        self.machine = machine
        self.account = ServiceAccount(machine, "postgres", {"PGPASSWORD": password})
        self.admin = AdminPool(
            machine.name, lambda: PostgresClient(self._conninfo("postgres")), psycopg.Error
        )
        self._settings = settings
        self._password = password

    @property
    def programs(self) -> str:
        """The directory that contains the server's programs."""
        return self._settings.build.current(self.machine, "postgres").rpartition("/")[0]

    async def find_programs(self) -> None:
        """Locate the server's programs. Raises MissingError if they are missing or of an unsupported version."""
        packaged = await packaged_program(self.machine, "postgres")
        server = await self._settings.build.program(self.machine, packaged)
        await self.account.make_home()
        version = (await self.account.run(server, "--version")).partition(") ")[2]
        # Before version 13, a standby must restart to follow another primary, which Acked does not support.
        oldest = 12 if len(self._settings.contract.nodes) == 1 else 13
        major = re.match(r"\d+", version)
        if major and int(major[0]) < oldest:
            raise MissingError(f"Acked needs PostgreSQL 13 or newer, or 12 on one node, not {version}")
        if version.startswith("12"):
            self._settings.parameters.written.pop("wal_keep_size", None)

    async def find_unknown(self, origins: Mapping[str, str]) -> dict[str, str]:
        """Return the entries of `origins` whose names the server does not know. This starts no server."""
        file = f"{self.account.home}/names.conf"
        # A syntax error would hide the other names.
        valid = [name for name in origins if name.isidentifier()]
        await self.account.write(file, "".join(f"{name} = ''\n" for name in valid))
        options = ("-C", "port", "-D", self.account.home, f"--config-file={file}")
        output = await self.account.errors_of(f"{self.programs}/postgres", *options)
        await self.account.run("rm", file)
        unknown = re.findall(r'unrecognized configuration parameter "(.*?)"', output)
        return {name: origin for name, origin in origins.items() if name in unknown or name not in valid}

    async def version(self) -> str:
        return str(await self.admin.value(VERSION))

    async def show(self) -> dict[str, str]:
        """Return all parameters of the running server."""
        return {row["name"]: row["setting"] for row in await self.admin.execute("SHOW ALL")}

    def schema(self) -> tuple[str, ...]:
        return (
            f"CREATE ROLE acked LOGIN PASSWORD '{_verifier(self._password)}'",
            # Without this limit, abandoned sessions queue behind a waiting commit and use up all connections.
            "ALTER ROLE acked SET lock_timeout = '3s'",
            "ALTER ROLE acked SET deadlock_timeout = '20ms'",  # clients would time out before the default of 1 s
            CREATE_TABLE.format(table=TABLE),
            f"GRANT ALL ON {TABLE} TO acked",
            *(f"ALTER DEFAULT PRIVILEGES GRANT ALL ON {kind} TO acked" for kind in _USERS_OBJECTS),
            _CREATE_AMCHECK,
        )

    async def inspect(self) -> Inspection:
        """Check all tables and B-tree indexes of the running server, including its catalogs. Raises NodeError."""
        damage: list[str] = []
        try:
            if await self.admin.value(_HAS_HEAP_CHECK, timeout_s=COMMAND_S):
                damage += (
                    row["problem"] for row in await self.admin.execute(_CHECK_TABLES, timeout_s=COMMAND_S)
                )
            await self.admin.execute(_CHECK_INDEXES, TABLE, timeout_s=COMMAND_S)
        except NodeError as error:
            if _is_damage(error.__cause__):
                damage.append(str(error.__cause__).partition("\n")[0])
            elif isinstance(error.__cause__, psycopg.errors.UndefinedFunction):
                raise UnsupportedCheck("this build lacks the extension amcheck") from error
            elif not damage:
                raise
        return Inspection(by="amcheck", damage=tuple(damage))

    def client(self) -> PostgresClient:
        return PostgresClient(
            self._conninfo("acked"),
            node=self.machine.name,
            ignore_warnings=self._settings.ignore_warnings,
            cancel_after_s=self._settings.cancel_after_s,
        )

    def owner(self) -> PostgresClient:
        return PostgresClient(self._conninfo("postgres"))

    async def status(self) -> NodeStatus:
        """Return the node's status. Its epoch is the timeline, and its log positions are byte offsets in the WAL.

        On a restarted standby, `flushed` is None until the standby has replayed its local WAL. On a primary with
        `synchronous_commit=off`, commits are visible before they are flushed, so `applied` can exceed `flushed`.
        """
        contract = self._settings.contract
        nodes = {name: node for node, name in self._settings.standbys.current.items()}
        (row,) = await self.admin.execute(_STATUS, list(nodes))
        applied = row["applied"]
        epoch = row["timeline"] or 0
        if row["standby"]:
            flushed = None if row["received"] is None else max(row["received"], applied)
            return NodeStatus(role=Role.REPLICA, epoch=epoch, applied=applied, flushed=flushed)
        replicas = {nodes[name]: offset for name, offset in (row["replicas"] or {}).items()}
        awaited = tuple(nodes[name] for name in row["awaited"] if name in nodes)
        return NodeStatus(
            role=Role.PRIMARY,
            epoch=epoch,
            applied=applied if row["inserted"] is None else record_end(row["inserted"]),
            flushed=applied,
            replicas=replicas,
            awaited=awaited,
            degraded=row["alone"] and contract.copies.count > 1,
        )

    async def cancel_waits(self) -> str:
        """Cancel the commits that wait for a standby. Each one then succeeds with a warning."""
        if count := await self.admin.value(_CANCEL):
            return f"waiting commits cancelled: {count}"
        raise OperationFailed("no commit was waiting for a standby")

    async def require_primary(self) -> None:
        """Raise OperationFailed if the server is a standby."""
        if await self.admin.value("SELECT pg_is_in_recovery()"):
            raise OperationFailed("the node is a standby")

    async def maintain(self, statement: str) -> None:
        """Run a maintenance command in a session of its own. Raises NodeError."""
        conninfo = f"{self._conninfo('postgres')} {_MAINTENANCE_OPTIONS} {_KEEPALIVES}"
        client = PostgresClient(conninfo)
        try:
            await AdminPool(self.machine.name, lambda: client, psycopg.Error).execute(
                statement, timeout_s=WAIT_S
            )
        finally:
            await client.close()

    async def wal_start(self) -> int:
        """Return the offset at which the oldest WAL segment of the server begins."""
        return segment_number(await self.admin.value(_OLDEST_SEGMENT)) * SEGMENT

    def _conninfo(self, user: str, machine: Machine | None = None) -> str:
        return f"{self._address_of(machine or self.machine)} user={user} password={self._password}"

    def _address_of(self, machine: Machine) -> str:
        return address_of(machine, self._settings.ports["server"])


async def promote_standby(admin: AdminPool) -> None:
    """Promote a server unless it is a primary, and wait until it has left recovery. Raises NodeError."""
    await admin.execute("SELECT pg_promote(wait => false) WHERE pg_is_in_recovery()")
    await admin.wait_for("the promotion", "SELECT NOT pg_is_in_recovery()")


async def alter_system(admin: AdminPool, name: str, value: str) -> None:
    """Change a parameter, and tell the server to reload its configuration. Raises NodeError."""
    change = sql.SQL("ALTER SYSTEM SET {} = {}").format(sql.Identifier(name), value)
    await admin.execute(change.as_string(), timeout_s=WAIT_S)
    await admin.execute("SELECT pg_reload_conf()")


def address_of(machine: Machine, port: int) -> str:
    """Return the connection string of a server, without a user name or password."""
    options = "sslmode=disable gssencmode=disable connect_timeout=3"
    return f"hostaddr={machine.address} port={port} dbname=postgres {options}"


async def initdb(account: ServiceAccount, programs: str, directory: str, *, flush: bool) -> None:
    """Create a data directory that rejects all logins. With `flush`, initdb flushes it, as it does by default."""
    options = [f"--{option}" for option in (*INITDB_OPTIONS, "auth=reject")]
    if not flush:
        options.append("--no-sync")
    await account.run(f"{programs}/initdb", *options, directory)


async def prepare_cluster(
    account: ServiceAccount,
    programs: str,
    directory: str,
    password: str,
    schema: Iterable[str],
    *,
    flush: bool,
) -> None:
    """Run `schema` in a new data directory and set the superuser's password. `flush` keeps fsync on."""
    await account.write(f"{directory}/pg_hba.conf", "\n".join(HBA))
    if flush:
        await account.machine.flush(f"{account.home}/{directory}/pg_hba.conf")
    statements = (*schema, f"ALTER ROLE postgres PASSWORD '{_verifier(password)}'")
    without_fsync = () if flush else ("-F",)
    single = ("--single", *without_fsync, "-D", directory, "--exit_on_error=on", "postgres")
    await account.run(f"{programs}/postgres", *single, stdin="\n".join(statements))


def parse_lsn(lsn: str) -> int:
    """Convert a log sequence number such as 0/16B3748 to an offset in the WAL."""
    high, _, low = lsn.partition("/")
    return (int(high, 16) << 32) + int(low, 16)


def segment_number(name: str) -> int:
    """Return the number of a WAL segment, which the last 16 digits of its name encode."""
    return int(name[-16:-8], 16) * (2**32 // SEGMENT) + int(name[-8:], 16)


def record_end(inserted: int) -> int:
    """Convert the WAL insert position to the end of the last record, by subtracting any trailing page header."""
    if inserted % SEGMENT == _SEGMENT_HEADER:
        return inserted - _SEGMENT_HEADER
    return inserted - _PAGE_HEADER if inserted % _PAGE == _PAGE_HEADER else inserted


def may_end_within_record(status: NodeStatus) -> bool:
    """Return whether the `flushed` offset may include the first part of a record, which a restart discards.

    A server flushes and sends its WAL up to the end of either a record or a page (see XLogSendPhysical in
    walsender.c). A standby replays only whole records.
    """
    if status.flushed is None or status.flushed % _PAGE:
        return False
    return status.role is Role.PRIMARY or status.flushed != status.applied


async def packaged_program(machine: Machine, name: str) -> str:
    """Return the path of a program in the newest PostgreSQL package from Debian, or `name` if there is none."""
    result = await machine.run(["find", "/usr/lib/postgresql", "-maxdepth", "3", "-name", name])
    return find_newest(result.stdout.decode(errors="replace").split()) or name


def _verifier(password: str) -> str:
    """Return a password in the form in which PostgreSQL stores it for SCRAM-SHA-256 (RFC 5803).

    It has one iteration instead of 4,096, which every client would repeat at each connection. They protect only a
    password that can be guessed, and Acked's passwords have 128 random bits.
    """
    salt = secrets.token_bytes(16)
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), salt, 1)
    stored_key = hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest()
    server_key = hmac.digest(salted, b"Server Key", "sha256")
    fields = (base64.b64encode(field).decode() for field in (salt, stored_key, server_key))
    return "SCRAM-SHA-256$1:{}${}:{}".format(*fields)


def _is_damage(error: BaseException | None) -> bool:
    if isinstance(error, psycopg.errors.UndefinedFile):
        # The storage manager misses the file of a relation. A missing library has the same error code.
        return error.diag.source_file == "md.c"
    return isinstance(error, psycopg.errors.DataCorrupted | psycopg.errors.IndexCorrupted)
