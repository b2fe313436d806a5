"""How fast a history is read, and in how much memory.

python -m tests.bench.bench_history [OPERATIONS]
"""

import resource
import sys
import tempfile
import time
from pathlib import Path

from harness.history.history import Invocation, Origin, Outcome, Reply
from harness.history.reader import read_recorded
from harness.history.recorder import Recorder, Spool


def peak_mb() -> float:
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024


def main() -> None:
    count = int(sys.argv[1]) if len(sys.argv) > 1 else 1_000_000
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory) / "history.jsonl"
        began = time.perf_counter()
        with Spool() as spool:
            recorder = Recorder(spool.open(path), Origin.now())
            for number in range(count):
                call = Invocation(f="append", args=(f"list-{number // 100}", number))
                id_ = recorder.call(call, process=number % 50, call_ns=number * 1000)
                recorder.returned(
                    id_,
                    Outcome.OK,
                    return_ns=number * 1000 + 500,
                    reply=Reply(node="n1", epoch=1, offset=number),
                )
        print(f"write: {count / (time.perf_counter() - began):,.0f} operations/s")
        before, began = peak_mb(), time.perf_counter()
        history = read_recorded(path)
        print(
            f"read: {count / (time.perf_counter() - began):,.0f} operations/s, +{peak_mb() - before:.0f} MB"
        )
        assert len(history) == count


if __name__ == "__main__":
    main()
