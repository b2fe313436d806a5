"""Named streams of random numbers, which are the only source of randomness in a simulation.

A stream is unaffected by how many numbers other parts of the simulation draw. A run with one operation removed
therefore resembles the original run, which shrinking relies on. Renaming a stream changes the run for every seed.
"""

import random
from collections.abc import Sequence
from typing import TypeVar

from harness.randomness import derive

T = TypeVar("T")


class RandomStreams:
    """The random streams of one run, all derived from its seed."""

    def __init__(self, seed: int) -> None:
        self._seed = seed
        self._streams: dict[str, random.Random] = {}

    def part(self, name: str) -> "RandomStreams":
        """Return an independent set of streams for a part of the simulation."""
        return RandomStreams(derive(self._seed, "part", name))

    def stream(self, name: str) -> random.Random:
        """Return the stream with this name, creating it on first use."""
        stream = self._streams.get(name)
        if stream is None:
            stream = self._streams[name] = random.Random(derive(self._seed, "tape", name))
        return stream

    def below(self, name: str, bound: int) -> int:
        """Return an integer in [0, bound)."""
        return int(self.stream(name).random() * bound)

    def choice(self, name: str, items: Sequence[T]) -> T:
        """Return one of `items`."""
        return items[self.below(name, len(items))]
