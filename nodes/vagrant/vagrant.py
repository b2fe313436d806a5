"""Runs Vagrant's command line, with progress and time-outs."""

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from harness.errors import NodeError
from nodes.vagrant import command, machine_readable, ssh_config
from nodes.vagrant.machine_readable import Message
from nodes.vagrant.power import FRESH
from nodes.vagrant.settings import VagrantSettings
from nodes.vagrant.ssh_config import VagrantHost

SILENCE_S = 1000.0
"""Vagrant waits silently for up to 900 s while a machine boots."""

OnProgress = Callable[[str], None]
"""Receives progress messages for the user."""


class Vagrant:
    """Vagrant for the cluster in `folder`; also a `Power` for any provider. Raises MissingError and NodeError."""

    def __init__(self, settings: VagrantSettings, folder: Path, inside: Callable[[], Sequence[str]]) -> None:
        self._inside = inside
        self._environment = settings.environment(folder)

    async def up(self, on_progress: OnProgress) -> None:
        """Create and provision missing machines, and start those that are off."""
        await self._run(["up"], on_progress)

    async def states(self) -> Mapping[str, str]:
        """Return the state of each machine: running, shutoff, not_created and so on."""
        return machine_readable.states(await self._run(["status"]))

    async def ssh_hosts(self) -> Sequence[VagrantHost]:
        """Return the SSH logins. All machines must be running."""
        return ssh_config.parse(await self._output("ssh-config"))

    async def host_keys(self, name: str) -> list[str]:
        """Read a machine's public host keys through Vagrant's own SSH."""
        return (await self._output("ssh", name, "--command", "cat /etc/ssh/ssh_host_*_key.pub")).splitlines()

    async def cut(self, name: str) -> None:
        await self._run(["halt", "--force", name])

    async def restore(self, name: str) -> None:
        await self._run(["up", "--no-provision", name])

    async def powered(self, name: str) -> bool:
        return (await self.states()).get(name) == "running"

    async def snapshot(self, name: str) -> None:
        await self._run(["snapshot", "save", "--force", name, FRESH])

    async def revert(self, name: str) -> None:
        await self._run(["snapshot", "restore", "--no-provision", name, FRESH])

    async def destroy(self, on_progress: OnProgress) -> None:
        """Remove all machines, their disks and their networks."""
        await self._run(["destroy", "--force"], on_progress)

    async def _run(
        self, arguments: Sequence[str], on_progress: OnProgress = lambda _: None
    ) -> Sequence[Message]:
        messages: list[Message] = []

        def read(line: str) -> None:
            if (message := machine_readable.parse(line)) is not None:
                messages.append(message)
                if (text := machine_readable.progress(message)) is not None:
                    on_progress(text)

        argv = [*self._inside(), "vagrant", *arguments, "--machine-readable"]
        status, stdout, stderr = await command.run(
            argv, silence_s=SILENCE_S, env=self._environment, on_line=read
        )
        if status != 0:
            # A broken plug-in ends with a Ruby backtrace, whose first line has the error.
            why = machine_readable.failure(messages) or (stderr.strip() or stdout.strip()).partition("\n")[0]
            raise NodeError(f"vagrant {' '.join(arguments)} failed: {why}")
        return messages

    async def _output(self, *arguments: str) -> str:
        argv, label = [*self._inside(), "vagrant", *arguments], f"vagrant {' '.join(arguments)}"
        return await command.check(argv, label=label, silence_s=SILENCE_S, env=self._environment)
