"""Formats times, nodes and offsets for findings."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence

from harness.api import Finding, Verdict

MAX_RANGES = 8
"""More ranges of offsets than this are abbreviated to the first offset, the last, and a count."""

NO_RECOVERY = "the system is expected not to recover"
NO_FINAL_STATE = "there is no final state to compare reads with"


def at(time_ns: int) -> str:
    """Return a time of a run as text: seconds since its origin."""
    return f"{time_ns / 1e9:.3f} s"


def seconds(duration_ns: int) -> str:
    """Return a duration as text, in seconds."""
    return f"{duration_ns / 1e9:.3f} s"


def names(nodes: Collection[str]) -> str:
    """Return nodes as text: "n1, n2", sorted, or "no node"."""
    return ", ".join(sorted(nodes)) or "no node"


def listed(nodes: Collection[str]) -> str:
    """Return nodes for a sentence: "n1, n2 and n3", sorted, or "no node"."""
    return " and ".join(names(nodes).rsplit(", ", 1))


def runs(entries: Iterable[tuple[int | None, int | None]]) -> str:
    """Return log entries (epoch, offset) as text, neighbours joined: "epoch 2: 4-9, 11"."""
    offsets: dict[int, set[int]] = defaultdict(set)
    for epoch, offset in entries:
        if epoch is not None and offset is not None:
            offsets[epoch].add(offset)
    return "; ".join(f"epoch {epoch}: {_joined(found)}" for epoch, found in sorted(offsets.items()))


def rest(verdict: Verdict, what: str, entries: Sequence[tuple[int | None, int | None]]) -> Finding:
    """Return one finding for all the writes that get no story of their own."""
    offsets = runs(entries)
    title = f"{len(entries)} more: {what}"
    return Finding(verdict=verdict, title=title, lines=(f"offsets of {offsets}",) if offsets else ())


def _joined(offsets: Iterable[int]) -> str:
    spans: list[list[int]] = []
    for offset in sorted(offsets):
        if spans and spans[-1][1] == offset - 1:
            spans[-1][1] = offset
        else:
            spans.append([offset, offset])
    if len(spans) > MAX_RANGES:
        count = sum(last - first + 1 for first, last in spans)
        return f"{spans[0][0]}-{spans[-1][1]}, {count} of them"
    return ", ".join(str(first) if first == last else f"{first}-{last}" for first, last in spans)
