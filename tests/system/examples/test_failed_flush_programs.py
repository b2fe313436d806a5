"""The programs that reproduce failed flushes without Acked lose writes under exactly the documented conditions."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.needs("disk faults")

PROGRAMS = Path(__file__).parents[3] / "docs/examples/failed-flush"


def check(program: str, option: str, directory: Path, *, lost: int, of: str = "7") -> None:
    argv = [sys.executable, str(PROGRAMS / program), *option.split()]
    environment = {**os.environ, "TMPDIR": str(directory), "ETCD_WAL_DIR": str(directory / "real-data")}
    environment["FAULTY_DISK_DIRECTORY"] = str(directory / "not-ours")
    done = subprocess.run(argv, cwd=directory, env=environment, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    assert f"Failed disk writes: {0 if '--no-error' in option else 1}\nLost {lost} of {of}" in done.stdout
    assert not list(directory.iterdir())
    assert str(directory) not in Path("/proc/mounts").read_text()


@pytest.mark.parametrize("option", ["", "--no-error", "--close", "--reboot", "--rollback-journal"])
def test_sqlite_loses_writes_unless_an_option_removes_a_condition(option: str, tmp_path: Path) -> None:
    check("sqlite_loss.py", option, tmp_path, lost=0 if option else 50)


@pytest.mark.needs("disk faults", "etcd")
@pytest.mark.parametrize("option", ["", "--reboot", pytest.param("--no-error", marks=pytest.mark.long)])
def test_etcd_loses_writes_unless_an_option_removes_a_condition(option: str, tmp_path: Path) -> None:
    check("etcd_loss.py", option, tmp_path, lost=0 if option else 50)


@pytest.mark.long
@pytest.mark.needs("disk faults", "PostgreSQL")
@pytest.mark.parametrize(
    ("option", "lost", "of"),
    [
        ("", 1, "21"),
        ("--segment-end", 51, "71"),
        ("--reboot", 0, "21"),
        ("--segment-end --reboot", 0, "71"),
        ("--segment-end --no-error", 0, "71"),
    ],
)
def test_postgresql_loses_commits_unless_an_option_removes_a_condition(
    option: str, lost: int, of: str, tmp_path: Path
) -> None:
    programs = max(Path("/usr/lib/postgresql").glob("*/bin"))
    check("postgresql_loss.py", f"{programs} {option}", tmp_path, lost=lost, of=of)


@pytest.mark.long
@pytest.mark.needs("disk faults", "/usr/share/zookeeper/bin/zkServer.sh")
@pytest.mark.parametrize("option", ["", "--no-error", "--restart"])
def test_zookeeper_loses_writes_unless_an_option_removes_a_condition(option: str) -> None:
    argv = [sys.executable, str(PROGRAMS / "zookeeper_loss.py"), *option.split()]
    output = subprocess.check_output(argv, text=True)
    assert output == f"Lost {0 if option else 50} of 70 acknowledged writes.\n"
