"""The sequence chart of a run shows its events in order, and stays short enough to read."""

import re
import shutil
from collections.abc import Iterable
from pathlib import Path

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from harness.analysis import run_analysis
from harness.api import Role
from harness.api.checker import ExplanationLine
from harness.api.events import Waiting
from harness.api.injection import Injection
from harness.api.progress import StatusSample
from harness.errors import UsageError
from harness.history.history import History
from harness.history.operation import Operation, Outcome
from harness.record.recording import Recording
from harness.record.result import RootCause
from harness.report import run_page, sequence
from harness.report.sequence import CLIENTS, Chart, Gap, Row, collapse_repeats, excerpt, mark_cause
from harness.run import lifecycle
from harness.scenario import scenario_file
from harness.scenario.workloads.standard import append
from harness.text import brief
from harness.verdict import Verdict

S = 1_000_000_000

NUMBERED = re.compile(r"[→←] (?P<number>\d+)(?: \(the harness\))?: (?P<f>\w+) .*")

UNFENCED = """
name: unfenced
mode: quorum
nodes: 3
backend: sim
settings: {bug: old-primary-not-fenced}
workload: {name: append, rate: 15}
time_limit_s: 3
faults:
  - {pause: {}, target: n1, at_s: 0.5, for_s: 1.0}
"""

LOSS = RootCause(
    verdict=Verdict.FAILED,
    checker="durability",
    key="durability",
    title="lost",
    injections=(4,),
    operation=7,
    lost="7",
    lost_write=7,
    lost_ns=800 * S,
    lines=(ExplanationLine(800 * S, "n3 is elected", decisive=True),),
)


def chart_of(directory: Path) -> Chart:
    recording = Recording(directory)
    return sequence.build_chart(recording, run_analysis.analyze(recording).causes)


def make_row(at_s: float, text: str, *, who: str | None = "n1", kind: str = "routine") -> Row:
    return Row(at_ns=round(at_s * S), who=who, kind=kind, text=text)


def lines_of(rows: Iterable[Row | Gap], columns: tuple[str, ...] = ("n1",)) -> list[str]:
    chart = Chart(columns=(CLIENTS, *columns), rows=tuple(rows), violations=())
    return sequence.format_chart(chart).splitlines()


@pytest.fixture(scope="module")
def recorded(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A failed run of some hundred operations, most of which have nothing to do with it."""
    for seed in range(20):
        scenario = replace(scenario_file.parse(UNFENCED, "unfenced"), seed=seed)
        directory = tmp_path_factory.mktemp("recorded")
        if lifecycle.perform(Recording(directory, scenario)).verdict is Verdict.FAILED:
            return directory
    raise AssertionError("the planted bug was not found with 20 seeds")


def test_a_row_has_its_time_and_its_column() -> None:
    _, line = lines_of([make_row(0.0015, "starts, blank")], ("n1", "n2"))
    assert line == f"   0.0015  {'│':25}{'starts, blank':25}│"


def test_a_fault_row_spans_all_columns_and_a_gap_counts_its_rows() -> None:
    _, fault, gap = lines_of([make_row(1, "pause n1", who=None, kind="fault"), Gap(rows=7)])
    assert fault.startswith("   1.0000  ─── pause n1 ───")
    assert "(7 rows left out)" in gap


def test_a_long_key_takes_at_most_four_lines() -> None:
    key = "list0" + 301 * "x" + "end"
    _, *lines = lines_of([make_row(1, brief(f"→ 1: append {key} 304"), who=CLIENTS, kind="call")])
    assert len(lines) <= 4
    assert "append" in lines[0]
    assert any("304" in line for line in lines)


def test_padding_is_left_out_and_short_words_are_kept_whole() -> None:
    assert brief(f"append set-6{300 * '.'}=618 1") == "append set-6…=618 1"
    assert brief(f"append {48 * 'k'} 1") == f"append {48 * 'k'} 1"
    assert brief("a  b ..... 1000000000") == "a  b ..... 1000000000"


def test_repeated_events_of_a_node_are_collapsed() -> None:
    again = [make_row(number, "CUTS 2:3 off its log", kind="major") for number in range(50)]
    other = make_row(20.5, "CUTS 2:3 off its log", who="n2", kind="major")
    rows = collapse_repeats(sorted([*again, other], key=lambda row: row.at_ns))
    assert rows == [
        again[0],
        again[1],
        other,
        make_row(49, "CUTS 2:3 off its log, 50 times in all", kind="major"),
    ]


def test_few_repeats_and_client_calls_are_not_collapsed() -> None:
    few = [make_row(number, "has 1:1 on disk") for number in range(5)]
    calls = [make_row(10 + number, "→ append", who=CLIENTS, kind="call") for number in range(9)]
    assert collapse_repeats([*few, *calls]) == [*few, *calls]


@pytest.mark.parametrize(("acknowledged", "last"), [(500, 799), (900, 899)])
def test_an_excerpt_keeps_the_marked_fault_lost_write_and_last_row_before_the_loss(
    acknowledged: int, last: int
) -> None:
    rows = [
        make_row(number, f"{number}", kind="routine" if number % 3 else "fault") for number in range(1000)
    ]
    rows[30] = replace(rows[30], injection=4)
    rows[400], rows[acknowledged] = (replace(rows[at], operation=7) for at in (400, acknowledged))
    kept = [
        row
        for row in excerpt(mark_cause(rows, replace(LOSS, lost_ns=(last + 1) * S)), [], most=5)
        if isinstance(row, Row)
    ]
    assert {row.text: row.marks for row in kept} == {
        "30": ("the most likely cause of the violation",),
        "400": (),
        f"{acknowledged}": ("the lost write",),
        f"{last}": ("the last row before the loss became certain",),
        "n3 is elected": (),
    }
    assert "▲ the lost write" in map(str.strip, lines_of(kept))


def test_a_write_that_survived_with_too_few_copies_is_not_called_lost() -> None:
    rows = [replace(make_row(number, "ok", kind="ok"), operation=number) for number in range(12)]
    shown = mark_cause(rows, replace(LOSS, operation=2, lost_ns=10 * S))
    assert {row.operation: row.marks for row in shown if row.marks} == {
        2: ("the operation that shows the violation",),
        7: ("the lost write",),
        9: ("the last row before the loss became certain",),
    }


def test_every_lost_write_is_labelled_as_lost() -> None:
    rows = [replace(make_row(number, "ok", kind="ok"), operation=number) for number in range(12)]
    shown = mark_cause(rows, replace(LOSS, lost="2-3,7,10"))
    assert [row.operation for row in shown if row.text == "ok (lost)"] == [2, 3, 7, 10]


def test_a_fault_is_shown_at_its_start_and_not_when_a_probe_confirmed_it() -> None:
    (row,) = sequence.fault_rows(
        [Injection(id=4, fault="kill", targets=("n1",), from_ns=S, injected_ns=2 * S)]
    )
    assert (row.at_ns, row.injection) == (S, 4)


def test_a_system_without_node_events_shows_its_changes_of_role() -> None:
    roles = (Role.REPLICA, Role.REPLICA, None, Role.PRIMARY)
    rows = sequence.role_changes(
        StatusSample(at_ns=at, node="n2", role=role) for at, role in enumerate(roles)
    )
    assert {row.at_ns: row.text for row in rows} == {
        0: "answers as replica",
        2: "does not answer",
        3: "answers as primary",
    }


def test_the_excerpt_of_a_long_run_keeps_the_rows_around_explanation_steps_and_faults() -> None:
    rows = [make_row(number, f"has 1:{number} on disk") for number in range(1000)]
    rows[300] = make_row(300, "pause n1", who=None, kind="fault")
    kept = excerpt(rows, [700 * S], most=40)
    shown = [row.at_ns // S for row in kept if isinstance(row, Row)]
    assert shown == [*range(294, 307), *range(687, 714)]
    assert [row.rows for row in kept if isinstance(row, Gap)] == [294, 380, 286]


def test_many_faults_do_not_crowd_out_the_rows_around_explanation_steps() -> None:
    rows = [
        make_row(number, f"{number}", kind="fault" if number % 5 == 0 else "routine")
        for number in range(2000)
    ]
    rows = [replace(row, injection=number // 10) for number, row in enumerate(rows)]
    kept = excerpt(rows, [1800 * S, 1900 * S], most=40)
    shown = {row.at_ns // S for row in kept if isinstance(row, Row)}
    assert shown >= {*range(1796, 1805), *range(1896, 1905)}


@given(
    count=st.integers(min_value=0, max_value=60),
    at_s=st.lists(st.integers(min_value=-5, max_value=70)),
    most=st.integers(min_value=1, max_value=40),
)
def test_every_omitted_row_is_counted_in_a_gap(count: int, at_s: list[int], most: int) -> None:
    rows = [make_row(number, f"{number}") for number in range(count)]
    kept = excerpt(rows, [each * S for each in at_s], most=most)
    shown = [row for row in kept if isinstance(row, Row)]
    assert shown == sorted(shown, key=lambda row: row.at_ns)
    assert len(shown) == min(count, most)
    assert len(shown) + sum(row.rows for row in kept if isinstance(row, Gap)) == count


@pytest.fixture
def whole(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sequence, "MOST_ROWS", 10_000)


@pytest.mark.usefixtures("whole")
def test_the_chart_of_a_recorded_run_shows_clients_nodes_and_faults(recorded: Path) -> None:
    chart = chart_of(recorded)
    assert chart.columns == (CLIENTS, "n1", "n2", "n3")
    rows = [row for row in chart.rows if isinstance(row, Row)]
    assert [row.at_ns for row in rows] == sorted(row.at_ns for row in rows)
    seen = {(row.who, row.kind, row.text) for row in rows}
    assert any(who is None and text == "pause n1" for who, _, text in seen)
    assert any(who is None and text == "end of pause n1" for who, _, text in seen)
    assert any(who == "n1" and text.startswith("PRIMARY of epoch 1") for who, _, text in seen)
    assert any(who in ("n2", "n3") and kind == "major" and "election" in text for who, kind, text in seen)
    assert any(who == "n2" and text.startswith("has 1") for who, _, text in seen)
    assert any(text.endswith(" times in all") for _, _, text in seen)
    assert {who for who, kind, _ in seen if kind == "read"} == {"n1", "n2", "n3"}
    assert {finding.verdict for finding in chart.violations} == {Verdict.FAILED}


def operation(**fields: object) -> Operation:
    usual = {"id": 1, "process": 0, "f": "txn", "call_ns": S, "return_ns": 2 * S, "outcome": Outcome.OK}
    return Operation(**{**usual, "node": "n1", **fields})  # type: ignore[arg-type]


def texts(*operations: Operation) -> list[str]:
    rows = sequence.operation_rows(History.of(operations), append({}), None)
    return [row.text for row in sorted(rows, key=lambda row: row.at_ns)]


def test_operations_have_the_numbers_of_the_history() -> None:
    slow = operation(id=2, f="append", args=("k", 7), call_ns=S, return_ns=3 * S)
    quick = operation(id=1, f="append", args=("k", 8), call_ns=S + 1, return_ns=2 * S)
    assert texts(quick, slow)[:2] == ["→ 2: append k 7", "→ 1: append k 8"]


def test_the_reply_row_of_a_transaction_shows_what_it_read() -> None:
    asked = (("append", "k", 1), ("get", "l", None), ("get", "m", None))
    answered = [["append", "k", None], ["get", "l", [3, 4]], ["get", "m", None]]
    assert texts(operation(args=(asked,), value=answered, epoch=1, offset=7)) == [
        "→ 1: txn append k 1; get l; get m",
        "← 1: txn ok, n1 1:7 = get l [3, 4]; get m None",
    ]
    blind = operation(args=((("append", "k", 1),),), value=[["append", "k", None]])
    assert texts(blind)[1] == "← 1: txn ok, n1"


@pytest.mark.parametrize("value", [[], [[]], [["get"], 3], "x", {"a": 1}, [["get", "k", 1], ["get", "l", 2]]])
def test_a_reply_of_any_shape_is_shown(value: object) -> None:
    asked = (("get", "k", None),)
    assert texts(operation(args=(asked,), value=value))[1] == f"← 1: txn ok, n1 = {value}"
    assert texts(operation(f="odd", args=(), value=value))[1] == f"← 1: odd ok, n1 = {value}"


def test_a_read_shows_its_value_even_if_it_is_none() -> None:
    assert texts(operation(f="get", args=("k",), value=None))[1] == "← 1: get ok, n1 = None"
    assert texts(operation(f="append", args=("k", 7), value=None))[1] == "← 1: append ok, n1"
    assert texts(operation(f="peek", args=(("k", "l"),), value=[[1], None])) == [
        "→ 1: peek k, l",
        "← 1: peek ok, n1 = k [1]; l None",
    ]
    long = operation(f="get", args=("k",), value=list(range(100)))
    assert texts(long)[1] == "← 1: get ok, n1 = [0, 1, 2, 3, 4, 5, … 88 more …, 94, 95, 96, 97, 98, 99]"


def test_final_reads_in_parts_are_compared_node_by_node() -> None:
    def read(node: str, keys: range, number: int) -> Operation:
        asked = tuple(f"k{key}" for key in keys)
        value = [[key] for key in keys if (node, key) != ("n2", 7)]
        value += [[]] * (len(asked) - len(value))
        fields = {"id": number, "f": "peek", "args": (asked,), "value": value, "node": node, "process": -1}
        return operation(**fields, call_ns=(10 + number) * S, return_ns=(11 + number) * S)

    reads = [
        read(node, keys, 2 * place + part)
        for place, node in enumerate(("n1", "n2"))
        for part, keys in enumerate((range(20, 40), range(7, 8)))
    ]
    rows = [
        row for row in sequence.operation_rows(History.of(reads), append({}), 5 * S) if row.kind == "read"
    ]
    assert [(row.who, row.text) for row in rows] == [
        ("n1", "final read: 20 values common to all, k7=7"),
        ("n2", "final read: 20 values common to all"),
    ]


def test_a_waiting_node_shows_its_reason() -> None:
    event = Waiting(node="n1", at_ns=S, epoch=1, reason="waits for a majority")
    (row,) = sequence.node_rows([event])
    assert (row.who, row.kind, row.text) == ("n1", "major", "has no primary: waits for a majority")


def test_unknown_refused_and_degraded_replies_are_labelled() -> None:
    open_ended = operation(f="put", args=("k", 1), outcome=Outcome.INFO, return_ns=None)
    assert texts(open_ended) == ["→ 1: put k 1"]
    assert texts(operation(f="put", args=("k", 1), outcome=Outcome.INFO))[1] == "← 1: put unknown"
    assert texts(operation(f="put", args=("k", 1), outcome=Outcome.FAIL))[1] == "← 1: put refused"
    degraded = operation(f="put", args=("k", 1), degraded=True, epoch=2, offset=None)
    assert texts(degraded)[1] == "← 1: put ok, n1, degraded"


@pytest.mark.usefixtures("whole")
def test_calls_and_answers_share_a_number_and_those_of_the_harness_are_named(recorded: Path) -> None:
    calls: dict[str, str] = {}
    answered = set()
    rows = [row for row in chart_of(recorded).rows if isinstance(row, Row) and row.who == CLIENTS]
    for row in rows:
        number, f = NUMBERED.fullmatch(row.text).group("number", "f")  # type: ignore[union-attr]
        if row.kind == "call":
            calls[number] = f
        elif number in calls:
            assert calls[number] == f
            answered.add(number)
    assert len(answered) > 5
    assert rows[0].text.startswith("→ 0 (the harness): append list")
    assert any(re.fullmatch(r"← \d+: append ok, n1 1\d+:\d+", row.text) for row in rows)
    assert {row.kind for row in rows} >= {"call", "ok", "info"}


def test_only_the_first_three_violations_are_listed() -> None:
    violations = [replace(LOSS, title=f"write {number}") for number in range(5)]
    text = sequence.format_chart(Chart(columns=(CLIENTS,), rows=(), violations=tuple(violations)))
    assert [f"write {number}" in text for number in range(5)] == [True, True, True, False, False]
    assert "2 more violations" in text


def test_the_page_of_a_failed_run_includes_the_sequence_chart(recorded: Path) -> None:
    assert run_page.load(Recording(recorded)).sequence == chart_of(recorded)


def test_a_page_says_why_it_has_no_sequence_chart(recorded: Path, tmp_path: Path) -> None:
    directory = tmp_path / "run"
    shutil.copytree(recorded, directory)
    saved = msgspec.json.decode((directory / "scenario.json").read_bytes())
    for workload, options, message in (
        ("nothere", {}, "no workload is called 'nothere'"),
        ("script", {"passed": 3}, r"scenario.json: passed: unknown option 'passed'"),
    ):
        changed = {**saved, "workload": workload, "workload_options": options}
        (directory / "scenario.json").write_bytes(msgspec.json.encode(changed))
        page = run_page.load(Recording(directory, trust=None))
        assert page.sequence is None
        assert page.sequence_error is not None
        assert message in page.sequence_error
        with pytest.raises(UsageError, match=message):
            sequence.chart_of(Recording(directory, trust=None))


def test_a_very_long_run_has_the_same_marks(recorded: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def marks() -> set[Row]:
        cause = replace(
            LOSS, injections=(0,), lost_ns=S, lines=(ExplanationLine(S, "n3 is elected", decisive=True),)
        )
        return {
            row
            for row in sequence.build_chart(Recording(recorded), [cause]).rows
            if isinstance(row, Row) and row.marks
        }

    expected = marks()
    monkeypatch.setattr(sequence, "MOST_EVENTS", 10)
    monkeypatch.setattr(sequence, "MOST_ROWS", 3)
    assert marks() == expected
    assert sum(len(row.marks) for row in expected) == 3


def test_the_explanation_of_a_primary_without_a_fence_can_be_read_in_a_minute(recorded: Path) -> None:
    lines = sequence.format_chart(sequence.chart_of(Recording(recorded))).splitlines()
    assert len(lines) < 200
    assert any("left out)" in line for line in lines)
    assert any(line.startswith("FAILED, reported by ") for line in lines)
