"""On an unsupported platform, `make` and `acked` print a one-line error."""

import os
import subprocess
import sys
from pathlib import Path

import pytest


@pytest.mark.needs("make")
@pytest.mark.parametrize(
    ("system", "target", "said"),
    [("Darwin", "verify", "needs Linux"), ("Darwin", "test", "needs Linux"), ("Linux", "vm", "x86-64")],
)
def test_make_names_the_platform_before_it_installs_anything(tmp_path, system, target, said):
    (tmp_path / "uname").write_text(f'#!/bin/sh\ntest "$1" = -s && echo {system} || echo arm64')
    (tmp_path / "uname").chmod(0o755)
    argv, env = ["make", "--dry-run", target], {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    done = subprocess.run(
        argv, cwd=Path(__file__).parents[1], env=env, capture_output=True, text=True, check=False
    )
    (line,) = done.stderr.splitlines()
    assert (done.returncode, done.stdout, said in line) == (2, "", True)


def test_acked_says_that_it_needs_linux():
    code = "import signal, sys; sys.platform = 'win32'; del signal.SIGHUP; import harness.__main__ as m; m.main()"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    (line,) = done.stderr.splitlines()
    assert (done.returncode, "needs Linux" in line) == (3, True)
