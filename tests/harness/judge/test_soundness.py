from msgspec.structs import replace

from harness.api.episode import Episode, Proof, idle
from harness.judge.soundness import judge, tally
from harness.record.result import FaultTally
from harness.record.run_state import RunState
from harness.scenario.scenario import FaultStep
from harness.verdict import Verdict

WENT = RunState(started_ns=1, stopped_ns=9, recovered=True, survivor="n1")
SEEN, UNSEEN = Proof(what="seen", shown=True), Proof(what="412 packets", shown=False)
EPISODE = Episode(
    id=0,
    fault="kill",
    targets=("n1", "n2"),
    from_ns=1,
    injected_ns=2,
    until_ns=3,
    injected=(SEEN,),
    healed=(SEEN,),
)


def doubts(
    course: RunState | None = WENT,
    *episodes: Episode,
    acknowledged: int = 5,
    planned: int | None = None,
    optional: tuple[int, ...] = (),
    drawn: bool = False,
    recovery_expected: bool = True,
) -> list[str]:
    result = judge(
        course,
        episodes,
        acknowledged=acknowledged,
        planned=len(episodes) if planned is None else planned,
        optional=optional,
        drawn=drawn,
        recovery_expected=recovery_expected,
    )
    assert result.verdict is (Verdict.INCONCLUSIVE if result.findings else Verdict.HOLDS)
    return [" | ".join((finding.title, *finding.lines)) for finding in result.findings]


def test_a_run_with_writes_and_evidence_is_sound() -> None:
    assert doubts(WENT, EPISODE, EPISODE) == []
    result = judge(WENT, [EPISODE], acknowledged=7, planned=1)
    assert result.summary == "7 writes of clients, 1 fault with evidence"


def test_each_doubt_by_itself() -> None:
    assert doubts(acknowledged=0) == ["no write of a client was acknowledged"]
    assert doubts(None) == ["the harness was killed before the run was over"]
    assert doubts(replace(WENT, interrupted=True)) == ["the run was interrupted"]
    assert doubts(replace(WENT, recovered=False)) == [
        "the system did not recover: no write was acknowledged after the faults were healed"
    ]
    assert doubts(replace(WENT, unsettled="n3 did not answer")) == [
        "the nodes did not settle | n3 did not answer"
    ]
    assert doubts(WENT, EPISODE, planned=3) == ["2 of 3 faults were never injected"]


def test_no_recovery_is_no_doubt_where_it_is_expected() -> None:
    down = replace(WENT, recovered=False, survivor=None, unsettled="no write was acknowledged within 5 s")
    assert len(doubts(down)) == 2
    assert doubts(down, recovery_expected=False) == []
    assert doubts(replace(WENT, unsettled="n3 did not answer"), recovery_expected=False) != []


def test_a_recovery_that_was_not_tried_is_unknown() -> None:
    for expected in (True, False):
        assert doubts(replace(WENT, recovered=None), recovery_expected=expected) == [
            "the run ended before it was known whether the system recovers"
        ]


def test_each_doubt_about_an_episode() -> None:
    what = "kill on n1, n2"
    assert doubts(WENT, replace(EPISODE, injected=())) == [f"nothing shows that {what} acted"]
    assert doubts(WENT, replace(EPISODE, injected=(SEEN, UNSEEN))) == [
        f"nothing shows that {what} acted | 412 packets"
    ]
    assert doubts(WENT, replace(EPISODE, healed=(UNSEEN,))) == [
        f"nothing shows that {what} was healed | 412 packets"
    ]
    assert doubts(WENT, replace(EPISODE, injected_ns=9)) == [
        f"{what} struck only after the clients had stopped"
    ]
    assert doubts(WENT, replace(EPISODE, error="no")) == [f"{what} went wrong | no"]
    assert doubts(WENT, replace(EPISODE, injected_ns=None)) == [f"{what} was never injected"]
    assert doubts(WENT, replace(EPISODE, injected_ns=None, error="no", targets=())) == [
        "kill went wrong | no"
    ]


IDLE = replace(EPISODE, targets=(), spared=("n1", "n2"), injected=(idle("nothing ran there"),))
NEVER = replace(IDLE, spared=(), injected_ns=None, healed=(), error="no target")


def test_a_drawn_fault_that_found_nothing_to_bite_is_no_doubt_if_another_one_bit() -> None:
    assert doubts(WENT, EPISODE, IDLE, NEVER, drawn=True) == []
    result = judge(WENT, [EPISODE, IDLE, NEVER], acknowledged=7, planned=3, drawn=True)
    assert result.summary == "7 writes of clients, 1 fault with evidence, 2 idle"
    assert doubts(WENT, IDLE, NEVER, drawn=True) == [
        "no fault had any effect while the clients ran | nothing ran there | nothing ran there"
    ]


def test_an_optional_step_may_be_idle_only_if_another_step_had_an_effect() -> None:
    assert doubts(WENT, EPISODE, replace(IDLE, id=1), replace(NEVER, id=2), optional=(1, 2)) == []
    assert doubts(WENT, NEVER, optional=(0,)) == [
        "no fault had any effect while the clients ran | nothing ran there"
    ]


def test_an_optional_step_excuses_neither_another_step_nor_its_own_lack_of_evidence() -> None:
    assert doubts(WENT, EPISODE, replace(IDLE, id=1), optional=(0,)) != []
    assert doubts(WENT, EPISODE, replace(EPISODE, id=1, injected=(UNSEEN,)), optional=(1,)) == [
        "nothing shows that kill on n1, n2 acted | 412 packets"
    ]


def test_a_fault_that_only_found_nothing_to_bite_has_not_bitten() -> None:
    assert not IDLE.bit
    assert not replace(IDLE, targets=("n1",), spared=()).bit, (
        "whoever recorded it may not have sorted its targets"
    )


def test_a_drawn_fault_that_struck_late_is_no_doubt_if_another_one_struck_in_time() -> None:
    late = replace(EPISODE, injected_ns=9)
    assert doubts(WENT, EPISODE, late, drawn=True) == []
    assert doubts(WENT, IDLE, late, drawn=True) == [
        "no fault had any effect while the clients ran | nothing ran there"
    ]
    assert doubts(WENT, EPISODE, replace(late, injected=(UNSEEN,)), drawn=True) == [
        "nothing shows that kill on n1, n2 acted | 412 packets"
    ]


def test_a_fault_that_somebody_asked_for_must_have_bitten_all_its_targets() -> None:
    half = replace(EPISODE, targets=("n1",), spared=("n2",), injected=(SEEN, idle("not on n2", "n2")))
    assert doubts(WENT, EPISODE, IDLE) == ["nothing shows that kill on n1, n2 acted | nothing ran there"]
    assert doubts(WENT, EPISODE, half) == ["nothing shows that kill on n1, n2 acted | not on n2"]
    assert doubts(WENT, EPISODE, NEVER) == ["kill was never injected: no target"]
    assert tally([FaultStep(fault="kill", at_s=1)], [NEVER]) == FaultTally(skipped=("kill",))
    assert doubts(WENT, half, drawn=True) == []


def test_what_nobody_can_tell_of_a_drawn_fault_is_a_doubt_and_so_is_a_heal_that_was_not_seen() -> None:
    unknown = replace(EPISODE, injected=(SEEN, UNSEEN))
    assert doubts(WENT, EPISODE, unknown, drawn=True) == [
        "nothing shows that kill on n1, n2 acted | 412 packets"
    ]
    assert doubts(WENT, EPISODE, replace(IDLE, healed=(UNSEEN,)), drawn=True) == [
        "nothing shows that kill on n1, n2 was healed | 412 packets"
    ]


def test_several_doubts_are_summed_up() -> None:
    result = judge(None, [replace(EPISODE, error="no")], acknowledged=0, planned=1)
    assert result.summary == "the harness was killed before the run was over, and 2 more"
