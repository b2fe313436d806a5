"""During recovery, Acked restarts servers that exit, and stops waiting once they are in a crash loop."""

import asyncio
import copy
import itertools
import json
import math
import re
import subprocess
import sys
import time
from collections import Counter
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from harness.analysis import run_analysis
from harness.api import Failover, Mode, NodeError, Reply, server_failures
from harness.api.capabilities import Activity
from harness.api.machine import UnexpectedExit
from harness.record.recording import Recording
from harness.record.summary import summarize
from harness.report import run_document
from harness.run.read import final_reads
from harness.run.recover import absences, recovery
from harness.scenario.timed_faults import TimedFault
from harness.verdict import Verdict
from tests.support.fakes.run import FakeRun
from tests.support.fakes.store import FakeSystem


class Exiting(FakeSystem):
    """A store with a quorum. After their first start, the nodes in `failing` exit at the next `times` starts."""

    def __init__(self, failing, *, nodes=3, times=10_000, failover=Failover.AUTOMATIC, **ending):
        super().__init__(nodes=nodes, mode=Mode.QUORUM)
        self.failing, self.times, self.failover = failing, times, failover
        self.ending = {"status": 1, "last_line": "snapshot is empty", **ending}

    def contract(self):
        return super().contract().with_failover(kind=self.failover)

    def primary(self):
        running = sum(machine.running for machine in self.machines.values())
        return super().primary() if 2 * running > len(self.nodes) else None

    async def start(self, machine):
        await super().start(machine)
        if machine.name in self.failing and 1 < self.starts.count(machine.name) <= 1 + self.times:
            machine.running = False
            machine._config.on_unexpected_exit(
                UnexpectedExit(
                    node=machine.name,
                    process="store",
                    at_ns=time.monotonic_ns(),
                    **self.ending,
                )
            )


def execute(directory, system, recovery_s=2.0):
    kill = TimedFault(fault="kill", target="all", at_s=0.1, for_s=0.05)
    fake = FakeRun(directory, kill, nodes=len(system.nodes), recovery_s=recovery_s)
    fake.system, fake.workload.checkers = system, ("durability", "liveness")
    result = fake.execute()
    again = run_analysis.analyze(Recording(directory, system=system, workload=fake.workload))
    assert (again.verdict, again.causes) == (result.verdict, result.causes)
    return result


@pytest.mark.slow
@pytest.mark.parametrize(
    ("system", "lost"),
    [
        pytest.param(Exiting(["n1"], nodes=1), None, id="one node"),
        pytest.param(Exiting(["n1", "n2", "n3"]), None, id="all"),
        pytest.param(Exiting(["n1", "n2", "n3"], failover=Failover.MANUAL), None, id="manual failover"),
        pytest.param(Exiting(["n1", "n2"]), None, id="majority"),
        pytest.param(Exiting(["n3"]), 0, id="minority"),
    ],
)
def test_a_crash_loop_is_the_only_cause_and_loses_no_write(tmp_path, system, lost):
    result = execute(tmp_path, system)
    assert (result.verdict, result.lost) == (Verdict.FAILED, lost)
    assert [cause.key for cause in result.causes] == ["servers/failed-recovery/exit/snapshot-is-empty"]
    assert {crash.node for crash in result.state.incidents.unexpected_exits} == set(system.failing)


@pytest.mark.slow
@pytest.mark.parametrize("failing", [["n1", "n2"], ["n3"]])
def test_the_run_does_not_wait_for_servers_in_a_crash_loop(tmp_path, monkeypatch, failing):
    """Each of these waits would exceed the time limit of the fake run."""
    loops = server_failures.crash_loops
    monkeypatch.setattr(
        server_failures,
        "crash_loops",
        lambda exits, since_ns, **_: loops(exits, since_ns=since_ns, recovery_s=0),
    )
    monkeypatch.setattr(absences, "_RESTART_S", 0.01)
    monkeypatch.setattr(final_reads, "PATIENCE_S", 10_000)
    assert execute(tmp_path, Exiting(failing), recovery_s=100.0).verdict is Verdict.FAILED


class SlowlyExiting(Exiting):
    """Each failing start takes a third of the `recovery_s` of `execute`."""

    async def start(self, machine):
        if machine.name in self.starts:
            await asyncio.sleep(0.7)
        await super().start(machine)


@pytest.mark.slow
def test_acked_waits_for_a_crash_loop_of_a_server_that_takes_long_to_exit(tmp_path):
    result = execute(tmp_path, SlowlyExiting(["n1"], nodes=1))
    assert [cause.key for cause in result.causes] == ["servers/failed-recovery/exit/snapshot-is-empty"]


def test_a_server_that_comes_up_after_a_few_exits_is_read_and_does_not_fail_the_run(tmp_path):
    system = Exiting(["n1", "n2", "n3"], times=3)
    result = execute(tmp_path, system, recovery_s=10.0)
    assert (result.verdict, result.lost) == (Verdict.INCONCLUSIVE, 0)
    assert Counter(system.starts) == {"n1": 5, "n2": 5, "n3": 5}


def test_a_server_with_a_port_conflict_is_inconclusive_and_no_list_shows_liveness_as_passed(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(final_reads, "PATIENCE_S", 0)
    system = Exiting(["n1"], nodes=1, shortage="a port conflict", failover=Failover.MANUAL)
    result = execute(tmp_path, system)
    assert [cause.clause for cause in result.causes] == ["host-shortage"]
    for checks in (result.checks, summarize(result, directory=None).checks):
        assert {check.verdict for check in checks} == {Verdict.INCONCLUSIVE}
    assert not any("(passed)" in line for line in run_document.lines(result, short=True))


@pytest.mark.parametrize(
    ("crashed_by", "verdict"), [("SIGABRT", Verdict.PASSED), ("SIGSEGV", Verdict.FAILED)]
)
def test_a_declared_abort_passes_if_the_server_returns(tmp_path, crashed_by, verdict):
    system = Exiting(["n3"], times=1, status=-6, crashed_by=crashed_by, last_line="fenced: lease lost")
    system.intended_exits = ("^fenced",)
    assert execute(tmp_path, system, recovery_s=10.0).verdict is verdict


class Hanging(FakeSystem):
    """One server, which never answers after its restart. `activity` takes the number of the sample."""

    def __init__(self, activity):
        super().__init__(nodes=1, mode=Mode.ASYNC)
        self.activity = activity

    async def setup(self, cluster):
        samples = itertools.count()

        async def sample():
            return self.activity(next(samples))

        cluster.machines["n1"].activity = sample

    async def status(self, node):
        if self.starts[1:]:
            raise NodeError("connection refused")
        return await super().status(node)

    async def peek(self, client, node, keys):
        await self.status(node)
        return await super().peek(client, node, keys)


def failing_under_a_manager(count):
    return Activity([f"startup process (PID {count}) exited with exit code 1"], "", "FATAL: bad timeline")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("activity", "starved_s", "key"),
    [
        (lambda _: Activity(["locking"], "", "locking"), 0, "servers/no-answer"),
        (lambda _: Activity(["locking"], "", "locking"), 1e6, "inconclusive/servers/host-shortage/silent"),
        (
            lambda count: Activity([f"replayed {count}"], "", ""),
            0,
            "inconclusive/servers/unexplained-absence/silent",
        ),
        (failing_under_a_manager, 1e6, "servers/failed-recovery/exit/bad-timeline"),
        (lambda count: Activity([], str(count), ""), 0, "inconclusive/servers/unexplained-absence/silent"),
    ],
)
def test_a_silent_server_fails_the_run_only_if_it_is_idle(tmp_path, monkeypatch, activity, starved_s, key):
    monkeypatch.setattr(final_reads, "PATIENCE_S", 0)
    monkeypatch.setattr(absences, "START_FACTOR", 0)
    monkeypatch.setattr(absences, "_POLL_S", 0.05)
    monkeypatch.setattr(absences, "starvation", SimpleNamespace(total_s=lambda *_: starved_s))
    monkeypatch.setattr(recovery, "_STARVED_S", math.inf)
    assert [cause.key for cause in execute(tmp_path, Hanging(activity), recovery_s=4.0).causes] == [key]


class Campaigning(Exiting):
    """After its restart, n3 does not answer, and keeps writing to its log."""

    async def setup(self, cluster):
        terms = itertools.count()

        async def sample():
            return Activity([f"starting an election in term {next(terms)}"], "", "")

        cluster.machines["n3"].activity = sample

    async def status(self, node):
        if node == "n3" and self.starts.count(node) > 1:
            raise NodeError("no answer")
        return await super().status(node)

    async def peek(self, client, node, keys):
        await self.status(node)
        return await super().peek(client, node, keys)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("system", "verdict"),
    [
        pytest.param(Campaigning(["n1", "n2"]), Verdict.FAILED, id="majority"),
        pytest.param(Campaigning(["n1"]), Verdict.INCONCLUSIVE, id="minority"),
        pytest.param(
            Campaigning(["n1", "n2"], failover=Failover.MANUAL), Verdict.INCONCLUSIVE, id="no election"
        ),
    ],
)
def test_an_active_server_does_not_explain_the_exits_of_a_majority(tmp_path, monkeypatch, system, verdict):
    monkeypatch.setattr(final_reads, "PATIENCE_S", 0)
    monkeypatch.setattr(absences, "starvation", SimpleNamespace(total_s=lambda *_: 0))
    result = execute(tmp_path, system)
    assert result.verdict is verdict
    causes = [absence.other_cause for absence in result.state.recovery.absences]
    assert any("slow start" in cause for cause in causes) == (verdict is Verdict.INCONCLUSIVE)


class DeadReplica(FakeSystem):
    """After its restart, n3 answers but receives no writes."""

    def __init__(self, *, offsets):
        super().__init__(mode=Mode.ASYNC)
        self.offsets = offsets
        self.frozen = None

    async def start(self, machine):
        await super().start(machine)
        if self.starts.count("n3") == 2 and self.frozen is None:
            self.frozen = self.offset, copy.deepcopy(self.data["n3"])

    async def status(self, node):
        status = await super().status(node)
        if node == "n3" and self.frozen:
            status = replace(status, applied=self.frozen[0], note="cannot open the relay log")
        return status if self.offsets else replace(status, applied=None, flushed=None)

    async def peek(self, client, node, keys):
        if node == "n3" and self.frozen:
            return Reply(value=[self.frozen[1][key] for key in keys], node=node)
        return await super().peek(client, node, keys)


@pytest.mark.slow
@pytest.mark.parametrize("offsets", [True, False])
def test_a_replica_that_does_not_replicate_again_fails_the_run(tmp_path, monkeypatch, offsets):
    monkeypatch.setattr(absences, "starvation", SimpleNamespace(total_s=lambda *_: 0))
    monkeypatch.setattr(recovery, "STILL_S", 0)
    result = execute(tmp_path, DeadReplica(offsets=offsets))
    assert [cause.key for cause in result.causes] == ["servers/replication-stopped"]
    assert re.fullmatch(
        r"n3 did not replicate again within \d+ s: cannot open the relay log", result.headline
    )


class Deposing(FakeSystem):
    """The primary moves to the next node at each of the first `times` rounds of final reads."""

    def __init__(self, times):
        super().__init__(mode=Mode.SYNC)
        self.times = times
        self.moves = 0

    def primary(self):
        return super().primary() and self.nodes[self.moves % 3]

    async def peek(self, client, node, keys):
        if node == "n1" and self.starts[3:] and self.moves < self.times:
            self.moves += 1
        return await super().peek(client, node, keys)


@pytest.mark.parametrize(("times", "verdict"), [(1, Verdict.PASSED), (1000, Verdict.INCONCLUSIVE)])
def test_the_final_reads_are_repeated_if_the_primary_changes(tmp_path, times, verdict):
    result = execute(tmp_path, Deposing(times), recovery_s=10.0)
    assert result.verdict is verdict, result.causes
    assert "the primary changed during the final reads, so Acked repeated them" in result.warnings


SERVER = """
import json, os, socketserver, sys

os.chdir(sys.argv[1])
if not os.path.exists("format"):
    with open("format", "w") as file:  # The content is never flushed, so a power cut leaves an empty file.
        os.fsync(file.fileno())
        os.fsync(os.open(".", os.O_RDONLY))
        file.write("1")
if not os.path.getsize("format"):
    print("FATAL: the file format is empty", file=sys.stderr, flush=True)
    os.abort()
lists = {}


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        request = json.loads(self.rfile.readline())
        key, *element = request.get("args") or [None]
        value = {"role": "primary"} if request["f"] == "status" else None
        if request["f"] == "append":
            lists.setdefault(key, []).extend(element)
        elif request["f"] in ("get", "peek"):
            value = lists.get(key, []) if request["f"] == "get" else [lists.get(name, []) for name in key]
        self.wfile.write(json.dumps(value).encode())


socketserver.TCPServer((sys.argv[2], 7000), Handler).serve_forever()
"""

CLIENT = """
import json, socket, sys

for line in sys.stdin:
    request, answer = json.loads(line), {"outcome": "ok"}
    try:
        if request["f"] not in ("hello", "close"):
            with socket.create_connection((request["server"]["address"], 7000), timeout=0.5) as server:
                server.sendall(line.encode())
                answer["value"] = json.load(server.makefile())
    except (OSError, ValueError) as error:
        answer = {"outcome": "info", "error": str(error)}
    print(json.dumps({"id": request["id"], **answer}), flush=True)
"""


def write_store(directory, fault, wrapper='exec "$@"'):
    """Write the system `store.yaml`, whose server starts through a shell script, and the scenario `s.yaml`."""
    server = [sys.executable, "-S", "./server.py", "{directory}", "{address}"]
    system = {
        "modes": ["async"],
        "ports": {"server": 7000},
        "timeouts": {},
        "contract": {"failover": "manual"},
        "start": ["sh", "./start.sh", *server],
        "client": [sys.executable, "-S", "./client.py"],
    }
    scenario = (
        "{name: s, system: ./store.yaml, mode: async, nodes: 1, workload: {name: append, rate: 20},"
        f" time_limit_s: 2, recovery_s: 10, faults: [{{{fault}: {{}}, target: n1, at_s: 1}}]}}"
    )
    files = {"server.py": SERVER, "client.py": CLIENT, "start.sh": wrapper, "s.yaml": scenario}
    for name, text in {**files, "store.yaml": json.dumps(system)}.items():
        (directory / name).write_text(text)


def failing(directory, *args):
    argv = [sys.executable, "-m", "harness", *args, "--json"]
    done = subprocess.run(argv, cwd=directory, capture_output=True, text=True, check=False, timeout=200)
    assert done.returncode == 1, done.stdout + done.stderr
    return json.loads(done.stdout)


@pytest.mark.slow
@pytest.mark.needs("power cuts")
def test_a_program_that_aborts_at_every_start_after_a_power_cut_fails_the_run_and_the_check(tmp_path):
    write_store(tmp_path, "power-cut")
    result = failing(tmp_path, "run", "s.yaml")
    assert [cause["key"] for cause in result["causes"]] == ["servers/failed-recovery/sigabrt"]
    assert "unreadable: server on n1 was killed by SIGABRT: FATAL: the file format" in result["headline"]
    assert failing(tmp_path, "check", result["directory"], "--trust")["causes"] == result["causes"]


LEAVES_A_DAEMON = """
setsid -f sleep 1000 >/dev/null 2>&1
[ -e "$4/format" ] || exec "$@"
echo "INFO compaction must be started manually"
echo "FATAL: corrupt record"
exit 1
"""

ASKS_FOR_A_REPAIR = """
[ -e "$4/format" ] || exec "$@"
sleep 2
echo "FATAL: the shutdown was unclean. Run store-repair first."
exit 1
"""

CRASHES_ONCE = """
[ -e "$4/format" ] && mkdir "$4/crashed" && kill -SEGV $$
exec "$@"
"""


@pytest.mark.slow
@pytest.mark.needs("machines")
def test_a_program_that_keeps_asking_for_an_undeclared_repair_fails_the_run(tmp_path):
    write_store(tmp_path, "kill", ASKS_FOR_A_REPAIR)
    result = failing(tmp_path, "run", "s.yaml")
    assert "unreadable: server on n1 exited with status 1: FATAL: the shutdown was" in result["headline"]


@pytest.mark.slow
@pytest.mark.needs("machines")
@pytest.mark.parametrize(
    ("wrapper", "key"),
    [
        (LEAVES_A_DAEMON, "servers/failed-recovery/exit/corrupt-record"),
        (CRASHES_ONCE, "servers/crash/sigsegv"),
    ],
    ids=["daemon", "segfault"],
)
def test_a_daemon_a_harmless_line_or_a_later_start_does_not_hide_a_failure(tmp_path, wrapper, key):
    write_store(tmp_path, "kill", wrapper)
    assert key in [cause["key"] for cause in failing(tmp_path, "run", "s.yaml")["causes"]]
