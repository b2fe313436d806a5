"""What a search tries depends on seeds and on what earlier rounds showed, never on the order of answers."""

import random
from collections.abc import Callable

from msgspec.structs import replace

from harness.batch.coverage import overlap
from harness.batch.records import JournalEntry
from harness.batch.suite import PlannedRun, RecordingPolicy
from harness.fuzz.search import MOST_FAULTS, Search
from harness.scenario.generated import scenarios
from harness.scenario.generated.scenarios import FuzzTarget
from harness.scenario.scenario import FaultStep
from tests.support.fakes.fuzz_runs import outcome

SIZE = 10


def result_for(planned: PlannedRun) -> JournalEntry:
    """A rule by which every third seed shows something new."""
    features = (f"feature {planned.scenario.seed}",) if not planned.scenario.seed % 3 else ("the same",)
    return outcome(planned, features=features)


def run_search(
    search: Search, at_once: int, pick: Callable[[list[PlannedRun]], PlannedRun] = lambda out: out[0]
) -> tuple[list[PlannedRun], list[tuple[str, int]]]:
    """Make all tries, `at_once` at a time; `pick` says whose outcome comes next. Return the coverage too."""
    tries: list[PlannedRun] = []
    out: list[PlannedRun] = []
    while True:
        while len(out) < at_once and (planned := search.next()) is not None:
            tries.append(planned)
            out.append(planned)
        if not out:
            return tries, list(search.coverage.items())
        ready = pick(out)
        out.remove(ready)
        search.take(ready, result_for(ready))


def test_fuzzing_is_independent_of_the_number_and_speed_of_workers() -> None:
    alone = run_search(Search(FuzzTarget(), first=5, limit=60, size=SIZE), 1)
    for seed in range(5):
        draws = random.Random(seed)
        search = Search(FuzzTarget(), first=5, limit=60, size=SIZE)
        assert run_search(search, 1 + draws.randrange(30), draws.choice) == alone
    tries, _ = alone
    assert [planned.scenario.seed for planned in tries] == list(range(5, 65))


def test_scenarios_with_new_features_are_mutated_from_the_third_round_on() -> None:
    tries, _ = run_search(Search(FuzzTarget(), first=0, limit=400, size=SIZE), 4)
    fresh = [planned.scenario == scenarios.scenario(planned.scenario.seed, FuzzTarget()) for planned in tries]
    assert all(fresh[: 2 * SIZE])
    varied = fresh[2 * SIZE :].count(False) / len(fresh[2 * SIZE :])
    assert 0.3 < varied < 0.5
    assert {planned.scenario.name for planned in tries} == {f"seed-{seed}" for seed in range(400)}


def test_fuzzing_runs_at_most_two_rounds_ahead_of_its_results() -> None:
    search = Search(FuzzTarget(), first=0, size=SIZE)
    out = [search.next() for _ in range(2 * SIZE)]
    assert all(out)
    assert search.next() is None
    for planned in out[1:SIZE]:
        search.take(planned, result_for(planned))
        assert search.next() is None
    search.take(out[0], result_for(out[0]))
    assert search.next() is not None


def test_about_one_scenario_in_twenty_runs_twice() -> None:
    tries, _ = run_search(Search(FuzzTarget(), first=0, limit=1000, size=SIZE), 4)
    assert 30 <= sum(planned.recording is RecordingPolicy.COMPARE for planned in tries) <= 70


def test_a_feature_is_recorded_only_at_its_first_seed() -> None:
    search = Search(FuzzTarget(), first=1, limit=9, size=SIZE)
    entries = [search.take(planned, result_for(planned)) for planned in iter(search.next, None)]
    new = {each.summary.seed: each.features for each in entries if each.features}
    assert new == {1: ("the same",), 3: ("feature 3",), 6: ("feature 6",), 9: ("feature 9",)}
    assert search.coverage == {"the same": 1, "feature 3": 3, "feature 6": 6, "feature 9": 9}


def test_a_scenario_with_many_faults_is_not_mutated() -> None:
    many = tuple(FaultStep(fault="kill", target="primary", at_s=1.0) for _ in range(MOST_FAULTS + 1))
    search = Search(FuzzTarget(), first=0, limit=100, size=SIZE)
    while (planned := search.next()) is not None:
        found = outcome(planned, features=(f"feature {planned.scenario.seed}",))
        search.take(replace(planned, scenario=replace(planned.scenario, faults=many)), found)
        assert planned.scenario == scenarios.scenario(planned.scenario.seed, FuzzTarget())


def test_fuzzing_prefers_the_overlap_that_earlier_rounds_have_not_shown() -> None:
    def search_after(feature: str) -> list[PlannedRun]:
        search, made = Search(FuzzTarget(faults=("kill", "pause")), first=0, limit=80, size=SIZE), []
        for planned in iter(search.next, None):
            search.take(planned, outcome(planned, features=(feature,)))
            made.append(planned)
        return made

    def aimed_again(made: list[PlannedRun]) -> int:
        return sum(step.target.startswith("$") for each in made for step in each.scenario.faults)

    one, two = (search_after(overlap("kill", "pause", same)) for same in (True, False))
    assert one[: 2 * SIZE] == two[: 2 * SIZE]
    assert aimed_again(two) > aimed_again(one) + 15
