"""A replica that is rebuilt after the clients have stopped may show the last commit only after another one."""

import asyncio
from pathlib import Path

import pytest

from harness.api import Effect, Mode, NodeStatus, Role
from harness.api.injection import Injection
from harness.history.operation import Outcome
from harness.record.recording import Recording
from harness.run import lifecycle
from harness.run.recover import recovery
from harness.scenario.scenario import Scenario
from harness.verdict import Verdict

PRIMARY = NodeStatus(role=Role.PRIMARY)
REPLICA = NodeStatus(role=Role.REPLICA)


@pytest.mark.parametrize(
    ("sampled", "expected"),
    [
        ({"n1": PRIMARY, "n2": None}, True),
        ({"n1": NodeStatus(role=Role.PRIMARY, joining=("n2",)), "n2": REPLICA}, True),
        ({"n1": PRIMARY, "n2": REPLICA, "n3": None}, False),
        ({}, False),
    ],
)
def test_an_erased_node_is_being_rebuilt_until_it_has_joined(sampled, expected) -> None:
    erased = Injection(id=0, fault="disk-loss", targets=("n2",), effects=(Effect.DISK_LOST,), from_ns=0)
    assert recovery.is_rebuilding(sampled, [erased]) is expected


@pytest.mark.parametrize("settings", [{}, {"degrade_after_ms": 200}], ids=["waits", "degrades"])
@pytest.mark.parametrize("rebuilding", [False, True])
def test_a_write_follows_a_late_rebuild(tmp_path: Path, monkeypatch, settings, rebuilding) -> None:
    scenario = Scenario(
        name="late", mode=Mode.SEMI_SYNC, backend="sim", clients=2, rate=20, time_limit_s=1, settings=settings
    )
    settle = recovery.settle
    settled_ns = []

    async def note_time(*arguments, **options):
        settling = await settle(*arguments, **options)
        settled_ns.append(round(asyncio.get_running_loop().time() * 1e9))
        return settling

    monkeypatch.setattr(recovery, "settle", note_time)
    monkeypatch.setattr(recovery, "is_rebuilding", lambda *_: rebuilding)  # simulated nodes are not sampled
    assert lifecycle.perform(Recording(tmp_path, scenario)).verdict is Verdict.PASSED
    history = Recording(tmp_path, scenario).history
    later = [op.outcome for op in history if op.f == "append" and op.call_ns >= settled_ns[0]]
    assert later == ([Outcome.OK] if rebuilding else [])
