"""The initial values of objects that were filled before the test."""

from collections.abc import Iterable, Mapping
from typing import Annotated, Any

from msgspec import Meta
from msgspec.structs import replace

from checkers.histories.objects import Keyed, keyed, objects
from checkers.linearizability.columns import freeze
from checkers.linearizability.models.formatting import option_key, spelled
from harness.api import Operation, Options, Outcome, SettingError
from harness.history.history import History, joined

BEFORE = -1
"""The time, the process and the id of an operation that stands for initial contents."""


class StartOptions(Options, frozen=True):
    """The options of a checker whose objects may have been filled before the test."""

    start: Annotated[
        Any,
        Meta(
            description="what the objects held before the test: one value, or a mapping from keys to values"
        ),
    ] = None


class InitialValues:
    """A checker's option `start`: one value for all objects, or a mapping from keys to values."""

    def __init__(self, checker: str, options: StartOptions) -> None:
        self._field = f"set {checker}.start"
        self.given = options.start

    def of(self, key: Any) -> Any:
        """Return the initial value of a key's object, or None if the option gives none."""
        given = self.given.get(option_key(freeze(key))) if isinstance(self.given, Mapping) else self.given
        return freeze(given)

    def refuse_others(self, keys: Iterable[Any]) -> None:
        """Raise SettingError if the option names a key that is not among these."""
        known = [option_key(freeze(key)) for key in keys]
        if isinstance(self.given, Mapping) and (others := [key for key in self.given if key not in known]):
            message = f"the history has no object {others[0]!r}"
            raise SettingError(f"{self._field}.{others[0]}", message, tuple(known[:20]))

    def wrong(self, why: str, value: Any) -> SettingError:
        """Return the error for an impossible initial value."""
        return SettingError(self._field, f"{why}, not {spelled(value)}")

    def prepend(self, history: History, f: str, names: tuple[str, ...]) -> History:
        """Prepend an operation `f` to the history for each initial element of each collection.

        `names` are the operations on the collections. Raises SettingError if an initial value is no list.
        """
        if self.given is None:
            return history
        rows = history.rows(*names)
        way, keys = keyed(history, rows), history.values.objects(objects(history, rows).names)
        self.refuse_others(keys)
        before = Operation(
            id=BEFORE, process=BEFORE, f=f, call_ns=BEFORE, return_ns=BEFORE, outcome=Outcome.OK
        )
        done = [
            replace(before, args=_arguments(way, key, element))
            for key in keys
            for element in self._elements(key)
        ]
        return joined(History.of(done), history)

    def _elements(self, key: Any) -> tuple[Any, ...]:
        elements = self.of(key)
        if not isinstance(elements, tuple | None):
            raise self.wrong("a collection begins with a list of elements", elements)
        return elements or ()


def _arguments(way: Keyed, key: Any, element: Any) -> tuple[Any, ...]:
    match way:
        case Keyed.NOT:
            return (element,)
        case Keyed.BY_ARGUMENT:
            return (key, element)
    return ([key, element],)
