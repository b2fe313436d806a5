"""A pool of child processes with deadlines, which leaves no process behind.

Each child has its own session, so the terminal's Ctrl-C reaches only the parent. The kernel kills the children
when the parent dies. The output goes to files, so the output of a hung child is not lost.
"""

import asyncio
import contextlib
import os
import shutil
import signal
import time
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from pathlib import Path

from msgspec import Struct

from harness import files, ownership
from harness.errors import AckedError, MissingError

_SETPRIV = "setpriv"
_DIE_WITH_PARENT = ("--pdeathsig", "KILL")


class Job(Struct, frozen=True, kw_only=True):
    """A command, and the files that receive its output. Jobs with the same non-empty `lane` run one at a time."""

    name: str
    argv: tuple[str, ...]
    stdout: Path
    stderr: Path
    deadline_s: float
    lane: str = ""


class JobResult(Struct, frozen=True, kw_only=True):
    """How a job ended. A negative `returncode` is a signal. `failure` says why the job could not start."""

    job: Job
    returncode: int
    seconds: float
    timed_out: bool = False
    failure: str | None = None

    @property
    def killed(self) -> bool:
        """Whether SIGKILL ended the job."""
        return self.returncode == -signal.SIGKILL

    def tail(self) -> str:
        """Return the last lines of the job's standard error, joined into one line."""
        try:
            text = self.job.stderr.read_text(errors="replace")
        except OSError:
            return ""
        return " | ".join(line.strip() for line in text.splitlines()[-5:] if line.strip())


class Pool:
    """Runs `at_once` jobs in parallel; raises MissingError if `setpriv` is not installed."""

    def __init__(self, at_once: int, *, on_start: Callable[[Job], None] = lambda job: None) -> None:
        setpriv = shutil.which(_SETPRIV)
        if setpriv is None:
            raise MissingError(f"{_SETPRIV} is not installed: apt-get install util-linux")
        self._setpriv = setpriv
        self._at_once = at_once
        self._on_start = on_start
        self._stop_signal: signal.Signals | None = None
        self._running: dict[str, asyncio.subprocess.Process] = {}

    @property
    def interrupted(self) -> bool:
        """Whether `interrupt` was called."""
        return self._stop_signal is not None

    def interrupt(self) -> None:
        """Start no more jobs, and ask the running jobs to stop. A second call kills them."""
        # Not SIGINT, which the children of a background process ignore.
        self._stop_signal = signal.SIGKILL if self.interrupted else signal.SIGTERM
        for process in self._running.values():
            _signal(process, self._stop_signal)

    async def run(self, jobs: Sequence[Job]) -> AsyncIterator[JobResult]:
        """Run the jobs and yield each result as the job ends. Jobs that an interrupt prevents yield nothing."""
        waiting, lanes = list(jobs), set[str]()
        tasks: set[asyncio.Task[JobResult]] = set()
        try:
            while waiting or tasks:
                while len(tasks) < self._at_once and (job := self._next(waiting, lanes)) is not None:
                    waiting.remove(job)
                    lanes.add(job.lane)
                    tasks.add(asyncio.create_task(self._run_job(job)))
                if not tasks:
                    return
                done, tasks = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
                lanes -= {task.result().job.lane for task in done}
                for task in done:
                    yield task.result()
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    def _next(self, waiting: Sequence[Job], lanes: Collection[str]) -> Job | None:
        """Return the first job that may be started now."""
        if self.interrupted:
            return None
        return next((job for job in waiting if not job.lane or job.lane not in lanes), None)

    async def _run_job(self, job: Job) -> JobResult:
        self._on_start(job)
        begun = time.monotonic()
        try:
            process = await self._start(job)
        except (AckedError, OSError) as error:
            return JobResult(job=job, returncode=0, seconds=time.monotonic() - begun, failure=str(error))
        timed_out = False
        self._running[job.name] = process
        try:
            if self._stop_signal is not None:  # the interrupt came during the start
                _signal(process, self._stop_signal)
            async with asyncio.timeout(job.deadline_s):
                await process.wait()
        except TimeoutError:
            timed_out = True
        finally:
            if process.returncode is None:
                _signal(process, signal.SIGKILL)
            returncode = await process.wait()
            del self._running[job.name]
        seconds = time.monotonic() - begun
        return JobResult(job=job, returncode=returncode, seconds=seconds, timed_out=timed_out)

    async def _start(self, job: Job) -> asyncio.subprocess.Process:
        with contextlib.ExitStack() as stack:
            with files.storing(job.stdout):
                stdout, stderr = (
                    stack.enter_context(ownership.claim(path).open("wb")) for path in (job.stdout, job.stderr)
                )
            return await asyncio.create_subprocess_exec(
                self._setpriv,
                *_DIE_WITH_PARENT,
                *job.argv,
                stdin=asyncio.subprocess.DEVNULL,
                stdout=stdout,
                stderr=stderr,
                start_new_session=True,
            )


def _signal(process: asyncio.subprocess.Process, number: signal.Signals) -> None:
    """Send SIGKILL to the child's whole process group, and any other signal only to the child."""
    with contextlib.suppress(ProcessLookupError):
        if number is signal.SIGKILL:
            os.killpg(process.pid, number)
        else:
            process.send_signal(number)
