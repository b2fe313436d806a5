"""Backs up and restores a server whose tools write a backup to a path, and restore it from there.

The path is in a temporary directory on the node's disk. A tool may create a file or a directory there. The backup
that Acked keeps is a compressed tar file of it.
"""

import asyncio
import contextlib
import re
from collections.abc import AsyncIterator, Callable, Hashable, Mapping, Sequence
from functools import partial

from harness import api
from harness.api.servers import download, output_of, upload
from harness.tasks import cancel_and_wait

Command = Callable[[str], Sequence[str]]
"""Receives the path of the backup on the node, and returns the command that writes or reads it."""

_TOOL_S = 90.0
_POLL_S = 0.25
_QUOTED_CHARACTERS = 300
_BACKUP = "backup"
_ARCHIVE = "backup.tar.gz"


async def take(machine: api.Machine, command: Command, *, env: Mapping[str, str] | None = None) -> bytes:
    """Run a backup tool next to a running server, and return the backup. Raises NodeError."""
    async with _temporary_directory(machine) as directory:
        argv = command(f"{directory}/{_BACKUP}")
        result = await _run_while_server_runs(machine, argv, env)
        if result.returncode != 0:
            raise api.NodeError(describe_failure(machine, argv, result))
        if not await machine.exists(f"{directory}/{_BACKUP}"):
            raise api.NodeError(f"{machine.name}: {argv[0]} exited with status 0, but wrote no backup")
        await _tar(machine, directory, "--create", _BACKUP)
        return await download(partial(output_of, machine), f"{directory}/{_ARCHIVE}")


async def restore(
    machine: api.Machine,
    backup: bytes,
    command: Command,
    *,
    rejections: Sequence[str],
    env: Mapping[str, str] | None = None,
) -> None:
    """Run a restore tool on a result of `take`, and flush the disk. The node's server must be down.

    Raises OperationFailed if the tool fails with a line that matches one of the regular expressions `rejections`.
    Any other failure raises NodeError, because its cause may be a full disk or a mistake in the command.
    """
    async with _temporary_directory(machine) as directory:
        await upload(partial(output_of, machine), f"{directory}/{_ARCHIVE}", backup)
        await _tar(machine, directory, "--extract")
        argv = command(f"{directory}/{_BACKUP}")
        result = await machine.run(argv, timeout_s=_TOOL_S, env=env)
    if result.returncode != 0:
        for line in _lines(result):
            if any(re.search(pattern, line) for pattern in rejections):
                raise api.OperationFailed(f"{argv[0]} rejected the backup: {line[:_QUOTED_CHARACTERS]}")
        raise api.NodeError(describe_failure(machine, argv, result))
    await machine.flush(machine.directory, file_system=True)


def describe_failure(machine: api.Machine, argv: Sequence[str], result: api.CommandResult) -> str:
    """Return one line about a tool that has failed, with the last line of its output."""
    lines = _lines(result)
    reason = f": {lines[-1][:_QUOTED_CHARACTERS]}" if lines else ""
    return f"{machine.name}: {argv[0]} exited with status {result.returncode}{reason}"


class Epochs:
    """Keeps `NodeStatus.epoch` increasing, although each restored cluster counts its epochs from the beginning.

    For example, a cluster has reached epoch 7 when it is restored. Epoch 2 of the new cluster then counts as 9.
    """

    def __init__(self) -> None:
        self._highest = 0
        self._bases: dict[Hashable, int] = {}

    def convert(self, cluster: Hashable, epoch: int) -> int:
        """Return the epoch to report for a server's own one. `cluster` must change with each restore."""
        if epoch <= 0:
            return epoch
        converted = self._bases.setdefault(cluster, self._highest) + epoch
        self._highest = max(self._highest, converted)
        return converted


async def _run_while_server_runs(
    machine: api.Machine, argv: Sequence[str], env: Mapping[str, str] | None
) -> api.CommandResult:
    """Run a tool, but end it if the server is down. A tool such as etcdctl would wait for the server forever."""
    tool = asyncio.create_task(machine.run(argv, timeout_s=_TOOL_S, env=env))
    try:
        while True:
            is_up = bool(await machine.alive())
            # A tool that has noticed the crash gets the time to report its own result.
            await asyncio.wait({tool}, timeout=_POLL_S)
            if tool.done():
                return tool.result()
            if not is_up:
                raise api.NodeError(f"{machine.name} went down during the backup")
    finally:
        await cancel_and_wait(tool)


@contextlib.asynccontextmanager
async def _temporary_directory(machine: api.Machine) -> AsyncIterator[str]:
    output = await output_of(machine, "mktemp", "--directory", f"{machine.directory}/backup.XXXXXX")
    directory = output.decode().removesuffix("\n")
    try:
        yield directory
    finally:
        with contextlib.suppress(api.NodeError):  # a fault has cut the power, or has made the disk fail
            await output_of(machine, "rm", "-rf", directory)


async def _tar(machine: api.Machine, directory: str, *arguments: str) -> None:
    options = ("--use-compress-program=gzip -1", f"--file={directory}/{_ARCHIVE}", f"--directory={directory}")
    await output_of(machine, "tar", *options, *arguments)


def _lines(result: api.CommandResult) -> list[str]:
    output = b"\n".join((result.stdout, result.stderr)).decode(errors="replace")
    return [line.strip() for line in output.splitlines() if line.strip()]
