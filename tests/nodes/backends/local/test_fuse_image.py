"""Which writes a flush error affects, without a kernel."""

from pathlib import Path
from unittest import mock

import pytest

from nodes.agent.linux.extents import BLOCK
from nodes.backends.local import fuse_image
from nodes.backends.local.fuse_image import Calls


def test_the_next_flush_does_not_repair_the_block_that_a_flush_error_lost(tmp_path: Path) -> None:
    (tmp_path / "image").write_bytes(bytes(4 * BLOCK))
    disk, full = fuse_image.FaultyImage(), b"x" * BLOCK
    disk.load(str(tmp_path / "image"), 0, 0)
    with mock.patch.object(fuse_image, "CallCounter") as counter:
        disk.watch(1)
    calls = counter.return_value.read
    calls.return_value = Calls()
    disk.begin("key", "flush error", 0)
    for failed in (0, 1):
        calls.return_value = Calls(ended=failed, begun=failed + 1, io_errors=failed)
        with pytest.raises(OSError, match="Input/output error"):
            disk.write(full, BLOCK)
    assert disk.write(full, 2 * BLOCK) == BLOCK
    assert disk.write(b"y" * BLOCK, BLOCK) == BLOCK
    calls.return_value = Calls(ended=2, begun=3, io_errors=2)
    assert disk.write(full, BLOCK) == BLOCK
