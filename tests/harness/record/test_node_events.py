from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.api.events import NodeEvent, Waiting
from harness.api.machine import ClockSample
from harness.errors import DamagedError
from harness.history.history import Origin
from harness.history.recorder import Spool
from harness.record import node_events
from harness.record.node_events import EvidenceRecorder
from tests.support.fakes.small_disk import SmallDisk
from tests.support.fakes.store import FakeSystem, ReportingSystem

ORIGIN = Origin(utc="2026-01-02T03:04:05.678Z", monotonic_ns=1000)
NODES = ("n1", "n2")


class Timed(ReportingSystem):
    """Lines are `<CLOCK_MONOTONIC> <what>`."""

    def report(self, node: str, line: bytes, origin_ns: int) -> NodeEvent | None:
        at, _, what = line.decode().partition(" ")
        if what == "noise":
            return None
        return Waiting(node=node, at_ns=int(at) - origin_ns, epoch=1, reason=what)


def keep(directory: Path, lines: list[tuple[str, bytes]]) -> None:
    recorder = EvidenceRecorder()
    recorder.take("n1", 1, b"too early")
    with Spool() as spool:
        recorder.start(spool, directory, NODES, ORIGIN)
        for node, line in lines:
            recorder.take(node, 2000, line)
        recorder.take("n9", 1, b"nobody")
        recorder.close()
        recorder.take("n1", 1, b"too late")
    assert recorder.error is None


def test_lines_become_events_sorted_by_the_nodes_own_times(tmp_path: Path) -> None:
    keep(
        tmp_path,
        [("n1", b"1030 c"), ("n2", b"1020 b"), ("n2", b"1010 a"), ("n1", b"9 noise"), ("n1", b"1030 d")],
    )
    events = node_events.read(tmp_path, NODES, Timed(), ORIGIN).events
    assert [(event.node, event.at_ns, event.reason) for event in waiting(events)] == [
        ("n2", 10, "a"),
        ("n2", 20, "b"),
        ("n1", 30, "c"),
        ("n1", 30, "d"),
    ]


def waiting(events: tuple[NodeEvent, ...]) -> Iterator[Waiting]:
    for event in events:
        assert isinstance(event, Waiting)
        yield event


def test_a_system_that_does_not_report_has_no_events(tmp_path: Path) -> None:
    keep(tmp_path, [("n1", b"1 a")])
    assert node_events.read(tmp_path, NODES, FakeSystem(), ORIGIN).events == ()


def test_bytes_that_are_no_text_are_kept(tmp_path: Path) -> None:
    keep(tmp_path, [("n1", b"1005 \xff\x00end")])
    (event,) = waiting(node_events.read(tmp_path, NODES, Timed(), ORIGIN).events)
    assert event.reason == "\\xff\x00end"


def test_a_truncated_line_is_left_out_and_other_damage_is_reported(tmp_path: Path) -> None:
    keep(tmp_path, [("n2", b"1001 a"), ("n2", b"1002 b")])
    path = tmp_path / "evidence" / "n2.jsonl"
    whole = path.read_bytes()
    path.write_bytes(whole[:-3])
    assert len(node_events.read(tmp_path, NODES, Timed(), ORIGIN).events) == 1
    path.write_bytes(b"{}\n" + whole)
    with pytest.raises(DamagedError, match=r"n2.jsonl:1: damaged line"):
        node_events.read(tmp_path, NODES, Timed(), ORIGIN)
    path.unlink()
    with pytest.raises(DamagedError, match=r"n2.jsonl: No such file"):
        node_events.read(tmp_path, NODES, Timed(), ORIGIN)


def test_a_report_that_its_system_cannot_read_is_named(tmp_path: Path) -> None:
    keep(tmp_path, [("n1", b"1001 a"), ("n1", b"odd")])
    with pytest.raises(
        DamagedError, match=r"n1.jsonl:2: the adapter cannot parse this node event: ValueError"
    ):
        node_events.read(tmp_path, NODES, Timed(), ORIGIN)


def test_a_full_disk_is_remembered_and_raises_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    recorder = EvidenceRecorder()
    spool = Spool()
    monkeypatch.setattr(spool, "open", lambda path: spool.adopt(path, SmallDisk(room=10)))
    recorder.start(spool, tmp_path, ("n1",), ORIGIN)
    recorder.take("n1", 1, b"line")
    recorder._files["n1"].drain()
    recorder.take("n1", 1, b"line")
    recorder.take("n1", 1, b"line")
    assert recorder.error is not None
    assert "No space left" in str(recorder.error)


def test_evidence_is_truncated_at_its_size_limit_and_not_used_for_checking(tmp_path: Path) -> None:
    warnings: list[str] = []
    recorder = EvidenceRecorder(limit_mb=1, warn=warnings.append, on_full=warnings.append)
    with Spool() as spool:
        recorder.start(spool, tmp_path, NODES, ORIGIN)
        for _ in range(12):
            recorder.take("n1", 2000, b"1001 " + b"x" * 100_000)
        recorder.take("n2", 2000, b"1002 b")
        recorder.close()
    assert warnings == [
        "the node events of n1 have reached 80% of the 1 MB limit",
        "evidence/n1.jsonl",
    ]
    assert (tmp_path / "evidence" / "n1.jsonl").stat().st_size < 1 << 20
    assert node_events.read(tmp_path, ("n2",), Timed(), ORIGIN).complete
    cut = node_events.read(tmp_path, ("n2", "n1"), Timed(), ORIGIN)
    assert (cut.events, cut.complete, cut.cut_ns, len(cut.before_cut)) == ((), False, 1000, 11)


def test_node_times_are_converted_to_the_clock_of_the_harness(tmp_path: Path) -> None:
    recorder = EvidenceRecorder()
    with Spool() as spool:
        recorder.start(spool, tmp_path, NODES, ORIGIN)
        recorder.take_clock("n1", ClockSample(at_ns=1100, ahead_ns=5000, error_ns=20))
        recorder.take_clock("n2", ClockSample(at_ns=1100, ahead_ns=-300, error_ns=30))
        recorder.take("n1", 1200, b"6100 first")
        recorder.take("n1", 1200, b"6350 late")
        recorder.take("n2", 1190, b"850 second")
        recorder.close()
    reported = node_events.read(tmp_path, NODES, Timed(), ORIGIN)
    assert reported.clock_error_ns == 50
    assert [(event.at_ns, event.reason) for event in waiting(reported.events)] == [
        (100, "first"),
        (150, "second"),
        (200, "late"),  # an event cannot have happened after it arrived
    ]


def test_a_clock_that_restarts_after_a_power_cut_is_aligned_separately(tmp_path: Path) -> None:
    """n1 shows 5000 to 5200 in both boots, and n2 keeps running. All events of n1's second boot come later."""
    recorder = EvidenceRecorder()
    with Spool() as spool:
        recorder.start(spool, tmp_path, NODES, ORIGIN)
        recorder.take_clock("n1", ClockSample(at_ns=1100, ahead_ns=4000, error_ns=20, start="first"))
        recorder.take("n1", 1210, b"5150 flushed 9")
        recorder.take_clock("n1", ClockSample(at_ns=1200, ahead_ns=4000, error_ns=20, start="first"))
        recorder.take("n2", 1300, b"1250 elected")
        recorder.take_clock("n1", ClockSample(at_ns=3100, ahead_ns=2000, error_ns=30, start="second"))
        recorder.take("n1", 3170, b"5150 started with 9")
        recorder.take_clock("n1", ClockSample(at_ns=3200, ahead_ns=2000, error_ns=30, start="second"))
        recorder.close()
    reported = node_events.read(tmp_path, NODES, Timed(), ORIGIN)
    assert [(event.at_ns, event.reason) for event in waiting(reported.events)] == [
        (150, "flushed 9"),
        (250, "elected"),
        (2150, "started with 9"),
    ]
    assert reported.clock_error_ns == 30, "the two lives do not contradict each other"
