"""Rules of the pure core that matter only in narrow windows, which random faults seldom open."""

import pytest

from nodes.mirror.flush_rules import MirrorMode, PrimaryTerm, Rules
from nodes.mirror.side import (
    CopyState,
    SavedState,
    Side,
    Witness,
    WitnessRecord,
    WitnessReply,
    WitnessRequest,
)

RULES = Rules(MirrorMode.SYNC, lease_s=1)
FIRST, ALONE, TAKEN = (
    WitnessRecord(1, 1, "a", True),
    WitnessRecord(2, 1, "a", False),
    WitnessRecord(2, 2, "b", True),
)


def request(side: str, proposal: WitnessRecord | None = None, *, nonce: str = "new") -> WitnessRequest:
    return WitnessRequest(side, False, FIRST, nonce, FIRST, proposal, False)


@pytest.mark.parametrize("order", [(ALONE, TAKEN), (TAKEN, ALONE)])
def test_the_witness_grants_only_the_first_of_going_alone_and_taking_over(
    order: tuple[WitnessRecord, WitnessRecord],
) -> None:
    witness = Witness(FIRST, nonce="new", takeover_s=1, now_s=0)
    for now_s, proposal in zip((10, 20), order, strict=True):
        assert witness.answer(request(proposal.primary, proposal), now_s).record == order[0]


@pytest.mark.parametrize("nonce,restored", [("old", None), ("new", FIRST)])
def test_a_blank_witness_learns_only_from_requests_with_its_nonce(
    nonce: str, restored: WitnessRecord | None
) -> None:
    witness = Witness(None, nonce="new", takeover_s=1, now_s=0)
    assert [witness.answer(request(side, nonce=nonce), 1).record for side in "ab"] == [None, restored]


def test_a_side_does_not_take_over_while_its_own_answer_may_keep_the_lease_alive() -> None:
    side = Side("b", RULES, SavedState(CopyState.WHOLE, FIRST), 0)
    side.handle_reply(side.request(0), WitnessReply(FIRST, "new"), asked_s=0, now_s=0)
    assert side.request(1).proposal is None
    side.accept(FIRST, 5)
    assert (side.renew_peer_lease(2, 5), side.renew_peer_lease(1, 5)) == (False, True)
    side.stream = None
    assert side.request(6).proposal is None
    assert side.request(7).proposal == TAKEN


@pytest.mark.parametrize(
    "mode,after", [(MirrorMode.SYNC, CopyState.WHOLE), (MirrorMode.SEMI_SYNC_MEMORY, CopyState.STALE)]
)
def test_a_power_cut_makes_a_side_stale_that_confirms_from_memory(mode: MirrorMode, after: CopyState) -> None:
    side = Side("b", Rules(mode), SavedState(), 0)
    side.accept(FIRST, 0)
    side.end_repairs()
    assert side.desired.after_power_cut().copy is after


def lead(side: Side, witness: Witness) -> bool:
    for _ in range(3):
        asked = side.request(10)
        side.handle_reply(asked, witness.answer(asked, 10), asked_s=10, now_s=10)
    side.saved(side.desired)
    return side.term(10) is not None


@pytest.mark.parametrize(
    "record,erase,leads", [(None, False, True), (FIRST, False, False), (FIRST, True, True)]
)
def test_a_blank_side_that_is_forced_before_it_hears_of_a_record_needs_the_option_too(
    record: WitnessRecord | None, erase: bool, leads: bool
) -> None:
    side = Side("b", RULES, SavedState(), 0)
    side.force(0, erase_peer=erase)
    assert lead(side, Witness(record, nonce="new", takeover_s=1, now_s=0)) == leads


@pytest.mark.parametrize("name", ["a", "b"], ids=["primary", "secondary"])
def test_a_side_from_a_snapshot_overwrites_its_peer_only_by_force(name: str) -> None:
    witness = Witness(FIRST, nonce="new", takeover_s=1, now_s=0)
    old, peer = (
        Side(each, RULES, SavedState(CopyState.WHOLE, FIRST, mark=mark), 0)
        for each, mark in ((name, 5), ("peer", 7))
    )
    assert lead(old, witness)
    assert peer.is_ahead_of(old.saved_mark)
    old.receive_mark(7, 10)
    assert not lead(old, witness)
    old.force(10)
    assert lead(old, witness)
    assert not peer.is_ahead_of(old.saved_mark)


def test_a_confirmation_counts_only_from_the_marker_on() -> None:
    term = PrimaryTerm(RULES, 1, asked_s=0)
    term.begin_flush(1, 0)
    term.repaired(2)
    term.confirm(2)
    assert not term.end_flush(1, 0)
    term.mark(3)
    term.confirm(3)
    assert term.end_flush(1, 0)


def test_no_late_answer_revives_a_lease() -> None:
    term = PrimaryTerm(RULES, 1, asked_s=0)
    term.renew(0.9, 1.1)
    assert not term.is_active(1.1)
