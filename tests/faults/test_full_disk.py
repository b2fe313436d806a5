"""A full disk has taken effect if the server exits, even if none of its system calls has failed."""

import asyncio
from collections import Counter
from unittest.mock import AsyncMock, Mock, create_autospec

import pytest

from faults import disk
from harness.api.capabilities import FaultyDisk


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
        disk, "database_pids", lambda *_: asyncio.sleep(0, after if machine.break_disk.called else before)
    )

    async def inject():
        fault = disk.DiskFull({"free_kb": 1, "within_s": 0.01})
        await fault.inject(world, ("n1",))
        return await fault.evidence(world, ("n1",))

    (evidence,) = asyncio.run(inject())
    assert evidence.shown is took_effect
