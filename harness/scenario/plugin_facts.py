"""Answers questions about a backend or a system from its name, without building it."""

import functools
from pathlib import Path

from harness import plugins
from harness.api.backend import Backend
from harness.api.builtin_interfaces import Simulated, UnknownReplication
from harness.api.deployed_system import DeployedSystem
from harness.api.interfaces import ManagedService
from harness.api.leaderless import LeaderlessSystem
from harness.api.system import System
from harness.scenario import yaml_document


@functools.cache
def is_simulator(backend: str) -> bool:
    """Return whether a backend is simulated."""
    return plugins.load_installed(Backend, backend).simulated


def runs_on(backend: str) -> str:
    """Return what a backend runs the nodes on, or "" if it does not say or is not installed."""
    return plugins.load_installed(Backend, backend).runs_on


def is_endpoints(backend: str) -> bool:
    """Return whether a backend runs no programs of Acked's, because the user supplies the servers."""
    return bool(plugins.load_installed(Backend, backend).no_shell)


def is_deployment(system: str) -> bool:
    """Return whether a system is the user's own deployment, whose machines Acked must discover."""
    return issubclass(plugins.load_installed(System, system), DeployedSystem)


def has_users_servers(system: str) -> bool:
    """Return whether the user, and not Acked, configures the servers of a system."""
    return issubclass(plugins.load(System, system), DeployedSystem | ManagedService)


def runs_on_hosts(backend: str) -> bool:
    """Return whether a backend runs on hosts that the user names."""
    return plugins.load(Backend, backend).needs_hosts


def is_exclusive(backend: str) -> bool:
    """Return whether a backend allows only one run at a time, because its runs would use the same servers."""
    return plugins.load(Backend, backend).exclusive


def is_remote(backend: str) -> bool:
    """Return whether a backend's machines are the user's hosts, or are created once for all runs."""
    return plugins.load(Backend, backend).remote


def can_simulate(system: str) -> bool:
    """Return whether a system runs on simulated machines."""
    return issubclass(plugins.load(System, system), Simulated)


def knows_mode(system: str) -> bool:
    """Return whether the mode in a system's contract describes how the system really replicates."""
    return not issubclass(plugins.load(System, system), UnknownReplication)


def has_primary(system: str) -> bool:
    """Return False for a `LeaderlessSystem`, and for a YAML system whose contract has the field `copies`."""
    if plugins.is_yaml(system):
        return (
            "copies" not in yaml_document.read(yaml_document.read_text(Path(system)), system)["contract"].keys
        )
    return not issubclass(plugins.load(System, system), LeaderlessSystem)


def has_protocol_simulator(system: str) -> bool:
    """Return whether an adapter supplies a simulator of its protocol, without loading that simulator."""
    return plugins.implements(plugins.load(System, system), Simulated.protocol_simulator)
