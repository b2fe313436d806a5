"""Derives PostgreSQL's parameters and guarantees (its contract) from a scenario's replication mode and settings.

This module also parses `synchronous_standby_names`, and assigns the names in it to the test nodes.

`k` is the number of standbys that must confirm a commit. `PostgresSettings` first converts the mode to default
parameters, and merges them with the scenario's `parameters`. If the user gave configuration files
(`config.configuration`), they replace those defaults. It then derives `k` and the mode from the merged values.
With files, the derived mode is used. Without files, it must agree with the scenario's mode.
"""

import re
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Annotated, Literal

from msgspec import Meta

from harness.api import Failover, IsolationLevel, Mode, SettingError, SystemConfig, contract_for
from harness.api.configuration import Fix, OmittedSetting
from harness.api.servers import timeout_s
from nodes.systems.configuration import SINGLE_NODE_ADVICE, Dialect, Parameters, is_on
from nodes.systems.postgresql.configuration import (
    ARCHIVE_MODE,
    ARCHIVE_TIMEOUT,
    DELAY,
    DIALECT,
    LEVEL,
    NAMES,
    SENDERS,
    SLOTS,
    commit_level,
)
from nodes.systems.releases import Build, ReleaseOptions
from nodes.systems.sql.system import SqlSettings

_PRESETS = {"wal_receiver_timeout": "5s", "wal_sender_timeout": "5s", "wal_retrieve_retry_interval": "200ms"}
"""Short timeouts, so that replication resumes soon after a fault is healed."""

_ARCHIVE_PRESETS = {ARCHIVE_MODE: "always", ARCHIVE_TIMEOUT: "1s"}
"""The standbys archive too, so a failover leaves no gap. The timeout gives a short run several segments."""

UNFLUSHED_COMMITS = {LEVEL: "off", "wal_writer_delay": "10s"}
"""Parameters with which a crash loses the latest commits. Unlike `fsync = off`, they cannot corrupt data."""

_LEVELS = ("off", "local", "remote_write", "on", "remote_apply")

_MODELS = {
    "read-committed": "read-committed",
    "repeatable-read": "snapshot-isolation",
    "serializable": "serializable",
}
"""The consistency model of each isolation level. See "Transaction Isolation" in PostgreSQL's manual."""

_TCP_S = 120.0
"""How long TCP may take to detect a standby's broken connection if `wal_receiver_timeout` is off."""

_IDLE_FLUSH_S = 15.0
"""How long an idle primary may leave WAL unflushed. This delays standbys, which receive only flushed WAL."""

_LONGEST_DELAY_S = 2
"""Acked caps `recovery_min_apply_delay` at this value, because a run waits for all standbys to catch up."""


class PostgresOptions(ReleaseOptions, frozen=True):
    """The PostgreSQL settings in a scenario, before `PostgresSettings` validates them."""

    k: (
        Annotated[
            int,
            Meta(
                ge=1,
                le=99,
                description="how many standbys confirm a commit in the semi-sync modes (1 if unset)",
            ),
        ]
        | None
    ) = None
    warnings: Annotated[
        Literal["degraded", "ignore"], Meta(description="how the client treats a commit with a warning")
    ] = "degraded"
    cancel_after_ms: Annotated[
        int,
        Meta(
            ge=0,
            le=10**9,
            description="the time after which the client cancels a statement; 0 means never",
        ),
    ] = 0
    isolation: IsolationLevel = "serializable"


class PostgresSettings(SqlSettings):
    """The validated settings of a scenario. Raises SettingError if the parameters contradict the mode.

    `ports` are the default ports of other programs on the node. If a cluster manager such as Patroni chooses the
    synchronous standbys, `managed` is their number.
    """

    def __init__(
        self,
        config: SystemConfig,
        options: PostgresOptions,
        failover: Failover,
        managed: int | None = None,
        dialect: Dialect = DIALECT,
        **ports: int,
    ) -> None:
        self.ports = options.chosen_ports(server=5432, **ports)
        self.unflushed_setup = config.unflushed_setup
        self._has_files = config.configuration is not None
        mode = config.mode
        standbys = len(config.nodes) - 1
        fixed_k = {Mode.ASYNC: 0, Mode.QUORUM: len(config.nodes) // 2, Mode.SYNC: standbys}
        k = fixed_k.get(mode, options.k or 1)
        presets = {**_PRESETS, LEVEL: "remote_write" if mode is Mode.SEMI_SYNC_MEMORY else "on"}
        if managed is None:
            presets[NAMES] = f"ANY {k} ({', '.join(config.nodes)})" if k else ""
        self.parameters = Parameters(dialect, config, options, presets)
        values = self.parameters.values
        self.standbys = StandbyNames(values[NAMES], config.nodes)
        level = commit_level(values)
        # The server rejects a bad value in a user's file.
        if level not in _LEVELS and not config.configuration:
            raise SettingError("parameters", f"{LEVEL} cannot be {level!r}", _LEVELS)
        k = 0 if level in ("off", "local") or values[SENDERS] == "0" else managed or self.standbys.count
        if not k:
            implied_mode = Mode.ASYNC
        elif level == "remote_write":
            implied_mode = Mode.SEMI_SYNC_MEMORY
        else:
            implied_mode = Mode.SEMI_SYNC
        if config.configuration:
            mode = implied_mode
        # The modes `sync` and `quorum` have the parameters of `semi_sync` with a particular k.
        if mode is not implied_mode and (implied_mode, k) != (Mode.SEMI_SYNC, fixed_k.get(mode)):
            raise SettingError("parameters", f"these parameters imply the mode {implied_mode}, not {mode}")
        if options.k not in (None, k):
            raise SettingError("k", f"the mode and the parameters already imply k = {k}: leave k out")
        self.omitted = tuple(self._fit_files(k, standbys)) if config.configuration else ()
        if k > standbys:
            raise SettingError("k", f"commits would wait for {k} standbys, but the cluster has {standbys}")
        self.build = Build("postgresql", config.settings)
        self.ignore_warnings = options.warnings == "ignore"
        self.cancel_after_s = options.cancel_after_ms / 1000 or None
        timeout = partial(timeout_s, values, unit_s=0.001)
        # A commit whose wait was canceled succeeds with a warning. Unless the client ignores warnings, it reports
        # that commit as degraded (under-replicated).
        degrades = k > 0 and not self.ignore_warnings
        delay_s = timeout(DELAY)
        # An asynchronous commit is flushed within three times `wal_writer_delay`.
        if level == "off":
            delay_s += 3 * timeout("wal_writer_delay") + _IDLE_FLUSH_S
        reconnect_s = (timeout("wal_receiver_timeout") or _TCP_S) + timeout("wal_retrieve_retry_interval")
        contract = contract_for(
            mode, config.nodes, k=k, degrades=degrades, gives_up=managed is not None, failover=failover
        )
        contract = contract.with_copies(degrades_only_if_canceled=self.cancel_after_s is None)
        # Recovery ends at the first WAL record with a wrong checksum, and the manual ("Reliability") relies on the
        # disk. An erased node returns from a base backup ("Log-Shipping Standby Servers").
        contract = contract.with_storage(tolerates_damage=False, tolerates_erasure=True)
        self.contract = contract.with_failover(reconnect_s=reconnect_s).with_reads(
            replicas_show_pending_writes=True, apply_delay_s=delay_s, isolation=_MODELS[options.isolation]
        )

    @property
    def standbys_archive(self) -> bool:
        """Whether `archive_mode` makes the standbys archive their WAL, in addition to the primary."""
        return self.parameters.written.get(ARCHIVE_MODE, "").lower() == "always"

    def use_archive(self, command: str) -> bool:
        """Make the servers archive with `command`, unless the user has turned that off. Return whether they do."""
        parameters = self.parameters
        for name, value in _ARCHIVE_PRESETS.items():
            if not self._has_files and name not in parameters.written:
                parameters.force(name, value, "for a restore")
        parameters.force("archive_command", command, "for a restore")
        return self.standbys_archive or is_on(parameters.written.get(ARCHIVE_MODE))

    def use_no_archive(self) -> None:
        """Turn off the archiving in the user's files. Without their command, the servers could remove no WAL."""
        written = self.parameters.written
        if self._has_files and written.keys().isdisjoint(("archive_command", "archive_library")):
            for name in filter(written.__contains__, _ARCHIVE_PRESETS):
                self.parameters.force(name, "0", "because the run takes no backup")

    def can_stream_wal(self, *, for_clone: bool) -> bool:
        """Return whether a base backup can have a second WAL sender and a slot, with which it streams the WAL."""
        standbys = len(self.contract.nodes) - 1
        others = 0 if for_clone else 1
        # The sender of a standby's previous connection may still exist while the standby is cloned.
        needed = {SENDERS: 3 * standbys + 2 * others, SLOTS: standbys + others}
        limits = {name: self.parameters.written.get(name, "") for name in needed}
        return all(int(limit) >= needed[name] for name, limit in limits.items() if limit.isdecimal())

    def changes_for(self, mode: Mode) -> Fix:
        """Return the changes to the parameters that select a mode."""
        if mode is Mode.ASYNC:
            return {} if self.contract.mode is mode else {f"parameters.{NAMES}": ""}
        nodes = len(self.contract.nodes)
        # A commit that waits for every standby is `sync`, unless there is only one.
        counts: Sequence[int] = range(1, max(2, nodes - 1))
        if mode in (Mode.SYNC, Mode.QUORUM):
            counts = [max(1, nodes - 1 if mode is Mode.SYNC else nodes // 2)]
        names = {} if self.standbys.count in counts else {f"parameters.{NAMES}": f"ANY {counts[0]} (*)"}
        return {**names, **self.level_for(mode)}

    def level_for(self, mode: Mode) -> Fix:
        """Return the change to `synchronous_commit`, if any, for a mode that waits for standbys."""
        levels = ("remote_write",) if mode is Mode.SEMI_SYNC_MEMORY else ("on", "remote_apply")
        return {} if commit_level(self.parameters.values) in levels else {f"parameters.{LEVEL}": levels[0]}

    def _fit_files(self, k: int, standbys: int) -> Iterator[OmittedSetting]:
        """Adapt the user's files to the test cluster, and yield the changes. Raises SettingError if that fails."""
        parameters = self.parameters
        values = self.parameters.values
        parameters.require_replicas(NAMES, k, standbys)
        if not standbys:
            return
        if values["wal_level"].lower() == "minimal":
            raise parameters.refusal(
                "wal_level", f"is minimal, so no standby can connect. {SINGLE_NODE_ADVICE}"
            )
        written = parameters.written.get(SENDERS, "10")
        if not written.isdecimal():
            raise parameters.refusal(SENDERS, "must be a whole number")
        senders = int(written)
        if senders < standbys:
            why = f"lets {senders} of {standbys} standbys connect. Increase it, or add --nodes {senders + 1}"
            raise parameters.refusal(SENDERS, why)
        for name in self.standbys.archivers:
            yield parameters.omission(
                NAMES,
                f"lists {name}, which looks like a WAL archiver. Acked ran only standbys. "
                "An archiver cannot be promoted, so a failover can lose commits that only the archiver confirmed",
            )
        if timeout_s(parameters.written, DELAY, unit_s=0.001) > _LONGEST_DELAY_S:
            if k and commit_level(values) == "remote_apply":
                why = f"also delays each commit, because {LEVEL} is remote_apply"
                raise parameters.refusal(DELAY, f"{why}. Add --set settings.parameters.{DELAY}=0")
            yield parameters.omission(
                DELAY,
                f"is {parameters.written[DELAY]}. Acked ran with {_LONGEST_DELAY_S} s. "
                "After a restart or a lost connection, your standby may receive no WAL for the full delay",
            )
            parameters.force(DELAY, f"{_LONGEST_DELAY_S}s", "so that the standbys catch up")


_COUNTED = re.compile(r"(?:(?:ANY|FIRST)\s+)?([0-9]{1,4})\s*\((.+)\)", re.IGNORECASE | re.DOTALL)
_NAME = re.compile(r'"[^"]+"|[^\s,"]+')
_ARCHIVER = re.compile(
    r"barman|receive.?(wal|xlog)|recvlogical|hoard|pgmoneta|wal.?g(?![a-z])|backrest|probackup|archiver|wal.?archive|debezium"
)


class StandbyNames:
    """The parsed value of `synchronous_standby_names`. A commit waits for `count` of the listed standbys.

    If a node's name is listed, it is the node's `application_name`. Acked assigns the other listed names to the
    remaining standbys after each failover. The former primary comes last, because it may have been destroyed.
    """

    def __init__(self, setting: str, nodes: Sequence[str]) -> None:
        self._setting = setting.strip()
        self._nodes = list(nodes)
        counted = _COUNTED.fullmatch(self._setting)
        self.count = int(counted[1]) if counted else int(bool(self._setting))
        self._list = counted[2] if counted else self._setting
        self._listed = list(dict.fromkeys(name.strip('"').lower() for name in _NAME.findall(self._list)))
        # The listed names that are not names of test nodes, such as those of the user's own standbys.
        self._foreign = [name for name in self._listed if name != "*" and name not in nodes]
        self.archivers = list(filter(_ARCHIVER.search, self._listed))
        """The listed names that look like WAL archivers or similar tools, rather than standbys."""
        self._primary = nodes[0]
        self._removed: set[str] = set()
        self.current = {node: node for node in nodes}
        """The `application_name` of each node, as last returned by `assign`."""

    @property
    def setting(self) -> str:
        """The value for the servers, which does not list the nodes that are removed from the cluster."""
        if not self._removed.intersection(self._listed):
            return self._setting
        kept = [name for name in _NAME.findall(self._list) if name.strip('"').lower() not in self._removed]
        return self._setting.replace(self._list, ", ".join(kept)) if kept else ""

    def remove(self, node: str) -> None:
        """Stop listing a node, and let `assign` give its name to another one."""
        self._removed.add(node)
        self._nodes.sort(key=lambda other: other == node)

    def add(self, node: str) -> None:
        """Undo `remove`. The other nodes keep their names."""
        self._removed.discard(node)

    def confirming_without(self, node: str, primary: str) -> int:
        """Return how many standbys of `primary` could confirm a commit after the removal of `node`."""
        standbys = set(self._nodes) - {node, primary} - self._removed
        if "*" in self._listed:
            return len(standbys)
        return min(len(standbys), len(standbys.intersection(self._listed)) + len(self._foreign))

    def assign(self, primary: str) -> dict[str, str]:
        """Return the `application_name` of each node while `primary` is the primary."""
        if primary != self._primary:
            self._nodes.sort(key=lambda node: node == self._primary)
            self._primary = primary
        standbys = (node for node in self._nodes if node != primary and node not in self._removed)
        free = (node for node in standbys if node not in self._listed)
        self.current = {node: node for node in self._nodes} | dict(zip(free, self._foreign, strict=False))
        return self.current

    def may_confirm(self, name: str) -> bool:
        """Return whether a standby with this name may confirm commits."""
        return "*" in self._listed or (name in self._listed and name not in self._removed)

    def unused(self) -> list[str]:
        """Return the listed names that no node has."""
        return [name for name in self._foreign if name not in self.current.values()]

    def for_fixed_names(self) -> str:
        """Return the setting. If it lists names that are not node names, list all nodes in their place."""
        if not self._foreign:
            return self._setting
        names = dict.fromkeys((*(name for name in self._listed if name not in self._foreign), *self._nodes))
        return self._setting.replace(self._list, ", ".join(names))
