"""Closed output streams and signals do not change the verdict of a command."""

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

import pytest

from harness.run import signals
from tests.support.effort import sample
from tests.support.fakes import cli as fake_cli

pytestmark = pytest.mark.slow

BEGIN = f"""
import atexit, os, signal, sys
sys.path.insert(0, {str(Path(__file__).parents[3])!r})
import pytest
from tests.support.fakes import cli as fake_cli
from harness import __main__
from harness.cli import command_line as cli
from harness.report import run_page as report
from harness.scenario import yaml_document
from harness.run import signals
from harness.verdict import Verdict

def kill():
    os.kill(os.getpid(), int(os.environ["NUMBER"]))

def first(action, function):
    def both(*args, **kwargs):
        action()
        return function(*args, **kwargs)
    return both

with pytest.MonkeyPatch.context() as patch:
    fake_cli.install(patch)
    fake_cli.conclude(patch, verdict=Verdict(os.environ.get("VERDICT", "passed")))
    fake_cli.behave(patch, {{}})
"""
END = "    __main__.main()\n"

PASS = ["run", "s.yaml", "--json"]
VERIFY = ["verify", "--mode", "async", "--scenario", "none", "--json"]
NOT_WRITTEN = "acked: standard output cannot be written: No space left on device\n"


@pytest.fixture(autouse=True)
def scenario(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "s.yaml").write_text(fake_cli.SCENARIO)


def command(args: Sequence[str], doing: str) -> list[str]:
    return [sys.executable, "-c", BEGIN + doing + END, *args]


def acked(
    args: Sequence[str],
    *,
    doing: str = "",
    stdout: int = subprocess.PIPE,
    stderr: int = subprocess.PIPE,
    verdict: str = "passed",
    number: int = 0,
) -> subprocess.CompletedProcess[str]:
    """Run a command line on stand-ins for the plugins, in a process of its own."""
    return subprocess.run(
        command(args, doing),
        stdout=stdout,
        stderr=stderr,
        check=False,
        text=True,
        timeout=60,
        env={**os.environ, "VERDICT": verdict, "NUMBER": str(number)},
    )


def closed_pipe() -> int:
    """Return a pipe that nobody reads."""
    reading, writing = os.pipe()
    os.close(reading)
    return writing


def closed_terminal() -> int:
    """Return a terminal that was closed."""
    outside, inside = os.openpty()
    os.close(outside)
    return inside


def full_disk_file() -> int:
    """Return a file on a full disk."""
    return os.open("/dev/full", os.O_WRONLY)


@pytest.mark.parametrize(
    "make,args,verdict,code",
    [
        pytest.param(make, *case, marks=() if make is usual else pytest.mark.long)
        for usual, *case in [
            (closed_pipe, ["--help"], "passed", 0),
            (closed_terminal, ["--version"], "passed", 0),
            (closed_terminal, ["run", "s.yaml"], "passed", 0),
            (closed_pipe, PASS, "failed", 1),
            (closed_terminal, ["check", "gone", "--json"], "passed", 64),
            (closed_pipe, VERIFY, "passed", 0),
        ]
        for make in (closed_pipe, closed_terminal)
    ],
)
def test_a_closed_stdout_does_not_change_the_exit_code(
    make, args: list[str], verdict: str, code: int
) -> None:  # type: ignore[no-untyped-def]
    end = make()
    done = acked(args, stdout=end, verdict=verdict)
    assert done.returncode == code
    assert "Traceback" not in done.stderr
    assert acked(args, stdout=end, stderr=end, verdict=verdict).returncode == code
    os.close(end)


def test_a_process_with_closed_stdout_does_not_print_into_its_result_files(tmp_path: Path) -> None:
    done = acked(["run", "s.yaml", "--directory", "here"], doing="    os.close(1); os.close(2)\n")
    assert done.returncode == 0
    assert "PASSED: " not in "".join(path.read_text() for path in (tmp_path / "here").glob("*.json"))


@pytest.mark.parametrize(
    "args,verdict,code",
    [
        (["--help"], "passed", 3),
        (PASS, "passed", 3),
        (PASS, "inconclusive", 3),
        (PASS, "failed", 1),
        (["check", "gone", "--json"], "passed", 64),
        (VERIFY, "passed", 3),
    ],
)
def test_a_failed_write_to_stdout_is_reported_on_stderr(args: list[str], verdict: str, code: int) -> None:
    end = full_disk_file()
    done = acked(args, stdout=end, verdict=verdict)
    os.close(end)
    assert done.returncode == code
    assert done.stderr.endswith(NOT_WRITTEN)
    assert "Traceback" not in done.stderr


@pytest.mark.parametrize("make", sample([closed_pipe, full_disk_file], [full_disk_file]))
@pytest.mark.parametrize("args", [PASS, VERIFY])
def test_a_failed_write_to_stderr_does_not_change_the_result(make, args: list[str]) -> None:  # type: ignore[no-untyped-def]
    end = make()
    done = acked(args, stderr=end)
    os.close(end)
    assert done.returncode == 0
    assert json.loads(done.stdout)["verdict"] == "passed"


BEFORE = "    patch.setattr(yaml_document, 'read_text', first(kill, yaml_document.read_text))\n"
IMPORTING = """
    class Finder:
        def find_spec(self, name, path=None, target=None):
            if name == "harness.cli.command_line":
                sys.meta_path.remove(self)
                kill()
    del sys.modules["harness.cli.command_line"], sys.modules["harness.cli"].command_line
    sys.meta_path.insert(0, Finder())
"""
REPORTING = """
    from harness.report import batch_report
    for module, name in ((report, "write_run"), (batch_report, "write")):
        patch.setattr(module, name, first(kill, getattr(module, name)))
"""
CALLED = "    patch.setattr(cli, 'main', first(kill, cli.main))\n"
EXITING = "    atexit.register(kill)\n"
STAYING = "    import ctypes; libc = ctypes.CDLL(None); libc.__cxa_atexit(libc.pause, None, None)\n"
"""Lets the process wait for a signal when the interpreter is gone already."""


@pytest.mark.parametrize("number", sample(signals.SIGNALS, [signal.SIGINT]))
@pytest.mark.parametrize("doing", [CALLED, IMPORTING, BEFORE])
def test_a_signal_before_the_run_starts_exits_with_130(doing: str, number: signal.Signals) -> None:
    done = acked(PASS, doing=doing, number=number)
    assert done.returncode == 130, done.stderr
    assert json.loads(done.stdout) == {"verdict": "inconclusive", "error": "interrupted", "exit_code": 130}
    assert done.stderr.strip() == "acked: interrupted"


@pytest.mark.parametrize("number", sample(signals.SIGNALS, [signal.SIGTERM]))
@pytest.mark.parametrize("doing", [REPORTING, EXITING])
@pytest.mark.parametrize("args,verdict", [(PASS, "passed"), (VERIFY, "passed"), (PASS, "failed")])
def test_a_signal_after_the_verdict_changes_nothing(
    args: list[str], verdict: str, doing: str, number: signal.Signals
) -> None:
    done = acked(args, doing=doing, verdict=verdict, number=number)
    assert done.returncode == {"passed": 0, "failed": 1}[verdict], done.stderr
    assert json.loads(done.stdout)["verdict"] == verdict
    assert Path("runs/latest/report.html").exists()
    assert "Traceback" not in done.stderr


@pytest.mark.parametrize("number", signals.SIGNALS)
def test_a_signal_during_interpreter_shutdown_is_ignored(number: signal.Signals) -> None:
    with subprocess.Popen(command(PASS, STAYING), stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        assert json.loads(process.stdout.readline())["verdict"] == "passed"
        until = time.monotonic() + 20
        while handled_signals(process.pid) & 1 << (number - 1):
            assert time.monotonic() < until, "the interpreter gives its handlers up in 20 s"
            time.sleep(0.01)
        process.send_signal(number)
        process.send_signal(signal.SIGUSR1)
        assert process.wait(20) == -signal.SIGUSR1, "only a signal that is not ours ends it"


def handled_signals(pid: int) -> int:
    """Return the signals that a process has handlers for, as bits."""
    (line,) = (
        line for line in Path(f"/proc/{pid}/status").read_text().splitlines() if line.startswith("SigCgt:")
    )
    return int(line.split()[1], 16)


def test_signals_that_are_ignored_at_the_start_stay_ignored() -> None:
    doing = f"    signal.signal(signal.SIGHUP, signal.SIG_IGN)\n{BEFORE}"
    assert acked(PASS, doing=doing, number=signal.SIGHUP).returncode == 0
