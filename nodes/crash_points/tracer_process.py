"""Runs the program `crash_tracer` for one machine, and sends it requests."""

import asyncio
import json
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from harness import interpreter
from harness.api.capabilities import Moment, Point
from harness.errors import HarnessError
from nodes.agent.linux.programs import last_line
from nodes.crash_points import crash_tracer


class TracerProcess:
    """The first request starts the program with `arguments`. If it exits, all requests raise HarnessError."""

    def __init__(self, *arguments: str) -> None:
        self._argv = interpreter.command("-m", crash_tracer.__name__, *arguments)
        self._process: asyncio.subprocess.Process | None = None
        self._answers: deque[asyncio.Future[Any]] = deque()
        self._traps: list[asyncio.Future[Moment]] = []

    def tell(self, method: str, *arguments: object, **options: object) -> asyncio.Future[Any]:
        """Call a method of `CrashTracer` without waiting for it. The program must have been started."""
        assert self._process and self._process.stdin, "the program has been started"
        answer = asyncio.get_running_loop().create_future()
        self._answers.append(answer)
        if not self._process.stdin.is_closing():
            self._process.stdin.write(json.dumps([method, arguments, options]).encode() + b"\n")
        return answer

    async def ask(self, method: str, *arguments: object, **options: object) -> Any:
        """Call a method of `CrashTracer`, and return its result."""
        if self._process is None:
            pipe = asyncio.subprocess.PIPE
            self._process = await asyncio.create_subprocess_exec(
                *self._argv, stdin=pipe, stdout=pipe, stderr=pipe, limit=1 << 22, start_new_session=True
            )
            self._reader = asyncio.create_task(self._read(self._process))
        answer = self.tell(method, *arguments, **options)
        await asyncio.wait([answer, self._reader], return_when=asyncio.FIRST_COMPLETED)
        if not answer.done():
            raise HarnessError(f"the tracer of system calls has failed: {self._reader.result()}")
        return answer.result()

    async def set_trap(
        self,
        moments: Sequence[Moment],
        count: int = 1,
        after: Moment | None = None,
        *,
        every_call: bool = False,
        seeks_damage: bool = False,
    ) -> asyncio.Future[Moment]:
        """Call `CrashTracer.set_trap`, and return a future for the moment at which the processes are frozen."""
        frozen = asyncio.get_running_loop().create_future()
        self._traps.append(frozen)
        number = len(self._traps) - 1
        await self.ask(
            "set_trap",
            number,
            moments,
            count=count,
            after=after,
            every_call=every_call,
            seeks_damage=seeks_damage,
        )
        return frozen

    async def close(self) -> None:
        """End the program, if it runs."""
        if process := self._process:
            self._process = None
            with suppress(ProcessLookupError):
                process.kill()
            await self._reader
            self._answers.clear()

    async def _read(self, process: asyncio.subprocess.Process) -> str:
        """Deliver the program's output, and return why it has exited."""
        assert process.stdout and process.stderr, "both are pipes"
        async for line in process.stdout:
            match json.loads(line):
                case {"trap": number, "frozen": [at, file, role, gap]} if not self._traps[number].done():
                    self._traps[number].set_result(Moment(Point(at), file, role, gap))
                case {"result": result}:
                    self._answers.popleft().set_result(result)
        return last_line(await process.stderr.read()) or f"exit status {await process.wait()}"
