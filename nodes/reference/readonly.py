"""Decorators for dataclasses that are read-only for the type checker but not frozen at run time.

A truly frozen dataclass takes three times as long to create, and a node creates several for each message. These
classes share their methods for comparing, hashing and printing, because generating them would slow a node's start.
"""

from dataclasses import dataclass, fields
from typing import Any, TypeVar, dataclass_transform

T = TypeVar("T")


@dataclass_transform(frozen_default=True)
def readonly(kind: type[T], *, kw_only: bool = False) -> type[T]:
    """Make a read-only dataclass with slots."""
    for name, method in {"__eq__": _equal, "__hash__": _hash, "__repr__": _represent}.items():
        setattr(kind, name, method)
    return dataclass(slots=True, kw_only=kw_only, eq=False, repr=False)(kind)


@dataclass_transform(frozen_default=True, kw_only_default=True)
def readonly_keywords(kind: type[T]) -> type[T]:
    """Make a read-only, keyword-only dataclass with slots."""
    return readonly(kind, kw_only=True)


def _items(record: Any) -> tuple[tuple[str, Any], ...]:
    return tuple((field.name, getattr(record, field.name)) for field in fields(record))


def _equal(record: Any, other: Any) -> bool:
    return type(record) is type(other) and _items(record) == _items(other)


def _hash(record: Any) -> int:
    return hash(_items(record))


def _represent(record: Any) -> str:
    return f"{type(record).__qualname__}({', '.join(f'{name}={value!r}' for name, value in _items(record))})"
