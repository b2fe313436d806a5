"""Runs commands and manages files as the unprivileged user of a database server.

This module also caches newly initialized data directories, because MySQL needs 12 s to create one.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence

from harness.api import (
    Machine,
    MissingError,
    NamedProcesses,
    NodeError,
    Process,
    UserDirectories,
    servers,
    sharing,
)
from harness.api.machine import OnLine

COMMAND_S = 120.0

_CANNOT_RUN = 126  # see env(1)
_ARCHIVE = "archive.tar.gz"


class ServiceAccount:
    """A user on one machine. Commands run in `home`, the user's directory on the machine's disk.

    If `rootless` is set, Acked cannot switch users, and instead maps its own user to `user` in a user namespace.
    """

    def __init__(self, machine: Machine, user: str, env: Mapping[str, str]) -> None:
        self.machine = machine
        self.home = ""
        self.rootless = False
        self._user = user
        self._env = env

    async def make_home(self) -> None:
        """Create `home` unless it exists. Call this before each start, because a disk loss deletes it."""
        if self.rootless:
            self.home = self.machine.directory
            return
        if not isinstance(self.machine, UserDirectories):
            raise MissingError(f"{self.machine.name} cannot run a server as the user {self._user}")
        self.home = await self.machine.directory_of(self._user)

    async def has(self, path: str) -> bool:
        """Return whether a path below `home` exists."""
        return await self.machine.exists(f"{self.home}/{path}")

    async def run(self, *argv: str, stdin: str = "") -> str:
        """Run a command and return its output; raises NodeError if the command fails."""
        return (await self.output(*argv, stdin=stdin.encode())).decode(errors="replace").strip()

    async def errors_of(self, *argv: str) -> str:
        """Run a command that may fail, and return its standard error in English."""
        result = await self.machine.run(self.command("LC_ALL=C", *argv), timeout_s=COMMAND_S, env=self._env)
        return result.stderr.decode(errors="replace")

    async def download(self, path: str, start: int = 0) -> bytes:
        """Return the content of a file below `home`, from the offset `start`. Raises NodeError."""
        return await servers.download(self.output, path, start)

    async def upload(self, path: str, content: bytes) -> None:
        """Write a file of any size below `home`, without flushing it."""
        await servers.upload(self.output, path, content)

    async def pack(self, path: str) -> bytes:
        """Return a file or a directory below `home` as a compressed tar file."""
        file = f"{path}.tar.gz"
        await self.run("tar", "--create", "--use-compress-program=gzip -1", f"--file={file}", path)
        archive = await self.download(file)
        await self.run("rm", file)
        return archive

    async def unpack(self, archive: bytes) -> None:
        """Extract a compressed tar file into `home`, without flushing it."""
        await self.upload(_ARCHIVE, archive)
        await self.run("tar", "--extract", "--gzip", f"--file={_ARCHIVE}")
        await self.run("rm", _ARCHIVE)

    async def write(self, path: str, text: str) -> None:
        """Write a file below `home`, without flushing it."""
        await self.run("tee", path, stdin=text)

    async def replace_data(self, source: str, *, flush: bool) -> None:
        """Replace the directory `data` with `source`. A power cut leaves the old data, the new data, or none.

        Without `flush`, this relies on the tool that created `source` to have flushed it.
        """
        if flush:
            await self.machine.flush(self.home, file_system=True)
        await self.run("rm", "-rf", "data.old")
        await self.run("mv", "--no-target-directory", "--backup=simple", "--suffix=.old", source, "data")
        await self.machine.flush(self.home)
        await self.run("rm", "-rf", "data.old")

    async def start(self, name: str, *argv: str, on_line: OnLine | None = None) -> Process:
        """Start a supervised process. `on_line` receives the lines of its standard output."""
        return await self.machine.start(name, self.command(*argv), env=self._env, on_line=on_line)

    async def kill(self, *names: str) -> None:
        """Send SIGKILL to the processes with these names, and wait until they are gone."""
        if not isinstance(self.machine, NamedProcesses):
            raise MissingError(f"{self.machine.name} cannot kill single processes")
        for name in names:
            await self.machine.find_processes(name, kill=True)

    async def output(self, *argv: str, stdin: bytes = b"") -> bytes:
        """Like `run`, but with bytes. The input and the output must each be smaller than 4 MB."""
        result = await self.machine.run(self.command(*argv), stdin=stdin, timeout_s=COMMAND_S, env=self._env)
        if result.returncode != 0:
            lines = (result.stderr or result.stdout).decode(errors="replace").splitlines()
            lines = [line for line in lines if "warning" not in line.lower()] or lines
            reason = " ".join(" ".join(lines[:4]).split()) or f"status {result.returncode}"
            if result.returncode == _CANNOT_RUN:
                reason += (
                    f" (the user {self._user} must be able to run the program: move it, for example to /opt)"
                )
            raise NodeError(f"{self.machine.name}: {argv[0]} failed: {reason}")
        return result.stdout

    def command(self, *argv: str) -> list[str]:
        """Return the argv that runs a program as the user."""
        user = ["setpriv", f"--reuid={self._user}", f"--regid={self._user}", "--clear-groups"]
        if self.rootless:
            user = ["unshare", f"--map-user={self._user}", f"--map-group={self._user}"]
        return [*user, "env", f"--chdir={self.home}", f"HOME={self.home}", *argv]


class DataDirectoryCache:
    """A cache of newly initialized data directories, as archives. All servers of a run share one instance."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()
        self._archives: dict[str, bytes] = {}

    async def make(
        self,
        account: ServiceAccount,
        directory: str,
        recipe: Sequence[str],
        initialize: Callable[[], Awaitable[object]],
    ) -> None:
        """Create `directory` in the account's home from the cache, or by calling `initialize` on a cache miss.

        `recipe` is the cache key, and must include the server's version, options and schema. Raises NodeError.
        """
        # The key includes the machine's type, so that data from an untrusted remote host is never used locally.
        key = repr((type(account.machine), directory, *recipe))
        async with self._lock:
            archive = self._archives.get(key) or sharing.recall(key)
            if not archive:
                await initialize()
                self._archives[key] = sharing.keep(key, await account.pack(directory))
                return
        await account.unpack(archive)
