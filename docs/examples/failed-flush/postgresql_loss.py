"""Shows that a synchronous PostgreSQL standby confirms a commit that a failed flush has not stored.

Only the standby has the faulty disk. A flush of its WAL fails while a commit waits for it. The standby restarts by
itself, and the commit returns. Then the primary is lost, and the standby loses power and is promoted. Keep
faulty_disk.py next to this program.
"""

import argparse
import contextlib
import os
import shutil
import signal
import subprocess
import time
from pathlib import Path

import faulty_disk

PATIENCE_S = 120
USER = "nobody"
MOUNT_POINT = "/var/tmp"  # noqa: S108 (the mount is private)
PRIMARY = 5001
STANDBY = 5002
DIRECTORIES = {PRIMARY: "primary/pg", STANDBY: "data/pg"}
SEGMENT_BYTES = 16 << 20
INSERT = "INSERT INTO commits VALUES ({:d})"


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bindir", type=Path, help="the directory of PostgreSQL's programs")
    parser.add_argument("--no-error", action="store_true", help="let all disk writes succeed")
    parser.add_argument(
        "--reboot",
        action="store_true",
        help="set restart_after_crash=off, and empty the page cache after the error",
    )
    parser.add_argument(
        "--segment-end",
        action="store_true",
        help="fail the last flush of a WAL segment, and make 50 more commits",
    )
    options = parser.parse_args()
    os.environ["PATH"] = f"{options.bindir.absolute()}:{os.environ['PATH']}"
    faulty_disk.isolate()
    # PostgreSQL refuses to run as root, so another user must be able to reach the private directory.
    Path().chmod(0o711)
    faulty_disk.run("mount", "--bind", ".", MOUNT_POINT)
    os.chdir(MOUNT_POINT)
    print(output("postgres", "--version"), flush=True)

    with contextlib.closing(faulty_disk.Disk()) as disk:
        create_cluster()
        with running(PRIMARY, "synchronous_standby_names=*"), contextlib.ExitStack() as standby:
            restart = "off" if options.reboot else "on"
            postmaster = standby.enter_context(running(STANDBY, f"restart_after_crash={restart}"))
            acknowledged = insert(range(20))
            if options.segment_end:
                fill_segment()
            with begin_commit(20, "" if options.no_error else faulty_disk.MARKER) as client:
                if options.reboot and not options.no_error:
                    postmaster.wait(PATIENCE_S)
                    disk.reboot()
                    standby.enter_context(running(STANDBY))
                if client.wait(PATIENCE_S) == 0:
                    acknowledged.add(20)
            if options.segment_end:
                acknowledged |= insert(range(21, 71))
        disk.cut_power()
        with running(STANDBY):
            query(STANDBY, "SELECT pg_promote()")
            present = set(map(int, query(STANDBY, "SELECT id FROM commits").split()))
        for line in Path(f"{STANDBY}.log").read_text().splitlines():
            if "PANIC" in line or "started streaming" in line:
                print("The standby logged:", line)
    print(f"Lost {len(acknowledged - present)} of {len(acknowledged)} acknowledged commits.")


def create_cluster():
    """Create a primary with the default settings, and a flushed copy of it as the standby."""
    Path("primary").mkdir()
    for directory in ("primary", "data"):
        shutil.chown(directory, USER)
    output("initdb", "--username=postgres", "--auth=trust", "--no-sync", DIRECTORIES[PRIMARY])
    with running(PRIMARY):
        query(PRIMARY, "CREATE TABLE commits (id int)")
        source = f"--dbname={address(PRIMARY)}"
        output("pg_basebackup", source, "--checkpoint=fast", "-R", "-D", DIRECTORIES[STANDBY])


@contextlib.contextmanager
def running(port, *settings):
    """Run a server. At the end of the block, shut it down in immediate mode, which flushes nothing."""
    argv = ["postgres", "-D", DIRECTORIES[port], "-p", str(port), "-h", "127.0.0.1", "-k", ""]
    argv += (f"--{setting}" for setting in settings)
    with Path(f"{port}.log").open("a") as log, start(*argv, stderr=log) as process:
        try:
            wait_until_ready(port)
            yield process
        finally:
            process.send_signal(signal.SIGQUIT)


def wait_until_ready(port):
    deadline = time.monotonic() + PATIENCE_S
    while start("pg_isready", "--quiet", f"--dbname={address(port)}").wait() != 0:
        if time.monotonic() > deadline:
            raise TimeoutError("the server does not answer:\n" + Path(f"{port}.log").read_text())
        time.sleep(0.05)


def insert(ids):
    query(PRIMARY, *(INSERT.format(id_) for id_ in ids))
    return set(ids)


def fill_segment():
    """Write WAL until about 16 kB of the current segment are left."""
    left = f"{SEGMENT_BYTES} - (pg_current_wal_insert_lsn() - '0/0') % {SEGMENT_BYTES}"
    # Each page of 8,192 bytes has a header of 24.
    padding = f"repeat('.', (({left} - 16384) * 8168 / 8192)::int)"
    query(PRIMARY, f"SELECT pg_logical_emit_message(true, '', {padding})")


def begin_commit(id_, marker):
    """Start a transaction whose WAL has the marker, and is long enough to cross the end of a filled segment."""
    message = f"SELECT pg_logical_emit_message(true, '', '{marker}' || repeat('.', 32768))"
    return start(*psql(PRIMARY, f"{INSERT.format(id_)}; {message}"), stdout=subprocess.DEVNULL)


def query(port, *statements):
    return output(*psql(port, *statements))


def psql(port, *statements):
    commands = (f"--command={statement}" for statement in statements)
    return ["psql", "-XAtq", "--set=ON_ERROR_STOP=1", f"--dbname={address(port)}", *commands]


def address(port):
    return f"host=127.0.0.1 port={port} user=postgres"


def output(*argv):
    with start(*argv, stdout=subprocess.PIPE, text=True) as process:
        text = process.stdout.read()
    if process.returncode != 0:
        raise subprocess.CalledProcessError(process.returncode, argv)
    return text.strip()


def start(*argv, **options):
    environment = {"PATH": os.environ["PATH"]}  # a variable such as PGSERVICE could point to a real server
    return subprocess.Popen(argv, user=USER, env=environment, **options)


if __name__ == "__main__":
    main()
