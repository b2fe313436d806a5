"""Lists the rules that classify losses and give verdicts, for docs/reference/rules.md."""

import inspect
import re
from collections.abc import Callable, Iterator
from types import ModuleType

from checkers.durability import black_box, by_node_events, classifier
from checkers.durability.classification import status_of
from harness.batch.conclude import verdict


def losses() -> Iterator[str]:
    """Yield the definitions of the terms and one table for each of the classifier's tables."""
    yield from ("### With node events", "", *_terms(by_node_events))
    yield from _table("All modes", {**classifier.LOG_RULES, **classifier.ELECTION_RULES})
    yield from _table("Then, in `async`", classifier.ASYNC_ELECTION_RULES)
    yield from _table("Then, in other modes", classifier.REPLICATED_ELECTION_RULES)
    yield from ("### Without node events", "", *_terms(black_box))
    yield from _table("In `async`", classifier.ASYNC_BLACK_BOX_RULES)
    yield from _table("In other modes", classifier.REPLICATED_BLACK_BOX_RULES)
    yield from _table("Without a primary", classifier.LEADERLESS_RULES)
    yield from ("### Revisions", "")
    yield from _table("Revision", classifier.REVISIONS)


def commands() -> Iterator[str]:
    """Yield the table of the rules that give the verdict of a command."""
    yield from ("| Rule | Verdict | Condition | `--fail-on` can ignore it |", "| --- | --- | --- | --- |")
    for rule, result in verdict.RULES.items():
        ignorable = "no" if rule in verdict.BINDING else "yes"
        yield f"| {_name(rule)} | {result} | {inspect.getdoc(rule)} | {'' if result == 'passed' else ignorable} |"


def _terms(module: ModuleType) -> Iterator[str]:
    """Yield the list in a module's docstring with one line for each item."""
    for item in re.findall(r"^- (.*(?:\n  .*)*)", module.__doc__, re.M):
        yield f"- {' '.join(item.split())}"
    yield ""


def _table(heading: str, rules: dict) -> Iterator[str]:
    yield from (f"| {heading} | Result | Condition |", "| --- | --- | --- |")
    yield from (
        f"| {_name(rule)} | {status_of(outcome)} | {_condition(rule)} |" for rule, outcome in rules.items()
    )
    yield ""


def _name(rule: Callable) -> str:
    return f"`{rule.__name__.replace('_', '-')}`"


def _condition(rule: Callable) -> str:
    """Return a rule's docstring without its example, but with any restriction that follows the example."""
    condition, example = " ".join(inspect.getdoc(rule).split()).split(" Example: ")
    return " ".join((condition, *re.findall(r"The rule (?:applies|does not apply) .*", example)))
