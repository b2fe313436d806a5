"""How fast a set is checked if a tenth of its elements are lost.

python -m tests.bench.bench_set [ELEMENTS]
"""

import sys
import time

from checkers.durability.lost_writes import Durability
from tests.support.checkers.recorded_runs import read_set, set_script


def main() -> None:
    count = int(sys.argv[1]) if len(sys.argv) > 1 else 100_000
    script = set_script("disk-loss n1", "power-cut n1 n2 n3")
    for element in range(2, count):
        script.op("add", "set-0", element, at=250, node="n1")
    surviving = range(count - count // 10)
    run = read_set(script, surviving, surviving, surviving)
    began_s = time.process_time()
    result = Durability().check(run)
    print(f"{count / (time.process_time() - began_s):,.0f} elements/s: {result.summary}")


if __name__ == "__main__":
    main()
