"""Every election hears of every acknowledged write: by brute force over all sets of holders and voters."""

import itertools
from dataclasses import replace

import pytest

from nodes.reference.rules import Ballot, Record, degraded_index, majority, obstacle, protected_index
from nodes.reference.settings import Failover, Member, Mode, NodeSettings


def settings_of(count: int, mode: Mode, **changes: object) -> NodeSettings:
    members = tuple(Member(name=f"n{i}", host="-", port=1) for i in range(1, count + 1))
    return NodeSettings(name="n1", members=members, mode=mode, **changes)  # type: ignore[arg-type]


def record_of(settings: NodeSettings, **changes: object) -> Record:
    members = {n: n for n in settings.names}
    return Record(epoch=101, seq=1, members=members, need=majority(len(members)), **changes)  # type: ignore[arg-type]


def ballots(names: tuple[str, ...], record: Record | None) -> dict[str, Ballot]:
    return {name: Ballot(identity=name, vouches=True, record=record) for name in names}


def subsets(names: tuple[str, ...]) -> list[tuple[str, ...]]:
    return [s for size in range(len(names) + 1) for s in itertools.combinations(names, size)]


SAFE = [
    (count, mode, k)
    for count in (2, 3, 4, 5)
    for mode in (Mode.SEMI_SYNC, Mode.SYNC, Mode.QUORUM, Mode.HYBRID)
    for k in (range(1, count) if mode is Mode.SEMI_SYNC else [1])
]


@pytest.mark.parametrize(("count", "mode", "k"), SAFE)
def test_an_election_meets_every_set_of_holders(count: int, mode: Mode, k: int) -> None:
    settings = settings_of(count, mode, k=k)
    record = record_of(settings)
    elections = [s for s in subsets(settings.names) if obstacle(settings, ballots(s, record)) is None]
    assert elections, "no election is ever won"
    for primary in settings.names if mode is not Mode.HYBRID else settings.sync_set:
        for holders in subsets(settings.names):
            if primary not in holders:
                continue
            confirmed = {name: 7 for name in holders if name != primary}
            if protected_index(settings, primary, 7, confirmed) < 7:
                continue
            for heard in elections:
                assert set(heard) & set(holders), f"{heard} would not know what {holders} hold"


@pytest.mark.parametrize("count", [3, 4, 5])
def test_a_rule_with_one_vote_less_would_be_wrong(count: int) -> None:
    """The brute force above can fail: a plain majority does not meet all holders of semi-sync."""
    settings = settings_of(count, Mode.SEMI_SYNC)
    heard = settings.names[-majority(count) :]
    holders = [s for s in subsets(settings.names) if "n1" in s and len(s) == 2]
    assert any(not set(h) & set(heard) for h in holders) == (majority(count) < count - 1)


def test_after_degrading_one_of_those_in_sync_must_be_heard() -> None:
    settings = settings_of(3, Mode.SYNC)
    record = record_of(settings, in_sync=("n1",))
    assert "in sync" in str(obstacle(settings, ballots(("n2", "n3"), record)))
    assert obstacle(settings, ballots(("n1", "n3"), record)) is None
    assert degraded_index(("n1",), "n1", 9, {}) == 9
    assert degraded_index(("n1", "n2"), "n1", 9, {"n2": 4}) == 4


def test_a_new_disk_has_no_vote_until_it_is_a_member_and_no_longer_joining() -> None:
    settings = settings_of(3, Mode.QUORUM)
    record = record_of(settings)
    votes = ballots(("n1", "n2"), record) | {"n2": Ballot(identity="new", vouches=True, record=None)}
    assert "majority" in str(obstacle(settings, votes))
    members = {"n1": "n1", "n2": "new", "n3": "n3"}
    joining = Record(epoch=101, seq=2, members=members, joining="n2", need=2)
    votes = ballots(("n1",), joining) | {"n2": Ballot(identity="new", vouches=True, record=joining)}
    assert "majority" in str(obstacle(settings, votes))
    joined = Record(epoch=101, seq=3, members=members, need=2)
    votes = ballots(("n1",), joined) | {"n2": Ballot(identity="new", vouches=True, record=joined)}
    assert obstacle(settings, votes) is None


MEMORY = [(count, k) for count in (2, 3, 4, 5) for k in range(1, count)]


@pytest.mark.parametrize(("count", "k"), MEMORY)
@pytest.mark.parametrize("gave_up", [False, True])
def test_an_election_meets_a_holder_that_kept_its_copy_in_memory(count: int, k: int, gave_up: bool) -> None:
    """Whichever replicas held it, and whichever lost power; or, once it gave up on n1, it hears all others."""
    settings = settings_of(count, Mode.SEMI_SYNC_MEMORY, k=k)
    record = record_of(settings)
    replicas = settings.names[1:]
    won = 0
    for powerless, heard in itertools.product(subsets(replicas), subsets(settings.names)):
        votes = {
            name: replace(ballot, vouches=name not in powerless)
            for name, ballot in ballots(heard, record).items()
        }
        if obstacle(settings, votes, gave_up=gave_up) is not None:
            continue
        won += 1
        for holders in itertools.combinations(replicas, k):
            kept = {"n1", *holders} - set(powerless)
            assert kept & set(heard) or (gave_up and set(heard) == set(replicas))
    assert won


def test_an_election_that_waits_for_the_last_primary_names_it() -> None:
    settings = settings_of(3, Mode.SEMI_SYNC_MEMORY)
    record = replace(record_of(settings), epoch=302)
    votes = ballots(("n1", "n3"), record)
    assert obstacle(settings, votes) is None
    votes["n3"] = replace(votes["n3"], vouches=False)
    waits = obstacle(settings, votes) or ""
    assert waits.startswith(
        "waits for n2, the last primary, or more voters: has intact logs on n1, needs 2 of 3"
    )
    assert "n3 may have lost entries in a power cut" in waits


def test_the_newest_record_counts() -> None:
    settings = settings_of(3, Mode.SYNC)
    old, new = (
        record_of(settings),
        Record(epoch=201, seq=1, members=record_of(settings).members, in_sync=("n3",), need=2),
    )
    votes = ballots(("n1",), old) | ballots(("n2",), new)
    assert "n3" in str(obstacle(settings, votes))


def test_five_nodes_with_one_confirmation_need_four_logs() -> None:
    settings = settings_of(5, Mode.SEMI_SYNC)
    reason = obstacle(settings, ballots(("n2", "n3", "n4"), record_of(settings)))
    assert reason is not None and "needs 4 of 5" in reason


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"mode": Mode.SEMI_SYNC, "k": 3}, "k is 3"),
        ({"mode": Mode.SYNC, "sync_set": ("n9",)}, "n9"),
        ({"mode": Mode.HYBRID, "sync_set": ("n1",)}, "exactly two nodes"),
        ({"mode": Mode.ASYNC, "degrade_after_ns": 5}, "degrade"),
        ({"mode": Mode.SYNC, "failover": Failover.WITNESS}, "witness"),
        ({"mode": Mode.SEMI_SYNC, "give_up_after_ns": 5}, "give_up"),
        ({"mode": Mode.SEMI_SYNC_MEMORY, "failover": Failover.MANUAL, "give_up_after_ns": 5}, "give_up"),
        ({"mode": Mode.SYNC, "lease_ns": 9, "election_ns": 9}, "lease"),
    ],
)
def test_inconsistent_settings_are_refused(changes: dict[str, object], message: str) -> None:
    with pytest.raises(ValueError, match=message):
        settings_of(3, **changes)  # type: ignore[arg-type]


def test_a_mode_without_an_election_rule_wins_no_election() -> None:
    settings = settings_of(5, "remote_apply")
    with pytest.raises(AssertionError, match="remote_apply"):
        obstacle(settings, ballots(settings.names[:3], record_of(settings)))
