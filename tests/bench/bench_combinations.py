"""How long it takes to plan the runs of `combinations`, which every complete matrix does for each mode.

python -m tests.bench.bench_combinations

The first plan of a mode also lists the table's combinations. The later ones reuse that list.
"""

import time

from harness.api import Mode
from harness.api.steps import rounds_in
from harness.scenario.builtin.planning import plan_combinations
from harness.scenario.scenario import Scenario


def main() -> None:
    plan_combinations(Scenario(name="imports", mode=Mode.ASYNC), seed=1)
    for limit_s in (60, 60, 600, 6000):
        began_s = time.process_time()
        runs = plan_combinations(Scenario(name="x", mode=Mode.QUORUM, combinations_s=limit_s), seed=1)
        count = sum(len(rounds_in(run.scenario.steps)) for run in runs)
        print(f"{limit_s:>5} s: {count:>5} rounds in {time.process_time() - began_s:.3f} s of CPU time")


if __name__ == "__main__":
    main()
