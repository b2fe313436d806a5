"""A lower `flushed` offset after a restart is a violation only if no correct node can have reported it."""

import pytest
from msgspec.structs import replace

from checkers.durability.node_logs import Retention
from harness.analysis.grouping import group_findings
from harness.api import Effect, Mode, Role, contract_for
from harness.api.machine import UnexpectedExit
from harness.api.progress import FlushedSample
from harness.api.system import Repair
from harness.verdict import Verdict
from tests.support.checkers.recorded_runs import NODES, Script, ms

DECLARED = contract_for(Mode.QUORUM, NODES).with_storage(flushed_survives_restart=True)


def sample(at, flushed, *, node="n2", role=Role.REPLICA, epoch=3, asked=None):
    asked_ns = ms(at - 1 if asked is None else asked)
    return FlushedSample(asked_ns=asked_ns, at_ns=ms(at), node=node, role=role, epoch=epoch, flushed=flushed)


GROWING = [sample(100 * number, 50 * number) for number in range(1, 5)]
LOWER = sample(1700, 180)


def check(samples, *faults, crash="power-cut", contract=DECLARED, **fields):
    """Check a run in which n2 is down from 1,000 to 1,300 ms. A fault is its name, target, start and end."""
    script = Script(Mode.QUORUM, contract=contract, reports=False)
    script.append(1, at=1)
    script.final("n1", {"list-0": [1]})
    for fault, node, at, until in ((crash, "n2", 1000, 1300), *faults):
        script.injection(fault, node, at=at, until=until)
    return Retention().check(script.run(flushed_samples=samples, **fields))


@pytest.mark.parametrize("crash", ["kill", "power-cut"])
@pytest.mark.parametrize("before", [GROWING, [sample(900, 200, role=Role.PRIMARY)]])
def test_a_lower_offset_is_a_violation_even_if_peers_repair_the_node(crash, before):
    result = check([*before, sample(1600, None, role=Role.UNKNOWN), LOWER, sample(1720, 260)], crash=crash)
    assert result.verdict is Verdict.FAILED
    (cause,) = group_findings([result])[1]
    assert cause.key.startswith("retention/flushed-offset")
    assert "up to 200 in epoch 3" in cause.sentence and "only 180" in cause.sentence


def test_an_equal_offset_passes():
    result = check([*GROWING, sample(1700, 200)])
    assert (result.outcome, result.summary) == (Verdict.PASSED, "the `flushed` offsets survived 1 restart")


@pytest.mark.parametrize(
    "samples",
    [
        pytest.param([*GROWING, replace(LOWER, epoch=4)], id="new epoch"),
        pytest.param([replace(each, epoch=0) for each in (*GROWING, LOWER)], id="unknown epoch"),
        pytest.param([*GROWING[1:], LOWER], id="may still have divergent entries"),
        pytest.param(
            [*GROWING, sample(1200, 9, node="n1", role=Role.PRIMARY, epoch=4), LOWER], id="new primary"
        ),
        pytest.param([*GROWING, sample(1400, 150, asked=250)], id="late answer of the old process"),
        pytest.param([*GROWING, sample(1600, None)], id="still loading"),
    ],
)
def test_samples_that_a_correct_node_can_give_are_not_compared(samples):
    result = check(samples)
    assert not result.applies and "no restart could be compared" in result.summary


@pytest.mark.parametrize(
    ("fault", "permitted"),
    [
        (("disk-loss", "n2", 1100, 1200), True),
        (("disk-loss", "n2", 10, 20), False),
        (("disk-loss", "n3", 1100, 1200), False),
        (("bit-rot", "n2", 10, 20), True),
        (("lying-flush", "n2", 10, 1100), True),
        (("bit-rot", "n2", 1800, 1900), False),
    ],
)
def test_only_a_fault_that_can_remove_flushed_data_permits_a_lower_offset(fault, permitted):
    assert (check([*GROWING, LOWER], fault).verdict is Verdict.PASSED) == permitted


@pytest.mark.parametrize(("node", "verdict"), [("n2", Verdict.PASSED), ("n3", Verdict.FAILED)])
def test_a_rebuilt_node_may_have_a_lower_offset(node, verdict):
    repair = Repair(node=node, at_ns=ms(1500), what="rebuilt it")
    assert check([*GROWING, LOWER], repairs=(repair,)).verdict is verdict


@pytest.mark.parametrize(
    ("node", "tolerates_damage", "compared"), [("n2", False, False), ("n2", True, True), ("n3", False, True)]
)
def test_a_node_that_relies_on_its_disk_may_lose_what_the_disk_failed_to_flush(
    node, tolerates_damage, compared
):
    contract = DECLARED.with_storage(tolerates_damage=tolerates_damage)
    result = check([*GROWING, LOWER], ("flush-error", node, 10, 20), contract=contract)
    assert (result.verdict is Verdict.FAILED) is compared


def test_nothing_is_checked_unless_the_contract_declares_it():
    assert not check([*GROWING, LOWER], contract=contract_for(Mode.QUORUM, NODES)).applies


def check_without_kill(samples, *exits):
    """Check a run in which the disk of n2 is full from 800 to 1,300 ms."""
    script = Script(Mode.QUORUM, contract=DECLARED, reports=False)
    script.injection("disk-full", "n2", at=800, until=1300)
    return Retention().check(script.run(flushed_samples=samples, unexpected_exits=exits))


EXIT = UnexpectedExit(node="n2", process="server", at_ns=ms(1000), status=1, last_line="no space left")


@pytest.mark.parametrize(
    "ending", [EXIT, replace(EXIT, intended=True), replace(EXIT, status=-11, child=True)]
)
def test_the_offset_must_also_survive_an_exit_of_the_server_itself(ending):
    result = check_without_kill([*GROWING, LOWER], ending)
    assert result.verdict is Verdict.FAILED
    (cause,) = group_findings([result])[1]
    assert ending.description in [line.text for line in cause.lines]
    result = check_without_kill([*GROWING, sample(1700, 200)], ending)
    assert (result.outcome, result.summary) == (Verdict.PASSED, "the `flushed` offsets survived 1 restart")


def test_a_decrease_without_a_known_restart_is_inconclusive():
    assert check_without_kill([*GROWING, LOWER], replace(EXIT, node="n3")).verdict is Verdict.INCONCLUSIVE
    assert not check_without_kill([*GROWING, replace(LOWER, epoch=4)]).applies
    assert not check_without_kill([*GROWING, sample(410, 150, asked=290)]).applies


def test_the_offset_must_survive_the_kill_of_a_single_process():
    script = Script(Mode.QUORUM, contract=DECLARED, reports=False)
    script.injections = [
        replace(script.injection("kill", "n2", at=1000, until=1300), effects=(Effect.PARTLY_KILLED,))
    ]
    assert Retention().check(script.run(flushed_samples=[*GROWING, LOWER])).verdict is Verdict.FAILED
