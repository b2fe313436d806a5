"""What Acked reports for a sequence of Docker's events. A script stands in for `docker events`."""

import asyncio
import json
import os
from types import SimpleNamespace
from unittest import mock

import pytest

from harness.errors import HarnessError
from nodes.compose import exits
from nodes.compose.exits import ExitWatch

PANIC = ["PANIC:  could not locate a valid checkpoint record", "LOG:  database system is shut down"]
BACKEND_CRASH = [
    "LOG:  server process (PID 7) was terminated by signal 11: Segmentation fault",
    "LOG:  ready",
]


@pytest.fixture
def observe(tmp_path, monkeypatch):
    """Return a function that returns the reported exits and the warnings after a container has died."""
    monkeypatch.setattr(exits, "shortages", mock.Mock(lacks_memory=bool, **{"is_full.return_value": False}))

    async def watch(name, lines, reported, warnings):
        was_read = asyncio.Event()

        async def log(*options):
            was_read.set()
            return "".join(f"2030-01-01T00:00:00.123456789Z {line}\n" for line in lines)

        container = mock.Mock(
            log=log, expects_exit=False, log_path="log", service=SimpleNamespace(container=name)
        )
        container.name = name
        container.read_log_files = mock.AsyncMock(return_value=())
        engine = mock.Mock(environment={"PATH": f"{tmp_path}:{os.environ['PATH']}"})
        asyncio.get_running_loop().set_exception_handler(
            lambda _, context: warnings.append(context["message"])
        )
        watcher = ExitWatch(
            engine,
            {"db": container, name: container},
            {"db": "db"},
            find_server=mock.AsyncMock(return_value=None),
            intended=["fenced"],
            mask=str,
            report=reported.append,
        )
        await asyncio.wait_for(was_read.wait(), 60)
        await watcher.drain()
        await watcher.close()
        with pytest.raises(HarnessError, match="could not observe"):
            await watcher.drain()

    def observe(lines, status, *earlier, name="db"):
        actor = {"Attributes": {"name": name, "exitCode": str(status)}}
        events = (
            json.dumps({"Action": action, "Actor": actor, "timeNano": 1}) for action in (*earlier, "die")
        )
        (tmp_path / "events").write_text("\n".join((*events, "")))
        (tmp_path / "docker").write_text(f"#!/bin/sh\ncat {tmp_path}/events\nexec sleep 600\n")
        (tmp_path / "docker").chmod(0o755)
        reported = []
        warnings = []
        asyncio.run(watch(name, lines, reported, warnings))
        return reported, warnings

    return observe


def test_an_exit_is_explained_by_the_panic_and_not_by_the_last_line(observe):
    (ending,), _ = observe(PANIC, 1, "kill", "start")
    assert ending.crashed_by == "panic"
    assert "valid checkpoint record" in ending.last_line


def test_a_requested_exit_is_not_reported_but_an_earlier_crash_in_the_container_is(observe):
    (ending,), _ = observe(BACKEND_CRASH, 137, "kill")
    assert (ending.crashed_by, ending.child) == ("SIGSEGV", True)


def test_a_lack_of_memory_is_taken_from_dockers_event(observe):
    (ending,), _ = observe(["LOG:  ready"], 137, "oom")
    assert (ending.crashed_by, ending.shortage) == ("", "a lack of memory")


def test_a_declared_line_is_preferred_to_an_earlier_error(observe):
    (ending,), _ = observe(["FATAL:  no route", "this node is fenced"], 1)
    assert ending.last_line == "this node is fenced"


def test_the_crash_of_an_application_is_only_a_warning(observe):
    reported, (warning,) = observe(PANIC, 139, name="app")
    assert not reported
    assert "the container on app was killed by SIGSEGV" in warning


def test_a_crash_recovery_is_reported_with_the_line_that_explains_it(observe):
    cause = "LOG:  server process (PID 20) exited with exit code 2"
    lines = [
        cause,
        "LOG:  terminating any other active server processes",
        'LOG:  background worker "x" (PID 9) exited with exit code 1',
        "LOG:  all server processes terminated; reinitializing",
    ]
    (ending,), _ = observe(lines, 137, "kill")
    assert (ending.status, ending.crashed_by, ending.child) == (2, "", True)
    assert ending.last_line.split() == cause.split()
    (ending,), _ = observe([BACKEND_CRASH[0], *lines[1:]], 137, "kill")
    assert ending.crashed_by == "SIGSEGV"


def test_the_panic_of_another_program_is_not_reported(observe):
    lines = ["panic: no bucket", "goroutine 1 [running]:", "main.main()", "LOG:  archive command failed"]
    assert observe(lines, 137, "kill") == ([], [])


@pytest.mark.parametrize(("has_survived", "crashed_by"), [(False, "panic"), (True, "")])
def test_a_panic_that_the_server_survived_does_not_explain_a_later_exit(
    observe, monkeypatch, has_survived, crashed_by
):
    monkeypatch.setattr(exits.ServerWatch, "has_survived", lambda *_: has_survived)
    (ending,), _ = observe(["panic: no bucket", "goroutine 1 [running]:", "main.main()"], 1)
    assert ending.crashed_by == crashed_by
