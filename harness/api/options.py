"""Declares and validates the options that a scenario gives to a plugin.

A plugin declares its options as the fields of an `Options` subclass. `Options.read` uses msgspec to check the
values against the field types, after `interpret` has replaced words such as `yes` and `1.5h`.
"""

import functools
import re
from collections.abc import Mapping
from typing import Annotated, Any, Self

import msgspec
from msgspec import Meta, Struct, inspect

from harness import units
from harness.errors import SettingError
from harness.limits import LONGEST_RUN_S

_NOUNS = {
    inspect.BoolType: "true or false",
    inspect.IntType: "a whole number",
    inspect.FloatType: "a number",
    inspect.StrType: "a string",
    inspect.DictType: "a mapping of names to values",
    inspect.ListType: "a list",
}
_BOUNDS = {"ge": "at least", "gt": "above", "le": "at most", "lt": "below"}


HARMLESS = Meta(extra={"harmless": True})
"""Annotates an option of which no accepted value can execute code or select a file on the host.

Without `--trust`, a recorded run may set only such options, numbers, booleans, fixed choices and lists of these.
"""

_HARMLESS_TYPES = (
    inspect.BoolType,
    inspect.IntType,
    inspect.FloatType,
    inspect.NoneType,
    inspect.EnumType,
    inspect.LiteralType,
)


class Range(Struct, frozen=True, kw_only=True):
    """Annotates a numeric field of a scenario with the values that a user may write.

    Unlike `msgspec.Meta`, it does not apply to a recorded scenario, which can hold values that Acked computed.
    """

    least: float | None = None
    above: float | None = None
    """A lower bound that is itself not allowed."""
    most: float = LONGEST_RUN_S


class OptionField(Struct):
    """An option, as `acked list KIND NAME` shows it. A `default` of None means "not set"."""

    name: str
    default: Any = None
    required: bool = False
    meaning: str = ""
    allowed: tuple[str, ...] = ()


class OptionSurvey(dict[str, Any]):
    """An empty mapping that Acked passes to a plugin as its options, to record which ones it reads.

    `types` has the declared type of each option that the plugin has read with `Options.read`.
    """

    def __init__(self) -> None:
        self.fields: dict[str, OptionField] = {}
        self.types: dict[str, Any] = {}

    def is_harmless(self, name: str, value: object) -> bool:
        """Return whether the plugin has declared an option as harmless, and the value has the declared type."""
        if name not in self.types or not _is_harmless(inspect.type_info(self.types[name]), value):
            return False
        try:
            msgspec.convert(value, self.types[name])
        except msgspec.ValidationError:
            return False
        return True

    def field(self, name: str) -> OptionField:
        """Return the record of an option, and create it if necessary."""
        return self.fields.setdefault(name, OptionField(name))

    def get(self, name: str, default: Any = None) -> Any:
        """Record the default of an option, and return it."""
        self.field(name).default = msgspec.to_builtins(default, enc_hook=repr)
        return default

    def __missing__(self, name: str) -> Any:
        raise SettingError(name, f"{name} is missing")


class TypedOptions(dict[str, Any]):
    """Options as a user has typed them. `Options.read` replaces each value in it with its interpretation.

    Only the plugin knows whether `no` is a Boolean or text. Afterward, the scenario can store the plain values.
    """

    @classmethod
    def of(cls, options: Mapping[str, Any]) -> Self:
        """Return a copy of the options, in which the nested mappings have this type too."""
        return cls({name: _copy(value, cls) for name, value in options.items()})

    def plain(self) -> dict[str, Any]:
        """Return a copy that consists of ordinary mappings."""
        return {name: _copy(value, dict) for name, value in self.items()}


class Options(Struct, frozen=True):
    """The base class of a plugin's options. Each field of a subclass is one option.

    A field's type determines the allowed values. Annotate it with `msgspec.Meta` to add bounds, or a description
    for `acked list`. A field without a default is required. If the name of a numeric field ends in `_s`, `_ms`,
    `_bytes`, `_kb` or `_mb`, users may also give a value with a unit.
    """

    @classmethod
    def read(cls, given: Mapping[str, Any]) -> Self:
        """Return the options. Raises SettingError if an option is unknown, missing or has an invalid value."""
        fields = _fields(cls)
        if isinstance(given, OptionSurvey):
            given.fields.update((name, _describe(field)) for name, field in fields.items())
            given.types.update((name, field.type) for name, field in fields.items())
        for name in given:
            if name not in fields:
                raise SettingError(str(name), f"unknown option {name!r}", tuple(fields))
        for name, field in fields.items():
            if field.required and name not in given:
                raise SettingError(name, f"{name} is missing")
        values = {}
        for name, typed in given.items():
            try:
                values[name] = interpret(name, typed, fields[name].type)
            except ValueError as error:
                raise SettingError(name, f"{name} {error}") from None
        if isinstance(given, TypedOptions):
            given.update(values)
        return cls(**{fields[name].name: _convert(fields[name], value) for name, value in values.items()})


class PortOptions(Options, frozen=True):
    """The settings of a system whose users may choose its ports."""

    ports: Annotated[
        dict[str, Any], HARMLESS, Meta(description="other TCP ports for the nodes, by their names")
    ] = {}

    def chosen_ports(self, **defaults: int) -> dict[str, int]:
        """Return the TCP ports by name: `defaults`, overridden by the user's choices. Raises SettingError."""
        ports = {**defaults, **self.ports}
        for name, port in ports.items():
            if name not in defaults:
                raise SettingError("ports", f"there is no port {name!r}", tuple(defaults))
            if not is_port(port):
                raise SettingError("ports", f"{name} must be a whole number from 1 to 65535, not {port!r}")
            if list(ports.values()).count(port) > 1:
                raise SettingError("ports", f"{name} needs a port of its own, and {port} is used twice")
        return ports


def harmless_if(pattern: str) -> Meta:
    """Annotate an option whose value is `HARMLESS` only if its whole text matches a regular expression."""
    return Meta(extra={"harmless_if": pattern})


def is_port(value: object) -> bool:
    """Return whether a value is the number of a TCP port."""
    return type(value) is int and 0 < value < 1 << 16


def interpret(field: str, value: Any, declared: Any) -> Any:
    """Return the Boolean or the number that a text stands for in a field of this type, or else the value itself.

    In a field that allows any text, text is unchanged. Raises ValueError for an invalid duration or size.
    """
    if isinstance(value, dict) and any(isinstance(element, str) for element in value.values()):
        kind, _ = _unwrap(declared)
        if isinstance(kind, inspect.DictType) and not isinstance(kind.value_type, inspect.AnyType):
            return {key: _interpret(field, element, kind.value_type) for key, element in value.items()}
    return _interpret(field, value, inspect.type_info(declared)) if isinstance(value, str) else value


def allowed_by(declared: Any) -> str:
    """Describe the values of a simple type, as in "a whole number from 1 to 9". Return "" for other types."""
    kind, _ = _unwrap(declared)
    noun = _NOUNS.get(type(kind), "")
    limits = {}
    for name in _BOUNDS:
        limit = getattr(kind, name, None)
        if limit is not None:
            limits[name] = str(limit).removesuffix(".0")
    bounds = [f"{_BOUNDS[name]} {limit}" for name, limit in limits.items()]
    if isinstance(kind, inspect.IntType) and limits.keys() == {"ge", "le"}:
        return f"{noun} from {limits['ge']} to {limits['le']}"
    if "le" in limits:
        return f"{noun} {', '.join(bounds)}"
    if "ge" in limits:
        return f"{noun} of {' and '.join(bounds)}"
    if limits:
        return f"{noun} {' and '.join(bounds)}"
    return f"{noun} that is not empty" if noun and getattr(kind, "min_length", None) else noun


@functools.cache
def _fields(options: type[Options]) -> Mapping[str, msgspec.structs.FieldInfo]:
    return {field.encode_name: field for field in msgspec.structs.fields(options)}


def _interpret(field: str, value: Any, kind: inspect.Type) -> Any:
    alternatives = _alternatives(kind)
    if not isinstance(value, str) or inspect.StrType in alternatives:
        return value
    if inspect.BoolType in alternatives and units.truth(value) is not None:
        return units.truth(value)
    if alternatives - {inspect.NoneType} <= {inspect.IntType, inspect.FloatType}:
        return units.in_unit_of(field, value)
    return value


def _alternatives(kind: inspect.Type) -> set[type[inspect.Type]]:
    match kind:
        case inspect.Metadata(type=inner):
            return _alternatives(inner)
        case inspect.UnionType(types=types):
            return {alternative for inner in types for alternative in _alternatives(inner)}
    return {type(kind)}


def _copy(value: Any, mapping: type[dict[str, Any]]) -> Any:
    if isinstance(value, dict):
        return mapping({key: _copy(element, mapping) for key, element in value.items()})
    return [_copy(element, mapping) for element in value] if isinstance(value, list) else value


def _convert(field: msgspec.structs.FieldInfo, value: object) -> Any:
    try:
        return msgspec.convert(value, field.type)
    except msgspec.ValidationError as error:
        name = field.encode_name
        kind, _ = _unwrap(field.type)
        if choices := _choices(kind):
            raise SettingError(name, f"{name} cannot be {value!r}", choices) from error
        # msgspec's message contains " - at `" if the invalid value is nested in a list or a mapping.
        is_nested = " - at `" in str(error)
        expected = allowed_by(field.type)
        if is_nested or not expected:
            raise SettingError(name, f"{name} cannot be {value!r}: {error}") from error
        allowed = ("true", "false") if isinstance(kind, inspect.BoolType) else ()
        raise SettingError(name, f"{name} must be {expected}, not {value!r}", allowed) from error


def _describe(field: msgspec.structs.FieldInfo) -> OptionField:
    kind, meaning = _unwrap(field.type)
    default = None if field.default is msgspec.NODEFAULT else msgspec.to_builtins(field.default)
    return OptionField(field.encode_name, default, field.required, meaning, _choices(kind))


def _unwrap(declared: Any) -> tuple[inspect.Type, str]:
    """Return the declared type with any `| None` removed, and the description from its `Meta` annotation."""
    kind = inspect.type_info(declared)
    meaning = ""
    while True:
        match kind:
            case inspect.Metadata(type=inner, extra_json_schema=schema):
                kind = inner
                meaning = (schema or {}).get("description", meaning)
            case inspect.UnionType(types=(inner, inspect.NoneType())):
                kind = inner
            case _:
                return kind, meaning


def _is_harmless(kind: inspect.Type, value: object) -> bool:
    match kind:
        case inspect.Metadata(extra={"harmless_if": pattern}):
            return re.fullmatch(pattern, str(value)) is not None
        case inspect.Metadata(type=inner, extra=extra):
            return extra == HARMLESS.extra or _is_harmless(inner, value)
        case inspect.UnionType(types=alternatives):
            return all(_is_harmless(alternative, value) for alternative in alternatives)
        case inspect.CollectionType(item_type=item):
            return _is_harmless(item, value)
        case _:
            return isinstance(kind, _HARMLESS_TYPES)


def _choices(kind: inspect.Type) -> tuple[str, ...]:
    if isinstance(kind, inspect.EnumType):
        return tuple(str(member.value) for member in kind.cls)
    return tuple(map(str, kind.values)) if isinstance(kind, inspect.LiteralType) else ()
