"""Uses simulation to choose the scenarios that are worth running with real processes.

A real run takes seconds, and a simulated run a small fraction of that. So a simulated search runs alongside the
real runs and supplies their scenarios:

- A violated scenario is *rehearsed*: simulated a few more times with other seeds. Real machines have less exact
  timing, so they would miss a violation that depends on one millisecond.
- The scenarios that were violated most often run first on real machines, once for each violation.
- If the violations that some checkers report keep failing to recur on real machines, fewer of them get a real run.
  That leaves time for the violations that other checkers report.
- An occasional scenario without a violation also runs, because real machines may show what simulation misses.
"""

from collections import Counter, deque
from typing import Final

from msgspec.structs import replace

from harness import defaults
from harness.draws import derive
from harness.scenario.scenario import Scenario
from harness.search.attempts import Try, TryResult
from harness.search.drawn_scenarios import Aim
from harness.search.search import Search

REPEATS: Final = 4
"""The number of rehearsals of a violated scenario."""

REAL_RUNS: Final = 3
"""The maximum number of real runs of one scenario."""

PATIENCE: Final = 6
"""Each time this many real runs miss a kind of violation, it gets fewer runs: a half, a third, and so on."""

UNREHEARSED: Final = 40
"""One scenario in this many gets a real run even without a violation."""

AHEAD: Final = 4
"""Only this many scenarios, the best ones, wait for a real run."""

RATE: Final = 60.0
"""Operations per second in simulation, where each operation costs processor time."""

RECOVERY_S: Final = 10.0
"""How long a real run waits for a system that may not recover."""


class Rehearsal:
    """A source of both simulated and real tries. It reports only the real ones, at most `limit`.

    `aim` names the real machines. A real try has the seed of the simulated try that it comes from.
    """

    def __init__(self, aim: Aim, *, first: int, limit: int | None = None) -> None:
        self._aim = aim
        self._search = Search(replace(aim, machines=defaults.SIMULATOR, rate=RATE), first=first)
        self._left = limit
        self._drawn = 0
        self._again: deque[Try] = deque()
        self._rehearsals: dict[int, list[TryResult]] = {}
        self._kinds: dict[int, tuple[str, ...]] = {}
        """The checkers that reported a violation in each seed's simulation."""
        self._seen = Counter[tuple[str, ...]]()
        self._misses = Counter[tuple[str, ...]]()
        self._waiting: list[tuple[int, list[Try]]] = []
        """The queue for real runs, best first: each scenario's number of violations, and its tries."""

    def next(self) -> Try | None:
        """Return the next try. Real tries come first, then rehearsals, then new seeds."""
        if self._left == 0:
            return None
        if self._waiting:
            self._left = None if self._left is None else self._left - 1
            tries = self._waiting[0][1]
            request = tries.pop(0)
            if not tries:
                self._waiting.pop(0)
            return request
        return self._again.popleft() if self._again else self._search.next()

    def take(self, result: TryResult) -> tuple[TryResult, ...]:
        """Take the result of a try, and return the result if the run was real."""
        if result.scenario.machines == self._aim.machines:
            if result.seed in self._kinds and not result.violations:
                self._misses[self._kinds[result.seed]] += 1
            return (result,)
        if result.scenario.seed != result.seed:
            self._take_rehearsal(result)
            return ()
        for settled in self._search.take(result):
            self._drawn += 1
            if settled.violations:
                self._rehearse(settled)
            elif self._drawn % UNREHEARSED == 0:
                self._enqueue(settled.seed, 0, [settled.scenario])
        return ()

    def _rehearse(self, result: TryResult) -> None:
        seed, scenario = result.seed, result.scenario
        kind = result.checkers
        self._seen[kind] += 1
        if self._seen[kind] % (1 + self._misses[kind] // PATIENCE):
            return
        self._kinds[seed] = kind
        self._rehearsals[seed] = [result]
        for number in range(REPEATS):
            other = replace(scenario, seed=derive(seed, "rehearsal", number) >> 1)
            self._again.append(Try(seed=seed, scenario=other))

    def _take_rehearsal(self, result: TryResult) -> None:
        self._rehearsals[result.seed].append(result)
        if len(self._rehearsals[result.seed]) > REPEATS:
            violated = [each.scenario for each in self._rehearsals.pop(result.seed) if each.violations]
            self._enqueue(result.seed, len(violated), violated[:REAL_RUNS])

    def _enqueue(self, seed: int, violated: int, scenarios: list[Scenario]) -> None:
        tries = []
        for scenario in scenarios:
            rate = scenario.rate * self._aim.rate / RATE
            real = replace(scenario, machines=self._aim.machines, rate=rate, recovery_s=RECOVERY_S)
            tries.append(Try(seed=seed, scenario=real))
        self._waiting.append((violated, tries))
        self._waiting.sort(key=lambda waiting: -waiting[0])
        del self._waiting[AHEAD:]
