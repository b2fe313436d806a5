"""Clean up your own hosts."""

import asyncio

import click

from harness import plugins
from harness.api.backend import Backend
from harness.cli import batch_options, options
from harness.cli.display import print_result
from harness.errors import UsageError
from harness.scenario import scenario
from harness.verdict import ExitCode

command = click.Group(help=__doc__)


@command.command()
@click.option(
    "--backend",
    "name",
    default=scenario.HOSTS_BACKEND,
    metavar="NAME",
    help="The backend that provides the machines.",
)
@batch_options.with_host_options
@options.as_json
def clean(*, name: str, hosts: batch_options.HostOptions | None, as_json: bool) -> int:
    """Undo all faults on the hosts, and remove Acked's processes and files."""
    if hosts is None:
        raise UsageError(batch_options.NO_HOSTS)
    backend = plugins.make(Backend, name)
    if backend.needs_hosts:
        backend = backend.on_hosts(hosts.hosts)
    if not plugins.implements(backend, Backend.clean_up):
        raise UsageError(f"the backend {name} does not use remote hosts, so there is nothing to clean up")
    errors = asyncio.run(backend.clean_up())
    result = {"hosts": [{"host": host, "error": error} for host, error in errors.items()]}
    print_result(result, (error or f"{host}: clean" for host, error in errors.items()), as_json=as_json)
    return ExitCode.ERROR if any(errors.values()) else ExitCode.PASSED
