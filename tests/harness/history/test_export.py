import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from harness.errors import DirectoryError, UsageError
from harness.files.safe_io import open_named_output
from harness.history.export import export
from harness.history.history import History
from harness.history.operation import Operation, Outcome

OURS = [
    Operation(id=0, process=0, f="put", args=("k", 1), call_ns=0, return_ns=1, outcome=Outcome.OK),
    Operation(id=1, process=0, f="get", args=("k",), call_ns=2, return_ns=3, outcome=Outcome.OK, value=1),
    Operation(
        id=2, process=0, f="cas", args=("k", 1, 2), call_ns=4, return_ns=5, outcome=Outcome.OK, value=True
    ),
    Operation(
        id=3, process=0, f="cas", args=("k", 1, 3), call_ns=6, return_ns=7, outcome=Outcome.OK, value=False
    ),
    Operation(id=4, process=0, f="get", args=("new",), call_ns=8, return_ns=9, outcome=Outcome.OK),
    Operation(id=5, process=0, f="increment", args=("c", 2), call_ns=10, return_ns=11, outcome=Outcome.OK),
    Operation(
        id=6,
        process=0,
        f="txn",
        args=([["append", "l", 1], ["get", "l", None]],),
        call_ns=12,
        return_ns=13,
        outcome=Outcome.OK,
        value=[["append", "l", 1], ["get", "l", [1]]],
    ),
    Operation(id=7, process=0, f="put", args=("k", 9), call_ns=14, return_ns=15, error="gone"),
]


def test_operations_are_exported_with_the_names_of_jepsen(tmp_path):
    export(History.of(OURS), tmp_path / "h.edn", "edn")
    lines = (tmp_path / "h.edn").read_text().splitlines()
    assert lines[:4] == [
        '{:type :invoke, :process 0, :f :write, :value ["k" 1], :time 0, :index 0}',
        '{:type :ok, :process 0, :f :write, :value ["k" 1], :time 1, :index 1}',
        '{:type :invoke, :process 0, :f :read, :value ["k" nil], :time 2, :index 2}',
        '{:type :ok, :process 0, :f :read, :value ["k" 1], :time 3, :index 3}',
    ]
    assert lines[7] == '{:type :fail, :process 0, :f :cas, :value ["k" [1 3]], :time 7, :index 7}'
    assert lines[9] == '{:type :ok, :process 0, :f :read, :value ["new" nil], :time 9, :index 9}'
    assert lines[11] == '{:type :ok, :process 0, :f :add, :value ["c" 2], :time 11, :index 11}'
    assert ':value [[:append "l" 1] [:r "l" nil]]' in lines[12]
    assert ':value [[:append "l" 1] [:r "l" [1]]]' in lines[13]
    assert lines[15] == (
        '{:type :info, :process 0, :f :write, :value ["k" 9], :error "gone", :time 15, :index 15}'
    )


def test_values_of_every_json_type_are_written_as_edn(tmp_path):
    value = {"a": [None, True, False, 1.5, 2**70], 'q"\\': "x\ny\r"}
    export(
        History.of([Operation(id=0, process=0, f="read all", args=(value,), node="n1", call_ns=0)]),
        tmp_path / "h",
        "edn",
    )
    assert (tmp_path / "h").read_text() == (
        '{:type :invoke, :process 0, :f "read all", :value {"a" [nil true false 1.5 1180591620717411303424], '
        r'"q\"\\" "x\ny\r"}, :node "n1", :time 0, :index 0}'
        "\n"
    )


def test_events_at_one_instant_keep_each_process_sequential(tmp_path):
    operations = [replace(each, call_ns=5, return_ns=5) for each in reversed(OURS[:2])]
    export(History.of(operations), tmp_path / "h", "json")
    lines = map(json.loads, (tmp_path / "h").read_text().splitlines())
    assert [f"{each['type']} {each['f']}" for each in lines] == [
        "invoke write",
        "ok write",
        "invoke read",
        "ok read",
    ]


def test_overlapping_operations_are_written_in_time_order(tmp_path):
    times_ns = {1: (1, 2), 0: (0, 5), 3: (6, 7), 4: (8, 9), 5: (10, 11), 2: (3, None)}
    operations = [
        replace(OURS[0], id=id_, call_ns=call_ns, return_ns=return_ns)
        for id_, (call_ns, return_ns) in times_ns.items()
    ]
    assert export(iter(operations), tmp_path / "h", "json") == 6
    lines = [json.loads(line) for line in (tmp_path / "h").read_text().splitlines()]
    assert [line["time"] for line in lines] == [0, 1, 2, 3, 5, 6, 7, 8, 9, 10, 11]
    assert [line["index"] for line in lines] == list(range(11))


def test_the_json_export_has_the_fields_that_elle_cli_reads(tmp_path):
    export(History.of(OURS), tmp_path / "h.json", "json")
    lines = [json.loads(line) for line in (tmp_path / "h.json").read_text().splitlines()]
    assert lines[3] == {"type": "ok", "process": 0, "f": "read", "value": ["k", 1], "time": 3, "index": 3}


def test_a_named_link_to_a_new_file_is_followed_and_not_replaced(tmp_path):
    (tmp_path / "link").symlink_to("new.edn")
    export(History.of(OURS), tmp_path / "link", "edn", open_named_output)
    assert (tmp_path / "link").is_symlink()
    assert ":invoke" in (tmp_path / "new.edn").read_text()


def test_an_export_that_cannot_be_written_raises_an_error(tmp_path, monkeypatch):
    table = History.of(OURS)
    with pytest.raises(UsageError, match="cannot be written"):
        export(table, tmp_path / "no" / "h.edn", "edn", open_named_output)
    with pytest.raises(DirectoryError, match="No space left"):
        export(table, Path("/dev/full"), "edn", open_named_output)
