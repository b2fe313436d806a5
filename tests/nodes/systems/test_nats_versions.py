"""What happens if a server of NATS is too old for a setting or a fault."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from harness import api
from nodes.systems import nats
from nodes.systems.releases import Build
from nodes.systems.sources import SOURCES
from tests.support.command import acked


@pytest.fixture
def set_up(monkeypatch):
    def make(version, **settings):
        monkeypatch.setattr(Build, "program", AsyncMock())
        monkeypatch.setattr(Build, "current", Mock())
        monkeypatch.setattr(nats, "output_of", AsyncMock(return_value=f"nats-server: v{version}\n".encode()))
        config = api.SystemConfig(mode=api.Mode.QUORUM, nodes=("n1", "n2", "n3"), settings=settings, seed=0)
        system = nats.NatsSystem(config)
        asyncio.run(system.setup(SimpleNamespace(machines=dict.fromkeys(config.nodes))))
        return system

    return make


@pytest.mark.parametrize(
    ("version", "settings", "why"),
    [
        ("2.8.4", {}, "NATS 2.9 or later, and n1 has 2.8.4"),
        ("2.9.10", {"sync_interval": "always"}, "sync_interval requires NATS 2.10"),
        ("2.9.10", {"parameters": {"jetstream.sync_interval": "1s"}}, "sync_interval requires NATS 2.10"),
    ],
)
def test_a_server_that_cannot_run_the_test_is_refused(set_up, version, settings, why):
    with pytest.raises(api.MissingError, match=why) as raised:
        set_up(version, **settings)
    assert any(
        f"system install nats {pinned} --third-party`" in str(raised.value) for pinned in SOURCES["nats"].pins
    )


@pytest.mark.parametrize(
    ("version", "too_old"), [("2.10.27", True), ("2.11.0-RC.1", False), ("3.0.0", False)]
)
def test_choosing_a_leader_depends_on_the_version(set_up, version, too_old):
    system = set_up(version, sync_interval="always")
    assert bool(system.why_too_old(api.Switchover)) == bool(system.why_too_old(api.ManualFailover)) == too_old


@pytest.mark.parametrize("method", ["promote", "switch_over", "lead_metadata"])
def test_an_old_server_gets_no_request_that_it_cannot_understand(set_up, method):
    with pytest.raises(api.MissingError, match=r"choosing a leader requires NATS 2\.11"):
        asyncio.run(getattr(set_up("2.9.10"), method)("n2"))


@pytest.mark.needs("machines")
def test_a_switchover_is_not_run_on_an_old_server(tmp_path):
    server = tmp_path / "build" / "nats-server"
    server.parent.mkdir()
    server.write_text("#!/bin/sh\necho nats-server: v2.10.27\n")
    server.chmod(0o755)
    options = (
        "--system=nats",
        "--mode=quorum",
        "--scenario=switchover",
        f"--set=settings.build={server.parent}",
    )
    outcome = acked("verify", *options, cwd=tmp_path, separate=True, code=2)
    assert "not run: switchover needs" in outcome.text
    assert "requires NATS 2.11 or later, and n1 has 2.10.27" in outcome.text
