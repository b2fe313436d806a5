"""Which runs delete keys, and which keys they delete."""

import pytest

from harness import plugins
from harness.analysis import checking
from harness.api.contract import Mode
from harness.api.generator import Context
from harness.errors import SettingError
from harness.history.operation import OUTCOMES, Operation, Outcome
from harness.record.recording import Recording
from harness.report import summary_text
from harness.run import lifecycle
from harness.scenario.scenario import Scenario
from harness.scenario.timed_faults import TimedFault
from harness.scenario.workloads.script import script
from harness.scenario.workloads.standard import append
from harness.verdict import Verdict
from nodes.reference.bugs import BUGS
from nodes.systems import reference


def simulate(directory, **fields):
    fields = {"time_limit_s": 0.3, **fields}
    scenario = Scenario(name="deletes", mode=Mode.QUORUM, backend="sim", **fields)
    return lifecycle.perform(Recording(directory, scenario))


def test_a_key_is_deleted_once_and_only_after_its_single_write_was_acknowledged():
    workload = append({})
    generator = workload.with_deletes(workload.generator(("n1",), seed=1))
    previous = None
    calls_by_key = {}
    for number in range(1000):
        call, generator = generator.next(Context(now_ns=0, worker=0, process=0, busy=0, previous=previous))
        outcome = OUTCOMES[number % 3]
        previous = Operation(id=number, process=0, f=call.f, args=call.args, call_ns=0, outcome=outcome)
        calls_by_key.setdefault(call.args[0], []).append(previous)
    deleted = [calls for calls in calls_by_key.values() if any(call.f == "delete" for call in calls)]
    assert len(deleted) > 20
    for calls in deleted:
        assert [call.f for call in calls] == ["append", "delete"]
        assert calls[0].outcome is Outcome.OK


@pytest.mark.parametrize("options,deletes", [({}, True), ({"deletes": False}, False)])
def test_a_run_counts_its_deletes_or_says_that_it_had_none(tmp_path, options, deletes):
    result = simulate(tmp_path, workload_options=options)
    assert result.verdict is Verdict.PASSED
    assert bool(result.deletes) == deletes
    assert ("no delete was tested" in summary_text.notes(result)) != deletes


def test_a_client_that_overrides_only_append_does_not_delete(tmp_path, monkeypatch):
    class Subclass(reference.ReferenceClient):
        append = reference.ReferenceClient.append

    monkeypatch.setattr(reference, "ReferenceClient", Subclass)
    result = simulate(tmp_path)
    assert (result.verdict, result.deletes) == (Verdict.PASSED, 0)


def test_an_installed_checker_gets_no_deletes_although_no_scenario_names_it(tmp_path, monkeypatch):
    monkeypatch.setattr(plugins, "third_party", lambda group: ("mine",) if group == checking.GROUP else ())
    result = simulate(tmp_path)
    assert result.acknowledged and not result.deletes


def test_a_script_cannot_read_a_key_that_it_deletes():
    with pytest.raises(SettingError, match="one append and no reads"):
        script({"calls": [{"at": 0, "f": f, "args": ["temporary-1"]} for f in ("delete", "get")]})


@pytest.mark.slow
@pytest.mark.parametrize("deletes", [True, False])
@pytest.mark.parametrize(
    "bug,target", [("deletes-not-replayed", "all"), ("snapshot-merged-into-old-state", "replica")]
)
def test_only_deletes_expose_the_bugs_that_revive_keys(tmp_path, bug, target, deletes):
    result = simulate(
        tmp_path,
        time_limit_s=4.0,
        settings={**BUGS[bug].where.settings, "bug": bug},
        workload_options={"deletes": deletes},
        faults=(TimedFault(fault="kill", target=target, at_s=1.0, for_s=2.0),),
    )
    assert result.verdict is (Verdict.FAILED if deletes else Verdict.PASSED)
