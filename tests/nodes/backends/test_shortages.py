"""A shortage explains an exit only if it was measured."""

import asyncio
import os
import socket

import pytest

from harness.api.machine import ClusterConfig
from nodes.agent.linux import shortages
from nodes.backends.process_output import ProcessTable


@pytest.mark.parametrize(("available_kb", "lacks"), [(20_000, True), (2_000_000, False)])
def test_memory_is_read_from_the_kernel(tmp_path, available_kb, lacks):
    (tmp_path / "proc").mkdir()
    (tmp_path / "proc/meminfo").write_text(f"MemFree: 1 kB\nMemAvailable:   {available_kb} kB\n")
    (tmp_path / "proc/vmstat").write_text("pgfault 9\noom_kill 3\n")
    assert shortages.lacks_memory(tmp_path) is lacks
    assert shortages.count_oom_kills(tmp_path) == 3


def test_a_listening_port_is_in_use():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        assert listener.getsockname()[1] in shortages.ports_in_use(os.getpid())


@pytest.mark.parametrize(
    ("line", "ports", "is_conflict"),
    [
        (b"bind: Address already in use\n", [22, 7000], True),
        (b"bind: Address already in use\n", [22], False),
        (b"metrics port 9100 is in use\nFATAL: corrupt record\n", [7000], False),
        (b"FATAL: corrupt record\n", [7000], False),
    ],
)
def test_a_port_conflict_needs_both_the_error_and_the_socket(tmp_path, line, ports, is_conflict):
    exits = []

    async def main():
        config = ClusterConfig(
            names=("n1",), directory=tmp_path, ports={"server": 7000}, on_unexpected_exit=exits.append
        )
        table = ProcessTable("n1", config)
        table.add("store", None, None)
        table.on_event({"event": "output", "process": 0, "stream": 1, "data": line})
        table.on_event({"event": "exit", "process": 0, "status": 1, "unexpected": True, "ports": ports})
        table.abandon()

    asyncio.run(main())
    assert ("port 7000" in exits[0].shortage) is is_conflict
