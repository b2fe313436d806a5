"""Tests the markers that survive a process crash but not a power cut."""

import os
from pathlib import Path

import pytest

from nodes.reference import host

MARKERS = host.SharedMemoryMarkers()


@pytest.fixture
def start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the file that names the start of the kernel; words are kept beside it."""
    start = tmp_path / "boot_id"
    start.write_text("one\n")
    monkeypatch.setattr(host, "_DIRECTORY", tmp_path)
    monkeypatch.setattr(host, "_BOOT_ID", start)
    return start


def test_a_marker_stays_until_it_is_discarded(start: Path) -> None:
    assert "a" not in MARKERS
    MARKERS.add("a")
    MARKERS.add("a")
    assert "a" in MARKERS
    assert "b" not in MARKERS
    MARKERS.discard("a")
    MARKERS.discard("a")
    assert "a" not in MARKERS


def test_markers_in_a_directory_that_survives_power_cuts_are_ignored(start: Path) -> None:
    MARKERS.add("a")
    start.write_text("two\n")
    assert "a" not in MARKERS
    MARKERS.add("a")
    assert "a" in MARKERS


def test_no_marker_is_remembered_if_none_can_be_stored(start: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(host, "_DIRECTORY", start / "none")
    MARKERS.add("a")
    assert "a" not in MARKERS


def test_a_link_that_somebody_has_put_there_is_not_followed(start: Path, tmp_path: Path) -> None:
    other = tmp_path / "precious"
    other.write_text("one\n")
    (tmp_path / "acked-a").symlink_to(other)
    assert "a" not in MARKERS
    start.write_text("two\n")
    MARKERS.add("a")
    assert "a" in MARKERS
    assert other.read_text() == "one\n"


@pytest.mark.needs("other users")
def test_a_marker_owned_by_another_user_is_ignored(start: Path, tmp_path: Path) -> None:
    MARKERS.add("a")
    os.chown(tmp_path / "acked-a", 65534, 65534)
    assert "a" not in MARKERS
