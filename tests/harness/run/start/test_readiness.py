import asyncio
from collections import deque
from pathlib import Path

import pytest

from harness.api.contract import Failover, Mode, contract_for
from harness.api.generator import lift, stateful
from harness.api.machine import ClusterConfig, UnexpectedExit
from harness.api.system import NodeStatus, Role, set_up
from harness.api.workload import reserve
from harness.errors import NodeError, OperationFailed, UsageError
from harness.history.history import History
from harness.history.operation import Invocation, Reply
from harness.history.reader import read_recorded
from harness.history.recorder import Spool
from harness.run.start import readiness
from harness.run.workload.session import harness_session
from tests.support.fakes.store import Appends, FakeClient, FakeCluster, FakeSystem, open_run

pytestmark = pytest.mark.slow

READ = Invocation(f="peek", args=(["k"],), node="n1")


def writes(count: int) -> tuple[Invocation, ...]:
    return tuple(Invocation(f="append", args=("k", number)) for number in range(count))


def test_reserved_writes_are_not_given_to_the_clients() -> None:
    workload = Appends()
    source = lift([READ, READ, workload.generator(("n1",), seed=0)])
    first, rest = reserve(workload, source, 5)  # type: ignore[arg-type]
    more, _ = reserve(workload, rest, 5)  # type: ignore[arg-type]
    assert [write.args[1] for write in (*first, *more)] == list(range(10))


def test_a_workload_that_does_not_write_is_refused() -> None:
    with pytest.raises(UsageError, match="does not write"):
        reserve(Appends(), lift(lambda _: READ), 5)  # type: ignore[arg-type]
    with pytest.raises(UsageError, match="does not write"):
        reserve(Appends(), stateful(lambda c, s, d: (None, s), 0, seed=0), 5)  # type: ignore[arg-type]


def attempt(
    system: FakeSystem, directory: Path, count: int = 50, deadline_s: float = 5.0, *, degraded: bool = True
) -> tuple[str, History]:
    async def main() -> str:
        cluster = FakeCluster(ClusterConfig(names=system.nodes, directory=directory))
        await set_up(system, cluster)
        for machine in cluster.machines.values():
            machine.running = True
        with Spool() as spool:
            run = open_run(spool, directory, system)
            async with harness_session(run) as session:
                return await readiness.write_until_acknowledged(
                    run, session, deque(writes(count)), deadline_s, degraded=degraded
                )

    return asyncio.run(main()), read_recorded(directory / "history.jsonl")


def test_the_readiness_check_writes_until_a_write_is_acknowledged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(readiness, "PAUSE_S", 0.001)

    async def third_time(client: FakeClient, value: int) -> None:
        if value < 2:
            raise [OperationFailed("not yet"), ConnectionError("reset")][value]

    system = FakeSystem()
    system.before_append = third_time
    node, history = attempt(system, tmp_path, count=5000)
    assert node == "n1"
    assert [(op.outcome.value, op.process, op.args[1]) for op in history] == [
        ("fail", -1, 0),
        ("info", -1, 1),
        ("ok", -2, 2),
    ]


def test_a_write_counts_only_if_the_primary_acknowledged_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(readiness, "PAUSE_S", 0.001)
    system = FakeSystem()
    answers = iter(["n2", "n3", None])

    async def append(client: FakeClient, key: str, value: int) -> Reply:
        return Reply(node=next(answers))

    system.append = append  # type: ignore[method-assign]
    node, history = attempt(system, tmp_path, count=5000)
    assert (node, len(list(history))) == ("n1", 3)


@pytest.mark.parametrize("degraded", [True, False])
def test_a_degraded_acknowledgement_counts_only_where_it_is_allowed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, degraded: bool
) -> None:
    monkeypatch.setattr(readiness, "PAUSE_S", 0.001)
    system = FakeSystem()
    answers = iter([True, True, False])

    async def append(client: FakeClient, key: str, value: int) -> Reply:
        return Reply(node="n1", degraded=next(answers))

    system.append = append  # type: ignore[method-assign]
    node, history = attempt(system, tmp_path, count=5000, degraded=degraded)
    assert (node, len(list(history))) == ("n1", 1 if degraded else 3)


@pytest.mark.parametrize("degraded", [True, False])
def test_a_degraded_primary_counts_as_ready_only_where_it_is_allowed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, degraded: bool
) -> None:
    monkeypatch.setattr(readiness, "PAUSE_S", 0.001)
    system = FakeSystem()
    words = iter([True, True, False])

    async def status(node: str) -> NodeStatus:
        if node == "n1":
            return NodeStatus(role=Role.PRIMARY, degraded=next(words))
        return NodeStatus(role=Role.REPLICA)

    system.status = status  # type: ignore[method-assign]
    node, history = attempt(system, tmp_path, count=5000, degraded=degraded)
    assert (node, len(list(history))) == ("n1", 1 if degraded else 3)


def test_an_acknowledgement_by_a_node_other_than_the_primary_is_named_in_the_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(readiness, "PAUSE_S", 0.01)
    system = FakeSystem()

    async def append(client: FakeClient, key: str, value: int) -> Reply:
        return Reply(node="n2")

    system.append = append  # type: ignore[method-assign]
    with pytest.raises(NodeError, match="the last write was acknowledged by n2, while n1 was the primary"):
        attempt(system, tmp_path, count=10**6, deadline_s=0.2)


def test_the_deadline_error_names_the_roles_and_the_last_failed_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(readiness, "PAUSE_S", 0.01)

    async def never(client: FakeClient, value: int) -> None:
        raise OperationFailed("too few copies")

    system = FakeSystem()
    system.before_append = never
    with pytest.raises(
        NodeError, match=r"within 0.2 s: n1 is primary; .*the last write failed: too few copies"
    ):
        attempt(system, tmp_path, count=10**6, deadline_s=0.2)


@pytest.mark.parametrize(
    ("failover", "runs_a_process", "gives_up"),
    [(Failover.MANUAL, False, True), (Failover.MANUAL, True, False), (Failover.AUTOMATIC, False, False)],
)
def test_the_wait_for_a_crashed_primary_ends_early_only_if_nothing_can_replace_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, failover: Failover, runs_a_process: bool, gives_up: bool
) -> None:
    monkeypatch.setattr(readiness, "restarts_servers", lambda run: False)
    system = FakeSystem()
    system.primary_rules = False
    system.contract = lambda: contract_for(Mode.ASYNC, system.nodes, failover=failover)

    async def main() -> None:
        with Spool() as spool:
            run = open_run(spool, tmp_path, system)
            await set_up(system, run.cluster)
            for name, machine in run.cluster.machines.items():
                machine.running = name != "n1"
            run.cluster.machines["n1"].alive = lambda: asyncio.sleep(0, [7] * runs_a_process)
            run.cluster.config.on_unexpected_exit(
                UnexpectedExit(node="n1", process="store", at_ns=0, status=1)
            )
            async with harness_session(run) as session, asyncio.timeout(30 if gives_up else 0.3):
                await readiness.write_until_acknowledged(run, session, deque(writes(999)), 60)

    with pytest.raises(NodeError if gives_up else TimeoutError):
        asyncio.run(main())


def test_settling_needs_every_node_and_equal_offsets(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(readiness, "PAUSE_S", 0.001)

    async def main() -> tuple[readiness.Settling, readiness.Settling, readiness.Settling]:
        system = FakeSystem()
        cluster = FakeCluster(ClusterConfig(names=system.nodes, directory=tmp_path))
        await set_up(system, cluster)
        for machine in cluster.machines.values():
            machine.running = True
        settled = await readiness.settle(system, system.nodes, deadline_s=1)  # type: ignore[arg-type]
        system.offset = None  # type: ignore[assignment]
        unknown = await readiness.settle(system, system.nodes, deadline_s=1)  # type: ignore[arg-type]
        cluster.machines["n2"].running = False
        silent = await readiness.settle(system, system.nodes, deadline_s=0.01)  # type: ignore[arg-type]
        return settled, unknown, silent

    settled, unknown, silent = asyncio.run(main())
    assert settled == readiness.Settling(complaint=None, settled=True)
    assert unknown == readiness.Settling(complaint=None, settled=None), "without offsets nothing is certain"
    assert silent.settled is False and str(silent.complaint).endswith(" s n2 did not answer")
