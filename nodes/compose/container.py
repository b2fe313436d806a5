"""Observes one container from outside, through Docker and /proc. Nothing is installed or run in the container.

`Container` asks Docker about the container, and lists its processes. The functions after it take the pids from
that list, and read what /proc says about them.
"""

import asyncio
import re
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from nodes.agent.linux import procfs
from nodes.compose.engine import Engine
from nodes.compose.log_files import LogFiles, LogLine
from nodes.compose.project import Service

_LISTENING = 0x0A
"""The state of a listening socket in /proc/net/tcp."""

_TERMINAL_CODE = re.compile(r"\x1b(\[[0-?]*[ -/]*[@-~]|\(B)")


class Container:
    """The container of a service. All pids are those of the harness's PID namespace."""

    def __init__(self, service: Service, engine: Engine) -> None:
        self.service = service
        self.name = service.name
        self._engine = engine
        self.address = next(iter(service.addresses.values()), "")
        self.image = ""
        """The name and the ID of the image."""
        self.held_down = False
        """Whether Acked has stopped the container, and has not finished starting it again."""
        self.expects_exit = False
        """Whether Acked has stopped the container, and has not begun to start it again."""
        self.log_path = f"logs/{self.name}/container.log"
        """Where the log is saved, relative to the run's directory."""
        self.earlier_log = ""
        """The log, with timestamps, of the service's containers that have been removed."""
        self.log_files: LogFiles | None = None
        """The files to which the database logs, if its log is not in the container's output."""
        self._main_pid = 0

    def hold_down(self) -> None:
        """Record that Acked is about to stop the container."""
        self.held_down = self.expects_exit = True

    async def start(self) -> None:
        """Start the container, unless it is running. Raises NodeError."""
        self.expects_exit = False
        await self._engine.docker("start", self.service.container)
        self.held_down = False

    async def inspect(self) -> Any:
        """Return Docker's description of the container."""
        return await self._engine.inspect("container", self.service.container)

    async def processes(self) -> list[int]:
        """Return the main process and its descendants, parents first. Health checks are not among them."""
        pids = _process_tree(self._main_pid)
        if not pids and not self.held_down:  # Docker may have restarted the container
            self._main_pid = (await self.inspect())["State"]["Pid"]
            pids = _process_tree(self._main_pid)
        return pids

    async def state(self) -> str:
        """Return `running`, `finished`, `exited with status N`, or another of Docker's states or health states."""
        state = (await self.inspect())["State"]
        if state["Status"] == "exited":
            return f"exited with status {state['ExitCode']}" if state["ExitCode"] else "finished"
        health = state.get("Health", {}).get("Status", "healthy")
        return str(health if state["Status"] == "running" and health != "healthy" else state["Status"])

    async def restarts(self) -> int:
        """Return how often Docker has restarted the container after it exited."""
        return int((await self.inspect())["RestartCount"])

    async def log(self, *options: str) -> str:
        """Return the output of `docker logs` without color codes. Secrets are not masked."""
        text = await self._engine.run("docker", "logs", *options, self.service.container, merged=True)
        return _TERMINAL_CODE.sub("", text)

    async def has_rotated_log(self) -> bool:
        """Return whether the output has reached its size limit, after which Docker discards the oldest lines."""
        return await asyncio.to_thread(Path(f"{(await self.inspect())['LogPath']}.1").exists)

    async def read_log_files(self) -> Sequence[LogLine]:
        """Return all lines of `log_files` so far. Secrets are not masked."""
        if self.log_files is None:
            return ()
        pids = _process_tree(self._main_pid) if self.log_files.is_shared else ()
        await asyncio.to_thread(self.log_files.read, pids)
        return self.log_files.lines


def is_alive(pid: int) -> bool:
    """Return whether a process exists, and is not a zombie."""
    return _parent_of(pid) is not None


def program_of(pid: int) -> tuple[str, str]:
    """Return the name and the command line of a process. Both are empty if it has exited."""
    return procfs.program_name(pid), procfs.read(pid, "cmdline").replace("\0", " ")


def script_of(pid: int) -> str:
    """Return the command line of a process, followed by the shell scripts that it names."""
    words = procfs.read(pid, "cmdline").split("\0")
    texts = [" ".join(words).replace(" -c ", "\n")]
    if not words[0].endswith("sh"):
        return texts[0]
    for word in words[1:3]:
        path = Path(f"/proc/{pid}/{'root' if word.startswith('/') else 'cwd'}/{word}")
        with suppress(OSError):  # the word is not a valid file name
            if path.is_file() and path.stat().st_size < 1 << 18:
                texts.append(path.read_text(errors="replace"))
    return "\n".join(texts)


def listening_ports(pids: Collection[int]) -> set[int]:
    """Return the TCP ports on which these processes of one container listen."""
    sockets = {target for pid in pids for _, target in procfs.descriptors(pid)}
    listeners = (sock for sock in procfs.tcp_sockets(min(pids, default=0)) if sock.state == _LISTENING)
    return {sock.local[1] for sock in listeners if f"socket:[{sock.inode}]" in sockets}


def working_directory(pid: int) -> Path | None:
    """Return the working directory of a process as its container sees it, or None if the process has exited."""
    with suppress(OSError):
        return Path(f"/proc/{pid}/cwd").readlink()
    return None


def transferred_bytes(pid: int) -> int:
    """Return how many bytes a process has read and written, or 0 if it has exited."""
    return sum(map(int, re.findall(r"^[rw]char: (\d+)", procfs.read(pid, "io"), re.MULTILINE)))


def data_paths(pid: int) -> Iterator[tuple[str, int]]:
    """Yield the path and device of a server's working directory and of the files that it writes, except logs."""
    with suppress(OSError):
        directory = Path(f"/proc/{pid}/cwd")
        yield str(directory.readlink()), directory.stat().st_dev
    for link, target in procfs.descriptors(pid):
        with suppress(OSError):
            is_open_for_writing = link.lstat().st_mode & 0o200
            if is_open_for_writing and link.is_file() and not target.endswith((".log", ".err", ".csv")):
                yield target, link.stat().st_dev


def _process_tree(root: int) -> list[int]:
    """Return a live process and its live descendants, parents first."""
    parents = {}
    for pid in procfs.all_pids():
        if (parent := _parent_of(pid)) is not None:
            parents[pid] = parent
    pids = [root] if root in parents else []
    for pid in pids:  # the loop also visits the children that it appends
        pids += [child for child, parent in parents.items() if parent == pid]
    return pids


def _parent_of(pid: int) -> int | None:
    """Return the parent of a live process, or None if the process has ended."""
    # The state and the parent follow the program's name, which is in parentheses. Z and X mean that it has ended.
    fields = procfs.read(pid, "stat").rpartition(")")[2].split()
    return int(fields[1]) if fields and fields[0] not in "ZX" else None
