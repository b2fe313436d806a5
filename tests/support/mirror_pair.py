"""A real mirror on loopback addresses. Each process has its own mounts, so a killed test leaves none."""

import contextlib
import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from nodes.mirror.network import Connection
from tests.support.ports import free_ports
from tests.support.waiting import wait_until

A, B, WITNESS = "127.0.0.1", "127.0.0.2", "127.0.0.3"
SECRET = "0123456789abcdef"  # noqa: S105


class Pair:
    """Two sides and their witness, below one directory. `fields` go into their files."""

    def __init__(self, directory: Path, **fields: Any) -> None:
        (self.port,) = free_ports(1)
        self.directory = directory
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        # The long lease keeps a busy host from deposing the primary.
        self.fields = {"application": ["sleep", "infinity"], "lease_ms": 4000, **fields}

    def file(self, name: str) -> Path:
        home = self.directory / name
        home.mkdir(exist_ok=True)
        fields = {"sides": [A, B], "witness": WITNESS, "port": self.port, "secret": SECRET, **self.fields}
        fields |= {"data": str(home / "data"), "mount": str(home / "mount")}
        (home / "mirror.toml").write_text("".join(f"{k} = {json.dumps(v)}\n" for k, v in fields.items()))
        (home / "mirror.toml").chmod(0o600)
        return home / "mirror.toml"

    def start(self, *names: str) -> None:
        for name in names:
            argv = [sys.executable, "-m", "nodes.mirror", str(self.file(name)), "serve", name]
            self.processes[name] = subprocess.Popen(
                ["setpriv", "--pdeathsig=KILL", "unshare", "--mount", *argv]
            )
        wait_until(lambda: all(map(self.ask, names)), "the machines answer")

    def kill(self, *names: str) -> None:
        for name in names:
            process = self.processes.pop(name)
            process.kill()
            process.wait()

    def command(self, command: str, name: str) -> subprocess.CompletedProcess[str]:
        argv = [sys.executable, "-m", "nodes.mirror", str(self.file(name)), command, name]
        return subprocess.run(argv, capture_output=True, text=True, check=False, timeout=60)

    def ask(self, name: str, op: str = "status") -> dict[str, Any]:
        """Return a machine's answer, or nothing."""
        with (
            contextlib.suppress(OSError),
            contextlib.closing(Connection.open((name, self.port), SECRET, 20)) as line,
        ):
            return line.ask({"op": op})
        return {}

    def await_state(self, name: str, text: str) -> None:
        wait_until(lambda: self.ask(name).get("text") == text, f"{name} is {text}")

    def mount(self, name: str) -> Path:
        """Return the mount of a side, once it is there."""
        pid = self.processes[name].pid
        wait_until(lambda: "acked-mirror" in Path(f"/proc/{pid}/mounts").read_text(), f"{name} mounts")
        return Path(f"/proc/{pid}/root{self.directory}/{name}/mount")

    def files(self, name: str) -> Path:
        return self.directory / name / "data" / "files"


@contextlib.contextmanager
def running(directory: Path, **fields: Any) -> Iterator[Pair]:
    """Yield a pair in which A leads, and B is in sync."""
    pair = Pair(directory, **fields)
    try:
        pair.start(A, B, WITNESS)
        assert pair.ask(A, "force")
        pair.await_state(B, "secondary")
        yield pair
    finally:
        pair.kill(*list(pair.processes))


def tree(directory: Path) -> dict[str, tuple[int, int, int, bytes | None]]:
    """Return the mode, owner, group and content of everything in a directory."""
    found = {}
    for path in directory.rglob("*"):
        status = path.lstat()
        content = path.read_bytes() if path.is_file() else None
        found[str(path.relative_to(directory))] = (status.st_mode, status.st_uid, status.st_gid, content)
    return found
