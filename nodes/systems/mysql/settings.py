"""How a scenario's mode and settings become the server's options, and which contract follows from those."""

from collections.abc import Mapping

from msgspec import Struct
from msgspec.structs import replace

from harness.api import (
    Contract,
    Failover,
    Mode,
    SettingError,
    SystemConfig,
    Visibility,
    contract_for,
)
from nodes.systems.releases import Build
from nodes.systems.servers import FAILOVER_AFTER_S, FailoverAfter, ServerOptions, timer_s
from nodes.systems.sql.settings import FailoverKind, read_parameters

CONNECT_RETRY_S = 1

_MODES = (Mode.ASYNC, Mode.SEMI_SYNC, Mode.SEMI_SYNC_MEMORY)
_WAIT_POINTS = {"AFTER_SYNC": Visibility.ON_ACK, "AFTER_COMMIT": Visibility.ON_APPLY}

_RESERVED = ("bind_address", "port", "socket", "datadir", "tmpdir", "server_id", "log_bin", "read_only")


class Dialect(Struct, frozen=True, kw_only=True):
    """How the options of MySQL and MariaDB differ.

    `source` and `replica` begin the names of the options of semi-sync's two sides. Every server starts with
    `options`. `reconnecting` are the timers that pass before a replica connects again, with Acked's values.
    """

    name: str
    source: str
    replica: str
    options: tuple[str, ...]
    presets: Mapping[str, str]
    reconnecting: Mapping[str, str]


MARIADB = Dialect(
    name="mariadb",
    source="rpl_semi_sync_master",
    replica="rpl_semi_sync_slave",
    options=("--log-basename=acked", "--log-bin", "--skip-slave-start"),
    presets={"log_slave_updates": "on", "gtid_strict_mode": "on", "innodb_log_file_size": "8M"},
    reconnecting={"slave_net_timeout": "4", "rpl_semi_sync_slave_kill_conn_timeout": "1"},
)
MYSQL = Dialect(
    name="mysql",
    source="rpl_semi_sync_source",
    replica="rpl_semi_sync_replica",
    options=(
        *("--gtid-mode=on", "--enforce-gtid-consistency", "--relay-log=relay", "--skip-replica-start"),
        *(
            "--plugin-load=semisync_source.so;semisync_replica.so",
            "--mysqlx=off",
            "--auto-generate-certs=off",
        ),
        "--replicate-same-server-id",  # a former primary that starts empty must replay its own transactions
    ),
    presets={"performance_schema": "off", "loose_innodb_redo_log_capacity": "8M"},
    reconnecting={"replica_net_timeout": "4"},
)


class BinlogOptions(ServerOptions, frozen=True):
    """The settings as a scenario gives them."""

    failover: FailoverKind = "manual"
    failover_after_s: FailoverAfter = FAILOVER_AFTER_S


class BinlogSettings:
    """The checked settings of a scenario; raises SettingError if the parameters contradict the mode."""

    def __init__(self, dialect: Dialect, config: SystemConfig, options: BinlogOptions) -> None:
        mode = config.mode
        if mode not in _MODES:
            raise SettingError("mode", f"{dialect.name} has no mode {mode}", _MODES)
        self.dialect, self.source, self.replica = dialect, dialect.source, dialect.replica
        self.semi_sync = mode is not Mode.ASYNC
        self.parameters = {
            # The durable choices. The servers' own defaults are weaker.
            "sync_binlog": "1",
            "innodb_flush_log_at_trx_commit": "1",
            f"{self.source}_wait_point": "AFTER_SYNC",
            f"{self.source}_timeout": str(2**32 - 1),
            "sync_relay_log": "1" if mode is Mode.SEMI_SYNC else "10000",
            "innodb_buffer_pool_size": "32M",
            "innodb_lock_wait_timeout": "3",  # clients that gave up do not pile up
            "skip_name_resolve": "on",
            **dialect.presets,
            **dialect.reconnecting,
            **read_parameters(options, (*_RESERVED, f"{self.source}_enabled", f"{self.replica}_enabled")),
        }
        meant = Mode.SEMI_SYNC if self.parameters["sync_relay_log"] == "1" else Mode.SEMI_SYNC_MEMORY
        if self.semi_sync and mode is not meant:
            raise SettingError("parameters", f"this sync_relay_log means the mode {meant}, not {mode}")
        point = self.parameters[f"{self.source}_wait_point"].upper()
        if point not in _WAIT_POINTS:
            raise SettingError("parameters", f"there is no wait point {point!r}", tuple(_WAIT_POINTS))
        self.ports = options.chosen_ports(server=3306)
        self.build = Build(dialect.name, config.settings)
        self.contract: Contract = replace(
            contract_for(
                mode, config.nodes, visibility=_WAIT_POINTS[point], failover=Failover(options.failover)
            ),
            eager_replicas=True,
            reconnect_s=CONNECT_RETRY_S
            + sum(timer_s(self.parameters, name) for name in dialect.reconnecting),
        )
