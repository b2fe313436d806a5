"""Formats counts, durations and untrusted text for display."""

import difflib
import json
import math
import re
from collections.abc import Iterable, Mapping, Sequence
from datetime import timedelta
from typing import Final

LONGEST_WORD: Final = 48

MOST_NAMED: Final = 3
"""The number of names that a sentence usually lists before it counts the rest."""

_UNSEEN = re.compile(
    "[\x00-\x1f\x7f-\x9f\xad\u061c\u180e\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff\ufff9-\ufffb"
    "\ud800-\udfff\U000e0000-\U000e007f]"
)
"""Characters that terminals and browsers hide: control characters, direction marks and zero-width marks."""

_OPTION_OR_WORD = re.compile(r"(?P<option>--set '[^']{1,2000}')|[^ ]+")
_PADDING = re.compile(r"(\W|_)\1{7,}")

_NAME = re.compile(r"(?!(?:nil|none|true|false|nan|inf)\Z)[^\W\d][\w./:-]*", re.IGNORECASE)
"""Matches a string that needs no quotes, because it cannot be mistaken for a number or another type of value."""

_SYNONYMS = {
    "for_s": ("duration", "length", "for", "seconds", "heal_after"),
    "time_limit_s": ("duration", "length", "time", "seconds", "runtime"),
    "at_s": ("at", "start", "start_at", "start_time", "after", "delay", "time"),
    "every_s": ("interval", "period", "repeat"),
    "operation_timeout_s": ("timeout",),
    "target": ("node", "nodes", "host", "hosts", "selector"),
    "faults": ("nemesis",),
    "clients": ("concurrency", "threads", "workers"),
    "system": ("db", "database"),
    "as": ("name", "id"),
}
"""The names that other tools use for the fields of a scenario. They take precedence over similar spellings."""

_TIME_UNIT = re.compile(r"_(ms|s|secs?|seconds)$")


def plural(count: int, noun: str) -> str:
    """Return a number with its noun: "1 write", "1,200 writes"."""
    return f"{count} {noun}" if count == 1 else f"{count:,} {noun}s"


def share_of(count: int, total: int, noun: str) -> str:
    """Return a part of a total: "3 of 1,200 reads"."""
    return f"{count:,} of {plural(total, noun)}"


def lost_of(lost: int, acknowledged: int) -> str:
    """Return "237 of 632 acknowledged writes were lost"."""
    return f"{share_of(lost, acknowledged, 'acknowledged write')} {'was' if lost == 1 else 'were'} lost"


def first_few(texts: Sequence[object], most: int = MOST_NAMED) -> str:
    """Join the first `most` texts and count the rest, as in "a, b and 3 more"."""
    shown = ", ".join(map(str, texts[:most]))
    return f"{shown} and {len(texts) - most} more" if len(texts) > most else shown


def listed(texts: Sequence[str]) -> str:
    """Join texts as in a sentence: "a, b and c"."""
    *others, last = texts
    return f"{', '.join(others)} and {last}" if others else last


def by_reason(reasons: Mapping[str, str]) -> tuple[str, ...]:
    """Given a reason for each name, return a line such as "a, b: reason" for each distinct reason."""
    return tuple(
        f"{', '.join(name for name in reasons if reasons[name] == why)}: {why}"
        for why in dict.fromkeys(reasons.values())
    )


def fault_of(fault: str, targets: Sequence[str], separator: str = ", ") -> str:
    """Return a phrase such as "kill of n1, n2", or only the fault if it has no targets."""
    return f"{fault} of {separator.join(targets)}" if targets else fault


def upper_first(text: str) -> str:
    """Capitalize the first character, and leave the others unchanged."""
    return text[:1].upper() + text[1:]


def suggest(wrong: str, allowed: Iterable[str]) -> str:
    """Return "; did you mean 'x'?" with a synonym or the closest spelling, or "". Case is ignored."""
    plain = {_plain(name): name for name in allowed}
    word = _TIME_UNIT.sub("", _plain(wrong))
    synonyms = [name for name in plain if word in _SYNONYMS.get(name, ())]
    matches = synonyms or difflib.get_close_matches(_plain(wrong), plain, n=1)
    return f"; did you mean '{plain[matches[0]]}'?" if matches else ""


def quoted(text: str) -> str:
    """Quote a string, so that "17" is not mistaken for the number 17. A plain name is returned without quotes."""
    return str(text) if _NAME.fullmatch(text) else f'"{text}"'


def escape_invisible(text: str) -> str:
    """Return text as one line, with Python escapes in place of invisible characters."""
    return _UNSEEN.sub(lambda match: ascii(match[0])[1:-1], text)


def escape_json(text: str) -> str:
    """Replace the invisible characters in compact JSON text with JSON escapes."""
    return _UNSEEN.sub(lambda match: json.dumps(match[0])[1:-1], text)


def visible(value: object) -> object:
    """Escape the invisible characters of a plain `str`. Return HTML markup and all other values unchanged."""
    return escape_invisible(value) if type(value) is str else value


def brief(text: str) -> str:
    """Shorten long words, such as keys and values, and long runs of punctuation. A `--set` option stays whole."""
    if max(map(len, text.split(" "))) <= LONGEST_WORD and not _PADDING.search(text):
        return text
    return _OPTION_OR_WORD.sub(lambda match: match["option"] or _brief(match[0]), text)


def _plain(name: str) -> str:
    return name.lower().replace("-", "_").replace(" ", "_")


def _brief(word: str) -> str:
    short = _PADDING.sub("…", word)
    return short if len(short) <= LONGEST_WORD else f"{short[:23]}…{short[-4:]} ({len(word)} long)"


def duration(seconds: float) -> str:
    """Return a duration such as "7s", "3m 20s" or "2h 5m"."""
    minutes, rest = divmod(max(0, math.ceil(seconds)), 60)
    if minutes >= 60:
        return f"{minutes // 60}h {minutes % 60}m"
    return f"{minutes}m {rest}s" if minutes else f"{rest}s"


def milliseconds(value: float | None) -> str:
    """Return a time given in seconds as milliseconds, or a dash."""
    if value is None:
        return "-"
    return f"{value * 1000:.1f} ms" if value < 0.1 else f"{value * 1000:.0f} ms"


def clock(seconds: float) -> str:
    """Return a duration like 0:29:58."""
    return str(timedelta(seconds=round(max(0, seconds))))
