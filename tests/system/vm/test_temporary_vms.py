"""A command that has brought machines up removes them, however it ends, and changes nothing on the host."""

import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from nodes.backends.vagrant import lifecycle

HOST = """
ip -brief link; findmnt --raw --output TARGET; find /etc/libvirt /var/lib/libvirt
pgrep 'qemu|libvirtd|dnsmasq|ruby|vagrant'
"""


def host() -> str:
    return subprocess.run(["sh", "-c", HOST], capture_output=True, check=False, text=True).stdout


def wait_until(condition: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + 600
    while not condition():
        assert time.monotonic() < deadline, f"waited in vain for {what}"
        time.sleep(0.5)


# The killed command comes first, so that the next one meets its directory.
@pytest.mark.parametrize("ending", [signal.SIGKILL, signal.SIGINT], ids=lambda each: each.name)
def test_a_signal_while_the_machines_boot_leaves_none(tmp_path: Path, ending: signal.Signals) -> None:
    before, began = host(), time.time()
    argv = [sys.executable, "-m", "harness", "verify", "--backend", "vagrant"]
    with subprocess.Popen(argv, cwd=tmp_path) as command:

        def booting() -> bool:
            assert command.poll() is None
            consoles = list(lifecycle.working_directory().glob("n*.log"))
            return bool(consoles) and all(each.stat().st_mtime > began for each in consoles)

        try:
            wait_until(booting, "a console")
            second = subprocess.run(argv, cwd=tmp_path, capture_output=True, check=False, text=True)
            assert "another command is using the virtual machines" in second.stderr
            assert host() != before
        finally:
            command.send_signal(ending)
    wait_until(lambda: host() == before, "the host to be as before")
    assert lifecycle.existing() is None
    if ending is signal.SIGINT:
        assert (command.returncode, lifecycle.working_directory().exists()) == (130, False)
