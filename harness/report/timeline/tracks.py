"""The rows at the top of the timeline, and the rows of the faults among them."""

from collections import Counter
from collections.abc import Sequence

from msgspec import Struct

from harness.api.episode import Episode
from harness.text import escape_invisible

MOST_KINDS = 8
"""The most frequent kinds of fault get rows of their own. The others share the row "other"."""

MOST_ROWS_OF_A_KIND = 3


class TrackSpan(Struct, frozen=True, array_like=True):
    """A period or a moment in a row. `look` has CSS classes, and `detail` appears on hover."""

    from_ns: int
    until_ns: int
    look: str
    label: str
    detail: str = ""


class Track(Struct, frozen=True, kw_only=True):
    """One row of the kind "node", "fault" or "story". Its periods and its moments are sorted by time."""

    kind: str
    name: str
    periods: Sequence[TrackSpan] = ()
    moments: Sequence[TrackSpan] = ()


def shown(text: str, most: int = 200) -> str:
    """Return outside text as one short line without invisible characters."""
    return escape_invisible(text if len(text) <= most else f"{text[: most - 1]}…")


def of_faults(episodes: Sequence[Episode], end_ns: int) -> list[Track]:
    """Return a row for each kind of fault, and more rows where episodes of one kind overlap."""
    frequent = dict(Counter(episode.fault for episode in episodes).most_common(MOST_KINDS))
    by_kind: dict[str, list[list[TrackSpan]]] = {}
    for episode in sorted(episodes, key=lambda episode: episode.from_ns):
        rows = by_kind.setdefault(episode.fault if episode.fault in frequent else "other", [])
        if free := next((row for row in rows if row[-1].until_ns <= episode.from_ns), None):
            free.append(_band(episode, end_ns))
        elif len(rows) < MOST_ROWS_OF_A_KIND:
            rows.append([_band(episode, end_ns)])
        else:
            min(rows, key=lambda row: row[-1].until_ns).append(_band(episode, end_ns))
    return [
        Track(kind="fault", name=shown(kind), periods=row) for kind, rows in by_kind.items() for row in rows
    ]


def _band(episode: Episode, end_ns: int) -> TrackSpan:
    doubt = "" if episode.injection_proven else "(idle)" if episode.idle else "(no evidence)"
    label = " ".join(filter(None, (episode.fault, ", ".join(episode.aimed_at), doubt)))
    return TrackSpan(
        episode.from_ns,
        max(episode.from_ns, end_ns if episode.until_ns is None else episode.until_ns),
        "tl-band tl-doubted" if doubt else "tl-band",
        shown(f"{label} · {episode.detail}" if episode.detail else label),
    )
