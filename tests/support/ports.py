"""Chooses ports for the servers that tests start on loopback addresses."""

import itertools
import os
import socket

# From 32768 on, Linux may give a port to any outgoing connection before the server has bound it. The workers of
# pytest-xdist use disjoint sets of the ports below that.
_WORKER = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
_CANDIDATES = itertools.cycle(
    range(27000 + _WORKER, 32768, int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1")))
)


def free_ports(count: int) -> list[int]:
    """Return ports that are unused on every address, and that no concurrent test gets."""
    return list(itertools.islice(filter(_is_free, _CANDIDATES), count))


def _is_free(port: int) -> bool:
    with socket.socket() as trial:
        try:
            trial.bind(("", port))
        except OSError:
            return False
    return True
