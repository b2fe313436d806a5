import re
from pathlib import Path

import pytest
from small import FAIL, check, op, table, titles
from synthetic.catalogue import generated

from checkers.histories.isolation import ListAppendIsolation, RwRegisterIsolation
from checkers.transactions import MODELS, NAMES
from checkers.transactions.models import CANONICAL
from harness.api.checker import BareHistory
from harness.cli import command_line
from harness.verdict import Verdict

SERIAL = (
    op("txn", [["append", "x", 1], ["r", "x", None]], at=(0, 1), value=[["append", "x", 1], ["r", "x", [1]]]),
    op("txn", [["r", "x", None]], at=(2, 3), value=[["r", "x", [1]]]),
)
SKEW = (
    op(
        "txn", [["r", "x", None], ["append", "y", 1]], at=(0, 9), value=[["r", "x", None], ["append", "y", 1]]
    ),
    op(
        "txn",
        [["r", "y", None], ["append", "x", 2]],
        at=(0, 9),
        value=[["r", "y", []], ["append", "x", 2]],
        process=1,
    ),
    op(
        "txn",
        [["r", "x", None], ["r", "y", None]],
        at=(10, 11),
        value=[["r", "x", [2]], ["r", "y", [1]]],
        process=2,
    ),
)


def test_a_serial_history_has_no_isolation_anomaly():
    result = check(ListAppendIsolation({}), *SERIAL)
    assert (result.verdict, result.summary) == (Verdict.HOLDS, "2 transactions: no anomaly")


@pytest.mark.parametrize(
    "micro",
    [["append", "x"], ["append", "x", 1, 2], [], "abc", 3, None],
    ids=["two", "four", "none", "text", "number", "nil"],
)
def test_an_unknown_micro_operation_makes_isolation_inconclusive(micro):
    odd = [micro, ["append", "x", 9]]
    stranger = op("odd", odd, at=(4, 5), value=odd)
    assert check(ListAppendIsolation({}), *SERIAL, stranger).verdict is Verdict.INCONCLUSIVE


def test_a_write_skew_violates_serializability_and_not_snapshot_isolation():
    result = check(ListAppendIsolation({}), *SKEW)
    assert (result.verdict, result.anomalies) == (Verdict.VIOLATED, ("G2-item",))
    assert titles(result) == ["G2-item: 1 case"]
    allowed = check(ListAppendIsolation({}), *SKEW, consistency="snapshot-isolation")
    assert (allowed.verdict, allowed.anomalies, allowed.pictures) == (Verdict.HOLDS, ("G2-item",), {})


def test_a_read_of_a_failed_append_is_g1a():
    failed = op("txn", [["append", "x", 7]], at=(0, 1), outcome=FAIL)
    seen = op("txn", [["r", "x", None]], at=(2, 3), value=[["r", "x", [7]]])
    assert check(
        ListAppendIsolation({}), failed, seen, op("txn", [["append", "x", 8]], at=(4, 5))
    ).anomalies == ("G1a",)


def test_assuming_linearizable_keys_makes_a_stale_register_read_unserializable():
    stale = (
        op("txn", [["w", "x", 1]], at=(0, 1), value=[["w", "x", 1]]),
        op("txn", [["w", "x", 2]], at=(2, 3), value=[["w", "x", 2]]),
        op("txn", [["r", "x", None]], at=(4, 5), value=[["r", "x", 1]], process=1),
    )
    assert RwRegisterIsolation({}).fits(BareHistory(table(*stale))) and not ListAppendIsolation({}).fits(
        BareHistory(table(*stale))
    )
    assert check(RwRegisterIsolation({}), *stale).verdict is Verdict.VIOLATED
    assert check(RwRegisterIsolation({}), *stale, consistency="serializable").verdict is Verdict.HOLDS
    asserted = RwRegisterIsolation({"linearizable_keys": True})
    assert check(asserted, *stale, consistency="serializable").verdict is Verdict.VIOLATED


ASKED = (
    "read-uncommitted", "read-committed", "read-atomic", "cursor-stability", "repeatable-read",
    "snapshot-isolation", "serializable", "strong-session-serializable", "strong-session-snapshot-isolation",
    "strong-snapshot-isolation", "strong-serializable", "strict-serializable", "linearizable", "PL-1", "PL-2",
    "PL-2.99", "PL-3", "strong-session-PL-2", "read uncommitted", "strong session", "snapshot isolation",
)  # fmt: skip


@pytest.mark.parametrize("name", ASKED)
def test_models_are_known_by_the_names_of_the_literature(name, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    generated("h.edn", "list-append", 40)
    assert command_line.main(["check", "h.edn", "--consistency", name]) == 0


def test_every_accepted_consistency_name_maps_to_a_model():
    assert {CANONICAL[name] for name in NAMES} == set(MODELS)
    with pytest.raises(KeyError):
        CANONICAL["strong-strict-serializable"]


@pytest.mark.parametrize(
    "name,options,pattern",
    [
        ("serial", (), "allowed: linearizable, strict-serializable, .*snapshot-isolation"),
        ("serialisable", (), "did you mean 'serializable'\\?"),
        ("serializable", ("--checker", "bank"), "allowed: none by these checkers"),
    ],
)
def test_an_unknown_consistency_model_is_a_one_line_usage_error(name, options, pattern, tmp_path, capsys):
    path = tmp_path / "h.edn"
    path.write_text("this is not even read")
    assert command_line.main(["check", str(path), "--consistency", name, *options]) == 64
    (line,) = capsys.readouterr().err.splitlines()
    assert line.startswith(f"acked: --consistency: there is no model '{name}'; allowed: ")
    assert re.search(pattern, line)


def test_a_made_up_history_is_judged_and_its_cycle_drawn(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    generated("h.jsonl", "list-append", 600, snapshots=True)
    assert command_line.main(["check", "h.jsonl", "--out", "kept"]) == 1
    assert 'class="cycle"' in Path("kept", "report.html").read_text()
