"""A server that the run did not start receives nothing from it, whenever it takes one of the system's ports."""

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace

from harness.api import NodeError
from harness.api.backend import Hosts
from harness.api.machine import ClusterConfig
from harness.api.progress import ProgressHooks
from harness.record.recording import Recording
from harness.record.result import RunResult
from harness.run import lifecycle
from harness.run.context import RunContext
from harness.run.interrupts import Interrupts
from harness.scenario import assembly, scenario_file
from harness.verdict import Verdict
from nodes.backends.local.backend import LocalCluster
from nodes.backends.ssh.cluster import SshCluster
from tests.support.backends.local_cluster import Lines, on_cluster
from tests.support.backends.ssh_lab import USER, Lab

pytestmark = pytest.mark.needs("SSH hosts")

STRANGER = """
import select, socket, sys, time
address, wait, *ports = sys.argv[1:]
def taken(port):
    return f":{int(port):04X} 00000000:0000 0A" in open("/proc/net/tcp").read()
for state in (True, False) if wait else ():
    while taken(ports[0]) is not state:
        time.sleep(0.05)
family = socket.AF_INET6 if ":" in address else socket.AF_INET
servers = [socket.create_server((address, int(port)), family=family) for port in ports]
print("listens", flush=True)
while True:
    for server in select.select(servers, [], [])[0]:
        server.accept()
        print("visited", flush=True)
"""
"""Listens on ports. With `wait`, it first waits until another server has had the port and has left it."""

SHIPPED = {
    "system: reference, mode: async": ("0.0.0.0", 7400),  # noqa: S104
    "system: redis, mode: async, settings: {failover: sentinel}": ("127.0.0.1", 6379, 26379),
    "system: valkey, mode: async": ("::", 6379),
    "system: postgresql, mode: async": ("::1", 5432),
    "system: patroni, mode: async": ("10.77.0.1", 5432, 8008, 2379, 2380),
    "system: mariadb, mode: async": ("10.77.0.1", 3306),
    "system: etcd, mode: quorum, disk_mb: 256": ("10.77.0.1", 2379, 2380),
    "system: zookeeper, mode: quorum": ("10.77.0.1", 2181, 2888, 3888),
    "system: nats, mode: quorum": ("10.77.0.1", 4222, 8222, 6222),
}


async def run(lab: Lab, fields: str, hosts: Hosts) -> tuple[RunContext, RunResult]:
    scenario, system, workload = scenario_file.build(f"{{name: s, backend: ssh, {fields}}}", "s.yaml", ())
    directory = lab.directory / f"run-{len(list(lab.directory.iterdir()))}"
    directory.mkdir()
    faults = [assembly.fault(step, system) for step in scenario.injections]

    def make_cluster(config: ClusterConfig) -> SshCluster:
        """Make as many as the lab has: one is enough for a run that must not start."""
        return SshCluster(replace(config, names=config.names[: len(hosts.hosts)]), hosts)

    context = RunContext(
        Recording(directory, scenario, system, workload), make_cluster, faults, Interrupts(), ProgressHooks()
    )
    return context, await lifecycle.execute(context)


async def stranger(lab: Lab, address: str, *ports: int, wait: bool = False) -> Lines:
    lines, argv = Lines(), ["python3", "-IS", "-c", STRANGER, address, "wait" * wait, *map(str, ports)]
    await lab.machine("n1").start("stranger", argv, on_line=lines)
    if not wait:
        await lines.wait_for(b"listens")
    return lines


async def there_before(local: LocalCluster) -> None:
    lab = await Lab.build(local)
    for fields, (address, *ports) in SHIPPED.items():
        lines = await stranger(lab, address, *ports)
        context, result = await run(lab, fields, lab.hosts())
        assert sorted((context.system.ports or {}).values()) == sorted(ports)
        assert result.verdict is Verdict.ERROR
        port = next(port for port in ports if f"n1 (10.77.0.1): port {port} is in use" in str(result.error))
        assert f"{port} is in use by python3 (process " in str(result.error)
        assert f"listens on {address} " in str(result.error)
        assert "start" not in result.state.incidents.seconds
        assert lines.seen == [b"listens"], fields
        assert await lab.machine("n1").find_processes("stranger", kill=True), "it was left running"
    assert not (left := await lab.left_behind("n1")), left


@pytest.mark.long
def test_a_listener_on_the_ports_of_any_shipped_system_receives_nothing(tmp_path: Path) -> None:
    on_cluster(there_before, tmp_path, machines=1, timeout_s=400)


async def there_after_a_kill(local: LocalCluster) -> None:
    lab = await Lab.build(local)
    lines = await stranger(lab, "10.77.0.1", 16379, wait=True)
    kill = "time_limit_s: 300, faults: [{kill: {}, target: n1, at_s: 0.5, for_s: 200}]"
    fields = f"system: redis, mode: async, nodes: 2, settings: {{ports: {{server: 16379}}}}, {kill}"
    _, result = await run(lab, fields, lab.hosts())
    assert (result.verdict, result.checks) == (Verdict.ERROR, ())
    assert "port 16379 is in use by python3" in str(result.error)
    assert "setting ports.server" in str(result.error)
    assert "recover" not in result.state.incidents.seconds
    assert lines.seen == [b"listens"]
    assert not (left := await lab.left_behind("n1")), left


@pytest.mark.needs("redis-server")
def test_a_server_that_takes_the_port_after_a_kill_receives_nothing(tmp_path: Path) -> None:
    on_cluster(there_after_a_kill, tmp_path, machines=2, timeout_s=180)


async def without_root(local: LocalCluster) -> None:
    lab = await Lab.build(local)
    alarms = asyncio.Queue[str]()
    config = ClusterConfig(
        names=("n1",),
        directory=lab.directory / "run",
        ports={"peer": 7001},
        on_port_conflict=alarms.put_nowait,
    )
    cluster, own = SshCluster(config, lab.hosts(user=USER)), Lines()
    try:
        await cluster.up()
        machine = cluster.machines["n1"]
        await machine.start("own", ["python3", "-IS", "-c", STRANGER, "::", "", "7001"], on_line=own)
        await own.wait_for(b"listens")
        await machine.start("other", ["sleep", "infinity"])
        await machine.find_processes("own", kill=True)
        assert alarms.empty()
        await stranger(lab, "127.0.0.1", 7001)
        assert "port 7001 is in use by a process of the user 0" in await alarms.get()
        with pytest.raises(NodeError, match="port 7001 is in use"):
            await machine.start("own", ["true"])
    finally:
        await cluster.down()


def test_an_ordinary_user_distinguishes_outsiders_from_the_servers_of_the_run(tmp_path: Path) -> None:
    on_cluster(without_root, tmp_path, machines=1)


async def forwarded(local: LocalCluster) -> None:
    lab = await Lab.build(local)
    await stranger(lab, "10.77.0.1", 7000)
    rule = "type nat hook prerouting priority -100; tcp dport 7400 redirect to :7000;"
    await lab.run("n1", ["nft", f"table ip containers {{ chain published {{ {rule} }}; }}"])
    _, result = await run(lab, "system: reference, mode: async, ready_s: 2", lab.hosts())
    assert "n1 (10.77.0.1): port 7400 is forwarded to a server" in str(result.error)
    assert "setting ports.store" in str(result.error)
    assert "start" not in result.state.incidents.seconds


def test_a_port_that_the_host_forwards_stops_the_run(tmp_path: Path) -> None:
    on_cluster(forwarded, tmp_path, machines=1)
