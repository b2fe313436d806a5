"""What an agent removes at its end, whoever comes meanwhile."""

from pathlib import Path

import pytest

from nodes.agent import cleanup
from nodes.agent.bootstrap import OWNER_MARKER
from nodes.agent.linux import programs


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The folder of an agent that has left nothing else on the host."""
    monkeypatch.setattr(cleanup, "clean", lambda _: ())
    folder = tmp_path / "acked"
    (folder / "agent-code").mkdir(parents=True)
    (folder / "agent-code" / "main.py").touch()
    (folder / "agent.log").touch()
    (folder / OWNER_MARKER).touch()
    return folder


def test_healing_removes_the_agent_folder(folder: Path) -> None:
    cleanup.heal(folder)
    assert not folder.exists()


def test_the_owner_marker_stays_if_another_harness_arrives_during_cleanup(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    unlink = Path.unlink

    def comes(path: Path, *, missing_ok: bool = False) -> None:
        unlink(path, missing_ok=missing_ok)
        if path.name == OWNER_MARKER:
            (folder / "agent-new").mkdir()

    monkeypatch.setattr(Path, "unlink", comes)
    cleanup.heal(folder)
    assert sorted(path.name for path in folder.iterdir()) == ["agent-new", OWNER_MARKER]


def test_a_host_without_the_programs_for_faults_is_clean(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(programs, "_PATH", "/nowhere")
    assert cleanup.clean(tmp_path) == ()
