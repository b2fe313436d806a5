"""Measures the checker `transactions` on simulated databases of each isolation level.

python -m tests.bench.bench_transactions [TRANSACTIONS]
"""

import resource
import sys
import time

from checkers.consistency.transactions import RunTransactions
from tests.support.checkers.small_transactions import run_of, simulate_database

LEVELS = ("read-committed", "snapshot-isolation", "serializable", "strict-serializable")


def main() -> None:
    count = int(sys.argv[1]) if len(sys.argv) > 1 else 50_000
    for level in LEVELS:
        run = run_of(simulate_database(level, 0, count, clients=20, lists=10, length=32), level)
        began = time.process_time()
        result = RunTransactions().check(run)
        cpu_s, peak_mb = (
            time.process_time() - began,
            resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024,
        )
        print(
            f"{cpu_s:5.1f} s of CPU, peak {peak_mb:4.0f} MB: {result.verdict}, {result.summary}", flush=True
        )


if __name__ == "__main__":
    main()
