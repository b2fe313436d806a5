"""Lets a test inject faults into the protocol simulator by hand. The simulator's invariants are still checked."""

import itertools
from collections.abc import Callable
from typing import Any

from nodes.protocol_sim.clients import Clients
from nodes.protocol_sim.cluster import Cluster, S
from nodes.reference.core import NodeCore
from nodes.reference.settings import MS

FOREVER = 10**6 * S


class ScriptedCluster(Cluster):
    """A bootstrapped cluster whose primary is n1. `options` are the store's command-line options."""

    def __init__(self, seed: int, count: int = 3, **options: Any) -> None:
        super().__init__(seed, count, {"segment_kb": 16, **options})
        self._clients, self._elements = Clients(self), itertools.count(1)
        self.acks = self._clients.acks
        self.bootstrap()

    def until(self, done: Callable[[], object], limit_ns: int = 30 * S, *, step_ns: int = 10 * MS) -> None:
        deadline = self.now + limit_ns
        while not done():
            assert self.now < deadline, f"the condition is still false: {list(map(self.status, self.names))}"
            self.run(step_ns)

    def core(self, name: str) -> NodeCore:
        process = self.running(name)
        assert process, f"{name} is down"
        return process.node.core

    def write(self, name: str, **fields: Any) -> None:
        element = next(self._elements)
        self._clients.send(
            name, {"op": "append", "key": "k", "element": element, "attempt": element, **fields}
        )

    def isolate(self, name: str) -> None:
        self.disconnect([name], self.names, FOREVER)

    def force(self, name: str) -> None:
        self.ask(name, {"op": "promote", "force": True})
        self.run(1 * S)

    def heal(self) -> None:
        """End all partitions, and start the nodes that are down."""
        self._cut_until.clear()
        self.connect()
        for name in self.names:
            self.start(name)

    def stored_values(self, name: str) -> set[int]:
        values = self.core(name).state.get("k") or []
        assert len(values) == len(set(values)), "a write was applied twice"
        return set(values)

    def lost_writes(self) -> set[int]:
        """Heal the cluster, wait until it has recovered, and return the acknowledged elements that it lacks."""
        self.heal()
        self.until(self.recovered)
        return {ack.element for ack in self.acks} - self.stored_values("n1")
