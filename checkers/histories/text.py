"""Formats operations, examples and quantiles for the results of history checkers."""

from collections.abc import Iterable, Mapping, Sequence
from itertools import islice
from typing import Any

import numpy as np
from msgspec import UNSET, UnsetType

from checkers.arrays import Ints
from checkers.evidence.text import at
from harness.api import Diagnosis, Finding, StoryStep, Verdict, decisive
from harness.api.diagnosis import in_order
from harness.history.history import OUTCOMES, History
from harness.text import quoted, shorten

EXAMPLES = 5
"""The number of examples in one finding."""

QUANTILES = (0.0, 0.5, 0.95, 0.99, 1.0)

Case = tuple[str, str, Sequence[int]]
"""An example, the rest of a sentence about an operation, and the rows of a story that ends with that operation."""

LONG = 120
"""A longer value or message loses its end."""

_MANY = 64


def shown(value: Any) -> str:
    """Return a value as text, shortened if it is long."""
    return shorten(quoted(value) if isinstance(value, str) else repr(value), LONG)


def describe(history: History, row: int) -> str:
    """Describe an operation: who did what, when, and with which outcome. A negative id marks initial contents."""
    if history.id[row] < 0:
        return f"{_call(history, row)}, before the test"
    place, returned = int(history.node[row]), int(history.return_ns[row])
    node = f" on {history.values.texts[place]}" if place >= 0 else ""
    until = "never" if returned < 0 else moment(history, returned)
    return _told(history, row, f"{node}, {moment(history, int(history.call_ns[row]))} to {until}:")


def moment(history: History, time_ns: int) -> str:
    """Return a time as text, or a line number if the history has no times."""
    if time_ns < 0:
        return "the beginning"
    return at(time_ns) if history.timed else f"line {time_ns}"


def with_examples(
    verdict: Verdict,
    title: str,
    examples: Iterable[str],
    total: int,
    diagnosis: Diagnosis | UnsetType = UNSET,
) -> list[Finding]:
    """Return one finding that lists the first of `total` examples, or no finding if there are none."""
    lines = list(islice(examples, EXAMPLES))
    if total > len(lines):
        lines.append(f"and {total - len(lines)} more")
    explained = diagnosis if verdict is Verdict.VIOLATED else UNSET
    return [Finding(verdict=verdict, title=title, lines=tuple(lines), diagnosis=explained)] if total else []


def with_story(
    history: History,
    clause: str,
    title: str,
    cases: Iterable[Case],
    total: int,
    *,
    headline: str = "",
    wrong: Sequence[int] | Ints = (),
    verdict: Verdict = Verdict.VIOLATED,
    **links: Any,
) -> list[Finding]:
    """Do what `with_examples` does, with a diagnosis that tells the first case under `headline` or `title`.

    `wrong` has the rows of all operations that went wrong. With the clause "lost", these are the lost writes.
    `links` are the fields of the diagnosis that connect it with other causes.
    """
    first = list(islice(cases, EXAMPLES))
    if not first:
        return []
    _, what, (*before, row) = first[0]
    answered_ns, who = int(history.return_ns[row]), f"operation {history.id[row]}"
    call = f"process {history.process[row]} calls {who}: {_call(history, row)}"
    steps = [_step(history, each) for each in before if each >= 0]
    steps.append(StoryStep(max(0, int(history.call_ns[row])), call))
    steps.append(decisive(max(0, answered_ns), f"{who} {what}"))
    diagnosis = Diagnosis(
        clause=clause,
        title=headline or title,
        sentence=f"At {moment(history, answered_ns)} {who} {what}.",
        steps=in_order(steps),
        operations=history.id[[*wrong] if clause == "lost" else [row, *wrong]].tolist(),
        lost=clause == "lost",
        **links,
    )
    return with_examples(verdict, title, (example for example, _, _ in first), total, diagnosis)


def _step(history: History, row: int) -> StoryStep:
    if history.id[row] < 0:
        return StoryStep(0, describe(history, row))
    return StoryStep(int(max(history.call_ns[row], history.return_ns[row])), _told(history, row, ","))


def _told(history: History, row: int, between: str) -> str:
    """Return who called an operation, then `between`, then the call and its outcome."""
    answer = f" {_cell(history, int(history.value[row]))}" if history.value[row] >= 0 else ""
    who = f"operation {history.id[row]} of process {history.process[row]}"
    return f"{who}{between} {_call(history, row)}: {OUTCOMES[int(history.outcome[row])]}{answer}"


def _call(history: History, row: int) -> str:
    first = int(history.args[row])
    args = [_cell(history, cell) for cell in range(first, first + int(history.arity[row]))]
    return " ".join((history.names[int(history.f[row])], *args))


def _cell(history: History, cell: int) -> str:
    """Return a value as text, or only the size of a large collection."""
    size = int(history.values.size[cell])
    return f"({size} values)" if size > _MANY else shown(history.values.get(cell))


def quantiles_s(durations_ns: Ints) -> Mapping[str, float]:
    """Return quantiles of the durations in seconds, by name ("0.5"). No durations give no quantiles."""
    if not len(durations_ns):
        return {}
    found = np.quantile(durations_ns, QUANTILES, method="higher")
    return {f"{at:g}": float(each) / 1e9 for at, each in zip(QUANTILES, found, strict=True)}
