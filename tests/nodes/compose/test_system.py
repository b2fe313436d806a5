"""The parts of testing a Compose deployment that need no containers."""

import asyncio
import math
import os
import subprocess
from pathlib import Path
from unittest import mock

import pytest
from msgspec.structs import replace

from harness.api import Mode, Reply, Role, UsageError
from harness.api.compose import Compose
from harness.api.conditions import Condition, ConditionKind
from harness.api.contract import Guarantee
from harness.api.injection import Injection
from harness.api.progress import StatusSample
from harness.api.steps import (
    is_precondition,
)
from harness.batch.execute.attempts import entry_of
from harness.batch.execute.simulation import unchecked_result
from harness.batch.record.records import state_of
from harness.features.fuzzing import scenarios
from harness.features.fuzzing.scenarios import FuzzTarget
from harness.history.operation import Operation, Outcome
from harness.record.result import PreconditionResult
from harness.record.summary import FirstAttempt, summarize
from harness.run.steps.conditions import evaluate
from harness.run.steps.window import Observed
from harness.scenario import assembly, scenario_file
from harness.scenario.builtin import matrix
from harness.scenario.builtin.elections import ELECTIONS
from harness.scenario.builtin.fault_scenarios import FAULT_SCENARIOS
from harness.scenario.builtin.planning import Obstacle, why_omitted
from harness.verdict import Verdict
from harness.verify.verification import Verification
from nodes.compose.container import Container, script_of
from nodes.compose.discovery import Deployment, starts_server
from nodes.compose.protocols import ServerState, Url
from nodes.compose.system import BALANCED_S, Primaries
from tests.support.planned import matrix_scenario
from tests.support.waiting import wait_until


def deployment(nodes=("a", "b", "c"), failover="automatic", **fields):
    compose = {"files": "compose.yaml", "nodes": list(nodes), "others": ["etcd"], "failover": failover}
    return scenario_file.parse({"name": "x", "compose": compose, **fields}, "s.yaml")


@pytest.mark.parametrize(
    ("text", "hosts", "arguments", "ignored"),
    [
        (
            "postgresql://app:a%40b@pg_1,pg-2:6432/app?target_session_attrs=primary",
            [("pg_1", 5432), ("pg-2", 6432)],
            {"password": "a@b", "dbname": "app"},
            "",
        ),
        (
            "postgresql+psycopg://app@/app?host=a:5433&host=b&options=-c+synchronous_commit%3Doff",
            [("a", 5433), ("b", 5432)],
            {"options": "-c synchronous_commit=off"},
            "",
        ),
        (
            "postgres://app@db?synchronous_commit=off&sslmode=disable&hostaddr=192.0.2.1",
            [("db", 5432)],
            {"options": " -c synchronous_commit=off", "sslmode": "disable"},
            "hostaddr",
        ),
        ("postgresql://app@db/app?schema=public&connection_limit=5", [("db", 5432)], {}, "connection_limit"),
        ("postgresql://app@db/app?port=", [("db", 5432)], {}, "port"),
        ("postgis://app@/app?host=a,b&port=1,2&pool=5", [("a", 1), ("b", 2)], {}, "pool"),
        (
            "jdbc:postgresql://[::1]:5740/app?user=app&password=p@s+s&targetServerType=secondary",
            [("[::1]", 5740)],
            {"user": "app", "password": "p@s+s"},
            "targetServerType",
        ),
        ("mysql+pymysql://app@db/app?charset=utf8mb4", [("db", 3306)], {"charset": "utf8mb4"}, ""),
        ("mysql2://app@/app?encoding=utf8&reconnect=true", [("localhost", 3306)], {"db": "app"}, "reconnect"),
        (
            "jdbc:mariadb:sequential://a,b:3307/app?user=app&sessionVariables=sql_log_bin=0&useSSL=false&",
            [("a", 3306), ("b", 3307)],
            {"init_command": "SET sql_log_bin=0"},
            "useSSL",
        ),
        (
            "redis://word@cache/2?timeout=5s",
            [("cache", 6379)],
            {"password": "word", "database": 2},
            "timeout",
        ),
        ("valkey://cache?db=3&password=word", [("cache", 6379)], {"password": "word", "database": 3}, ""),
        ("sentinel://:x@s:1/2;sentinel://:x@t/2", [("s", 1), ("t", 26379)], {"database": 2}, ""),
        ("redis+sentinel://:x:y@s/main/0", [("s", 26379)], {"password": "x:y"}, ""),
    ],
)
def test_each_parameter_of_a_url_is_honored_or_reported(text, hosts, arguments, ignored):
    url = Url(text)
    assert (url.hosts, list(url.parameters)) == (hosts, ignored.split())
    assert arguments.items() <= url.arguments.items()


@pytest.mark.parametrize(
    "text", ["redis+sentinel://s/main/1", "redis-sentinel://s/1#main", "sentinel://s?sentinelMasterId=main"]
)
def test_the_url_of_a_sentinel_names_the_master(text):
    assert (Url(text).sentinel, Url(text).master) == (True, "main")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("mongodb://a:hunter2@db", "must start with"),
        ("rediss://a:hunter2@db", "must start with"),
        ("mysql://a:hunter2@x@db", "malformed"),
        ("mysql://a:hunter2/x@db", "malformed"),
        ("mysql://a:1?hunter2@db", "malformed"),
        ("redis://:hunter2@db:99999", "malformed"),
        ("postgres://a:hunter2@db?nonsense", "malformed"),
        ("postgres://a:hunter2@/app?host=/run/postgresql", "malformed"),
        ("jdbc:mysql://db/app?password=hunter2", "names no account"),
    ],
)
def test_a_wrong_url_is_refused_without_its_password(text, message):
    with pytest.raises(UsageError, match=message) as error:
        Url(text)
    assert "hunter2" not in str(error.value)


def test_the_urls_of_two_deployments_move_to_different_variables():
    with mock.patch.dict(os.environ, clear=True):
        given = [deployment(compose={"files": "f", "url": url}) for url in ("one", "two", "one")]
        saved = [scenario.compose for scenario in given]
        assert [(each.url, each.url_env, each.read_url()) for each in saved] == [
            ("", "ACKED_URL", "one"),
            ("", "ACKED_URL_2", "two"),
            ("", "ACKED_URL", "one"),
        ]


@pytest.mark.parametrize(
    ("command", "script", "expected"),
    [
        (["-c", "until read line; do pg_basebackup -R; done; exec postgres"], "", True),
        (["start.sh"], "read line\ngosu postgres /usr/bin/pg_ctl start", True),
        (["start.sh"], 'read line\ncmd=$(command -v postgres)\n"$cmd"', True),
        (["start.sh"], "read line\nexec python3 /patroni.py db.yml", True),
        (["start.sh"], "read line\nrun_as db ${PG_BIN}/postgres", True),
        (["start.sh"], "read line\ncase $1 in\n  replica) postgres;;\nesac", True),
        (["backup.sh"], "read line\ncase $1 in\n  pg | postgres) pg_dump;;\nesac", False),
        (["backup.sh"], 'read line\npg_dump postgres://${HOST}/postgres -f "${DIR}/postgres"', False),
        (["entrypoint.sh", "postgres"], 'read line\nexec "$@"', True),
        (["entrypoint.sh", "psql"], 'read line\nexec "$@"', False),
        (["backup.sh", "postgres"], "read line\n# exec postgres\npg_basebackup -U \\\n  postgres", False),
        (["-c", "while read line; do psql -h postgres postgres; done"], "", False),
    ],
)
def test_a_container_that_will_start_a_server_differs_from_a_client(tmp_path, command, script, expected):
    if script:
        (tmp_path / command[0]).write_text(script)
    with subprocess.Popen(["sh", *command], cwd=tmp_path, stdin=subprocess.PIPE) as shell:
        wait_until(lambda: "read line" in script_of(shell.pid), "the shell")
        text = script_of(shell.pid)
        shell.kill()
    assert starts_server(text, ("postgres",)) == expected


def test_the_marker_is_written_again_only_on_a_server_that_lacks_it():
    def server(name, keys):
        connection = mock.AsyncMock()
        connection.append.side_effect = lambda key, _: keys.append(key)
        connection.peek.side_effect = lambda asked: Reply(value=[[1] * (asked[0] in keys)])
        return connection, ServerState(name, True, "")

    early, replicated = [], []
    servers = [server("replica", early), *(server(name, replicated) for name in ("primary", "peer"))]
    started = Deployment(Compose(files=("c.yaml",), url="redis://db"), mock.MagicMock())
    for answer in servers:
        with mock.patch.object(started, "connect", return_value=answer):
            asyncio.run(started._refresh_marker())
    assert len(early) == len(replicated) == 1 and early != replicated


def test_a_mysql_table_gets_the_default_engine():
    url = Url("mysql://app@db/app")
    with mock.patch.object(connection := url.database.connect(url, "db", 3306), "execute") as execute:
        asyncio.run(connection.create_table())
    assert "ENGINE" not in execute.call_args[0][0].upper()


def test_a_log_has_no_color_codes():
    engine = mock.AsyncMock(**{"run.return_value": "\x1b[38;5;1mERROR\x1b[0m [1m\x1b[K"})
    assert asyncio.run(Container(mock.MagicMock(), engine).log()) == "ERROR [1m"


def test_recreating_the_containers_needs_no_replica():
    scenario = matrix_scenario(deployment("a"), matrix.FaultScenarioId("containers-recreated"), 1)
    assert [step.options["method"] for step in scenario.injections] == [
        "recreate"
    ] and not scenario.does_not_apply
    assert scenario_file.parse(scenario_file.dump(scenario), "saved") == scenario


def test_a_promoted_node_gets_a_new_epoch_only_when_the_url_leads_to_it():
    primaries = Primaries()
    primaries.writable = {"a": True, "b": True, "c": False}
    primaries.reached("a", 0)
    assert [primaries.status(each).epoch for each in "ab"] == [1, 0]
    primaries.reached("b", 1)
    assert [(each.role, each.epoch) for each in map(primaries.status, "abc")] == [
        (Role.PRIMARY, 1),
        (Role.PRIMARY, 2),
        (Role.REPLICA, 0),
    ]


def test_load_balancing_between_writable_nodes_is_not_a_failover():
    primaries = Primaries()
    primaries.writable, primaries.peers = {"a": True, "b": True}, {"a", "b"}
    for second in range(100):
        primaries.reached("ab"[second % 2], second)
    assert (primaries.status("a").epoch, primaries.status("b").role) == (1, Role.REPLICA)
    primaries.reached("b", 100 + BALANCED_S)
    assert (primaries.status("b").epoch, primaries.status("a").role) == (2, Role.REPLICA)


@pytest.mark.parametrize(
    ("new_epoch", "kind", "writes", "expected"),
    [
        (2, "replaced", 0, (True, True)),
        (0, "replaced", 0, (False, True)),
        (0, "replaced-if-safe", 1, (False, False)),
        (0, "replaced-if-safe", 0, (False, False)),
    ],
)
def test_a_run_without_a_failover_does_not_meet_its_precondition(new_epoch, kind, writes, expected):
    cut = Injection(
        id=0, name="lost", fault="power-cut", targets=("a",), effects=(), from_ns=2, injected_ns=2
    )
    samples = [
        StatusSample(at_ns=1, node="a", role=Role.PRIMARY, epoch=1),
        StatusSample(at_ns=5, node="b", role=Role.PRIMARY, epoch=new_epoch),
    ]
    write = Operation(id=0, process=0, f="append", node="a", call_ns=3, return_ns=4, outcome=Outcome.OK)
    replaced = Condition(ConditionKind(kind), ("lost",))
    result = evaluate(replaced, {"lost": cut}, Observed([cut], [write] * writes, samples), None, 9)
    assert (result.met, result.applies) == expected


@pytest.mark.parametrize(
    ("role", "is_manual", "ending"),
    [
        (Role.REPLICA, False, "taken effect; --failover-timeout sets the wait"),
        (Role.REPLICA, True, "taken effect"),
        (None, False, "taken effect, and b did not answer"),
    ],
)
def test_a_longer_wait_for_a_failover_is_suggested_only_if_it_could_help(role, is_manual, ending):
    cut = Injection(
        id=0, name="lost", fault="power-cut", targets=("a",), effects=(), from_ns=2, injected_ns=2
    )
    observed = Observed([cut], [], [StatusSample(at_ns=5, node="b", role=role)], manual_failover=is_manual)
    result = evaluate(Condition(ConditionKind.REPLACED, ("lost",)), {"lost": cut}, observed, None, 9)
    assert result.text.endswith(ending)


@pytest.mark.parametrize(("pattern", "message"), [("(", "not a regular expression"), (".*", "an empty line")])
def test_an_intended_exit_must_be_a_specific_regular_expression(pattern, message):
    def parse(text):
        return scenario_file.parse(
            {"name": "x", "compose": {"files": "c.yaml", "intended_exits": [text]}}, "s"
        )

    assert assembly.system(parse("fenced")).intended_exits == ("fenced",)
    with pytest.raises(UsageError, match=message):
        parse(pattern)


OFFERED = [name for name in FAULT_SCENARIOS if name not in ELECTIONS]
UNSUPPORTED = (
    *("probe", "switchover", "replica-rebuilt", "crash-points", "brief-failovers", "early-power-cut"),
    *("replica-disk-fails", "partial-writes", "disk-log", "record-damaged", "disk-erased", "combinations"),
    *("backup-restored", "member-replaced"),
)


@pytest.mark.parametrize("name", OFFERED)
@pytest.mark.parametrize("nodes", ["a", "ab", "abc"])
def test_no_scenario_promotes_a_node_or_passes_without_the_failover_that_it_needs(name, nodes):
    cluster = deployment(nodes)
    scenario_id = matrix.FaultScenarioId(name)
    kind = FAULT_SCENARIOS[name]
    omitted = why_omitted(cluster, scenario_id)
    if len(nodes) < kind.nodes or name in UNSUPPORTED:
        assert omitted.obstacle is (Obstacle.RULED_OUT if len(nodes) < kind.nodes else Obstacle.ADAPTER)
        return
    scenario = matrix_scenario(cluster, scenario_id, 1)
    assert not scenario.does_not_apply
    assert scenario_file.parse(scenario_file.dump(scenario), "saved") == scenario
    assert {step.fault for step in scenario.injections}.isdisjoint({"promote", "switchover"})
    required = {step.condition.kind for step in scenario.steps if is_precondition(step)}
    assert bool(required & {"replaced", "replaced-if-safe", "successor"}) == kind.failover


def test_with_manual_failover_each_scenario_that_needs_one_promotes_the_most_advanced_replica():
    runs = [
        run for run in matrix_of(failover="manual").runs if run.test_case.row in OFFERED and not run.skipped
    ]
    assert runs
    for run in runs:
        assert scenario_file.parse(scenario_file.dump(run.scenario), "saved") == run.scenario
        promoted = [step.target for step in run.scenario.injections if step.fault == "promote"]
        assert promoted == (["most-advanced"] if FAULT_SCENARIOS[run.test_case.row].failover else []), (
            run.test_case.row
        )


def test_a_retry_waits_longer_for_the_deployment_to_settle():
    first = deployment()
    retry = assembly.for_retry(first)
    assert retry.compose.settle_s > first.compose.settle_s > 0 and retry.ready_s > first.ready_s


def test_a_retry_refers_to_the_arguments_of_a_script_as_the_first_attempt_does():
    first = deployment(compose={"files": "compose.yaml", "nodes": ["a"], "setup": "./init.sh Xk29fjQ7zzA"})
    assert "ACKED_SECRET" in first.compose.setup
    assert assembly.for_retry(first).compose.setup == first.compose.setup


def matrix_of(**options):
    plan = matrix.Plan(system="compose", backends=("compose",), modes=(Mode.ASYNC,))
    return Verification(plan, scenario_file.deployment_overrides(deployment(**options)))


def finish(suite, run, *, replaced, retried=False):
    """End a run in which a failover happened or not, and return the state of its test case."""
    summary = summarize(unchecked_result(run.scenario, skipped=run.skipped), directory=None)
    if not run.skipped:
        summary = replace(
            summary,
            preconditions=(PreconditionResult(that="replaced", met=replaced, text=""),),
            first_attempt=FirstAttempt(verdict=Verdict.INCONCLUSIVE, why="", directory="")
            if retried
            else None,
        )
    return state_of([suite.take(run, entry_of(run, summary, Path("none"), 0))], ())


def startable(suite):
    """Start all runs that may start, and return those that need a failover."""
    runs = iter(lambda: suite.next(math.inf, ()), None)
    failovers = [name for name, kind in FAULT_SCENARIOS.items() if kind.failover]
    return [run for run in runs if run.test_case.row in failovers and not run.unsupported]


def test_after_two_attempts_without_a_failover_the_other_scenarios_are_inconclusive_at_once():
    suite, states = matrix_of(), []
    (first,) = startable(suite)
    finish(suite, first, replaced=False, retried=True)
    while runs := startable(suite):
        assert "--failover manual" in runs[0].skipped
        states.append(finish(suite, runs[0], replaced=False))
    assert [state.name for state in states] == ["INCONCLUSIVE"] * 8


def test_after_one_failover_all_other_scenarios_may_start():
    suite = matrix_of()
    (first,) = startable(suite)
    finish(suite, first, replaced=True, retried=True)
    assert [run.skipped for run in startable(suite)] == [None] * 8
    assert len(startable(matrix_of(failover="manual"))) == 6


@pytest.mark.parametrize(
    ("guarantee", "checkers"),
    [(Guarantee.NO_LOSS, ("durability",)), (Guarantee.READS_LAST, ("durability", "dirty-read"))],
)
def test_a_deployment_is_checked_only_for_its_guarantee(guarantee, checkers):
    assert assembly.system(deployment()).choose_checkers(guarantee) == (*checkers, "integrity")


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"mode": "sync"}, "mode: the Compose file determines this"),
        ({"backend": "sim"}, "backend: the Compose file determines this"),
        ({"compose": {"file": "c.yaml"}}, "compose.file: unknown field.*files"),
        ({"failover": "witness"}, "compose.failover: .*automatic, manual"),
        ({"compose": {}}, "compose.files: missing"),
        ({"faults": [{"kill": {}, "target": "etdc", "at_s": 1}]}, "neither a role nor a node.*etcd"),
    ],
)
def test_a_wrong_scenario_is_refused(fields, message):
    with pytest.raises(UsageError, match=message):
        deployment(**fields)


def test_the_fuzzer_names_only_containers_that_exist():
    target = FuzzTarget(system="compose", backend="compose", modes=(Mode.ASYNC,), base_scenario=deployment())
    named = {step.target for seed in range(100) for step in scenarios.scenario(seed, target).injections}
    assert "a" in named and "n1" not in named
