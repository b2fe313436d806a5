"""Rulings for a system whose copies are in the processes of its current members, as Galera's are."""

import pytest
from msgspec.structs import replace

from checkers.consistency.dirty_reads import DirtyReads
from checkers.durability.lost_writes import Durability
from checkers.evidence.copy_holders import count_copies
from checkers.evidence.facts import facts_of
from harness.api import Mode, Role
from harness.api.progress import StatusSample
from harness.history.operation import Outcome
from tests.support.checkers.recorded_runs import NODES, Script, ms, samples


def lost_run(*faults, alone=True, **contract):
    """Return a run that loses a write which n1 acknowledged at 3 s. The faults last until 5 s."""
    script = Script(Mode.SEMI_SYNC_MEMORY, reports=False)
    script.append(0, at=100, by="n1")
    script.append(1, at=3000, by="n1")
    for fault, targets, at in faults:
        script.injection(fault, *targets.split(), at=at, until=5000)
    script.rescue("n2", NODES)
    script.final("n2", {"list-0": [0]})
    sample = StatusSample(at_ns=ms(2500), node="n1", role=Role.PRIMARY, degraded=alone)
    run = script.run("n2", statuses=(sample,))
    return replace(
        run,
        contract=run.contract.with_copies(
            **{"quorum_shrinks": True, "kill_destroys_replica_copy": True} | contract
        ),
    )


LOST = ("disk-loss", "n1", 4000)


@pytest.mark.parametrize(
    ("faults", "fields", "ruling", "too_few_copies"),
    [
        ([("stop", "n2 n3", 1000), LOST], {}, "permitted", False),
        ([("stop", "n2 n3", 1000), LOST], {"quorum_shrinks": False}, "forbidden", True),
        ([("kill", "n2 n3", 1000), LOST], {}, "forbidden", True),
        ([("stop", "n3", 1000), LOST], {"alone": False}, "forbidden", False),
        ([("stop", "n2 n3", 1000), ("power-cut", "n1", 4000)], {}, "forbidden", False),
        ([("kill", "n2 n3", 3500), LOST], {}, "permitted", False),
        ([("kill", "n2 n3", 3500), LOST], {"kill_destroys_replica_copy": False}, "forbidden", False),
        ([("stop", "n2 n3", 3500), LOST], {}, "forbidden", False),
        ([("kill", "n1 n2 n3", 3500)], {}, "forbidden", False),
    ],
)
def test_a_loss_needs_the_writers_disk_and_the_memory_of_each_member(faults, fields, ruling, too_few_copies):
    run = lost_run(*faults, **fields)
    assert getattr(Durability().check(run).losses, ruling) == 1
    assert count_copies(facts_of(run)).too_few.any() == too_few_copies


@pytest.mark.parametrize(("first_primary", "ruling"), [("n1", "permitted"), ("n3", "unproved")])
def test_a_killed_replica_need_not_keep_a_write_that_got_no_reply(first_primary, ruling):
    """n3 is killed during the write. It had to flush the write only if it was the primary."""
    script = Script(Mode.SEMI_SYNC_MEMORY, reports=False)
    script.contract = script.contract.with_copies(quorum_shrinks=True, kill_destroys_replica_copy=True)
    script.append(0, at=100, by=first_primary)
    script.append(1, at=1000, returned=2000, by=None, outcome=Outcome.INFO)
    script.injection("kill", "n3", at=1000, until=4100)
    script.op("get", "list-0", at=3000, node="n1", value=[0, 1])
    script.injection("kill", "n1", "n2", at=4000, until=7000)
    script.injection("promote", "n3", at=5000, until=5100)
    script.final("n3", {"list-0": [0]})
    statuses = samples((0, first_primary, 1), (1250, "n1", 2), (4000, None, 2), (5250, "n3", 3))
    assert DirtyReads().check(script.run("n3", statuses=statuses)).statistics[ruling] == 1
