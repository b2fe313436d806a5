"""How the options of a search become its aim."""

import pytest

from harness.api.contract import Mode
from harness.errors import UsageError
from harness.scenario.assembly import in_search
from harness.scenario.generated import target
from harness.scenario.generated.scenarios import Aim, scenario
from nodes.reference.bugs import BUGS


def test_an_aim_without_options_is_the_default_aim() -> None:
    assert target.aim() == Aim()


def test_explicit_options_override_the_aim_of_a_planted_bug() -> None:
    fits = target.aim(bug="count-one-replica-twice")
    assert fits == target.planted(BUGS["count-one-replica-twice"])
    assert fits.settings["bug"] == "count-one-replica-twice"
    aim = target.aim(bug="count-one-replica-twice", modes=("sync",), faults=("kill",), nodes=4)
    assert (aim.modes, aim.faults, aim.nodes) == ((Mode.SYNC,), ("kill",), 4)


@pytest.mark.parametrize(
    "named,message",
    [
        ({"modes": ("semisync",)}, "--mode semisync: .* did you mean 'semi_sync'?"),
        ({"faults": ("kil",)}, "--fault kil: .* did you mean 'kill'?"),
        ({"bug": "ack-before-local-flus"}, "--bug .* did you mean 'ack-before-local-flush'?"),
        ({"bug": "zzz"}, r"--bug zzz: unknown name \(the nearest of \d+ are: (\S+, ){5}\S+\)$"),
        ({"nodes": 2, "modes": ("quorum",)}, "--nodes 2: too few for quorum, which needs at least 3"),
        ({"nodes": 1}, "--nodes 1: too few for semi_sync"),
    ],
)
def test_an_unknown_name_is_refused_with_a_suggestion(named: dict[str, object], message: str) -> None:
    with pytest.raises(UsageError, match=message):
        target.aim(**named)  # type: ignore[arg-type]


@pytest.mark.parametrize("bug", BUGS.values(), ids=lambda bug: bug.name)
def test_there_is_a_scenario_for_every_planted_bug(bug: object) -> None:
    from harness.api.planning import Bug

    assert isinstance(bug, Bug)
    aim = target.planted(bug)
    assert set(aim.faults) <= set(in_search())
    for seed in range(5):
        drawn = scenario(seed, aim)
        assert drawn.settings["bug"] == bug.name
        assert not bug.where.modes or drawn.mode in bug.where.modes
