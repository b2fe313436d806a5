"""Reads and validates the options that a scenario gives to a plug-in."""

from collections.abc import Collection, Mapping, Sequence
from typing import Any

import msgspec
from msgspec import Struct

from harness.errors import SettingError


class OptionField(Struct):
    """An option, as `acked faults NAME` and its sister commands show it. A `default` of None means "not set"."""

    name: str
    default: Any = None
    required: bool = False
    meaning: str = ""
    allowed: tuple[str, ...] = ()


class OptionSurvey(dict[str, Any]):
    """Empty options that note what a plug-in asks of them, so a listed default is always the one in use."""

    def __init__(self) -> None:
        self.fields: dict[str, OptionField] = {}

    def field(self, name: str) -> OptionField:
        """Return the notes on an option."""
        return self.fields.setdefault(name, OptionField(name))

    def get(self, name: str, default: Any = None) -> Any:
        """Note the default of an option, and return it."""
        self.field(name).default = msgspec.to_builtins(default, enc_hook=repr)
        return default

    def __missing__(self, name: str) -> Any:
        raise SettingError(name, f"{name} is missing")


class Options:
    """The options of one entry; every reader raises SettingError for a value that is not allowed.

    `allowed` has the names of the options. Make it a mapping to give each name a meaning, which listings show.
    """

    def __init__(self, options: Mapping[str, Any], allowed: Collection[str] = ()) -> None:
        if isinstance(options, OptionSurvey):
            for field in map(options.field, allowed):
                field.meaning = allowed[field.name] if isinstance(allowed, Mapping) else field.meaning
        for name in options:
            if name not in allowed:
                raise SettingError(str(name), f"unknown option {name!r}", tuple(allowed))
        self._options = options

    def choice(self, name: str, default: str, allowed: Sequence[str]) -> str:
        """Return one of `allowed`."""
        value = self._options.get(name, default)
        if isinstance(self._options, OptionSurvey):
            self._options.field(name).allowed = tuple(allowed)
        if value not in allowed:
            raise SettingError(name, f"{name} cannot be {value!r}", tuple(allowed))
        return str(value)

    def whole(self, name: str, default: int, *, least: int = 0) -> int:
        """Return a whole number of at least `least`."""
        value = self._options.get(name, default)
        if not isinstance(value, int) or isinstance(value, bool) or value < least:
            raise SettingError(name, f"{name} is a whole number of at least {least}, not {value!r}")
        return value

    def number(self, name: str, default: float, *, above: float, below: float) -> float:
        """Return a number strictly between two bounds."""
        value = self._number(name, default)
        if value is None or not above < value < below:
            given = self._options.get(name)
            raise SettingError(name, f"{name} is a number above {above:g} and below {below:g}, not {given!r}")
        return float(value)

    def share(self, name: str, default: float) -> float:
        """Return a number in [0, 1)."""
        value = self._number(name, default)
        if value is None or not 0 <= value < 1:
            given = self._options.get(name)
            raise SettingError(name, f"{name} is a share: at least 0 and below 1, not {given!r}")
        return float(value)

    def text(self, name: str, default: str | None = None) -> str:
        """Return a text; without a default the option is required."""
        value = self._options.get(name, default)
        if not isinstance(value, str):
            raise SettingError(
                name, f"{name} is " + ("missing" if value is None else f"a text, not {value!r}")
            )
        return value

    def mapping(self, name: str) -> Mapping[str, Any]:
        """Return a mapping, which is empty by default."""
        value = self._options.get(name, {})
        if not isinstance(value, Mapping):
            raise SettingError(name, f"{name} is a mapping of names to values, not {value!r}")
        return value

    def ports(self, **defaults: int) -> dict[str, int]:
        """Return the option `ports`: a different TCP port for each name in `defaults`."""
        ports = {**defaults, **self.mapping("ports")}
        for name, port in ports.items():
            if name not in defaults:
                raise SettingError("ports", f"there is no port {name!r}", tuple(defaults))
            if not is_port(port):
                raise SettingError("ports", f"{name} is a whole number from 1 to 65535, not {port!r}")
            if list(ports.values()).count(port) > 1:
                raise SettingError("ports", f"{name} needs a port of its own, and {port} is used twice")
        return ports

    def flag(self, name: str, default: bool) -> bool:
        """Return true or false."""
        value = self._options.get(name, default)
        if not isinstance(value, bool):
            raise SettingError(name, f"{name} is true or false, not {value!r}", ("true", "false"))
        return value

    def _number(self, name: str, default: float) -> float | None:
        value = self._options.get(name, default)
        return value if isinstance(value, int | float) and not isinstance(value, bool) else None


def is_port(value: object) -> bool:
    """Return whether a value is the number of a TCP port."""
    return type(value) is int and 0 < value < 1 << 16
