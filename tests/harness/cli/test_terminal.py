"""The real command on a real terminal of 80 columns, and without a terminal."""

import contextlib
import json
import os
import pty
import re
import select
import shlex
import subprocess
import termios
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.batch.record import retention
from harness.record import run_directory, run_state
from harness.record.recording import Recording
from tests.support.command import ACKED
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

LOSING = """
name: losing
mode: semi_sync
backend: sim
settings: {bug: promote-the-shortest-log}
workload: {rate: 40}
time_limit_s: 6
faults:
  - {partition: {shape: isolated}, target: n3, at_s: 1.5, for_s: 2}
  - {kill: {}, target: primary, at_s: 3, for_s: 2}
"""
ENDLESS = """
name: endless
mode: async
settings: {failover: manual}
workload: {rate: 20, clients: 2}
time_limit_s: 600
faults: [{partition: {shape: isolated}, target: n3, at_s: 0}, {kill: {}, target: n2, at_s: 1}]
"""
PLAN = "budget: 5m\nseeds: {fixed: [1], new: 0}\nmatrix: [{scenarios: [s.yaml]}]\n"
DRAWING = re.compile(r"\x1b\[(?:[\d;]*m|\?25[hl]|1A|2K)")
"""What Acked itself sends to a terminal: colours, and the moves that redraw the live view."""


class Output:
    """What a running command has printed."""

    def __init__(self, process: subprocess.Popen[bytes], source: int) -> None:
        self.process, self.source, self.raw = process, source, b""

    @property
    def text(self) -> str:
        return DRAWING.sub("", re.sub("\r\n?", "\n", self.raw.decode(errors="replace")))

    def until(self, *patterns: str) -> str:
        """Read until all patterns have appeared, or without patterns until the command ends."""
        end = time.monotonic() + 180
        while not patterns or not all(re.search(pattern, self.text) for pattern in patterns):
            assert select.select([self.source], [], [], 180)[0] and time.monotonic() < end, self.text[-2000:]
            data = b""
            with contextlib.suppress(OSError):  # a terminal signals its end with an error
                data = os.read(self.source, 1 << 16)
            if not data:
                assert not patterns, self.text[-2000:]
                self.process.wait()
                break
            self.raw += data
        return self.text


@contextlib.contextmanager
def watch(directory: Path, *args: str, terminal: bool = True) -> Iterator[Output]:
    """Start a command, and yield its output while it runs."""
    source, sink = pty.openpty() if terminal else os.pipe()
    if terminal:
        termios.tcsetwinsize(sink, (24, 80))
    env = {"PATH": os.environ["PATH"], "TERM": "xterm", "LANG": "C.UTF-8"}
    argv = [*ACKED, *args]
    with subprocess.Popen(
        argv, cwd=directory, env=env, stdin=subprocess.DEVNULL, stdout=sink, stderr=sink
    ) as process:
        os.close(sink)
        try:
            yield Output(process, source)
        finally:
            process.kill()
            os.close(source)


@pytest.fixture(scope="module")
def lost(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, Output]:
    directory = tmp_path_factory.mktemp("terminal")
    (directory / "s.yaml").write_text(LOSING)
    with watch(directory, "run", "s.yaml", "--results", "kept") as output:
        output.until()
    return directory, output


def test_a_run_ends_with_its_finding_and_its_page(lost: tuple[Path, Output]) -> None:
    directory, output = lost
    result = json.loads((directory / "kept/latest/results.json").read_text())
    _, ending = output.text.split("FAILED: ")
    words = " ".join(ending.split())
    assert output.process.returncode == 1
    assert '"node":"n3","role":"primary"' in (directory / "kept/latest" / run_state.PROGRESS_FILE).read_text()
    assert words.startswith(f"{result['lost']} of {result['acknowledged']} acknowledged writes were lost")
    assert words.count(result["causes"][0]["sentence"]) == 1
    assert b"\x1b[1;31m1 failed" in output.raw
    assert (directory / words.rpartition("Report: ")[2].split()[0]).is_file()


def test_the_live_view_does_not_change_a_simulated_history(lost: tuple[Path, Output]) -> None:
    directory, _ = lost
    with watch(directory, "run", "s.yaml", "--json", terminal=False) as output:
        output.until()
    watched, unwatched = (directory / run / "history.jsonl" for run in ("kept/latest", "runs/latest"))
    assert watched.read_bytes() == unwatched.read_bytes()


def test_a_verification_counts_its_runs(lost: tuple[Path, Output]) -> None:
    directory, _ = lost
    with watch(directory, "verify", "s.yaml", "--backend", "sim") as output:
        output.until()
    assert "1 of 1 run done" in output.text
    assert output.text.splitlines()[-1].startswith("1 failed in ")


@pytest.mark.parametrize(
    "args",
    [
        "run s.yaml --seed 2",
        "run s.yaml --repeat 2",
        "verify --backend sim --mode async --scenario primary-destroyed --expect-no-loss",
        pytest.param(
            "fuzz --bug promote-the-shortest-log --seed 1 --seeds 6 --no-shrink", marks=pytest.mark.long
        ),
        "nightly plan.yaml --no-shrink",
    ],
)
def test_the_command_in_a_failure_block_repeats_the_failure(tmp_path: Path, args: str) -> None:
    (tmp_path / "s.yaml").write_text(LOSING)
    (tmp_path / "plan.yaml").write_text(PLAN)
    with watch(tmp_path, *args.split(), "--results", "my runs") as output:
        output.until()
    commands = re.findall("(?m)^  repeat +(.*)", output.text)
    assert len(commands) == output.text.count("FAILED: ") > 0
    again = subprocess.run(
        shlex.split(commands[0]), cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert again.returncode == 1, again.stderr
    assert re.findall("FAILED: (.*)", again.stdout)[0] in " ".join(output.text.split())


@pytest.mark.needs("machines")
def test_a_real_run_is_logged_until_it_is_killed(tmp_path: Path) -> None:
    (tmp_path / "s.yaml").write_text(ENDLESS)
    shown = (
        r"running, \d+m \d+s left", r"[1-9]\d* operations/s", r"p50 [\d.]+ ms",
        "partition of n3, kill of n2", "n1 +primary", "n2 +does not answer", r"n3 .* lag [1-9]",
    )  # fmt: skip
    with watch(tmp_path, "run", "s.yaml", terminal=False) as run:
        run.until(*shown)
        assert b"\x1b" not in run.raw
    wait_until(
        lambda: not run_directory.in_progress((tmp_path / "runs/latest").resolve()), "the killed run ends"
    )
    last = {sample.node: sample.role for sample in Recording((tmp_path / "runs/latest").resolve()).statuses}
    assert (last["n2"], len(last)) == (None, 3)
    retention.remove(directory := (tmp_path / "runs/latest").resolve())
    assert not directory.exists()


@pytest.mark.parametrize("options", [(), ("--json",)])
def test_text_from_a_plugin_cannot_known_bad_configuration_the_terminal(
    tmp_path: Path, options: tuple[str, ...]
) -> None:
    (tmp_path / "evil.py").write_text(r"""
import warnings
EVIL = "\x1b[2J\x9b\u202e\x07"
print("printed" + EVIL)
warnings.warn("warned" + EVIL)
from harness.api.checker import Checker
class Evil(Checker):
    __doc__ = "described" + EVIL
    name, accepts, check = "evil", (), lambda self, run: None
""")
    with watch(tmp_path, "list", "checkers", "evil.py:Evil", *options) as output:
        text = output.until()
    assert not re.search("[\x1b\x9b\u202e\x07]", text)
    assert all(re.search(rf"{word}\S+\\u202e", text) for word in ("printed", "warned", "described"))


@pytest.mark.parametrize("args", [("--help",), ("verify", "--help")])
def test_the_help_fits_the_terminal(tmp_path: Path, args: tuple[str, ...]) -> None:
    with watch(tmp_path, *args) as output:
        assert 60 < max(map(len, output.until().splitlines())) <= 80


@pytest.mark.parametrize(("rest", "phase"), [(b"", "run"), (b'{"name":"a","pha', "run"), (b"\xff\n", None)])
def test_a_torn_or_damaged_progress_file_raises_no_error(
    tmp_path: Path, rest: bytes, phase: str | None
) -> None:
    (tmp_path / run_state.PROGRESS_FILE).write_bytes(b'{"name":"a","phase":"run"}\n' + rest)
    assert getattr(run_state.latest(tmp_path), "phase", None) == phase
