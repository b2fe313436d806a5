"""What a replica confirms, what it shows, and what becomes of a divergent end of its log."""

from typing import Any

import pytest

from nodes.reference import effects as fx
from nodes.reference import messages as ms
from nodes.reference.requests import status
from nodes.reference.settings import MS, Failover, Mode
from nodes.reference.state import KeyValueState
from tests.support.reference.lone_node import Lone, S, beat, entries, record_of

NOW = 10 * S


def following(*epochs: int, common: int | None = None, **changes: Any) -> tuple[Lone, int]:
    """A replica n1 of the primary n2 in epoch 202, fed from `common` on; returns its stream's number too."""
    lone = Lone("n1", *epochs, **changes)
    lone.hear("n2", beat(202), NOW)
    (follow,) = lone.sent(ms.Follow)
    accept = ms.Accept(epoch=202, stream=follow.stream, common=len(epochs) if common is None else common)
    lone.hear("n2", accept, NOW)
    return lone, follow.stream


def append(
    lone: Lone, stream: int, prev: tuple[int, int], *epochs: int, commit: int = 0, echo: int = 0
) -> None:
    message = ms.Append(epoch=202, stream=stream, prev=prev[1], prev_epoch=prev[0], commit=commit, echo=echo)
    lone.hear("n2", message, NOW, b"".join(entries(prev[1] + 1, *epochs)))


def confirmed_offsets(lone: Lone) -> list[int]:
    return [one.flushed for one in lone.sent(ms.Appended)]


def test_a_replica_flushes_before_it_confirms() -> None:
    lone, stream = following(101)
    append(lone, stream, (101, 1), 202, 202)
    assert confirmed_offsets(lone) == []
    lone.flushed(NOW)
    assert confirmed_offsets(lone) == [3]


def test_a_replica_reports_its_flushed_offset_when_it_asks_to_follow() -> None:
    lone, stream = following(101)
    append(lone, stream, (101, 1), 202, 202)
    lone.node.disconnected("n2")
    lone.node.connected("n2", ms.Hello(name="n2", identity="n2", blank=False), NOW)
    lone.hear("n2", beat(202), NOW)
    (follow,) = lone.sent(ms.Follow)
    assert (follow.last, follow.flushed) == (3, 1)


def test_in_memory_mode_a_replica_confirms_first_and_flushes_soon() -> None:
    lone, stream = following(101, mode=Mode.SEMI_SYNC_MEMORY)
    append(lone, stream, (101, 1), 202)
    assert [(one.flushed, one.written) for one in lone.sent(ms.Appended)] == [(1, 2)]
    assert not any(isinstance(one, fx.FlushLog) for one in lone.done)
    later = NOW + 200 * MS
    assert lone.node.wake_at() <= later
    lone.node.tick(later)
    lone.drain(later)
    assert any(isinstance(one, fx.FlushLog) for one in lone.done)


def test_in_memory_mode_a_replica_with_a_new_disk_flushes_at_once() -> None:
    new = fx.Meta(identity="new", current_epoch=101, record=record_of("n1", "n2", "n3"))
    lone, stream = following(101, mode=Mode.SEMI_SYNC_MEMORY, meta=new)
    append(lone, stream, (101, 1), 202)
    assert any(isinstance(one, fx.FlushLog) for one in lone.done)
    lone.flushed(NOW)
    assert confirmed_offsets(lone) == [2]


def test_a_replica_vouches_for_its_log_once_it_has_flushed_the_current_commit() -> None:
    lone, stream = following(101, mode=Mode.SEMI_SYNC_MEMORY)
    append(lone, stream, (101, 1), 202, 202)
    lone.hear("n2", beat(202, commit=2, stream=stream), NOW)
    lone.flushed(NOW)
    assert not lone.node.core.vouches, "who does not know whether it is current may not know of all"
    append(lone, stream, (202, 3), 202)
    lone.hear("n2", beat(202, commit=4, stream=stream, echo=1), NOW)
    assert not lone.node.core.vouches, "it is in memory only"
    lone.flushed(NOW)
    assert lone.node.core.vouches
    assert any(isinstance(one, fx.Vouch) for one in lone.done)


def test_a_flush_covers_the_entries_written_before_it_began() -> None:
    lone, stream = following(101)
    append(lone, stream, (101, 1), 202)
    append(lone, stream, (202, 2), 202)
    lone.node.flushed_to(2, lone.node.core.generation, NOW)
    lone.drain(NOW)
    assert confirmed_offsets(lone) == [2]


@pytest.mark.parametrize("under_way", [False, True])
def test_a_divergent_suffix_is_truncated_and_its_flush_does_not_cover_new_entries(under_way: bool) -> None:
    lone = Lone("n1", 101, 101, 101)
    lone.hear("n2", beat(202), NOW)
    (follow,) = lone.sent(ms.Follow)
    old = lone.node.core.generation
    lone.hear("n2", ms.Accept(epoch=202, stream=follow.stream, common=2), NOW)
    (cut,) = [one for one in lone.done if isinstance(one, fx.TruncateLog)]
    assert (cut.after, list(cut.frames)) == (2, entries(3, 101))
    assert lone.node.core.log.end.index == 2
    append(lone, follow.stream, (101, 2), 202, 202)
    assert lone.node.core.log.epoch_at(3) == 202
    assert confirmed_offsets(lone) in ([], [2])
    if under_way:
        lone.node.flushed_to(3, old, NOW)
        lone.drain(NOW)
        assert confirmed_offsets(lone) == []
    lone.flushed(NOW)
    assert confirmed_offsets(lone) == [4]


def test_a_gap_in_the_stream_is_noticed() -> None:
    lone, stream = following(101)
    append(lone, stream, (202, 2), 202)
    append(lone, stream, (101, 1), 202)
    assert lone.node.core.log.last == 1, "it asks anew before it takes more"
    lone.hear("n2", beat(202, stream=stream), NOW)
    assert lone.sent(ms.Follow)


def test_an_entry_that_comes_twice_is_taken_once() -> None:
    lone, stream = following(101)
    append(lone, stream, (101, 1), 202, 202)
    append(lone, stream, (101, 1), 202, 202, 202, commit=4)
    lone.flushed(NOW)
    assert lone.node.core.log.last == 4
    assert lone.node.core.state.get("k") == [1, 2, 3, 4]


def test_a_replica_applies_only_committed_entries_that_it_has_flushed() -> None:
    lone, stream = following(101, apply_delay_ns=100 * MS)
    append(lone, stream, (101, 1), 202, 202, commit=2)
    lone.drain(NOW + 99 * MS)
    assert lone.node.core.applied == 0, "it shows with a delay"
    lone.drain(NOW + 100 * MS)
    assert lone.node.core.applied == 1, "entry 2 is protected, but not on this disk"
    lone.flushed(NOW + 100 * MS)
    assert lone.node.core.applied == 2


def test_a_replica_reports_applied_offsets_only_if_applying_is_delayed() -> None:
    for delay_ns, reported in ((0, []), (100 * MS, [1])):
        lone, stream = following(101, apply_delay_ns=delay_ns)
        append(lone, stream, (101, 1), 202, commit=1)
        done = [*lone.done, *lone.flushed(NOW), *lone.drain(NOW + 100 * MS)]
        assert lone.node.core.applied == 1
        reports = [one.event for one in done if isinstance(one, fx.Report)]
        assert [event["offset"] for event in reports if event["event"] == "applied"] == reported


def read(lone: Lone, now: int, *, bound_ms: float) -> dict[str, Any]:
    lone.node.request(1, {"op": "get", "key": "k", "replica": True, "max_lag_ms": bound_ms}, now)
    lone.drain(now)
    return lone.answers()[1]


def test_a_bounded_read_needs_a_recent_enough_echo_from_the_primary() -> None:
    lone, stream = following(101)
    assert read(lone, NOW, bound_ms=1e9)["ok"] is False, "nobody has vouched yet"
    append(lone, stream, (101, 1), 202, commit=2, echo=NOW - 300 * MS)
    assert read(lone, NOW, bound_ms=1e9)["ok"] is False, "what was vouched for is not readable yet"
    lone.flushed(NOW)
    assert read(lone, NOW, bound_ms=301)["lag_ms"] == 300
    assert read(lone, NOW, bound_ms=299)["ok"] is False
    assert read(lone, NOW + 2 * MS, bound_ms=301)["ok"] is False


def test_a_running_flush_does_not_cover_the_log_after_a_snapshot_is_installed() -> None:
    lone = Lone("n1", 101, 101)
    lone.hear("n2", beat(202), NOW)
    (follow,) = lone.sent(ms.Follow)
    old = lone.node.core.generation
    lone.hear("n2", ms.Install(epoch=202, stream=follow.stream, index=50, common=0), NOW)
    lone.hear("n2", ms.Part(epoch=202, stream=follow.stream, index=50, offset=0, end=True), NOW, b"x")
    assert any(isinstance(one, fx.InstallSnapshot) for one in lone.done)
    assert lone.node.core.generation != old
    (lost,) = [one.event for one in lone.done if isinstance(one, fx.Report)]
    assert (lost["event"], lost["first"], lost["last"], lost["follows"]) == ("truncated", 1, 2, 202)


def test_a_replica_asks_at_once_for_the_entries_after_a_snapshot() -> None:
    lone = Lone("n1", 101, 101)
    lone.hear("n2", beat(202), NOW)
    (follow,) = lone.sent(ms.Follow)
    lone.hear("n2", ms.Install(epoch=202, stream=follow.stream, index=50, common=0), NOW)
    lone.hear("n2", ms.Part(epoch=202, stream=follow.stream, index=50, offset=0, end=True), NOW, b"x")
    brought = entries(51, 202, 202)
    lone.node.installed(KeyValueState(sessions=10), 50, [(101, 1, 2), (202, 3, 50)], brought, NOW + 1)
    lone.drain(NOW + 1)
    (again,) = [one for one in lone.sent(ms.Follow) if one.stream != follow.stream]
    assert (again.base, again.last, again.flushed) == (50, 52, 52)
    assert lone.node.core.applied == 50
    (stored,) = [
        one.event
        for one in lone.done
        if isinstance(one, fx.Report) and one.event["event"] == "stored" and one.event["epoch"] == 202
    ]
    assert (stored["first"], stored["last"], stored["medium"]) == (3, 52, "disk")


def installations(lone: Lone) -> list[fx.InstallSnapshot]:
    return [one for one in lone.done if isinstance(one, fx.InstallSnapshot)]


def test_a_snapshot_is_installed_once_the_common_entries_after_it_have_arrived() -> None:
    lone = Lone("n1", 101, 101, 101, 101)
    lone.hear("n2", beat(202), NOW)
    (follow,) = lone.sent(ms.Follow)

    def hear(message: type[Any], blob: bytes = b"", **fields: Any) -> list[fx.InstallSnapshot]:
        lone.hear("n2", message(epoch=202, stream=follow.stream, **fields), NOW, blob)
        return installations(lone)

    second, third = entries(2, 101, 101)
    assert not hear(ms.Install, index=1, common=3)
    assert not hear(ms.Rest, second + third, index=1), "it comes behind the last part"
    assert not hear(ms.Part, b"x", index=1, offset=0, end=False)
    assert not hear(ms.Part, b"y", index=1, offset=1, end=True)
    assert not hear(ms.Rest, third, index=1), "entry 2 was lost on the way"
    assert not hear(ms.Rest, second + third, index=2), "that is of another snapshot"
    assert not hear(ms.Rest, second, index=1)
    assert not lone.node.core.reloading
    assert hear(ms.Rest, second + third, index=1) == [fx.InstallSnapshot(1, (second, third))]
    (lost,) = [one.event for one in lone.done if isinstance(one, fx.Report)]
    assert (lost["event"], lost["first"], lost["last"]) == ("truncated", 4, 4)
    assert not hear(ms.Rest, second + third, index=1), "once is enough"


def waits(lone: Lone, now: int) -> list[str]:
    lone.node.tick(now)
    lone.drain(now)
    return [
        one.event["reason"]
        for one in lone.done
        if isinstance(one, fx.Report) and one.event["event"] == "waiting"
    ]


def new_disk() -> fx.Meta:
    return fx.Meta(identity="another disk", record=record_of("n1", "n2", "n3"))


@pytest.mark.parametrize(
    ("lone", "reason"),
    [
        (
            Lone("n3", 101, mode=Mode.HYBRID),
            "waits for a node of the synchronous pair to become primary: n1, n2",
        ),
        (Lone("n1", meta=new_disk()), "waits for a primary to add it to the cluster: its disk is new"),
        (
            Lone("n2", 101, failover=Failover.MANUAL),
            "waits for the last primary to return, or for an operator to promote a node",
        ),
    ],
)
def test_a_node_that_must_not_stand_for_election_says_so_for_as_long_as_there_is_no_primary(
    lone: Lone, reason: str
) -> None:
    assert not waits(lone, lone.node.core.settings.election_ns // 2)
    for now in (10 * S, 20 * S):
        assert waits(lone, now) == [reason]
        assert not lone.sent(ms.AskVote)
        assert status(lone.node.core, lone.node.role, now)["waits_for"] == reason
