"""How exactly the relay of local machines delays packets, and how much it carries.

    python -m tests.bench.bench_local_links

Prints the round trips of UDP echoes between two machines, and the speed of one TCP stream.
"""

import asyncio
import tempfile
import time
from pathlib import Path

from harness.api.capabilities import PacketFaults
from harness.api.machine import ClusterConfig
from nodes.backends.local.backend import LocalBackend, LocalCluster

SERVE = """
import socket, threading
def drain(server):
    while True:
        with server.accept()[0] as connection:
            while connection.recv(1 << 20): pass
threading.Thread(target=drain, args=[socket.create_server(("", 7000))]).start()
echo = socket.socket(type=socket.SOCK_DGRAM)
echo.bind(("", 7000))
print("ready", flush=True)
while True:
    echo.sendto(*echo.recvfrom(100))
"""
MEASURE = """
import socket, sys, time
echo, trips, end = socket.socket(type=socket.SOCK_DGRAM), [], time.monotonic() + 2
echo.connect((sys.argv[1], 7000))
while (begun := time.monotonic()) < end:
    echo.send(b"ping"), echo.recv(100)
    trips.append((time.monotonic() - begun) * 1000)
    time.sleep(0.001)
trips.sort()
stream, sent, begun = socket.create_connection((sys.argv[1], 7000)), 0, time.monotonic()
while time.monotonic() < begun + 2:
    sent += stream.send(bytes(1 << 16))
stream.shutdown(socket.SHUT_WR), stream.recv(1)
speed = sent * 8e-6 / (time.monotonic() - begun)
print(f"median {trips[len(trips) // 2]:6.2f} ms, p99 {trips[len(trips) * 99 // 100]:6.2f} ms, {speed:6.0f} Mbit/s")
"""


async def main(directory: Path) -> None:
    cluster, ready = LocalCluster(ClusterConfig(names=("n1", "n2"), directory=directory)), asyncio.Event()
    n1, n2 = cluster.machines.values()

    async def measure(what: str) -> None:
        done = await n1.run(["python3", "-c", MEASURE, n2.address])
        print(f"{what:24}", (done.stdout + done.stderr).decode().strip())

    try:
        await cluster.up()
        await n2.start("serve", ["python3", "-c", SERVE], on_line=lambda *_: ready.set())
        await ready.wait()
        await measure("bridge alone")
        for delay_ms in (0, 1, 10):
            begun = time.monotonic()
            await cluster.shape(
                "key", [("n1", "n2"), ("n2", "n1")], PacketFaults(delay_ns=delay_ms * 1_000_000)
            )
            print(f"{'':24} shaped in {(time.monotonic() - begun) * 1000:.0f} ms")
            await measure(f"relay, {delay_ms} ms each way")
    finally:
        await cluster.down()


if __name__ == "__main__":
    LocalBackend.enter()
    with tempfile.TemporaryDirectory() as temporary:
        asyncio.run(main(Path(temporary)))
