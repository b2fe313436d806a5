"""What an agent removes at its end, whoever comes meanwhile."""

from pathlib import Path

import pytest

from nodes.agent import cleanup
from nodes.agent.bootstrap import OWNER_MARKER
from nodes.agent.linux import programs


@pytest.fixture
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The directory of an agent that has left nothing else on the host."""
    monkeypatch.setattr(cleanup, "clean", lambda _: ())
    directory = tmp_path / "acked"
    (directory / "agent-code").mkdir(parents=True)
    (directory / "agent-code" / "main.py").touch()
    (directory / "agent.log").touch()
    (directory / OWNER_MARKER).touch()
    return directory


def test_healing_removes_the_agent_directory(directory: Path) -> None:
    cleanup.heal(directory)
    assert not directory.exists()


def test_the_owner_marker_stays_if_another_harness_arrives_during_cleanup(
    directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    unlink = Path.unlink

    def comes(path: Path, *, missing_ok: bool = False) -> None:
        unlink(path, missing_ok=missing_ok)
        if path.name == OWNER_MARKER:
            (directory / "agent-new").mkdir()

    monkeypatch.setattr(Path, "unlink", comes)
    cleanup.heal(directory)
    assert sorted(path.name for path in directory.iterdir()) == ["agent-new", OWNER_MARKER]


def test_a_host_without_the_programs_for_faults_is_clean(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(programs, "_PATH", "/nowhere")
    assert cleanup.clean(tmp_path) == ()
