"""A server's own crash report shows the crash even if a wrapper hides the exit. A recovered panic is no crash."""

import asyncio

import pytest
from msgspec.structs import replace

from harness.api.machine import ClusterConfig, UnexpectedExit
from harness.api.server_failures import with_exit
from nodes.backends.process_output import ProcessTable

GO_PANIC = "panic: bad index\n\ngoroutine 1 [running]:\nmain.main()\n\t/src/m.go:4 +0xbc\n"
GO_HANDLER = (
    "\ngoroutine 1 [running]:\nmain.serve.func1()\n\t/src/m.go:3\npanic({0x48a160})\n\t/go/panic.go:884\n"
)
MYSQL = "261231 10:00:00 [ERROR] mysqld got signal 11 ;"
REDIS = "7:M # ==> db.c:10 'x' is not true"
KILLED = {"event": "exit", "process": 0, "status": -9, "unexpected": False}


def exits_after(output, directory, ending=KILLED, **fields):
    """Return what is reported for a process that prints `output` in small pieces and then ends."""
    exits = []

    async def main():
        config = ClusterConfig(names=("n1",), directory=directory, on_unexpected_exit=exits.append)
        table = ProcessTable("n1", config)
        table.add("wrapper", None, None)
        data = output.encode()
        for offset in range(0, len(data), 5):
            chunk = data[offset : offset + 5]
            table.on_event({"event": "output", "process": 0, "stream": 1, "data": chunk, **fields})
        table.on_event(ending)
        table.abandon()

    asyncio.run(main())
    return exits


@pytest.mark.parametrize(
    ("report", "crashed_by", "reason"),
    [
        (GO_PANIC, "panic", "panic: bad index"),
        (f"panic: x [recovered]\n\tpanic: x\n{GO_HANDLER}", "panic", "panic: x [recovered]"),
        (f"panic: first\n\tpanic: second\n{GO_HANDLER}", "panic", "panic: first"),
        (
            "fatal error: stack overflow\n\nruntime stack:\nruntime.throw()\n",
            "panic",
            "fatal error: stack overflow",
        ),
        (f"{MYSQL}\nSorry, we probably made a mistake.\n", "SIGSEGV", MYSQL),
        (
            f"InnoDB: Assertion failure in file a.cc\n{MYSQL}\n",
            "assertion",
            "InnoDB: Assertion failure in file a.cc",
        ),
        (
            f"db: a.c:7: f: Assertion `n' failed.\n{MYSQL}\n",
            "assertion",
            "db: a.c:7: f: Assertion `n' failed.",
        ),
        ("thread 'main' panicked at a.rs:1:1:\noops\n", "panic", "thread 'main' panicked at a.rs:1:1: oops"),
        (f"=== ASSERTION FAILED ===\n{REDIS}\n", "assertion", REDIS),
        ("7:M # Guru Meditation: bad type #t.c:1\n", "panic", "7:M # Guru Meditation: bad type #t.c:1"),
        ("Error: signal 11:\nproxysql(_Z13crash_handleri+0x2d)\n", "SIGSEGV", "Error: signal 11:"),
        ("Fatal Python error: Aborted\n", "panic", "Fatal Python error: Aborted"),
    ],
)
def test_a_crash_under_a_silent_wrapper_is_reported_once(tmp_path, report, crashed_by, reason):
    (crash,) = exits_after(f"ready\n{report}ready\n", tmp_path)
    assert (crash.crashed_by, crash.last_line, crash.child) == (crashed_by, reason, True)


@pytest.mark.parametrize(
    "output",
    [
        f"panic: x\n{GO_HANDLER}",
        f"http: panic serving 10.0.0.1:80: x\n{GO_HANDLER}",
        "panic: x\nready\n",
        "thread 'worker' panicked at a.rs:1:1:\noops\n",
        "mysqld got signal 15\n",
    ],
)
def test_an_error_that_the_server_may_have_survived_is_no_crash(tmp_path, output):
    assert exits_after(output, tmp_path) == []


def test_recovered_panics_do_not_hide_a_fatal_one(tmp_path):
    (crash,) = exits_after(100 * f"panic: x\n{GO_HANDLER}" + GO_PANIC, tmp_path)
    assert crash.last_line == "panic: bad index"


def test_a_server_without_a_wrapper_is_reported_by_its_exit_alone(tmp_path):
    ending = {**KILLED, "status": 2, "unexpected": True, "ports": ()}
    (crash,) = exits_after(GO_PANIC, tmp_path, ending)
    assert (crash.crashed_by, crash.child) == ("panic", False)


def test_a_report_keeps_the_measured_shortage_and_is_ignored_during_a_power_cut(tmp_path):
    (crash,) = exits_after(GO_PANIC, tmp_path, shortage="a lack of memory")
    assert crash.shortage == "a lack of memory"
    assert exits_after(GO_PANIC, tmp_path, losing_power=True) == []


def test_a_late_exit_replaces_only_the_report_of_the_same_crash():
    ending = UnexpectedExit(
        node="n1", process="db", at_ns=2, status=-11, crashed_by="SIGSEGV", last_line=MYSQL
    )
    report = replace(ending, at_ns=1, child=True)
    assert with_exit([report], ending) == (replace(ending, at_ns=1),)
    much_later = replace(ending, at_ns=60 * 10**9)
    assert with_exit([report], much_later) == (report, much_later)
    for other in (replace(report, last_line="another crash"), replace(report, node="n2"), ending):
        assert with_exit([other], ending) == (other, ending)
    assert with_exit([report], report) == (report, report)


def test_a_report_is_not_attributed_to_a_child_and_is_merged_with_an_exit_during_a_power_cut(tmp_path):
    (report,) = exits_after(GO_PANIC, tmp_path)
    assert f"{report.process} on {report.node} logged a crash (panic)" in report.description
    crash = replace(report, child=False, from_log=False)
    assert with_exit([report], replace(crash, crashed_by="")) == (crash,)


def test_a_signal_handler_that_aborts_is_one_crash(tmp_path):
    (report,) = exits_after(f"{MYSQL}\n", tmp_path)
    abort = replace(report, child=False, from_log=False, status=-6, crashed_by="SIGABRT", last_line="#5 0x69")
    (crash,) = with_exit([report], abort)
    assert (crash.child, crash.crashed_by, crash.last_line) == (False, "SIGSEGV", report.last_line)
