"""The workers of a search: local processes, or a Dask cluster.

A signal, a lack of memory or a deadline can kill a worker. Another worker then repeats the call.
"""

import contextlib
import importlib
import multiprocessing
import os
import shutil
import signal
import tempfile
import threading
from collections.abc import Callable
from concurrent.futures import BrokenExecutor, Future, ProcessPoolExecutor, ThreadPoolExecutor
from multiprocessing import connection, forkserver, resource_tracker
from pathlib import Path
from typing import Any, Final, Protocol, TypeVar

from harness import interpreter
from harness.errors import HarnessError, MissingError, UsageError
from harness.extras import pip_command
from harness.run.signals import SIGNALS
from harness.scratch import Scratch, in_memory

Argument = TypeVar("Argument")
Result = TypeVar("Result")

LIVES: Final = 3
"""A call fails for good when this many workers have died while running it."""


class WorkerLostError(HarnessError):
    """Every worker that ran the call died."""


class Executor(Protocol):
    """Runs calls in other processes, in parallel. The function and its argument must be picklable."""

    @property
    def jobs(self) -> int:
        """The number of parallel calls."""

    def submit(self, call: Callable[[Argument], Result], argument: Argument) -> "Future[Result]":
        """Schedule `call(argument)`. The future raises WorkerLostError if no worker survives the call."""

    def close(self) -> None:
        """Cancel the unfinished calls and clean up."""


class LocalProcesses:
    """Worker processes on this host, with temporary files in `scratch` or by default in memory.

    One thread supervises each worker, so the death of a worker affects only that worker's call.
    """

    def __init__(self, jobs: int, *, scratch: Path | None = None) -> None:
        self.jobs = jobs
        # A plain fork would copy the locks that our threads hold, and starting a new Python is slow.
        self._context = interpreter.forkserver()
        self._context.set_forkserver_preload(["harness.search.worker"])
        _start_server()
        self._scratch = Scratch(scratch or in_memory())
        self._supervisors = ThreadPoolExecutor(jobs, thread_name_prefix="worker")
        self._own = threading.local()
        self._lock = threading.Lock()
        self._pools: dict[ProcessPoolExecutor, int] = {}
        self._closed = False

    def submit(self, call: Callable[[Argument], Result], argument: Argument) -> "Future[Result]":
        """Schedule a call in the next free worker."""
        return self._supervisors.submit(self._supervise, call, argument)

    def pids(self) -> tuple[int, ...]:
        """Return the process ids of the started workers."""
        with self._lock:
            return tuple(self._pools.values())

    def close(self) -> None:
        """Kill the workers and remove their files."""
        with self._lock:
            self._closed = True
            for pid in self._pools.values():
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
        self._supervisors.shutdown(cancel_futures=True)
        for pool in list(self._pools):
            pool.shutdown()
        self._pools.clear()
        self._scratch.close()

    def _supervise(self, call: Callable[[Argument], Result], argument: Argument) -> Result:
        for _ in range(LIVES):
            try:
                return self._pool().submit(call, argument).result()
            except BrokenExecutor:
                self._drop()
        raise WorkerLostError(f"{LIVES} workers died one after the other while running this call")

    def _pool(self) -> ProcessPoolExecutor:
        """Return this thread's worker, a pool of one process, and start it if necessary."""
        pool: ProcessPoolExecutor | None = getattr(self._own, "pool", None)
        if pool is None:
            pool = ProcessPoolExecutor(
                1, mp_context=self._context, initializer=_set_up_worker, initargs=(str(self._scratch.path),)
            )
            self._own.pool = pool
            pid = pool.submit(os.getpid).result()
            with self._lock:
                self._pools[pool] = pid
                if self._closed:
                    os.kill(pid, signal.SIGKILL)
        return pool

    def _drop(self) -> None:
        pool: ProcessPoolExecutor = self._own.pool
        self._own.pool = None
        with self._lock:
            self._pools.pop(pool, None)
            if self._closed:
                raise WorkerLostError("closed")
        pool.shutdown(wait=False)


class DaskCluster:
    """The workers of a Dask cluster. Dask's scheduler repeats a call whose worker died."""

    def __init__(self, client: Any) -> None:
        self._client = client
        self._executor = client.get_executor(pure=False)

    @classmethod
    def connect(cls, scheduler: str) -> "DaskCluster":
        """Connect to a scheduler; raises UsageError, or MissingError if Dask is not installed."""
        try:
            dask: Any = importlib.import_module("distributed")
        except ImportError as error:
            raise MissingError(f"Dask is not installed: run `{pip_command('distributed')}`") from error
        try:
            # Check the address first: a client that never connected takes 20 s to close, and prints errors.
            dask.comm.get_address_host_port(scheduler)
            client = dask.Client(scheduler, timeout=10, set_as_default=False)
        except (OSError, ValueError) as error:
            raise UsageError(f"--scheduler {scheduler}: no Dask scheduler answers there: {error}") from error
        if any(threads > 1 for threads in client.nthreads().values()):
            client.close()
            raise UsageError("--executor dask: simulations need processes: start workers with --nthreads 1")
        return cls(client)

    @property
    def jobs(self) -> int:
        """The current number of workers."""
        return max(1, len(self._client.nthreads()))

    def submit(self, call: Callable[[Argument], Result], argument: Argument) -> "Future[Result]":
        """Schedule a call on the cluster."""
        future: Future[Result] = self._executor.submit(call, argument)
        return future

    def close(self) -> None:
        """Cancel the unfinished calls and disconnect. The cluster keeps running."""
        self._executor.shutdown(wait=False)
        self._client.close()


def _start_server() -> None:
    """Start the fork server with signals blocked, so that only the main process reacts to Ctrl-C."""
    resource_tracker.ensure_running()
    before = signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)
    try:
        forkserver.ensure_running()
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def _set_up_worker(scratch: str) -> None:
    """Set up a worker to die with its parent, and to put its temporary files where the parent cleans up."""
    threading.Thread(target=_end_with_parent, args=(scratch,), daemon=True).start()
    os.environ["TMPDIR"] = scratch
    tempfile.tempdir = scratch


def _end_with_parent(scratch: str) -> None:
    parent = multiprocessing.parent_process()
    assert parent is not None, "a worker has a parent"
    connection.wait([parent.sentinel])
    shutil.rmtree(scratch, ignore_errors=True)
    os.kill(os.getpid(), signal.SIGKILL)
