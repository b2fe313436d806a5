"""A Docker engine that stands for the user's own."""

import contextlib
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.waiting import wait_until

# With systemd-resolved, /etc/resolv.conf is a link into /run, which must survive the mount. The engine also
# writes to /opt, where this Python may be installed.
_START = """
    resolver=$(realpath -m /etc/resolv.conf) servers=$(cat /etc/resolv.conf || true)
    for path in /run /etc/docker; do [ ! -d $path ] || mount -t tmpfs tmpfs $path; done
    mkdir "$1/upper" "$1/work"
    [ ! -d /opt ] || mount -t overlay -o "lowerdir=/opt,upperdir=$1/upper,workdir=$1/work" overlay /opt
    case $resolver in /run/*) mkdir -p "${resolver%/*}"; echo "$servers" >"$resolver" ;; esac
    exec dockerd --data-root "$1/data" --host "$DOCKER_HOST" --bridge none --iptables=false --ip-forward=false \\
        --add-runtime "limited=$1/runtime" --default-runtime limited
"""

# For --privileged, Docker 20.10 requests every capability, and runc fails if this host lacks one. This wrapper of
# runc requests only those that the host has, as later versions of Docker do.
_RUNTIME = """
import json, os, pathlib, re, subprocess, sys

if "--bundle" in sys.argv:
    path = pathlib.Path(sys.argv[sys.argv.index("--bundle") + 1], "config.json")
    config = json.loads(path.read_text())
    bounding_set = re.search("bounding set: (.*)", subprocess.getoutput("setpriv --dump"))[1]
    available = {"CAP_" + name.upper() for name in bounding_set.split(",")}
    for names in config["process"]["capabilities"].values():
        names[:] = available.intersection(names)
    path.write_text(json.dumps(config))
os.execvp("runc", ["runc", *sys.argv[1:]])
"""


@contextlib.contextmanager
def running_engine(*, online: bool) -> Iterator[None]:
    """Start an engine, and point DOCKER_HOST at it. If it is `online`, `--network host` is this host's network."""
    namespaces = ["--pid", "--mount-proc"] if online else ["--pid", "--mount-proc", "--net"]
    with tempfile.TemporaryDirectory() as home, pytest.MonkeyPatch.context() as patch:
        patch.setenv("DOCKER_HOST", f"unix://{home}/socket")
        runtime = Path(home, "runtime")
        runtime.write_text(f"#!{sys.executable} -IS{_RUNTIME}")
        runtime.chmod(0o755)
        argv = ["unshare", *namespaces, "--kill-child", "sh", "-ec", _START, "sh", home]
        with subprocess.Popen(argv) as engine:
            try:
                wait_until(lambda: docker("network", "ls").returncode == 0, "the engine")
                yield
            finally:
                engine.kill()


def docker(*arguments: object) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["docker", *map(str, arguments)], capture_output=True, text=True, check=False)
