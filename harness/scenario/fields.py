"""Validates the fields of a YAML document, and collects all errors so that they can be reported together.

A *reader* converts one YAML node to a value or raises InvalidValue. `Validator` calls the readers, builds the
plugins that the document names, and records each error with its file, line and field.
"""

import enum
import ipaddress
import re
from collections.abc import Callable, Container, Iterable, Mapping
from pathlib import Path
from types import UnionType
from typing import Annotated, Any, get_args, get_origin

import msgspec
from msgspec import Meta, Struct

from harness.api.options import Range, allowed_by, interpret
from harness.errors import SettingError, UsageError
from harness.plugins import resolve_path
from harness.scenario.yaml_document import InvalidValue, Problem, ScenarioError, YamlNode, hint
from harness.text import suggest

type Reader[T] = Callable[[YamlNode], T]

Readers = Mapping[str, Reader[Any] | None]
"""The allowed fields of a mapping, with their readers. None means that the caller reads the field itself."""

LONGEST_NAME = 80

_NAME = re.compile(rf"[A-Za-z0-9][A-Za-z0-9._-]{{0,{LONGEST_NAME - 1}}}")
_NUMBER = re.compile(r"[0-9]{1,20}(\.[0-9]+)?")


class Validator:
    """Collects the errors of one document. Paths in the document are relative to `base`."""

    def __init__(self, root: YamlNode, what: str, base: Path) -> None:
        self._root = root
        self.base = base
        self.problems: list[Problem] = []
        if not isinstance(root.value, dict):
            self.reject(root, f"{what} must be a mapping of fields, but this is {root}")
            self.finish()

    def finish(self) -> None:
        """Raise ScenarioError if any error was recorded."""
        if self.problems:
            raise ScenarioError(self.problems, self._root.plain())

    def valid(self, *fields: str) -> bool:
        """Return whether these top-level fields have no errors so far."""
        return not any(problem.field.partition(".")[0] in fields for problem in self.problems)

    def reject(self, node: YamlNode, message: str) -> None:
        """Record an error at the position of a value."""
        self.problems.append(Problem(node.where, node.path, message))

    def reject_key(self, node: YamlNode, message: str) -> None:
        """Record an error at the position of a value's key."""
        self.problems.append(Problem(node.key_where or node.where, node.path, message))

    def table(self, table: YamlNode, allowed: Readers, homes: Mapping[str, str] = {}) -> dict[str, Any]:
        """Return a mapping's valid values, and reject unknown keys.

        `homes` maps each key that users often misplace to the field under which it belongs.
        """
        if not isinstance(table.value, dict | None):
            self.reject(table, f"{table} is not a mapping; allowed fields: {', '.join(allowed)}")
        advice = ""
        for key in table.keys:
            if key in allowed:
                advice = f"; if it belongs to '{key}', indent its line" if table[key].value is None else ""
            elif key in homes:
                self.reject_key(table[key], f"this is {homes[key]}.{key}: indent it below `{homes[key]}:`")
            else:
                self.reject_key(table[key], f"unknown field{advice}{hint(key, allowed)}")
        return self.read_all(table, allowed)

    def require(self, table: YamlNode, key: str, advice: str) -> None:
        """Record an error if `key` is missing."""
        if key not in table.keys:
            self.reject(table[key], f"missing; {advice}")

    def read[T](self, node: YamlNode, reader: Reader[T]) -> T | None:
        """Return the value of a node. If it is invalid, record the error and return None."""
        try:
            return reader(node)
        except InvalidValue as error:
            self.reject(node, str(error))
            return None

    def read_all(self, table: YamlNode, readers: Readers) -> dict[str, Any]:
        """Return the valid values of all keys that have a reader."""
        values = {}
        for key in table.keys:
            if reader := readers.get(key):
                values[key] = self.read(table[key], reader)
        return {key: value for key, value in values.items() if value is not None}

    def plugin_name(self, name: str, node: YamlNode) -> str:
        """Make the path in a plugin's name absolute."""
        return resolve_path(name, self.home(node))

    def home(self, node: YamlNode) -> Path:
        """Return the base for a node's relative paths: `base`, or "." if the node came from the command line."""
        return Path() if (node.key_where or node.where).startswith("--") else self.base

    def plugin[T](
        self, build: Callable[[], T], named: YamlNode, *options: YamlNode, also: Iterable[str] = ()
    ) -> T | None:
        """Build a plugin and return it, or return None if it is unknown or refuses its options.

        `named` is the node that names the plugin. The position of a rejected setting is looked up in the `options`
        nodes. `also` lists further valid keys, for spelling suggestions.
        """
        try:
            return build()
        except SettingError as error:
            self.reject_setting(error, named, *options, also=also)
        except ScenarioError as error:  # the errors are in another file, to which this document refers
            self.problems += [problem for problem in error.problems if problem not in self.problems]
        except UsageError as error:
            self.reject_key(named, str(error))
        return None

    def reject_setting(
        self, error: SettingError, named: YamlNode, *options: YamlNode, also: Iterable[str] = ()
    ) -> None:
        """Record a setting that a plugin has rejected. See the method `plugin` for the other arguments."""
        table = next((table for table in options if table.locate(error.field) is not None), options[0])
        where = table.locate(error.field) or named.key_where or named.where
        message = f"{error}{_spelling_hint(error, options[0], also)}"
        path = table[error.field].path if error.field else table.path
        self.problems.append(Problem(where, path, message, allowed=error.allowed))


def _spelling_hint(error: SettingError, options: YamlNode, also: Iterable[str]) -> str:
    if not error.allowed:
        return ""
    key = error.field.rpartition(".")[2]
    value = options[key].value
    if isinstance(value, str) and suggest(value, error.allowed):
        return hint(value, error.allowed)
    return hint(key, (*error.allowed, *also))


def readers_of(record: type[Struct], *, without: Container[str] = ()) -> Readers:
    """Return the readers for the fields of a record, in the order of their declaration.

    A reader follows from the field's type, and from the `Range` or `Meta` in its annotation. An annotation may
    also name the reader itself. A field that holds a tuple or another record gets None.
    """
    declared = msgspec.structs.fields(record)
    return {field.encode_name: _reader_of(field.type) for field in declared if field.name not in without}


def _reader_of(annotation: Any) -> Reader[Any] | None:
    kind = annotation
    constraint: Range | Meta | Reader[Any] | None = None
    if get_origin(annotation) is Annotated:
        kind, constraint = get_args(annotation)
    if isinstance(kind, UnionType):  # `X | None`. A file expresses None by omitting the field.
        kind, _ = get_args(kind)
    if isinstance(constraint, Range):
        return of_type(
            Annotated[kind, Meta(ge=constraint.least), Meta(gt=constraint.above, le=constraint.most)]
        )
    if isinstance(constraint, Meta):
        return of_type(Annotated[kind, constraint])
    if isinstance(kind, enum.EnumType):
        return choice(*kind)
    by_type: Mapping[type, Reader[Any]] = {str: text, bool: flag, Mapping: mapping}
    return constraint or by_type.get(get_origin(kind) or kind)


def text(node: YamlNode) -> str:
    """Read text that is not empty."""
    if isinstance(node.value, str) and node.value.strip():
        return node.value.strip()
    if node.value is None:
        raise InvalidValue(
            "the value is empty; if it begins with #, which starts a comment, put it in quotes"
        )
    advice = "; put it in quotes" if isinstance(node.value, int | float) else ""
    raise InvalidValue(f"{node} is not text{advice}")


def name(node: YamlNode) -> str:
    """Read a name that is safe as the name of a directory."""
    value = text(node)
    if not _NAME.fullmatch(value):
        raise InvalidValue(
            f"'{value}' cannot name a directory; allowed: letters, digits, '.', '_' and '-', "
            f"beginning with a letter or a digit, at most {LONGEST_NAME} characters"
        )
    return value


def of_type(declared: Any, allowed: str = "") -> Reader[Any]:
    """Return a reader for the type `declared`. If given, `allowed` describes the valid values in errors."""

    def read(node: YamlNode) -> Any:
        if isinstance(node.value, str) and _NUMBER.fullmatch(node.value) and "number" in allowed_by(declared):
            raise InvalidValue(f"{node} is text; write the number without quotes")
        try:
            value = interpret(node.path.rpartition(".")[2], node.plain(), declared)
        except ValueError as error:
            raise InvalidValue(str(error)) from None
        try:
            return msgspec.convert(value, declared)
        except msgspec.ValidationError:
            raise InvalidValue(f"{node} is not allowed; allowed: {allowed or allowed_by(declared)}") from None

    return read


flag: Reader[bool] = of_type(bool, "true, false")


def integer(low: int, high: int) -> Reader[int]:
    """Return a reader of whole numbers from `low` to `high`."""
    return of_type(Annotated[int, Meta(ge=low, le=high)])


def number(*, least: float | None = None, above: float | None = None, most: float = 1e6) -> Reader[float]:
    """Return a reader of numbers up to `most`, with an inclusive or an exclusive lower bound."""
    return of_type(Annotated[float, Meta(ge=least), Meta(gt=above, le=most)])


def choice[T](*allowed: T) -> Reader[T]:
    """Return a reader of a fixed set of whole numbers or enum members."""

    def read(node: YamlNode) -> T:
        if type(node.value) in (int, str) and node.value in allowed:
            return allowed[allowed.index(node.value)]
        spelling = node.value if isinstance(node.value, str) else ""
        raise InvalidValue(f"{node} is not known{hint(spelling, map(str, allowed))}")

    return read


def address(node: YamlNode) -> str:
    """Read an IP address."""
    try:
        return str(ipaddress.ip_address(text(node)))
    except ValueError:
        raise InvalidValue(f"{node} is not an IP address") from None


def absolute(node: YamlNode) -> str:
    """Read the absolute path of a directory other than the root."""
    value = text(node)
    if not value.startswith("/") or value.strip("/") == "" or ".." in value.split("/"):
        raise InvalidValue(f"'{value}' is not allowed; allowed: the full path of a directory, without '..'")
    return value.rstrip("/")


def mapping(node: YamlNode) -> dict[str, Any]:
    """Read a mapping with any keys and values. An empty value counts as an empty mapping."""
    if not isinstance(node.value, dict | None):
        raise InvalidValue(f"{node} is not a mapping of names to values")
    return node.plain() or {}
