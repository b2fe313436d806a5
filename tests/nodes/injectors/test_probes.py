"""What a probe tells of a disk with several faults at once."""

from pathlib import Path

from nodes.injectors.mapped_disk import MappedDisk


def test_what_fills_a_disk_is_written_over_where_a_probe_finds_no_room(tmp_path: Path) -> None:
    disk = MappedDisk(tmp_path, "/dev/null", 256)
    (tmp_path / "disk").mkdir()
    assert not disk.probe(Path("/"))["full"]
    probe, filler = tmp_path / "disk/.acked-probe", tmp_path / "disk/.acked-filler"
    probe.symlink_to("/dev/full")
    alone = disk.probe(Path("/"))
    assert (alone["full"], alone["error"]) == (True, "No space left on device"), "nothing could be written"
    probe.symlink_to("/dev/full")
    filler.write_bytes(b"x" * 10_000)
    told = disk.probe(Path("/"))
    assert (told["full"], told["error"]) == (True, "")
    assert told["took_ns"] > 0
    assert filler.read_bytes() == bytes(4096) + b"x" * (10_000 - 4096)
