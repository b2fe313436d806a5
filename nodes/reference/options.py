"""The command-line options of a node."""

import argparse
import os
import sys
from collections.abc import Mapping
from typing import Any, NoReturn

from nodes.reference.settings import MS, Failover, Member, Mode, NodeSettings, Visibility

NUMBERS = {
    "k": "how many replicas must confirm a write in the semi-sync modes",
    "degrade_after_ms": "continue with fewer copies after this time; 0: never",
    "heartbeat_ms": "the time between the primary's heartbeats",
    "lease_ms": "how long a primary may acknowledge after it last heard from a majority",
    "election_ms": "how long a replica waits for a silent primary",
    "ship_every_ms": "the time between the batches for asynchronous replicas; 0: send each write at once",
    "apply_delay_ms": "how long a replica waits before it makes a write readable",
    "flush_every_ms": "the time between a replica's flushes in semi_sync_memory",
    "give_up_after_ms": "how long an election in semi_sync_memory waits for the last primary; 0: forever",
    "snapshot_kb": "the size of the log that triggers a snapshot",
    "retain_kb": "how much log a node keeps for lagging replicas after a snapshot",
    "segment_kb": "the size of each file of the log",
    "batch_bytes": "how much log one message may carry",
    "window_bytes": "how much unconfirmed log may be in flight to a replica",
    "part_bytes": "how much of a snapshot one message may carry",
    "snapshot_rows": "how many rows of a snapshot a node writes in one step",
    "backlog_kb": "how much log may wait for its copies before the primary refuses writes",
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
        description="Run one node of the reference store: a replicated key-value store, written to be read.",
        epilog=(
            "Start each member on a blank folder, then bootstrap the cluster once: "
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
    options.add_argument("--data", required=True, metavar="FOLDER", help="the node's data folder")
    options.add_argument("--mode", choices=[mode.value for mode in Mode])
    options.add_argument("--sync-set", type=_names, metavar="N1,N2", help="the sync set, or hybrid's pair")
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
        help="move a damaged folder aside and start blank; the node has no vote until it has caught up",
    )
    return options


def settings_from(options: Mapping[str, Any]) -> NodeSettings:
    """Return the settings for options given by name. Raises ValueError if the options conflict."""
    fields: dict[str, Any] = {}
    for name in NUMBERS:
        if (value := options.get(name)) is not None:
            field, factor = _field_of(name)
            fields[field] = value * factor
    kinds = {"mode": Mode, "failover": Failover, "visibility": Visibility, "sync_set": tuple}
    for name, kind in kinds.items():
        if value := options.get(name):
            fields[name] = kind(value)
    return NodeSettings(name=options["name"], members=tuple(options["member"]), **fields)


def default_of(name: str) -> int:
    """Return the default of a numeric option."""
    field, factor = _field_of(name)
    default: Any = NodeSettings.__dataclass_fields__[field].default
    return int(default) // factor


def _field_of(name: str) -> tuple[str, int]:
    """Return the field of `NodeSettings` behind a numeric option, and the factor between their units."""
    return name.replace("_ms", "_ns").replace("_kb", "_bytes"), {"_ms": MS, "_kb": 1024}.get(name[-3:], 1)


def _names(text: str) -> list[str]:
    return [name for name in text.split(",") if name]


def nodes(text: str) -> dict[str, tuple[str, int]]:
    """Parse `n1=host:port,n2=host:port`."""
    return {one.name: (one.host, one.port) for one in map(member, text.split(","))}
