"""How a scenario's mode and settings become MariaDB's options, and which contract follows from those."""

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

_RESERVED = (
    *("bind_address", "port", "socket", "datadir", "tmpdir", "server_id", "log_bin", "read_only"),
    *("rpl_semi_sync_master_enabled", "rpl_semi_sync_slave_enabled"),
)

_DEFAULTS = {
    # The durable choices. MariaDB's own defaults are weaker.
    "sync_binlog": "1",
    "innodb_flush_log_at_trx_commit": "1",
    "rpl_semi_sync_master_wait_point": "AFTER_SYNC",
    "rpl_semi_sync_master_timeout": str(2**32 - 1),
    # Every node can become the primary.
    "log_slave_updates": "on",
    "gtid_strict_mode": "on",
    # Small enough for a machine's disk.
    "innodb_buffer_pool_size": "32M",
    "innodb_log_file_size": "8M",
    # Replication resumes soon after a fault is healed, and clients that gave up do not pile up.
    "slave_net_timeout": "4",
    "rpl_semi_sync_slave_kill_conn_timeout": "1",
    "innodb_lock_wait_timeout": "3",
    "skip_name_resolve": "on",
}


class MariaDBOptions(ServerOptions, frozen=True):
    """The settings as a scenario gives them."""

    failover: FailoverKind = "manual"
    failover_after_s: FailoverAfter = FAILOVER_AFTER_S


class MariaDBSettings:
    """The checked settings of a scenario; raises SettingError if the parameters contradict the mode."""

    def __init__(self, config: SystemConfig, options: MariaDBOptions) -> None:
        mode = config.mode
        if mode not in _MODES:
            raise SettingError("mode", f"MariaDB has no mode {mode}", _MODES)
        self.semi_sync = mode is not Mode.ASYNC
        self.parameters = {
            **_DEFAULTS,
            "sync_relay_log": "1" if mode is Mode.SEMI_SYNC else "10000",
            **read_parameters(options, _RESERVED),
        }
        meant = Mode.SEMI_SYNC if self.parameters["sync_relay_log"] == "1" else Mode.SEMI_SYNC_MEMORY
        if self.semi_sync and mode is not meant:
            raise SettingError("parameters", f"this sync_relay_log means the mode {meant}, not {mode}")
        point = self.parameters["rpl_semi_sync_master_wait_point"].upper()
        if point not in _WAIT_POINTS:
            raise SettingError("parameters", f"there is no wait point {point!r}", tuple(_WAIT_POINTS))
        self.ports = options.chosen_ports(server=3306)
        self.build = Build("mariadb", config.settings)
        timers = ("slave_net_timeout", "rpl_semi_sync_slave_kill_conn_timeout")
        self.contract: Contract = replace(
            contract_for(
                mode, config.nodes, visibility=_WAIT_POINTS[point], failover=Failover(options.failover)
            ),
            eager_replicas=True,
            reconnect_s=CONNECT_RETRY_S + sum(timer_s(self.parameters, name) for name in timers),
        )
