"""What a probe reports of a disk with several faults at once, and which disk a cleanup takes away."""

from pathlib import Path

import pytest

from nodes.agent.injectors import mapper
from nodes.agent.injectors.mapped_disk import MappedDisk, unblock


def test_a_probe_of_a_full_disk_overwrites_the_filler_file(tmp_path: Path) -> None:
    disk = MappedDisk(tmp_path, "/dev/null", 256)
    (tmp_path / "disk").mkdir()
    assert not disk.probe(Path("/"))["full"]
    probe, filler = tmp_path / "disk/.acked-probe", tmp_path / "disk/.acked-filler"
    probe.symlink_to("/dev/full")
    alone = disk.probe(Path("/"))
    assert (alone["full"], alone["error"]) == (True, "No space left on device"), "nothing could be written"
    probe.symlink_to("/dev/full")
    filler.write_bytes(b"x" * 10_000)
    probed = disk.probe(Path("/"))
    assert (probed["full"], probed["error"]) == (True, "")
    assert probed["took_ns"] > 0
    assert filler.read_bytes() == bytes(4096) + b"x" * (10_000 - 4096)


def test_an_unknown_fault_is_refused(tmp_path: Path) -> None:
    disk = MappedDisk(tmp_path, "/dev/null", 256)
    with pytest.raises(AssertionError, match="read only"):
        disk.break_disk(Path("/"), "key", "read only", 0)


@pytest.mark.parametrize(("status", "ours"), [("0 8 delay 0 0 1", True), ("0 8 crypt", False)])
def test_a_cleanup_spares_a_device_that_only_has_our_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, status: str, ours: bool
) -> None:
    tables: list[str] = []
    monkeypatch.setattr(mapper, "PATH", tmp_path)
    monkeypatch.setattr(mapper, "status", lambda: status)
    monkeypatch.setattr(mapper, "sectors_of", lambda device: 8)
    monkeypatch.setattr(mapper, "exchange", tables.append)
    unblock()
    assert tables == [mapper.gone(8)] * ours
