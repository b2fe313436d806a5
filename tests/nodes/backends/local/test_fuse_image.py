"""Which writes a flush error and a released flush affect, without a kernel."""

from pathlib import Path
from unittest import mock

import pytest

from nodes.agent.linux.extents import BLOCK
from nodes.backends.local import fuse_image
from nodes.backends.local.fuse_image import BlockWrite, Calls, FlushError, FlushErrorState

WRITE = BlockWrite(offset=BLOCK, head=b"data", fsync_number=1)
REPAIR = WRITE._replace(fsync_number=2)
EVENTS = {
    "arm": lambda error: error.arm(0),
    "write": lambda error: error.fail_write(WRITE, 0, fills=True, is_data=lambda: True),
    "repair": lambda error: error.fail_write(REPAIR, 0, fills=True, is_data=lambda: True),
    "flush": lambda error: error.fail_flush(2, fills=True, commits=False),
    "eio": FlushError.note_eio,
    "disarm": FlushError.disarm,
}


def error_after(events: str) -> FlushError:
    error = FlushError()
    for event in events.split():
        EVENTS[event](error)
    return error


@pytest.mark.parametrize(
    ("events", "states", "accepted"),
    [
        ("", "ARMED IDLE IDLE IDLE IDLE", ""),
        ("arm", "ARMED FAILING FLUSH_FAILED ARMED IDLE", "write flush"),
        ("arm write", "FAILING FAILING FLUSH_FAILED IDLE UNREPORTED", "write flush eio"),
        ("arm flush", "FAILING FLUSH_FAILED FLUSH_FAILED IDLE UNREPORTED", "write flush eio"),
        ("arm write disarm", "FAILING UNREPORTED UNREPORTED IDLE UNREPORTED", "eio"),
        ("arm write eio", "ARMED IDLE IDLE IDLE IDLE", ""),
    ],
)
def test_the_transitions_from_each_state(events: str, states: str, accepted: str) -> None:
    for event, state in zip(("arm", "write", "flush", "eio", "disarm"), states.split(), strict=True):
        error = error_after(events)
        assert bool(EVENTS[event](error)) is (event in accepted.split()), event
        assert error.state is FlushErrorState[state], event


def test_a_repair_fails_until_the_error_is_disarmed() -> None:
    assert error_after("arm write eio repair").state is FlushErrorState.UNREPORTED
    assert error_after("arm write eio disarm repair").state is FlushErrorState.IDLE


@pytest.mark.parametrize(
    ("events", "now_s", "is_data", "fails"),
    [
        ("arm", 0.9, True, False),
        ("arm", 1.1, True, True),
        ("arm", 1.1, False, False),
        ("arm write", 0, True, True),
    ],
)
def test_a_partly_filled_block_of_data_fails_only_late_or_after_another_failure(
    events: str, now_s: float, is_data: bool, fails: bool
) -> None:
    assert error_after(events).fail_write(WRITE, now_s, fills=False, is_data=lambda: is_data) is fails


@pytest.mark.parametrize(
    ("fills", "commits", "first_s"), [(True, False, 1.3), (True, True, 1.8), (False, False, 1.8)]
)
def test_a_direct_flush_fails_sooner_if_it_has_a_full_block_and_no_commit(
    fills: bool, commits: bool, first_s: float
) -> None:
    error = error_after("arm")
    assert not error.fail_flush(first_s - 0.2, fills=fills, commits=commits)
    assert error.fail_flush(first_s, fills=fills, commits=commits)


def test_the_next_flush_does_not_repair_the_block_that_a_flush_error_lost(tmp_path: Path) -> None:
    (tmp_path / "image").write_bytes(bytes(4 * BLOCK))
    disk, full = fuse_image.FaultyImage(), b"x" * BLOCK
    disk.load(str(tmp_path / "image"), 0, 0)
    with mock.patch.object(fuse_image, "CallCounter") as counter:
        disk.watch(1)
    calls = counter.return_value.read
    calls.return_value = Calls()
    disk.begin("key", "flush error", 0)
    for failed in (0, 1):
        calls.return_value = Calls(ended=failed, begun=failed + 1, io_errors=failed)
        with pytest.raises(OSError, match="Input/output error"):
            disk.write(full, BLOCK)
    assert disk.write(full, 2 * BLOCK) == BLOCK
    assert disk.write(b"y" * BLOCK, BLOCK) == BLOCK
    calls.return_value = Calls(ended=2, begun=3, io_errors=2)
    assert disk.write(full, BLOCK) == BLOCK


def test_a_released_flush_includes_its_commit_block_but_no_later_write(tmp_path: Path) -> None:
    (tmp_path / "image").write_bytes(bytes(4 * BLOCK))
    disk = fuse_image.FaultyImage()
    disk.load(str(tmp_path / "image"), 2 * BLOCK, 2 * BLOCK)
    commit, descriptor = (bytes.fromhex(f"c03b3998 0000000{kind}").ljust(BLOCK, b"\0") for kind in (2, 1))

    def flush_finishes() -> bool:
        outcomes = []
        with mock.patch.object(disk, "lock") as lock:
            lock.wait_for.side_effect = lambda predicate: outcomes.append(bool(predicate()))
            disk.flush()
        return outcomes == [True]

    with disk.lock:
        disk.stall()
        for block, offset in ((descriptor, 2 * BLOCK), (commit, BLOCK), (commit + descriptor, 2 * BLOCK)):
            written_ns = disk.release_earlier(0)
            disk.write(commit, 3 * BLOCK)
            assert flush_finishes() and disk.release_earlier(0) == written_ns
            disk.write(block, offset)
            assert not flush_finishes() and disk.release_earlier(0) > written_ns
        disk.release_earlier(2)
        disk.write(descriptor, 2 * BLOCK)
        assert [flush_finishes() for _ in range(3)] == [True, True, False]
        disk.release_earlier(2)
        disk.stall()
        assert not flush_finishes()


def test_an_unknown_fault_is_refused() -> None:
    disk = fuse_image.FaultyImage()
    with pytest.raises(ValueError, match="read only"):
        disk.begin("key", "read only", 0)
    assert not disk.has_faults()


def disk_with_failed_write(tmp_path: Path) -> tuple[fuse_image.FaultyImage, mock.Mock]:
    """Return a disk that has failed a write during a flush, and the method that reads its counters."""
    (tmp_path / "image").write_bytes(bytes(4 * BLOCK))
    disk = fuse_image.FaultyImage()
    disk.load(str(tmp_path / "image"), 0, 0)
    with mock.patch.object(fuse_image, "CallCounter") as counter:
        disk.watch(1)
    calls = counter.return_value.read
    calls.return_value = Calls(begun=1)
    disk.begin("key", "flush error", 0)
    with pytest.raises(OSError, match="Input/output error"):
        disk.write(b"x" * BLOCK, BLOCK)
    return disk, calls


def test_a_flush_error_ends_when_a_flush_fails_without_a_failed_system_call(tmp_path: Path) -> None:
    disk, calls = disk_with_failed_write(tmp_path)
    calls.return_value = Calls(ended=1, begun=2, failed_flushes=1)
    assert disk.write(b"y" * BLOCK, 2 * BLOCK) == BLOCK
    with disk.lock:
        disk.end("key")
    assert disk.effect_counts()["flush error"] == 1


@pytest.mark.parametrize("loses_power", [False, True])
def test_a_failed_write_counts_although_no_process_was_seen_to_get_the_error(
    tmp_path: Path, loses_power: bool
) -> None:
    disk, _ = disk_with_failed_write(tmp_path)
    with disk.lock:
        if loses_power:
            disk.lose_power()
        disk.end("key")
    assert disk.effect_counts()["flush error"] == 1
