"""If the host prevents a database server from running, Acked names the fix."""

import shlex
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.needs("power cuts", "user namespaces")


def acked(
    host: str, directory: Path, *args: str, program: str = "-m harness"
) -> subprocess.CompletedProcess[str]:
    """Call Acked in a private mount namespace, after the shell commands `host`. They may change `python`."""
    script = f'python={shlex.quote(sys.executable)}\n{host}\nexec "$@" "$python" {program} {shlex.join(args)}'
    argv = ["unshare", "--mount", "sh", "-ec", script]
    return subprocess.run(argv, cwd=directory, capture_output=True, text=True, timeout=180, check=False)


@pytest.mark.needs("redis-server")
def test_a_server_that_apparmor_confines_is_refused_and_its_copy_runs(tmp_path: Path) -> None:
    host = """
        server=$(realpath "$(command -v redis-server)"); mkdir -p own; cp "$server" own/redis-server
        mount -t tmpfs none /sys/kernel; mkdir -p /sys/kernel/security/apparmor
        echo "$server (enforce)" > /sys/kernel/security/apparmor/profiles
    """
    (tmp_path / "s.yaml").write_text("{name: s, system: redis, mode: async, nodes: 1, time_limit_s: 1}")
    done = acked(host, tmp_path, "run", "s.yaml")
    assert done.returncode == 3 and "AppArmor" in done.stdout, done
    assert acked(host, tmp_path, "run", "s.yaml", "--set=settings.build=./own").returncode == 0


@pytest.mark.needs("PostgreSQL")
@pytest.mark.parametrize(
    ("host", "fields", "fix"),
    [
        ("ulimit -n 256", "system: reference, workload: {clients: 400}", "raise it (ulimit -n)"),
        (
            "mkdir -m 700 own; cp /bin/true own/postgres",
            "system: postgresql, settings: {build: ./own}",
            "the user postgres must be able to run the program",
        ),
    ],
    ids=["more clients than open files", "a build in a private directory"],
)
def test_a_run_that_cannot_work_here_names_the_fix(host: str, fields: str, fix: str, tmp_path: Path) -> None:
    (tmp_path / "s.yaml").write_text(f"{{name: s, mode: async, nodes: 1, time_limit_s: 1, {fields}}}")
    done = acked(host, tmp_path, "run", "s.yaml")
    assert done.returncode == 3, done
    assert fix in done.stdout
