"""Turns the failure of a checker into a result, so that the other checkers' findings still count."""

import contextlib
import errno
import gc
import traceback
from collections.abc import Callable, Iterator

from harness.api.checker import CheckResult, Finding, RecordedRun, result_of, undecided
from harness.errors import DamagedError, SettingError, UsageError
from harness.verdict import Verdict


def guarded(name: str, check: Callable[[], CheckResult]) -> CheckResult:
    """Return a checker's result, or an error with the traceback if the checker fails.

    A lack of memory is inconclusive. SettingError passes through, because the user must fix it.
    """
    try:
        return check()
    except SettingError:
        raise
    except (DamagedError, UsageError) as error:  # bad input needs no traceback
        return result_of(name, str(error), [Finding(verdict=Verdict.ERROR, title=str(error))])
    except Exception as error:
        if ran_out(error):
            result = out_of_memory(name, error)
        else:
            summary = f"the checker failed: {type(error).__name__}: {error}"
            lines = tuple(traceback.format_exc().splitlines())
            result = result_of(name, summary, [Finding(verdict=Verdict.ERROR, title=summary, lines=lines)])
    gc.collect()  # free the failed checker's memory for the next one
    return result


@contextlib.contextmanager
def blaming_damage(run: RecordedRun) -> Iterator[None]:
    """Turn a failure into DamagedError if the run's history contains a malformed operation."""
    try:
        yield
    except SettingError:
        raise
    except (TypeError, ValueError, LookupError, AttributeError, ArithmeticError) as error:
        for operation in run.history:
            if wrong := run.workload.malformed(operation):
                raise DamagedError(f"the history is damaged: operation {operation.id}: {wrong}") from error
        raise


def ran_out(error: BaseException) -> bool:
    """Return whether an error means that this process ran out of memory."""
    match error:
        case MemoryError():
            return True
        case OSError():
            return error.errno == errno.ENOMEM
        case RuntimeError():
            return "can't start new thread" in str(error)
    return False


def out_of_memory(name: str, error: BaseException) -> CheckResult:
    """Return the inconclusive result of a check that ran out of memory."""
    return undecided(name, f"not enough memory{f': {error}' if str(error) else ''}")
