"""The configuration of a reference store node (members, mode, timeouts and sizes) and its command-line options."""

import argparse
import enum
import os
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, NoReturn

MS = 1_000_000
"""Nanoseconds in a millisecond."""

ROUND = 100
"""An epoch (Raft's term) is `round * ROUND + n`, where n is the primary's 1-based position in the member list.

Two nodes can therefore never be primary in the same epoch.
"""


class Mode(enum.StrEnum):
    """The replication mode, which determines how many copies a write needs before it is acknowledged."""

    ASYNC = "async"
    SEMI_SYNC = "semi_sync"
    SEMI_SYNC_MEMORY = "semi_sync_memory"
    SYNC = "sync"
    QUORUM = "quorum"
    HYBRID = "hybrid"


class Visibility(enum.StrEnum):
    """When a write becomes visible on the primary: once it is acknowledged, or as soon as it is in the log."""

    ON_ACK = "on_ack"
    ON_APPLY = "on_apply"


class Failover(enum.StrEnum):
    """Who chooses a new primary: an election, an operator, or an election among two nodes and a witness."""

    AUTOMATIC = "automatic"
    MANUAL = "manual"
    WITNESS = "witness"


@dataclass(frozen=True, slots=True, kw_only=True)
class Member:
    """One member of the cluster. A witness votes in elections, but has no log."""

    name: str
    host: str
    port: int
    witness: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeSettings:
    """The configuration of one node. Only `name` differs between the nodes of a cluster.

    `sync_set` lists the nodes that must have each write. It defaults to all data nodes in the mode `sync`, and to
    the first two in `hybrid`. The dictionary `NUMBERS` below describes the numeric fields.
    """

    name: str
    members: tuple[Member, ...]
    mode: Mode = Mode.QUORUM
    k: int = 1
    sync_set: tuple[str, ...] = ()
    degrade_after_ns: int = 0
    visibility: Visibility = Visibility.ON_ACK
    failover: Failover = Failover.AUTOMATIC
    heartbeat_ns: int = 100 * MS
    lease_ns: int = 600 * MS
    election_ns: int = 800 * MS
    ship_every_ns: int = 0
    apply_delay_ns: int = 0
    flush_every_ns: int = 200 * MS
    give_up_after_ns: int = 0
    snapshot_bytes: int = 8 << 20
    retain_bytes: int = 2 << 20
    segment_bytes: int = 4 << 20
    preallocate_bytes: int = 0
    batch_bytes: int = 256 << 10
    window_bytes: int = 2 << 20
    part_bytes: int = 256 << 10
    snapshot_rows: int = 500
    backlog_bytes: int = 32 << 20
    sessions: int = 10_000
    password: str = field(default="", repr=False)
    names: tuple[str, ...] = field(init=False)
    peers: tuple[str, ...] = field(init=False)
    data: tuple[str, ...] = field(init=False)
    """The members that store data: all but the witness."""
    witness: bool = field(init=False)
    """Whether this node is the witness."""
    leased: bool = field(init=False)
    """Whether a primary needs a lease. It does unless failover is manual."""

    def __post_init__(self) -> None:
        """Compute the derived fields. Raises ValueError if settings conflict."""
        set_field = object.__setattr__
        set_field(self, "names", tuple(member.name for member in self.members))
        set_field(self, "peers", tuple(name for name in self.names if name != self.name))
        set_field(self, "data", tuple(member.name for member in self.members if not member.witness))
        set_field(self, "witness", self.name not in self.data)
        set_field(self, "leased", self.failover is not Failover.MANUAL)
        if not self.sync_set and self.mode is Mode.SYNC:
            set_field(self, "sync_set", self.data)
        if not self.sync_set and self.mode is Mode.HYBRID:
            set_field(self, "sync_set", self.data[:2])
        self._check()

    def _check(self) -> None:
        if self.name not in self.names:
            raise ValueError(f"{self.name} is not among the members {', '.join(self.names)}")
        if len(set(self.names)) != len(self.names):
            raise ValueError("two members have the same name")
        if len(self.names) >= ROUND:
            raise ValueError(f"a cluster can have at most {ROUND - 1} members")
        if self.mode in (Mode.SEMI_SYNC, Mode.SEMI_SYNC_MEMORY) and not 1 <= self.k < len(self.data):
            raise ValueError(
                f"k is {self.k}, but must be from 1 to {len(self.data) - 1} with {len(self.data)} nodes"
            )
        if unknown := set(self.sync_set) - set(self.data):
            raise ValueError(f"the sync set names {', '.join(sorted(unknown))}, which is not a data node")
        if self.mode is Mode.HYBRID and len(self.sync_set) != 2:
            raise ValueError("the mode hybrid needs exactly two nodes in the sync set")
        if self.mode in (Mode.ASYNC, Mode.QUORUM) and self.degrade_after_ns:
            raise ValueError(f"{self.mode} cannot degrade to fewer copies")
        if self.give_up_after_ns and (self.mode is not Mode.SEMI_SYNC_MEMORY or not self.leased):
            raise ValueError(
                "give_up_after_ms needs the mode semi_sync_memory and a failover that is not manual"
            )
        if self.ship_every_ns and not any(map(self.asynchronous, self.data)):
            raise ValueError("batching needs an asynchronous replica: use async, or hybrid with a third node")
        witnesses = len(self.names) - len(self.data)
        if (self.failover is Failover.WITNESS) != (witnesses == 1 and len(self.data) == 2):
            raise ValueError(
                "witness failover needs two data nodes and one witness; other kinds of failover allow no witness"
            )
        if self.lease_ns >= self.election_ns:
            raise ValueError("the lease must be shorter than the election timeout")
        if self.leased and self.heartbeat_ns >= self.lease_ns:
            raise ValueError(
                "heartbeats must come more often than the lease expires: set heartbeat_ms below lease_ms"
            )

    def third_site(self, name: str) -> bool:
        """Return whether `name` is an asynchronous replica in the mode `hybrid`. Such a node is never elected."""
        return self.mode is Mode.HYBRID and name not in self.sync_set

    def asynchronous(self, name: str) -> bool:
        """Return whether writes are always acknowledged without waiting for the replica `name`."""
        return self.mode is Mode.ASYNC or self.third_site(name)

    def leads(self, name: str, epoch: int) -> bool:
        """Return whether `epoch` is reserved for the node `name`."""
        return epoch % ROUND == self.names.index(name) + 1

    def primary_of(self, epoch: int) -> str:
        """Return the only node that can be primary in an epoch."""
        return self.names[epoch % ROUND - 1]

    def epoch_after(self, epoch: int, *, least: int = 0) -> int:
        """Return this node's epoch in the round after that of `epoch`, or in round `least` if that is later."""
        return max(epoch // ROUND + 1, least) * ROUND + self.names.index(self.name) + 1


NUMBERS = {
    "k": "how many replicas must confirm a write in the semi-sync modes",
    "degrade_after_ms": "how long a write waits before it is acknowledged with fewer copies; 0: never",
    "heartbeat_ms": "the time between the primary's heartbeats",
    "lease_ms": "how long a primary may acknowledge writes after it last heard from a majority",
    "election_ms": "how long a replica waits to hear from the primary before it starts an election",
    "ship_every_ms": "the time between the batches for asynchronous replicas; 0: send each write at once",
    "apply_delay_ms": "how long a replica waits before it makes a write readable",
    "flush_every_ms": "the time between a replica's flushes in semi_sync_memory",
    "give_up_after_ms": "how long an election in semi_sync_memory waits for the last primary; 0: forever",
    "snapshot_kb": "the size of the log that triggers a snapshot",
    "retain_kb": "how much log a node keeps for lagging replicas after a snapshot",
    "segment_kb": "the size of each file of the log",
    "preallocate_kb": "how much of each file of the log is allocated in advance; 0: all of it",
    "batch_bytes": "how much log one message may carry",
    "window_bytes": "how much unconfirmed log may be in flight to a replica",
    "part_bytes": "how much of a snapshot one message may carry",
    "snapshot_rows": "how many rows of a snapshot a node writes in one step",
    "backlog_kb": "how much log may await replication before the primary refuses writes",
    "sessions": "how many client sessions a node remembers, to apply their retries only once",
}
"""The numeric options and their help texts. The defaults are in `NodeSettings`."""


def member(text: str) -> Member:
    """Parse `name=host:port` or `name=host:port:witness`. An IPv6 address goes in brackets."""
    name, equals, rest = text.partition("=")
    witness = rest.endswith(":witness")
    host, colon, port = rest.removesuffix(":witness").rpartition(":")
    host = host.removeprefix("[").removesuffix("]")
    if not (name and equals and host and colon and port.isdigit() and 0 < int(port) < 65536):
        raise argparse.ArgumentTypeError(f"{text!r} is not name=host:port (or name=host:port:witness)")
    return Member(name=name, host=host, port=int(port), witness=witness)


class StrictParser(argparse.ArgumentParser):
    """A parser that exits with EX_USAGE on a usage error."""

    def error(self, message: str) -> NoReturn:
        self.print_usage(sys.stderr)
        self.exit(os.EX_USAGE, f"{self.prog}: {message}\n")


def parser() -> argparse.ArgumentParser:
    """Return the parser of a node's options."""
    options = StrictParser(
        prog="python -m nodes.reference",
        description="Run one node of the reference store, a small replicated key-value store.",
        epilog=(
            "Start each member with an empty directory, then bootstrap the cluster once: "
            "acked system client --nodes n1=127.0.0.1:7001,… bootstrap n1"
        ),
    )
    options.add_argument("--name", required=True, help="this node's name among the members")
    options.add_argument(
        "--member",
        action="append",
        type=member,
        required=True,
        metavar="NAME=HOST:PORT",
        help="repeat for every member, including this node; append `:witness` for a witness",
    )
    options.add_argument("--data", required=True, metavar="DIRECTORY", help="the node's data directory")
    options.add_argument("--mode", choices=[mode.value for mode in Mode])
    options.add_argument(
        "--sync-set",
        type=_names,
        metavar="N1,N2",
        help="the nodes that must store every write in sync and hybrid",
    )
    options.add_argument("--failover", choices=[kind.value for kind in Failover])
    options.add_argument("--visibility", choices=[kind.value for kind in Visibility])
    for name, text in NUMBERS.items():
        options.add_argument(f"--{name.replace('_', '-')}", type=int, help=text)
    options.add_argument(
        "--events", action="store_true", help="print events as JSON lines on standard output"
    )
    options.add_argument(
        "--resync",
        action="store_true",
        help="rename the data directory and start with an empty one; the node cannot vote until it has caught up",
    )
    options.add_argument(
        "--restore",
        metavar="FILE",
        help="create the data directory from this backup, and exit; do this on every member",
    )
    options.add_argument(
        "--above-epoch",
        type=int,
        default=0,
        metavar="N",
        help="with --restore: an epoch that the old cluster has not exceeded; use the same on every member",
    )
    return options


OPTION_TYPES = {"mode": Mode, "failover": Failover, "visibility": Visibility, "sync_set": tuple}
"""The type of each option that is not in `NUMBERS`."""


def settings_from(options: Mapping[str, Any], password: str = "") -> NodeSettings:
    """Build the settings from parsed command-line options. Raises ValueError if the options conflict."""
    fields: dict[str, Any] = {}
    for name in NUMBERS:
        if (value := options.get(name)) is not None:
            field, factor = _field_of(name)
            fields[field] = value * factor
    for name, kind in OPTION_TYPES.items():
        if value := options.get(name):
            fields[name] = kind(value)
    return NodeSettings(name=options["name"], members=tuple(options["member"]), password=password, **fields)


def default_of(name: str) -> int:
    """Return the default of a numeric option."""
    field, factor = _field_of(name)
    default: Any = NodeSettings.__dataclass_fields__[field].default
    return int(default) // factor


def _field_of(name: str) -> tuple[str, int]:
    """Return the field of `NodeSettings` for a numeric option, and the factor that converts the unit."""
    field_name = name.replace("_ms", "_ns").replace("_kb", "_bytes")
    factor = {"_ms": MS, "_kb": 1024}.get(name[-3:], 1)
    return field_name, factor


def _names(text: str) -> list[str]:
    return [name for name in text.split(",") if name]


def nodes(text: str) -> dict[str, tuple[str, int]]:
    """Parse `n1=host:port,n2=host:port`."""
    return {one.name: (one.host, one.port) for one in map(member, text.split(","))}
