"""The store elects a primary exactly where its contract says that an election has all that it needs."""

from collections.abc import Iterator
from itertools import combinations

import pytest

from harness.api.contract import Failover, Mode, contract_for
from nodes.reference import settings as store
from nodes.reference.rules import Ballot, Record, majority, obstacle

CASES = [
    (mode, count, k)
    for mode in Mode
    for count in (2, 3, 4, 5)
    for k in (range(1, count) if mode in (Mode.SEMI_SYNC, Mode.SEMI_SYNC_MEMORY) else (1,))
]


def subsets(names: tuple[str, ...]) -> Iterator[tuple[str, ...]]:
    for size in range(len(names) + 1):
        yield from combinations(names, size)


@pytest.mark.parametrize(("mode", "count", "k"), CASES)
def test_the_store_elects_by_its_contract(mode: Mode, count: int, k: int) -> None:
    names = tuple(f"n{number}" for number in range(1, count + 1))
    compare(mode, names, names, k=k)


@pytest.mark.parametrize("mode", [Mode.ASYNC, Mode.SEMI_SYNC, Mode.SEMI_SYNC_MEMORY, Mode.SYNC])
def test_the_store_with_a_witness_elects_by_its_contract(mode: Mode) -> None:
    compare(mode, ("n1", "n2", "n3"), ("n1", "n2"), failover=Failover.WITNESS)


def compare(
    mode: Mode,
    names: tuple[str, ...],
    data: tuple[str, ...],
    *,
    k: int = 1,
    failover: Failover = Failover.AUTOMATIC,
) -> None:
    """Check every combination of remaining nodes and power losses after an epoch with n1 as the primary."""
    contract = contract_for(mode, data, k=k, failover=failover)
    members = tuple(store.Member(name=name, host="-", port=1, witness=name not in data) for name in names)
    settings = store.NodeSettings(
        name="n1", members=members, mode=store.Mode(mode), failover=store.Failover(failover), k=k
    )
    record = Record(epoch=101, seq=1, members={name: name for name in names}, need=majority(len(names)))
    for left in subsets(names):
        for after_power_cut in subsets(left) if mode is Mode.SEMI_SYNC_MEMORY else [()]:
            ballots = {
                name: Ballot(identity=name, vouches=name not in after_power_cut, record=record)
                for name in left
            }
            elected = bool(ballots) and obstacle(settings, ballots) is None
            assert contract.elects(left, after_power_cut=after_power_cut, last="n1") is elected, (
                left,
                after_power_cut,
            )
