"""The progress lines of a batch."""

import io
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from harness.api.injection import Effect, Injection
from harness.batch.record.test_case import Kind
from harness.cli.display import Display, LiveView
from harness.cli.progress import BatchProgress
from harness.record.result import FaultTally, RootCause
from harness.report.document import Section, table
from harness.verdict import Verdict
from tests.support.fakes.batch import as_kind, case, entry, planned, record


def progress(total: int, **fields: Any) -> BatchProgress:
    return BatchProgress(Path("x"), record(**fields), total=total, verbose=False)


def end(
    shown: BatchProgress,
    verdict: Verdict = Verdict.PASSED,
    *,
    fault: str | None = "kill",
    variant: str = "primary",
    seconds: float = 6.12,
    **fields: Any,
) -> None:
    run = entry("async-kill", verdict, **{"acknowledged": 812, "looked_for": 812, "lost": 0, **fields})
    run = replace(run, seconds=seconds, summary=replace(run.summary, directory="x"))
    if fault:
        run = as_kind(run, Kind.SINGLE_FAULT, scenario=fault, variant=variant)
    shown.ended(replace(planned("async-kill"), test_case=run.test_case), run, 0.0)


def test_each_finished_run_prints_one_line_with_its_statistics(capsys: pytest.CaptureFixture[str]) -> None:
    def line(*verdict: Verdict, **fields: Any) -> str:
        end(progress(12, runs=11), *verdict, **fields)
        return capsys.readouterr().err

    statistics = "passed, 812 acknowledged, 0 lost, 0 failovers"
    assert line() == f"[12/12] async × kill (primary): {statistics}, no outage, 6.1 s\n"
    assert line(fault="none", variant="").startswith("[12/12] async × none: passed, ")
    assert "no outage, the planned fault 'power-cut' did not happen, 6.1 s" in line(
        faults=FaultTally(skipped=("power-cut",))
    )
    assert line(fault=None) == f"[12/12] async-kill: {statistics}, 6.1 s\n"
    lost = line(Verdict.FAILED, lost=3, permitted=1, forbidden=2)
    assert "failed, 812 acknowledged, 3 lost (1 permitted, 2 forbidden), 0 failovers" in lost
    part = line(looked_for=500, lost=3, permitted=1, forbidden=0)
    assert "3 lost of 500 that were checked (1 permitted, 0 forbidden, 2 inconclusive)" in part
    unread = line(Verdict.INCONCLUSIVE, looked_for=0, lost=None)
    assert "812 acknowledged, losses not checked, 0 failovers" in unread
    assert line(Verdict.INCONCLUSIVE, skipped="no root").endswith("(primary): not run: no root\n")
    assert line(Verdict.ERROR, error="boom").endswith("(primary): error: boom\n")
    switchover = Injection(
        id=0, fault="switchover", targets=("n2",), effects=(Effect.SWITCHED_OVER,), from_ns=0
    )
    assert "failover" not in line(injections=(switchover,))


def test_a_reason_is_spelled_out_once(capsys: pytest.CaptureFixture[str]) -> None:
    shown = progress(3)
    for why in ("no root", "no loop device", "no root"):
        end(shown, Verdict.INCONCLUSIVE, skipped=why)
    reasons = [line.partition("not run: ")[2] for line in capsys.readouterr().err.splitlines()]
    assert reasons == ["no root", "no loop device", "see [1/3]"]


def test_a_line_says_the_time_left_if_that_is_over_a_minute(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    now_s = 0
    monkeypatch.setattr("time.monotonic", lambda: now_s)
    shown = progress(8)
    for _ in range(8):
        shown.started(planned("async-kill"))
        now_s += 60
        end(shown, seconds=60)
    ends = [line.partition("; ")[2] for line in capsys.readouterr().err.splitlines()]
    assert ends == ["", *(f"about {minutes} min left" for minutes in (6, 5, 4, 3, 2)), "", ""]


def test_a_large_batch_logs_only_its_count_and_its_problems(capsys: pytest.CaptureFixture[str]) -> None:
    shown = progress(100)
    for verdict in (Verdict.PASSED, Verdict.PASSED, Verdict.FAILED, Verdict.PASSED):
        end(shown, verdict)
    count, problem = capsys.readouterr().err.splitlines()
    assert count.startswith("1 of 100 runs done") and problem.startswith("[3/100] ")


def terminal(monkeypatch: pytest.MonkeyPatch) -> io.StringIO:
    screen = io.StringIO()
    screen.isatty = lambda: True
    monkeypatch.setattr("sys.stdout", screen)
    monkeypatch.setattr("sys.stderr", screen)
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("COLUMNS", "200")
    return screen


@pytest.mark.parametrize("no_color", ["", "1"])
def test_no_color_turns_off_all_styles(monkeypatch: pytest.MonkeyPatch, no_color: str) -> None:
    screen = terminal(monkeypatch)
    monkeypatch.setenv("NO_COLOR", no_color)
    end(progress(1), Verdict.FAILED)
    assert ("\x1b" in screen.getvalue()) == (not no_color)


def test_a_terminal_shows_lines_tables_and_the_status_literally(monkeypatch: pytest.MonkeyPatch) -> None:
    screen = terminal(monkeypatch)
    nasty = "[bold]not markup[/bold] [/] {x}\x1b[2J"
    shown = progress(1)
    with shown.show():
        end(shown, Verdict.ERROR, error=f"line {nasty}")
    with Display(stderr=False) as display:
        display.show([Section("title", [table("title", [{"a": f"test case {nasty}", "b": "c"}])])])
        display.follow(lambda: LiveView(screen=[f"status {nasty}"]))
    for place in ("line", "test case", "status"):
        assert f"{place} [bold]not markup[/bold] [/] {{x}}\\x1b[2J" in screen.getvalue()


def test_a_terminal_shows_the_matrix_as_it_fills_in(monkeypatch: pytest.MonkeyPatch) -> None:
    screen = terminal(monkeypatch)
    positions = [(row, mode) for row in ("kill", "pause", "partition") for mode in ("async", "semi_sync")]
    matrix = {
        f"{mode}-{row}": case(f"{mode}-{row}", Kind.FAULT_SCENARIO, scenario=row, mode=mode)
        for row, mode in positions[:-1]
    }
    shown = progress(5, test_cases=tuple(matrix.values()))
    with shown.show():
        for name in list(matrix)[:-1]:
            shown.started(planned(name))
        for name, verdict in zip(
            matrix, (Verdict.PASSED, Verdict.FAILED, Verdict.INCONCLUSIVE), strict=False
        ):
            shown.ended(planned(name), entry(name, verdict), 0.0)
    assert """
            async semi_sync
kill       passed    FAILED
pause     inconc.   running
partition waiting         -
""" in screen.getvalue()


def test_a_failed_protocol_simulation_is_printed_at_once(capsys: pytest.CaptureFixture[str]) -> None:
    failed = as_kind(entry("protocol-simulation-1", Verdict.FAILED), Kind.PROTOCOL)
    progress(100).ended(planned("protocol-simulation-1"), failed, 0.0)
    assert capsys.readouterr().err.startswith("[1/100] protocol-simulation-1: failed")


def test_a_loss_that_fails_the_run_is_not_called_permitted(capsys: pytest.CaptureFixture[str]) -> None:
    cause = RootCause(verdict=Verdict.FAILED, checker="expectations", clause="loss", key="", title="")
    for clause, losses in (("loss", "none expected"), ("failover", "38 permitted, 0 forbidden")):
        end(progress(1), Verdict.FAILED, lost=38, permitted=38, causes=(replace(cause, clause=clause),))
        assert f"failed, 812 acknowledged, 38 lost ({losses})" in capsys.readouterr().err
