import json
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace
from test_history import histories, json_values

from harness.errors import FolderError, UsageError
from harness.history.columns.values import Keyword, Members, Tagged
from harness.history.history import History
from harness.history.operation import Operation, Outcome
from harness.history.reading.read import read
from harness.history.writing.write import export

edn_values = st.recursive(
    json_values | st.text("abc", min_size=1, max_size=3).map(Keyword) | st.integers(-(2**70), 2**70),
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.lists(inner, max_size=3).map(Members)
        | st.dictionaries(st.integers(0, 3), inner, max_size=2)
        | st.builds(Tagged, st.just("inst"), inner)
    ),
    max_leaves=6,
)


def parts(value):
    """What is done in a transaction has a keyword for its name."""
    if not isinstance(value, list):
        return value
    named = [isinstance(each, list) and each and isinstance(each[0], str) for each in value]
    return [
        [Keyword("r"), *each[1:]] if has_name else each for each, has_name in zip(value, named, strict=True)
    ]


@st.composite
def foreign_histories(draw):
    """Operations as others' files have them: one argument, processes one after the other."""
    operations = []
    for process in range(draw(st.integers(1, 3))):
        now = draw(st.integers(0, 5))
        for _ in range(draw(st.integers(0, 3))):
            returned = now + draw(st.integers(0, 3))
            outcome = draw(st.sampled_from(list(Outcome)))
            never = outcome is Outcome.INFO and draw(st.booleans())
            f = draw(st.sampled_from(["read", "write", "txn", "a/b-c"]))
            values = edn_values.map(parts) if f == "txn" else edn_values
            value = draw(values)
            operations.append(
                Operation(
                    id=0,
                    process=process,
                    f=f,
                    args=() if value is None else (value,),
                    node=draw(st.sampled_from(["n1", None])),
                    call_ns=now,
                    return_ns=None if never else returned,
                    outcome=outcome,
                    value=draw(values) if outcome is Outcome.OK else None,
                    error=None if outcome is Outcome.OK or never else draw(st.none() | st.text(max_size=3)),
                )
            )
            now = returned + draw(st.integers(0, 1))
            if never:
                break
    return History.of([replace(each, id=number) for number, each in enumerate(operations)])


def round_trip(path, table, target):
    export(table, path, target)
    return list(read(path).history.by_call())


def without_ids(operations):
    """Without ids, which others' formats do not have, and in an order of their own."""
    return sorted(({**json_like(each), "id": 0} for each in operations), key=repr)


def json_like(operation):
    return {name: with_types(getattr(operation, name)) for name in operation.__struct_fields__}


def with_types(value):
    """A value and all its types: 1 and True, keyword and text differ, tuples and lists do not."""
    if isinstance(value, Members | Tagged):
        return [type(value).__name__, *map(with_types, value)]
    if isinstance(value, list | tuple):
        return ["list", *map(with_types, value)]
    if isinstance(value, dict):
        return ["map", *((with_types(key), with_types(each)) for key, each in value.items())]
    return [type(value).__name__, value]


@given(table=foreign_histories())
def test_foreign_histories_round_trip_through_edn(tmp_path_factory, table):
    if not len(table):
        return
    found = round_trip(tmp_path_factory.mktemp("x") / "h.edn", table, "edn")
    assert without_ids(found) == without_ids(table.by_call())


@pytest.mark.parametrize("name", ["", "read all", "a]", '"'])
def test_names_that_are_not_keywords_round_trip_through_edn(tmp_path, name):
    operation = Operation(
        id=0,
        process=0,
        f=name or "txn",
        args=([[name, "k", 1]],),
        call_ns=0,
        return_ns=1,
        outcome=Outcome.OK,
        value=[[name, "k", 1]],
    )
    assert round_trip(tmp_path / "h.edn", History.of([operation]), "edn") == [operation]
    assert round_trip(tmp_path / "t.edn", History.of([replace(operation, f="txn")]), "edn") == [
        replace(operation, f="txn")
    ]


@given(operations=histories())
def test_recorded_histories_round_trip_through_export(tmp_path_factory, operations):
    table = History.of(operations)
    found = round_trip(tmp_path_factory.mktemp("x") / "h", table, "jsonl")
    assert sorted(found, key=lambda each: each.id) == sorted(operations, key=lambda each: each.id)


@given(table=foreign_histories())
@pytest.mark.parametrize("target", ["json", "jsonl"])
def test_foreign_histories_keep_outcomes_and_times_through_json(tmp_path_factory, table, target):
    if not len(table):
        return
    path = tmp_path_factory.mktemp("x") / "h"
    once = History.of(round_trip(path, table, target))
    again = round_trip(path, once, target)
    assert without_ids(again) == without_ids(once.by_call())
    assert [(each.f, each.outcome, each.call_ns, each.return_ns) for each in once.by_call()] == [
        (each.f, each.outcome, each.call_ns, each.return_ns) for each in table.by_call()
    ]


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


def test_the_json_export_has_the_fields_that_elle_cli_reads(tmp_path):
    export(History.of(OURS), tmp_path / "h.json", "json")
    lines = [json.loads(line) for line in (tmp_path / "h.json").read_text().splitlines()]
    assert lines[3] == {"type": "ok", "process": 0, "f": "read", "value": ["k", 1], "time": 3, "index": 3}


def test_an_export_that_cannot_be_written_raises_an_error(tmp_path, monkeypatch):
    table = History.of(OURS)
    with pytest.raises(UsageError, match="can't be written"):
        export(table, tmp_path / "no" / "h.edn", "edn")
    with pytest.raises(FolderError, match="No space left"):
        export(table, Path("/dev/full"), "edn")
