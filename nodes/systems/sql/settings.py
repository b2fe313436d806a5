"""The settings and requirements that the SQL systems have in common."""

from typing import Literal

from harness.api import Cluster, MissingError, UserFolders
from nodes.systems.servers import ServerOptions, server_parameters

FailoverKind = Literal["manual", "automatic"]
"""The setting `failover`: an operator replaces a dead primary, or Acked's watcher does."""


def read_parameters(options: ServerOptions, reserved: tuple[str, ...]) -> dict[str, str]:
    """Return the setting `parameters` as text. Acked sets the `reserved` parameters itself, and refuses them."""
    parameters = {}
    for given, value in server_parameters(options, reserved).items():
        name = str(given).lower().replace("-", "_")
        parameters[name] = ("on" if value else "off") if isinstance(value, bool) else str(value)
    return parameters


def require_users(system: str, cluster: Cluster) -> None:
    """Raise MissingError unless the machines can run a server as another user."""
    if reason := cluster.missing.get(UserFolders.__name__):
        raise MissingError(f"{system} runs as a user of its own: {reason}")
