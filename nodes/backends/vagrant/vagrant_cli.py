"""Runs the `vagrant` command and parses its output.

With `--machine-readable`, each line of output is a message of the form `time,target,kind,data…`. The output of
`vagrant ssh-config` is converted into an OpenSSH configuration that checks host keys.
"""

import shlex
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from msgspec import Struct

from harness.errors import NodeError
from nodes.backends.vagrant import command
from nodes.backends.vagrant.power import FRESH
from nodes.backends.vagrant.settings import VagrantSettings

_COMMA = "%!(VAGRANT_COMMA)"
_ESCAPES = (("\\n", "\n"), ("\\r", "\r"), (_COMMA, ","))

_SHOWN = frozenset({"info", "output", "success", "warn", "error"})
"""The types of `ui` message that are shown as progress. The type `detail` is too verbose."""


class Message(NamedTuple):
    """A line of machine-readable output. `target` is a machine's name, or "" for a message about all machines."""

    target: str
    kind: str
    data: tuple[str, ...]


def parse_message(line: str) -> Message | None:
    """Parse a line of Vagrant's output, or return None if it is not a message."""
    time, *rest = line.rstrip("\n").split(",")
    if not time.isdigit() or len(rest) < 2:
        return None
    target, kind, *data = (_plain(field) for field in rest)
    return Message(target, kind, tuple(data))


def progress(message: Message) -> str | None:
    """Return the text to show the user as progress, or None if the message should not be shown."""
    if message.kind != "ui" or len(message.data) < 2 or message.data[0] not in _SHOWN:
        return None
    text = message.data[1].removeprefix("==>").strip().removeprefix(f"{message.target}:").strip()
    # Skip Vagrant's long list of machine settings, whose lines begin with dashes.
    if not text or text.startswith("--"):
        return None
    first = text.splitlines()[0]
    return f"{message.target}: {first}" if message.target else first


def failure(messages: Iterable[Message]) -> str | None:
    """Return the error with which Vagrant ended, or None."""
    for message in messages:
        if message.kind == "error-exit" and len(message.data) > 1:
            return message.data[1].strip()
    return None


def states(messages: Iterable[Message]) -> Mapping[str, str]:
    """Return the state of each machine (`running`, `not_created`, …) from the messages of `vagrant status`."""
    return {
        message.target: message.data[0] for message in messages if message.kind == "state" and message.data
    }


def _plain(field: str) -> str:
    for escaped, plain in _ESCAPES:
        field = field.replace(escaped, plain)
    return field


class VagrantHost(Struct, frozen=True, kw_only=True):
    """The SSH login of one virtual machine. `keys` are the paths of its private keys."""

    name: str
    address: str
    port: int
    user: str
    keys: tuple[str, ...]

    @property
    def known_as(self) -> str:
        """The host's name in a known_hosts file."""
        return self.address if self.port == 22 else f"[{self.address}]:{self.port}"


def parse_ssh_config(text: str) -> tuple[VagrantHost, ...]:
    """Parse the output of `vagrant ssh-config`; raises NodeError."""
    blocks: list[tuple[str, dict[str, list[str]]]] = []
    for number, line in enumerate(text.splitlines(), start=1):
        try:
            keyword, *values = shlex.split(line) or [""]
        except ValueError as error:
            raise NodeError(f"`vagrant ssh-config`, line {number}: {error}: {line}") from error
        if keyword == "Host":
            blocks.append((" ".join(values), {}))
        elif keyword and blocks:
            blocks[-1][1].setdefault(keyword.lower(), []).extend(values)
    return tuple(_host(name, options) for name, options in blocks)


def render(hosts: Iterable[VagrantHost], known_hosts: Path) -> str:
    """Return an OpenSSH configuration for `hosts` that accepts only the host keys in `known_hosts`."""
    lines = []
    for host in hosts:
        lines += [
            f"Host {host.name}",
            f"  HostName {host.address}",
            f"  Port {host.port}",
            f"  User {host.user}",
            *(f'  IdentityFile "{key}"' for key in host.keys),
            "  IdentitiesOnly yes",
            "  PasswordAuthentication no",
            "  StrictHostKeyChecking yes",
            f'  UserKnownHostsFile "{known_hosts}"',
            "  LogLevel ERROR",
            "",
        ]
    return "\n".join(lines)


def render_known_hosts(hosts: Iterable[VagrantHost], keys: Mapping[str, Iterable[str]]) -> str:
    """Return the content of a known_hosts file. `keys` maps each machine's name to its public keys."""
    lines = (f"{host.known_as} {' '.join(key.split()[:2])}\n" for host in hosts for key in keys[host.name])
    return "".join(lines)


def _host(name: str, options: Mapping[str, list[str]]) -> VagrantHost:
    try:
        return VagrantHost(
            name=name,
            address=options["hostname"][0],
            port=int(options["port"][0]),
            user=options["user"][0],
            keys=tuple(options["identityfile"]),
        )
    except (KeyError, IndexError, ValueError) as error:
        raise NodeError(f"`vagrant ssh-config` does not say how to log in to {name}: {error}") from error


SILENCE_S = 1000.0
"""How long Vagrant may print nothing before Acked stops it. A normal boot can be silent for up to 900 s."""

OnProgress = Callable[[str], None]
"""Receives progress messages for the user."""


class Vagrant:
    """Runs Vagrant for the cluster in `directory`, and implements `Power`. Raises MissingError and NodeError."""

    def __init__(
        self, settings: VagrantSettings, directory: Path, inside: Callable[[], Sequence[str]]
    ) -> None:
        self._inside = inside
        self._environment = settings.environment(directory)

    async def up(self, on_progress: OnProgress) -> None:
        await self._run(["up"], on_progress)

    async def states(self) -> Mapping[str, str]:
        return states(await self._run(["status"]))

    async def ssh_hosts(self) -> Sequence[VagrantHost]:
        """Return the SSH logins. All machines must be running."""
        return parse_ssh_config(await self._output("ssh-config"))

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
        await self._run(["destroy", "--force"], on_progress)

    async def _run(
        self, arguments: Sequence[str], on_progress: OnProgress = lambda _: None
    ) -> Sequence[Message]:
        messages: list[Message] = []

        def read(line: str) -> None:
            if (message := parse_message(line)) is not None:
                messages.append(message)
                if (text := progress(message)) is not None:
                    on_progress(text)

        argv = [*self._inside(), "vagrant", *arguments, "--machine-readable"]
        status, stdout, stderr = await command.run(
            argv, silence_s=SILENCE_S, env=self._environment, on_line=read
        )
        if status != 0:
            # If a plugin is broken, Vagrant prints a Ruby backtrace, whose first line has the error.
            why = failure(messages) or (stderr.strip() or stdout.strip()).partition("\n")[0]
            raise NodeError(f"vagrant {' '.join(arguments)} failed: {why}")
        return messages

    async def _output(self, *arguments: str) -> str:
        argv, label = [*self._inside(), "vagrant", *arguments], f"vagrant {' '.join(arguments)}"
        return await command.check(argv, label=label, silence_s=SILENCE_S, env=self._environment)
