"""The examples for Garage and RabbitMQ pass with their safest settings, and fail with unsafe ones."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.long, pytest.mark.needs("disk faults")]

ROOT = Path(__file__).parents[3]
GARAGE = f"{ROOT}/docs/examples/garage/system.py:GarageSystem"
RABBITMQ = f"{ROOT}/docs/examples/rabbitmq/system.py:RabbitSystem"


@pytest.fixture(autouse=True)
def _servers(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Use the servers that `.ci/host examples` installs."""
    installed = [f"{ROOT}/.cache/{name}/bin" for name in ("garage", "rabbitmq-server")]
    monkeypatch.setenv("PATH", os.pathsep.join((os.environ["PATH"], *installed)))
    monkeypatch.chdir(tmp_path)


def verify(system: str, scenario: str, *options: str, code: int) -> str:
    argv = [sys.executable, "-m", "harness", "verify", f"--system={system}", f"--scenario={scenario}"]
    done = subprocess.run([*argv, "--no-shrink", *options], capture_output=True, text=True, check=False)
    assert done.returncode == code, done.stdout + done.stderr
    return " ".join(done.stdout.split())


def test_garage_keeps_its_writes_if_a_minority_is_destroyed() -> None:
    # The final power cut would reproduce the known issue `garage-metadata-unflushed` on the replaced node.
    verify(GARAGE, "minority-destroyed", "--set=final_power_cut=false", code=0)


def test_garage_loses_writes_in_a_power_cut_with_sqlite() -> None:
    assert "forbids it" in verify(GARAGE, "all-lose-power", "--set=settings.engine=sqlite", code=1)


def test_rabbitmq_keeps_confirmed_messages_in_a_power_cut() -> None:
    verify(RABBITMQ, "all-lose-power", code=0)


def test_rabbitmq_loses_confirmed_messages_if_it_does_not_flush_its_log() -> None:
    assert "forbids it" in verify(RABBITMQ, "all-lose-power", "--set=settings.wal_sync_method=none", code=1)
