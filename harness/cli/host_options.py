"""The options that name the hosts to run on: `--nodes-file`, `--node`, and the options for logging in."""

import functools
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import click
from msgspec.structs import replace

from harness.api.hosts import Hosts
from harness.cli.options import FILE
from harness.errors import UsageError
from harness.scenario import hosts_file

NO_HOSTS = "no hosts are named: use --nodes-file or --node"

_PASSWORDS = {"ask_password": "ACKED_SSH_PASSWORD", "ask_sudo_password": "ACKED_SUDO_PASSWORD"}


class HostOptions(NamedTuple):
    """The hosts that the user named, and the arguments that name the same hosts to a child command."""

    hosts: Hosts
    arguments: tuple[str, ...]


def options(command: Callable[..., int]) -> Callable[..., int]:
    """Add the options to a command, which receives them as one argument, `hosts: HostOptions | None`.

    A password that the user types goes only into the environment, where the SSH client reads it.
    """

    @click.option("--nodes-file", type=FILE, help="Run on the hosts that this file lists.")
    @click.option("--node", multiple=True, metavar="USER@HOST:PORT", help="Run on this host (repeatable).")
    @click.option("--accept-new-host-keys", "accept", is_flag=True, help="Accept and save unknown host keys.")
    @click.option("--ask-password", is_flag=True, help="Ask for the SSH password of the hosts.")
    @click.option("--ask-sudo-password", is_flag=True, help="Ask for the sudo password of the hosts.")
    @functools.wraps(command)
    def with_hosts(*, nodes_file: Path | None, node: tuple[str, ...], accept: bool, **others: Any) -> int:
        passwords = [variable for option, variable in _PASSWORDS.items() if others.pop(option)]
        if nodes_file is None and not node:
            if accept or passwords:
                raise UsageError(NO_HOSTS)
            return command(hosts=None, **others)
        if nodes_file and node:
            raise UsageError("name the hosts by --nodes-file or by --node, not by both")
        hosts = hosts_file.load(nodes_file) if nodes_file else hosts_file.of_options(node)
        for variable in passwords:
            os.environ[variable] = click.prompt(variable, hide_input=True, err=True)
        arguments = ["--nodes-file", str(nodes_file.resolve())] if nodes_file else []
        arguments += [part for address in node for part in ("--node", address)]
        if accept:
            hosts = replace(hosts, accept_new=True)
            arguments.append("--accept-new-host-keys")
        return command(hosts=HostOptions(hosts, tuple(arguments)), **others)

    return with_hosts
