"""Shows that ZooKeeper loses acknowledged writes after its disk was full for a moment. No power cut is needed.

While server 3 is down, the disk of server 1 fills up and gets space again. Servers 1 and 2 acknowledge 50 more
writes. Then both are killed, server 2 stays down, and servers 1 and 3 form a majority. Each option removes one
condition of the loss. Keep faulty_disk.py next to this program.
"""

import argparse
import contextlib
import errno
import logging
import subprocess
from pathlib import Path

import faulty_disk
from kazoo.client import KazooClient
from kazoo.exceptions import KazooException

PATIENCE_S = 120
DEBIAN = "/usr/share/java/zookeeper.jar:/usr/share/java/slf4j-simple.jar"
CONFIGURATION = """
dataDir=data{server}
clientPort=218{server}
admin.enableServer=false
tickTime=2000
initLimit=10
syncLimit=5
server.1=127.0.0.1:2881:3881
server.2=127.0.0.1:2882:3882
server.3=127.0.0.1:2883:3883
"""


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--class-path", default=DEBIAN, help="the server's jars, with absolute paths")
    parser.add_argument("--no-error", action="store_true", help="do not fill the disk")
    parser.add_argument("--restart", action="store_true", help="restart server 1 once it has space again")
    options = parser.parse_args()
    faulty_disk.isolate()
    logging.getLogger("kazoo").setLevel(logging.CRITICAL)
    Path("data1").mkdir()
    faulty_disk.run("mount", "-t", "tmpfs", "-o", "size=8m", "tmpfs", "data1")

    jars = options.class_path
    with running(2, jars), contextlib.ExitStack() as first_server:
        first_server.enter_context(running(1, jars))
        with running(3, jars):
            acknowledged = create_nodes(range(20))
            read_nodes(3)
        if not options.no_error:
            write_to_full_disk()
        if options.restart:
            first_server.close()
            first_server.enter_context(running(1, jars))
        acknowledged |= create_nodes(range(20, 70))
    with running(1, jars), running(3, jars):
        present = read_nodes(3)
    print(f"Lost {len(acknowledged - present)} of {len(acknowledged)} acknowledged writes.")


@contextlib.contextmanager
def running(server, jars):
    """Run a server with the timeouts of zoo_sample.cfg, and kill it at the end of the block."""
    Path(f"data{server}").mkdir(exist_ok=True)
    Path(f"data{server}/myid").write_text(str(server))
    Path(f"{server}.cfg").write_text(CONFIGURATION.format(server=server))
    argv = ["java", "-XX:-UsePerfData", "-cp", jars, "org.apache.zookeeper.server.quorum.QuorumPeerMain"]
    with (
        Path(f"{server}.log").open("a") as log,
        subprocess.Popen([*argv, f"{server}.cfg"], stdout=log, stderr=log) as process,
    ):
        try:
            yield
        finally:
            process.kill()


@contextlib.contextmanager
def session(server):
    client = KazooClient(f"127.0.0.1:218{server}", connection_retry={"max_tries": -1, "max_delay": 1})
    client.start(timeout=PATIENCE_S)
    try:
        yield client
    finally:
        client.stop()
        client.close()


def create_nodes(numbers):
    """Create a znode for each number, and return the names of those that the ensemble has acknowledged."""
    with session(2) as client:
        return {client.create(f"/{number}").removeprefix("/") for number in numbers}


def read_nodes(server):
    with session(server) as client:
        client.sync("/")
        return set(client.get_children("/"))


def write_to_full_disk():
    """Send one write while the disk of server 1 is full, and then free the space."""
    filler = Path("data1/filler")
    with session(2) as client:
        fill(filler)
        with contextlib.suppress(KazooException):
            client.create("/failing", b"." * 6000)
        filler.unlink()


def fill(path):
    with path.open("wb", buffering=0) as file:
        try:
            while True:
                file.write(bytes(4096))
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise


if __name__ == "__main__":
    main()
