import pytest

from harness.api.contract import Mode, contract_for
from harness.api.fault_scenario import ScenarioTiming
from harness.errors import UsageError

TIMING = ScenarioTiming(
    contract=contract_for(Mode.ASYNC, ("n1",)),
    seed=1,
    time_limit_s=4,
    longest_timeout_s=1,
    start_s=1,
    real_database=True,
)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("real", "real_database"),
        ("failover_timeout_s", "is_deployment"),
        ("failover_timeout_s", "deployment_failover_s"),
    ],
)
def test_a_former_member_of_the_timing_names_its_replacement(old, new):
    with pytest.raises(UsageError, match=f"`timing.{new}`"):
        getattr(TIMING, old)
    assert hasattr(TIMING, new)


def test_the_timing_has_no_other_members():
    assert not hasattr(TIMING, "unreal")
