"""Whether the event that a scenario tests has happened. A fault takes effect on n1 at second 10."""

from collections.abc import Iterable
from typing import Any

import pytest
from msgspec.structs import replace

from harness.api.conditions import Condition, ConditionKind
from harness.api.injection import Evidence, Injection
from harness.api.machine import UnexpectedExit
from harness.api.progress import StatusSample
from harness.api.system import Role
from harness.history.operation import Operation, Outcome
from harness.record.result import PreconditionResult
from harness.run.steps.conditions import evaluate
from harness.run.steps.window import Observed
from harness.scenario import scenario_file
from harness.scenario.yaml_document import ScenarioError

Seen = Operation | StatusSample | UnexpectedExit
SHOWN = Evidence(what="seen", shown=True)
FAULT = Injection(
    id=0, fault="disk-full", targets=("n1",), from_ns=9 * 10**9, injected_ns=10 * 10**9, injected=(SHOWN,)
)
REFUSED = replace(FAULT, injected=(replace(SHOWN, refused_space=True),))
HEALED = replace(FAULT, healing_ns=11 * 10**9, until_ns=12 * 10**9)


def ns(seconds: float) -> int:
    return round(seconds * 1e9)


def write(at_s: float, outcome: Outcome = Outcome.OK, node: str = "n1", took_s: float = 0.01) -> Operation:
    return Operation(
        id=0, process=0, f="append", node=node, call_ns=ns(at_s), return_ns=ns(at_s + took_s), outcome=outcome
    )


def writes(from_s: int, until_s: int, outcome: Outcome = Outcome.OK, node: str = "n1") -> list[Operation]:
    return [write(tenth / 10, outcome, node) for tenth in range(10 * from_s, 10 * until_s)]


def status(at_s: float, node: str, role: Role, offset: int | None = None, **fields: Any) -> StatusSample:
    return StatusSample(at_ns=ns(at_s), node=node, role=role, offset=offset, **fields)


def exit_at(at_s: float) -> UnexpectedExit:
    return UnexpectedExit(node="n1", process="server", at_ns=ns(at_s), status=1)


def result_at(
    now_s: float, condition: Condition, seen: Iterable[Seen], injection: Injection = FAULT, **fields: Any
) -> PreconditionResult:
    observed = Observed(
        [injection],
        [item for item in seen if isinstance(item, Operation)],
        [item for item in seen if isinstance(item, StatusSample)],
        exits=[item for item in seen if isinstance(item, UnexpectedExit)],
        start_s=60,
        **fields,
    )
    return evaluate(condition, {"fault": injection}, observed, None, ns(now_s))


def state_of(result: PreconditionResult) -> str:
    if result.met:
        return "met"
    if result.is_missed:
        return "missed"
    return "not applicable" if result.possible else "not tested"


REPLICA = status(10.2, "n2", Role.REPLICA, 70)
STEPS_DOWN = [status(10.5, "n1", Role.REPLICA), status(10.8, "n1", Role.REPLICA)]


@pytest.mark.parametrize(
    ("now_s", "seen", "met"),
    [
        pytest.param(11, [write(10.5)], True, id="it acknowledges a write"),
        pytest.param(11, [REPLICA, status(10.2, "n1", Role.PRIMARY, 73)], True, id="it stores a write"),
        pytest.param(11, [REPLICA, status(10.2, "n1", Role.PRIMARY, 70)], False, id="it has nothing new"),
        pytest.param(11, [REPLICA, status(10.2, "n1", Role.PRIMARY, 73, flushed=70)], False, id="it flushes"),
        pytest.param(11, [status(10.2, "n1", Role.PRIMARY, 73)], False, id="no replica reports an offset"),
        pytest.param(
            99,
            [write(1, took_s=2), status(8, "n1", Role.REPLICA), *STEPS_DOWN],
            True,
            id="it stepped down earlier",
        ),
        pytest.param(13, [], True, id="it shows nothing for long enough"),
        pytest.param(13, [write(1, took_s=2)], False, id="an earlier write was slow"),
        pytest.param(
            99, [write(1, took_s=2), *STEPS_DOWN], False, id="it steps down sooner than it can write"
        ),
        pytest.param(
            12, [*STEPS_DOWN, replace(write(11), node=None)], False, id="a successor may have replied"
        ),
        pytest.param(
            20,
            [
                REPLICA,
                status(10.5, "n1", Role.PRIMARY, 70),
                status(10.7, "n1", Role.REPLICA, 70),
                status(12, "n1", Role.REPLICA, 73),
            ],
            False,
            id="it steps down before its flush ends",
        ),
        pytest.param(
            12,
            [REPLICA, status(10.2, "n1", Role.PRIMARY, 73), status(11, "n2", Role.PRIMARY, 90)],
            True,
            id="a successor overtakes it",
        ),
    ],
)
def test_an_isolated_primary_must_have_had_the_opportunity_to_acknowledge(
    now_s: float, seen: list[Seen], met: bool
) -> None:
    condition = Condition(ConditionKind.STORED_ALONE, ("fault",), since="fault", seconds=3)
    assert result_at(now_s, condition, seen).met is met


@pytest.mark.parametrize(
    ("injection", "seen", "state"),
    [
        pytest.param(REFUSED, writes(10, 15), "not applicable", id="only a preallocation fails"),
        pytest.param(REFUSED, [*writes(10, 14), *writes(14, 15, Outcome.FAIL)], "met", id="it refuses"),
        pytest.param(REFUSED, writes(10, 13), "met", id="it blocks"),
        pytest.param(REFUSED, [exit_at(9.5), *writes(10, 15, node="n2")], "met", id="it exits"),
        pytest.param(REFUSED, [*writes(10, 15), write(12, Outcome.FAIL)], "not applicable", id="a conflict"),
        pytest.param(FAULT, writes(10, 15), "not tested", id="it needs no space"),
        pytest.param(FAULT, [write(1, took_s=2), write(11, took_s=2)], "missed", id="it is slow"),
    ],
)
def test_a_full_disk_must_stop_writes(injection: Injection, seen: list[Seen], state: str) -> None:
    condition = Condition(ConditionKind.OUT_OF_ROOM, ("fault",), since="fault", count=5)
    assert state_of(result_at(15, condition, seen, injection)) == state


ELSEWHERE = writes(13, 15, node="n2")
RETURNED = status(14, "n1", Role.REPLICA, 70, lag_s=1.0)


@pytest.mark.parametrize(
    ("now_s", "seen", "met"),
    [
        pytest.param(16, [*ELSEWHERE, RETURNED, status(15, "n1", Role.REPLICA, 90)], True, id="it appends"),
        pytest.param(16, [*ELSEWHERE, RETURNED], False, id="it has only returned"),
        pytest.param(16, ELSEWHERE, False, id="only its successor writes"),
        pytest.param(16, [*ELSEWHERE, status(15, "n1", Role.PEER)], True, id="it has no offsets"),
        pytest.param(25, [status(14, "n1", Role.PRIMARY, 70)], True, id="it refuses writes"),
        pytest.param(25, [exit_at(10), status(14, "n1", Role.UNKNOWN)], False, id="it is loading its data"),
        pytest.param(99, [exit_at(10)], False, id="it is still restarting"),
        pytest.param(16, [exit_at(10), exit_at(13)], True, id="it refuses to start"),
        pytest.param(99, [], True, id="it hangs"),
    ],
)
def test_a_node_must_append_to_its_log_after_a_disk_error(now_s: float, seen: list[Seen], met: bool) -> None:
    condition = Condition(ConditionKind.STORED_AGAIN, ("fault",), after="fault", count=5, seconds=10)
    assert result_at(now_s, condition, seen, HEALED).met is met


@pytest.mark.parametrize(
    ("torn_writes", "waits", "seen", "state"),
    [
        (1, True, [], "met"),
        (1, False, [], "met"),
        (0, False, [], "not tested"),
        (0, True, writes(9, 10), "not tested"),
        (0, True, writes(11, 15), "missed"),
    ],
)
def test_a_write_must_be_torn_if_that_is_possible(
    torn_writes: int, waits: bool, seen: list[Seen], state: str
) -> None:
    cut = replace(HEALED, fault="power-cut", healed=(replace(SHOWN, torn_writes=torn_writes),))
    assert state_of(result_at(20, Condition(ConditionKind.TORN), seen, cut, waits_for_tears=waits)) == state


@pytest.mark.parametrize(
    ("evidence", "counts", "seen", "state"),
    [
        (replace(SHOWN, short_writes=1), True, [], "met"),
        (SHOWN, False, [], "not tested"),
        (replace(SHOWN, refused_space=True), True, [], "not tested"),
        (SHOWN, True, writes(9, 11), "not tested"),
        (SHOWN, True, writes(12, 15), "missed"),
    ],
)
def test_a_write_must_be_shortened_if_that_is_possible(
    evidence: Evidence, counts: bool, seen: list[Seen], state: str
) -> None:
    filling = replace(HEALED, injected=(evidence,))
    result = result_at(20, Condition(ConditionKind.SHORTENED), seen, filling, counts_short_writes=counts)
    assert state_of(result) == state


@pytest.mark.parametrize(
    ("seen", "state"),
    [
        ([status(13, "n1", Role.PEER, counts=False), status(14, "n1", Role.PEER, counts=True)], "met"),
        ([status(13, "n1", Role.PEER, counts=False)], "missed"),
        ([status(5, "n1", Role.PEER, counts=True), status(13, "n1", Role.PEER)], "missed"),
        ([], "missed"),
        ([status(13, "n1", Role.PEER)], "not tested"),
    ],
)
def test_an_erased_node_must_report_that_it_has_its_data_back(seen: list[Seen], state: str) -> None:
    condition = Condition(ConditionKind.RESTORED, ("fault",), after="fault", seconds=2)
    assert state_of(result_at(20, condition, seen, HEALED)) == state


def test_a_step_cannot_wait_for_a_total() -> None:
    with pytest.raises(ScenarioError, match="use `check`"):
        scenario_file.parse("name: x\nmode: sync\nsteps: [{wait: {torn: 1}}]", "x")
