"""An adapter that blocks the event loop ends the run with an error that names the blocked line."""

import asyncio
import itertools
import json
import re
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

import pytest

from harness.api import OperationFailed
from harness.record.recording import Recording
from harness.run.monitors import blocking
from harness.tasks import run_and_close, together
from harness.verdict import Verdict
from tests.support.fakes.run import KILL, FakeRun
from tests.support.new_adapter import SYSTEM, run_new_adapter

pytestmark = pytest.mark.slow

IN_A_THREAD = (Path(__file__).parents[4] / "docs/examples/synchronous_driver.py").read_text()

BLOCKING = f"""
{IN_A_THREAD}
async def send(address, port, *command):
    return send_blocking(address, port, command)
"""

IGNORES_SIGNALS = """
import signal, socket, threading

async def call(self, *command):
    with socket.create_connection(self.server) as connection:
        connection.sendall(json.dumps(command).encode() + b"\\n")
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGURG])
        answer = connection.makefile().read()
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGURG])
    return api.Reply(value=json.loads(answer).get("value"), node=self.node)

MineClient.call = call
"""

# The sleeps wait for nothing. They release the GIL, so that the main thread changes its frames during a sample.
COLLECTS_WHILE_SAMPLING = """
import gc, sys, threading, time
from concurrent.futures import ThreadPoolExecutor
from harness.run.monitors import blocking

class Garbage:
    def __init__(self):
        self.cycle = self

    def __del__(self):
        time.sleep(0.0001)

def sample():
    for number in range(500):
        gc.collect(0)
        Garbage()
        gc.set_threshold(gc.get_count()[0] + number % 20)
        blocking._adapter_frames(sys._current_frames()[threading.main_thread().ident])
        time.sleep(0.0001)

def small_frames(depth):
    return small_frames(depth - 1) if depth else time.sleep(0.0001)

def large_frames(depth, a=1, b=2, c=3):
    return large_frames(depth - 1) if depth else time.sleep(0.0001)

sampling = ThreadPoolExecutor().submit(sample)
while not sampling.done():
    small_frames(20)
    large_frames(20)
sampling.result()
"""


@pytest.fixture(autouse=True)
def short_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(blocking, "BLOCK_S", 1.0)


async def block(*_: Any) -> None:
    try:
        threading.Event().wait()
    except Exception as error:
        raise OperationFailed("the adapter misreads every exception") from error


PLACE = f"blocks the event loop at {__file__}:{block.__code__.co_firstlineno + 2}"


@pytest.mark.parametrize("method", ["setup", "start", "status", "version"])
def test_a_blocked_method_is_named_with_its_line(tmp_path: Path, method: str) -> None:
    fake = FakeRun(tmp_path, ready_s=30)
    setattr(fake.system, method, block)
    result = fake.execute()
    assert (result.verdict, result.interrupted, fake.cluster.downs) == (Verdict.ERROR, False, 1)
    assert PLACE in str(result.error)


def test_no_client_makes_another_call_after_one_has_blocked(tmp_path: Path) -> None:
    fake, calls = FakeRun(tmp_path, ready_s=30, time_limit_s=30), itertools.count()

    async def block_after_the_first_write(*_: Any) -> None:
        if next(calls):
            await block()

    fake.system.before_append = block_after_the_first_write
    assert fake.execute().unknown <= fake.scenario.clients


def test_a_blocked_teardown_is_a_warning(tmp_path: Path) -> None:
    fake = FakeRun(tmp_path, ready_s=30)
    fake.system.disconnect = block
    assert PLACE in fake.execute().warnings[-1] and fake.cluster.downs == 1


def test_a_write_that_blocks_during_recovery_is_neither_a_failure_nor_a_violation(tmp_path: Path) -> None:
    fake, phases = FakeRun(tmp_path, KILL, ready_s=30), []

    async def block_in_recovery(*_: Any) -> None:
        if "recover" in phases:
            await block()

    fake.hooks.on_phase = phases.append
    fake.system.before_append = block_in_recovery
    result = fake.execute()
    assert result.verdict is Verdict.ERROR and "`append` blocks" in str(result.error)
    assert "misreads" not in (tmp_path / "history.jsonl").read_text()


@pytest.mark.needs("machines")
@pytest.mark.parametrize("code", [BLOCKING, IGNORES_SIGNALS], ids=["Python", "like libpq"])
def test_a_driver_that_waits_for_a_paused_server_ends_the_run_with_a_heal(tmp_path: Path, code: str) -> None:
    done = run_new_adapter(tmp_path, code)
    assert done.code == 3 and re.search(r"blocks the event loop at \S+/mine/system.py:\d+", done.out)
    (pause,) = Recording((tmp_path / "runs/latest").resolve()).injections
    assert pause.heal_proven and (tmp_path / "runs/latest/report.html").is_file()


@pytest.mark.needs("machines")
def test_a_call_that_nothing_interrupts_ends_the_process(tmp_path: Path) -> None:
    done = run_new_adapter(
        tmp_path, IGNORES_SIGNALS.replace("connection.makefile().read", "threading.Event().wait")
    )
    assert done.code == 3 and "`append` blocks" in done.err
    assert "`append` blocks" in json.loads((tmp_path / "runs/latest/results.json").read_text())["error"]


@pytest.mark.needs("machines")
def test_the_system_check_finds_a_synchronous_driver(tmp_path: Path) -> None:
    done = run_new_adapter(tmp_path, BLOCKING, "system", "check", SYSTEM)
    assert done.code == 1 and re.search(r"wrong +cancel .* blocks the event loop", done.out), done


@pytest.mark.long
@pytest.mark.needs("machines")
@pytest.mark.parametrize("command", [(), ("system", "check", SYSTEM)], ids=["run", "check"])
def test_the_driver_in_a_thread_from_the_manual_passes(tmp_path: Path, command: tuple[str, ...]) -> None:
    done = run_new_adapter(tmp_path, IN_A_THREAD, *command)
    assert done.code == 0, done


def test_calls_in_threads_do_not_wait_for_each_other() -> None:
    barrier = threading.Barrier(64, timeout=60)
    assert len(run_and_close(together(asyncio.to_thread(barrier.wait) for _ in range(64)))) == 64


def test_a_garbage_collection_during_a_sample_does_not_crash_the_process() -> None:
    subprocess.run([sys.executable, "-c", COLLECTS_WHILE_SAMPLING], check=True)
