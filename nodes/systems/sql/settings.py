"""The settings and requirements that the SQL systems have in common."""

import secrets
from collections.abc import Mapping
from typing import Annotated, Literal

from msgspec import Meta

from harness.api import Cluster, Contract, MissingError, UserFolders, sharing
from nodes.systems.releases import Build

FailoverKind = Annotated[Literal["manual", "automatic"], Meta(description="who replaces a dead primary")]


class SqlSettings:
    """What follows from a scenario's settings."""

    contract: Contract
    ports: Mapping[str, int]
    build: Build


def require_users(system: str, cluster: Cluster) -> None:
    """Raise MissingError unless the machines can run a server as another user."""
    if reason := cluster.missing.get(UserFolders.__name__):
        raise MissingError(f"{system} runs as a user of its own: {reason}")


def shared_password() -> str:
    """Return the password of all accounts, which only this command's runs know."""
    return sharing.keep("SQL password", secrets.token_hex(16).encode()).decode()
