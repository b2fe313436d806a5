"""Expectations: what a scenario's `expect` requires beyond the usual checks."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Protocol, runtime_checkable

from msgspec import Struct

from harness.api.checker import CheckResult, RecordedRun
from harness.api.diagnosis import Diagnosis
from harness.verdict import Verdict

Results = Sequence[CheckResult]


class Answer(Struct, frozen=True, kw_only=True):
    """The verdict on one expectation, a one-line observation, and the evidence."""

    verdict: Verdict
    seen: str
    lines: tuple[str, ...] = ()
    figures: Mapping[str, float] = {}
    diagnosis: Diagnosis | None = None
    """The cause, if the expectation knows more than `seen` and `lines` say."""


@runtime_checkable
class OfEpisode(Protocol):
    """A parsed value that refers to one episode."""

    @property
    def episode(self) -> str:
        """The `as` name or the fault of the episode. The scenario parser refuses an unknown name."""


class Expectation(Struct, frozen=True, kw_only=True):
    """Parses and judges one entry of `expect`.

    `read` takes the entry's name and value, and may raise SettingError. `answer` takes the result of `read`, the
    run, and the results of the checkers.
    """

    read: Callable[[str, Any], Any]
    answer: Callable[[Any, RecordedRun, Results], Answer]


def met(seen: str, *lines: str, **figures: float) -> Answer:
    """Return the answer for an expectation that was met."""
    return Answer(verdict=Verdict.HOLDS, seen=seen, lines=lines, figures=figures)


def not_shown(seen: str, *lines: str, **figures: float) -> Answer:
    """Return the answer for a run that did not produce the expected situation, and so proves nothing."""
    return Answer(verdict=Verdict.INCONCLUSIVE, seen=seen, lines=lines, figures=figures)


def broken(seen: str, *lines: str, **figures: float) -> Answer:
    """Return the answer for a broken promise."""
    return Answer(verdict=Verdict.VIOLATED, seen=seen, lines=lines, figures=figures)
