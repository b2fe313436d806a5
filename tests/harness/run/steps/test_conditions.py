"""What meets a condition, and what only seems to. In each record, n1 is isolated at second 10."""

import pytest
from msgspec.structs import replace

from harness.api.conditions import Condition, ConditionKind
from harness.api.injection import Effect, Evidence, Injection, idle
from harness.api.progress import StatusSample
from harness.api.system import Role
from harness.history.operation import Operation, Outcome
from harness.record.result import PreconditionResult
from harness.run.steps.conditions import evaluate
from harness.run.steps.window import Observed
from harness.scenario import scenario_file
from harness.scenario.yaml_document import ScenarioError

S = 10**9
SHOWN = (Evidence(what="seen", shown=True),)
CUT = Injection(
    id=0, name="cut", fault="partition", targets=("n1",), from_ns=9 * S, injected_ns=10 * S, injected=SHOWN
)
TRIED = Condition(ConditionKind.TRIED, of=("cut",), count=2, seconds=40)
Seen = Operation | StatusSample | Injection


def ok(call_s: int, return_s: int, node: str | None = "n1") -> Operation:
    return Operation(
        id=0, process=0, f="append", node=node, call_ns=call_s * S, return_ns=return_s * S, outcome=Outcome.OK
    )


def in_vain(call_s: int, return_s: int, node: str | None = "n1") -> Operation:
    return replace(ok(call_s, return_s, node), outcome=Outcome.INFO)


def says(node: str, *roles: Role | None) -> list[StatusSample]:
    return [StatusSample(at_ns=at * S, node=node, role=role) for at, role in enumerate(roles, 12)]


def fact(condition: Condition, *seen: Seen, injection: Injection = CUT) -> PreconditionResult:
    """Return the fact at second 60."""
    observed = Observed(
        [injection, *(each for each in seen if isinstance(each, Injection))],
        [each for each in seen if isinstance(each, Operation)],
        [each for each in seen if isinstance(each, StatusSample)],
    )
    return evaluate(condition, {"cut": injection}, observed, None, 60 * S)


@pytest.mark.parametrize(
    ("seen", "met"),
    [
        pytest.param([], False, id="nobody wrote"),
        pytest.param([in_vain(10, 30), in_vain(30, 50)], True, id="it blocks"),
        pytest.param([replace(in_vain(9, 9), return_ns=None)], True, id="a call never returns"),
        pytest.param([in_vain(10, 49)], False, id="the clients stop early"),
        pytest.param([in_vain(30, 90)], False, id="the clients start late"),
        pytest.param([ok(0, 9), in_vain(10, 50)], False, id="it has always been slow"),
        pytest.param([in_vain(10, 11), ok(11, 55, "n2"), ok(11, 55, "n2")], False, id="the clients leave"),
        pytest.param([replace(ok(11, 55, "n2"), forwarded_by="n1")], True, id="it forwards"),
        pytest.param([ok(18, 19), ok(19, 20)], True, id="it gives up"),
        pytest.param([ok(9, 11), ok(9, 11)], False, id="it answers only earlier calls"),
        pytest.param([in_vain(10, 11), *says("n1", Role.UNKNOWN, Role.REPLICA)], True, id="it steps down"),
        pytest.param([in_vain(10, 11), *says("n1", None, None, None)], False, id="it is silent"),
        pytest.param(
            [in_vain(10, 11), *says("n1", Role.UNKNOWN, Role.UNKNOWN, Role.PRIMARY)],
            False,
            id="it leads again",
        ),
    ],
)
def test_a_primary_is_tried_until_it_gives_up_or_steps_down(seen: list[Seen], met: bool) -> None:
    assert fact(TRIED, *seen).met is met


@pytest.mark.parametrize(
    ("seen", "met"),
    [
        pytest.param([ok(9, 40), in_vain(40, 90)], False, id="it acknowledges an earlier write late"),
        pytest.param([ok(9, 40), in_vain(11, 90)], False, id="a later write is queued behind that write"),
        pytest.param([ok(9, 15), in_vain(15, 90)], True, id="it blocks a later write for long enough"),
        pytest.param([in_vain(9, 40), in_vain(40, 90)], True, id="it blocks an earlier write"),
    ],
)
def test_a_peer_is_tried_until_it_has_had_time_to_acknowledge_a_new_write(
    seen: list[Seen], met: bool
) -> None:
    assert fact(TRIED, *seen, *says("n1", Role.PEER)).met is met


def test_the_fact_says_when_the_primary_gave_up() -> None:
    found = fact(TRIED, in_vain(10, 18), ok(18, 19), ok(19, 20))
    assert (found.waited_s, found.gave_up_s, found.stepped_down_s) == (10, 9, None)


@pytest.mark.parametrize(
    ("seen", "met"),
    [
        ([ok(13, 14, "n2")], True),
        ([ok(13, 14, "n1"), *says("n2", Role.PRIMARY)], False),
        ([ok(13, 61, "n2")], False),
        ([ok(13, 14, None)], False),
        ([ok(13, 14, None), *says("n2", Role.PRIMARY)], True),
        ([ok(11, 14, None), *says("n2", Role.PRIMARY)], False),
    ],
)
def test_a_successor_is_another_node_that_acknowledges_in_time(seen: list[Seen], met: bool) -> None:
    assert fact(Condition(ConditionKind.SUCCESSOR, of=("cut",)), *seen).met is met


def test_a_wait_counts_only_later_writes_unless_it_names_the_start_of_its_period() -> None:
    written = Condition(ConditionKind.ACKNOWLEDGED)
    observed = Observed([CUT], [ok(40, 51), in_vain(58, 59)], [])
    assert evaluate(written, {}, observed, 40 * S, 60 * S).met
    assert not evaluate(written, {}, observed, 50 * S, 60 * S).met
    assert evaluate(replace(written, since="cut"), {"cut": CUT}, observed, 50 * S, 60 * S).met


def test_an_old_primary_has_returned_if_it_has_its_disk_and_gets_writes() -> None:
    back, healed = (
        Condition(ConditionKind.RETURNED, of=("cut",), after="cut"),
        replace(CUT, until_ns=20 * S),
    )
    wipe = replace(CUT, id=1, name=None, effects=(Effect.DISK_LOST,))
    assert fact(back, in_vain(21, 22), injection=healed).met
    assert fact(back, replace(ok(21, 22, "n2"), forwarded_by="n1"), injection=healed).met
    assert not fact(back, in_vain(19, 22), ok(21, 22, "n2"), injection=healed).met
    assert not fact(back, in_vain(21, 22), wipe, injection=healed).met


def test_every_node_of_a_step_must_catch_up() -> None:
    caught_up = Condition(ConditionKind.CAUGHT_UP, of=("cut",), since="cut")
    both = replace(CUT, targets=("n1", "n2"))
    assert fact(caught_up, *says("n1", Role.PRIMARY), *says("n2", Role.REPLICA), injection=both).met
    behind = fact(caught_up, *says("n1", Role.PRIMARY), *says("n2", None), injection=both)
    assert (behind.met, behind.text.partition(" after")[0]) == (False, "n2 did not catch up")


@pytest.mark.parametrize("epoch", [0, 1])
@pytest.mark.parametrize(("later_role", "met"), [(Role.PRIMARY, False), (Role.REPLICA, True)])
def test_a_former_primary_has_not_caught_up_while_it_claims_its_role(epoch, later_role, met) -> None:
    successor = [replace(sample, epoch=epoch) for sample in says("n2", Role.PRIMARY, Role.PRIMARY)]
    caught_up = Condition(ConditionKind.CAUGHT_UP, of=("cut",), since="cut")
    assert fact(caught_up, *says("n1", Role.PRIMARY, later_role), *successor).met is met


def test_a_fault_must_affect_enough_targets() -> None:
    assert (
        fact(Condition(ConditionKind.TOOK_EFFECT, of=("cut",))).met
        and not fact(Condition(ConditionKind.TOOK_EFFECT, of=("cut",), count=2)).met
    )
    partial_effect = replace(CUT, spared=("n2",))
    assert fact(Condition(ConditionKind.TOOK_EFFECT, of=("cut",)), injection=partial_effect).met
    assert not fact(Condition(ConditionKind.TOOK_EFFECT, of=("cut",), count=2), injection=partial_effect).met


def test_a_target_with_unclear_evidence_does_not_count_as_affected() -> None:
    unclear = Evidence(what="n2: flush error, 0 times", shown=False, node="n2")
    error = replace(CUT, effects=(Effect.DISK_FAILED,), targets=("n1", "n2"), injected=(*SHOWN, unclear))
    one = fact(Condition(ConditionKind.TOOK_EFFECT, of=("cut",)), injection=error)
    assert one.met
    assert "n1" in one.text and "n2" not in one.text
    assert not fact(Condition(ConditionKind.TOOK_EFFECT, of=("cut",), count=2), injection=error).met


def test_a_full_disk_with_too_few_writes_has_missed_its_precondition() -> None:
    unmet = replace(CUT, targets=(), spared=("n1",), injected=(idle("0 times", "n1"),))
    found = fact(
        Condition(ConditionKind.NEEDED_ROOM, of=("cut",), count=2),
        in_vain(11, 12),
        ok(12, 13),
        injection=unmet,
    )
    assert found.applies and not found.met
    assert fact(Condition(ConditionKind.NEEDED_ROOM, of=("cut",), count=2)).met


@pytest.mark.parametrize(
    ("condition", "message"),
    [
        ("writing", "unknown condition"),
        ("{count: 1}", "unknown condition"),
        ("successor", "needs a value"),
        ("{tried: 1, seconds: 1, since: cut}", "no earlier step is called 'cut'"),
    ],
)
def test_a_wrong_condition_is_refused(condition: str, message: str) -> None:
    with pytest.raises(ScenarioError, match=message):
        scenario_file.parse(f"name: x\nmode: sync\nsteps: [{{wait: {condition}}}]", "x")


@pytest.mark.parametrize(
    ("seen", "met", "applies"),
    [
        pytest.param([in_vain(9, 10), ok(11, 70), ok(20, 21, "n2")], True, True, id="two against one"),
        pytest.param([in_vain(10, 11), ok(20, 21, "n2")], False, False, id="equal lengths"),
        pytest.param([in_vain(10, 11), in_vain(15, 16), ok(20, 21, "n2")], False, False, id="sent too late"),
        pytest.param([in_vain(10, 11), ok(9, 9), ok(20, 21, "n2")], False, False, id="one was replicated"),
        pytest.param(
            [*[replace(ok(10, 11), outcome=Outcome.FAIL)] * 2, ok(20, 21, "n2")], False, False, id="refused"
        ),
        pytest.param([in_vain(10, 11)], False, True, id="no successor"),
    ],
)
def test_a_log_is_longer_if_more_writes_were_pending_than_the_successor_acknowledged(
    seen: list[Seen], met: bool, applies: bool
) -> None:
    result = fact(Condition(ConditionKind.LONGER_LOG, of=("cut",), seconds=2), *seen)
    assert (result.met, result.applies) == (met, applies)


@pytest.mark.parametrize(
    ("seen", "met", "applies"),
    [
        pytest.param([in_vain(30, 70)], True, True, id="still waiting"),
        pytest.param([in_vain(9, 30)], True, True, id="answered before the heal"),
        pytest.param([in_vain(9, 49)], False, True, id="timed out"),
        pytest.param([ok(0, 11), ok(20, 21), in_vain(55, 90)], False, False, id="not delayed"),
    ],
)
def test_a_write_is_kept_waiting_if_it_is_delayed_but_does_not_time_out(
    seen: list[Seen], met: bool, applies: bool
) -> None:
    result = fact(Condition(ConditionKind.KEPT_WAITING, of=("cut",), seconds=40), *seen)
    assert (result.met, result.applies) == (met, applies)


def test_a_warm_up_does_not_depend_on_the_latency_that_it_is_still_measuring() -> None:
    warm_up = Condition(ConditionKind.TRIED, count=1000, seconds=3)
    assert evaluate(warm_up, {}, Observed([], [ok(1, 3), ok(3, 5)], []), 0, 9 * S).met


@pytest.mark.parametrize(
    ("effect", "counts", "met"),
    [
        (Effect.DISK_LOST, False, False),
        (Effect.DISK_LOST, True, True),
        (Effect.DISK_LOST, None, True),
        (Effect.KILLED, False, True),
    ],
)
def test_an_erased_node_has_not_caught_up_until_an_election_may_rely_on_it(effect, counts, met) -> None:
    sample = StatusSample(at_ns=12 * S, node="n1", role=Role.REPLICA, counts=counts)
    caught_up = Condition(ConditionKind.CAUGHT_UP, of=("cut",), since="cut")
    assert fact(caught_up, sample, injection=replace(CUT, effects=(effect,))).met is met


@pytest.mark.parametrize(("until_ns", "met"), [(11 * S, True), (50 * S, False), (None, False)])
def test_a_period_after_an_injection_begins_when_its_heal_has_ended(until_ns: int | None, met: bool) -> None:
    injection = replace(CUT, healing_ns=11 * S, until_ns=until_ns)
    written = Condition(ConditionKind.ACKNOWLEDGED, after="cut")
    assert fact(written, ok(20, 21), injection=injection).met is met


@pytest.mark.parametrize("of", ["all", "cut"])
@pytest.mark.parametrize(("lag_s", "met"), [(0, True), (15, False)])
def test_a_check_does_not_take_samples_from_before_the_heal_for_a_catch_up(of, lag_s, met) -> None:
    samples = [
        *says("n1", Role.REPLICA, Role.REPLICA),
        *says("n2", *[Role.PRIMARY] * 20),
        StatusSample(at_ns=30 * S, node="n1", role=Role.REPLICA, lag_s=lag_s),
    ]
    healed = replace(CUT, until_ns=20 * S)
    observed = Observed([healed], [], samples, ("n1", "n2"))
    caught_up = Condition(ConditionKind.CAUGHT_UP, (of,))
    assert evaluate(caught_up, {"cut": healed}, observed, None, 60 * S).met is met
