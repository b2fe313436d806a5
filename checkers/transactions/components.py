"""Strongly connected components (Tarjan, 1972), computed by scipy. Every cycle lies within one component."""

import os
import sys
from collections.abc import Callable
from typing import Any

import numpy as np
from numpy.typing import NDArray

from checkers.transactions.dependencies import Graph
from harness import memory
from harness.errors import MissingError
from harness.history.columns.values import Mask
from harness.installation import pip_command

Nodes = NDArray[np.int32]

SCIPY_MB = 80
"""The approximate memory that importing scipy takes."""

UNSEARCHED = "cycles of transactions were not searched"

_THREADS = "OPENBLAS_NUM_THREADS"


def components(nodes: int, src: Nodes, dst: Nodes) -> Nodes:
    """Return the component of each node. O(nodes + edges).

    Raises MissingError if scipy cannot be imported, and MemoryError if there is not enough memory to import it.
    """
    csr_array, connected_components = _scipy()
    # This constructor merges duplicate edges. With duplicates, scipy 1.17 never finishes.
    graph = csr_array((np.ones(len(src)), (src, dst)), shape=(nodes, nodes))
    _, label = connected_components(graph, directed=True, connection="strong")
    found: Nodes = label
    return found


def available() -> bool:
    """Return False if scipy is missing or broken. A lack of memory does not count."""
    try:
        _scipy()
    except MissingError:
        return False
    except MemoryError:
        pass
    return True


def _scipy() -> tuple[Callable[..., Any], Callable[..., Any]]:
    """Import scipy's graph functions.

    scipy loads OpenBLAS, which allocates memory for each thread and retries forever if the allocation fails. This
    function therefore limits OpenBLAS to one thread, and checks the free memory first.
    """
    left_mb = memory.left_mb()
    if "scipy.sparse.csgraph" not in sys.modules and left_mb is not None and left_mb < SCIPY_MB:
        raise MemoryError(f"scipy takes {SCIPY_MB} MB, and {max(0, left_mb)} are left")
    threads = os.environ.get(_THREADS)
    os.environ[_THREADS] = "1"
    try:
        from scipy.sparse import csr_array
        from scipy.sparse.csgraph import connected_components
    except ModuleNotFoundError as error:
        raise MissingError(f"{UNSEARCHED}, which takes scipy: run `{pip_command('scipy')}`") from error
    except ImportError as error:
        raise MissingError(f"{UNSEARCHED}: scipy can't be loaded: {error}") from error
    finally:
        if threads is None:
            del os.environ[_THREADS]
        else:
            os.environ[_THREADS] = threads
    return csr_array, connected_components


def cyclic(label: Nodes) -> Mask:
    """Return for each node whether it lies on a cycle."""
    several: Mask = np.bincount(label, minlength=1)[label] > 1
    return several


class Core:
    """The nodes and edges of a graph that lie on cycles, renumbered. O(nodes + edges).

    `origin` maps each node to its number in the whole graph. `real` is false for helper nodes.
    """

    def __init__(self, edges: Graph) -> None:
        label = components(edges.nodes, edges.src, edges.dst)
        inside = cyclic(label)
        kept = np.flatnonzero(inside[edges.src] & (label[edges.src] == label[edges.dst]))
        self.origin = np.flatnonzero(inside)
        self.real = self.origin < edges.transactions
        number = np.zeros(edges.nodes, np.int32)
        number[self.origin] = np.arange(len(self), dtype=np.int32)
        self.src, self.dst, self.kind = number[edges.src[kept]], number[edges.dst[kept]], edges.kind[kept]

    def __len__(self) -> int:
        return len(self.origin)
