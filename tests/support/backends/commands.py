"""A command of `Machine.run` that lasts as long as a test needs it."""

import asyncio
from collections.abc import Sequence

from harness.api import CommandResult, Machine
from harness.tasks import cancel_and_wait
from tests.support.backends.local_cluster import until

_LOOP = "while echo > ~/beat; ! rm ~/finish; do sleep 0.01; done"


async def begin_command(machine: Machine, prefix: Sequence[str] = ()) -> asyncio.Task[CommandResult]:
    """Start a command that holds a lock and matches `serverctl`. A child in another group writes to a file."""
    await machine.run(["rm", "-f", beat := f"{machine.directory}/beat"])
    argv = ["flock", f"{machine.directory}/lock", "timeout", "200", "sh", "-c", _LOOP, "serverctl"]
    command = asyncio.create_task(machine.run([*prefix, *argv], timeout_s=100))
    while not await machine.exists(beat):
        await asyncio.sleep(0.01)
    return command


async def finish_command(machine: Machine, command: asyncio.Task[CommandResult]) -> None:
    """Let the command end, and assert that it was neither killed nor paused."""
    await machine.run(["touch", f"{machine.directory}/finish"])
    assert (await command).returncode == 0


async def a_cancelled_command_ends(machine: Machine, prefix: Sequence[str] = ()) -> None:
    await cancel_and_wait(await begin_command(machine, prefix))
    if prefix:
        # Once `su` is gone, the processes of its session count as a daemon until the kernel has ended them.
        await until(lambda: _has_no_process(machine), "the end of the killed processes")
    assert not await machine.alive()
    assert (await machine.run(["flock", f"{machine.directory}/lock", "true"])).returncode == 0


async def _has_no_process(machine: Machine) -> bool:
    return not await machine.alive()
