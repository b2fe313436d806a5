"""A planted bug is an edit of a system's source, together with the conditions that trigger it."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from harness.api.contract import Mode

BUG = "bug"
"""The setting that names the bug to plant."""


@dataclass(frozen=True, slots=True)
class Edit:
    """Replaces `before` with `after` in one module. `before` must occur exactly once."""

    module: str
    before: str
    after: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Where:
    """The scenarios in which a bug matters. An empty field allows any value."""

    modes: tuple[Mode, ...] = ()
    nodes: int | None = None
    settings: Mapping[str, Any] = field(default_factory=dict)
    workload: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Bug:
    """A defect to plant.

    `summary` says what the system does wrong. `needs` names the faults that trigger the bug.
    `report` is the URL of a report of the same bug in another system.
    """

    name: str
    summary: str
    edits: tuple[Edit, ...]
    where: Where = field(default_factory=Where)
    needs: tuple[str, ...] = ()
    report: str | None = None
