"""Tables of the kernel's device-mapper, as text."""

import pytest

from nodes.agent.injectors import flush_errors, mapper
from nodes.agent.injectors.mapper import Range
from nodes.agent.linux.disk import make_ext4
from nodes.agent.linux.programs import call

DEVICE = "/dev/vdb"


def sector_ranges(table: str) -> list[tuple[int, int]]:
    return [(int(start), int(length)) for start, length, *_ in map(str.split, table.splitlines())]


@pytest.mark.parametrize(
    "table",
    [
        mapper.linear(DEVICE, 1000),
        mapper.slow(DEVICE, 1000, Range(200, 50), 100),
        mapper.failing(DEVICE, 1000, Range(200, 50)),
        mapper.failing(DEVICE, 1000, Range(0, 50)),
        mapper.failing(DEVICE, 1000, Range(950, 50)),
        mapper.lying(DEVICE, 1000, "/dev/loop0"),
        mapper.merging(DEVICE, 1000, "/dev/loop0"),
        mapper.gone(1000),
        mapper.logged("/dev/mapper/acked-base", 1000, "/dev/loop1"),
    ],
)
def test_every_table_covers_the_device_without_gap_or_overlap(table: str) -> None:
    at = 0
    for start, length in sector_ranges(table):
        assert start == at
        assert length > 0
        at += length
    assert at == 1000


def test_the_journal_is_spared_at_its_own_place() -> None:
    lines = [line.split() for line in mapper.failing(DEVICE, 1000, Range(200, 50)).splitlines()]
    assert lines[1] == ["200", "50", "linear", DEVICE, "200"]
    assert lines[0] == ["0", "200", "flakey", DEVICE, "0", "0", "1", "1", "error_writes"]
    assert lines[2] == ["250", "750", "flakey", DEVICE, "250", "0", "1", "1", "error_writes"]


def test_a_slow_disk_delays_only_the_writes_outside_the_journal() -> None:
    _, journal, rest = (
        line.split()[2:] for line in mapper.slow(DEVICE, 1000, Range(200, 50), 70).splitlines()
    )
    assert journal == ["linear", DEVICE, "200"]
    assert rest == ["delay", DEVICE, "250", "0", DEVICE, "250", "70", DEVICE, "250", "0"]


def test_the_kept_sectors_of_a_lying_disk_are_read_from_its_status() -> None:
    assert mapper.snapshot_usage("0 2097152 snapshot 1368/65536 16\n") == (1368, 16)
    with pytest.raises(RuntimeError, match="has failed"):
        mapper.snapshot_usage("0 2097152 snapshot Invalid\n")


def test_counts_of_the_kernels_tracing_are_read_by_process() -> None:
    histogram = """# event histogram
# trigger info: hist:keys=common_pid:vals=hitcount:sort=hitcount:size=2048 if ret == -5 [active]

{ common_pid:        622 } hitcount:          2
{ common_pid:       1008 } hitcount:         11

Totals:
    Hits: 13
"""
    assert flush_errors.read(histogram) == [(622, 2), (1008, 11)]
    assert flush_errors.read("# event histogram\n") == []


@pytest.mark.needs("mkfs.ext4")
def test_the_journal_is_found_although_a_power_cut_left_a_bitmap_with_a_wrong_checksum(tmp_path) -> None:
    image = tmp_path / "disk.img"
    with image.open("wb") as file:
        file.truncate(32 << 20)
    make_ext4(image)
    intact = mapper.journal(str(image))
    call("debugfs", "-w", "-R", "set_bg 0 block_bitmap_csum 1", str(image))
    assert mapper.journal(str(image)) == intact
