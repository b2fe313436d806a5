"""Which contract follows from the settings of PostgreSQL, Patroni and MariaDB, and what their errors prove."""

import asyncio
import socket
from unittest.mock import AsyncMock, Mock, patch

import aiomysql
import psycopg
import pytest

from harness.api import (
    DoesNotExist,
    Effect,
    Failover,
    Mode,
    NodeStatus,
    OperationFailed,
    Role,
    SettingError,
    SystemConfig,
    Visibility,
)
from harness.api.contract import Permit
from harness.api.injection import Injection
from harness.scenario.builtin.fault_scenarios import FAULT_SCENARIOS
from nodes.systems.mysql import client as mysql
from nodes.systems.mysql.system import MariaDBSystem
from nodes.systems.postgresql import client as postgresql
from nodes.systems.postgresql.node import PostgresNode
from nodes.systems.postgresql.patroni import PatroniSystem
from nodes.systems.postgresql.settings import PostgresOptions, PostgresSettings
from nodes.systems.postgresql.system import PostgresSystem
from nodes.systems.sql.system import OperatedSystem


def contract(system, mode, **settings):
    nodes = ("n1", "n2", "n3", "n4", "n5")
    return system(SystemConfig(mode=Mode(mode), nodes=nodes, settings=settings, seed=0)).contract()


@pytest.mark.parametrize(
    ("mode", "level", "names", "copies"),
    [
        ("async", "on", "", 1),
        ("async", "local", "ANY 2 (*)", 1),
        ("async", False, "n2", 1),
        ("semi_sync", True, "n2, n3", 2),
        ("semi_sync", "on", "2 (n2, n3)", 3),
        ("semi_sync", "remote_apply", "first 3 (*)", 4),
        ("semi_sync_memory", "remote_write", "ANY 2(*)", 3),
        ("quorum", "on", "ANY 2 (*)", 3),
        ("sync", "on", "FIRST 4 (*)", 5),
    ],
)
def test_the_parameters_of_postgresql_decide_the_copies(mode, level, names, copies):
    parameters = {"synchronous_commit": level, "synchronous_standby_names": names}
    assert contract(PostgresSystem, mode, parameters=parameters).copies.count == copies


def test_only_a_client_that_reads_warnings_knows_of_degraded_commits():
    assert contract(PostgresSystem, "semi_sync").copies.degrades
    assert not contract(PostgresSystem, "semi_sync", warnings="ignore").copies.degrades
    assert not contract(
        MariaDBSystem, "semi_sync", parameters={"rpl_semi_sync_master_timeout": 1}
    ).copies.degrades


@pytest.mark.parametrize("scenario", ["replica-lags", "primary-paused", "logs-diverge", "stale-node-returns"])
def test_postgresql_writes_without_a_required_standby_only_if_the_client_cancels_its_wait(scenario):
    ruled_out = FAULT_SCENARIOS[scenario].ruled_out
    assert ruled_out(contract(PostgresSystem, "sync"))
    assert not ruled_out(contract(PostgresSystem, "sync", cancel_after_ms=500))
    assert not ruled_out(contract(PostgresSystem, "semi_sync"))


@pytest.mark.parametrize(("strict", "k", "alone"), [(False, 1, True), (True, 1, False), (True, 2, True)])
def test_patroni_may_wait_for_fewer_standbys_but_in_strict_mode_for_one(strict, k, alone):
    assert (
        contract(
            PatroniSystem, "semi_sync", k=k, patroni={"synchronous_mode_strict": strict}
        ).copies.degrades_silently
        is alone
    )


@pytest.mark.parametrize(
    ("effect", "fenced"),
    [
        (Effect.NETWORK_CUT, True),
        (Effect.KILLED, True),
        (Effect.PARTLY_KILLED, False),
        (Effect.PAUSED, False),
    ],
)
def test_only_a_working_patroni_fences_its_former_primary(effect, fenced):
    faults = [Injection(id=0, fault="some", targets=("n1",), effects=(effect,), from_ns=0)]
    assert contract(PatroniSystem, "semi_sync").under(faults).fenced is fenced
    assert contract(PostgresSystem, "semi_sync", failover="automatic").under(faults).fenced


def test_patroni_with_remote_write_may_promote_a_standby_that_has_lost_its_power():
    assert Permit.GAVE_UP_ON_PRIMARY in contract(PatroniSystem, "semi_sync_memory").permits
    assert Permit.GAVE_UP_ON_PRIMARY not in contract(PostgresSystem, "semi_sync_memory").permits


def test_failover_is_manual_unless_patroni_or_a_setting_makes_it_automatic():
    assert contract(PostgresSystem, "async").failover.kind is Failover.MANUAL
    assert contract(MariaDBSystem, "async", failover="automatic").failover.kind is Failover.AUTOMATIC
    assert contract(PatroniSystem, "async").failover.kind is Failover.AUTOMATIC


def test_the_wait_point_of_mariadb_decides_the_visibility():
    parameters = {"rpl-semi-sync-master-wait-point": "after_commit"}
    assert contract(MariaDBSystem, "semi_sync").reads.visibility is Visibility.ON_ACK
    assert contract(MariaDBSystem, "semi_sync", parameters=parameters).reads.visibility is Visibility.ON_APPLY


@pytest.mark.parametrize(
    ("system", "mode", "settings", "message"),
    [
        (PostgresSystem, "hybrid", {}, "no mode hybrid"),
        (PostgresSystem, "semi_sync", {"k": 5}, "the cluster has 4"),
        (PostgresSystem, "quorum", {"k": 1}, "leave k out"),
        (PostgresSystem, "semi_sync", {"parameters": {"synchronous_commit": "local"}}, "mode async"),
        (PostgresSystem, "sync", {"parameters": {"synchronous_standby_names": "n2"}}, "mode semi_sync"),
        (PostgresSystem, "async", {"parameters": {"Listen_Addresses": "*"}}, "Acked sets"),
        (PostgresSystem, "async", {"parameters": {"work_mem": "1\nport=1"}}, "one line"),
        (PostgresSystem, "async", {"parameters": {"a b": 1}}, "not the name"),
        (PatroniSystem, "quorum", {}, "no mode quorum"),
        (PatroniSystem, "async", {"patroni": {"synchronous_mode": True}}, "imply the mode semi_sync"),
        (MariaDBSystem, "sync", {}, "no mode sync"),
        (MariaDBSystem, "semi_sync", {"parameters": {"sync_relay_log": 0}}, "mode semi_sync_memory"),
        (MariaDBSystem, "async", {"parameters": {"bind-address": "*"}}, "Acked sets"),
    ],
)
def test_invalid_sql_settings_are_refused(system, mode, settings, message):
    with pytest.raises(SettingError, match=message):
        contract(system, mode, **settings)


@pytest.mark.parametrize(
    ("client", "error", "failure"),
    [
        (postgresql, psycopg.OperationalError("server closed the connection"), None),
        (postgresql, TimeoutError(), None),
        (mysql, aiomysql.OperationalError(1290, "read-only"), OperationFailed),
        (mysql, aiomysql.ProgrammingError(1146, "no such table"), DoesNotExist),
        (mysql, aiomysql.OperationalError(1180, "error during COMMIT"), None),
        (mysql, aiomysql.OperationalError(2013, "lost connection"), None),
        (mysql, TimeoutError(), None),
    ],
)
def test_only_a_rollback_is_a_definite_failure(client, error, failure):
    found = client.definite_failure(error)
    assert (found and type(found)) is failure


def test_a_write_without_a_connection_has_failed():
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        host, port = closed.getsockname()
        for client in (
            postgresql.PostgresClient(f"host={host} port={port}"),
            mysql.MySQLClient({"host": host, "port": port}),
        ):
            with pytest.raises(OperationFailed):
                asyncio.run(client.append("key", 1))


@pytest.mark.parametrize("system", [PostgresSystem, PatroniSystem, MariaDBSystem])
def test_replicas_may_show_commits_that_still_wait(system):
    assert contract(system, "semi_sync").reads.replicas_show_pending_writes


@pytest.mark.parametrize(
    ("system", "parameters", "reconnect_s", "apply_delay_s"),
    [
        (PostgresSystem, {}, 5.2, 0),
        (PostgresSystem, {"wal_receiver_timeout": "1min", "wal_retrieve_retry_interval": 5000}, 65, 0),
        (PostgresSystem, {"wal_receiver_timeout": 0, "recovery_min_apply_delay": "1h"}, 120.2, 3600),
        (PostgresSystem, {"synchronous_commit": False, "wal_writer_delay": "10s"}, 5.2, 45),
        (PatroniSystem, {}, 5.2 + 20 + 6 + 1, 0),
        (MariaDBSystem, {"slave-net-timeout": 60}, 62, 0),
    ],
)
def test_the_contract_knows_the_timeouts_of_the_servers(system, parameters, reconnect_s, apply_delay_s):
    made = contract(system, "async", parameters=parameters)
    assert (made.failover.reconnect_s, made.reads.apply_delay_s) == pytest.approx(
        (reconnect_s, apply_delay_s)
    )


@pytest.mark.parametrize(
    ("flushed", "inserted", "applied"),
    [(9000, None, 9000), (9000, 9400, 9400), (8000, 8192 + 24, 8192), (9000, 2**20 + 40, 2**20)],
)
def test_a_primary_has_applied_its_unflushed_commits(flushed, inserted, applied):
    config = SystemConfig(mode=Mode.ASYNC, nodes=("n1",), settings={}, seed=0)
    node = PostgresNode(Mock(), PostgresSettings(config, PostgresOptions(), Failover.MANUAL), "")
    row = {"standby": False, "applied": flushed, "inserted": inserted, "timeline": 1, "alone": True}
    node.admin = AsyncMock(**{"execute.return_value": [row | {"replicas": None, "awaited": []}]})
    status = asyncio.run(node.status())
    assert (status.flushed, status.applied) == (flushed, applied)


@pytest.mark.parametrize(
    ("system", "parameters", "survives"),
    [
        (PostgresSystem, {}, True),
        (PostgresSystem, {"synchronous_commit": "local"}, True),
        (PostgresSystem, {"synchronous_commit": False}, False),
        (PostgresSystem, {"fsync": "off"}, False),
        (PatroniSystem, {}, False),
    ],
)
def test_offsets_survive_a_restart_only_if_commits_are_flushed(system, parameters, survives):
    assert contract(system, "async", parameters=parameters).storage.flushed_survives_restart is survives


def reported_status(**fields):
    """Return what `PostgresSystem` reports for n2 if its server and its `ReplicaGroup` give these fields."""
    system = PostgresSystem(SystemConfig(mode=Mode.ASYNC, nodes=("n1", "n2", "n3"), settings={}, seed=0))
    with patch.object(OperatedSystem, "status", return_value=NodeStatus(**fields)):
        return asyncio.run(system.status("n2"))


@pytest.mark.parametrize(
    ("role", "flushed", "applied", "reported"),
    [
        (Role.REPLICA, 9000, 8000, 9000),
        (Role.REPLICA, 8192, 8000, None),
        (Role.REPLICA, 8192, 8192, 8192),
        (Role.PRIMARY, 9000, 9000, 9000),
        (Role.PRIMARY, 8192, 8192, None),
    ],
)
def test_an_offset_that_may_be_within_a_record_is_not_reported(role, flushed, applied, reported):
    assert reported_status(role=role, flushed=flushed, applied=applied).flushed == reported


@pytest.mark.parametrize(
    ("flushed", "counts", "joining"),
    [(9000, True, ("n3",)), (None, True, ("n2", "n3")), (9000, False, ("n2", "n3"))],
)
def test_a_restarted_standby_has_loaded_its_data_before_it_has_caught_up(flushed, counts, joining):
    status = reported_status(role=Role.REPLICA, flushed=flushed, counts=counts, joining=("n2", "n3"))
    assert status.joining == joining
