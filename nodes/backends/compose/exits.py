"""Reports the exits of a deployment's containers, and the crashes of processes inside running containers.

Only the *servers* can cause a finding: the database nodes, their failover manager and their proxies. The exit of
any other container, such as an application that has lost its database, is a warning.
"""

import asyncio
import contextlib
import json
import re
import subprocess
import time
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from typing import NamedTuple

from msgspec.structs import replace

from harness.api import NodeError, together
from harness.api.machine import UnexpectedExit
from harness.api.server_failures import CONTAINER, is_same_crash
from harness.errors import HarnessError
from harness.tasks import cancel_and_wait
from nodes.agent.linux import shortages
from nodes.backends.compose.container import Container
from nodes.backends.compose.engine import Engine
from nodes.backends.exit_reasons import (
    FATAL_SIGNALS,
    NEARBY_LINES,
    REPORT_LINES,
    explain_crash_report,
    find_child_crash,
    find_crash,
    find_exit_reason,
    find_reported_status,
)

_RECENT_LINES = 300
"""How many lines are searched for the reason of an exit. A crash report can follow the line that explains it."""

_RELOAD_SIGNALS = ("1", "10", "12")
"""SIGHUP, SIGUSR1 and SIGUSR2, with which `docker kill` does not request an exit."""

_SHOWN_CHARACTERS = 1 << 10


class LogLine(NamedTuple):
    """A line of a container's log. `at_ns` is the time since the Unix epoch."""

    at_ns: int
    text: str


class _Ending(NamedTuple):
    """The end of a container's main process. `at_ns` is the time since the Unix epoch."""

    container: Container
    at_ns: int
    status: int
    requested: bool
    out_of_memory: bool


class ExitWatch:
    """Follows Docker's events. `servers` maps the container of each server to the node under which it is reported.

    `intended` contains the regular expressions with which the deployment declares its intended exits.
    """

    def __init__(
        self,
        engine: Engine,
        containers: Mapping[str, Container],
        servers: Mapping[str, str],
        *,
        intended: Sequence[str],
        mask: Callable[[str], str],
        report: Callable[[UnexpectedExit], None],
    ) -> None:
        self.servers = servers
        self.exits = defaultdict[str, list[UnexpectedExit]](list)
        """The unexpected exits of each server's container, with times of the monotonic clock."""
        self._engine = engine
        self._containers = containers
        self._intended = intended
        self._mask = mask
        self._report = report
        self._began_ns = time.time_ns()
        self._examined_ns = dict.fromkeys(containers, self._began_ns)
        """The time up to which each log has been searched."""
        self._endings = asyncio.Queue[_Ending]()
        # Reading a log takes time, and an event must be seen while Acked still expects the exit.
        self._tasks = (asyncio.create_task(self._read_events()), asyncio.create_task(self._examine_endings()))

    async def close(self) -> None:
        """Stop following the events."""
        await together(map(cancel_and_wait, self._tasks))

    async def drain(self) -> None:
        """Wait until all exits that Docker has announced are reported. Raises HarnessError."""
        joined = asyncio.create_task(self._endings.join())
        try:
            await asyncio.wait((joined, *self._tasks), return_when=asyncio.FIRST_COMPLETED)
        finally:
            joined.cancel()
        for task in self._tasks:
            if task.done():
                error = None if task.cancelled() else task.exception()
                reason = error or "`docker events` has ended"
                raise HarnessError(f"Acked could not observe the exits of the containers: {reason}")

    async def report_inner_crashes(self) -> None:
        """Search the logs of the running servers for crashed processes that have not been reported yet."""
        for name in self.servers:
            now_ns = time.time_ns()
            is_running = await self._containers[name].processes()
            await self.drain()
            if is_running:
                self._report_inner_crash(name, await self._read_log(name, now_ns))

    async def recent_lines(self, name: str) -> list[str]:
        """Return the end of a container's log, without empty lines. Secrets are not masked."""
        log = await self._containers[name].log(f"--tail={_RECENT_LINES}")
        return [line for line in log.splitlines() if line.strip()]

    def quote(self, line: str) -> str:
        """Return a line of a server without secrets and control characters, and with a limited length."""
        text = " ".join(self._mask(line).split())[:_SHOWN_CHARACTERS]
        return "".join(letter if letter.isprintable() else "?" for letter in text)

    def is_intended(self, line: str) -> bool:
        """Return whether the deployment declares that a server exits with this line."""
        return any(re.search(pattern, line) for pattern in self._intended)

    async def _read_events(self) -> None:
        filters = (f"--filter=event={name}" for name in ("start", "kill", "oom", "die"))
        events = await asyncio.create_subprocess_exec(
            *("docker", "events", f"--since={_docker_time(self._began_ns)}", "--format={{json .}}", *filters),
            stdout=subprocess.PIPE,
            env=self._engine.environment,
        )
        assert events.stdout, "the output is a pipe"
        try:
            await self._queue_endings(events.stdout)
        finally:
            with contextlib.suppress(ProcessLookupError):
                events.kill()
            await events.wait()

    async def _queue_endings(self, stream: asyncio.StreamReader) -> None:
        by_engine_name = {container.service.container: container for container in self._containers.values()}
        since_start = defaultdict[str, set[str]](set)
        async for line in stream:
            event = json.loads(line)
            attributes = event["Actor"]["Attributes"]
            container = by_engine_name.get(attributes.get("name"))
            if container is None or attributes.get("signal") in _RELOAD_SIGNALS:
                continue
            actions = since_start[container.name]
            actions.add(event["Action"])
            if event["Action"] == "start":
                actions.clear()
            elif event["Action"] == "die":
                requested = container.expects_exit or "kill" in actions
                status = int(attributes["exitCode"])
                self._endings.put_nowait(
                    _Ending(container, event["timeNano"], status, requested, "oom" in actions)
                )

    async def _examine_endings(self) -> None:
        while True:
            ending = await self._endings.get()
            try:
                await self._examine(ending)
            except NodeError:
                if not ending.requested:  # otherwise, Acked has removed the container and its log
                    raise
            finally:
                self._endings.task_done()

    async def _examine(self, ending: _Ending) -> None:
        name = ending.container.name
        if ending.requested and name not in self.servers:
            return
        log = await self._read_log(name, ending.at_ns)
        lines = [line.text for line in log[-_RECENT_LINES:]]
        # Docker reports a signal as a shell does.
        status = 128 - ending.status if ending.status - 128 in FATAL_SIGNALS else ending.status
        crashed_by = find_crash(lines, status)
        if name in self.servers and not crashed_by:
            self._report_inner_crash(name, log)
        if ending.requested and not crashed_by:
            return
        reason = find_exit_reason(lines, may_have_crashed=bool(crashed_by))
        if not crashed_by:
            reason = next(filter(self.is_intended, lines[-NEARBY_LINES:]), reason)
        unexpected = replace(
            self._describe(name, ending.at_ns, status, reason),
            crashed_by=crashed_by,
            shortage=self._measure_shortage(ending),
        )
        if name in self.servers:
            self.exits[name].append(unexpected)
            self._report(unexpected)
        else:
            asyncio.get_running_loop().call_exception_handler({"message": unexpected.description})

    def _measure_shortage(self, ending: _Ending) -> str:
        if ending.out_of_memory or shortages.lacks_memory():
            return "a lack of memory"
        return "a lack of disk space" if shortages.is_full(self._engine.directory) else ""

    def _report_inner_crash(self, name: str, log: Sequence[LogLine]) -> None:
        texts = [line.text for line in log]
        previous = None
        for index, line in enumerate(log):
            report = texts[index : index + REPORT_LINES]
            fatal_signal = find_child_crash(line.text.encode())
            status = -fatal_signal if fatal_signal else find_reported_status(report)
            if status is None:
                continue
            before = texts[max(0, index - NEARBY_LINES) : index]
            crashed_by, reason = explain_crash_report(before, report, status)
            crash = replace(
                self._describe(name, line.at_ns, status, reason), crashed_by=crashed_by, child=True
            )
            # The server, its signal handler and its shell may each report the same crash.
            if previous is None or not is_same_crash(previous, crash):
                self._report(crash)
                previous = crash

    def _describe(self, name: str, at_ns: int, status: int, reason: str) -> UnexpectedExit:
        return UnexpectedExit(
            node=self.servers.get(name, name),
            process=CONTAINER,
            at_ns=at_ns - time.time_ns() + time.monotonic_ns(),
            status=status,
            last_line=self.quote(reason),
            log=self._containers[name].log_path,
        )

    async def _read_log(self, name: str, until_ns: int) -> list[LogLine]:
        """Return the lines up to `until_ns` that no earlier call has returned."""
        since_ns = self._examined_ns[name]
        self._examined_ns[name] = max(since_ns, until_ns)
        period = (f"--since={_docker_time(since_ns)}", f"--until={_docker_time(until_ns)}")
        log = await self._containers[name].log("--timestamps", *period)
        lines = []
        for line in log.splitlines():
            timestamp, _, text = line.partition(" ")
            with contextlib.suppress(
                ValueError
            ):  # the rest of a line with a carriage return has no timestamp
                if text.strip():
                    lines.append(LogLine(int(datetime.fromisoformat(timestamp).timestamp() * 1e9), text))
        return lines


def _docker_time(at_ns: int) -> str:
    seconds, nanoseconds = divmod(at_ns, 10**9)
    return f"{seconds}.{nanoseconds:09}"
