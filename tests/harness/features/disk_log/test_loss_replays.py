"""Which runs log their disks by default, and what the replay of a lost write shows. Times are in milliseconds."""

import pytest
from msgspec.structs import replace

from harness.api.checker import Failover, Guarantee, Mode
from harness.api.contract import contract_for
from harness.api.copies import ReplayOutcome
from harness.api.machine import UnexpectedExit
from harness.api.progress import StatusSample
from harness.api.server_failures import Absence, AbsenceKind
from harness.api.steps import Inject
from harness.api.system import Repair, Role
from harness.features.disk_log import losses
from harness.features.disk_log.record import DiskLog, Replay
from harness.scenario import assembly
from tests.support.checkers.durability import SURVIVING, replaced_primary, with_disk_log
from tests.support.checkers.recorded_runs import NODES, Script, ms

LOST_ID = len(SURVIVING)


@pytest.mark.parametrize(
    ("mode", "failover", "faults", "expected"),
    [
        (Mode.ASYNC, Failover.AUTOMATIC, ["kill primary"], True),
        (Mode.ASYNC, Failover.MANUAL, ["kill primary", "power-cut all"], False),
        (Mode.ASYNC, Failover.MANUAL, ["kill primary", "promote n2"], True),
        (Mode.ASYNC, Failover.MANUAL, ["disk-loss primary"], True),
        (Mode.SEMI_SYNC, Failover.AUTOMATIC, ["power-cut all", "disk-loss primary"], False),
        (Mode.SEMI_SYNC, Failover.AUTOMATIC, ["disk-loss primary+holder"], True),
        (Mode.SEMI_SYNC_MEMORY, Failover.AUTOMATIC, ["disk-loss primary"], False),
        (Mode.SEMI_SYNC_MEMORY, Failover.AUTOMATIC, ["power-cut replicas", "disk-loss primary"], True),
    ],
)
def test_a_run_needs_the_log_only_if_its_faults_can_cause_a_permitted_loss(mode, failover, faults, expected):
    steps = [Inject(*fault.split()) for fault in faults]
    planned = [(step, assembly.fault(step)) for step in steps]
    contract = contract_for(mode, NODES, failover=failover)
    assert losses.may_permit_loss(contract, planned, repeats=False) is expected


def planned(run, copies):
    found = with_disk_log(run, {1: copies}).disk_copies
    log = DiskLog(until_ns=found.until_ns, copies=found.copies, examines_losses=True, losses_complete=True)
    return replace(log, loss_replays=tuple(losses.plan_replays(run, log, lambda _: True)))


def outcome(run, log, primary, values, **state):
    script = Script(contract=run.contract, reports=False)
    for value in SURVIVING:
        script.append(value, at=5 * value)
    script.append(1, at=200)
    if primary:
        script.final(primary, {"list-0": [*SURVIVING, *values]})
    record = script.run(
        primary, first_primary="n1", recovered=bool(primary), guarantee=Guarantee.NO_LOSS, **state
    )
    return losses.disk_copies(run, log, record).outcome


def test_a_write_that_had_its_copies_is_not_replayed():
    assert not planned(replaced_primary(Mode.ASYNC), {"n1": 200.5}).loss_replays


def test_a_write_that_has_tested_the_recovery_is_not_replayed():
    run = replaced_primary(Mode.ASYNC)
    log = planned(run, {})
    assert log.loss_replays
    assert not list(losses.plan_replays(replace(run, stopped_ns=ms(150)), log, lambda _: True))


def test_the_replay_precedes_the_fault_that_destroys_the_disk():
    run = replaced_primary(Mode.ASYNC, later=True)
    (wipe,) = run.injections
    run = replace(run, injections=[replace(wipe, from_ns=ms(240))])
    found = with_disk_log(run, {1: {}, 2: {}}).disk_copies
    log = DiskLog(until_ns=found.until_ns, copies=found.copies)
    assert next(losses.plan_replays(run, log, lambda _: True)).replay.at_ns == ms(201)


def test_the_replay_withholds_the_node_that_had_the_write():
    (replay,) = planned(replaced_primary(Mode.SEMI_SYNC, "n2", successor="n3"), {"n1": 200.5}).loss_replays
    assert (replay.replay, replay.writes) == (Replay(at_ns=ms(201), withheld=("n1",)), (LOST_ID,))


@pytest.mark.parametrize(
    ("primary", "values", "expected"),
    [
        ("n1", [], ReplayOutcome.LOST),
        ("n1", [1], ReplayOutcome.RETURNED),
        ("n2", [], ReplayOutcome.UNCONFIRMED),
        (None, [], ReplayOutcome.INCONCLUSIVE),
    ],
)
def test_in_async_only_the_acknowledging_node_can_confirm_the_search(primary, values, expected):
    run = replaced_primary(Mode.ASYNC)
    assert outcome(run, planned(run, {}), primary, values) is expected


@pytest.mark.parametrize(
    ("absence", "expected"),
    [
        (Absence(node="n1", kind=AbsenceKind.EXITED, waited_s=20), ReplayOutcome.LOST),
        (Absence(node="n2", kind=AbsenceKind.EXITED, waited_s=20), ReplayOutcome.INCONCLUSIVE),
        (Absence(node="n1", kind=AbsenceKind.SILENT, waited_s=20), ReplayOutcome.INCONCLUSIVE),
    ],
)
def test_a_required_server_that_cannot_start_from_its_disk_confirms_the_search(absence, expected):
    run = replaced_primary(Mode.ASYNC)
    assert outcome(run, planned(run, {}), None, [], absences=(absence,)) is expected


@pytest.mark.parametrize(
    ("exits_ms", "expected"), [((300, 400), ReplayOutcome.LOST), ((300, 600), ReplayOutcome.INCONCLUSIVE)]
)
def test_rebuilding_a_server_that_cannot_start_does_not_hide_that(exits_ms, expected):
    run = replaced_primary(Mode.ASYNC)
    exits = tuple(UnexpectedExit(node="n1", process="server", at_ns=ms(at), status=1) for at in exits_ms)
    repairs = (Repair(node="n1", at_ns=ms(500), what="rebuilt it"),)
    assert outcome(run, planned(run, {}), None, [], unexpected_exits=exits, repairs=repairs) is expected


def test_a_rebuilt_server_that_had_served_could_start_from_its_disk():
    run = replaced_primary(Mode.ASYNC)
    exits = tuple(UnexpectedExit(node="n1", process="server", at_ns=ms(at), status=1) for at in (300, 400))
    repairs = (Repair(node="n1", at_ns=ms(500), what="rebuilt it"),)
    statuses = (StatusSample(at_ns=ms(350), node="n1", role=Role.PRIMARY),)
    result = outcome(
        run, planned(run, {}), None, [], unexpected_exits=exits, repairs=repairs, statuses=statuses
    )
    assert result is ReplayOutcome.INCONCLUSIVE
