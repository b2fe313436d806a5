"""Reads the mirror's configuration file, which all three machines share (see docs/examples/mirror)."""

import ipaddress
import os
import shlex
import tomllib
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from nodes.mirror.flush_rules import MirrorMode, Rules

PORT = 740
"""The default port. It is privileged, so that ordinary users cannot impersonate a stopped mirror."""

SHORTEST_SECRET = 16
_PLACEHOLDER = "replace this by a long random text"


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """The configuration of a mirror. `sides` (the file servers) and `witness` (the arbiter) are IP addresses."""

    sides: tuple[str, ...]
    witness: str
    port: int
    secret: str = field(repr=False)
    rules: Rules
    data: Path
    """The directory on the local disk in which the mirror stores its files and state."""
    mount: Path
    """The mount point at which the application accesses the files."""
    application: tuple[str, ...]

    def peer_of(self, side: str) -> str:
        """Return the other side."""
        first, second = self.sides
        return second if side == first else first


def _is_address(value: Any) -> bool:
    try:
        return isinstance(value, str) and str(ipaddress.ip_address(value)) == value
    except ValueError:
        return False


def _is_path(value: Any) -> bool:
    return isinstance(value, str) and value.startswith("/") and os.path.realpath(value) == str(Path(value))


def _is_address_pair(value: Any) -> bool:
    return isinstance(value, list) and len(value) == 2 and all(map(_is_address, value))


def _is_secret(value: Any) -> bool:
    return isinstance(value, str) and len(value) >= SHORTEST_SECRET and value != _PLACEHOLDER


def _is_command(value: Any) -> bool:
    return bool(value) and isinstance(value, list) and all(isinstance(item, str) for item in value)


def _between(low: int, high: int) -> tuple[str, Callable[[Any], bool]]:
    return f"a whole number from {low} to {high}", lambda value: type(value) is int and low <= value <= high


_FIELDS: dict[str, tuple[str, Callable[[Any], bool]]] = {
    "sides": ("a list of two IP addresses", _is_address_pair),
    "witness": ("an IP address", _is_address),
    "port": _between(1, 65535),
    "secret": (f"a text of at least {SHORTEST_SECRET} characters, and not the example's", _is_secret),
    "mode": (f"one of {', '.join(MirrorMode)}", lambda value: value in tuple(MirrorMode)),
    "lease_ms": _between(100, 600_000),
    "alone_after_ms": _between(0, 600_000),
    "data": ("an absolute path without links or '..'", _is_path),
    "mount": ("an absolute path without links or '..'", _is_path),
    "application": ("a list of a program and its arguments", _is_command),
}
"""For each field, a description of the allowed values, and a function that tests a value."""
_DEFAULTS = {
    "port": PORT,
    "mode": Rules().mode,
    "lease_ms": round(Rules().lease_s * 1000),
    "alone_after_ms": 0,
}


def require_private(file: int, path: Path) -> None:
    """Raise PermissionError unless the open file or directory at `path` is accessible only to the current user."""
    status = os.fstat(file)
    user = os.geteuid()
    name = shlex.quote(str(path))
    if status.st_uid != user or status.st_mode & 0o077:
        raise PermissionError(
            f"other users have access to {name}. Run: chown {user} {name} && chmod go= {name}"
        )


def read(path: Path) -> Settings:
    """Read a TOML file. Raises OSError, or a ValueError that names the invalid field and its allowed values."""
    with path.open("rb") as file:
        require_private(file.fileno(), path)
        given: dict[str, Any] = _DEFAULTS | tomllib.load(file)
    if unknown := [name for name in given if name not in _FIELDS]:
        raise ValueError(f"unknown field {unknown[0]!r} (known: {', '.join(_FIELDS)})")
    for name, (allowed, fits) in _FIELDS.items():
        if not fits(given.get(name)):
            raise ValueError(f"{name} must be {allowed}")
    if len({*given["sides"], given["witness"]}) != 3:
        raise ValueError("sides and witness must be three different addresses")
    data = Path(given["data"])
    mount = Path(given["mount"])
    if data.is_relative_to(mount) or mount.is_relative_to(data):
        raise ValueError("data and mount must not contain each other")
    return Settings(
        sides=tuple(given["sides"]),
        witness=given["witness"],
        port=given["port"],
        secret=given["secret"],
        rules=Rules(
            MirrorMode(given["mode"]), given["lease_ms"] / 1000, given["alone_after_ms"] / 1000 or None
        ),
        data=data,
        mount=mount,
        application=tuple(given["application"]),
    )
