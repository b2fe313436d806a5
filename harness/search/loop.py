"""The loop that hands the tries of a search to workers, and feeds the results back."""

import time
from collections.abc import Callable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, wait
from typing import Final

from harness.search import worker
from harness.search.attempts import Try, TryResult, failed
from harness.search.executors import Executor
from harness.search.search import TrySource

AHEAD: Final = 2
"""The number of tries that are queued per worker, so that no worker waits for its next try."""

POLL_S = 0.2


def results(
    search: TrySource,
    executor: Executor,
    *,
    stop: Callable[[], bool] = lambda: False,
    known: Callable[[Try], TryResult | None] = lambda request: None,
    run: Callable[[Try], TryResult] = worker.run,
) -> Iterator[TryResult]:
    """Yield the results of a search in the order of the seeds, until the search ends or `stop` returns True.

    After `stop`, the loop still waits for the queued tries. Closing the iterator cancels them. `known` supplies
    results that were recorded earlier. `run` is the function that the workers call.
    """
    queued: dict[Future[TryResult], Try] = {}
    try:
        while True:
            while (
                len(queued) < AHEAD * executor.jobs and not stop() and (request := search.next()) is not None
            ):
                recorded = known(request)
                if recorded is not None:
                    yield from search.take(recorded)
                else:
                    queued[executor.submit(run, request)] = request
            if not queued:
                return
            done, _ = wait(queued, timeout=POLL_S, return_when=FIRST_COMPLETED)
            for future in sorted(done, key=lambda future: queued[future].seed):
                yield from search.take(_result(future, queued.pop(future)))
    finally:
        for future in queued:
            future.cancel()


def _result(future: "Future[TryResult]", request: Try) -> TryResult:
    """Return the result of a try. A lost worker gives the verdict `error`."""
    try:
        return future.result()
    except Exception as error:
        return failed(request, error)


def deadline(seconds: float | None) -> Callable[[], bool]:
    """Return a function that says whether `seconds` have passed from now. None is no limit."""
    end = None if seconds is None else time.monotonic() + seconds
    return lambda: end is not None and time.monotonic() >= end
