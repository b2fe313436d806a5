"""The harness's side of supervised processes: turns the events of a machine into logs, lines and deaths."""

import asyncio
import time
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from harness.api.machine import MACHINE, ClusterConfig, Death, OnLine
from harness.errors import NodeError
from nodes.linux.boot import KILLED
from nodes.linux.processes import Supervisor
from nodes.output import LogStream, open_log, reason_among


class ProcessHandle:
    """A supervised process (`harness.api.machine.Process`). `streams` are its standard output and error."""

    def __init__(self, name: str, number: int, supervisor: Supervisor, streams: Sequence[LogStream]) -> None:
        self.name = name
        self.number = number
        self.streams = streams
        self.watchers = 0
        """How many callers have waited for or requested the exit. If any has, the exit is not a `Death`."""
        self._supervisor = supervisor
        self._status: asyncio.Future[int] = asyncio.get_running_loop().create_future()

    @property
    def returncode(self) -> int | None:
        return self._status.result() if self._status.done() else None

    async def wait(self) -> int:
        """Wait for the exit and return the status. The last output may arrive later."""
        self.watchers += 1
        try:
            return await asyncio.shield(self._status)
        except asyncio.CancelledError:
            self.watchers -= 1
            raise

    async def stop(self, *, grace_s: float = 2.0) -> None:
        if self.returncode is None:
            self.watchers += 1
            await self._supervisor.stop(self.number, grace_s)

    def reason(self) -> str:
        """Return the line of the output that best explains the exit. A killed process explains nothing."""
        out, err = self.streams
        return err.last_line if self.returncode == KILLED else reason_among([*out.lines, *err.lines])

    def on_exit(self, status: int) -> None:
        """Record the exit status."""
        if not self._status.done():
            self._status.set_result(status)

    def abandon(self) -> None:
        """Close the log and count the process as killed, because no more events will arrive."""
        for stream in self.streams:
            stream.end()
        self.on_exit(KILLED)


class ProcessTable:
    """All processes that were started on the machine called `machine`."""

    def __init__(self, machine: str, config: ClusterConfig) -> None:
        self.machine = machine
        self._config = config
        self._folder = config.folder.resolve()
        self._processes: list[ProcessHandle] = []

    def add(self, name: str, supervisor: Supervisor, on_line: OnLine | None) -> ProcessHandle:
        """Open the log of a process that is about to start; raises NodeError if one of that name still runs."""
        config, log = self._config, self._folder / self._log(name)
        if any(process.name == name and process.returncode is None for process in self._processes):
            raise NodeError(f"{self.machine}: {name} is running already; see {log}")
        recorder = None if config.on_line is None else partial(config.on_line, self.machine)
        streams = open_log(log, recorder=recorder, on_line=on_line, limit_mb=config.log_limit_mb)
        self._processes.append(ProcessHandle(name, len(self._processes), supervisor, streams))
        return self._processes[-1]

    def on_event(self, event: Mapping[str, Any], at_ns: int | None = None) -> None:
        """Handle an event of the machine's service that arrived at `at_ns` (default: now)."""
        match event:
            case {"event": "output", "process": number, "stream": stream, "data": b""}:
                self._processes[number].streams[stream].end()
            case {"event": "output", "process": number, "stream": stream, "data": data}:
                self._processes[number].streams[stream].take(at_ns or time.monotonic_ns(), data)
            case {"event": "exit", "process": number, "status": status, "unexpected": unexpected}:
                process = self._processes[number]
                process.on_exit(status)
                if unexpected and not process.watchers:
                    self._report(process.name, status, process.reason(), self._log(process.name))
            case {"event": "lost", "text": text}:
                self._report(MACHINE, KILLED, text, "")
            case {"event": "stranger", "text": text} if self._config.on_stranger:
                self._config.on_stranger(text)

    def abandon(self) -> None:
        """Count all processes as killed, because the machine's host is gone."""
        for process in self._processes:
            process.abandon()

    def last_lines(self) -> str:
        """Return the last error output of each process, as a suffix for a message."""
        lines = ((process.name, process.streams[1].last_line) for process in self._processes)
        return "".join(f"; the last output of {name}: {line}" for name, line in lines if line)

    def _log(self, process: str) -> str:
        return f"logs/{self.machine}/{process}.log"

    def _report(self, process: str, status: int, line: str, log: str) -> None:
        if (on_death := self._config.on_death) is not None:
            now = time.monotonic_ns()
            on_death(
                Death(node=self.machine, process=process, at_ns=now, status=status, last_line=line, log=log)
            )
