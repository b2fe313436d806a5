"""Which lines of the nodes' logs are quoted for a loss."""

import asyncio
from types import SimpleNamespace

import msgspec
import pytest

from harness.analysis import log_quotes
from harness.api.checker import LossSite
from harness.api.machine import ClusterConfig
from harness.api.run_state import RunState
from harness.history.history import Origin
from harness.masking import Mask
from harness.record.result import RootCause, RunResult
from harness.record.run_directory import LOG_TIMES_FILE
from harness.report import summary_text
from harness.verdict import Verdict
from nodes.backends.process_output import ProcessTable

SECOND_NS = 1_000_000_000
SITE = LossSite(nodes=("n2", "n1"), from_ns=10 * SECOND_NS, until_ns=20 * SECOND_NS, cause_ns=15 * SECOND_NS)


def print_lines(directory, node, *lines):
    """Pass the output of a server to its log. Each line is a pair of its arrival in seconds and its text."""

    def record(log_time):
        with (directory / LOG_TIMES_FILE).open("ab") as file:
            file.write(msgspec.json.encode(log_time) + b"\n")

    table = ProcessTable(node, ClusterConfig(names=(node,), directory=directory, on_log_time=record))

    async def start():
        table.add("server", None, None)

    asyncio.run(start())
    for at_s, text in lines:
        table.on_event({"event": "output", "process": 0, "stream": 1, "data": text + b"\n"}, at_s * SECOND_NS)
    table.abandon()


def cause_with_quotes(directory):
    origin = Origin(utc="2026-01-31T10:00:00.000Z", monotonic_ns=0)
    state = RunState(started_ns=2 * SECOND_NS)
    recording = SimpleNamespace(
        directory=directory, history=SimpleNamespace(origin=origin), state=state, mask=Mask()
    )
    cause = RootCause(verdict=Verdict.FAILED, checker="durability", key="key", title="lost", site=SITE)
    return log_quotes.add_quotes([cause], recording)[0]


def quoted(directory):
    return [quote.text for quote in cause_with_quotes(directory).logged]


def test_only_unusual_problems_of_the_affected_nodes_near_the_loss_are_quoted(tmp_path):
    print_lines(
        tmp_path,
        "n2",
        (1, b"WARN no password is set \xff"),
        (5, b"ERROR too early"),
        (14, b"WARN no password is set \xff"),
        (15, b"elected"),
        (16, b"bad record at 17, dropping the rest"),
        (30, b"ERROR too late"),
    )
    print_lines(tmp_path, "n3", (15, b"ERROR on another node"))
    (quote,) = cause_with_quotes(tmp_path).logged
    assert str(quote) == "n2 logged at 16.000 s: bad record at 17, dropping the rest (logs/n2/server.log:5)"


def test_messages_about_data_outrank_other_errors_and_network_errors_come_last(tmp_path):
    print_lines(
        tmp_path, "n2", (12, b"WARN slow apply 1"), (14, b"WARN slow apply 2"), (15, b"ERROR connect")
    )
    print_lines(tmp_path, "n1", (11, b"truncating the log to 7"), (19, b"java.io.IOException: x"))
    assert quoted(tmp_path) == ["truncating the log to 7", "WARN slow apply 2", "java.io.IOException: x"]


def test_a_quote_is_masked_and_escaped(tmp_path):
    print_lines(tmp_path, "n1", (15, b"ERROR \x1b[2J postgresql://me:hunter2-secret@db/test"))
    result = RunResult(
        name="a", verdict=Verdict.FAILED, mode="sync", seed=1, causes=(cause_with_quotes(tmp_path),)
    )
    text = "\n".join(summary_text.finding(result))
    assert "  log: n1 logged at 15.000 s: ERROR" in text
    assert "hunter2" not in text
    assert "\x1b" not in text


@pytest.mark.parametrize("times", [None, "damaged\n"])
def test_a_log_without_arrival_times_is_dated_by_its_own_times(tmp_path, times):
    if times:
        (tmp_path / LOG_TIMES_FILE).write_text(times)
    near = "2026-01-31T10:00:15.123456789Z ERROR near"
    log = tmp_path / "logs/n1/container.log"
    log.parent.mkdir(parents=True)
    log.write_text(f"ERROR undated\n{near}\n2026-01-31T10:05:00Z ERROR far\n")
    assert quoted(tmp_path) == [near]
