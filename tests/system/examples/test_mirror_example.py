"""Runs the example in docs/examples/mirror with other addresses, port, lease and directory."""

import contextlib
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.ports import free_ports
from tests.support.waiting import wait_until

pytestmark = pytest.mark.needs("FUSE", "/usr/bin/python3")

EXAMPLE = Path(__file__).parents[3] / "docs/examples/mirror"


@pytest.fixture
def directory() -> Iterator[Path]:
    """Acked's directory. Unlike `tmp_path`, the application's user can enter it."""
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        Path(name, ".venv").symlink_to(sys.prefix)
        yield Path(name).resolve()


def test_the_counter_goes_on_after_a_takeover_and_from_a_backup(directory: Path) -> None:
    (port,) = free_ports(1)

    def adapted(name: str) -> str:
        text = (EXAMPLE / name).read_text().replace("10.0.0.", "127.0.0.").replace("740", str(port))
        text = text.replace("lease_ms = 800", "lease_ms = 2000")  # or a busy host deposes the primary
        return text.replace("/srv", f"{directory}/1")

    counter = adapted("counter.py")
    settings = adapted("mirror.toml")
    blocks = re.findall(r"(?:^#     .*\n)+", settings, re.MULTILINE)
    protect, start, choose, restore = (block.replace("#     ", "") for block in blocks)
    status = choose.splitlines()[-1]

    def serve(machine: int) -> subprocess.Popen[bytes]:
        address = f"127.0.0.{machine}"
        argv = start.replace(f"{directory}/1", f"{directory}/{machine}").replace("127.0.0.1", address).split()
        with (directory / f"{machine}.out").open("wb") as out:
            process = stack.enter_context(
                subprocess.Popen(["unshare", "--mount", *argv], stdout=out, cwd=directory)
            )
        stack.callback(process.kill)
        wait_until(lambda: "Errno" not in says(status.replace("127.0.0.2", address)), "the machine answers")
        return process

    def saved(machine: int) -> list[int]:
        return [
            int(each) for each in re.findall(r"saved (\d+)\n", (directory / f"{machine}.out").read_text())
        ]

    def says(commands: str) -> str:
        done = subprocess.run(
            ["sh", "-ec", commands], capture_output=True, text=True, check=False, cwd=directory
        )
        return done.stdout + done.stderr

    (directory / "1").mkdir()
    (directory / "1/counter.py").write_text(counter)
    (file := directory / "1/mirror.toml").write_text(settings)
    assert says("chmod -R a+rX 1") == ""
    for reason, command in zip(
        ("other users have access", "not the example's"), protect.splitlines(), strict=True
    ):
        assert reason in says(status)
        assert says(command) == ""
    for other in (directory / "2", directory / "3"):
        shutil.copytree(file.parent, other)
        (other / file.name).write_text(file.read_text().replace(str(file.parent), str(other)))
    with contextlib.ExitStack() as stack:
        first, second, _ = map(serve, (1, 2, 3))
        assert says(choose).startswith("127.0.0.1: primary")
        wait_until(lambda: says(status) == "127.0.0.2: secondary\n" and saved(1), "both sides have a number")
        first.kill()
        wait_until(lambda: "primary" in says(status), "the second side takes over")
        assert saved(2) == []
        last, first = saved(1)[-1], serve(1)
        wait_until(lambda: saved(2), "the second side counts")
        assert saved(2)[0] > last

        for side in (first, second):
            side.kill()
            side.wait()
        (directory / "1/mirror/files/count").write_text("backup\n")
        (directory / "1/mirror/state").unlink()
        serve(1)
        assert says(restore).startswith("127.0.0.1: primary")
        serve(2)
        wait_until(lambda: saved(1), "the first side counts")
        assert (directory / "2/mirror/files/count").read_text().startswith("backup\n2\n")
