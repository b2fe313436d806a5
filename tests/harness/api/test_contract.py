import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from harness.api.contract import Failover, Mode, Permit, Reads, Visibility, contract_for

NODES = ("n1", "n2", "n3", "n4", "n5")

subsets = st.frozensets(st.sampled_from(NODES))


@given(mode=st.sampled_from(Mode), disk=subsets, memory=subsets, extra=st.sampled_from(NODES))
def test_an_extra_copy_never_makes_enough_copies_too_few(mode, disk, memory, extra):
    contract = contract_for(mode, NODES)
    if contract.enough(primary="n1", on_disk=disk, in_memory=memory):
        assert contract.enough(primary="n1", on_disk=disk | {extra}, in_memory=memory)
        assert contract.enough(primary="n1", on_disk=disk, in_memory=memory | {extra})


@given(mode=st.sampled_from(Mode), disk=subsets, memory=subsets)
def test_every_mode_requires_the_write_on_the_disk_of_the_primary(mode, disk, memory):
    contract = contract_for(mode, NODES)
    assert not contract.enough(primary="n1", on_disk=disk - {"n1"}, in_memory=memory | {"n1"})


@pytest.mark.parametrize(
    ("mode", "k", "smallest"),
    [
        (Mode.ASYNC, 1, {"n1"}),
        (Mode.SEMI_SYNC, 1, {"n1", "n4"}),
        (Mode.SEMI_SYNC, 2, {"n1", "n4", "n5"}),
        (Mode.QUORUM, 1, {"n1", "n4", "n5"}),
        (Mode.SYNC, 1, set(NODES)),
        (Mode.HYBRID, 1, {"n1", "n2"}),
    ],
)
def test_each_mode_accepts_its_smallest_set_of_copies_and_no_subset_of_it(mode, k, smallest):
    contract = contract_for(mode, NODES, k=k)
    assert contract.enough(primary="n1", on_disk=smallest)
    for node in smallest:
        assert not contract.enough(primary="n1", on_disk=smallest - {node})


def test_the_sync_set_may_be_smaller_than_the_cluster():
    contract = contract_for(Mode.SYNC, NODES, required_nodes=("n1", "n3"))
    assert contract.enough(primary="n1", on_disk={"n1", "n3"})
    assert not contract.enough(primary="n1", on_disk={"n1", "n2", "n4", "n5"})


@pytest.mark.parametrize("mode", Mode)
def test_an_operator_may_lose_writes_in_every_mode(mode):
    assert Permit.OPERATOR_PROMOTED_NON_HOLDER in contract_for(mode, NODES).permits


def test_only_async_loses_writes_in_a_failover():
    permitting = [mode for mode in Mode if Permit.FAILOVER_SUFFIX in contract_for(mode, NODES).permits]
    assert permitting == [Mode.ASYNC]


@pytest.mark.parametrize("mode", list(Mode))
def test_reads_may_be_stale_in_every_mode_with_manual_failover(mode):
    contract = contract_for(mode, NODES, failover=Failover.MANUAL)
    assert (contract.primary_reads, contract.replica_reads) == (Reads.STALE, Reads.STALE)


@pytest.mark.parametrize("mode", list(Mode))
def test_primary_reads_are_linearizable_unless_they_can_show_a_write_that_may_be_lost(mode):
    on_ack, on_apply = (contract_for(mode, NODES, visibility=visibility) for visibility in Visibility)
    assert on_ack.primary_reads is (Reads.RECENT if mode is Mode.ASYNC else Reads.LINEARIZABLE)
    assert on_apply.primary_reads is Reads.RECENT
    assert on_ack.replica_reads is on_apply.replica_reads is Reads.BOUNDED


@pytest.mark.parametrize(
    ("mode", "settings", "enough", "too_few"),
    [
        (Mode.ASYNC, {}, "n4 n5 n3", "n1 n2"),
        (Mode.QUORUM, {}, "n4 n5 n3", "n1 n2"),
        (Mode.SEMI_SYNC, {}, "n1 n2 n3 n4", "n1 n2 n3"),
        (Mode.SEMI_SYNC, {"k": 2}, "n1 n2 n3", "n1 n2"),
        (Mode.SYNC, {"required_nodes": ("n1", "n2")}, "n2 n3 n4", "n3 n4 n5"),
        (Mode.HYBRID, {}, "n2 n3 n4", "n3 n4 n5"),
    ],
)
def test_each_mode_elects_only_with_enough_voters(mode, settings, enough, too_few):
    contract = contract_for(mode, NODES, **settings)
    assert contract.elects(enough.split())
    assert not contract.elects(too_few.split())


def test_after_a_power_cut_an_election_needs_the_last_primary_or_intact_logs():
    contract = contract_for(Mode.SEMI_SYNC_MEMORY, NODES[:3])
    assert contract.elects(("n1", "n2"))
    assert not contract.elects(("n1", "n2"), after_power_cut=("n2",), last="n3")
    assert contract.elects(("n1", "n2"), after_power_cut=("n1", "n2"), last="n1")


def test_a_witness_has_a_vote_but_no_log():
    contract = contract_for(Mode.SYNC, ("n1", "n2"), failover=Failover.WITNESS)
    assert contract.elects(("n2", "witness"))
    assert not contract.elects(("n2",))
    assert not contract.elects(("witness",))


def test_only_a_storage_fault_that_is_not_tolerated_permits_losses():
    contract = contract_for(Mode.QUORUM, NODES).with_storage(flushed_survives_restart=True)
    assert Permit.STORAGE_FAULT not in contract.permits
    assert Permit.STORAGE_FAULT in contract.with_storage(tolerates_erasure=False).permits


def test_a_mode_without_an_election_rule_elects_nobody():
    contract = replace(contract_for(Mode.SEMI_SYNC, NODES), mode="remote_apply")
    with pytest.raises(AssertionError, match="remote_apply"):
        contract.elects(NODES[:3])
