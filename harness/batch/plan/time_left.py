"""Estimates how long a batch will still take.

The runs of a matrix take between five seconds and three minutes, and their concurrency varies with the load. The
estimate therefore does not count runs. Each run has a *weight*, which is a guess of its duration, and the runs
that have ended show how many seconds a unit of weight takes on this host. The remaining work is assumed to proceed
with the average concurrency so far.

For example, after 100 s the runs have been busy for 400 s in total, and those that ended took 1.5 s per unit. A
remaining weight of 800 is then 1,200 s of work, which takes 300 s with four runs at a time.
"""

from collections.abc import Iterable

from harness.batch.plan.suite import PlannedRun
from harness.scenario import plugin_facts

_RECOVERY_S = 5.0
_INJECTION_S = 1.0
"""What a run spends beyond its plan, once and for each injection, while it waits for the cluster."""

_MOST_PRIOR_S = 200.0
"""Runs with a time limit take about as long as planned, however slow the host is, but they are among the last to
end. The pace is therefore computed as if runs with up to this weight had already ended as planned."""

_LEAST_SHARE = 0.2
"""There is no estimate until this share of the time has passed, because the first runs are not typical."""

_ENOUGH_RUNS = 100
"""After this many runs, there is an estimate even earlier."""


class TimeLeft:
    """The estimate for `count` runs. Those that are not in `planned` are assumed to be like the others.

    All times are seconds on one monotonic clock.
    """

    def __init__(self, count: int, planned: Iterable[PlannedRun] = ()) -> None:
        runs = list(planned)
        real = (run.scenario for run in runs if not plugin_facts.is_simulator(run.scenario.backend))
        self._prior_s = min(_MOST_PRIOR_S, sum(scenario.combinations_s for scenario in real))
        self._waiting = {run.name: _weight(run) for run in runs}
        self._unstarted = count
        self._running: dict[str, tuple[float, float]] = {}
        """The weight and the start of each run in progress."""
        self._first_start_s: float | None = None
        self._ended = 0
        self._ended_weight = 0.0
        self._ended_s = 0.0

    def started(self, run: PlannedRun, now_s: float) -> None:
        """Note that a run has started."""
        self._waiting.pop(run.name, None)
        self._unstarted -= 1
        self._running[run.name] = _weight(run), now_s
        if self._first_start_s is None:
            self._first_start_s = now_s

    def ended(self, name: str, seconds: float) -> None:
        """Note that a run has ended after some seconds. It does not count if it took no time."""
        weight, _ = self._running.pop(name, (0.0, 0.0))
        if weight and seconds:
            self._ended += 1
            self._ended_weight += weight
            self._ended_s += seconds

    def estimate_s(self, now_s: float) -> float | None:
        """Return the remaining time, or None if it cannot be known.

        That is so at the beginning, and after the last run has started, when the slowest run decides.
        """
        if self._first_start_s is None or not self._ended_s or self._unstarted <= 0:
            return None
        pace = (self._ended_s + self._prior_s) / (self._ended_weight + self._prior_s)
        busy_s = self._ended_s
        rests_s = [pace * weight for weight in self._waiting.values()]
        for weight, start_s in self._running.values():
            busy_s += now_s - start_s
            rests_s.append(max(0.0, pace * weight - (now_s - start_s)))
        unplanned = max(0, self._unstarted - len(self._waiting))
        work_s = sum(rests_s) + unplanned * self._ended_s / self._ended
        spent_s = now_s - self._first_start_s
        left_s = max(spent_s * work_s / busy_s, *rests_s, 0.0)
        is_early = spent_s < _LEAST_SHARE * (spent_s + left_s) and self._ended < _ENOUGH_RUNS
        return None if is_early else left_s


def _weight(run: PlannedRun) -> float:
    if run.is_ruled_out or run.protocol or plugin_facts.is_simulator(run.scenario.backend):
        return run.expected_s
    # A run with a time limit has more injections than it makes.
    injections = 0 if run.scenario.combinations_s else len(run.scenario.injections)
    return run.expected_s + _RECOVERY_S + _INJECTION_S * injections
