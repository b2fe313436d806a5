"""Losses are classified by a fault's effects, not its name. Unknown effects never cause a violation."""

import pytest
from msgspec.structs import replace

from checkers.consistency.dirty_reads import DirtyReads
from checkers.consistency.liveness import Liveness
from checkers.durability.lost_writes import Durability
from faults.power import PowerCut
from harness import plugins
from harness.api import checker
from harness.api.contract import Mode
from harness.api.fault import Fault, effects_of
from harness.api.injection import Effect, idle
from harness.errors import UsageError
from harness.verdict import Verdict
from tests.support.checkers.recorded_runs import NODES, Script, effects, result_text


def rename_faults(script, name, declared):
    """Give all injections of a script another name, and these effects."""
    script.injections = [replace(fault, fault=name, effects=declared) for fault in script.injections]
    return script


def lossy(mode, *targets, fault="disk-loss", final=(0, 2)):
    """A run without reports that wrote 0, 1 and 2, the last after a fault; without the 1 in the end."""
    script = Script(mode, reports=False)
    script.append(0, at=100)
    script.append(1, at=200)
    script.injection(fault, *targets, at=300, until=400)
    script.append(2, at=900, by="n1")
    script.final("n1", {"list-0": list(final)})
    return script


def test_every_built_in_fault_declares_its_effects():
    for name in set(plugins.installed("acked.faults")) - {"operate"}:  # the system declares those
        assert plugins.load(Fault, name).effects is not None or effects(name), name


@pytest.mark.parametrize("mode", [Mode.ASYNC, Mode.SEMI_SYNC])
def test_a_lost_disk_permits_the_same_under_any_name(mode):
    own = Durability().check(lossy(mode, *NODES).run())
    other = Durability().check(rename_faults(lossy(mode, *NODES), "blackout", effects("disk-loss")).run())
    assert own.losses.permitted == 1
    assert (other.verdict, other.losses) == (own.verdict, own.losses)


def test_a_power_cut_permits_the_same_under_any_name():
    def check_loss(name, *declared):
        script = rename_faults(lossy(Mode.SEMI_SYNC_MEMORY, "n2", "n3", fault="power-cut"), name, declared)
        script.injection("disk-loss", "n1", at=300, until=400)
        return Durability().check(script.run())

    own, other = (
        check_loss("power-cut", *effects("power-cut")),
        check_loss("blackout", *effects("power-cut")),
    )
    assert own.losses.permitted == 1
    assert (other.verdict, other.losses) == (own.verdict, own.losses)
    assert check_loss("power-cut", Effect.KILLED).losses.permitted == 0


def test_the_name_of_a_fault_permits_no_loss():
    run = rename_faults(lossy(Mode.SEMI_SYNC, *NODES), "disk-loss", (Effect.KILLED,)).run()
    assert Durability().check(run).losses.forbidden == 1


@pytest.mark.parametrize("declared", [effects("disk-loss"), None])
def test_an_idle_fault_permits_no_loss_whatever_it_could_have_done(declared):
    script = rename_faults(lossy(Mode.SEMI_SYNC, *NODES), "blackout", declared)
    script.injections = [
        replace(fault, targets=(), spared=fault.targets, injected=(idle("nothing there"),))
        for fault in script.injections
    ]
    result = checker.apply_undeclared_faults(Durability().check, script.run())
    assert (result.verdict, result.losses.forbidden) == (Verdict.FAILED, 1)


def test_a_subclass_of_a_fault_has_its_effects():
    class Blackout(PowerCut):
        pass

    assert effects_of(Blackout({})) == effects("power-cut")


def test_effects_may_depend_on_options():
    assert effects("promote") == (Effect.PROMOTED,)
    assert effects("promote", force=True) == (Effect.PROMOTED, Effect.FORCED)
    assert effects("bit-rot", bits=9) == (Effect.DISK_DAMAGED,)


def test_an_unknown_effect_is_refused_by_name():
    class Blackout(PowerCut):
        effects = ("power-lost",)

    with pytest.raises(UsageError, match=r"Blackout are \('power-lost',\), allowed: memory-lost, "):
        effects_of(Blackout({}))


class TestAFaultWithoutEffects:
    @pytest.mark.parametrize("mode", list(Mode))
    @pytest.mark.parametrize("targets", [NODES, ()])
    def test_a_loss_that_the_fault_might_permit_is_unproved(self, mode, targets):
        result = Durability().check(rename_faults(lossy(mode, *targets), "mishap", None).run())
        assert result.verdict is Verdict.INCONCLUSIVE
        assert result.losses.unproved == 1
        assert result.findings[0].diagnosis.rules == {"undeclared-fault": 1}

    def test_a_hole_in_the_log_is_still_a_violation(self):
        script = Script(Mode.ASYNC)
        script.bootstrap()
        script.write(0, at=100, entry=(1, 1))
        script.write(1, at=200, entry=(1, 2))
        script.write(2, at=300, entry=(1, 3))
        script.injection("kill", "n1", at=400, until=500)
        script.final("n1", {"list-0": [0, 2]})
        result = Durability().check(rename_faults(script, "mishap", None).run())
        assert result.verdict is Verdict.FAILED
        assert result.findings[0].diagnosis.rules == {"hole-in-log": 1}

    def test_a_permitted_loss_stays_permitted(self):
        script = lossy(Mode.ASYNC, "n1")
        script.append(3, at=950, by="n2")
        script.final("n2", {"list-0": [0, 3]})
        result = Durability().check(rename_faults(script, "mishap", None).run("n2"))
        assert (result.verdict, result.losses.permitted) == (Verdict.PASSED, 2)

    def test_a_run_without_losses_still_passes(self):
        script = lossy(Mode.SYNC, *NODES, final=(0, 1, 2))
        assert Durability().check(rename_faults(script, "mishap", None).run()).verdict is Verdict.PASSED

    def test_a_value_that_was_read_and_then_lost_is_inconclusive(self):
        script = lossy(Mode.SEMI_SYNC, *NODES)
        script.op("get", "list-0", at=250, value=[0, 1], node="n1")
        result = DirtyReads().check(rename_faults(script, "mishap", None).run())
        assert result.verdict is Verdict.INCONCLUSIVE

    def test_a_failure_to_recover_is_inconclusive(self):
        script = rename_faults(lossy(Mode.QUORUM, *NODES, fault="kill"), "mishap", None)
        run = script.run(None, recovered=False, settled=False)
        assert Liveness().check(run).verdict is Verdict.FAILED
        result = checker.apply_undeclared_faults(Liveness().check, run)
        assert result.verdict is Verdict.INCONCLUSIVE
        assert "mishap" in result.summary

    def test_a_value_that_nobody_wrote_is_still_a_violation(self):
        script = lossy(Mode.SYNC, "n1", final=(0, 1, 2, 77))
        result = checker.apply_undeclared_faults(
            Durability().check, rename_faults(script, "mishap", None).run()
        )
        assert result.verdict is Verdict.FAILED
        assert "list-0=77 is in the final state, but nobody wrote it" in result_text(result)
