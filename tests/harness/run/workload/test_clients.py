import asyncio
import gc
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from harness.api import Traits
from harness.api.generator import BLOCKED, Context, Decision, Source, rate
from harness.api.progress import ProgressHooks
from harness.errors import DirectoryError, OperationFailed, UsageError
from harness.history.operation import Invocation, Operation, Outcome, Reply
from harness.history.reader import read_recorded
from harness.history.recorder import Recorder, Spool
from harness.run.workload.clients import ClientRunner
from tests.support.fakes.small_disk import SmallDisk
from tests.support.fakes.store import StubSystem, open_run, with_clients

Behaviour = Callable[..., Awaitable[Reply]]


def always_call(_: Context) -> Invocation:
    return CALL


class Client:
    """A client whose `call` is a function of the test."""

    def __init__(self, factory: ClientFactory, process: int, node: str | None) -> None:
        self.factory, self.process, self.node = factory, process, node
        self.closed = False
        self.let_go = asyncio.Event()

    async def call(self, *args: Any) -> Reply:
        return await self.factory.behaviour(self, *args)

    async def close(self) -> None:
        self.closed = True
        if self.factory.close_fails:
            raise ConnectionError("reset")
        for deaf in reversed(range(self.factory.close_hangs)):
            try:
                await asyncio.Event().wait()
            except asyncio.CancelledError:
                self.let_go.set()
                if not deaf:
                    raise


class ClientFactory:
    """Makes clients and remembers them."""

    def __init__(self, behaviour: Behaviour) -> None:
        self.behaviour = behaviour
        self.clients: list[Client] = []
        self.close_hangs = 0
        """How often a client that closes must be cancelled before it heeds that."""
        self.close_fails = False
        self.fail: Exception | None = None

    def __call__(self, *, process: int, node: str | None = None) -> Client:
        if self.fail is not None:
            raise self.fail
        self.clients.append(Client(self, process, node))
        return self.clients[-1]


CALL = Invocation(f="call")


def drive(
    source: Source,
    factory: ClientFactory,
    path: Path,
    *,
    workers: int = 2,
    timeout_s: float = 5.0,
    hooks: ProgressHooks | None = None,
    steer: Callable[[ClientRunner], Awaitable[None]] | None = None,
    keep_clients: bool = False,
) -> list[Operation]:
    """Run to the end and return what was recorded; `steer` runs beside."""

    async def main() -> None:
        with Spool() as spool:
            context = open_run(spool, path.parent, with_clients(factory), timeout_s, hooks)
            context.scenario = replace(context.scenario, keep_clients=keep_clients)
            runner = ClientRunner(source, run=context, workers=workers)
            async with asyncio.timeout(30):
                if steer is None:
                    await runner.run()
                else:
                    await asyncio.gather(runner.run(), steer(runner))

    asyncio.run(main())
    return list(read_recorded(path))


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "history.jsonl"


async def succeed(client: Client, *args: Any) -> Reply:
    await asyncio.sleep(0)
    return Reply(value=list(args), node="n1")


def numbered_calls(count: int) -> list[Source]:
    return [Invocation(f="call", args=(number,)) for number in range(count)]


def test_operations_are_executed_and_recorded(path: Path) -> None:
    factory = ClientFactory(succeed)
    done = drive(numbered_calls(50), factory, path, workers=3)
    assert sorted(op.args[0] for op in done) == list(range(50))
    assert all(op.outcome is Outcome.OK and op.value == [op.args[0]] and op.node == "n1" for op in done)
    assert all(op.call_ns <= (op.return_ns or 0) for op in done)
    assert {op.process for op in done} == {0, 1, 2}
    assert sorted(client.process for client in factory.clients) == [0, 1, 2]
    assert all(client.closed for client in factory.clients)


def test_an_unknown_outcome_retires_the_process_and_a_failure_does_not(path: Path) -> None:
    errors: list[Exception | None] = [None, OperationFailed("refused"), ConnectionError("reset"), None, None]

    async def behaviour(client: Client, number: int) -> Reply:
        error = errors[number]
        if error is not None:
            raise error
        return Reply()

    factory = ClientFactory(behaviour)
    calls = iter(numbered_calls(5))
    done = drive(
        lambda asking: next(calls, None) if asking.worker == 1 else BLOCKED, factory, path, workers=4
    )
    assert [(op.process, op.outcome.value, op.error) for op in done] == [
        (1, "ok", None),
        (1, "fail", "refused"),
        (1, "info", "ConnectionError: reset"),
        (5, "ok", None),
        (5, "ok", None),
    ]
    assert [client.process for client in factory.clients] == [1, 5]


@pytest.mark.parametrize(("asked", "allowed"), [(True, True), (True, False), (False, True)])
def test_a_new_process_inherits_the_client_only_if_the_scenario_asks_and_the_system_allows_it(
    path: Path, monkeypatch: pytest.MonkeyPatch, asked: bool, allowed: bool
) -> None:
    async def behaviour(client: Client, number: int) -> Reply:
        if not number:
            raise ConnectionError("reset")
        return Reply(value=[client.closed])

    factory, warnings = ClientFactory(behaviour), list[str]()
    monkeypatch.setattr(StubSystem, "traits", Traits(reusable_clients=allowed))
    monkeypatch.setattr(hooks := ProgressHooks(), "on_warning", warnings.append)
    _, after = drive(numbered_calls(2), factory, path, workers=1, hooks=hooks, keep_clients=asked)
    assert (after.process, list(after.value)) == (1, [False])
    assert len(factory.clients) == (1 if asked and allowed else 2)
    assert warnings == (
        [] if allowed else ["keep_clients has no effect: fake does not set `reusable_clients`"]
    )


def test_a_time_out_is_unknown(path: Path) -> None:
    async def behaviour(client: Client, number: int) -> Reply:
        if number == 0:
            await asyncio.Event().wait()
        if number == 1:
            raise TimeoutError("of the client")
        return Reply()

    done = drive(numbered_calls(3), ClientFactory(behaviour), path, workers=1, timeout_s=0.05)
    assert [(op.outcome.value, op.error, op.process) for op in done] == [
        ("info", "timeout", 0),
        ("info", "TimeoutError: of the client", 1),
        ("ok", None, 2),
    ]
    assert done[0].return_ns is not None
    assert done[0].return_ns - done[0].call_ns >= 45_000_000


def test_a_client_that_cancels_itself_is_unknown(path: Path) -> None:
    async def behaviour(client: Client, *args: Any) -> Reply:
        future = asyncio.get_running_loop().create_future()
        future.cancel()
        await future
        return Reply()

    done = drive(numbered_calls(2), ClientFactory(behaviour), path, workers=1)
    assert [op.outcome.value for op in done] == ["info", "info"]


def test_an_error_in_creating_a_client_becomes_the_outcome_of_the_operation(path: Path) -> None:
    factory = ClientFactory(succeed)
    factory.fail = OperationFailed("nothing listens")
    assert [op.outcome.value for op in drive(numbered_calls(3), factory, path)] == ["fail"] * 3
    factory.fail = OSError("odd")
    assert [op.outcome.value for op in drive(numbered_calls(3), factory, path)] == ["info"] * 3


def test_routed_calls_have_a_client_for_each_node(path: Path) -> None:
    factory = ClientFactory(succeed)
    calls = [Invocation(f="call", node=node) for node in ("n1", None, "n2", "n1", None)]
    drive(calls, factory, path, workers=1)
    assert [client.node for client in factory.clients] == ["n1", None, "n2"]


def test_a_missing_operation_or_a_reply_of_the_wrong_type_ends_the_run(path: Path) -> None:
    with pytest.raises(UsageError, match=r"operation 'jump', which the system's client \(Client\)"):
        drive([CALL, Invocation(f="jump")], ClientFactory(succeed), path)

    async def behaviour(client: Client, *args: Any) -> Reply:
        return 7  # type: ignore[return-value]

    with pytest.raises(UsageError, match="'call' returned int, not Reply"):
        drive([CALL], ClientFactory(behaviour), path)


def test_a_full_disk_ends_the_run(tmp_path: Path) -> None:
    async def main() -> None:
        with Spool() as spool:
            context = open_run(spool, tmp_path, with_clients(ClientFactory(succeed)))
            context.recorder = Recorder(
                spool.adopt(tmp_path / "history.jsonl", SmallDisk(room=3000)), context.clock.origin
            )
            await asyncio.wait_for(ClientRunner(always_call, run=context, workers=4).run(), 20)

    with pytest.raises(DirectoryError, match="No space left"):
        asyncio.run(main())


def test_stop_lets_calls_finish_and_starts_no_new_ones(path: Path) -> None:
    gate, begun = asyncio.Event(), 0

    async def behaviour(client: Client, *args: Any) -> Reply:
        nonlocal begun
        begun += 1
        await gate.wait()
        return Reply()

    async def steer(runner: ClientRunner) -> None:
        while begun < 2:
            await asyncio.sleep(0.001)
        runner.stop()
        runner.stop()
        gate.set()

    done = drive(always_call, ClientFactory(behaviour), path, steer=steer)
    assert [op.outcome.value for op in done] == ["ok", "ok"]


def test_stop_wakes_waiting_workers(path: Path) -> None:
    async def steer(runner: ClientRunner) -> None:
        await asyncio.sleep(0.05)
        runner.stop()

    done = drive(rate(always_call, 0.001), ClientFactory(succeed), path, workers=3, steer=steer)
    assert len(done) == 1
    assert drive(lambda _: BLOCKED, ClientFactory(succeed), path, steer=steer) == []


def test_calls_under_way_at_the_end_time_out(path: Path) -> None:
    calling = asyncio.Semaphore(0)

    async def behaviour(client: Client, *args: Any) -> Reply:
        calling.release()
        await asyncio.Event().wait()
        return Reply()

    async def stop_during_both_calls(runner: ClientRunner) -> None:
        for _ in range(2):
            await calling.acquire()
        runner.stop()

    done = drive(always_call, ClientFactory(behaviour), path, timeout_s=0.1, steer=stop_during_both_calls)
    assert [(op.outcome.value, op.error) for op in done] == [("info", "timeout")] * 2


def test_a_client_that_ignores_its_timeout_cannot_hold_up_the_end(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("harness.run.workload.clients.GRACE_S", 0.05)
    stubborn: list[asyncio.Task[Any] | None] = []
    release = asyncio.Event()

    async def behaviour(client: Client, *args: Any) -> Reply:
        stubborn.append(asyncio.current_task())
        while not release.is_set():
            try:
                await release.wait()
            except asyncio.CancelledError:
                continue
        return Reply()

    async def steer(runner: ClientRunner) -> None:
        await asyncio.sleep(0.02)
        runner.stop()

    async def main() -> None:
        with Spool() as spool:
            context = open_run(spool, path.parent, with_clients(ClientFactory(behaviour)), 0.05)
            runner = ClientRunner(always_call, run=context, workers=1)
            async with asyncio.timeout(20):
                await asyncio.gather(runner.run(), steer(runner))
            release.set()
            await asyncio.wait([task for task in stubborn if task is not None], timeout=5)

    asyncio.run(main())
    (call,) = read_recorded(path)
    assert (call.outcome, call.return_ns) == (Outcome.INFO, None), "it was recorded after it was given up"


def test_being_cancelled_keeps_the_history(path: Path) -> None:
    gate = asyncio.Event()

    async def behaviour(client: Client, number: int) -> Reply:
        if number >= 10:
            await gate.wait()
        return Reply()

    factory = ClientFactory(behaviour)

    async def main() -> None:
        with Spool() as spool:
            context = open_run(spool, path.parent, with_clients(factory), 60.0)
            source = numbered_calls(12)
            task = asyncio.create_task(ClientRunner(source, run=context, workers=2).run())
            while next(iter(factory.clients[::-1]), None) is None or len(path.read_bytes().splitlines()) < 23:
                await asyncio.sleep(0.01)
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task

    asyncio.run(main())
    done = list(read_recorded(path))
    assert [op.outcome.value for op in done] == ["ok"] * 10 + ["info"] * 2
    assert [op.return_ns for op in done[10:]] == [None, None]
    assert all(client.closed for client in factory.clients)


def test_a_close_that_hangs_does_not_block_later_operations(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("harness.run.workload.session.CLOSE_S", 0.02)

    async def behaviour(client: Client, *args: Any) -> Reply:
        raise ConnectionError("reset")

    factory = ClientFactory(behaviour)
    factory.close_hangs = 1
    assert len(drive(numbered_calls(4), factory, path)) == 4
    assert all(client.let_go.is_set() for client in factory.clients)


def test_a_close_that_hangs_is_abandoned_while_the_run_continues(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("harness.run.workload.session.CLOSE_S", 0.02)
    factory = ClientFactory(succeed)
    factory.close_hangs = 1

    async def behaviour(client: Client, *args: Any) -> Reply:
        if client.process == 0:
            raise ConnectionError("reset")
        await factory.clients[0].let_go.wait()
        return Reply()

    factory.behaviour = behaviour
    done = drive(numbered_calls(2), factory, path, workers=1)
    assert [op.outcome for op in done] == [Outcome.INFO, Outcome.OK]


def test_a_close_that_ignores_cancellation_does_not_block_the_run(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("harness.run.workload.session.CLOSE_S", 0.02)
    factory = ClientFactory(succeed)
    factory.close_hangs = 2
    assert len(drive(numbered_calls(4), factory, path)) == 4


def test_an_error_in_closing_a_client_is_ignored(path: Path, caplog: pytest.LogCaptureFixture) -> None:
    factory = ClientFactory(succeed)
    factory.close_fails = True
    assert len(drive(numbered_calls(4), factory, path)) == 4
    gc.collect()
    assert all(client.closed for client in factory.clients)
    assert not caplog.records, "no task's error was left for the loop to log"


def backoffs_ms(succeeds: list[bool], path: Path, monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """Return the pauses that one worker requests if its calls have these outcomes, and all count as quick."""
    pauses = []

    async def record(runner: ClientRunner, worker: int, seconds: float) -> None:
        pauses.append(seconds * 1000)

    async def answer(client: Client, number: int) -> Reply:
        if not succeeds[number]:
            raise OperationFailed("connection refused")
        return Reply()

    monkeypatch.setattr("harness.run.workload.clients.QUICK_NS", float("inf"))
    monkeypatch.setattr(ClientRunner, "_sleep", record)
    drive(numbered_calls(len(succeeds)), ClientFactory(answer), path, workers=1)
    return pauses


def test_calls_that_fail_at_once_back_off(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert backoffs_ms([False] * 7, path, monkeypatch) == [2, 4, 8, 16, 32, 50, 50]


def test_a_success_resets_the_backoff(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert backoffs_ms([False, False, True, False], path, monkeypatch) == [2, 4, 2]


def test_blocked_workers_poll_the_generator_again_when_an_operation_returns(path: Path) -> None:
    calls = iter(numbered_calls(15))

    def one_at_a_time(context: Context) -> Decision:
        return BLOCKED if context.busy else next(calls, None)

    async def slow(client: Client, number: int) -> Reply:
        await asyncio.sleep(0.001)
        return Reply()

    done = drive(one_at_a_time, ClientFactory(slow), path, workers=3)
    assert [op.args for op in done] == [(number,) for number in range(15)]


def test_the_context_names_the_asking_worker_and_the_busy_workers(path: Path) -> None:
    seen: list[Context] = []

    async def behaviour(client: Client, *args: Any) -> Reply:
        await asyncio.sleep(0.01)
        return Reply()

    def step(context: Context) -> Decision:
        seen.append(context)
        return CALL if len(seen) <= 4 else None

    drive(step, ClientFactory(behaviour), path, workers=2)
    assert [context.worker for context in seen[:2]] == [0, 1]
    assert [context.busy for context in seen[:2]] == [0b00, 0b01]
    assert all(not context.busy >> context.worker & 1 for context in seen)


def test_hooks_see_every_return(path: Path) -> None:
    class Watch(ProgressHooks):
        def __init__(self) -> None:
            self.returns: list[tuple[int, Outcome]] = []

        def on_return(self, operation: Operation) -> None:
            self.returns.append((operation.call_ns, operation.outcome))

    watch = Watch()
    done = drive(numbered_calls(5), ClientFactory(succeed), path, hooks=watch)
    assert sorted(watch.returns) == sorted((op.call_ns, Outcome.OK) for op in done)


def test_a_run_without_workers_has_no_operations(path: Path) -> None:
    assert drive(always_call, ClientFactory(succeed), path, workers=0) == []
