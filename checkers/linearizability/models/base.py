"""What the built-in models share."""

from typing import Any, Self

from checkers.linearizability.model import Call
from checkers.linearizability.models.formatting import described


class StartingModel:
    """A `Starting` model. `_begins` has the type of its initial values, and the words for that type."""

    name: str
    _begins: tuple[Any, str] = (object, "")

    def __init__(self, start: Any = None) -> None:
        self.start = start

    def starting(self, start: Any) -> Self:
        kind, words = self._begins
        if not isinstance(start, kind) or (isinstance(start, bool) and kind not in (bool, object)):
            raise ValueError(f"a {self.name} begins {words}")
        return type(self)(start)

    def describe(self, call: Call) -> str:
        return described(call)
