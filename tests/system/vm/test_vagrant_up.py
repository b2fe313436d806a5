"""An ordinary user starts machines from a box like the public ones, runs Acked on them, and keeps them."""

import json
import os
import pwd
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from nodes.backends.vagrant import lifecycle
from nodes.backends.vagrant.hypervisor import PrivateHypervisor
from nodes.backends.vagrant.records import PROJECT

USER = pwd.getpwnam("nobody")
NODES = ("n1", "n2", "n3")

KILLED = """
import asyncio, os, signal
from nodes.backends.vagrant import lifecycle
with lifecycle.reserve(3, print):
    asyncio.run(lifecycle.existing().power("n2").cut())
    os.kill(os.getpid(), signal.SIGKILL)
"""
"""A command that is killed during a power cut."""


@dataclass(frozen=True)
class Desktop:
    """A host with a running libvirtd, and a user whose home directory has a copy of `vagrant/`."""

    home: Path
    hypervisor: PrivateHypervisor

    def run(self, *argv: object, sudo: bool = False, **variables: str) -> str:
        """Run a command that must succeed in the directory of the Vagrantfile, and return its output."""
        user = ["setpriv", f"--reuid={USER.pw_uid}", f"--regid={USER.pw_gid}", "--clear-groups"]
        # The checkout and its Python may be in root's home directory, so the user may read every file.
        user += ["--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search"]
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.home), "LANG": "C.UTF-8", **variables}
        if sudo:
            user = []
            environment |= {"HOME": str(self.home / "root"), "SUDO_USER": USER.pw_name}
            environment |= {"SUDO_UID": str(USER.pw_uid), "SUDO_GID": str(USER.pw_gid)}
        prefix = [*self.hypervisor.inside(), *user, "env", f"--chdir={self.home / 'vagrant'}"]
        done = subprocess.run(
            [*prefix, *map(str, argv)],
            env=environment,
            capture_output=True,
            text=True,
            timeout=3600,
            check=False,
        )
        print(done.stdout, done.stderr)
        assert done.returncode == 0
        return done.stdout

    def states(self) -> list[str]:
        rows = [line.split(",") for line in self.run("vagrant", "status", "--machine-readable").splitlines()]
        return [row[3] for row in rows if row[2:3] == ["state"]]


@pytest.fixture(scope="module")
def desktop() -> Iterator[Desktop]:
    # The user cannot enter pytest's own temporary directory.
    with tempfile.TemporaryDirectory() as name:
        home = Path(name)
        shutil.copytree(PROJECT, home / "vagrant", ignore=shutil.ignore_patterns(".vagrant"))
        subprocess.run(["chown", "-R", f"{USER.pw_uid}:{USER.pw_gid}", home], check=True)
        desktop = Desktop(home, PrivateHypervisor(home / "hypervisor"))
        desktop.hypervisor.start()
        try:
            # This replaces membership of the group `libvirt`.
            desktop.run("chmod", "666", "/run/libvirt/libvirt-sock", sudo=True)
            yield desktop
        finally:
            desktop.hypervisor.stop()


@pytest.fixture(scope="module")
def public_box(desktop: Desktop) -> Path:
    """Build a box with systemd and the insecure key, without the key files that identify Acked's own box."""
    recipe = desktop.home / "recipe"
    shutil.copytree(Path(__file__).with_name("public_box"), recipe)
    for name in ("build", "syslinux.cfg"):
        shutil.copy(PROJECT / "box" / name, recipe)
    desktop.run("vagrant", "box", "list")  # writes the insecure key
    key = desktop.run("ssh-keygen", "-y", "-f", desktop.home / ".vagrant.d/insecure_private_key")
    (recipe / "vagrant.pub").write_text(key)
    output = subprocess.check_output(["bash", recipe / "build", lifecycle.cache() / "boxes"], text=True)
    return Path(shutil.copy(output.splitlines()[-1], desktop.home / "public.box"))


def test_acked_uses_the_machines_of_vagrant_up_and_leaves_them_healthy(
    desktop: Desktop, public_box: Path
) -> None:
    def verify(scenario: str, *, sudo: bool) -> str:
        test_case = ("--mode", "sync", "--scenario", scenario)
        argv = (sys.executable, "-m", "harness", "verify", "--backend", "vagrant", *test_case, "--json")
        # With this box, Acked fails instead of creating temporary machines if it misses the running ones.
        return str(json.loads(desktop.run(*argv, sudo=sudo, ACKED_BOX="none"))["verdict"])

    desktop.run("vagrant", "up", ACKED_BOX=str(public_box))
    for name in NODES:
        desktop.run("vagrant", "ssh", name, "--command", "echo mine >file")

    assert verify("primary-destroyed", sudo=False) == "passed"
    assert verify("primary-isolated", sudo=True) == "passed"

    desktop.run("sh", "-c", '"$@"; test $? = 137', "sh", sys.executable, "-c", KILLED, sudo=True)
    assert desktop.states() == ["running", "shutoff", "running"]
    assert verify("primary-restarts", sudo=True) == "passed"

    assert desktop.states() == ["running"] * len(NODES)
    assert {path.lstat().st_uid for path in (desktop.home / "vagrant").rglob("*")} == {USER.pw_uid}
    leftovers = "sudo nft list ruleset && sudo dmsetup ls && ! pgrep python && systemctl --failed --quiet"
    for name in NODES:
        output = desktop.run("vagrant", "ssh", name, "--command", f"cat file && {leftovers}")
        assert output.splitlines() == ["mine", "No devices found"]

    desktop.run("vagrant", "halt")
    reserve = "from nodes.backends.vagrant import lifecycle; lifecycle.reserve(3, print).__enter__()"
    refused = desktop.run("sh", "-c", '! "$@" 2>&1', "sh", sys.executable, "-c", reserve, sudo=True)
    assert "n1 is not running" in refused
    assert desktop.states() == ["shutoff"] * len(NODES)
    desktop.run("vagrant", "up", "n1")
    assert desktop.states() == ["running", "shutoff", "shutoff"]
    desktop.run("vagrant", "destroy", "--force")
    assert desktop.states() == ["not_created"] * len(NODES)
