"""Reads the verifier's inputs: the history file, and the fields of a certificate."""

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any, TypeVar

NEVER = float("inf")

T = TypeVar("T")

_TYPE_NAMES = {int: "a whole number", str: "a text", list: "a list", dict: "a mapping"}


class Refused(Exception):
    """The certificate is wrong, or an input is damaged. The message says where and why."""


@dataclass(slots=True)
class RawCall:
    """An operation. `return_ns` is NEVER if the outcome is unknown."""

    id: int
    process: int
    f: str
    args: list[Any]
    node: str | None
    call_ns: int
    return_ns: float = NEVER
    outcome: str = "info"
    value: Any = None

    @property
    def happened(self) -> bool:
        """Whether the operation was acknowledged."""
        return self.outcome == "ok"


@dataclass(frozen=True)
class RawHistory:
    """All operations by id."""

    calls: dict[int, RawCall]

    def __getitem__(self, id: Any) -> RawCall:
        """Return an operation. Raises Refused for an unknown id."""
        if isinstance(id, bool) or not isinstance(id, int) or id not in self.calls:
            raise Refused(f"the history has no operation {id!r}")
        return self.calls[id]

    @cached_property
    def by_key(self) -> dict[str, list[RawCall]]:
        """The operations on each key, by the key's `text`. A transaction is listed under each of its keys."""
        found: dict[str, list[RawCall]] = {}
        for call in self:
            keys = [micro[1] for micro in call.args[0]] if call.f == "txn" else call.args[:1]
            for key in set(map(text, keys)):
                found.setdefault(key, []).append(call)
        return found

    def __iter__(self) -> Iterator[RawCall]:
        return iter(self.calls.values())


def read_history(path: Path) -> RawHistory:
    """Read a `history.jsonl`, ignoring an incomplete last line. Raises Refused for any other damage."""
    returned: set[int] = set()
    calls: dict[int, RawCall] = {}
    try:
        with path.open("rb") as file:
            for number, raw in enumerate(file, start=1):
                if not raw.endswith(b"\n"):
                    break
                line = json.loads(raw)
                if number > 1:
                    _add(line, calls, returned)
                elif line["format"] != "acked-history":
                    raise ValueError("this is not a history")
    except OSError as error:
        raise Refused(f"{path}: {error.strerror or error}") from error
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
        why = error if type(error) is ValueError else "it is not in the format of history.jsonl"
        raise Refused(f"{path}:{number}: damaged line: {why}") from error
    return RawHistory(calls)


def _add(line: dict[str, Any], calls: dict[int, RawCall], returned: set[int]) -> None:
    id = line["id"]
    if "return" not in line:
        if id in calls:
            raise ValueError("a second call")
        calls[id] = RawCall(
            id, line["process"], line["f"], line.get("args", []), line.get("node"), line["call"]
        )
        return
    if id in returned:
        raise ValueError("a second return")
    returned.add(id)
    call = calls[id]
    call.outcome, call.value = line.get("outcome", "info"), line.get("value")
    call.node = line.get("node") or call.node
    call.return_ns = NEVER if call.outcome == "info" else line["return"]


def field(claim: Any, name: str, kind: type[T]) -> T:
    """Return a field of a certificate. Raises Refused if it is missing or has another type."""
    if not isinstance(claim, Mapping):
        raise Refused(f"expected a mapping with {name!r}, not {claim!r}")
    value = claim.get(name)
    if not isinstance(value, kind) or (isinstance(value, bool) and kind is int):
        raise Refused(f"{name} must be {_TYPE_NAMES[kind]}, not {value!r}")
    return value


def text(value: Any) -> str:
    """Return the canonical JSON of a value, for comparisons in which `true` must differ from `1`."""
    return json.dumps(value, sort_keys=True)
