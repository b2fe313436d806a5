"""The findings of one planted bug form one group, and bugs with different causes form different groups."""

import pytest

from tests.support.campaigns.grouping import GOAL, failed_runs, largest_group

pytestmark = pytest.mark.slow

GROUPS = {
    "ack-before-local-flush": (3, "copies/ack/primary-not-flushed"),
    "half-is-a-quorum": (3, "copies/ack/replica-copy-missing"),
    "degrade-silently": (3, "copies/ack/degraded-but-not-marked"),
    "promote-the-shortest-log": (3, "durability/forbidden-loss/voter-held-the-write"),
    "lease-by-one-answer": (2, "durability/forbidden-loss/old-primary-went-on"),
    "own-epoch-forgotten-by-a-restart": (2, "durability/unique-epochs/forgotten"),
    "snapshot-without-its-offset": (3, "durability/exactly-once"),
    "transaction-in-part": (2, "durability/atomicity"),
    "compaction-past-a-replica": (10, "convergence/same-data/lacks-a-write"),
    "log-taken-anew-from-the-snapshot": (10, "truncation/keep-shared-entries"),
    "snapshot-not-flushed": (2, "retention/readable-disk"),
    "never-leave-degraded": (1, "liveness/protection-returns"),
}
"""For each bug, the number of failed runs and their key. Users keep these keys in their files."""


@pytest.mark.long
@pytest.mark.parametrize("bug", GROUPS)
def test_the_findings_of_a_bug_fall_into_its_own_group(bug, tmp_path):
    count, expected = GROUPS[bug]
    runs = failed_runs(bug, tmp_path, count)
    key, share = largest_group(runs)
    assert (len(runs), key) == (count, expected)
    assert share >= GOAL
    for cause in (cause for causes in runs for cause in causes):
        assert cause.sentence.endswith(".")
        assert 2 <= len(cause.lines) <= 7
        assert sum(line.decisive for line in cause.lines) == 1
