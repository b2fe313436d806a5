from msgspec.structs import replace

from harness.analysis.fault_outcomes import tally
from harness.analysis.preconditions import check_preconditions
from harness.api.injection import Effect, Evidence, Injection, Omission, idle
from harness.api.run_state import Ending, Recovery, RunState, Termination, WorkloadResult
from harness.api.steps import Inject
from harness.record.result import FaultTally
from harness.verdict import Verdict

FINISHED = RunState(
    workload=WorkloadResult(started_ns=1, stopped_ns=9),
    endings=(Ending(recovery=Recovery(recovered=True, primary="n1")),),
)
SEEN, UNSEEN = Evidence(what="seen", shown=True), Evidence(what="412 packets", shown=False)
INJECTION = Injection(
    id=0,
    fault="kill",
    targets=("n1", "n2"),
    from_ns=1,
    injected_ns=2,
    until_ns=3,
    injected=(SEEN,),
    healed=(SEEN,),
)


def ended(**fields: object) -> RunState:
    """Return the state of a finished run whose recovery has these fields."""
    return replace(FINISHED, endings=(Ending(recovery=replace(FINISHED.recovery, **fields)),))


def problems(
    course: RunState | None = FINISHED,
    *injections: Injection,
    acknowledged: int = 5,
    planned: int | None = None,
    optional: tuple[int, ...] = (),
    generated: bool = False,
    recovery_expected: bool = True,
) -> list[str]:
    result = check_preconditions(
        course,
        injections,
        acknowledged=acknowledged,
        planned=len(injections) if planned is None else planned,
        optional=optional,
        generated=generated,
        recovery_expected=recovery_expected,
    )
    assert result.verdict is (Verdict.INCONCLUSIVE if result.findings else Verdict.PASSED)
    return [" | ".join((finding.title, *finding.lines)) for finding in result.findings]


def test_a_run_with_writes_and_evidence_is_accepted() -> None:
    assert problems(FINISHED, INJECTION, INJECTION) == []
    result = check_preconditions(FINISHED, [INJECTION], acknowledged=7, planned=1)
    assert result.summary == "7 client writes acknowledged, 1 fault took effect"


def test_each_unmet_precondition_of_a_run_has_its_own_finding() -> None:
    assert problems(acknowledged=0) == ["no client write was acknowledged"]
    assert problems(None) == ["the harness was killed before the run was over"]
    assert problems(replace(FINISHED, termination=Termination(interrupted=True))) == [
        "the run was interrupted"
    ]
    assert problems(ended(recovered=False)) == [
        "the system did not recover: no write was acknowledged after the faults were healed"
    ]
    assert problems(ended(problems=("n3 did not answer",))) == ["the nodes did not settle: n3 did not answer"]
    assert problems(FINISHED, INJECTION, planned=3) == ["2 of 3 faults were never injected"]


def test_a_missing_recovery_is_accepted_if_the_scenario_expects_it() -> None:
    down = ended(recovered=False, primary=None, problems=("no write was acknowledged within 5 s",))
    assert len(problems(down)) == 2
    assert problems(down, recovery_expected=False) == []
    assert problems(ended(problems=("n3 did not answer",)), recovery_expected=False) != []


def test_a_recovery_that_was_not_tried_is_unknown() -> None:
    for expected in (True, False):
        assert problems(ended(recovered=None), recovery_expected=expected) == [
            "the run ended before it was known whether the system recovers"
        ]


def test_each_unmet_precondition_of_an_injection_has_its_own_finding() -> None:
    what = "kill on n1, n2"
    assert problems(FINISHED, replace(INJECTION, injected=())) == [f"nothing shows that {what} took effect"]
    assert problems(FINISHED, replace(INJECTION, injected=(SEEN, UNSEEN))) == [
        f"nothing shows that {what} took effect | 412 packets"
    ]
    assert problems(FINISHED, replace(INJECTION, healed=(UNSEEN,))) == [
        f"nothing shows that {what} was healed | 412 packets"
    ]
    assert problems(FINISHED, replace(INJECTION, injected_ns=9)) == [
        f"{what} was injected only after the clients had stopped"
    ]
    assert problems(FINISHED, replace(INJECTION, error="no")) == [f"{what} went wrong | no"]
    assert problems(FINISHED, replace(INJECTION, injected_ns=None)) == [f"{what} was never injected"]
    assert problems(FINISHED, replace(INJECTION, injected_ns=None, error="no", targets=())) == [
        "kill went wrong | no"
    ]


IDLE = replace(INJECTION, targets=(), spared=("n1", "n2"), injected=(idle("nothing ran there"),))
NEVER = replace(IDLE, spared=(), injected_ns=None, healed=(), error="no target")


def test_an_idle_generated_fault_is_accepted_if_another_fault_had_an_effect() -> None:
    assert problems(FINISHED, INJECTION, IDLE, NEVER, generated=True) == []
    result = check_preconditions(
        FINISHED, [INJECTION, IDLE, NEVER], acknowledged=7, planned=3, generated=True
    )
    assert result.summary == "7 client writes acknowledged, 1 fault took effect, 2 had no effect"
    assert problems(FINISHED, IDLE, NEVER, generated=True) == [
        "no fault had any effect while the clients ran | nothing ran there | nothing ran there"
    ]


def test_an_optional_step_may_be_idle_only_if_another_step_had_an_effect() -> None:
    assert problems(FINISHED, INJECTION, replace(IDLE, id=1), replace(NEVER, id=2), optional=(1, 2)) == []
    assert problems(FINISHED, NEVER, optional=(0,)) == [
        "no fault had any effect while the clients ran | nothing ran there"
    ]


def test_an_optional_step_does_not_waive_the_need_for_evidence() -> None:
    assert problems(FINISHED, INJECTION, replace(IDLE, id=1), optional=(0,)) != []
    assert problems(FINISHED, INJECTION, replace(INJECTION, id=1, injected=(UNSEEN,)), optional=(1,)) == [
        "nothing shows that kill on n1, n2 took effect | 412 packets"
    ]


def test_only_an_optional_disk_failure_may_leave_some_targets_unconfirmed() -> None:
    on_n1, on_n2 = (Evidence(what=f"{node}: 0 times", shown=False, node=node) for node in ("n1", "n2"))
    error = replace(INJECTION, fault="flush-error", effects=(Effect.DISK_FAILED,), injected=(SEEN, on_n2))
    assert problems(FINISHED, error, optional=(0,)) == []
    assert problems(FINISHED, error, generated=True) == []
    assert problems(FINISHED, error) == ["nothing shows that flush-error on n1, n2 took effect | n2: 0 times"]

    all_unclear = replace(error, injected=(SEEN, on_n1, on_n2))
    unknown_node = replace(error, injected=(SEEN, on_n2, UNSEEN))
    other_fault = replace(error, effects=(Effect.KILLED,))
    for injection in (all_unclear, unknown_node, other_fault):
        assert problems(FINISHED, injection, optional=(0,)) != []


def test_an_idle_fault_does_not_count_as_effective() -> None:
    assert not IDLE.injection_proven
    assert not replace(IDLE, targets=("n1",), spared=()).injection_proven, (
        "whoever recorded it may not have sorted its targets"
    )


def test_a_late_generated_fault_is_accepted_if_another_was_injected_in_time() -> None:
    late = replace(INJECTION, injected_ns=9)
    assert problems(FINISHED, INJECTION, late, generated=True) == []
    assert problems(FINISHED, IDLE, late, generated=True) == [
        "no fault had any effect while the clients ran | nothing ran there"
    ]
    assert problems(FINISHED, INJECTION, replace(late, injected=(UNSEEN,)), generated=True) == [
        "nothing shows that kill on n1, n2 took effect | 412 packets"
    ]


def test_a_requested_fault_must_have_an_effect_on_all_its_targets() -> None:
    half = replace(INJECTION, targets=("n1",), spared=("n2",), injected=(SEEN, idle("not on n2", "n2")))
    assert problems(FINISHED, INJECTION, IDLE) == [
        "nothing shows that kill on n1, n2 took effect | nothing ran there"
    ]
    assert problems(FINISHED, INJECTION, half) == [
        "nothing shows that kill on n1, n2 took effect | not on n2"
    ]
    assert problems(FINISHED, INJECTION, NEVER) == ["kill was never injected: no target"]
    assert tally([Inject("kill")], [NEVER]) == FaultTally(skipped=("kill",))
    assert problems(FINISHED, half, generated=True) == []


def test_a_generated_fault_without_evidence_of_injection_or_heal_is_inconclusive() -> None:
    unknown = replace(INJECTION, injected=(SEEN, UNSEEN))
    assert problems(FINISHED, INJECTION, unknown, generated=True) == [
        "nothing shows that kill on n1, n2 took effect | 412 packets"
    ]
    assert problems(FINISHED, INJECTION, replace(IDLE, healed=(UNSEEN,)), generated=True) == [
        "nothing shows that kill on n1, n2 was healed | 412 packets"
    ]


def test_the_summary_names_the_first_unmet_precondition_and_counts_the_others() -> None:
    result = check_preconditions(None, [replace(INJECTION, error="no")], acknowledged=0, planned=1)
    assert result.summary == "the harness was killed before the run was over, and 2 more"


def test_a_generated_switchover_may_remain_unfinished_only_during_another_fault() -> None:
    switchover = replace(INJECTION, fault="switchover", injected=(UNSEEN,))
    assert not problems(FINISHED, INJECTION, switchover, generated=True)
    assert problems(FINISHED, INJECTION, switchover)
    later = replace(INJECTION, from_ns=4, injected_ns=5, until_ns=6)
    for other in (IDLE, switchover, later, replace(INJECTION, injected_ns=9)):
        assert problems(FINISHED, other, switchover, generated=True)


def test_a_fault_that_happened_only_once_of_twice_is_partial() -> None:
    planned = [Inject("kill")] * 2
    assert tally(planned, [INJECTION, replace(NEVER, id=1)]).partial == ("kill",)


def test_an_optional_disk_failure_is_listed_only_if_no_server_ever_met_it() -> None:
    full = replace(IDLE, id=1, fault="disk-full", effects=(Effect.DISK_FAILED,))
    assert tally([], [INJECTION, full], optional=(1,)).idle == ("disk-full",)
    assert tally([], [replace(INJECTION, fault="disk-full"), full], optional=(1,)).idle == ()


def test_only_a_further_round_may_be_omitted_because_the_run_ended() -> None:
    ended = replace(NEVER, id=1, omission=Omission.RUN_ENDED)
    assert problems(FINISHED, INJECTION, replace(ended, repeats=0), planned=1) == []
    assert problems(FINISHED, INJECTION, ended) == ["kill was never injected: no target"]
    assert problems(FINISHED, INJECTION, replace(ended, repeats=0, omission=Omission.OTHER), planned=1) != []


def test_a_promotion_without_a_safe_successor_is_not_counted_as_skipped() -> None:
    declined = replace(NEVER, fault="promote", omission=Omission.NO_SAFE_SUCCESSOR)
    assert tally([Inject("promote")], [declined]) == FaultTally(waited=True)
