"""Implements `harness.api.machine.Machine` for real processes.

The work is done by `MachineService`, a part of the agent (the program that Acked runs on each host). Local
machines call the service in-process. SSH and Vagrant machines call it over SSH.

A *supervised* process is one that `start` has started, as opposed to a command of `run`.

During a *flush stall*, no flush of the machine's disk completes. Stalls are identified by keys and may overlap.
`_stalls` records how long each has lasted, and the disk stays stalled until the last one ends. An action that a
stall would block runs inside `_without_stalls`, which ends all stalls early. A stall that is requested during such
an action, or that the disk refuses, does not begin, and is reported with a duration of 0.
"""

import asyncio
import os
import signal
import stat
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, asynccontextmanager, contextmanager, nullcontext
from functools import partial
from pathlib import Path
from typing import Any

from harness.api.capabilities import Activity
from harness.api.injection import Stall
from harness.api.machine import FLUSH_FILE_SYSTEM, ClusterConfig, CommandResult, OnLine
from harness.errors import DirectoryError, NodeError
from harness.files.safe_io import create, make_directory, remove
from harness.randomness import Draws, derive
from harness.tasks import polls, run_to_completion, together
from nodes.agent.linux import files
from nodes.agent.linux.disk import LONGEST_STALL_S
from nodes.agent.linux.files import CHUNK_BYTES, MachineFiles
from nodes.agent.linux.programs import last_line
from nodes.agent.service import MachineService
from nodes.backends.exit_reasons import find_last_error, without_timestamps
from nodes.backends.flush_stalls import StallTimes
from nodes.backends.process_output import ProcessHandle, ProcessTable

_PAUSE_POLL_S = 0.07


class AgentMachine:
    """A `Machine` whose processes can be killed and paused, and that can lose its power and its disk.

    The protocols in `harness.api` document the methods. While the power is off, killing, pausing and resuming do
    nothing, and calls that need power raise NodeError.
    """

    address = ""
    directory = ""

    def __init__(self, config: ClusterConfig, service: MachineService, processes: ProcessTable) -> None:
        self.name = processes.machine
        self.service = service
        self.processes = processes
        self._limit_mb = config.log_limit_mb
        self._draws = Draws(derive(config.seed, "disk", self.name))
        self._stalls = StallTimes(time.monotonic_ns)
        self._stalling = False
        """Whether the disk has accepted a stall that must still be released."""
        self._caveat = ""
        """What else the latest stall has delayed, as a sentence for the user. It may be empty."""
        self._changing_stalls = asyncio.Lock()
        self._disk_users = 0
        """How many actions are in progress during which flushes must not be stalled."""
        self._record = partial(config.on_action, self.name)
        self._starts: dict[str, Callable[[], Awaitable[ProcessHandle]]] = {}
        """For each supervised process, a function that starts it again."""
        self._supervised: dict[str, ProcessHandle] = {}
        self._skipped: Collection[str] = ()
        """The names for which `start` starts nothing, and returns the latest process (see `skip_starts`)."""

    async def run(
        self,
        argv: Sequence[str],
        *,
        stdin: bytes = b"",
        timeout_s: float = 30.0,
        env: Mapping[str, str] | None = None,
    ) -> CommandResult:
        status, stdout, stderr = await self.service.processes.run(
            list(argv), stdin, dict(env or {}), timeout_s=timeout_s
        )
        return CommandResult(returncode=status, stdout=stdout, stderr=stderr)

    async def start(
        self,
        name: str,
        argv: Sequence[str],
        *,
        env: Mapping[str, str] | None = None,
        on_line: OnLine | None = None,
    ) -> ProcessHandle:
        await self._before_start()
        self._starts[name] = partial(self.start, name, argv, env=env, on_line=on_line)
        if name in self._skipped:
            return self._supervised[name]
        async for _ in polls(every_s=_PAUSE_POLL_S):
            if not await self.stopped():  # a new process would run although the machine is paused
                break
        process = self.processes.add(name, self.service.processes, on_line)
        self._record(f"start {name}")
        try:
            async with self._without_stalls():
                await self.service.processes.start(process.number, name, list(argv), dict(env or {}))
        except Exception:
            process.abandon()
            raise
        self._supervised[name] = process
        return process

    async def _before_start(self) -> None:
        """Prepare the machine for a new supervised process. The default does nothing."""

    def supervised(self) -> Mapping[str, ProcessHandle]:
        return dict(self._supervised)

    async def restart(self, name: str) -> None:
        if start := self._starts.get(name):
            killed = self._supervised[name]
            killed.successor = await start()

    @contextmanager
    def skip_starts(self, names: Collection[str]) -> Iterator[None]:
        self._skipped = names
        try:
            yield
        finally:
            self._skipped = ()

    async def put(self, local: Path, remote: str) -> None:
        async with self._without_stalls():
            await self.service.files.put(str(local), remote)

    async def get(self, remote: str, local: Path) -> None:
        await download(self.service.files, remote, local, limit_mb=self._limit_mb)

    async def exists(self, remote: str) -> bool:
        return await self.service.files.exists(remote)

    async def flush(self, remote: str, *, file_system: bool = False) -> None:
        if file_system:
            self._record(FLUSH_FILE_SYSTEM)
        async with self._without_stalls():
            await self.service.flush(remote, file_system=file_system)

    async def directory_of(self, user: str) -> str:
        result = await self.run(["sh", "-ec", files.CREATE_SCRIPT, "sh", user])
        if result.returncode != 0:
            raise NodeError(
                f"{self.name}: cannot create a directory for the user {user}: {last_line(result.stderr)}"
            )
        # Flush only if the directory is new. A needless flush could make the server's unflushed changes durable.
        if result.stdout:
            await self.flush(files.MOUNT_POINT)
        return f"{files.MOUNT_POINT}/{user}"

    async def alive(self) -> Collection[int]:
        return frozenset(await self.service.processes.alive())

    async def activity(self) -> Activity:
        """Implement `ShowsActivity` with the output that has arrived, and with the agent's view of /proc."""
        lines = self.processes.recent_lines()
        return Activity(
            lines={without_timestamps(line) for line in lines},
            disk=await self.service.processes.disk_activity(),
            last_error=find_last_error(lines),
        )

    async def terminate(self, name: str = "", *, by: int = signal.SIGTERM) -> None:
        # Signal 0 sends nothing, and only marks the exits as expected.
        if by:
            self._record(f"send signal {by} to {name or 'all processes'}")
        async with self._without_stalls():
            await self.service.processes.terminate(name, int(by))

    async def find_processes(self, name: str, *, kill: bool = False) -> Collection[int]:
        async with self._without_stalls() if kill else nullcontext():
            pids = frozenset(await self.service.processes.find(name, kill=kill))
        if kill and pids:
            self._record(f"kill {name}")
        return pids

    async def kill(self) -> Collection[int]:
        self._record("kill all processes")
        async with self._without_stalls():
            return frozenset(await self.service.processes.kill())

    async def pause(self) -> None:
        async with self._without_stalls():
            await self.service.processes.pause()

    async def resume(self) -> None:
        await self.service.processes.resume()

    async def stopped(self) -> bool:
        return await self.service.processes.stopped()

    async def wipe(self) -> None:
        self._before_wipe()
        async with self._without_stalls(outage=True):
            await self.service.wipe()

    async def disk_identity(self) -> str:
        return await self.service.disk_identity()

    async def rot(self, bits: int) -> int:
        async with self._without_stalls():
            return await self.service.rot(bits, self._draws.bits())

    async def rot_record(self, keys: Sequence[str]) -> str:
        async with self._without_stalls():
            return await self.service.rot_record(list(keys))

    async def cut_power(self) -> None:
        async with self._without_stalls(outage=True):
            await self.service.cut_power()

    async def restore_power(self) -> None:
        await self.service.hardware.switch_on()

    async def powered(self) -> bool:
        return await self.service.powered()

    async def stall_flushes(self, key: str) -> None:
        async def stall() -> None:
            async with self._changing_stalls:
                # None means that the stall did not begin. An empty caveat means that it did.
                caveat = None if self._disk_users else await self.service.stall_flushes()
                if caveat is None:
                    self._stalls.end(key)
                else:
                    self._stalling = True
                    self._caveat = caveat

        self._stalls.begin(key)
        await run_to_completion(stall())

    async def flushes_stalled(self, key: str) -> Stall:
        async with self._changing_stalls:
            if key in self._stalls.active and await self.service.flush_completes():
                raise NodeError(f"a flush completed on {self.name} although its flushes were stalled")
        return Stall(for_ns=min(self._stalls.lasted_ns(key), LONGEST_STALL_S * 10**9), caveat=self._caveat)

    async def release_flushes(self, key: str) -> bool:
        async with self._changing_stalls:
            was_last = self._stalls.end(key)
            if was_last and self._stalling:
                await self.service.release_flushes()
                self._stalling = False
        return was_last

    def _before_wipe(self) -> None:
        self._record("wipe the disk")
        self._starts.clear()

    @asynccontextmanager
    async def _without_stalls(self, *, outage: bool = False) -> AsyncIterator[None]:
        """End all flush stalls, and prevent new ones, during an action that a stall would block.

        Set `outage` if the action cuts the power, so that stalled flushes are not allowed to complete first.
        """
        self._disk_users += 1
        try:
            async with self._changing_stalls:
                self._stalls.interrupt()
                if self._stalling and not outage:
                    await self.service.release_flushes()
                self._stalling = False
            yield
        finally:
            self._disk_users -= 1


_FILES_AT_ONCE = 8


async def download(files: MachineFiles, remote: str, local: Path, *, limit_mb: int) -> None:
    """Copy a file or a directory from a machine, skipping links, sockets, pipes and devices.

    The machine is not trusted, so nothing is written outside `local`. A failed copy leaves no partial file. The
    copies belong to the current user, with mode 0644 if the original was world-readable and 0600 otherwise.

    Raises DirectoryError if `local` cannot be written, and NodeError if `remote` cannot be read or exceeds
    `limit_mb`. Files that were copied completely before the error are kept.
    """
    entries = iter(await files.walk(remote))
    remaining = limit_mb << 20

    async def copy(entry: Mapping[str, Any], target: Path) -> None:
        nonlocal remaining
        with ExitStack() as undo:
            undo.callback(remove, target)
            with create(target, mode=0o600) as file:
                previous_inode = None
                while chunk := await files.read(remote, entry["path"], file.tell()):
                    inode, data = chunk
                    remaining -= len(data)
                    if remaining < 0:
                        raise NodeError(f"{remote} is larger than the limit of {limit_mb} MB")
                    if file.tell() and inode != previous_inode:  # the file was replaced, so start again
                        file.seek(0)
                        file.truncate(0)
                        continue
                    previous_inode = inode
                    if file.write(data) < CHUNK_BYTES:
                        break
                else:
                    return  # the file was deleted after it was listed
                file.flush()
                os.fchmod(file.fileno(), 0o644 if entry["mode"] & stat.S_IROTH else 0o600)
                os.utime(file.fileno(), ns=(entry["modified_ns"], entry["modified_ns"]))
            undo.pop_all()

    async def work() -> None:
        for entry in entries:
            if any(part in ("", ".", "..") or "/" in part for part in entry["path"]):
                raise NodeError(f"{remote} has an entry with the unsafe name {entry['path']}")
            target = local.joinpath(*entry["path"])
            try:
                if stat.S_ISDIR(entry["mode"]):
                    make_directory(target)
                elif stat.S_ISREG(entry["mode"]):
                    await copy(entry, target)
            except OSError as error:
                raise DirectoryError(f"{target}: cannot be written: {error.strerror or error}") from error

    await together(work() for _ in range(_FILES_AT_ONCE))
