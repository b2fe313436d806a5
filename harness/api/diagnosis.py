"""What a checker knows about the cause of its findings. The judge folds findings by their diagnoses."""

from collections.abc import Iterable, Sequence

from msgspec import Struct

from harness.history.operation import Whole


class StoryStep(Struct, frozen=True):
    """One step of a short story. `at_ns` is None if the step has no time, or if its text includes the time.

    The promise broke at the `decisive` step. Only a step that tells one defect from another has a `kind`: a few
    words joined by hyphens, without node names, keys or times. The kinds of a story are its *shape*.
    """

    at_ns: Whole | None
    text: str
    kind: str = ""
    decisive: bool = False


class Diagnosis(Struct, frozen=True, kw_only=True):
    """What broke and why. All findings of a checker with the same clause and shape may share one diagnosis."""

    clause: str
    """The rule that was broken, in a few words joined by hyphens."""
    title: str
    """A headline for all these findings."""
    sentence: str = ""
    """The cause, as far as the evidence shows it."""
    steps: tuple[StoryStep, ...] = ()
    episodes: tuple[int, ...] = ()
    operations: Sequence[int] = ()
    """The ids of the operations that went wrong. The steps are about the first."""
    lost: bool = False
    """Whether the `operations` are acknowledged writes that were lost."""
    lost_ns: int | None = None
    """When the loss of the first write became certain. That may be long after the promise broke."""
    follows: tuple[str, ...] = ()
    """The causes that would explain these findings, each as "checker", "checker/clause" or a whole key."""
    through: Sequence[Sequence[int]] = ()
    """The evidence for `follows`: each group of ids must contain one of the `operations` of such a cause.

    A checker that has proved the connection itself leaves this empty.
    """
    consequence: tuple[int, str, str] | None = None
    """Replaces the title under another cause: a count, and what follows it in the singular and the plural."""


def decisive(at_ns: int | None, text: str, kind: str = "") -> StoryStep:
    """Return the step at which the promise broke."""
    return StoryStep(at_ns, text, kind, decisive=True)


def in_order(steps: Iterable[StoryStep]) -> tuple[StoryStep, ...]:
    """Sort steps by time. Steps without a time come last."""
    return tuple(sorted(steps, key=lambda step: (step.at_ns is None, step.at_ns or 0)))
