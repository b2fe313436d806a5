import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from harness.errors import DamagedError, DirectoryError, HarnessError
from harness.history.history import History, Origin
from harness.history.operation import FAIL, INFO, OK, OUTCOMES, Invocation, Operation, Outcome, Reply
from harness.history.reader import read_recorded
from harness.history.recorder import LineFile, Recorder, Spool
from tests.support.fakes.small_disk import SmallDisk, wait_for

ORIGIN = Origin(utc="2026-01-02T03:04:05.678Z", monotonic_ns=123)

json_values = st.recursive(
    st.none() | st.booleans() | st.integers(-(2**63), 2**63 - 1) | st.text(max_size=5),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=3), inner, max_size=2),
    max_leaves=4,
)
names = st.sampled_from(["n1", "n2", None])


@st.composite
def histories(draw: st.DrawFn) -> list[Operation]:
    """Operations that overlap in any way, in the order of their returns, then those without."""
    count = draw(st.integers(0, 8))
    times = sorted(draw(st.lists(st.integers(0, 10**6), min_size=2 * count, max_size=2 * count, unique=True)))
    places = draw(st.permutations(range(2 * count)))
    pairs = sorted(tuple(sorted(places[2 * i : 2 * i + 2])) for i in range(count))
    operations = []
    for id_, (call, returned) in enumerate(pairs):
        outcome = draw(st.sampled_from(OUTCOMES))
        ok = outcome is Outcome.OK
        never = outcome is Outcome.INFO and draw(st.booleans())
        operations.append(
            Operation(
                id=id_,
                process=draw(st.integers(0, 50)),
                f=draw(st.sampled_from(["get", "put", "append"])),
                args=tuple(draw(st.lists(json_values, max_size=2))),
                node=draw(names),
                call_ns=times[call],
                return_ns=None if never else times[returned],
                outcome=outcome,
                value=draw(json_values) if ok else None,
                epoch=draw(st.none() | st.integers(0, 9)) if ok else None,
                offset=draw(st.none() | st.integers(0, 9)) if ok else None,
                degraded=draw(st.booleans()) if ok else False,
                error=None if ok or never else draw(st.text(max_size=5)),
            )
        )
    returned = sorted((op for op in operations if op.return_ns is not None), key=lambda op: op.return_ns or 0)
    return [*returned, *(op for op in operations if op.return_ns is None)]


def record(operations: list[Operation], recorder: Recorder) -> None:
    events = [(op.call_ns, op, True) for op in operations]
    events += [(op.return_ns, op, False) for op in operations if op.return_ns is not None]
    for at_ns, op, is_call in sorted(events, key=lambda event: event[0]):
        if is_call:
            invocation = Invocation(f=op.f, args=op.args, node=op.node)
            assert recorder.call(invocation, process=op.process, call_ns=at_ns) == op.id
        elif op.outcome is Outcome.OK:
            reply = Reply(value=op.value, epoch=op.epoch, offset=op.offset, degraded=op.degraded)
            recorder.returned(op.id, Outcome.OK, return_ns=at_ns, reply=reply)
        else:
            recorder.returned(op.id, op.outcome, return_ns=at_ns, reply=Reply(), error=op.error or "")


def write(operations: list[Operation], path: Path) -> None:
    with Spool() as spool:
        record(operations, Recorder(spool.open(path), ORIGIN))


@pytest.fixture
def path(tmp_path: Path) -> Iterator[Path]:
    return tmp_path / "history.jsonl"  # type: ignore[return-value]


def example() -> list[Operation]:
    return [
        Operation(
            id=1, process=1, f="get", args=("k",), call_ns=2, return_ns=3, outcome=Outcome.OK, value=[1, 2]
        ),
        Operation(
            id=0,
            process=0,
            f="append",
            args=("k", 1),
            call_ns=1,
            return_ns=5,
            outcome=Outcome.OK,
            epoch=1,
            offset=7,
            degraded=True,
        ),
        Operation(
            id=2, process=1, f="get", args=("k",), call_ns=4, return_ns=6, outcome=Outcome.FAIL, error="no"
        ),
        Operation(id=3, process=0, f="append", args=("k", 2), call_ns=7),
    ]


@pytest.mark.slow
@given(histories())
def test_a_recorded_history_round_trips_and_can_be_iterated_twice(operations: list[Operation]) -> None:
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory) / "history.jsonl"
        write(operations, path)
        history = read_recorded(path)
        assert list(history) == operations
        assert list(history) == operations
        assert history.origin == ORIGIN
        assert not history.truncated
        memory = History.of(reversed(operations))
        assert list(memory) == operations


def test_returns_at_one_instant_keep_their_recorded_order(path) -> None:
    with Spool() as spool:
        recorder = Recorder(spool.open(path), ORIGIN)
        for process in range(4):
            recorder.call(Invocation(f="get"), process=process, call_ns=process)
        for id_ in (3, 0, 2):
            recorder.returned(id_, Outcome.OK, return_ns=5, reply=Reply())
    history = read_recorded(path)
    assert [op.id for op in history] == [op.id for op in History.of(history)] == [3, 0, 2, 1]
    assert [op.id for op in history.answered("get")] == [3, 0, 2]


def test_operations_are_selected_by_name_and_by_id() -> None:
    history = History.of(example())
    assert history.names == {"get", "append"}
    assert [op.id for op in history.called("get")] == [1, 2]
    assert [op.id for op in history.answered("get")] == [1]
    assert history.others("append") == {"get": 1}
    assert [op.id for op in history.with_ids([3, 0, 99, 1, 0])] == [1, 0, 3]


def test_an_operation_that_succeeds_after_the_end_of_a_prefix_has_an_unknown_outcome() -> None:
    history = History.of(example())
    assert [(op.id, op.outcome) for op in history.until(5)] == [(1, "ok"), (0, "info"), (2, "fail")]
    assert [op.value for op in history.until(3)] == [None, None]
    assert [op.id for op in history.until(5).with_ids([2, 3])] == [2]


def long_history() -> list[Operation]:
    """Reads of a growing list that overlap, and that sometimes differ from the earlier ones."""
    operations = []
    for id_ in range(6000):
        values = list(range(5000, 5000 + id_ % 50))
        if id_ % 7 == 0:
            values[3:4] = [id_]
        read = Operation(id=id_, process=0, f="get", args=("k",), call_ns=2 * id_, value=values)
        if id_ % 3 == 0:
            read = replace(read, f="peek", args=(["j", "k"],), value=[None, values])
        operations.append(replace(read, return_ns=2 * id_ + 9, outcome=Outcome.OK))
    return operations


def test_the_reads_of_a_long_history_share_their_elements_and_keep_their_values(path: Path) -> None:
    write(long_history(), path)
    operations = read_recorded(path).operations
    assert operations == long_history()
    assert operations[-1].args[0] is operations[1].args[0]
    assert operations[-4].value[0] is operations[-2].value[0] is operations[-3].value[1][0]


def test_damage_in_a_long_history_is_named_by_its_line(path: Path) -> None:
    write(long_history(), path)
    lines = path.read_bytes().splitlines(keepends=True)
    path.write_bytes(b"".join((*lines[:9000], b"\n", *lines[9000:])))
    with pytest.raises(DamagedError, match=r"history\.jsonl:9001: damaged line"):
        read_recorded(path)


def test_a_negative_log_position_means_that_there_is_none(path: Path) -> None:
    write([replace(example()[1], epoch=-1, offset=-2)], path)
    assert [(op.epoch, op.offset) for op in read_recorded(path)] == [(None, None)]


def test_errors_are_masked_but_values_are_not(path: Path) -> None:
    text = "password=x1"
    write([Operation(id=0, process=0, f="put", args=(text,), call_ns=0, return_ns=1, error=text)], path)
    (operation,) = read_recorded(path)
    assert (operation.args, operation.error) == ((text,), "password=***")


def test_outcome_codes_map_to_their_outcomes() -> None:
    assert (OUTCOMES[OK], OUTCOMES[FAIL], OUTCOMES[INFO]) == (Outcome.OK, Outcome.FAIL, Outcome.INFO)


def test_the_answering_node_replaces_the_one_asked(path: Path) -> None:
    with Spool() as spool:
        recorder = Recorder(spool.open(path), ORIGIN)
        recorder.call(Invocation(f="get", node="n1"), process=0, call_ns=1)
        recorder.call(Invocation(f="get", node="n1"), process=0, call_ns=1)
        recorder.returned(0, Outcome.OK, return_ns=2, reply=Reply(node="n2"))
        recorder.returned(1, Outcome.OK, return_ns=2, reply=Reply())
    assert [op.node for op in read_recorded(path)] == ["n2", "n1"]


@given(cut=st.integers(1, 60))
def test_a_truncated_last_line_is_left_out_and_flagged(cut: int) -> None:
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory) / "history.jsonl"
        write(example(), path)
        whole = path.read_bytes()
        last = whole.rstrip(b"\n").rfind(b"\n") + 1
        path.write_bytes(whole[: max(last + 1, len(whole) - cut)])
        history = read_recorded(path)
        assert history.truncated
        assert [op.id for op in history] == [1, 0, 2]


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        (lambda lines: [lines[0][:20] + b"\n", *lines[1:]], r"history.jsonl:1: this is not a history"),
        (lambda lines: [b'{"a":1}\n', *lines[1:]], r"history.jsonl:1: this is not a history"),
        (lambda lines: [lines[0].replace(b'"version":1', b'"version":9'), *lines[1:]], r":1: .*version 9"),
        (lambda lines: [], r"history.jsonl:1: nothing was recorded"),
        (lambda lines: [lines[0][:-1]], r"history.jsonl:1: nothing was recorded"),
        (lambda lines: [*lines[:3], b"\x00\x00\xff\n", *lines[4:]], r"history.jsonl:4: damaged line"),
        (lambda lines: [*lines[:-1], lines[-1][:-9] + b"\n"], r"history.jsonl:8: damaged line"),
        (lambda lines: [lines[0], *lines[2:]], r"history.jsonl:\d: damaged line: this is neither"),
        (lambda lines: [*lines[:2], lines[1], *lines[2:]], r"history.jsonl:3: damaged line: this is neither"),
        (lambda lines: [*lines[:2], b'{"id":0,"return":0,"outcome":"ok"}\n'], r"returns before its call"),
        (lambda lines: [*lines[:4], lines[3]], r"history.jsonl:5: damaged line: this is neither"),
        (lambda lines: [*lines[:4], lines[2]], r"history.jsonl:5: damaged line: this is neither"),
        (lambda lines: [*lines[:2], b'{"id":0,"return":4}\n'], r":3: damaged line: a return needs"),
        (lambda lines: [lines[0], b'{"id":0,"call":4}\n'], r":2: damaged line: a call needs"),
        (lambda lines: [lines[0], lines[1].replace(b'"call":1', b'"call":-1')], r":2: .* is negative"),
        (lambda lines: [*lines[:2], b"{}\n"], r"history.jsonl:3: damaged line"),
        (lambda lines: [*lines[:2], b'{"id":0,"return":"x","outcome":"ok"}\n'], r"history.jsonl:3: damaged"),
        (lambda lines: [*lines[:2], b'{"id":0,"return":4,"outcome":"odd"}\n'], r"history.jsonl:3: damaged"),
    ],
)
def test_damage_is_named_by_file_and_line(path: Path, damage, message: str) -> None:  # type: ignore[no-untyped-def]
    write(example(), path)
    path.write_bytes(b"".join(damage(path.read_bytes().splitlines(keepends=True))))
    with pytest.raises(DamagedError, match=message):
        list(read_recorded(path))


def test_a_missing_history_file_is_reported_as_damaged(tmp_path: Path) -> None:
    with pytest.raises(DamagedError, match="No such file"):
        read_recorded(tmp_path / "none")


def test_a_value_that_json_cannot_encode_raises_a_harness_error(path: Path) -> None:
    with Spool() as spool:
        recorder = Recorder(spool.open(path), ORIGIN)
        for value in (object(), "\udcff"):
            recorder.call(Invocation(f="get"), process=0, call_ns=1)
            with pytest.raises(HarnessError, match="cannot be recorded"):
                recorder.returned(0, Outcome.OK, return_ns=1, reply=Reply(value=value))
        recorder.returned(0, Outcome.INFO, return_ns=3, reply=Reply(), error="odd \udcff bytes")
    (first, *_) = read_recorded(path)
    assert first.error == "odd \\udcff bytes"


def test_a_full_disk_keeps_what_was_recorded(path: Path) -> None:
    disk = SmallDisk(room=2000, chunk=100)
    file = LineFile(path, disk)
    recorder = Recorder(file, ORIGIN)
    with pytest.raises(DirectoryError, match="No space left"):
        for number in range(1000):
            id_ = recorder.call(Invocation(f="append", args=("k", number)), process=0, call_ns=number)
            recorder.returned(id_, Outcome.OK, return_ns=number, reply=Reply())
            file.drain()
    path.write_bytes(disk.data)
    history = read_recorded(path)
    assert history.truncated
    assert [op.args[1] for op in islice(history, 10)] == list(range(10))


def test_a_killed_harness_leaves_a_readable_history(path: Path) -> None:
    script = f"""
import itertools
from pathlib import Path
from harness.history.history import Origin
from harness.history.operation import Outcome
from harness.history.operation import Invocation, Reply
from harness.history.recorder import Recorder
from harness.history.recorder import Spool
with Spool() as spool:
    recorder = Recorder(spool.open(Path({str(path)!r})), Origin.now())
    for number in itertools.count():
        id_ = recorder.call(Invocation(f="append", args=("k", number)), process=0, call_ns=number)
        recorder.returned(id_, Outcome.OK, return_ns=number, reply=Reply())
"""
    child = subprocess.Popen([sys.executable, "-c", script])
    try:
        wait_for(lambda: path.exists() and path.stat().st_size > 100_000, "the child to record", 30.0)
    finally:
        child.send_signal(signal.SIGKILL)
        child.wait()
    read = [op.args[1] for op in read_recorded(path)]
    assert len(read) > 500
    assert read == list(range(len(read)))


def test_a_forwarded_call_keeps_both_nodes(path: Path) -> None:
    with Spool() as spool:
        recorder = Recorder(spool.open(path), ORIGIN)
        id_ = recorder.call(Invocation(f="append", node="n1"), process=0, call_ns=1)
        recorder.returned(id_, Outcome.OK, return_ns=2, reply=Reply(node="n2"))
    (operation,) = read_recorded(path)
    assert (operation.forwarded_by, operation.node) == ("n1", "n2")
