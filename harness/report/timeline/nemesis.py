"""Turns the operations of a Jepsen nemesis into episodes.

A history does not say which operation ends which fault, so this module follows the names that Jepsen's own
nemeses use. The episodes are only drawn. No verdict depends on them.
"""

import re
from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Any

from msgspec.structs import replace

from harness.api.episode import Effect, Episode, Proof
from harness.history.history import NemesisEvent
from harness.history.reading import edn
from harness.history.reading.jepsen import is_fault

_ENDS = {
    "start": ("kill", "crash"),
    "restart": ("kill", "crash"),
    "resume": ("pause",),
    "unpause": ("pause",),
    "reset": ("bump", "strobe"),
    "reconnect": ("disconnect",),
}
"""The verbs that end a fault, each with the verbs that begin that fault."""

_HEALS = ("stop", "heal", "recover", "repair", "restore")
_LASTING = ("start", "kill", "crash", "pause", "partition", "isolate", "disconnect")
"""These faults last to the end of the history if nothing ends them. Others end with their own completion."""

_EFFECTS = {"kill": Effect.KILLED, "crash": Effect.KILLED, "pause": Effect.PAUSED}


def episodes(events: Sequence[NemesisEvent]) -> list[Episode]:
    """Return the faults that the nemesis injected, in order."""
    found: list[Episode] = []
    active: dict[str, list[int]] = {}  # a name stays here without a fault, so that a needless `start` is none
    names = {event.f.removeprefix(":") for event in events}
    if "kill" in names and "stop" not in names:
        active["kill"] = []
    for name, call, completion in _operations(events):
        ended = [fault for fault in active if _ends(name, fault)]
        if not ended and name in _HEALS:
            ended = [fault for fault in active if _words(fault)[0] in _LASTING]
        for fault in ended:
            for number in active[fault]:
                found[number] = replace(found[number], healing_ns=call.time_ns, until_ns=completion.time_ns)
            active[fault].clear()
        if not ended and is_fault(name):
            active.setdefault(name, []).append(len(found))
            found.append(_episode(len(found), name, call, completion))
    return found


def _operations(events: Sequence[NemesisEvent]) -> Iterator[tuple[str, NemesisEvent, NemesisEvent]]:
    """Pair each call with its completion. Jepsen writes both with the same type, and some files have only one."""
    for name, group in groupby(events, key=lambda event: event.f.removeprefix(":")):
        for call in group:
            yield name, call, next(group, call)  # noqa: B031 - consumes the completion


def _words(name: str) -> tuple[str, str]:
    verb, *subject = re.split("[-_]", name, maxsplit=1)
    return verb, "".join(subject)


def _ends(name: str, fault: str) -> bool:
    (verb, subject), (fault_verb, fault_subject) = _words(name), _words(fault)
    if verb in _HEALS:
        return subject in (fault_verb, fault_subject) if subject else fault == "start"
    return fault_verb in _ENDS.get(verb, ()) and subject == fault_subject


def _episode(number: int, name: str, call: NemesisEvent, completion: NemesisEvent) -> Episode:
    verb, subject = _words(name)
    effect, value = _EFFECTS.get(subject if verb == "start" else verb), completion.value
    targets = tuple(map(str, value)) if effect and isinstance(value, dict) else ()
    detail = call.value if call.value is not None else value
    return Episode(
        id=number,
        fault=subject if verb == "start" and subject else name,
        targets=targets,
        detail="" if detail is None else edn.write(detail),
        effects=(effect,) if effect else None,
        from_ns=call.time_ns,
        injected_ns=completion.time_ns,
        until_ns=None if verb in _LASTING else completion.time_ns,
        injected=(Proof(what="the history records it", shown=True, cut=_cut(value)),),
    )


def _cut(value: Any) -> tuple[tuple[str, str], ...]:
    """Return the links of a grudge, which maps each node to the nodes whose packets it drops."""
    match value:
        case ["isolated", dict(grudge)] if all(
            isinstance(others, list | tuple) for others in grudge.values()
        ):
            return tuple((str(other), str(node)) for node, others in grudge.items() for other in others)
    return ()
