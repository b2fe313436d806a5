"""Decorators for dataclasses that are read-only for the type checker but not frozen at run time.

A truly frozen dataclass takes three times as long to create, and a node creates several for each message.
"""

from dataclasses import dataclass
from typing import TypeVar, dataclass_transform

T = TypeVar("T")


@dataclass_transform(frozen_default=True)
def readonly(kind: type[T]) -> type[T]:
    """Make a read-only dataclass with slots."""
    return dataclass(slots=True, unsafe_hash=True)(kind)


@dataclass_transform(frozen_default=True, kw_only_default=True)
def readonly_keywords(kind: type[T]) -> type[T]:
    """Make a read-only, keyword-only dataclass with slots."""
    return dataclass(slots=True, kw_only=True, unsafe_hash=True)(kind)
