"""A full disk has taken effect if the server exits, even if none of its system calls has failed."""

import asyncio
from collections import Counter
from unittest.mock import AsyncMock, Mock, create_autospec

import pytest

from faults import disk
from harness.api.capabilities import DiskProbe, FaultyDisk
from harness.disk_fault import DiskFault


@pytest.mark.parametrize(
    ("before", "after", "killed", "took_effect"),
    [
        pytest.param([1], [], False, True, id="exits after a short write"),
        pytest.param([1], [1], False, False, id="keeps running"),
        pytest.param([1], [], True, False, id="killed by another fault"),
        pytest.param([], [], False, False, id="was down already"),
    ],
)
def test_only_an_exit_of_its_own_counts(monkeypatch, before, after, killed, took_effect):
    machine = create_autospec(FaultyDisk, instance=True)
    machine.disk_fault_counts.return_value = Counter()
    world = Mock(
        cluster=None, machine=lambda _: machine, down=AsyncMock(return_value={"n1"} if killed else ())
    )
    monkeypatch.setattr(
        disk, "server_pids", lambda *_: asyncio.sleep(0, after if machine.break_disk.called else before)
    )

    async def inject():
        fault = disk.DiskFull({"free_kb": 1, "within_s": 0.01})
        await fault.inject(world, ("n1",))
        return await fault.evidence(world, ("n1",))

    (evidence,) = asyncio.run(inject())
    assert evidence.shown is took_effect


@pytest.mark.parametrize("failed_writes", [0, 2])
def test_a_failed_write_of_the_server_outweighs_a_probe_that_finds_space(monkeypatch, failed_writes):
    machine = create_autospec(FaultyDisk, instance=True)
    machine.disk_fault_counts.side_effect = lambda: {
        DiskFault.FULL: failed_writes * machine.break_disk.call_count
    }
    world = Mock(cluster=None, machine=lambda _: machine)
    monkeypatch.setattr(disk, "server_pids", AsyncMock(return_value=[1]))
    probe = DiskProbe(error="", full=False, took_ns=1, durable=True)
    monkeypatch.setattr(disk, "_probe", AsyncMock(return_value=probe))

    async def inject():
        fault = disk.DiskFull({"within_s": 0.01})
        return await fault.inject(world, ("n1",)) + await fault.evidence(world, ("n1",))

    *refusals, evidence = asyncio.run(inject())
    assert (evidence.shown, evidence.idle) == (bool(failed_writes), False)
    assert [refusal.refused_space for refusal in refusals] == ([True] if failed_writes else [])


def test_a_disk_is_filled_again_if_the_server_has_freed_space(monkeypatch):
    machine = create_autospec(FaultyDisk, instance=True)
    machine.disk_fault_counts.return_value = Counter()
    world = Mock(cluster=None, machine=lambda _: machine)
    monkeypatch.setattr(disk, "server_pids", AsyncMock(return_value=[1]))
    machine.probe_disk.side_effect = lambda: DiskProbe(
        error="", full=machine.break_disk.call_count > 1, took_ns=1, durable=True
    )
    (evidence,) = asyncio.run(disk.DiskFull({"within_s": 0.01}).inject(world, ("n1",)))
    assert (evidence.shown, machine.break_disk.call_count) == (True, 2)
