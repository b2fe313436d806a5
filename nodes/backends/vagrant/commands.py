"""The subcommands of `acked cluster` for virtual machines."""

import asyncio
import subprocess
import time
from typing import Any

import click

from harness.errors import UsageError
from harness.tasks import together
from harness.verdict import ExitCode
from nodes.agent.linux.programs import find
from nodes.backends.vagrant import backend, lifecycle, settings
from nodes.backends.vagrant.lifecycle import VirtualMachines
from nodes.backends.vagrant.settings import Provider

_VAGRANT = click.option(
    "--vagrant", is_flag=True, required=True, expose_value=False, help="Use Vagrant's virtual machines."
)


@click.command()
@_VAGRANT
@click.option("--nodes", type=click.IntRange(1, 99), default=3, show_default=True, help="Number of machines.")
@click.option(
    "--provider",
    type=click.Choice([provider.value for provider in Provider]),
    default=Provider.LIBVIRT.value,
    show_default=True,
    help="The hypervisor.",
)
@click.option(
    "--box",
    default="",
    metavar="BOX",
    help="The Vagrant box, as a file, a URL or a name. [default: Acked builds one]",
)
@click.option(
    "--package",
    "packages",
    multiple=True,
    metavar="NAME",
    help="Add a Debian package to the box (repeatable).",
)
@click.option(
    "--memory",
    "memory_mib",
    type=click.IntRange(min=192),
    default=settings.MEMORY_MIB,
    metavar="MIB",
    help="Memory per machine.",
)
@click.option(
    "--data-disk/--no-data-disk",
    default=True,
    help="Store the data on a second disk instead of a loop device.",
)
def up(*, nodes: int, provider: str, **choices: Any) -> int:
    """Create and start the machines, or reuse existing ones. They run until `acked cluster down`."""
    begun = time.monotonic()
    with lifecycle.lock_cluster():
        wanted = backend.prepare(nodes, click.echo, provider=Provider(provider), **choices)
        vms = lifecycle.existing()
        if vms is None or vms.settings.temporary:
            lifecycle.remove(click.echo)
        elif vms.settings != wanted:
            raise UsageError("a cluster with other settings exists: run `acked cluster down --vagrant` first")
        asyncio.run(VirtualMachines(wanted, settings.cluster_directory()).up(click.echo))
    click.echo(f"{nodes} machines are up after {time.monotonic() - begun:.0f} s")
    return ExitCode.PASSED


@click.command()
@_VAGRANT
def status() -> int:
    """Show the state of each machine. The exit code is 2 unless all are running."""
    machines = lifecycle.require()
    states = asyncio.run(machines.vagrant.states())
    for name in machines.settings.names:
        click.echo(f"{name:<4} {states.get(name, 'unknown')}")
    running = all(states.get(name) == "running" for name in machines.settings.names)
    return ExitCode.PASSED if running else ExitCode.INCONCLUSIVE


@click.command(context_settings={"ignore_unknown_options": True})
@_VAGRANT
@click.argument("name")
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
def ssh(*, name: str, arguments: tuple[str, ...]) -> int:
    """Log in to a machine, or run a command on it."""
    machines = lifecycle.require()
    if name not in machines.settings.names:
        raise UsageError(f"no machine is called {name!r}: there are {', '.join(machines.settings.names)}")
    argv = [*machines.inside(), find("ssh"), "-F", str(machines.ssh_config), name, *arguments]
    return subprocess.run(argv, check=False).returncode


@click.command()
@_VAGRANT
def reset() -> int:
    """Revert the machines to their state right after `up`."""
    machines = lifecycle.require()
    begun = time.monotonic()
    with lifecycle.lock_cluster():
        asyncio.run(together(map(machines.reset, machines.settings.names)))
    click.echo(f"{machines.settings.nodes} machines were reset in {time.monotonic() - begun:.1f} s")
    return ExitCode.PASSED


@click.command()
@_VAGRANT
def down() -> int:
    """Remove the machines with their disks and networks, if they exist."""
    with lifecycle.lock_cluster():
        click.echo("the machines are removed" if lifecycle.remove(click.echo) else "no cluster exists")
    return ExitCode.PASSED


COMMANDS = (up, status, ssh, reset, down)
