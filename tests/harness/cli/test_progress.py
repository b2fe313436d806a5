"""What is shown while a run or a verification gets on."""

import io
from pathlib import Path

import pytest
from msgspec.structs import replace

from harness.api.contract import Mode
from harness.cli import cells
from harness.cli.display import Display
from harness.record.result import RunResult
from harness.scenario.scenario import Scenario
from harness.verdict import Verdict
from harness.verify.matrix import Cell
from harness.verify.verification import CellResult


def done(verdict: Verdict = Verdict.HOLDS, *, fault: str | None = "kill", **fields: object) -> CellResult:
    scenario = Scenario(name="sync-kill", mode=Mode.SYNC)
    values = {"acknowledged": 812, "looked_for": 812, "lost": 0, **fields}
    result = RunResult(name="sync-kill", verdict=verdict, mode="sync", seed=1, **values)  # type: ignore[arg-type]
    cell = Cell(
        name="sync-kill", fault=fault, variant="" if fault in (None, "none") else "primary", scenario=scenario
    )
    return CellResult(cell=cell, result=result, folder=Path("x"), seconds=6.12)


def test_a_line_for_each_cell() -> None:
    line = cells.line
    assert (
        line(done(), 12, 61)
        == "[12/61] sync × kill (primary): holds, 812 acknowledged, 0 lost, 0 failovers, 6.1 s"
    )
    assert line(done(fault="none"), 1, 2).startswith("[1/2] sync × no fault: holds, ")
    assert line(done(fault=None), 1, 2).startswith("[1/2] sync-kill: holds, ")
    lost = done(Verdict.VIOLATED, lost=3, permitted=1, forbidden=2)
    assert "violated, 812 acknowledged, 3 lost (1 permitted, 2 forbidden), 0 failovers, 6.1 s" in line(
        lost, 1, 2
    )
    part = done(looked_for=500, lost=3, permitted=1, forbidden=0)
    assert "3 lost of 500 that were looked for (1 permitted, 0 forbidden, 2 unproved)" in line(part, 1, 2)
    unread = done(Verdict.INCONCLUSIVE, looked_for=0, lost=None)
    assert "812 acknowledged, losses not looked for, 0 failovers, 6.1 s" in line(unread, 1, 2)
    skipped = done(Verdict.INCONCLUSIVE, skipped="no root")
    assert line(skipped, 1, 2) == "[1/2] sync × kill (primary): inconclusive, skipped: no root"
    assert line(done(Verdict.ERROR, error="boom"), 1, 2) == "[1/2] sync × kill (primary): error: boom"


def test_a_reason_is_spelled_out_once(capsys: pytest.CaptureFixture[str]) -> None:
    progress = cells.CellProgress(Display(stderr=False))
    for number, why in enumerate(("no root", "no loop device", "no root"), 1):
        progress.ended(done(Verdict.INCONCLUSIVE, skipped=why), number, 3)
    reasons = [line.partition("skipped: ")[2] for line in capsys.readouterr().out.splitlines()]
    assert reasons == ["no root", "no loop device", "see [1/3]"]


@pytest.mark.parametrize(("jobs", "left"), [(1, ["", "12", "16", "", ""]), (2, ["", "6", "8", "", ""])])
def test_a_line_says_the_time_left_if_that_is_over_a_minute(
    jobs: int, left: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    progress = cells.CellProgress(Display(stderr=False))
    progress.ended(replace(done(Verdict.INCONCLUSIVE, skipped="no root"), seconds=0), 1, 20)
    for number, seconds in ((2, 40), (4, 80), (19, 30), (20, 30)):
        running = [replace(done().cell, name=f"{number}-{job}") for job in range(jobs if number == 2 else 1)]
        for cell in running:
            progress.started(cell)
        progress.ended(replace(done(), cell=running[0], seconds=seconds), number, 20)
    ends = [line.partition("; ")[2] for line in capsys.readouterr().out.splitlines()]
    assert ends == [minutes and f"about {minutes} min left" for minutes in left]


def show_cell(cell: CellResult) -> None:
    with Display(stderr=False) as display:
        progress = cells.CellProgress(display)
        progress.ended(cell, 1, 1)


def terminal(monkeypatch: pytest.MonkeyPatch) -> io.StringIO:
    screen = io.StringIO()
    screen.isatty = lambda: True
    monkeypatch.setattr("sys.stdout", screen)
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("COLUMNS", "200")
    return screen


def test_plain_lines_where_there_is_no_terminal(capsys: pytest.CaptureFixture[str]) -> None:
    show_cell(done())
    assert capsys.readouterr().out.splitlines() == [cells.line(done(), 1, 1)]


def test_a_terminal_shows_lines_tables_and_the_status_literally(monkeypatch: pytest.MonkeyPatch) -> None:
    screen = terminal(monkeypatch)
    nasty = "[bold]not markup[/bold] [/] {x}\x1b[2J"
    show_cell(done(Verdict.ERROR, error=f"line {nasty}"))
    with Display(stderr=False) as display:
        display.table("title", ["column"], [[f"cell {nasty}"]])
        display.status(f"status {nasty}")
    for place in ("line", "cell", "status"):
        assert f"{place} [bold]not markup[/bold] [/] {{x}}\\x1b[2J" in screen.getvalue()
