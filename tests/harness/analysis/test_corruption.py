"""Which lines of the logs are reports of corruption."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from harness import plugins
from harness.analysis import corruption
from harness.api import System
from harness.api.interfaces import BY_THE_END
from harness.api.run_state import Ending, Recovery, RunState, WorkloadResult
from harness.history.history import History, Origin
from harness.history.operation import Operation, Outcome
from harness.masking import Mask

ORIGIN = Origin(utc="2026-01-31T10:00:00.000Z", monotonic_ns=0)
INVALID_PAGE = "[302] FATAL:  invalid page in block 0 of relation base/5/1259"
FAILED_READ = (
    "0 [ERROR] InnoDB: Failed to read page 4 from file './acked/acked_lists.ibd': "
    "Page read from tablespace is corrupted."
)


def find(directory, system, *lines, dated=True):
    log = directory / "logs" / "n1" / "server.log"
    log.parent.mkdir(parents=True)
    times = (f"2026-01-31T10:00:{at_s}Z " if dated else "" for at_s in range(10, 60))
    log.write_text("".join(f"{next(times)}{line}\n" for line in lines))
    history = SimpleNamespace(origin=ORIGIN)
    adapter = plugins.load(System, system)
    return corruption.find_logged(
        SimpleNamespace(directory=directory, history=history, mask=Mask(), system=adapter, state=None)
    )


CRASHED = "OperationalError: (1194, \"Table 'acked_lists' is marked as crashed and should be repaired\")"


def find_in_replies(directory, system, *errors, node="n1", process=-1, call_ns=2000):
    """The clients stop at 1000 ns. Then each request ends with one of the errors, or succeeds if that is None."""
    request = Operation(id=0, process=process, f="peek", node=node, call_ns=call_ns)
    operations = [
        replace(request, id=id_, error=error, outcome=Outcome.INFO if error else Outcome.OK)
        for id_, error in enumerate(errors)
    ]
    recording = SimpleNamespace(
        directory=directory,
        history=replace(History.of(operations), origin=ORIGIN),
        mask=Mask(),
        system=plugins.load(System, system),
        state=RunState(
            workload=WorkloadResult(stopped_ns=1000), endings=(Ending(recovery=Recovery(primaries=("n1",))),)
        ),
    )
    return [(report.node, *report.lines) for report in corruption.find_logged(recording)]


@pytest.mark.parametrize("node", ["n1", None])
@pytest.mark.parametrize(
    ("system", "error"),
    [
        ("compose", CRASHED),
        ("postgresql", "DataCorrupted: invalid page in block 0 of relation base/5/16385"),
        ("program", "checksum mismatch in segment 3"),
        ("sqlite", "database disk image is malformed"),
    ],
)
def test_a_last_reply_that_calls_the_data_damaged_is_a_report(tmp_path, system, error, node):
    assert find_in_replies(tmp_path, system, "timeout", error, node=node) == [("n1", error)]


@pytest.mark.parametrize(
    ("errors", "request_fields"),
    [
        ([CRASHED, None], {}),
        ([CRASHED], {"call_ns": 500}),
        ([CRASHED], {"process": 3}),
        (["timeout"], {}),
        (["another server process exited abnormally and possibly corrupted shared memory"], {}),
    ],
)
def test_repaired_damage_and_other_errors_are_no_report(tmp_path, errors, request_fields):
    assert find_in_replies(tmp_path, "compose", *errors, **request_fields) == []


@pytest.mark.parametrize(
    ("system", "line"),
    [
        ("postgresql", INVALID_PAGE),
        ("postgresql", "WARNING:  invalid page in block 1 of relation base/5/16385; zeroing out page"),
        ("postgresql", 'WARNING:  invalid page in block 1 of relation "base/5/16385"; zeroing out page'),
        ("patroni", 'ERROR:  could not read block 3 in file "base/5/16385": read only 0 of 8192 bytes'),
        ("compose", "PANIC:  could not locate a valid checkpoint record"),
        ("mariadb", FAILED_READ),
        (
            "mysql",
            "[ERROR] [MY-011906] [InnoDB] Database page corruption on disk or a failed file read of page",
        ),
        ("valkey", "# Bad file format reading the append only file appendonly.aof.1.incr.aof"),
        ("etcd", "C | etcdserver: read wal error (walpb: crc mismatch) and cannot be repaired"),
        ("zookeeper", "java.io.IOException: CRC check failed"),
        ("nats", '[WRN]   Stream metafile "meta.inf": checksums do not match "" vs "2f"'),
    ],
)
def test_a_report_is_found_with_its_time_and_place(tmp_path, system, line):
    (report,) = find(tmp_path, system, "all is well", line)
    assert (report.node, report.at_ns, report.place) == ("n1", 11 * 10**9, "logs/n1/server.log:2")


@pytest.mark.parametrize(
    ("system", "line"),
    [
        ("postgresql", "LOG:  invalid record length at 0/B545B0: wanted 24, got 0"),
        ("postgresql", "LOG:  incorrect resource manager data checksum in record at 0/B545B0"),
        ("postgresql", "WARNING:  invalid page in block 1 of relation base/5/16385_fsm; zeroing out page"),
        (
            "postgresql",
            "DETAIL:  another server process exited abnormally and possibly corrupted shared memory.",
        ),
        ("postgresql", 'ERROR:  could not read block 3 in file "base/5/16385": Input/output error'),
        (
            "mysql",
            "[Warning] [InnoDB] Database page corruption or a failed file read of page. Trying to recover it",
        ),
        ("redis", "# !!! Warning: short read while loading the AOF file appendonly.aof.1.incr.aof!!!"),
        ("redis", "# Short read or OOM loading DB. Unrecoverable error, aborting now."),
        ("etcd", "W | etcdserver: repaired WAL error (unexpected EOF)"),
        ("nats", "[WRN] Corrupt WAL, will truncate"),
    ],
)
def test_what_a_correct_server_logs_after_a_crash_is_no_report(tmp_path, system, line):
    assert find(tmp_path, system, line) == ()


def test_a_report_without_a_time_is_found(tmp_path):
    (report,) = find(tmp_path, "postgresql", INVALID_PAGE, dated=False)
    assert report.at_ns == BY_THE_END


def test_only_a_report_between_the_beginning_and_the_end_of_a_copy_concerns_an_unfinished_one(tmp_path):
    begins = "[Note] WSREP: Running: 'wsrep_sst_rsync --role 'joiner' --address '10.0.0.2:4444'"
    ends = "[Note] WSREP: SST succeeded for position 2f:17"
    reports = find(tmp_path, "galera", FAILED_READ, begins, FAILED_READ, ends, FAILED_READ)
    assert [report.in_unfinished_copy for report in reports] == [False, True, False]
