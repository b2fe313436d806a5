"""The settings and requirements that the SQL systems have in common."""

from typing import Literal

from harness.api import Cluster, MissingError, UserFolders

FailoverKind = Literal["manual", "automatic"]
"""The setting `failover`: an operator replaces a dead primary, or Acked's watcher does."""


def require_users(system: str, cluster: Cluster) -> None:
    """Raise MissingError unless the machines can run a server as another user."""
    if reason := cluster.missing.get(UserFolders.__name__):
        raise MissingError(f"{system} runs as a user of its own: {reason}")
