"""Turns the result of a linearizability check into a `CheckResult`."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

import msgspec

from checkers.linearizability.models.formatting import either, spelled
from checkers.linearizability.objects import ObjectResults
from checkers.linearizability.records import Window
from harness.api import CheckResult, Diagnosis, Finding, StoryStep, decisive, doubt, violation
from harness.api.diagnosis import in_order
from harness.text import plural, share_of

STORIES = 5
"""At most this many violated objects get a finding of their own."""

_NOUNS = {"list-append": "list", "set": "set", "register": "register", "cas-register": "register"}

ExtraLines = Callable[[Window], Iterable[str]]


def check_result(
    checker: str,
    scope: str,
    results: ObjectResults,
    figures: Mapping[str, int],
    more: ExtraLines | None = None,
) -> CheckResult:
    """Report the failing windows and the undecided objects. `more` adds lines to a window's finding."""
    failing, told = results.windows, results.windows[:STORIES]
    violations = (
        _finding(window, more(window) if more else (), _diagnosis(failing, place, len(results.objects)))
        for place, window in enumerate(told)
    )
    return CheckResult(
        checker=checker,
        verdict=results.verdict,
        summary=f"{scope} {len(failing)} not linearizable",
        findings=(*violations, *map(doubt, results.reasons)),
        figures={**figures, "violated": len(failing)},
        anomalies=("not-linearizable",) if failing else (),
        pictures={"window": msgspec.to_builtins(list(told), enc_hook=_plain)} if told else {},
    )


def _plain(value: Any) -> Any:
    """Convert the values that only EDN has into JSON: keywords become strings, and sets become lists."""
    match value:
        case str():
            return str(value)
        case tuple():
            return list(value)
    raise NotImplementedError(f"{type(value).__name__} can't be written as JSON")


def _diagnosis(failing: Sequence[Window], place: int, objects: int) -> Diagnosis:
    """Tell one window. The last window that gets a finding also stands for those that get none."""
    window, count = failing[place], len(failing)
    own = failing[place:] if place == STORIES - 1 else [window]
    stuck = next(each for each in window.operations if each.id == window.stuck)
    others = [each for each in window.required if each is not stuck]
    involved = [
        each for each in window.operations if each is not stuck and (each.place or each.story)
    ] or others
    noun = _NOUNS.get(window.model, "object") if len({each.model for each in failing}) == 1 else "object"
    share = (
        f"the {noun}" if objects == 1 else share_of(count, objects, noun if count == objects else "object")
    )
    where = "" if window.key is None else f" on {spelled(window.key)}"
    if len(others) == 1:
        why = f"fits into no order with operation {others[0].id} ({others[0].text})"
    elif others:
        why = f"fits into no order with {len(others)} other operations"
    elif window.any_state or window.from_ns is None:
        why = "is impossible: no order of the other operations explains its result"
    else:
        before = either(window.entry_texts)
        why = f"is impossible: the state had been {before}, and no later operation explains its result"
    steps = [
        StoryStep(each.return_ns or each.call_ns, f"process {each.process}: {each.text}")
        for each in involved[-STORIES:]
    ]
    last = "; ".join(filter(None, (f"process {stuck.process}: {stuck.text}", stuck.story)))
    therefore = "therefore not linearizable"
    return Diagnosis(
        clause="one-order",
        title=f"{share} {'is' if count == 1 else 'are'} not linearizable",
        sentence=f"Operation {stuck.id}{where} ({stuck.text}) {why}.",
        steps=in_order((*steps, decisive(stuck.return_ns, last))),
        operations=[stuck.id, *(each.id for found in own for each in found.required)],
        through=[[each.id for each in found.required] for found in own],
        consequence=(len(own), f"{noun} is {therefore}", f"{noun}s are {therefore}"),
    )


def _finding(window: Window, more: Iterable[str], diagnosis: Diagnosis) -> Finding:
    entry = "any state" if window.any_state else either(window.entry_texts)
    lines = [f"before: {entry}"]
    for each in window.required:
        lines.append(f"operation {each.id} of process {each.process}: {each.text}")
        lines.extend((f"  {each.story}",) if each.story else ())
    where = "" if window.key is None else f" on {spelled(window.key)}"
    title = f"no order of {plural(len(window.required), 'operation')}{where} is possible"
    return violation(title, *lines, *more, diagnosis=diagnosis)
