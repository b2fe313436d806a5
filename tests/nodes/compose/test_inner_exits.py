"""A crash report in a shared log counts only if it is the server's, and a restart counts even without a report."""

import asyncio
from unittest import mock

import pytest

from nodes.compose import server_process
from nodes.compose.inner_exits import find_crashes
from nodes.compose.log_files import LogLine, shows_running_server
from nodes.compose.server_process import ProcessEnd, ServerProcess, ServerWatch

MINUTE_NS = 60 * 10**9


def crashes(report, *ends):
    return list(find_crashes([LogLine(MINUTE_NS, text) for text in report.splitlines()], ends))


@pytest.mark.parametrize(
    "report",
    [
        "panic: no bucket\ngoroutine 1 [running]:\nmain.main()",
        "thread 'main' panicked at a.rs:1:1:\noops",
        "backup: a.c:7: f: Assertion `n' failed.",
        "Segmentation fault (core dumped)",
    ],
)
def test_a_report_that_any_program_can_print_counts_only_if_the_server_ended(report):
    assert not crashes(report)
    assert not crashes(report, ProcessEnd(0, 1))
    assert crashes(report, ProcessEnd(MINUTE_NS, MINUTE_NS + 1))


@pytest.mark.parametrize(
    "report",
    [
        "LOG:  server process (PID 7) was terminated by signal 11: Segmentation fault",
        "261231 10:00:00 [ERROR] mysqld got signal 11 ;",
        "7:M 01 Jan 2030 10:00:00.000 # Redis 7.0.15 crashed by signal: 11, si_code: 1",
        "7:M 01 Jan 2030 10:00:00.000 # ==> db.c:10 'x' is not true",
    ],
)
def test_a_report_of_the_database_always_counts(report):
    assert crashes(report)


@pytest.mark.parametrize(
    ("states", "options", "ends", "restarts"),
    [
        pytest.param([[1, 2], [1, 2]], {}, 0, 0, id="keeps running"),
        pytest.param([[1, 2], [1, 3]], {}, 1, 1, id="restarts at once"),
        pytest.param([[1, 2], [1], [1], [1, 3], [1, 3]], {}, 1, 1, id="restarts slowly"),
        pytest.param([[1, 2], [4, 5]], {}, 0, 0, id="the container restarts"),
        pytest.param([[1, 2], [1], [4, 5]], {}, 1, 0, id="the container exits after the server"),
        pytest.param([[1, 2], [1], [4, 5]], {"expects_exit": True}, 0, 0, id="Acked stops the container"),
        pytest.param([[1, 2], [1, 3]], {"is_database": False}, 1, 0, id="a proxy reloads"),
    ],
)
def test_only_a_new_database_process_in_the_same_container_is_a_restart(
    monkeypatch, states, options, ends, restarts
):
    """Each state lists the container's main process, followed by the server if it runs."""
    pids = []
    monkeypatch.setattr(server_process, "is_alive", pids.__contains__)
    container = mock.Mock(held_down=False, expects_exit=options.get("expects_exit", False))
    container.processes = mock.AsyncMock(return_value=pids)

    async def find_server(name):
        return ServerProcess(pids[1], options.get("is_database", True)) if pids[1:] else None

    watch = ServerWatch(container, find_server)
    for state in states:
        pids[:] = state
        asyncio.run(watch.poll())
    assert (len(watch.ends), len(watch.restarts)) == (ends, restarts)


@pytest.mark.parametrize(
    ("ready", "stopped"),
    [
        (
            "LOG:  database system is ready to accept read-only connections",
            "LOG:  database system is shut down",
        ),
        (
            "LOG:  database system is ready to accept connections",
            "LOG:  redirecting log output to logging collector",
        ),
        ("[Note] mariadbd: ready for connections.", "[Note] mariadbd: Shutdown complete"),
        ("* Ready to accept connections", "# Redis is now ready to exit, bye bye..."),
    ],
)
def test_the_log_of_a_temporary_server_does_not_show_that_the_real_one_logs_there(ready, stopped):
    assert shows_running_server(f"{ready}\n{stopped}\n{ready}\nmore")
    assert not shows_running_server(f"{ready}\n{stopped}\n")
    assert not shows_running_server("")
