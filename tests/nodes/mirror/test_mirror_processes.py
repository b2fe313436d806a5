"""The mirror as real processes: who may talk to it, what it refuses, and what a break does to flushes."""

import contextlib
import ctypes
import errno
import json
import os
import re
import shutil
import signal
import socket
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace as Fake

import pytest

from nodes.mirror.network import Connection, frame
from nodes.mirror.server import keep_running
from nodes.systems.sql.account import ServiceAccount
from tests.support.mirror_pair import SECRET, WITNESS, A, B, Pair, running, tree
from tests.support.waiting import wait_until

pytestmark = pytest.mark.needs("FUSE")


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    with running(tmp_path_factory.mktemp("mirror")) as running_pair:
        yield running_pair


def commit(path: Path, data: bytes) -> None:
    with path.open("ab", buffering=0) as file:
        file.write(data)
        os.fdatasync(file.fileno())


@pytest.mark.parametrize(
    "target,source,change,reason",
    [
        (B, WITNESS, {}, "only the peer"),
        (B, A, {"rules": ["async", 4.0, None]}, "must be equal"),
        (B, A, {"record": [0, 0, A, True]}, "newer primary"),
        (WITNESS, "127.0.0.9", {"op": "request"}, "only from the two file servers"),
    ],
)
def test_a_peer_with_a_wrong_address_or_request_is_refused(
    pair: Pair, target: str, source: str, change: dict[str, object], reason: str
) -> None:
    request = {"op": "stream", "mark": 1 << 40, "rules": ["sync", 4.0, None], "record": [9, 9, A, True]}
    with (
        contextlib.closing(Connection.open((target, pair.port), SECRET, 20, source=source)) as line,
        pytest.raises(ConnectionRefusedError, match=reason),
    ):
        line.ask(request | change)
    assert pair.ask(B)["text"] == "secondary"


def test_a_caller_without_the_secret_is_refused(pair: Pair) -> None:
    with pytest.raises(ConnectionRefusedError, match="wrong secret"):
        Connection.open((B, pair.port), "a guess", 20)
    with contextlib.closing(Connection(socket.create_connection((B, pair.port)), B, 20)) as line:
        assert set(line.ask({"op": "status"})) == {"id", "nonce"}
        with pytest.raises(ConnectionError, match=r"closed|reset"):
            line.ask({"evidence": "x" * 1000})


def test_an_impostor_can_neither_read_nor_relay_nor_reflect_the_proof(pair: Pair) -> None:
    with socket.create_server(("127.0.0.9", pair.port)) as impostor, ThreadPoolExecutor() as threads:
        call = threads.submit(Connection.open, impostor.getsockname(), SECRET, 20)
        with (
            contextlib.closing(Connection(impostor.accept()[0], A, 20)) as caller,
            contextlib.closing(Connection(socket.create_connection((B, pair.port)), B, 20)) as side,
        ):
            caller.send(frame(side.ask(nonce := caller.receive()[0])))
            caller.send(frame(evidence := caller.receive()[0]))
            assert SECRET not in f"{nonce}{evidence}"
            with pytest.raises(ConnectionRefusedError, match="wrong secret"):
                side.ask(evidence)
            with pytest.raises(PermissionError, match="different secret"):
                call.result(60)


def test_slow_unauthenticated_clients_cannot_use_up_the_connections(tmp_path: Path) -> None:
    pair = Pair(tmp_path, lease_ms=600_000)  # no stranger times out
    with contextlib.ExitStack() as stack:
        stack.callback(pair.kill, WITNESS)
        pair.start(WITNESS)
        side, oldest, *_ = (
            stack.enter_context(socket.create_connection((WITNESS, pair.port), 60, (source, 0)))
            for source in [A, *["127.0.0.9"] * 300]
        )
        assert pair.ask(WITNESS)
        assert oldest.recv(1) == b""
        assert Connection(side, WITNESS, 20).ask({"nonce": ""})


def swap(one: Path, other: Path) -> None:
    if ctypes.CDLL(None, use_errno=True).renameat2(-100, bytes(one), -100, bytes(other), 2):
        raise OSError(ctypes.get_errno(), "renameat2")


@pytest.mark.parametrize(
    "call,code",
    [
        (lambda one, other: other.with_name("link").hardlink_to(one), errno.EPERM),
        (lambda one, other: other.with_name("link").symlink_to("/etc"), errno.EPERM),
        (lambda one, other: os.mkfifo(other.with_name("pipe")), errno.EPERM),
        (lambda one, other: os.setxattr(one, "user.x", b"1"), errno.EOPNOTSUPP),
        (swap, errno.EINVAL),
    ],
)
def test_a_call_that_cannot_be_mirrored_fails(
    pair: Pair, call: Callable[[Path, Path], None], code: int
) -> None:
    one, other = pair.mount(A) / "one", pair.mount(A) / "other"
    commit(one, b"1")
    commit(other, b"2")
    before = tree(pair.files(A))
    with pytest.raises(OSError, match=rf"Errno {code}\]"):
        call(one, other)
    assert tree(pair.files(A)) == before


@pytest.mark.needs("fio")
def test_every_way_to_commit_waits_while_the_peer_is_away(tmp_path: Path) -> None:
    """Each job of fio overwrites two blocks, and commits the first before it begins the second."""
    jobs = {
        f"{engine}-{direct}-{way}": (f"--ioengine={engine}", f"--direct={direct}", f"--{way}")
        for engine in ("psync", "libaio", "io_uring")
        for direct in (0, 1)
        for way in ("fsync=1", "fdatasync=1", "sync=sync", "sync=dsync")
    } | {"msync": ("--ioengine=mmap", "--direct=0", "--fsync=1")}
    argv = ["fio", "--thread", "--rw=write", "--bs=4k", "--size=8k", "--buffer_pattern=0x01", "--end_fsync=1"]
    argv += [
        each for job, options in jobs.items() for each in (f"--name={job}", f"--filename={job}", *options)
    ]

    def blocks(side: str) -> dict[str, int]:
        return {job: (pair.files(side) / job).read_bytes().count(1) // 4096 for job in jobs}

    with ThreadPoolExecutor() as threads, running(tmp_path) as pair:
        for job in jobs:
            (pair.mount(A) / job).write_bytes(bytes(8192))
        pair.kill(B)
        goal = pair.ask(A)["position"] + 2 * len(jobs)
        fio = threads.submit(subprocess.check_output, argv, cwd=pair.mount(A))
        wait_until(lambda: pair.ask(A)["position"] >= goal, "a write and a flush of each job")
        assert blocks(A) == dict.fromkeys(jobs, 1)
        pair.start(B)
        fio.result(60)
        assert blocks(B) == dict.fromkeys(jobs, 2)


def test_file_times_can_be_set_on_the_mount(pair: Pair) -> None:
    (path := pair.mount(A) / "dated").touch()
    os.utime(path, (1, 2))
    subprocess.run(["touch", "-a", path], check=True)
    assert path.stat().st_mtime == 2
    assert path.stat().st_atime > 2


def test_a_flush_waits_for_the_peer_and_returns_after_its_repairs(tmp_path: Path) -> None:
    with running(tmp_path, lease_ms=2000) as pair, ThreadPoolExecutor() as threads:
        commit(log := pair.mount(A) / "log", b"one ")
        pair.kill(B)
        (pair.files(B) / "log").write_text("garbage")
        flush = threads.submit(commit, log, b"two")
        wait_until(lambda: (pair.files(A) / "log").read_bytes() == b"one two", "the write")
        pair.await_state(A, "primary (its peer is unreachable or resynchronizing)")
        assert not flush.done()
        pair.start(B)
        flush.result(60)
        assert (pair.files(B) / "log").read_bytes() == b"one two"


def test_a_deposed_side_fails_its_waiting_flush(tmp_path: Path) -> None:
    with running(tmp_path, lease_ms=2000) as pair, ThreadPoolExecutor() as threads:
        log = pair.mount(A) / "log"
        pair.kill(B)
        flush = threads.submit(commit, log, b"x")
        wait_until((pair.files(A) / "log").exists, "the write")
        pair.processes[WITNESS].send_signal(signal.SIGSTOP)
        with pytest.raises(OSError, match="Input/output error"):
            flush.result(60)
        pair.await_state(A, "waiting")


def test_a_stale_side_starts_only_by_force(tmp_path: Path) -> None:
    with running(tmp_path, lease_ms=2000, alone_after_ms=1) as pair:
        log = pair.mount(A) / "log"
        pair.kill(B)
        commit(log, b"alone")
        assert pair.ask(A)["state"] == "alone"
        pair.kill(A)
        pair.start(B)
        pair.await_state(B, f"waiting (it is stale, because {A} may have acknowledged writes without it)")
        assert pair.command("force", B).stdout.startswith(f"{B}: primary")
        pair.start(A)
        pair.await_state(A, "secondary")
        assert tree(pair.files(A)) == {}


def test_a_primary_that_is_put_back_to_a_snapshot_of_its_term_overwrites_nothing(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    def mark(data: Path) -> int:
        return int(json.loads((data / "state").read_text())[3])

    with running(tmp_path, lease_ms=2000) as pair:
        commit(log := pair.mount(A) / "log", b"old")
        snapshot = shutil.copytree(data := pair.files(A).parent, tmp_path / "snapshot")
        commit(log, b" new")
        wait_until(lambda: mark(pair.files(B).parent) > mark(snapshot) + 1, "the next mark")
        pair.kill(A, B)
        shutil.rmtree(data)
        snapshot.rename(data)
        pair.start(A)
        pair.mount(A)
        pair.start(B)
        wait_until(lambda: "secondary" in (pair.ask(A)["state"], pair.ask(B)["state"]), "the repairs")
        assert [(pair.files(side) / "log").read_text() for side in (A, B)] == ["old new"] * 2
    assert "the peer's copy is newer, so this side overwrites nothing" in capfd.readouterr().err


@pytest.mark.parametrize("killed", [(B, WITNESS), (A,)], ids=["deposed", "killed"])
def test_an_application_that_changes_its_user_ends_with_the_term(
    tmp_path: Path, killed: tuple[str, ...]
) -> None:
    account = ServiceAccount(Fake(), "65534", {})  # as the adapter starts PostgreSQL
    account.home = "/"
    os.mkfifo(pipe := tmp_path / "pipe")
    daemon = account.command("sh", "-c", "setsid sleep 100 & echo; wait")
    with (
        running(
            tmp_path, lease_ms=2000, application=["sh", "-c", 'exec "$@" > "$0"', str(pipe), *daemon]
        ) as pair,
        pipe.open("rb", buffering=0) as output,
    ):
        assert output.read(1) == b"\n"
        pair.kill(*killed)
        os.set_blocking(output.fileno(), False)
        wait_until(lambda: output.read(1) == b"", "no process has the pipe")


@pytest.mark.parametrize("name,mode,owner", [("", 0o755, 0), ("", 0o700, 7), ("state", 0o600, 7)])
def test_data_that_others_can_reach_is_refused_until_the_printed_command_has_run(
    tmp_path: Path, name: str, mode: int, owner: int
) -> None:
    pair = Pair(tmp_path / "it's here")
    (data := pair.files(A).parent).mkdir(0o700, parents=True)
    (data / "state").touch(0o600)
    (data / name).chmod(mode)
    os.chown(data / name, owner, 0)
    _, advice = pair.command("serve", A).stderr.split("Run: ")
    subprocess.run(["sh", "-c", advice], check=True)
    pair.start(A)
    pair.kill(A)


@pytest.mark.parametrize("name", ["data", "data/files", "data/state", "mount"])
def test_a_link_in_place_of_an_own_file_or_directory_is_refused(tmp_path: Path, name: str) -> None:
    (outside := tmp_path / "outside").mkdir(0o700)
    (link := tmp_path / A / name).parent.mkdir(0o700, parents=True)
    link.symlink_to(outside / "file" if link.name == "state" else outside)
    assert "link" in Pair(tmp_path).command("serve", A).stderr.replace(str(tmp_path), "")
    assert tree(outside) == {}


def test_a_side_whose_files_are_gone_is_blank_and_refuses_a_plain_force(tmp_path: Path) -> None:
    with running(tmp_path) as pair:
        pair.kill(A, B)
        pair.files(B).rmdir()
        pair.start(B)
        assert "add --erase-peer" in pair.command("force", B).stderr
        assert pair.ask(B)["text"] == "waiting (its copy is blank)"


def test_the_application_never_starts_in_the_bare_directory(tmp_path: Path) -> None:
    with running(tmp_path, application=["sh", "-c", "echo ran >> log; sync log"]) as pair:
        wait_until((pair.files(B) / "log").exists, "the first run")
        point = tmp_path / A / "mount"
        subprocess.run(["nsenter", "-t", str(pair.processes[A].pid), "-m", "umount", "-l", point], check=True)
        before = (pair.files(B) / "log").stat().st_size
        wait_until(lambda: (pair.files(B) / "log").stat().st_size > before + 4, "two more runs")
        assert list(point.iterdir()) == []


def test_an_umount_just_before_the_start_keeps_the_application_from_running(tmp_path: Path) -> None:
    said: list[str] = []
    settings = Fake(mount=tmp_path, application=("touch", "log"), rules=Fake(heartbeat_s=0.1))
    node = Fake(settings=settings, log=Fake(write=lambda _, text: said.append(text)))
    keep_running(node, Fake(is_active=lambda: len(said) < 2), is_mounted=lambda: True)
    assert (said, list(tmp_path.iterdir())) == (["started", "ended with status 1"], [])


def test_reads_go_on_while_many_flushes_wait(pair: Pair) -> None:
    mount, files = pair.mount(A), pair.files(A)
    with ThreadPoolExecutor(21) as threads:
        pair.processes[B].send_signal(signal.SIGSTOP)
        try:
            flushes = [threads.submit(commit, mount / f"many-{number}", b"x") for number in range(20)]
            wait_until(lambda: sum(path.stat().st_size for path in files.glob("many-*")) == 20, "all writes")
            assert threads.submit(os.listdir, mount).result(60)
        finally:
            pair.processes[B].send_signal(signal.SIGCONT)
        assert [flush.result(60) for flush in flushes] == [None] * 20


def test_a_side_with_a_damaged_state_is_never_promoted(tmp_path: Path) -> None:
    pair = Pair(tmp_path)
    pair.files(A).mkdir(parents=True)
    (pair.files(A).parent / "state").write_text("{")
    subprocess.run(["chmod", "-R", "go=", tmp_path], check=True)
    try:
        pair.start(A, WITNESS)
        done = pair.command("force", A)
    finally:
        pair.kill(A, WITNESS)
    assert (done.returncode, done.stderr) == (1, f"{A}: its copy is inconsistent\n")


@pytest.mark.parametrize(
    "fields,message",
    [
        ({"mode": "quorum"}, "mode must be one of sync, semi_sync_memory, async"),
        ({"secret": "short"}, "secret must be a text of at least 16 characters"),
        ({"sides": ["n1", "n2"]}, "sides must be a list of two IP addresses"),
        ({"witness": B}, "three different addresses"),
        ({"lease": 1}, "unknown field 'lease'"),
    ],
)
def test_a_bad_file_is_reported_in_one_line(tmp_path: Path, fields: dict[str, object], message: str) -> None:
    pair = Pair(tmp_path, **fields)
    file, done = pair.file(A), pair.command("serve", A)
    assert done.returncode == 64
    assert re.fullmatch(rf"{file}: .*{message}.*\n", done.stderr)
