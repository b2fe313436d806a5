"""An ordinary user without a compiler installs Acked with pipx or uv, runs it with sudo, and uninstalls it."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.slow, pytest.mark.needs("power cuts", "sudo")]

ROOT = Path(__file__).parents[3]

# The user's home, the sudo rule and the PATH without a compiler exist only in a private mount namespace.
AS_USER = """
mount -t tmpfs home /home
cp -a . /home/user
cd /home/user
mkdir bin
ln -s "$1" bin/python3
ln -s /usr/bin/sudo "$PWD/tools/bin/uv" bin
printf '#!/bin/sh\\nPYTHONPATH=$HOME/tools exec python3 -m pipx "$@"' >bin/pipx
chmod +x bin/pipx
chown -Rh 65534 .
mount -t tmpfs -o mode=755 sudoers /etc/sudoers.d
echo 'nobody ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/user
exec setpriv --reuid=65534 --regid=65534 --clear-groups env -i HOME="$PWD" PATH="$PWD/.local/bin:$PWD/bin" \
    PIP_NO_INDEX=1 PIP_FIND_LINKS="$PWD/wheels" UV_OFFLINE=1 UV_FIND_LINKS="$PWD/wheels" PIPX_DEFAULT_BACKEND=pip \
    /bin/sh -ec "$0"
"""


@pytest.fixture(scope="module")
def home(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with the source of Acked, the two installers, and a wheel of each dependency."""
    home = tmp_path_factory.mktemp("home")
    ignored = shutil.ignore_patterns("__pycache__")
    for name in ("harness", "nodes", "checkers", "faults", "vagrant"):
        shutil.copytree(ROOT / name, home / "acked" / name, symlinks=True, ignore=ignored)
    for name in ("pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, home / "acked")
    pip = [sys.executable, "-m", "pip", "--quiet"]
    options = ["--only-binary=:all:", f"--constraint={ROOT / '.ci/constraints.txt'}"]
    for command in (
        ["download", "--dest=wheels", "./acked[databases]", "pip", "setuptools"],
        ["install", "--target=tools", "pipx", "uv"],
    ):
        subprocess.run([*pip, *command, *options], cwd=home, check=True)
    return home


@pytest.mark.long
@pytest.mark.parametrize(
    ("install", "uninstall"),
    [
        ("pipx install .", "pipx uninstall acked"),
        # Without this option, root would write bytecode files that the user cannot delete.
        ("uv tool install --compile-bytecode '.[databases]'", "uv tool uninstall acked"),
    ],
    ids=["pipx", "uv"],
)
def test_a_users_installation_cuts_the_power_under_sudo(home: Path, install: str, uninstall: str) -> None:
    script = f"""
        (cd acked; {install})
        sudo "$(command -v acked)" verify --mode sync --scenario all-lose-power
        test -r runs/latest/report.html
        {uninstall}
    """
    python = Path(sys.executable).resolve()  # the links to it may be in root's home directory
    argv = ["unshare", "--mount", "sh", "-ec", AS_USER, script, python]
    done = subprocess.run(argv, cwd=home, capture_output=True, text=True, check=False, timeout=600)
    assert done.returncode == 0, done.stdout + done.stderr
