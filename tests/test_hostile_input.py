"""Whatever a file contains, reading it either succeeds or raises a one-line error, never a traceback.

`make test-long` tries 500 files of each kind, where each may take 5 CPU-s and 500 MB.
"""

import contextlib
import functools
import json
import os
import shutil
import signal
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from harness import host
from harness.analysis import run_analysis
from harness.api.conditions import Condition, ConditionKind
from harness.api.contract import Mode
from harness.api.steps import Heal, Inject, Sleep, Wait
from harness.errors import AckedError
from harness.record.recording import Recording
from harness.report import run_page
from harness.run import lifecycle
from harness.scenario import scenario_file
from harness.scenario.scenario import Scenario
from harness.scenario.yaml_document import ScenarioError
from tests.support import tampering
from tests.support.effort import size

INPUTS = size(0, 500)

MOST_S = 5.0
MOST_MB = 500


def fuzz(test: Any, short: int = 25, long: int = INPUTS) -> Callable[[], None]:
    """Give a property its inputs. Long runs feed it random bytes, which is quicker, but does not shrink."""
    checks = list(HealthCheck)
    test = settings(
        max_examples=short, database=None, suppress_health_check=checks, report_multiple_bugs=False
    )(test)

    def many() -> None:
        done = 0
        while done < long:
            done += test.hypothesis.fuzz_one_input(os.urandom(1024)) is not None

    return many if long else test


fuzz_pages = functools.partial(fuzz, short=4, long=INPUTS // 20)


class TooLongError(BaseException):
    """An input exceeded the time limit."""


def _too_long(*_: object) -> None:
    raise TooLongError


@contextlib.contextmanager
def in_one_line(*refusals: type[Exception]) -> Iterator[None]:
    """Accept an error with a message of one line. In long runs, each input has limits of time and memory."""
    with contextlib.ExitStack() as limits:
        if INPUTS:
            limits.enter_context(host.limit(host.used_mb() + MOST_MB))
            signal.signal(signal.SIGPROF, _too_long)
            signal.setitimer(signal.ITIMER_PROF, MOST_S)
            limits.callback(signal.setitimer, signal.ITIMER_PROF, 0)
        try:
            yield
        except (AckedError, *refusals) as error:
            assert str(error)
            assert "\n" not in str(error)


@pytest.fixture(scope="module")
def recorded(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the directory of a short simulated run with a failover."""
    directory = tmp_path_factory.mktemp("run")
    scenario = Scenario(
        name="short",
        mode=Mode.ASYNC,
        backend="sim",
        clients=2,
        rate=20,
        time_limit_s=1.5,
        steps=(
            Sleep(0.4),
            Wait(Condition(ConditionKind.NEXT_WRITE)),
            Inject("kill", "primary", name="old"),
            Sleep(0.8),
            Heal(("old",)),
        ),
    )
    lifecycle.perform(Recording(directory, scenario))
    return directory


@pytest.mark.slow
@pytest.mark.parametrize(
    "name",
    ["history.jsonl", "injections.jsonl", "steps.jsonl", "evidence/n1.jsonl", "course.json", "scenario.json"],
)
def test_a_tampered_run_directory_is_checked_or_refused_in_one_line(
    name: str, recorded: Path, tmp_path: Path
) -> None:
    directory = tmp_path / "run"
    shutil.copytree(recorded, directory)
    good = (recorded / name).read_bytes()
    odd = (
        tampering.lines([good]) if name.endswith("l") else tampering.values([json.loads(good)]).map(_encoded)
    )

    @fuzz
    @given(st.one_of(odd, tampering.texts([good])))
    def each(text: bytes) -> None:
        (directory / name).write_bytes(text)
        with in_one_line():
            Recording(directory).refuse_code()
            result = run_analysis.analyze(Recording(directory))
            failed = [check.findings for check in result.checks if "the checker failed" in check.summary]
            assert not failed

    each()


@pytest.mark.parametrize(
    "name",
    ["results.json", "run.json", "history.jsonl", "injections.jsonl", "steps.jsonl", "starvation.jsonl"],
)
def test_a_tampered_result_is_rendered_or_refused_in_one_line(
    name: str, recorded: Path, tmp_path: Path
) -> None:
    directory = tmp_path / "run"
    shutil.copytree(recorded, directory)
    (directory / "run.json").write_text(
        '{"acked":"1","python":"3","kernel":"","distribution":"","packages":{},"cores":1,"seed":1,"command":["acked"],"started":"2026-01-01T00:00:00+00:00"}'
    )
    (directory / "starvation.jsonl").write_text('{"from_ns":1,"until_ns":5,"late_s":0.3,"waiting":0.9}\n')
    good = (directory / name).read_bytes()
    odd = (
        tampering.lines([good]) if name.endswith("l") else tampering.values([json.loads(good)]).map(_encoded)
    )

    @fuzz_pages
    @given(st.one_of(odd, tampering.texts([good])))
    def each(text: bytes) -> None:
        (directory / name).write_bytes(text)
        with in_one_line():
            run_page.write_run(Recording(directory))

    each()


def _encoded(value: Any) -> bytes:
    return json.dumps(value).encode()


@fuzz
@given(
    tampering.texts(
        [
            b"name: x\nmode: sync\nsettings: {k: 1}\nworkload: {name: append, rate: 5}\nfaults:\n"
            b"  - {kill: {}, target: $cut, at_s: 2}\n  - {pause: {}, target: n1+n2, at_s: 1, as: cut}\n"
            b"checkers: [transfers]\nexpect: {lost: 0}\n",
            b"name: x\nmode: sync\nsteps:\n- {kill: {}, as: a}\n- wait: {acknowledged: 2, since: a}\n"
            b"- {repeat: {times: 2}, steps: [{parallel: [{sleep: 1}, {heal: [a]}]}]}\n",
        ]
    )
)
def test_a_tampered_scenario_is_parsed_or_refused_without_a_traceback(text: bytes) -> None:
    with in_one_line(UnicodeDecodeError):
        try:
            scenario_file.parse(text.decode(), "s.yaml")
        except ScenarioError as error:
            assert all("\n" not in problem.message for problem in error.problems)
