"""Measures the throughput of the protocol simulator in each mode, per second of CPU time.

python -m tests.bench.bench_protocol_sim [SCHEDULES]
"""

import sys
import time

from harness.api import Mode
from harness.api.protocol import ProtocolSearch
from nodes.protocol_sim.search import StoreSimulator


def main(schedules: int = 100) -> None:
    for seed, mode in enumerate(Mode):
        began_s = time.process_time()
        outcome = StoreSimulator().search(
            ProtocolSearch(system="reference", mode=mode, seed=seed, schedules=schedules)
        )
        took_s = time.process_time() - began_s
        assert outcome.violation is None, outcome.violation
        print(
            f"{mode:<17} {schedules / took_s:4.0f} schedules/s {outcome.elections / took_s:4.0f} elections/s "
            f"{outcome.acknowledged / took_s:5.0f} writes/s {len(outcome.reached):4} states"
        )


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
