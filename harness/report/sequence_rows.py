"""The wording of the rows of a sequence chart: operations, what nodes reported, and faults."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from functools import reduce
from operator import and_
from typing import Any, Final, TypeGuard

from msgspec import Struct

from harness.api.episode import Episode
from harness.api.events import NodeEvent
from harness.api.observer import StatusSample
from harness.api.system import Role
from harness.api.workload import Workload, is_final_read
from harness.history.operation import Operation, Outcome
from harness.report import node_events
from harness.text import brief

CLIENTS: Final = "clients"
MOST_VALUES: Final = 12
"""A row shows at most this many values of a read."""


class Row(Struct, frozen=True, kw_only=True):
    """An event in the column `who`, or across all columns if `who` is None.

    `kind` is the CSS class: `call`, `ok`, `fail`, `info`, `lost`, `wrong`, `read`, `fault`, `decisive`, or for
    node events `routine` or `major`. `marks` point out the row's part in a violation.
    """

    at_ns: int
    who: str | None
    kind: str
    text: str
    operation: int | None = None
    episode: int | None = None
    """The episode that starts or ends in this row."""
    marks: tuple[str, ...] = ()


def operations(history: Iterable[Operation], workload: Workload, stopped_ns: int | None) -> Iterator[Row]:
    """Yield the rows of calls and responses. A call and its response share the operation's id."""
    final: list[Operation] = []
    others: list[Operation] = []
    for operation in history:
        last = stopped_ns is not None and is_final_read(operation, node=operation.node, stopped_ns=stopped_ns)
        (final if last else others).append(operation)
    others.sort(key=lambda operation: operation.call_ns)
    for operation in others:
        number = operation.id
        name = f"{number} (the harness)" if operation.process < 0 else f"{number}"
        text = f"→ {name}: {operation.f} {' '.join(map(_argument, operation.args))}"
        yield Row(at_ns=operation.call_ns, who=CLIENTS, kind="call", text=brief(text), operation=number)
        if operation.return_ns is not None:
            text = f"← {number}: {_response(operation, workload)}"
            yield Row(
                at_ns=operation.return_ns,
                who=CLIENTS,
                kind=str(operation.outcome),
                text=brief(text),
                operation=number,
            )
    yield from _final_reads(final, workload)


def _final_reads(reads: Sequence[Operation], workload: Workload) -> Iterator[Row]:
    """Yield each node's final state. If the nodes share many values, the rows only count those values."""
    seen: dict[str, Counter[str]] = {}
    at_ns: dict[str, int] = {}
    for read in reads:
        assert read.node is not None, "a final read asks one node"
        seen.setdefault(read.node, Counter()).update(f"{key}={value}" for key, value in workload.sees(read))
        at_ns[read.node] = read.return_ns or read.call_ns
    shared = reduce(and_, seen.values()) if len(seen) > 1 else Counter()
    if shared.total() <= MOST_VALUES:
        shared = Counter()
    for node, values in seen.items():
        own = list((values - shared).elements())
        parts = [f"{shared.total()} values common to all"] if shared else []
        parts += own[:MOST_VALUES]
        parts += [f"{len(own) - MOST_VALUES} more"] if len(own) > MOST_VALUES else []
        text = f"final read: {', '.join(parts) or 'nothing'}"
        yield Row(at_ns=at_ns[node], who=node, kind="read", text=brief(text))


def _response(operation: Operation, workload: Workload) -> str:
    match operation.outcome:
        case Outcome.OK:
            index = (operation.epoch, operation.offset)
            where = "" if None in index else " {}:{}".format(*index)
            value = _value(operation, blind=bool(workload.writes(operation)))
            shown = f" = {value}" if value else ""
            degraded = ", degraded" if operation.degraded else ""
            return f"{operation.f} ok, {operation.node}{where}{degraded}{shown}"
        case Outcome.FAIL:
            return f"{operation.f} refused"
        case Outcome.INFO:
            return f"{operation.f} unknown"


def _value(operation: Operation, *, blind: bool) -> str:
    """Format the value of a response: only the reads of a transaction, and "" for a plain write."""
    value, asked = operation.value, operation.args[0] if operation.args else None
    if value is None and blind:
        return ""
    if _is_transaction(asked) and _is_transaction(value) and len(asked) == len(value):
        read = [step for step, before in zip(value, asked, strict=True) if before[-1] is None]
        return "; ".join(" ".join((*map(str, step[:-1]), _short(step[-1]))) for step in read)
    if _is_key_list(asked) and isinstance(value, list | tuple) and len(asked) == len(value):
        return "; ".join(f"{key} {_short(each)}" for key, each in zip(asked, value, strict=True))
    return _short(value)


def _short(value: Any) -> str:
    """Format a value, without the middle of a long list."""
    if not isinstance(value, list | tuple) or len(value) <= MOST_VALUES:
        return str(value)
    half = MOST_VALUES // 2
    ends = [*map(str, value[:half]), f"… {len(value) - 2 * half} more …", *map(str, value[-half:])]
    return f"[{', '.join(ends)}]"


def _argument(argument: Any) -> str:
    """Format the argument of a call."""
    if _is_transaction(argument):
        return "; ".join(" ".join(str(part) for part in step if part is not None) for step in argument)
    return ", ".join(argument) if _is_key_list(argument) else _short(argument)


def _is_key_list(value: Any) -> TypeGuard[Sequence[str]]:
    return isinstance(value, list | tuple) and bool(value) and all(isinstance(part, str) for part in value)


def _is_transaction(value: Any) -> TypeGuard[Sequence[Sequence[Any]]]:
    """Return whether the value is a transaction, which is a list of lists."""
    return (
        isinstance(value, list | tuple)
        and bool(value)
        and all(isinstance(step, list | tuple) and bool(step) for step in value)
    )


def node_rows(events: Iterable[NodeEvent]) -> Iterator[Row]:
    """Yield the rows of node events."""
    for event in events:
        if text := node_events.describe(event):
            kind = "routine" if node_events.is_routine(event) else "major"
            yield Row(at_ns=event.at_ns, who=event.node, kind=kind, text=brief(text))


def role_changes(samples: Iterable[StatusSample]) -> Iterator[Row]:
    """Yield a row whenever a node's status shows another role."""
    latest: dict[str, str] = {}
    for sample in samples:
        text = f"answers as {sample.role}" if sample.role else "does not answer"
        if latest.get(sample.node) != text:
            latest[sample.node] = text
            kind = "major" if sample.role is Role.PRIMARY else "routine"
            yield Row(at_ns=sample.at_ns, who=sample.node, kind=kind, text=text)


def faults(episodes: Iterable[Episode]) -> Iterator[Row]:
    """Yield the start and the end of each fault. A fault starts when its injection begins."""
    for episode in episodes:
        what = f"{episode.fault} {', '.join(episode.aimed_at)}".rstrip()
        yield Row(at_ns=episode.from_ns, who=None, kind="fault", text=what, episode=episode.id)
        if episode.healing_ns is not None:
            yield Row(
                at_ns=episode.healing_ns, who=None, kind="fault", text=f"end of {what}", episode=episode.id
            )
