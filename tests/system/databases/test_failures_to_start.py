"""The error for a real server that cannot start includes the server's own message."""

import pytest

from harness import plugins
from harness.api import Mode, System, SystemConfig
from harness.api.system import set_up
from tests.support.backends.local_cluster import on_cluster, until


async def redis_at_a_foreign_address(cluster, unexpected_exits):
    config = SystemConfig(mode=Mode.ASYNC, nodes=("n1",), settings={}, seed=0)
    system, machine = plugins.load(System, "redis")(config), cluster.machines["n1"]
    machine.address = "192.0.2.1"
    await set_up(system, cluster)
    await system.start(machine)
    await until(lambda: bool(unexpected_exits), "the server's death")
    await system.disconnect()
    assert "Cannot assign requested address" in unexpected_exits[0].last_line


@pytest.mark.needs("machines", "redis-server")
def test_the_reason_may_be_on_standard_output(tmp_path):
    on_cluster(redis_at_a_foreign_address, tmp_path, machines=1)
