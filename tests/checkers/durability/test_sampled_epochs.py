"""Status samples prove a reused or forgotten epoch only if no correct server can have shown them."""

import pytest

from checkers.durability import sampled_epochs
from harness.analysis.grouping import group_findings
from harness.api import Failover, Mode, Role, contract_for
from harness.api.events import Medium
from harness.api.progress import StatusSample
from tests.support.checkers.durability import check
from tests.support.checkers.recorded_runs import NODES, Script, ms

RIVALS, FORGOTTEN = "durability/unique-epochs/two-primaries", "durability/unique-epochs/forgotten"
ROLES = {"P": Role.PRIMARY, "r": Role.REPLICA, "u": Role.UNKNOWN}

DOUBLE_VOTE = {"n1": "P1 P1 - - - - u1 P2", "n2": "r1 r1 u1 P2 P2 P2 u2 u2", "n3": "r1 r1 u1 u2 - u2 u2 u2"}
LOST_VOTE = {"n1": "P1 - - - - - - -", "n2": "r1 u1 u1 P2 P2 P2 P2 P2", "n3": "r1 u1 u1 u2 - u1 u1 u1"}


def quorum(*faults, contract=None):
    """Return a run without node events. Each fault is its name, its target, its start and its end."""
    script = Script(Mode.QUORUM, contract=contract, reports=False)
    script.append(1, at=1)
    script.final("n1", {"list-0": [1]})
    for fault, node, at, until in faults:
        script.injection(fault, node, at=at, until=until)
    return script


def causes(script, shown, offset=lambda epoch, at: 7):
    """Check a run. `shown` has each node's role and epoch every 250 ms, or "-" if the node did not answer."""
    statuses = [
        StatusSample(
            at_ns=ms(250 * place),
            node=node,
            role=ROLES.get(word[0]),
            epoch=(epoch := int(word[1:] or 0)),
            offset=offset(epoch, 250 * place),
        )
        for node, words in shown.items()
        for place, word in enumerate(words.split())
    ]
    return group_findings([check(script, statuses=sorted(statuses, key=lambda sample: sample.at_ns))])[1]


def keys(*arguments, **options):
    return [cause.key for cause in causes(*arguments, **options)]


def from_log(epoch, at):
    return 100 * epoch


def test_two_primaries_in_one_epoch_are_explained_with_the_preceding_crashes():
    script = quorum(("kill", "n1", 300, 1400), ("power-cut", "n3", 800, 1100), ("kill", "n2", 3000, 3100))
    (cause,) = causes(script, DOUBLE_VOTE)
    assert (cause.key, cause.verdict, cause.title) == (
        RIVALS,
        "failed",
        "epoch 2 had two primaries, n2 and n1",
    )
    assert [(line.at_ns, line.text) for line in cause.lines] == [
        (ms(300), "n1 is killed"),
        (ms(750), "n2 reports epoch 2 as the primary"),
        (ms(800), "n3 loses power"),
        (ms(1750), "n1 reports epoch 2 as the primary"),
    ]


@pytest.mark.parametrize(
    ("fault", "offset", "expected"),
    [
        ("power-cut", lambda epoch, at: 7, [RIVALS]),
        ("disk-loss", lambda epoch, at: 7, []),
        ("power-cut", from_log, []),
    ],
)
def test_the_example_in_the_modules_docstring(fault, offset, expected):
    rows = [line.split() for line in sampled_epochs.__doc__.splitlines() if line.startswith("    n")]
    shown = {row[0]: " ".join(row[1:9]) for row in rows}
    assert keys(quorum(("kill", "n1", 300, 1400), (fault, "n3", 800, 1100)), shown, offset) == expected


@pytest.mark.parametrize("fault", ["disk-loss", "bit-rot", "flush-error", "promote"])
def test_a_fault_that_may_erase_a_vote_permits_both_findings_only_afterwards(fault):
    for shown, key in ((DOUBLE_VOTE, RIVALS), (LOST_VOTE, FORGOTTEN)):
        kill = ("kill", "n1", 100, 1400)
        assert keys(quorum(kill, (fault, "n3", 800, 1100)), shown) == []
        assert keys(quorum(kill, (fault, "n3", 5000, 5100)), shown) == [key]


def test_lying_flushes_permit_a_second_vote_only_with_a_power_cut():
    lie = ("lying-flush", "n3", 100, 1200)
    assert keys(quorum(lie, ("power-cut", "n3", 800, 1100)), DOUBLE_VOTE) == []
    assert keys(quorum(lie, ("kill", "n3", 800, 1100)), DOUBLE_VOTE) == [RIVALS]


def test_a_contract_without_flushes_permits_a_second_vote_only_after_a_power_cut():
    contract = contract_for(Mode.QUORUM, NODES).with_copies(replica_storage=Medium.MEMORY)
    assert keys(quorum(("power-cut", "n3", 800, 1100), contract=contract), DOUBLE_VOTE) == []
    assert keys(quorum(("kill", "n3", 800, 1100), contract=contract), DOUBLE_VOTE) == [RIVALS]


@pytest.mark.parametrize(
    "contract",
    [
        contract_for(Mode.QUORUM, NODES).with_failover(election_terms=False),
        contract_for(Mode.QUORUM, NODES, failover=Failover.MANUAL),
        contract_for(Mode.SEMI_SYNC, NODES),
    ],
)
def test_only_election_terms_are_checked(contract):
    assert keys(quorum(contract=contract), DOUBLE_VOTE) == []


@pytest.mark.parametrize(("first", "second", "expected"), [(0, 0, []), (1, 1, []), (1, 2, [RIVALS])])
def test_an_acknowledged_write_proves_a_second_primary_unless_the_epoch_is_constant(first, second, expected):
    script = quorum()
    script.op("append", "list-0", 2, at=1050, node="n2")
    script.final("n1", {"list-0": [1, 2]}, at=11_000)
    shown = {"n1": f"r{first} P{second} - - - -", "n2": f"r{first} - - P{second} P{second} P{second}"}
    assert keys(script, shown, offset=lambda epoch, at: None) == expected


def test_an_epoch_that_is_derived_from_the_log_may_lag():
    shown = {"n1": "r1 P2 P2 - u0 u1 u1 u1", "n2": "r1 r2 u2 P2 P2 u2 u2 u2", "n3": "r1 r2 r2 r2 r2 r2 r2 r2"}
    assert keys(quorum(), shown, offset=from_log) == []
    assert keys(quorum(), shown) == [RIVALS, FORGOTTEN]


@pytest.mark.parametrize(
    "shown",
    [
        {"n1": "P1 P1 P2 r2", "n2": "r1 u2 P2 P2"},
        {"n1": "P1 P1 r2 r2", "n2": "r1 P1 P2 P2"},
        {"n1": "r1 P2 P2 - - -", "n2": "r1 r2 r2 u2 P2 u2"},
        {"n1": "r1 P2 - u0 u0 r0 r2"},
        {"n1": "r1 P2 - u1 r2 r2"},
        {"n1": "r1 P2 - u1 r2 r2 - u1 r2"},
        {"n1": "r1 u2 u3 u3 u3 u3 u3 u3 - u2 u2"},
        {"n1": "r1 r2 r2 r2 r2 r2 r2 r2 - u1 u1"},
    ],
    ids=[
        "old role",
        "old epoch",
        "lagging epoch",
        "zero at the start",
        "still loading",
        "loading twice",
        "only a candidate",
        "nothing applied",
    ],
)
def test_a_correct_server_may_show_these_statuses(shown):
    assert keys(quorum(), shown) == []


def test_a_primary_that_restarts_into_the_next_epoch_has_not_shown_an_old_role():
    shown = {"n1": "P1 P1 - - P2", "n2": "r1 u2 P2 P2 P2"}
    assert keys(quorum(("kill", "n1", 300, 900)), shown) == [RIVALS]


def test_a_replica_must_remember_an_epoch_in_which_it_applied_writes_unless_its_flushes_stalled():
    shown, offset = {"n1": "r1 r2 r2 r2 r2 r2 r2 - u1 u1"}, lambda epoch, at: max(at, 250)
    assert keys(quorum(), shown, offset) == [FORGOTTEN]
    assert keys(quorum(("flush-stall", "n1", 100, 1600)), shown, offset) == []


def test_a_voter_must_remember_its_epoch_if_the_winner_needed_the_vote():
    assert keys(quorum(("kill", "n1", 100, 3000)), LOST_VOTE) == [FORGOTTEN]
    assert keys(quorum(), LOST_VOTE | {"n1": "P1 u1 u1 u1 u1 u1 u1 u1"}) == [FORGOTTEN]
    assert keys(quorum(("kill", "n1", 600, 3000)), LOST_VOTE) == []


def test_a_candidate_may_forget_an_unsaved_epoch_in_which_it_votes_later():
    shown = {"n1": "P1 - - - - - - -", "n2": "r1 u1 u1 u1 u1 u1 P2 P2", "n3": "r1 u2 - u1 u1 u1 r2 r2"}
    assert keys(quorum(("kill", "n1", 100, 3000), ("kill", "n3", 300, 600)), shown) == []


@pytest.mark.parametrize(("shown", "expected"), [(DOUBLE_VOTE, [RIVALS]), (LOST_VOTE, [])])
def test_an_epoch_that_may_decrease_must_still_have_only_one_primary(shown, expected):
    contract = contract_for(Mode.QUORUM, NODES).with_failover(epochs_survive_restart=False)
    assert keys(quorum(("kill", "n1", 100, 1400), contract=contract), shown) == expected
