"""How fast the sequencer executes steps, and how long one evaluation of a condition keeps the clients waiting.

python -m tests.bench.bench_steps [WRITES]
"""

import sys
import time

from harness.api.conditions import Condition, ConditionKind
from harness.api.steps import Heal, Inject, Repeat, Sleep
from harness.run.steps.conditions import evaluate
from harness.run.steps.window import Observed
from tests.support.checkers.recorded_runs import Script, ms, samples
from tests.support.fakes.steps import FakeSteps


def main() -> None:
    run = FakeSteps(Repeat((Inject("kill", "n1", "old"), Sleep(1), Heal(("old",))), 2000))
    began_s = time.process_time()
    run.execute()
    print(f"{len(run.outcomes) / (time.process_time() - began_s):,.0f} steps/s")

    count = int(sys.argv[1]) if len(sys.argv) > 1 else 100_000
    script = Script()
    for value in range(count):
        script.append(value, at=value)
    named = {"old": script.injection("partition", "n1", at=count / 2)}
    observed = Observed(script.injections, script.operations, samples((0, "n1", 1), until=count))
    for kind in (ConditionKind.ACKNOWLEDGED, ConditionKind.TRIED, ConditionKind.CAUGHT_UP):
        began_s = time.process_time()
        evaluate(Condition(kind, ("old",), since="old"), named, observed, None, ms(count))
        print(f"{kind}: {(time.process_time() - began_s) * 1000:.1f} ms for {count:,} writes")


if __name__ == "__main__":
    main()
