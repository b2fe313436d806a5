"""Who gets a vote, and what is durable before it is given."""

from dataclasses import replace

import pytest

from nodes.reference import effects as fx
from nodes.reference import messages as ms
from nodes.reference.primary import Primary
from nodes.reference.settings import MS, Failover, Mode
from tests.support.reference.lone_node import Lone, S, beat, beat_reply, entries, record_of

LATER = 10 * S


def ask(epoch: int, log: tuple[int, int], *, trial: bool = False) -> ms.AskVote:
    return ms.AskVote(epoch=epoch, log_epoch=log[0], log_index=log[1], trial=trial)


def vote(lone: Lone, peer: str, message: ms.AskVote, now: int = LATER) -> ms.VoteReply:
    lone.hear(peer, message, now)
    (reply,) = lone.sent(ms.VoteReply, peer)
    assert isinstance(reply, ms.VoteReply)
    return reply


@pytest.mark.parametrize(
    ("log", "granted"),
    [
        ((203, 3), True),
        ((203, 4), True),
        ((302, 1), True),
        ((203, 2), False),
        ((101, 900), False),
        ((0, 0), False),
    ],
)
def test_a_vote_is_for_a_log_at_least_as_recent(log: tuple[int, int], granted: bool) -> None:
    assert vote(Lone("n1", 101, 101, 203), "n2", ask(502, log)).granted is granted


def test_a_vote_is_saved_and_granted_only_once_per_epoch() -> None:
    lone = Lone("n1", 101)
    assert vote(lone, "n2", ask(502, (101, 1))).granted
    assert [meta.current_epoch for meta in lone.saved()] == [502]
    assert not vote(lone, "n3", ask(403, (101, 1)), 2 * LATER).granted
    assert not vote(lone, "n2", ask(502, (101, 1)), 2 * LATER).granted


def test_a_trial_vote_is_not_saved_and_binds_nobody() -> None:
    lone = Lone("n1", 101)
    assert vote(lone, "n2", ask(502, (101, 1), trial=True)).granted
    assert not lone.saved()
    assert vote(lone, "n3", ask(403, (101, 1))).granted


def test_an_epoch_belongs_to_one_candidate() -> None:
    assert "not reserved for n3" in vote(Lone("n1", 101), "n3", ask(502, (101, 1))).reason


def test_a_new_disk_has_no_vote() -> None:
    meta = fx.Meta(identity="another disk", current_epoch=101, record=record_of("n1", "n2", "n3"))
    assert "disk is new" in vote(Lone("n1", 101, meta=meta), "n2", ask(502, (101, 1))).reason


def test_a_vote_is_refused_while_the_primary_was_heard_recently() -> None:
    lone = Lone("n1", 101)
    lone.hear("n3", beat(203), LATER)
    assert "granted n3 a lease" in vote(lone, "n2", ask(502, (101, 1)), LATER + 600 * MS).reason
    assert vote(lone, "n2", ask(502, (101, 1)), LATER + 700 * MS).granted


def test_a_restarted_voter_assumes_that_it_has_just_granted_a_lease() -> None:
    lone = Lone("n1", 101, now=LATER)
    assert "before restarting" in vote(lone, "n2", ask(502, (101, 1)), LATER + 600 * MS).reason
    assert vote(lone, "n2", ask(502, (101, 1)), LATER + 700 * MS).granted


def test_a_primary_does_not_vote_while_it_holds_its_lease() -> None:
    lone = Lone("n1", 101)
    lone.elect(201, LATER)
    assert "is still the primary" in vote(lone, "n2", ask(502, (201, 2)), LATER + 590 * MS).reason
    assert vote(lone, "n2", ask(502, (201, 2)), LATER + 2 * S).granted


def test_an_old_primarys_heartbeat_is_answered_with_the_newer_epoch() -> None:
    lone = Lone("n1", 101)
    vote(lone, "n2", ask(502, (101, 1)))
    lone.hear("n3", beat(203), LATER + 1)
    (reply,) = lone.sent(ms.HeartbeatReply, "n3")
    assert reply.current_epoch == 502
    assert lone.node.core.heard_of == "n2"
    lone.hear("n3", beat(603), LATER + 2)
    assert [meta.current_epoch for meta in lone.saved()] == [603], (
        "and a new one is remembered before it is answered"
    )


def test_an_older_record_does_not_take_the_place_of_a_newer_one() -> None:
    lone = Lone("n2", 101)
    names = ("n1", "n2", "n3")
    for seq, kept in ((3, 3), (2, 3), (4, 4)):
        record = record_of(*names, epoch=201, seq=seq, in_sync=("n1",))
        lone.hear("n1", ms.Propose(epoch=201, record=ms.record_to_json(record) or {}), LATER)
        assert lone.node.core.record is not None
        assert lone.node.core.record.seq == kept
        assert [one.record_seq for one in lone.sent(ms.Recorded)] == ([seq] if seq == kept else [])
        assert [meta.record for meta in lone.saved() if meta.record == record] == (
            [record] if seq == kept else []
        )


# Candidates


def grant(epoch: int, *, trial: bool, who: str, current_epoch: int = 0) -> ms.VoteReply:
    return ms.VoteReply(
        epoch=epoch,
        trial=trial,
        granted=True,
        reason="",
        current_epoch=current_epoch,
        identity=who,
        log_epoch=0,
        log_index=0,
        vouches=True,
        record=ms.record_to_json(record_of("n1", "n2", "n3", "n4", "n5")),
    )


def test_a_candidate_holds_a_trial_first_and_counts_each_vote_once_for_its_epoch() -> None:
    lone = Lone("n1", 101, count=5, mode=Mode.QUORUM)
    lone.node.tick(LATER)
    lone.drain(LATER)
    assert {one.trial for one in lone.sent(ms.AskVote)} == {True}
    assert not lone.saved()
    lone.hear("n2", grant(201, trial=True, who="n2"), LATER)
    assert not lone.sent(ms.AskVote)
    lone.hear("n3", grant(201, trial=True, who="n3"), LATER)
    assert {one.trial for one in lone.sent(ms.AskVote)} == {False}
    assert [meta.current_epoch for meta in lone.saved()] == [201], (
        "its own vote is durable before it asks for others"
    )
    for peer in ("n2", "n3", "n4"):
        lone.hear(peer, grant(201, trial=True, who=peer), LATER)
    assert not isinstance(lone.node.role, Primary), "votes on trial do not count"
    lone.hear("n2", grant(201, trial=False, who="n2"), LATER)
    lone.hear("n2", grant(201, trial=False, who="n2"), LATER)
    lone.hear("n3", grant(101, trial=False, who="n3"), LATER)
    assert not isinstance(lone.node.role, Primary), "a vote counts once, and for its epoch"
    lone.hear("n3", grant(201, trial=False, who="n3"), LATER)
    assert isinstance(lone.node.role, Primary)


@pytest.mark.parametrize(("name", "stands"), [("n1", True), ("n2", True), ("n3", False)])
def test_the_third_site_never_stands_for_election(name: str, stands: bool) -> None:
    lone = Lone(name, 101, mode=Mode.HYBRID)
    lone.node.tick(LATER)
    lone.drain(LATER)
    assert bool(lone.sent(ms.AskVote)) is stands


def test_a_node_with_a_new_disk_does_not_stand_for_election() -> None:
    meta = fx.Meta(identity="another disk", current_epoch=101, record=record_of("n1", "n2", "n3"))
    lone = Lone("n1", 101, meta=meta)
    lone.node.tick(LATER)
    lone.drain(LATER)
    assert not lone.sent(ms.AskVote)


@pytest.mark.parametrize("promoted", [True, False])
@pytest.mark.parametrize(
    ("own", "wins"), [({"n1": "n1"}, True), ({"n1": "another disk"}, False), ({}, False)]
)
def test_a_candidate_wins_only_if_the_newest_record_lists_its_disk(
    own: dict[str, str], wins: bool, promoted: bool
) -> None:
    lone = Lone("n1", 101)
    if promoted:
        lone.node.request(1, {"op": "promote"}, LATER)
    else:
        lone.node.tick(LATER)
    newest = ms.record_to_json(replace(record_of("n2", "n3", seq=9), members={"n2": "n2", "n3": "n3", **own}))
    for trial in (True, False):
        for peer in ("n2", "n3"):
            lone.hear(peer, replace(grant(201, trial=trial, who=peer), record=newest), LATER)
    assert isinstance(lone.node.role, Primary) is wins


def test_a_new_primary_flushes_its_inherited_log_before_recording_its_epoch() -> None:
    lone = Lone("n1", 101, mode=Mode.SEMI_SYNC_MEMORY)
    lone.hear("n2", beat(202), LATER)
    (follow,) = lone.sent(ms.Follow)
    lone.hear("n2", ms.Accept(epoch=202, stream=follow.stream, common=1), LATER)
    append = ms.Append(epoch=202, stream=follow.stream, prev=1, prev_epoch=101, commit=0, echo=0)
    lone.hear("n2", append, LATER, b"".join(entries(2, 202, 202)))
    assert (lone.node.core.flushed, lone.node.core.written) == (1, 3)
    lone.node.request(1, {"op": "promote", "force": True}, LATER)
    done = lone.drain(LATER)
    flush = next(place for place, one in enumerate(done) if isinstance(one, fx.FlushNow))
    assert done[flush] == fx.FlushNow(3)
    assert flush < min(place for place, one in enumerate(done) if isinstance(one, fx.SaveMeta))
    assert lone.node.core.vouches


# Operators


def test_an_elected_node_reports_an_election_as_cause_under_manual_failover() -> None:
    lone = Lone("n1", 101, count=5, mode=Mode.QUORUM, failover=Failover.MANUAL)
    lone.node.tick(LATER)
    for trial in (True, False):
        for peer in ("n2", "n3"):
            lone.hear(peer, grant(201, trial=trial, who=peer), LATER)
    elected = [one.event for one in lone.done if isinstance(one, fx.Report) and "cause" in one.event]
    assert [event["cause"] for event in elected] == ["election"]


def test_a_force_promoted_node_stays_down_after_hearing_of_a_later_epoch() -> None:
    """It is a cluster of its own, and would win with its own vote alone."""
    lone = Lone("n1", 101, failover=Failover.MANUAL)
    lone.node.request(1, {"op": "promote", "force": True}, LATER)
    lone.drain(LATER)
    assert isinstance(lone.node.role, Primary)
    epoch = lone.node.role.epoch
    record = lone.node.role.protection.record
    lone.hear("n3", beat_reply(epoch, LATER, record, identity="n3", current_epoch=epoch + 2), LATER)
    for now in (2 * LATER, 3 * LATER):
        lone.node.tick(now)
        lone.drain(now)
        assert not isinstance(lone.node.role, Primary)


@pytest.mark.parametrize(
    ("identity", "in_sync", "why"),
    [
        ("n1", None, None),
        ("n1", ("n1", "n2"), None),
        ("n1", ("n2",), "n2 acknowledged"),
        ("other", None, "disk is new"),
    ],
)
def test_an_operator_promotes_no_node_that_lacks_acknowledged_writes_but_by_force(
    identity: str, in_sync: tuple[str, ...] | None, why: str | None
) -> None:
    meta = fx.Meta(identity=identity, current_epoch=101, record=record_of("n1", "n2", "n3", in_sync=in_sync))
    lone = Lone("n1", 101, meta=meta, mode=Mode.SYNC, failover=Failover.MANUAL, degrade_after_ns=1 * S)
    lone.node.request(1, {"op": "promote"}, LATER)
    lone.drain(LATER)
    assert isinstance(lone.node.role, Primary) is (why is None)
    assert why is None or why in lone.answers()[1]["error"]
    lone.node.request(2, {"op": "promote", "force": True}, LATER)
    lone.drain(LATER)
    assert isinstance(lone.node.role, Primary)


@pytest.mark.parametrize(
    ("voter", "degrade_after_ns", "now", "granted"),
    [("n3", 0, 2 * S, False), ("n3", 0, 60 * S, True), ("n3", S, 60 * S, False), ("n1", 0, 60 * S, False)],
)
def test_only_a_third_site_that_has_long_had_no_primary_votes_for_an_older_log(
    voter: str, degrade_after_ns: int, now: int, granted: bool
) -> None:
    lone = Lone(voter, 101, 101, mode=Mode.HYBRID, sync_set=("n1", "n2"), degrade_after_ns=degrade_after_ns)
    assert vote(lone, "n2", ask(502, (101, 1)), now).granted is granted
