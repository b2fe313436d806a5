"""The bugs that the campaign `missing_flushes` plants in real servers."""

from collections.abc import Mapping
from typing import Any

from msgspec import Struct

from harness.api import Mode
from tests.support.campaigns import skip_flush


class Server(Struct, frozen=True):
    """An adapter of the module `skip_flush`, with the mode and the settings in which it is tested."""

    adapter: str
    mode: Mode
    settings: Mapping[str, Any] = {}


class Bug(Struct, frozen=True):
    """The `settings` that make a server unsafe, and the fault scenarios that are most likely to show that."""

    server: Server
    settings: Mapping[str, Any]
    likeliest: tuple[str, ...]
    may_be_missed: str = ""
    """If set, the reason why the campaign can pass without detecting the bug."""


POSTGRESQL = Server("Postgres", Mode.SEMI_SYNC)
REDIS = Server("Redis", Mode.SEMI_SYNC_MEMORY)
MARIADB = Server("MariaDB", Mode.SEMI_SYNC)
ETCD = Server("Etcd", Mode.QUORUM)
MONGODB = Server("MongoDB", Mode.QUORUM, {"version": "8.3.7"})

_WAL = "/pg_wal/0[0-9A-F]*$"
_TABLES = "/data/base/[^/]+/"
_STANDBY = "standby.signal"
_IN_LOG = ("early-power-cut", "all-lose-power")
_IN_BACKGROUND = ("primary-restarts", "all-lose-power", "crash-points")
_ONLY_INCONCLUSIVE = "it can keep a server from starting, but Acked does not recognize the reason"


def _skips(file: str, **conditions: str) -> Mapping[str, Any]:
    return {skip_flush.SETTING: {"file": file, **conditions}}


BUGS = {
    "postgresql-wal-primary": Bug(POSTGRESQL, _skips(_WAL, unless_exists=_STANDBY), _IN_LOG),
    "postgresql-wal-receiver": Bug(POSTGRESQL, _skips(_WAL, title="walreceiver"), ("flush-pending",)),
    "postgresql-xact": Bug(POSTGRESQL, _skips("/pg_xact/"), _IN_BACKGROUND),
    "postgresql-control": Bug(POSTGRESQL, _skips("/global/pg_control$"), _IN_BACKGROUND),
    # The file that records the start of a new timeline.
    "postgresql-history": Bug(
        POSTGRESQL, _skips(r"/pg_wal/(xlogtemp\..*|.*\.history)$"), ("switchover", "primary-destroyed")
    ),
    # The tables are not flushed in a primary's ordinary checkpoints, in restartpoints, or at a clean shutdown.
    "postgresql-tables-online": Bug(
        POSTGRESQL, _skips(_TABLES, title=": checkpointer *$", unless_exists=_STANDBY), _IN_BACKGROUND
    ),
    "postgresql-tables-standby": Bug(
        POSTGRESQL, _skips(_TABLES, title=": checkpointer", if_exists=_STANDBY), _IN_BACKGROUND
    ),
    "postgresql-tables-shutdown": Bug(
        POSTGRESQL, _skips(_TABLES, title="shutdown checkpoint"), ("rolling-restart",)
    ),
    # No flush is missing, but recovery cannot repair a torn page.
    "postgresql-no-full-pages": Bug(
        POSTGRESQL,
        {"parameters": {"full_page_writes": "off"}},
        ("crash-points",),
    ),
    "redis-incremental": Bug(REDIS, _skips(r"\.incr\.aof$"), _IN_LOG),
    "redis-manifest": Bug(REDIS, _skips(r"\.manifest$"), _IN_LOG),
    # The result of rewriting the append-only file.
    "redis-base": Bug(REDIS, _skips("/temp-rewriteaof-"), _IN_BACKGROUND),
    "mariadb-binlog": Bug(MARIADB, _skips(r"/binlog\.[0-9]+$"), _IN_LOG),
    # The remaining six were chosen before any fault scenario was run with them.
    # The pages of the tables, in a checkpoint.
    "mariadb-tables": Bug(MARIADB, _skips(r"\.ibd$"), _IN_BACKGROUND),
    # The list of the binary logs, when a log is rotated or removed.
    "mariadb-binlog-index": Bug(MARIADB, _skips(r"/binlog\.index$"), ("all-lose-power",)),
    # The periodic commits of the key-value store, on which a snapshot relies.
    "etcd-backend": Bug(ETCD, _skips("/member/snap/db$", go_program="etcd"), _IN_BACKGROUND),
    # The file that describes a Raft snapshot.
    "etcd-snapshot": Bug(ETCD, _skips(r"\.snap$", go_program="etcd"), _IN_BACKGROUND, _ONLY_INCONCLUSIVE),
    # The collections, and the file that points to the latest checkpoint, both in a checkpoint.
    "mongodb-collections": Bug(MONGODB, _skips(r"/collection-[^/]*\.wt$"), _IN_BACKGROUND),
    "mongodb-turtle": Bug(MONGODB, _skips(r"/WiredTiger\.turtle"), _IN_BACKGROUND),
}
