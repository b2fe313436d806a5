"""The black-box analysis agrees with the analysis of the simulator's node events."""

from collections import Counter
from pathlib import Path

import pytest

from checkers.durability.classification import LossStatus, ViolationKind
from harness.scenario import scenario_file
from tests.support.campaigns import black_box

pytestmark = pytest.mark.slow

PAST_FALSE_POSITIVES = sorted(Path(__file__).with_name("false_positives").iterdir())

SEEDS = range(260)

FORBIDDEN_SEEDS = [5, 57, 107, 119, 199]

INVISIBLE = {
    ViolationKind.TOO_FEW_COPIES,
    ViolationKind.VOTER_HELD,
    ViolationKind.WINNER_HELD,
    ViolationKind.HOLDER_UNHEARD,
    ViolationKind.STALE_PRIMARY,
    ViolationKind.NOT_IN_STATE,
}
"""The violations that a permitted cause of loss can hide. See docs/explanation/verdicts.md."""


@pytest.fixture(scope="module")
def compared() -> list[black_box.Comparison]:
    return [each for seed in SEEDS for each in black_box.compare(black_box.scenario(seed))]


@pytest.mark.long
def test_the_black_box_analysis_never_forbids_a_permitted_loss(compared):
    assert [(each.seed, each.false_positives) for each in compared if each.false_positives] == []


@pytest.mark.parametrize("path", PAST_FALSE_POSITIVES, ids=lambda path: path.stem)
def test_the_black_box_analysis_does_not_repeat_its_past_false_positives(path):
    assert [each.false_positives for each in black_box.compare(scenario_file.load(path))] == [(), ()]


@pytest.mark.long
def test_the_black_box_analysis_decides_nine_of_ten_lossy_runs_if_replies_name_a_node(compared):
    lossy = [each for each in compared if each.named and each.losses]
    assert len(lossy) > 40
    seeds = [each.seed for each in lossy if each.is_inconclusive]
    assert len(seeds) <= len(lossy) / 10, seeds


@pytest.mark.long
def test_the_black_box_analysis_misses_only_losses_that_it_cannot_observe(compared):
    assert set().union(*(each.missed for each in compared)) <= INVISIBLE


@pytest.mark.long
@pytest.mark.parametrize("named", [True, False])
def test_the_black_box_analysis_finds_what_it_found_before(compared, named):
    """A change of the store, its bugs or the search gives other runs. Then renew the seeds."""
    runs = [each for each in compared if each.named == named and each.seed < 200]
    agreed = (LossStatus.FORBIDDEN, LossStatus.FORBIDDEN)
    assert [each.seed for each in runs if any(loss[:2] == agreed for loss in each.losses)] == FORBIDDEN_SEEDS
    assert [each.seed for each in runs if each.missed] == [119]
    only_if_named = [177] if named else []
    assert [each.seed for each in runs if each.found] == [9, 23, 27, 37, 53, *only_if_named]


@pytest.mark.parametrize(
    ("seed", "kind"), [(930071, ViolationKind.OLDER_EPOCH), (930075, ViolationKind.STALE_PRIMARY)]
)
def test_samples_of_the_roles_reveal_a_planted_bug_in_the_fencing(seed, kind):
    named, _ = black_box.compare(black_box.scenario(seed))
    assert named.losses[LossStatus.FORBIDDEN, LossStatus.FORBIDDEN, kind]


def test_the_published_shares_count_only_losses_that_are_truly_forbidden():
    forbidden, unproved, permitted = black_box.BY_SEVERITY
    losses_of_runs = [
        {(permitted, permitted, ""): 1000},
        {(forbidden, permitted, ""): 5, (forbidden, forbidden, ""): 1},
        {(forbidden, permitted, ""): 2, (permitted, unproved, ""): 30},
    ]
    runs = [
        black_box.Comparison(seed=1, named=True, losses=Counter(losses), short=0, found=0, false_positives=())
        for losses in losses_of_runs
    ]
    assert black_box.forbidden_losses(runs) == {
        "writes": {forbidden: 1, permitted: 7},
        "runs": {forbidden: 1, permitted: 1},
    }
