"""What meets a precondition, and what only seems to. In each record, n1 is isolated at second 10."""

import pytest
from msgspec.structs import replace

from harness.analysis.step_preconditions import Observed, evaluate
from harness.api.injection import BLANK_DISK, Effect, Evidence, Injection, idle
from harness.api.progress import StatusSample
from harness.api.steps import Precondition, PreconditionKind
from harness.api.system import Role
from harness.history.history import Operation, Outcome
from harness.record.result import PreconditionResult
from harness.scenario import scenario_file
from harness.scenario.yaml_document import ScenarioError

S = 10**9
SHOWN = (Evidence(what="seen", shown=True),)
CUT = Injection(
    id=0, name="cut", fault="partition", targets=("n1",), from_ns=9 * S, injected_ns=10 * S, injected=SHOWN
)
TRIED = Precondition(PreconditionKind.TRIED, of="cut", count=2, seconds=40)
Seen = Operation | StatusSample | Injection


def ok(call_s: int, return_s: int, node: str | None = "n1") -> Operation:
    return Operation(
        id=0, process=0, f="append", node=node, call_ns=call_s * S, return_ns=return_s * S, outcome=Outcome.OK
    )


def in_vain(call_s: int, return_s: int, node: str | None = "n1") -> Operation:
    return replace(ok(call_s, return_s, node), outcome=Outcome.INFO)


def says(node: str, *roles: Role | None) -> list[StatusSample]:
    return [StatusSample(at_ns=at * S, node=node, role=role) for at, role in enumerate(roles, 12)]


def fact(precondition: Precondition, *seen: Seen, injection: Injection = CUT) -> PreconditionResult:
    """Return the fact at second 60."""
    observed = Observed(
        [injection, *(each for each in seen if isinstance(each, Injection))],
        [each for each in seen if isinstance(each, Operation)],
        [each for each in seen if isinstance(each, StatusSample)],
    )
    found = evaluate(precondition, injection, observed, 60 * S, during=True)
    assert found
    return found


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
    assert fact(Precondition(PreconditionKind.SUCCESSOR, of="cut"), *seen).met is met


def test_only_a_recent_acknowledgement_shows_that_clients_were_writing() -> None:
    writing = Precondition(PreconditionKind.WRITING, seconds=2)
    assert fact(writing, ok(50, 59)).met and not fact(writing, ok(50, 57), in_vain(58, 59)).met


def test_an_old_primary_has_returned_if_it_has_its_disk_and_gets_writes() -> None:
    back, healed = (
        Precondition(PreconditionKind.RETURNED, of="cut", after="cut"),
        replace(CUT, until_ns=20 * S),
    )
    wipe = replace(CUT, id=1, name=None, effects=(Effect.DISK_LOST,))
    assert fact(back, in_vain(21, 22), injection=healed).met
    assert fact(back, replace(ok(21, 22, "n2"), forwarded_by="n1"), injection=healed).met
    assert not fact(back, in_vain(19, 22), ok(21, 22, "n2"), injection=healed).met
    assert not fact(back, in_vain(21, 22), wipe, injection=healed).met


def test_every_node_of_a_step_must_catch_up() -> None:
    caught_up = Precondition(PreconditionKind.CAUGHT_UP, of="cut")
    both = replace(CUT, targets=("n1", "n2"))
    assert fact(caught_up, *says("n1", Role.PRIMARY), *says("n2", Role.REPLICA), injection=both).met
    behind = fact(caught_up, *says("n1", Role.PRIMARY), *says("n2", None), injection=both)
    assert (behind.met, behind.text.partition(" after")[0]) == (False, "n2 did not catch up")


def test_a_fault_must_affect_enough_targets() -> None:
    assert (
        fact(Precondition(PreconditionKind.TOOK_EFFECT)).met
        and not fact(Precondition(PreconditionKind.TOOK_EFFECT, count=2)).met
    )
    partial_effect = replace(CUT, spared=("n2",))
    assert fact(Precondition(PreconditionKind.TOOK_EFFECT), injection=partial_effect).met
    assert not fact(Precondition(PreconditionKind.TOOK_EFFECT, count=2), injection=partial_effect).met


def test_a_full_disk_with_too_few_writes_has_missed_its_precondition() -> None:
    unmet = replace(CUT, targets=(), spared=("n1",), injected=(idle("0 times", "n1"),))
    found = fact(
        Precondition(PreconditionKind.NEEDED_ROOM, count=2), in_vain(11, 12), ok(12, 13), injection=unmet
    )
    assert found.applies and not found.met
    assert fact(Precondition(PreconditionKind.NEEDED_ROOM, count=2)).met


@pytest.mark.parametrize(
    ("preconditions", "message"),
    [
        ("writing", "not a list of preconditions"),
        ("[{count: 1}]", "missing"),
        ("[{that: successor}]", "name the step"),
        ("[{that: tried, since: cut}]", "no step has that name"),
    ],
)
def test_a_wrong_precondition_is_refused(preconditions: str, message: str) -> None:
    with pytest.raises(ScenarioError, match=message):
        scenario_file.parse(
            f"name: x\nmode: sync\nfaults: [{{kill: {{}}, at_s: 1, before: {preconditions}}}]", "x"
        )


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
    result = fact(Precondition(PreconditionKind.LONGER_LOG, seconds=2), *seen)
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
    result = fact(Precondition(PreconditionKind.KEPT_WAITING, seconds=40), *seen)
    assert (result.met, result.applies) == (met, applies)


def test_a_warm_up_does_not_depend_on_the_latency_that_it_is_still_measuring() -> None:
    warm_up = Precondition(PreconditionKind.TRIED, count=1000, seconds=3)
    assert evaluate(warm_up, CUT, Observed([CUT], [ok(1, 3), ok(3, 5)], []), 9 * S, during=False).met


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
    caught_up = Precondition(PreconditionKind.CAUGHT_UP, of="cut")
    assert fact(caught_up, sample, injection=replace(CUT, effects=(effect,))).met is met


@pytest.mark.parametrize(("rebuilt_s", "met"), [(50, False), (70, True)])
def test_a_later_rebuild_does_not_undo_a_precondition(rebuilt_s: int, met: bool) -> None:
    blank = Evidence(what="rebuilt", shown=True, node="n1", remark=BLANK_DISK)
    injection = replace(CUT, healing_ns=11 * S, until_ns=rebuilt_s * S, healed=(blank,))
    written = Precondition(PreconditionKind.ACKNOWLEDGED, after="cut", count=1)
    assert fact(written, ok(20, 21), injection=injection).met is met
