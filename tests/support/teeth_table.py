"""Writes the result of a self-test into docs/teeth.md, for `make teeth`.

acked selftest --json | python tests/support/teeth_table.py PAGE
"""

import sys
from collections.abc import Iterator
from pathlib import Path

import msgspec

from harness.search.selftest import SelfTest
from harness.text import plural

_HEAD = (
    "| bug | way | what the store does wrong | found by | seeds | seconds | faults | operations |",
    "| --- | ---: | --- | --- | ---: | ---: | ---: | ---: |",
)
_END = "<!-- end -->"


def write(page: Path, printed: bytes) -> None:
    """Put the table into the page. Exits with a message if the self-test did not print a complete result."""
    try:
        result = msgspec.json.decode(printed, type=SelfTest)
    except msgspec.DecodeError:
        sys.exit(f"the self-test gave no result, so {page} is left as it was")
    if result.interrupted:
        sys.exit(f"the self-test was interrupted, so {page} is left as it was")
    page.write_text(placed(page.read_text("utf-8"), result.machines, table(result)), "utf-8")


def table(result: SelfTest) -> str:
    """Return the table of the bugs, followed by the results of the canary and the correct store."""
    return "\n".join((*_HEAD, *_rows(result), "", *_summary(result))) + "\n"


def placed(text: str, kind: str, content: str) -> str:
    """Insert `content` into a document, and return the new text.

    The content replaces the text between the lines `<!-- acked selftest --machines KIND -->` and `<!-- end -->`.
    If the document lacks these lines, the content is added at its end, between such lines.
    """
    begin = f"<!-- acked selftest --machines {kind} -->"
    before, _, rest = text.partition(begin)
    after = rest.partition(_END)[2] or "\n"
    return f"{before}{begin}\n\n{content}\n{_END}{after}"


def _rows(result: SelfTest) -> Iterator[str]:
    for hunt in result.bugs:
        figures = (hunt.seeds, f"{hunt.seconds:.1f}", hunt.faults, hunt.operations)
        yield _row(f"`{hunt.name}`", hunt.way, hunt.summary, hunt.checker or "**not found**", *figures)
    for each in result.waiting:
        yield _row(f"`{each.name}`", each.way, each.summary, f"waits for `{each.fault}`", "", "", "", "")


def _row(*cells: object) -> str:
    return f"| {' | '.join('-' if cell is None else str(cell) for cell in cells)} |"


def _summary(result: SelfTest) -> Iterator[str]:
    waiting = f"; {len(result.waiting)} wait for a fault" if result.waiting else ""
    yield f"{result.found} of {plural(result.wanted, 'bug')} found{waiting}."
    if canary := result.canary:
        found = "not found" if canary.seed is None else "**found**"
        yield f"The canary, which has no bug: {found} in {plural(canary.seeds, 'run')}."
    if silence := result.silence:
        accused = plural(len(silence.accused), "accusation")
        yield (
            f"The correct store: {accused} in {plural(silence.seeds, 'run')} of {silence.run_s:.0f} s together; "
            f"{silence.holds} held, {silence.inconclusive} were inconclusive, {len(silence.errors)} failed."
        )


if __name__ == "__main__":
    write(Path(sys.argv[1]), sys.stdin.buffer.read())
