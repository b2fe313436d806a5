"""Writes the result of a self-test into docs/explanation/planted-bugs.md, for `make -C docs planted-bugs`.

python -m tests.support.campaigns.planted_bugs --json | python -m tests.support.pages.planted_bugs PAGE
"""

import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

import msgspec

from harness.record.batch_result import Omission, TestCaseState
from harness.text import plural
from tests.support.campaigns.planted_bugs import CANARY, CORRECT, SelfTest
from tests.support.pages.marked_parts import replace_part

_HEAD = ("| Checker | Bugs (number of seeds tried) |", "| --- | --- |")


def write(page: Path, printed: bytes) -> None:
    """Put the table into the page. Exits with a message if the self-test did not print a complete result."""
    try:
        result = msgspec.json.decode(printed, type=SelfTest)
    except msgspec.DecodeError:
        sys.exit(f"the self-test gave no result, so {page} is left as it was")
    if (
        result.interrupted
        or result.gaps
        or any(test_case.omission is Omission.UNFINISHED for test_case in result.test_cases)
    ):
        sys.exit(f"the self-test did not finish, so {page} is left as it was")
    mark = f"make planted-bugs: {result.backend}"
    page.write_text(replace_part(page.read_text("utf-8"), mark, table(result)), "utf-8")


def table(result: SelfTest) -> str:
    """Return the table of the bugs, followed by the results of the canary and the correct store."""
    return "\n".join((*_HEAD, *_rows(result), "", *_summary(result))) + "\n"


def _rows(result: SelfTest) -> Iterator[str]:
    rows = defaultdict(list)
    for hunt in sorted(result.bugs, key=lambda hunt: (hunt.needs or "", not hunt.checker, hunt.checker)):
        if hunt.needs:
            rows[f"requires `{hunt.needs}`"].append(hunt.name)
        else:
            rows[hunt.checker or "**not found**"].append(f"{hunt.name} ({hunt.seeds})")
    return (f"| {checker} | {', '.join(bugs)} |" for checker, bugs in rows.items())


def _summary(result: SelfTest) -> Iterator[str]:
    waiting = sum(bool(hunt.needs) for hunt in result.bugs)
    found = f"Fuzzing found {result.found} of {plural(len(result.bugs) - waiting, 'bug')}."
    yield f"{found} The backend lacked the faults for {waiting} more." if waiting else found
    titles = {CANARY: "the canary", CORRECT: "the correct store"}
    for test_case in (each for each in result.test_cases if each.name in titles):
        runs = f"{test_case.alike} of {plural(test_case.runs, 'run')}"
        detail = f", with a retry in {runs}" if test_case.state is TestCaseState.FLAKY else f" in {runs}"
        yield f"The result for {titles[test_case.name]} was *{test_case.state.verdict}*{detail}."


if __name__ == "__main__":
    write(Path(sys.argv[1]), sys.stdin.buffer.read())
