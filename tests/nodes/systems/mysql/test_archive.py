"""Which transactions of the archived binary logs a restore replays. No server runs."""

import asyncio
import struct
from unittest.mock import AsyncMock, Mock

import pytest

from harness.api import LogPosition, NodeError
from nodes.systems.mysql import binary_log
from nodes.systems.mysql.archive import BinlogArchive, Term, is_dropped, logs_after

QUERY = 2
ROTATE = 4
XID = 16
MYSQL_GTID = 33
PREVIOUS_GTIDS = 35
GTID = 162
GTID_LIST = 163


def event(kind, body=b""):
    return struct.pack("<IBIIIH", 0, kind, 1, 19 + len(body), 0, 0) + body


def log(start, end, origin="n1"):
    """Return a log of MariaDB in which each transaction has a text such as <n1:7>."""
    content = b"\xfebin" + event(GTID_LIST, struct.pack("<IIIQ", 1, 0, 1, start))
    for position in range(start + 1, end + 1):
        content += event(GTID) + event(QUERY, f"<{origin}:{position}>".encode()) + event(XID)
    return content


def term(epoch, start, *logs):
    return Term(epoch=epoch, start=start, files=dict(enumerate(logs)))


def contents(terms, position):
    return [archived.log.content for archived in logs_after(terms, position)]


def test_a_transaction_counts_only_once_it_is_complete():
    whole = log(4, 6)
    ends = [binary_log.read(whole[:size]).end for size in range(len(log(4, 4)), len(whole) + 1)]
    assert ends.index(5) == len(log(4, 5)) - len(log(4, 4))
    assert ends[-2:] == [5, 6]


def test_a_statement_without_a_commit_event_is_complete_once_another_event_follows():
    statement = log(0, 0) + event(GTID) + event(QUERY, b"CREATE TABLE")
    assert binary_log.read(statement).end == 0
    assert binary_log.read(statement + event(ROTATE)).until(1).content == statement


def test_a_log_ends_at_the_zeros_that_a_power_cut_has_left():
    assert binary_log.read(log(0, 2) + bytes(100) + event(GTID) + event(XID)).end == 2


@pytest.mark.parametrize(
    "content", [b"", b"\xfebin", log(0, 0)[:-1], b"\xfebin" + event(GTID_LIST, b"\7\0\0\0")]
)
def test_a_log_without_its_list_of_gtids_is_unusable(content):
    assert binary_log.read(content) is None


def test_a_log_of_mysql_starts_after_the_gtids_of_all_servers_and_of_its_dump():
    first = struct.pack("<16xQQQQQ", 2, 1, 6, 8, 10)
    second = struct.pack("<16xQQQ", 1, 1, 4)
    content = b"\xfebin" + event(PREVIOUS_GTIDS, struct.pack("<Q", 2) + first + second)
    parsed = binary_log.read(content + event(MYSQL_GTID) + event(XID), unlogged=100)
    assert (parsed.start, parsed.end) == (110, 111)


def test_a_replay_begins_with_the_log_that_continues_the_backup():
    terms = [term(1, 0, log(0, 3), log(3, 6), log(6, 9), log(9, 9))]
    assert contents(terms, 3) == contents(terms, 5) == [log(3, 6), log(6, 9)]
    assert contents(terms, 9) == []


def test_a_new_primary_replaces_the_transactions_that_its_failover_has_dropped():
    terms = [term(1, 0, log(0, 10)), term(2, 8, log(6, 12, "n2"))]
    assert contents(terms, 4) == [log(0, 6), log(6, 12, "n2")]
    assert logs_after(terms, 4)[-1].end == LogPosition(epoch=2, offset=12)


def test_dropped_transactions_are_not_replayed_even_if_nothing_of_the_new_primary_was_archived():
    terms = [term(1, 0, log(0, 10)), term(2, 8)]
    assert contents(terms, 4) == [log(0, 8)]
    assert logs_after(terms, 4)[-1].end == LogPosition(epoch=1, offset=8)


def test_dropped_transactions_do_not_fill_a_gap():
    terms = [term(1, 0, log(0, 10)), term(2, 7), term(3, 12, log(9, 15, "n3"))]
    assert contents(terms, 4) == [log(0, 7)]


def test_a_backup_is_continued_only_if_no_later_primary_lacked_a_part_of_it():
    terms = [term(1, 0), term(2, 8), term(3, 20)]
    assert not is_dropped(terms, 0, 8)
    assert is_dropped(terms, 0, 9)
    assert not is_dropped(terms, 1, 9)


def account(name, files):
    source = Mock(machine=Mock())
    source.machine.name = name
    source.run = AsyncMock(side_effect=lambda *_: "\n".join(f"{file} {len(files[file])}" for file in files))
    source.download = AsyncMock(side_effect=lambda path, start: files[path.removeprefix("data/")][start:])
    return source


def test_the_archive_copies_only_from_the_current_primary_and_keeps_no_partial_copy():
    files = {"binlog.000001": log(0, 2), "binlog.index": b"./binlog.000001"}
    source = account("n2", files)

    async def steps():
        archive = BinlogArchive(lambda: ("n2", 2))
        assert not await archive.begin_term(account("n1", {}), start=5, unlogged=0)
        assert await archive.begin_term(source, start=0, unlogged=0)
        await archive.copy()
        files["binlog.000001"] = log(0, 3)
        await archive.copy()
        files["binlog.000001"] = log(0, 4)
        files["binlog.000002"] = log(4, 5)
        source.download.side_effect = [log(0, 4)[len(log(0, 3)) :], NodeError("the power is off")]
        with pytest.raises(NodeError):
            await archive.copy()
        await archive.stop()
        return archive.terms

    assert asyncio.run(steps()) == [Term(epoch=2, start=0, files={1: log(0, 3)})]
