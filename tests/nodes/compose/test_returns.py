"""When Acked gives up on a deployment's server, and what it reports. Containers and time are stand-ins."""

import asyncio
from collections import defaultdict
from types import SimpleNamespace
from unittest import mock

import pytest

from harness.api.compose import Compose
from harness.api.deployed_system import RecoveryWait
from harness.api.machine import UnexpectedExit
from harness.api.server_failures import Absence, AbsenceKind
from nodes.compose import discovery, returns
from nodes.compose.discovery import ManagerState
from nodes.compose.protocols import MYSQL, Link
from nodes.compose.returns import ReturnWatch, Write
from nodes.compose.system import ComposeSystem

RECOVERY_S = 100
STOPPED = Link(working=False, detail="Error 1236", stopped=True)


class World:
    """The primary `a` and the replica `b`. `on_tick` changes them once in each second of a wait."""

    def __init__(self, monkeypatch, **options):
        self.now_s = 1000
        self.on_tick = lambda waited_s: None
        self.warnings = []
        self.shortage = ""
        self.program = "mysqld"
        self.log = ["[ERROR] Failed to open the relay log"]
        monkeypatch.setattr(returns, "time", SimpleNamespace(monotonic=lambda: self.now_s))
        monkeypatch.setattr(returns, "polls", self._polls)
        monkeypatch.setattr(returns, "program_of", lambda pid: (self.program, ""))
        monkeypatch.setattr(returns, "transferred_bytes", lambda pid: 0)
        self.servers = {node: mock.AsyncMock(**{"peek.return_value.value": [[]]}) for node in "ab"}
        self.cluster = mock.AsyncMock(
            containers={
                node: mock.AsyncMock(held_down=False, **{"processes.return_value": [1]}) for node in "ab"
            },
            machines={node: SimpleNamespace(erased=False, had_disk_error=False) for node in "ab"},
        )
        self.cluster.exits.configure_mock(
            servers={"a": "a", "b": "b"},
            exits=defaultdict(list),
            quote=str,
            is_intended=lambda line: line == "fenced",
            recent_lines=mock.AsyncMock(side_effect=lambda node: self.log),
        )
        self.deployment = mock.AsyncMock(
            url=SimpleNamespace(database=MYSQL), first_start_s=1, connect_directly=self.servers.get
        )
        self.deployment.peek = lambda node, keys: self.servers[node].peek(keys)
        self.watch = ReturnWatch(
            Compose(files=(), nodes=("a", "b"), **options), self.deployment, self.cluster, ()
        )
        self.wait = RecoveryWait(RECOVERY_S, self.warnings.append, lambda waited_s: self.shortage)

    async def _polls(self, *, every_s):
        while True:
            yield
            await self._tick(every_s)

    async def _tick(self, seconds):
        self.now_s += 1
        self.on_tick(self.now_s - 1000)

    def exit(self, node, state, status=1, **fields):
        container = self.cluster.containers[node]
        container.processes.return_value = []
        container.state.return_value = state
        ending = UnexpectedExit(node=node, process="", at_ns=self.now_s * 10**9, status=status, **fields)
        self.cluster.exits.exits[node].append(ending)

    def absent_servers(self):
        return asyncio.run(self.watch.wait_for_servers(self.wait))

    def absent_replicas(self, link):
        self.servers["b"].describe_link.return_value = link
        return asyncio.run(self.watch.wait_for_replicas(["b"], Write("k", 7), self.wait))


@pytest.fixture
def world(monkeypatch):
    return World(monkeypatch)


@pytest.mark.parametrize(
    ("link", "program", "waited_s", "is_explained"),
    [
        (STOPPED, "mysqld", returns.STABLE_S, False),
        (STOPPED, "sh", RECOVERY_S, False),
        (Link(working=False, detail="Error 1236"), "mysqld", MYSQL.reconnect_s, False),
        (Link(working=True, detail="Error 1236"), "mysqld", MYSQL.reconnect_s, True),
    ],
)
def test_a_replica_without_the_last_write_gets_the_time_that_could_help(
    world, link, program, waited_s, is_explained
):
    world.program = program
    (absence,) = world.absent_replicas(link)
    assert (absence.kind, absence.waited_s) == (AbsenceKind.NOT_REPLICATING, waited_s)
    assert bool(absence.other_cause) == is_explained
    assert "Error 1236" in absence.reason


def test_without_privileges_the_error_of_a_replica_comes_from_its_log(world):
    world.servers["b"].describe_link.side_effect = OSError("denied")
    (absence,) = world.absent_replicas(None)
    assert (absence.reason, absence.other_cause) == (world.log[0], "")


def test_a_slow_replica_is_awaited_while_it_makes_progress(world):
    def apply(waited_s):
        elements = [7] if waited_s > 1.5 * MYSQL.reconnect_s else []
        world.servers["b"].peek.return_value.value = [elements, [0] * waited_s]

    world.on_tick = apply
    assert world.absent_replicas(Link(working=True)) == []


@pytest.mark.parametrize("reason", ["erased", "fenced"])
def test_a_replica_that_the_deployment_may_be_unable_to_rejoin_is_a_warning(world, reason):
    world.cluster.machines["b"].erased = reason == "erased"
    world.watch.fenced = "c" if reason == "fenced" else ""
    assert world.absent_replicas(STOPPED) == []
    assert "b did not rejoin after" in world.warnings[0]


@pytest.mark.parametrize("helps", [True, False])
def test_a_declared_step_must_rejoin_even_an_erased_replica(monkeypatch, helps):
    def rejoin(node):
        world.servers[node].peek.return_value.value = [[7] if helps else []]

    world = World(monkeypatch, rejoin="rejoin.sh")
    world.cluster.machines["b"].erased = True
    world.cluster.run_rejoin.side_effect = rejoin
    assert bool(world.absent_replicas(STOPPED)) != helps
    assert bool(world.warnings) == helps


@pytest.mark.parametrize(("first_start_s", "waited_s"), [(1, RECOVERY_S), (15, 150)])
def test_a_silent_node_that_repeats_one_error_is_absent(world, first_start_s, waited_s):
    world.deployment.first_start_s = first_start_s
    world.servers["b"].describe.side_effect = TimeoutError
    world.on_tick = lambda second: world.log.append(f"12:{second} ERROR: no route")
    (absence,) = world.absent_servers()
    assert (absence.kind, absence.waited_s, absence.other_cause) == (AbsenceKind.SILENT, waited_s, "")


@pytest.mark.parametrize(
    ("until_s", "kind", "other_cause"),
    [(1000, AbsenceKind.EXITED, ""), (20, AbsenceKind.SILENT, "that the nodes wait for each other")],
)
def test_nodes_that_a_manager_keeps_starting_in_vain_count_as_exited(world, until_s, kind, other_cause):
    def start(second):
        if second < until_s:
            failure = f"LOG:  startup process (PID {second}) exited with exit code 1"
            world.log = ["FATAL:  bad timeline", failure]

    for server in world.servers.values():
        server.describe.side_effect = OSError("connection refused")
    world.on_tick = start
    observed = [(absence.kind, absence.other_cause, absence.reason) for absence in world.absent_servers()]
    assert observed == [(kind, other_cause, "FATAL:  bad timeline")] * 2


@pytest.mark.slow
@pytest.mark.parametrize("circumstance", ["log", "disk", "CPU", "peer", "login"])
def test_a_silent_node_is_no_violation_if_something_may_explain_it(world, circumstance, monkeypatch):
    world.servers["b"].describe.side_effect = OSError(
        "Access denied" if circumstance == "login" else "refused"
    )
    if circumstance == "log":
        world.on_tick = lambda second: world.log.append("x" * second)
    elif circumstance == "disk":
        monkeypatch.setattr(returns, "transferred_bytes", lambda pid: world.now_s << 20)
    elif circumstance == "CPU":
        world.shortage = "a lack of CPU time"
    elif circumstance == "peer":
        world.servers["a"].describe.side_effect = TimeoutError
    absences = world.absent_servers()
    assert absences and all(absence.other_cause or absence.shortage for absence in absences)


@pytest.mark.parametrize(("crashed_by", "waited_s"), [("panic", 5), ("", RECOVERY_S)])
def test_a_server_that_keeps_exiting_is_absent(world, crashed_by, waited_s):
    world.on_tick = lambda second: world.exit("b", "restarting", crashed_by=crashed_by)
    world.on_tick(0)
    (absence,) = world.absent_servers()
    assert (absence.kind, absence.waited_s, absence.other_cause) == (AbsenceKind.EXITED, waited_s, "")


def test_a_node_that_may_wait_for_an_exited_one_is_a_warning(world):
    world.on_tick = lambda second: world.exit("a", "restarting")
    world.on_tick(0)
    world.servers["b"].describe.side_effect = TimeoutError
    assert [absence.node for absence in world.absent_servers()] == ["a"]
    assert world.warnings == ["b did not answer while a was down."]


def test_a_server_may_stay_down_after_an_error_of_its_disk_and_its_peer_may_wait_for_it(world):
    world.cluster.machines["a"].had_disk_error = True
    world.on_tick = lambda second: world.exit("a", "restarting")
    world.on_tick(0)
    world.servers["b"].describe.side_effect = TimeoutError
    (absence,) = world.absent_servers()
    assert (absence.node, absence.other_cause) == ("b", "that a did not return")
    assert "a did not rejoin after a fault of its disk" in world.warnings[0]


def test_a_node_that_falls_silent_late_gets_the_whole_wait(world):
    def fall_silent(waited_s):
        if waited_s == RECOVERY_S:
            world.servers["a"].describe.side_effect = TimeoutError
        elif waited_s == RECOVERY_S + 1:
            world.servers["a"].describe.side_effect = None

    world.servers["b"].describe.side_effect = TimeoutError
    world.on_tick = fall_silent
    (absence,) = world.absent_servers()
    assert (absence.node, absence.other_cause) == ("b", "")


def test_a_long_pause_before_dockers_next_restart_is_no_violation(world):
    for _ in range(10):
        world.exit("b", "restarting")
    (absence,) = world.absent_servers()
    assert "Docker had not restarted" in absence.other_cause


@pytest.mark.parametrize(("status", "line"), [(0, ""), (143, ""), (1, "fenced")])
def test_a_container_that_may_have_exited_by_design_is_not_started(world, status, line):
    world.exit("b", f"exited with status {status}" if status else "finished", status, last_line=line)
    (absence,) = world.absent_servers()
    assert "by design" in absence.other_cause
    world.cluster.containers["b"].start.assert_not_called()


@pytest.mark.parametrize(
    ("primary_is_down", "deletes", "is_absent"),
    [(True, True, True), (True, False, False), (False, True, False)],
)
def test_a_replica_must_not_delete_its_data_while_the_primary_is_down(
    world, tmp_path, monkeypatch, *, primary_is_down, deletes, is_absent
):
    (tmp_path / "ibdata1").touch()
    monkeypatch.setattr(returns, "working_directory", lambda pid: tmp_path)
    world.cluster.host_path = lambda node, path: path
    world.deployment.identity.return_value = None
    asyncio.run(world.watch.locate_data())
    world.watch.note_start("b", "a" if primary_is_down else None)
    if deletes:
        (tmp_path / "ibdata1").unlink()
    world.now_s += 60
    assert bool(asyncio.run(world.watch.find_erased_replicas("a"))) == is_absent


@pytest.mark.parametrize(
    ("url", "commands", "managers"),
    [
        (
            "postgresql://u@a",
            ["/usr/bin/python3 /usr/bin/patroni ", "etcd --name x ", "rails s "],
            ["0", "1"],
        ),
        ("postgresql://u@a", ["redis-server *:26379 [sentinel] ", "etcd --name x "], []),
        ("redis://a", ["redis-server *:26379 [sentinel] ", "etcd --name x "], ["0"]),
    ],
)
def test_only_the_managers_of_the_tested_database_count_as_servers(url, commands, managers, monkeypatch):
    containers = {
        str(pid): mock.AsyncMock(**{"processes.return_value": [pid]}) for pid in range(len(commands))
    }
    monkeypatch.setattr(discovery, "program_of", lambda pid: ("", commands[pid]))
    deployment = discovery.Deployment(Compose(files=(), url=url), mock.MagicMock(containers=containers))
    assert asyncio.run(deployment.find_managers()) == managers


@pytest.mark.parametrize(
    ("error", "ports", "reason", "is_explained"),
    [
        (ConnectionRefusedError(), set(), "the proxy does not listen on the port 3306", False),
        (TimeoutError(), {3306}, "the proxy does not answer on the port 3306", False),
        (ConnectionResetError(), {3306}, "Failed to open", True),
    ],
)
def test_a_proxy_that_forwards_nothing_is_absent(world, monkeypatch, *, error, ports, reason, is_explained):
    monkeypatch.setattr(returns, "listening_ports", lambda pids: ports)
    world.deployment.find_proxy_ports.return_value = [3306]
    world.deployment.connect_through = lambda name, port: world.servers["b"]
    asyncio.run(world.watch.survey(managers=[], proxies=["b"]))
    assert asyncio.run(world.watch.wait_for_proxies(world.wait)) == []
    world.servers["b"].describe.side_effect = error
    (absence,) = asyncio.run(world.watch.wait_for_proxies(world.wait))
    assert (absence.node, absence.kind, absence.waited_s) == ("b", AbsenceKind.SILENT, RECOVERY_S)
    assert reason in absence.reason
    assert bool(absence.other_cause) == is_explained
    world.watch.fenced = "a"
    assert not asyncio.run(world.watch.wait_for_proxies(world.wait))


@pytest.mark.parametrize(
    ("before", "after", "reasons"),
    [
        (ManagerState.RUNNING, ManagerState.RUNNING, []),
        (ManagerState.RUNNING, ManagerState.NOT_RUNNING, ["it is not running"]),
        (ManagerState.LISTENING, ManagerState.RUNNING, ["it listens on no port"]),
    ],
)
def test_a_manager_must_start_as_far_as_before_the_faults(world, before, after, reasons):
    world.log = []
    world.deployment.observe_manager.return_value = before
    asyncio.run(world.watch.survey(managers=["b"], proxies=[]))
    world.deployment.observe_manager.return_value = after
    absences = world.absent_servers()
    assert [absence.reason for absence in absences] == reasons
    assert all(absence.kind is AbsenceKind.NO_MANAGER for absence in absences)


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("[ERROR] WSREP: It may not be safe to bootstrap the cluster from this node.", True),
        ("start.sh: no other member answers", True),
        ("[ERROR] Found 2 prepared transactions!", False),
    ],
)
def test_a_bootstrap_may_help_a_member_unless_its_database_exits_for_another_reason(world, line, expected):
    world.exit("a", "restarting", last_line=line)
    absence = Absence(node="a", kind=AbsenceKind.EXITED, waited_s=RECOVERY_S)
    assert ComposeSystem._may_need_bootstrap(mock.Mock(_cluster=world.cluster), absence) is expected
