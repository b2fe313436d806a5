"""Gives writes values that can be recognized in a server's files."""

from typing import Any

from msgspec.structs import replace

from harness.api.workload import Element, takes
from harness.history.operation import Invocation
from harness.randomness import derive

_TOP_BYTES = range(92, 255)
"""With these top bytes, every value has 15 decimal digits."""


class StoredValues:
    """Replaces the small elements of `append` and `add` with random-looking values on their way to the server.

    The history keeps the small elements. A stored value has 48 bits, so that a double represents it exactly.
    """

    def __init__(self) -> None:
        self.elements: dict[int, Element] = {}
        """The element that each stored value stands for."""

    def encode(self, invocation: Invocation) -> Invocation:
        """Return an invocation with stored values in place of its elements."""
        if not takes(invocation.f, invocation.args):
            return invocation
        if invocation.f == "txn":
            parts = tuple((f, *self._encode_arguments(f, *args)) for f, *args in invocation.args[0])
            return replace(invocation, args=(parts,))
        return replace(invocation, args=self._encode_arguments(invocation.f, *invocation.args))

    def decode(self, value: Any) -> Any:
        """Return the value of a reply with elements in place of its stored values."""
        if isinstance(value, list | tuple | set | frozenset):
            return [self.decode(item) for item in value]
        if isinstance(value, int) and value in self.elements:
            return self.elements[value][1]
        return value

    def _encode_arguments(self, f: str, *args: Any) -> tuple[Any, ...]:
        if f not in ("append", "add"):
            return args
        key, element = args
        # Neighbors in a list differ in the top byte, because PostgreSQL does not log a row's unchanged suffix.
        stored = _TOP_BYTES[element % len(_TOP_BYTES)] << 40 | derive(element, key) >> 24
        self.elements[stored] = (key, element)
        return key, stored
