"""Logs in to a host like OpenSSH's client: with its configuration, keys and agent, and a check of the host key.

These calls block. Each failure is a NodeError of one line that says what to do. Passwords come from the
environment and are stored nowhere else.
"""

import logging
import os
import shlex
import socket
import subprocess
from pathlib import Path
from typing import Any

import fabric
import paramiko
from invoke.exceptions import Failure

from harness import environment
from harness.api.hosts import Host, Hosts
from harness.errors import AckedError, NodeError, UsageError
from nodes.ssh import host_keys
from nodes.ssh.dial import dial

PASSWORD = "ACKED_SSH_PASSWORD"  # noqa: S105 - a variable's name
PASSPHRASE = "ACKED_SSH_PASSPHRASE"  # noqa: S105
SUDO_PASSWORD = "ACKED_SUDO_PASSWORD"  # noqa: S105

_CONNECT_S = 15
_STEP_S = 30.0
"""The limit for each step of a login after the TCP connect. An emulated machine needs seconds."""
_KEEPALIVE_S = 15

# paramiko raises its errors. Without a handler it would also print them.
logging.getLogger("paramiko").addHandler(logging.NullHandler())


class Login:
    """Opens connections to one host. `label` names the node and the host in messages."""

    def __init__(self, name: str, host: Host, hosts: Hosts) -> None:
        self.label = f"{name} ({host.destination})"
        self.host = host
        self._hosts = hosts
        default = Path(os.environ.get("XDG_CONFIG_HOME") or "~/.config", "acked/known_hosts").expanduser()
        self._known_hosts = Path(hosts.known_hosts) if hosts.known_hosts else default

    def hostname(self) -> str:
        """Return the host's real name or address according to ssh_config; raises UsageError."""
        return str(self._connection().host)

    def connect(self) -> fabric.Connection:
        """Open a new connection; raises NodeError."""
        connection = self._connection()
        files = self._key_files(connection)
        try:
            hops = [connection]
            while isinstance(hops[-1].gateway, fabric.Connection):
                hops.append(hops[-1].gateway)
            for hop in hops:
                host_keys.trust(hop.client, files, own=self._known_hosts, accept_new=self._hosts.accept_new)
            _dial_first_hop(hops[-1])
            connection.open()
        except AckedError as error:
            connection.close()
            raise type(error)(f"{self.label}: {error}") from error
        except Exception as error:
            connection.close()
            raise NodeError(f"{self.label}: {_explain(error, connection, files)}") from error
        connection.transport.set_keepalive(_KEEPALIVE_S)
        return connection

    def _connection(self) -> fabric.Connection:
        try:
            config = fabric.Config(lazy=True, runtime_ssh_path=self._hosts.ssh_config or None)
            config.load_ssh_config()
        except (OSError, paramiko.SSHException) as error:
            raise UsageError(
                f"{self._hosts.ssh_config or '~/.ssh/config'}: can't be read: {error}"
            ) from error
        return fabric.Connection(
            self.host.host,
            user=self.host.user or None,
            port=self.host.port or None,
            config=config,
            connect_timeout=_CONNECT_S,
            connect_kwargs=self._auth_options(config.base_ssh_config.lookup(self.host.host)),
        )

    def _auth_options(self, configured: paramiko.SSHConfigDict) -> dict[str, Any]:
        """Return the options that try the named key, and also the default keys unless ssh_config forbids it."""
        only = configured.get("identitiesonly", "no") == "yes"
        options: dict[str, Any] = {
            "allow_agent": not only,
            "look_for_keys": not only,
            "banner_timeout": _STEP_S,
            "auth_timeout": _STEP_S,
            "channel_timeout": _STEP_S,
            "password": os.environ.get(PASSWORD),
            "passphrase": os.environ.get(PASSPHRASE),
        }
        return {**options, "key_filename": [self.host.identity]} if self.host.identity else options

    def _key_files(self, connection: fabric.Connection) -> list[Path]:
        """Return the files of known host keys, the cluster's own first."""
        configured = connection.ssh_config.get("userknownhostsfile", "~/.ssh/known_hosts ~/.ssh/known_hosts2")
        usual = [*configured.split(), "/etc/ssh/ssh_known_hosts"]
        return [self._known_hosts, *(Path(name).expanduser() for name in usual)]


def _dial_first_hop(first: fabric.Connection) -> None:
    """Open the TCP connection ourselves, because paramiko gives up at the first silent address."""
    sock = _Proxy(first.gateway) if first.gateway else dial(first.host, int(first.port), limit_s=_CONNECT_S)
    first.gateway, first.connect_kwargs = None, {**first.connect_kwargs, "sock": sock}


class _Proxy(paramiko.ProxyCommand):
    """A ProxyCommand that has the caller's whole environment, even if it reconnects during a run."""

    def __init__(self, command: str) -> None:
        self.cmd, self.timeout, pipe = shlex.split(command), None, subprocess.PIPE
        self.process = subprocess.Popen(
            self.cmd, stdin=pipe, stdout=pipe, stderr=pipe, bufsize=0, env=environment.read_original()
        )


def _explain(error: Exception, connection: fabric.Connection, files: list[Path]) -> str:
    place = f"{connection.host}:{connection.port}"
    match error:
        case paramiko.BadHostKeyException():
            return host_keys.explain_mismatch(error, files)
        case paramiko.PasswordRequiredException():
            return f"its key is encrypted: add it to an agent (ssh-add), or set {PASSPHRASE}"
        case paramiko.AuthenticationException():
            return (
                f"{connection.user} is refused at {place}: none of the keys was accepted"
                f"{', nor the password' if os.environ.get(PASSWORD) else ''} ({error})"
            )
        case socket.gaierror():
            return f"{connection.host} is not known: {error.strerror}"
        case TimeoutError():
            return f"no answer from {place} within {_CONNECT_S} s"
        case OSError():
            return f"{place} can't be reached: {error.strerror or error}"
        case Failure():
            return f"the proxy for {place} failed: {error}"
    return f"no connection to {place}: {error or type(error).__name__}"
