"""Shows that etcd loses acknowledged writes after a failed flush, a restart without a reboot, and a power cut.

Only member 1 has the faulty disk. While member 3 is down, a flush fails on member 1, which exits and is restarted.
Members 1 and 2 acknowledge 50 more writes. Then member 1 loses power, member 2 stays down, and members 1 and 3
form a majority. Each option removes one condition of the loss. Keep faulty_disk.py next to this program.
"""

import argparse
import base64
import contextlib
import http.client
import json
import os
import subprocess
import time
from pathlib import Path

import faulty_disk

PATIENCE_S = 120


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--no-error", action="store_true", help="let all disk writes succeed")
    parser.add_argument("--reboot", action="store_true", help="empty the page cache after the error")
    options = parser.parse_args()
    faulty_disk.isolate()
    print(subprocess.check_output(["etcd", "--version"], text=True).splitlines()[0], flush=True)

    with contextlib.closing(faulty_disk.Disk()) as disk:
        with running(2):
            with running(1) as first_member:
                with running(3):
                    acknowledged = put_keys(range(20))
                    read_keys(3)
                if not options.no_error:
                    fail_flush(first_member)
            if options.reboot:
                disk.reboot()
            with running(1):
                acknowledged |= put_keys(range(20, 70))
        disk.cut_power()
        with running(1), running(3):
            present = read_keys(3)
    print(f"Lost {len(acknowledged - present)} of {len(acknowledged)} acknowledged writes.")


@contextlib.contextmanager
def running(member):
    """Run a member with etcd's default settings, and kill it at the end of the block."""
    argv = [
        "etcd",
        f"--name={member}",
        "--data-dir=" + ("data/etcd" if member == 1 else f"etcd{member}"),
        f"--listen-client-urls=http://127.0.0.{member}:2379",
        f"--advertise-client-urls=http://127.0.0.{member}:2379",
        f"--listen-peer-urls=http://127.0.0.{member}:2380",
        f"--initial-advertise-peer-urls=http://127.0.0.{member}:2380",
        "--initial-cluster=1=http://127.0.0.1:2380,2=http://127.0.0.2:2380,3=http://127.0.0.3:2380",
    ]
    environment = {"PATH": os.environ["PATH"]}  # a variable such as ETCD_WAL_DIR could point to real data
    with (
        Path(f"{member}.log").open("a") as log,
        subprocess.Popen(argv, env=environment, stderr=log) as process,
    ):
        try:
            yield process
        finally:
            process.kill()


def fail_flush(first_member):
    """Write a value that the disk refuses, until member 1 exits. The value covers whole blocks of the log."""
    deadline = time.monotonic() + PATIENCE_S
    while first_member.poll() is None:
        if time.monotonic() > deadline:
            raise TimeoutError("member 1 did not exit")
        with contextlib.suppress(OSError):
            request(1, "put", key="failing", value="." * 4096 + faulty_disk.MARKER + "." * 4096)
        time.sleep(0.2)
    print("Member 1 exited:", last_log_line(1))


def put_keys(numbers):
    keys = [f"key{number}" for number in numbers]
    for key in keys:
        request_until_answered(1, "put", key=key, value="value")
    return set(keys)


def read_keys(member):
    """Return all keys, by a linearizable read."""
    reply = request_until_answered(member, "range", key="\0", range_end="\0")
    return {base64.b64decode(entry["key"]).decode() for entry in reply.get("kvs", [])}


def request_until_answered(member, method, **fields):
    deadline = time.monotonic() + PATIENCE_S
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            return request(member, method, **fields)
        time.sleep(0.2)
    raise TimeoutError(f"member {member} does not answer; member 1 last logged: {last_log_line(1)}")


def request(member, method, **fields):
    body = {name: base64.b64encode(text.encode()).decode() for name, text in fields.items()}
    with contextlib.closing(http.client.HTTPConnection(f"127.0.0.{member}", 2379, timeout=3)) as connection:
        connection.request("POST", f"/v3/kv/{method}", json.dumps(body))
        response = connection.getresponse()
        if response.status != 200:
            raise OSError(response.reason)
        return json.load(response)


def last_log_line(member):
    return Path(f"{member}.log").read_text().splitlines()[-1]


if __name__ == "__main__":
    main()
