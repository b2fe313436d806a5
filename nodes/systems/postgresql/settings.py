"""How a scenario's mode and settings become PostgreSQL's parameters, and which contract follows from those."""

import re
from collections.abc import Mapping
from functools import partial
from typing import Annotated, Literal

from msgspec import Meta
from msgspec.structs import replace

from harness.api import Contract, Failover, Mode, SettingError, SystemConfig, contract_for
from nodes.systems.releases import Build
from nodes.systems.servers import ServerOptions, timer_s
from nodes.systems.sql.settings import read_parameters

_RESERVED = ("listen_addresses", "port", "data_directory", "hba_file", "primary_conninfo", "cluster_name")

_DEFAULTS = {
    # Small enough for a machine's disk of 256 MB.
    "shared_buffers": "32MB",
    "min_wal_size": "4MB",
    "max_wal_size": "32MB",
    "wal_keep_size": "64MB",
    # Replication resumes soon after a fault is healed.
    "wal_receiver_timeout": "5s",
    "wal_sender_timeout": "5s",
    "wal_retrieve_retry_interval": "200ms",
    # Commits that wait for a standby must not lock the operator out.
    "superuser_reserved_connections": "15",
    "unix_socket_directories": "",
}

_TCP_S = 120.0
"""Without a time-out of its own, a standby learns of a dead connection from TCP's next retransmission."""

_IDLE_FLUSH_S = 15.0
"""An idle primary flushes WAL without a commit only this often. Standbys get no WAL before its flush."""

_STANDBY_NAMES = re.compile(r"(?:(?:ANY|FIRST)\s+)?([0-9]{1,4})\s*\(.+\)", re.IGNORECASE)


class PostgresOptions(ServerOptions, frozen=True):
    """The settings as a scenario gives them."""

    k: Annotated[int, Meta(ge=1)] | None = None
    warnings: Literal["degraded", "ignore"] = "degraded"
    cancel_after_ms: Annotated[int, Meta(ge=0)] = 0


class PostgresSettings:
    """The checked settings of a scenario; raises SettingError if the parameters contradict the mode.

    `ports` are the default ports of the programs that run beside the server.
    """

    def __init__(
        self, config: SystemConfig, options: PostgresOptions, failover: Failover, **ports: int
    ) -> None:
        self.ports = options.chosen_ports(server=5432, **ports)
        mode, standbys = config.mode, len(config.nodes) - 1
        if mode is Mode.HYBRID:
            others = tuple(other for other in Mode if other is not mode)
            raise SettingError("mode", "PostgreSQL has no mode hybrid", others)
        fixed = {Mode.ASYNC: 0, Mode.QUORUM: len(config.nodes) // 2, Mode.SYNC: standbys}
        k = fixed.get(mode, options.k or 1)
        self.parameters = {
            **_DEFAULTS,
            "synchronous_commit": "remote_write" if mode is Mode.SEMI_SYNC_MEMORY else "on",
            "synchronous_standby_names": f"ANY {k} ({', '.join(config.nodes)})" if k else "",
            **read_parameters(options, _RESERVED),
        }
        basic_mode, k = _awaited(self.parameters)
        if mode is not basic_mode and (basic_mode, k) != (Mode.SEMI_SYNC, fixed.get(mode)):
            raise SettingError("parameters", f"these parameters mean the mode {basic_mode}, not {mode}")
        if options.k not in (None, k):
            raise SettingError("k", f"the mode and the parameters make k {k}: leave k out")
        if k > standbys:
            raise SettingError("k", f"commits would wait for {k} standbys, but the cluster has {standbys}")
        self.build = Build("postgresql", config.settings)
        self.ignore_warnings = options.warnings == "ignore"
        self.cancel_after_s = options.cancel_after_ms / 1000 or None
        timer, degrades = partial(timer_s, self.parameters, unit_s=0.001), k > 0 and not self.ignore_warnings
        delay_s = timer("recovery_min_apply_delay")
        if self.parameters["synchronous_commit"].lower() == "off":
            delay_s += 3 * timer("wal_writer_delay", default="200") + _IDLE_FLUSH_S
        self.contract: Contract = replace(
            contract_for(mode, config.nodes, k=k, degrades=degrades, failover=failover),
            eager_replicas=True,
            reconnect_s=(timer("wal_receiver_timeout") or _TCP_S) + timer("wal_retrieve_retry_interval"),
            apply_delay_s=delay_s,
        )


def _awaited(parameters: Mapping[str, str]) -> tuple[Mode, int]:
    """Return how a commit waits for standbys, and for how many."""
    level, names = parameters["synchronous_commit"].lower(), parameters["synchronous_standby_names"].strip()
    levels = ("off", "local", "remote_write", "on", "remote_apply")
    if level not in levels:
        raise SettingError("parameters", f"synchronous_commit can't be {level!r}", levels)
    if not names or level in ("off", "local"):
        return Mode.ASYNC, 0
    counted = _STANDBY_NAMES.fullmatch(names)
    mode = Mode.SEMI_SYNC_MEMORY if level == "remote_write" else Mode.SEMI_SYNC
    return mode, int(counted[1]) if counted else 1
