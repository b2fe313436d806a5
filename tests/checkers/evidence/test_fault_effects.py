from msgspec.structs import replace

from checkers.evidence.fault_effects import (
    active_injections,
    destructions,
    lying_disks,
    proven_interval,
    suspect_injections,
)
from harness.api.injection import Evidence, Injection
from tests.support.checkers.recorded_runs import Script, effects, ms


def injection(fault, *targets, times, shown=True, id=1):
    from_ns, injected_ns, healing_ns, until_ns = times
    return Injection(
        id=id,
        fault=fault,
        effects=effects(fault),
        targets=targets,
        from_ns=from_ns,
        injected_ns=injected_ns,
        healing_ns=healing_ns,
        until_ns=until_ns,
        injected=(Evidence(what="seen", shown=shown),),
    )


def test_a_disk_loss_destroys_the_disk_a_power_cut_the_memory_and_a_kill_nothing():
    script = Script()
    script.injection("power-cut", "n2", at=20, until=30)
    script.injection("disk-loss", "n1", "n3", at=10, until=40)
    script.injection("kill", "n1", at=5, until=40)
    found = [(gone.node, gone.disk, gone.from_ns, gone.until_ns) for gone in destructions(script.injections)]
    assert found == [
        ("n1", True, ms(10), ms(11)),
        ("n3", True, ms(10), ms(11)),
        ("n2", False, ms(20), ms(21)),
    ]


def test_a_lying_flush_destroys_nothing_without_a_power_cut():
    lie = injection("lying-flush", "n1", times=(10, 20, 50, 60))
    (deception,) = lying_disks([lie])
    assert (deception.from_ns, deception.until_ns) == (10, 60)
    assert destructions([lie]) == ()


def test_a_lying_flush_damages_the_disk_only_if_a_power_cut_overlaps_it():
    lie = injection("lying-flush", "n1", times=(30, 40, 60, 70), id=1)
    for times, damaged in (
        ((10, 15, 20, 30), True),  # over in the very moment in which the lie began
        ((10, 15, 20, 29), False),
        ((70, 75, 80, 90), True),
        ((71, 75, 80, 90), False),
        ((10, 15, 80, 90), True),
        ((10, 15, None, None), True),
    ):
        cut = injection("power-cut", "n1", times=times, id=2)
        assert any(gone.damage for gone in destructions([lie, cut])) is damaged, times
    other = injection("power-cut", "n2", times=(40, 45, 50, 55), id=2)
    assert [gone.damage for gone in destructions([lie, other])] == [False]


def test_an_injection_that_failed_may_have_destroyed_until_its_heal():
    half = injection("disk-loss", "n1", times=(10, None, 50, 60))
    (gone,) = destructions([half])
    assert (gone.from_ns, gone.until_ns) == (10, 50)


def test_a_fault_is_certain_from_the_start_of_its_probe_to_the_start_of_its_heal():
    fault = injection("partition", "n1", times=(10, 2_000_020, 3_000_000, 4_000_000))
    assert proven_interval(fault) == (2_000_020, 3_000_000)
    probed = replace(fault, injected=(Evidence(what="no answer", shown=True, observed_ms=2),))
    assert proven_interval(probed) == (20, 3_000_000)


def test_a_fault_without_evidence_is_never_certain():
    assert proven_interval(injection("kill", "n1", times=(10, 20, 50, 60), shown=False)) is None
    assert proven_interval(injection("kill", "n1", times=(10, None, 50, 60))) is None


def test_an_injection_is_active_only_in_intervals_that_it_overlaps():
    fault = injection("kill", "n1", times=(10, 20, 50, 60))
    for since, until, found in ((0, 9, False), (0, 10, True), (60, 99, True), (61, 99, False)):
        assert bool(active_injections([fault], since_ns=since, until_ns=until)) is found
    assert active_injections([injection("clock-jump", "n1", times=(10, 20, 50, 60))], since_ns=0)


def test_suspects_are_the_faults_that_hit_the_node_or_else_the_latest():
    injections = [
        injection("partition", "n1", times=(10, 11, 50, 60), id=1),
        injection("kill", "n1", times=(20, 21, 50, 60), id=2),
        injection("kill", "n2", times=(30, 31, 50, 60), id=3),
        injection("kill", "n1", times=(80, 81, 90, 95), id=4),
    ]
    for node, until, expected in (
        ("n1", 40, [2, 1]),
        ("n2", 40, [3]),
        ("n3", 40, [3]),
        (None, 40, [3]),
        ("n1", 90, [4, 2, 1]),
        ("n1", 5, []),
    ):
        found = suspect_injections(injections, node=node, since_ns=5, until_ns=until)
        assert [suspect.id for suspect in found] == expected
