"""Failures between the harness and real sshds: each is reported in a line, and leaves nothing behind."""

import asyncio
import os
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from harness.api.backend import Host, Hosts
from harness.api.machine import CLIENTS, MACHINE, ClusterConfig, UnexpectedExit
from harness.errors import NodeError
from nodes.agent.injectors import netem
from nodes.agent.linux.programs import find
from nodes.backends.local.backend import LocalCluster
from nodes.backends.ssh import channel, login
from nodes.backends.ssh.channel import agent_code
from nodes.backends.ssh.cluster import SshCluster
from tests.support.backends.local_cluster import Lines, on_cluster, until
from tests.support.backends.ssh_lab import SUDO_PASSWORD, USER, Lab

pytestmark = pytest.mark.needs("SSH hosts")

COUNT = "i=0; while true; do i=$((i+1)); echo $i; sleep 0.01; done"


@asynccontextmanager
async def up(lab: Lab, hosts: Hosts, **config: Any) -> AsyncIterator[SshCluster]:
    """Have the hosts up as a cluster, and nothing left on them in the end."""
    names = tuple(lab.cluster.machines)
    cluster = SshCluster(ClusterConfig(names=names, directory=lab.directory / "run", **config), hosts)
    try:
        await cluster.up()
        yield cluster
    finally:
        await cluster.down()
        left = await asyncio.gather(*(lab.left_behind(name) for name in names))
        assert not any(left), dict(zip(names, left, strict=True))


async def complaint(lab: Lab, hosts: Hosts) -> str:
    """Return the one line that says why the hosts cannot be used."""
    try:
        async with up(lab, hosts):
            raise AssertionError("it came up")
    except NodeError as error:
        assert "\n" not in str(error)
        return str(error)


async def host_keys(local: LocalCluster) -> None:
    lab = await Lab.build(local)
    old = await lab.run("n2", ["ssh-keygen", "-lf", str(lab.directory / "n2/host_key.pub")])
    await lab.new_host_key("n2")
    new = await lab.run("n2", ["ssh-keygen", "-lf", str(lab.directory / "n2/host_key.pub")])
    said = await complaint(lab, lab.hosts(accept_new=True))
    for part in ("n2 (root@10.77.0.2)", str(lab.known_hosts), old.split()[1], new.split()[1]):
        assert part in said, said
    unknown = lab.directory / "nobody_known"
    said = await complaint(lab, lab.hosts(known_hosts=str(unknown)))
    assert "is not known: ssh-ed25519 SHA256:" in said
    assert "--accept-new-host-keys" in said
    async with up(lab, lab.hosts(known_hosts=str(unknown), accept_new=True)):
        assert len(unknown.read_text().splitlines()) == 2
    async with up(lab, lab.hosts(known_hosts=str(unknown))):
        pass


def test_a_changed_host_key_is_refused_and_a_new_one_accepted_only_on_request(tmp_path: Path) -> None:
    on_cluster(host_keys, tmp_path, machines=2)


async def refused(local: LocalCluster) -> None:
    lab = await Lab.build(local)
    (lab.directory / "authorized").write_text("")
    said = await complaint(lab, lab.hosts())
    assert said.startswith(
        "n1 (root@10.77.0.1): root cannot log in at 10.77.0.1:22: none of the keys was accepted"
    )
    await lab.stop_sshd("n1")
    assert (await complaint(lab, lab.hosts())).startswith(
        "n1 (root@10.77.0.1): 10.77.0.1:22 cannot be reached: "
    )


def test_a_refused_key_and_a_host_without_sshd_are_reported(tmp_path: Path) -> None:
    on_cluster(refused, tmp_path, machines=1)


async def password(local: LocalCluster) -> None:
    lab = await Lab.build(local, sshd="Match all\nPasswordAuthentication yes")
    (lab.directory / "authorized").write_text("")
    os.environ[login.PASSWORD] = SUDO_PASSWORD
    async with up(lab, lab.hosts(user=USER)) as cluster:
        assert (await cluster.machines["n1"].run(["true"])).returncode == 0


def test_the_password_is_sent_after_the_keys_were_refused(tmp_path: Path) -> None:
    on_cluster(password, tmp_path, machines=1)


async def without_nft(local: LocalCluster) -> None:
    lab = await Lab.build(local)
    await lab.run("n1", ["mount", "--bind", "/bin/false", find("nft")])
    async with up(lab, lab.hosts()) as cluster:
        assert "nft" in cluster.missing["Switch"] and "nft" in cluster.missing["PowerControl"]
        assert "nft" in cluster.exposed
        assert (await cluster.machines["n1"].run(["true"])).returncode == 0


def test_a_host_whose_nft_fails_runs_without_partitions_and_power_cuts(tmp_path: Path) -> None:
    on_cluster(without_nft, tmp_path, machines=1)


async def sudo(local: LocalCluster) -> None:
    lab = await Lab.build(local)
    async with up(lab, lab.hosts(user=USER, sudo=True)) as cluster:
        done = await cluster.machines["n1"].run(["id", "-u"])
        assert done.stdout == b"0\n"
        assert "PowerControl" not in cluster.missing
    async with up(lab, lab.hosts(user=USER, sudo=False)) as cluster:
        assert "allow sudo" in cluster.missing["Switch"]
        assert "PowerControl" in cluster.missing
        machine = cluster.machines["n1"]
        await machine.start("store", ["sleep", "60"])
        assert len(await machine.kill()) == 1


def test_hosts_work_with_passwordless_sudo_and_without_root(tmp_path: Path) -> None:
    on_cluster(sudo, tmp_path, machines=1)


async def sudo_password(local: LocalCluster) -> None:
    lab = await Lab.build(local, sudo_rule="ALL=(ALL) ALL")
    hosts = lab.hosts(user=USER, sudo=True)
    said = await complaint(lab, hosts)
    assert "sudo failed: sudo: a password is required" in said
    assert login.SUDO_PASSWORD in said
    os.environ[login.SUDO_PASSWORD] = "wrong"
    assert "sudo rejected the password" in await complaint(lab, hosts)
    os.environ[login.SUDO_PASSWORD] = SUDO_PASSWORD
    async with up(lab, hosts) as cluster:
        assert (await cluster.machines["n1"].run(["id", "-u"])).stdout == b"0\n"
        seen = await lab.run(
            "n1", ["sh", "-c", "cat /proc/[0-9]*/cmdline /proc/[0-9]*/environ | tr '\\0' '\\n'"]
        )
        assert SUDO_PASSWORD not in seen


def test_a_sudo_password_works_and_is_never_shown(tmp_path: Path) -> None:
    on_cluster(sudo_password, tmp_path, machines=1)


NOISY_LOGIN = r"""
head -c 300000 /dev/urandom
printf '\nacked:~$ \n\033]0;title\007'
echo "$SSH_ORIGINAL_COMMAND" >&2
(while printf 'You have mail.' && head -c 200000 /dev/zero >&2 && [ -d /proc/$$ ]; do sleep 0.01; done) &
eval "$SSH_ORIGINAL_COMMAND"
"""


async def noisy_login(local: LocalCluster) -> None:
    lab = await Lab.build(local, sudo_rule="ALL=(ALL) ALL", sshd="ForceCommand . ~/login.sh")
    (lab.directory / "users" / USER / "login.sh").write_text(NOISY_LOGIN)
    os.environ[login.SUDO_PASSWORD] = SUDO_PASSWORD
    async with up(lab, lab.hosts(user=USER, sudo=True)) as cluster:
        n1, lines = cluster.machines["n1"], Lines()
        connection = n1.channel._connection
        assert connection is not None
        await n1.start("count", ["sh", "-c", COUNT], on_line=lines)
        await lines.wait_for(b"100")
        assert (await n1.run(["head", "-c", "500000", "/dev/zero"])).stdout == bytes(500_000)
        assert n1.channel._connection is connection, connection.why_ended
        # The deadlock that `_Handshake._read` describes is rare, so check for its precondition too.
        assert connection.transport._channel._pipe is None


def test_output_of_login_scripts_and_their_background_jobs_is_ignored(tmp_path: Path) -> None:
    on_cluster(noisy_login, tmp_path, machines=1)


async def included_config(local: LocalCluster) -> None:
    lab = await Lab.build(local)
    (lab.directory / "ssh_config").write_text(f"Include {lab.directory}/*.conf\n")
    (lab.directory / "hosts.conf").write_text(
        "Host db1\n HostName 10.77.0.1\nHost db2\n HostName 10.77.0.2\n"
        f"Host db*\n User root\n IdentityFile {lab.key}\n"
    )
    hosts = lab.hosts(ssh_config=str(lab.directory / "ssh_config"))
    async with up(lab, replace(hosts, hosts=(Host(host="db1"), Host(host="db2")))) as cluster:
        assert await cluster.reach("n1", "n2")


def test_hosts_may_be_defined_in_an_included_ssh_config(tmp_path: Path) -> None:
    on_cluster(included_config, tmp_path, machines=2)


async def sudo_refused(local: LocalCluster) -> None:
    lab = await Lab.build(local, sudo_rule="ALL=(ALL) NOPASSWD: /bin/true")
    assert "n1 (tester@10.77.0.1): sudo failed: sudo: " in await complaint(
        lab, lab.hosts(user=USER, sudo=True)
    )


def test_a_refusal_by_sudo_is_reported(tmp_path: Path) -> None:
    on_cluster(sudo_refused, tmp_path, machines=1)


async def cut(local: LocalCluster) -> None:
    lab = await Lab.build(local)
    async with up(lab, lab.hosts()) as cluster:
        n1, lines = cluster.machines["n1"], Lines()
        await n1.start("count", ["sh", "-c", COUNT], on_line=lines)
        await lines.wait_for(b"10")
        first = n1.channel._connection
        await lab.restart_sshd("n1")
        assert (await n1.run(["echo", "back"])).stdout == b"back\n", "what was asked meanwhile is done"
        second = n1.channel._connection
        heard = len(lines.seen)
        await until(lambda: len(lines.seen) > heard + 50, "it goes on to print")
        assert first is not second and n1.channel._connection is second, "it has reconnected once"
        assert await n1.kill()
        assert lines.seen == [b"%d" % number for number in range(1, len(lines.seen) + 1)], "no line is lost"


def test_processes_and_their_output_survive_a_broken_connection(tmp_path: Path) -> None:
    on_cluster(cut, tmp_path, machines=1)


async def vanished(local: LocalCluster) -> None:
    lab = await Lab.build(local)
    channel.GONE_S, channel.QUIET_S = 2.0, 1.0
    unexpected_exits: list[UnexpectedExit] = []
    cluster = SshCluster(
        ClusterConfig(
            names=("n1", "n2"), directory=lab.directory / "run", on_unexpected_exit=unexpected_exits.append
        ),
        lab.hosts(),
    )
    await cluster.up()
    n1 = cluster.machines["n1"]
    lines = Lines()
    process = await n1.start(
        "store", ["sh", "-c", "echo 'my last words' >&2; echo up; sleep 60"], on_line=lines
    )
    await lines.wait_for(b"up")
    await until(lambda: process.streams[1].last_line == "my last words", "it has spoken")
    await local.cut("for good", [(CLIENTS, "n1"), ("n1", CLIENTS)])
    said = await cluster.lost()
    assert said.startswith("n1 is gone: out of reach for 2 s (")
    assert said.endswith("; the last output of store: my last words")
    assert [(unexpected_exit.node, unexpected_exit.process) for unexpected_exit in unexpected_exits] == [
        ("n1", MACHINE)
    ]
    assert process.returncode == -signal.SIGKILL
    for asked in (n1.alive(), n1.run(["true"]), cluster.cut("x", [("n2", "n1")])):
        try:
            await asked
        except NodeError as error:
            assert "n1 is gone" in str(error)
        else:
            raise AssertionError("a machine that is gone answered")
    try:
        await cluster.down()
    except NodeError as error:
        assert "n1 is gone" in str(error)
    assert await lab.left_behind("n2") == "", "the others are cleaned up all the same"


def test_a_machine_that_vanishes_is_reported_unreachable_with_its_last_output(tmp_path: Path) -> None:
    on_cluster(vanished, tmp_path, machines=2)


async def heal(local: LocalCluster, *, full: bool = False, guarded: bool = True) -> None:
    lab = await Lab.build(local)
    cluster = SshCluster(
        ClusterConfig(names=("n1", "n2"), directory=lab.directory / "run"), lab.hosts(patience_s=1.0)
    )
    await cluster.up()
    n1 = cluster.machines["n1"]
    await n1.start("store", ["sleep", "60"])
    await n1.pause()
    await cluster.cut("for good", [("n1", "n2"), ("n2", "n1")])
    left = ""
    if full:
        left = "full\n"
        for name in ("n1", "n2"):
            await lab.run(name, ["sh", "-c", "cat /dev/zero > /var/lib/full"])
    for machine in cluster.machines.values():  # a killed harness disconnects without a word
        for task in machine.channel._tasks:
            task.cancel()
        assert machine.channel._connection is not None
        machine.channel._connection.transport.close()
    if not guarded:
        for name in ("n1", "n2"):
            await lab.run(name, ["pkill", "-KILL", "-f", "agent-.* serve"])

    async def healed() -> bool:
        return [await lab.left_behind(name) for name in ("n1", "n2")] == [left, left]

    await until(healed, "the hosts heal themselves")


async def abandoned(local: LocalCluster) -> None:
    await heal(local)


async def abandoned_on_full_disks(local: LocalCluster) -> None:
    await heal(local, full=True)


async def unguarded(local: LocalCluster) -> None:
    await heal(local, full=True, guarded=False)


async def killed(local: LocalCluster) -> None:
    lab = await Lab.build(local)
    async with up(lab, lab.hosts()) as cluster:
        n1 = cluster.machines["n1"]
        await n1.start("store", ["sleep", "4242"])
        await lab.run("n1", ["pkill", "-KILL", "--newest", "-f", "agent-.* serve"])
        assert "n1 has a new agent and none of its earlier processes" in await cluster.lost()
        assert await lab.run("n1", ["pgrep", "-f", "sleep 4242"]) == ""


def test_a_killed_agent_takes_its_processes_along(tmp_path: Path) -> None:
    on_cluster(killed, tmp_path, machines=1)


async def cleaned(local: LocalCluster) -> None:
    lab = await Lab.build(local)
    cluster = SshCluster(ClusterConfig(names=("n1",), directory=lab.directory / "run"), lab.hosts())
    await cluster.up()
    await cluster.machines["n1"].start("store", ["sleep", "60"])
    clean = ("cluster", "clean", "--nodes-file", str(lab.nodes_file()))
    assert await lab.run_command(*clean) == (0, "root@10.77.0.1: clean\n", "")
    # Its harness lives, so it comes back, learns of it, and leaves.
    assert "has a new agent" in await cluster.lost()
    await cluster.down()

    async def alone() -> bool:
        return not await lab.left_behind("n1")

    await until(alone, "the ends of its connections are gone, too")
    # What is left where an agent and its guardian were killed is found, too.
    begun = "mkdir -p /var/lib/acked/machine && touch /var/lib/acked/made-by-acked"
    await lab.run("n1", ["sh", "-c", begun])
    await lab.run("n1", ["nft", "add", "table", "inet", "acked"])
    assert (await lab.run_command(*clean)).code == 0
    assert not (left := await lab.left_behind("n1")), left
    # What cannot be removed is reported, and so is an agent that dies before it has looked.
    await lab.run("n1", ["sh", "-c", f"{begun} && mount -t tmpfs x /var/lib/acked/machine"])
    done = await lab.run_command(*clean)
    assert (done.code, "not clean: " in done.out, "/var/lib/acked/machine is still mounted" in done.out) == (
        3, True, True
    ), done  # fmt: skip
    await lab.run("n1", ["umount", "/var/lib/acked/machine"])
    assert (await lab.run_command(*clean)).code == 0
    await lab.stop_sshd("n1")
    done = await lab.run_command(*clean)
    assert (done.code, "10.77.0.1:22 cannot be reached" in done.out) == (3, True), done


@pytest.mark.long
def test_a_host_can_be_cleaned_whatever_became_of_its_run(tmp_path: Path) -> None:
    on_cluster(cleaned, tmp_path, machines=1)


REMAINS = """
mkdir -p /var/lib/acked/machine/disk /var/lib/acked/{code}
cd /var/lib/acked
touch made-by-acked outage {code}/__main__.py
echo '{{"kernel": "another"}}' > clocks
nft add table inet acked
truncate -s 1M acked-kept
losetup --find acked-kept
ip link add acked-way0 type ifb
tc qdisc add dev lo clsact
tc filter add {filter}
tc qdisc add dev {card} clsact
tc filter add dev {card} egress protocol ip prio 1 u32 match ip dst 10.9.9.9/32 flowid 1:1
"""


async def kernel_died(local: LocalCluster) -> None:
    """The kernel died in mid-run: files were not flushed, and an agent was to go on with them."""
    lab = await Lab.build(local)
    (ours,) = (
        line for line in netem.tc_batch(["lo"], [(["10.9.9.9"], True, "")]).splitlines() if "mirred" in line
    )
    card = (await lab.run("n1", ["sh", "-c", "ls /sys/class/net | grep -vx lo"])).split()[0]
    script = REMAINS.format(
        code=f"agent-{agent_code().name}", filter=ours.removeprefix("filter add "), card=card
    )
    done = await lab.machine("n1").run(["sh", "-ec", script])
    assert done.returncode == 0, done.stderr
    done_cleaning = await lab.run_command("cluster", "clean", "--nodes-file", str(lab.nodes_file()))
    assert done_cleaning == (0, "root@10.77.0.1: clean\n", "")
    assert not (left := await lab.left_behind("n1")), left
    left = await lab.run(
        "n1", ["sh", "-c", "losetup -a | grep acked-kept; ip -br link show type ifb; tc qdisc show"]
    )
    assert "acked" not in left and f"qdisc clsact ffff: dev {card}" in left and "dev lo parent" not in left, (
        left
    )


def test_leftovers_on_a_host_whose_kernel_died_are_cleaned_at_once(tmp_path: Path) -> None:
    on_cluster(kernel_died, tmp_path, machines=1)


def test_hosts_heal_themselves_when_the_harness_does_not_come_back(tmp_path: Path) -> None:
    on_cluster(abandoned, tmp_path, machines=2)


@pytest.mark.long
def test_hosts_whose_disks_are_full_heal_themselves_too(tmp_path: Path) -> None:
    on_cluster(abandoned_on_full_disks, tmp_path, machines=2)


def test_hosts_heal_themselves_when_their_agents_and_guardians_are_killed_too(tmp_path: Path) -> None:
    on_cluster(unguarded, tmp_path, machines=2)


async def no_room(local: LocalCluster) -> None:
    lab = await Lab.build(local, room="64k")
    said = await complaint(lab, lab.hosts())
    assert said.startswith("n1 (root@10.77.0.1): /var/lib/acked")
    assert said.endswith("cannot be written: No space left on device")
    await lab.run("n1", ["sh", "-c", "rm -rf /var/lib/acked; mount -o remount,size=2560k /var/lib"])
    said = await complaint(lab, lab.hosts())
    assert said.startswith("n1: /var/lib/acked has 1 MiB free, and 256 MiB are needed"), said


def test_a_full_disk_is_reported(tmp_path: Path) -> None:
    on_cluster(no_room, tmp_path, machines=1)


async def occupied(local: LocalCluster) -> None:
    lab = await Lab.build(local)
    async with up(lab, lab.hosts()):
        other = SshCluster(ClusterConfig(names=("n1",), directory=lab.directory / "other"), lab.hosts())
        try:
            await other.up()
        except NodeError as error:
            assert "this machine is in use by another run" in str(error)
        finally:
            await other.down()
        assert (await lab.left_behind("n1")).count(" attach /") == 1, "only that of the run that was first"
    await lab.run("n1", ["sh", "-c", "mkdir /var/lib/acked; echo mine > /var/lib/acked/thesis"])
    other = SshCluster(ClusterConfig(names=("n1",), directory=lab.directory / "other"), lab.hosts())
    try:
        await other.up()
    except NodeError as error:
        assert "/var/lib/acked contains files that Acked did not create" in str(error)
    await other.down()
    assert await lab.run("n1", ["cat", "/var/lib/acked/thesis"]) == "mine\n"


def test_a_host_that_another_run_or_foreign_files_occupy_is_left_alone(tmp_path: Path) -> None:
    on_cluster(occupied, tmp_path, machines=1)


async def slow(local: LocalCluster) -> None:
    lab = await Lab.build(local, sshd="LogLevel VERBOSE")
    config = lab.directory / "ssh_config"
    relay = "import os,socket,sys,threading\ns=socket.create_connection(sys.argv[1:3])\n" + (
        "threading.Thread(target=lambda:[os.write(1,d) for d in iter(lambda:s.recv(65536),b'')],daemon=True)"
        ".start()\n[s.sendall(d) for d in iter(lambda:os.read(0,65536),b'')]\n"
    )
    (lab.directory / "relay.py").write_text(relay)
    config.write_text(
        f"Host *\n  ProxyCommand sh -c 'sleep 3; exec python3 {lab.directory}/relay.py %h %p'\n"
    )
    async with up(lab, lab.hosts(ssh_config=str(config))) as cluster:
        for _ in range(3):
            await cluster.cut("some", [("n1", "n2")])
            assert not await cluster.reach("n1", "n2")
            await cluster.restore_links("some")
            await cluster.machines["n1"].kill()
    logs = "".join(
        path.read_text() for path in local.machines and (lab.cluster._data.parent / "logs").rglob("sshd*")
    )
    assert logs.count("Accepted publickey") == 2, "one login a host, however slow it is"


def test_faults_do_not_wait_for_a_slow_handshake(tmp_path: Path) -> None:
    on_cluster(slow, tmp_path, machines=2)


async def many(local: LocalCluster) -> None:
    lab = await Lab.build(local)
    async with up(lab, lab.hosts()) as cluster:
        await cluster.cut("half", [(name, "n1") for name in cluster.machines if name != "n1"])
        assert not await cluster.reach("n50", "n1")
        await cluster.restore_links("half")
        assert await cluster.reach("n50", "n1")


@pytest.mark.long
def test_a_cluster_of_fifty_hosts_works(tmp_path: Path) -> None:
    on_cluster(many, tmp_path, machines=50, timeout_s=300)
