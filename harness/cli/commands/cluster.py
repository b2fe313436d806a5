"""Start and stop virtual machines, or clean up hosts."""

import asyncio

import click

from harness import plugins
from harness.api.backend import MachineKind
from harness.cli import batch_options, options
from harness.cli.display import print_result
from harness.errors import UsageError
from harness.scenario import scenario
from harness.verdict import ExitCode

command = click.Group(help=__doc__, commands=plugins.import_builtin("cluster-commands"))


@command.command()
@click.option("--machines", default=scenario.HOSTS_BACKEND, metavar="KIND", help="Kind of machines.")
@batch_options.with_host_options
@options.as_json
def clean(*, machines: str, hosts: batch_options.HostOptions | None, as_json: bool) -> int:
    """Heal the hosts, and remove Acked's processes and files."""
    if hosts is None:
        raise UsageError(batch_options.NO_HOSTS)
    kind = plugins.make(MachineKind, machines)
    if plugins.implements(kind, MachineKind.on_hosts):
        kind = kind.on_hosts(hosts.hosts)
    if not plugins.implements(kind, MachineKind.clean_up):
        raise UsageError(f"machines of kind {machines} leave nothing on hosts")
    errors = asyncio.run(kind.clean_up())
    result = {"hosts": [{"host": host, "error": error} for host, error in errors.items()]}
    print_result(result, (error or f"{host}: clean" for host, error in errors.items()), as_json=as_json)
    return ExitCode.ERROR if any(errors.values()) else ExitCode.PASSED
