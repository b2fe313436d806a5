"""Which findings resemble a known issue. The lines are from the logs of real servers."""

import re
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from harness import plugins
from harness.analysis import recognition
from harness.api import ServerSetting
from harness.api.checker import ExplanationLine, Uncertainty
from harness.api.fault import Fault
from harness.api.injection import Effect, Evidence, Injection
from harness.api.interfaces import Inspection
from harness.api.machine import UnexpectedExit
from harness.api.progress import StatusSample
from harness.api.run_state import Ending, Incidents, Reading, RunState, Startup
from harness.history.history import History, Origin
from harness.history.operation import Operation
from harness.masking import Mask
from harness.record.result import RootCause
from harness.scenario.builtin import known_issues
from harness.verdict import Verdict
from nodes.systems.redis.system import ValkeySystem

SECOND_NS = 10**9

FLUSH = "n1 flush-error"
ERROR = "n1 C | etcdserver: failed to save state and entries error: input/output error"
RESTART = (
    "n1 I | etcdserver: restarting member 69d88a3f5ae88b6f in cluster fb2a1dda88565b at commit index 388"
)
CUT = "n1 power-cut"
ETCD = (FLUSH, ERROR, RESTART, CUT)

LOSS = RootCause(verdict=Verdict.FAILED, checker="durability", key="durability/lost", title="lost", lost="12")
OUTAGE = replace(LOSS, verdict=Verdict.INCONCLUSIVE, checker="liveness", lost="")


def recognize(*arguments, **options):
    """Return the name of the issue that `resemblance` finds, or None."""
    found = resemblance(*arguments, **options)
    return found and found.known_issue


def resemblance(
    directory,
    events,
    cause=LOSS,
    system="etcd",
    settings=None,
    *,
    replayed_cut_ns=None,
    version="",
    exits=(),
    damage=None,
):
    """Return the issue of a cause. The events follow each other from 10 s. Write N lasts from N - 4 s to N s."""
    injections = []
    for at_s, event in enumerate(events, 10):
        node, text = event.split(" ", 1)
        if " " in text:
            log = directory / "logs" / node / f"{at_s}.log"
            log.parent.mkdir(parents=True, exist_ok=True)
            log.write_text(f"2026-01-31T10:00:{at_s}Z {text}\n")
        else:
            shown = (Evidence(what="", shown=True),)
            fault = Injection(id=at_s, fault=text, targets=(node,), from_ns=at_s * SECOND_NS, injected=shown)
            if text == "flush-stall":
                fault = replace(fault, effects=(Effect.FLUSHES_STALLED,), until_ns=(at_s + 2) * SECOND_NS)
            if text == "disk-loss":
                fault = replace(fault, effects=(Effect.DISK_LOST,))
            injections.append(replace(fault, injected_ns=fault.from_ns + 3 * SECOND_NS // 2))
    writes = [
        Operation(
            id=at_s, process=0, f="append", call_ns=max(0, at_s - 4) * SECOND_NS, return_ns=at_s * SECOND_NS
        )
        for at_s in range(20)
    ]
    read = Operation(id=20, process=1, f="get", node="n1", call_ns=20 * SECOND_NS, return_ns=21 * SECOND_NS)
    history = History.of([*writes, read], origin=Origin(utc="2026-01-31T10:00:00.000Z", monotonic_ns=0))
    values = settings or {"unsafe-no-fsync": "false"}
    reported = tuple(ServerSetting(name, value, "") for name, value in values.items())
    inspections = {node: Inspection(by="a check", damage=(line,)) for node, line in (damage or {}).items()}
    state = RunState(
        endings=(Ending(reading=Reading(inspections=inspections)),),
        startup=Startup(version=version, settings=reported),
        incidents=Incidents(unexpected_exits=exits),
    )
    adapter = SimpleNamespace(name=system) if isinstance(system, str) else object.__new__(system)
    recording = SimpleNamespace(
        directory=directory, history=history, state=state, mask=Mask(), system=adapter
    )
    run = SimpleNamespace(
        history=history,
        injections=injections,
        contract=SimpleNamespace(nodes=("n1", "n2")),
        state=state,
        logged_corruption=(),
        workload=SimpleNamespace(writes=lambda op: op.f == "append"),
        statuses=[StatusSample(at_ns=9 * SECOND_NS, node="n1", role=None, offset=1500)],
    )
    (result,) = recognition.add_resemblances([cause], run, recording, replayed_cut_ns=replayed_cut_ns)
    assert replace(result, resembles=None) == cause
    return result.resembles


def stale_read(at_s):
    line = ExplanationLine(at_ns=at_s * SECOND_NS, text="a read")
    return replace(LOSS, checker="recency", lost="", lines=(line,))


@pytest.mark.parametrize(
    "cause", [LOSS, OUTAGE, stale_read(15), replace(stale_read(15), checker="integrity")]
)
def test_each_symptom_resembles_the_issue(tmp_path, cause):
    assert recognize(tmp_path, ETCD, cause) == "21d-etcd-log-trusted-after-a-failed-flush"


@pytest.mark.parametrize(
    "difference",
    [
        {"system": "mine"},
        {"settings": {"unsafe-no-fsync": "true"}},
        {"events": (FLUSH, RESTART, CUT)},
        {"events": (ERROR, RESTART, CUT)},
        {"events": (FLUSH, ERROR, RESTART, "n2 power-cut")},
        {"events": (FLUSH, ERROR, CUT, RESTART, CUT)},
        {"cause": replace(LOSS, lost="9-12")},
        {"cause": stale_read(12)},
        {"cause": replace(stale_read(12), checker="integrity")},
        {"cause": replace(LOSS, checker="copies", lost="")},
        {"cause": replace(LOSS, checker="servers", clause="crash", lost="")},
        {"cause": replace(OUTAGE, uncertainty=Uncertainty.UNTESTED)},
        {"cause": replace(LOSS, verdict=Verdict.ERROR)},
    ],
)
def test_one_difference_prevents_a_match(tmp_path, difference):
    assert recognize(tmp_path, **{"events": ETCD} | difference) is None


@pytest.mark.parametrize(
    ("cause", "name"), [(OUTAGE, "mariadb-partial-binlog-event"), (replace(OUTAGE, lost="12"), None)]
)
def test_an_issue_that_loses_nothing_explains_no_loss(tmp_path, cause, name):
    events = ("n1 disk-full", "n2 [ERROR] Error reading packet from server: bogus data in log event")
    assert recognize(tmp_path, events, cause, "mariadb") == name


@pytest.mark.parametrize(
    ("lost", "line", "matches"),
    [
        ("5", "all is well", True),
        ("15", "all is well", False),
        ("5-15", "all is well", False),
        ("5", "Timeout waiting for reply of binlog", False),
    ],
)
def test_a_deleted_relay_log_explains_only_earlier_writes_that_a_replica_had(tmp_path, lost, line, matches):
    name = "13b-mariadb-relay-log-purged"
    started = (
        "n2 Slave SQL thread initialized, relay log './relay.000001' position: 4; GTID position '0-1-314'"
    )
    events = (f"n1 {line}", "n2 kill", started, "n2 promote")
    settings = known_issues.signatures()[name].settings
    assert (recognize(tmp_path, events, replace(LOSS, lost=lost), "mariadb", settings) == name) is matches


@pytest.mark.parametrize(("meanwhile", "matches"), [((), True), (("n1 all is well",), False)])
def test_a_line_precedes_a_promotion_until_that_has_ended(tmp_path, meanwhile, matches):
    name = "13b-mariadb-relay-log-purged"
    events = (
        "n2 stop",
        "n2 promote",
        *meanwhile,
        "n2 Slave SQL thread initialized position: 4; GTID position",
    )
    settings = known_issues.signatures()[name].settings
    assert (recognize(tmp_path, events, replace(LOSS, lost="5"), "mariadb", settings) == name) is matches


PANIC = 'n2 [80] PANIC:  could not fdatasync file "00000001000000000000000C": Input/output error'
RECEIVER = "n2 [56] LOG:  WAL receiver process (PID 80) was terminated by signal 6: Aborted"
RECOVERY = (
    "n2 [85] LOG:  database system was interrupted while in recovery at log time 2027-01-05 15:50:20 GMT"
)
STREAMING = "n2 [88] LOG:  started streaming WAL from primary at 0/C00000 on timeline 1"
NEXT_SEGMENT = STREAMING.replace("0/C", "0/D")
STANDBY_CUT = "n2 power-cut"
STANDBY = {
    "events": (PANIC, RECEIVER, RECOVERY, STREAMING, STANDBY_CUT),
    "cause": replace(LOSS, lost="13"),
    "system": "postgresql",
    "settings": {"fsync": "on", "synchronous_commit": "on"},
}
WAITING = "27a-postgresql-standby-confirms-after-a-failed-flush"


@pytest.mark.parametrize(
    ("difference", "name"),
    [
        ({}, WAITING),
        ({"system": "patroni"}, WAITING),
        ({"events": (PANIC, RECEIVER, RECOVERY), "replayed_cut_ns": 13 * SECOND_NS}, WAITING),
        ({"events": (PANIC, RECEIVER, RECOVERY)}, None),
        ({"replayed_cut_ns": 11 * SECOND_NS}, None),
        ({"events": (PANIC, RECEIVER, STANDBY_CUT, RECOVERY, NEXT_SEGMENT, STANDBY_CUT)}, None),
        ({"events": (PANIC, RECEIVER.replace("WAL receiver", "server"), RECOVERY, STANDBY_CUT)}, None),
        ({"settings": {"fsync": "on", "synchronous_commit": "remote_write"}}, None),
        ({"system": "postgresql-fork"}, None),
        ({"cause": replace(LOSS, lost="9,13")}, None),
        ({"cause": replace(LOSS, lost="13-15")}, None),
        ({"cause": stale_read(15)}, None),
        (
            {
                "events": (PANIC, RECEIVER, RECOVERY, NEXT_SEGMENT, STANDBY_CUT),
                "cause": replace(LOSS, lost="13-15"),
            },
            "postgresql-segment-trusted-after-a-failed-flush",
        ),
    ],
)
def test_a_standby_loses_only_waiting_commits_unless_it_skips_the_failed_segment(tmp_path, difference, name):
    assert recognize(tmp_path, **STANDBY | difference) == name


@pytest.mark.parametrize(("cause", "logged_s"), [(LOSS, 11), (OUTAGE, 15)])
def test_a_loss_quotes_the_first_occurrence_of_its_issue_and_an_outage_the_last(tmp_path, cause, logged_s):
    assert resemblance(tmp_path, ETCD * 2, cause).evidence.at_ns == logged_s * SECOND_NS


def test_each_signature_is_complete():
    for name, signature in known_issues.signatures().items():
        assert [plugins.load(Fault, fault) for event in signature.events for fault in event.faults], name
        assert [re.compile(event.log) for event in signature.events if event.log], name
        assert signature.advice, name


def test_a_scenario_has_its_own_description_or_refers_to_a_recognized_bug():
    for path, known in known_issues.catalogue():
        assert known.shows in known_issues.signatures() if known.shows else known.documented, path
        if path.stem in known_issues.signatures():
            assert known.shows == path.stem


def test_a_derived_system_inherits_known_issues(tmp_path):
    error = "n1 # Can't persist AOF for fsync error when the AOF fsync policy is 'always'"
    events = (FLUSH, error, CUT, "n1 # Bad file format reading the append only file")
    issue = recognize(tmp_path, events, OUTAGE, ValkeySystem, {"appendfsync": "always"})
    assert issue == "redis-log-trusted-after-a-failed-flush"


def test_an_append_only_file_that_is_refused_without_a_disk_error_is_another_issue(tmp_path):
    refusal = "n1 # Bad file format reading the append only file appendonly.aof.8.incr.aof: make a backup"
    issue = recognize(tmp_path, (CUT, refusal), OUTAGE, ValkeySystem, {"appendfsync": "always"})
    assert issue == "redis-zeros-after-a-power-cut"


@pytest.mark.parametrize(
    ("version", "is_affected"),
    [
        ("3.4.19", False),
        ("3.4.20", True),
        ("3.4.42", False),
        ("3.4.100", False),
        ("v3.5.9 with PostgreSQL 15.18", True),
        ("3.5.28", False),
        ("3.6.0", False),
        ("", False),
    ],
)
def test_a_release_with_the_fix_is_not_affected(version, is_affected):
    signature = known_issues.Signature(
        systems=("db",), seen_in="", since="3.4.20", fixed_in=("3.4.42", "3.5.28"), events=(), cause=""
    )
    assert signature.affects(["db"], Startup(version=version)) is is_affected


ISOLATED = "n1 partition"
PROMOTED = "n2 INFO: promoted self to leader by acquiring session lock"
REPLACED = "n2 INFO: Lock owner: n1; I am n2"
LEADS = "n1 INFO: Lock owner: n1; I am n1"
PATRONI = {
    "events": (ISOLATED, PROMOTED, REPLACED, LEADS),
    "system": "patroni",
    "version": "3.0.2 with PostgreSQL 15.18",
}


@pytest.mark.parametrize(
    ("difference", "matches"),
    [
        ({}, True),
        ({"version": "3.0.3 with PostgreSQL 15.18"}, False),
        ({"cause": replace(LOSS, lost="9-12")}, False),
        ({"events": (ISOLATED, PROMOTED, LEADS)}, False),
        ({"events": (ISOLATED, PROMOTED, REPLACED, PROMOTED.replace("n2", "n1"), LEADS)}, False),
        ({"events": (ISOLATED, PROMOTED, REPLACED.replace("n1", "n3"), LEADS)}, False),
        ({"events": (ISOLATED, PROMOTED, REPLACED.replace("n2", "n3"), LEADS)}, False),
    ],
)
def test_patroni_has_overwritten_the_leader_key_only_if_it_did_not_acquire_it(tmp_path, difference, matches):
    name = "08h-postgresql-patroni-healed-partition" if matches else None
    assert recognize(tmp_path, **PATRONI | difference) == name


RESTORED = "n1 [INF]   Restored 1,499 messages for stream '$G > acked'"
NATS = {"events": (CUT, RESTORED), "system": "nats", "settings": {"jetstream.sync_interval": "2m"}}
PROBE = replace(LOSS, checker="copies", key="copies/ack/replica-copy-missing", lost="", operations="11")


@pytest.mark.parametrize(
    ("difference", "matches"),
    [
        ({}, True),
        ({"events": ("n2 flush-stall",), "cause": PROBE}, True),
        ({"events": ("n2 flush-stall",), "cause": replace(PROBE, operations="11,15")}, False),
        ({"events": (ISOLATED,), "cause": PROBE}, False),
        ({"events": (), "cause": replace(LOSS, key="disk-log/lost-in-replay/not-flushed")}, True),
        ({"events": (), "cause": replace(LOSS, key="disk-log/lost-in-replay/not-recovered")}, False),
        ({"settings": {"jetstream.sync_interval": "always"}}, False),
        ({"events": (CUT, RESTORED.replace("1,499", "1,500"))}, False),
        ({"events": ("n1 kill", RESTORED)}, False),
        ({"events": (CUT, "n1 [INF] Server is ready", "n1 kill", RESTORED)}, False),
        ({"events": (ISOLATED,), "cause": replace(LOSS, checker="convergence")}, False),
        ({"cause": replace(stale_read(9), checker="convergence")}, False),
    ],
)
def test_a_missing_flush_needs_a_measurement_or_a_server_that_has_forgotten(tmp_path, difference, matches):
    assert recognize(tmp_path, **NATS | difference) == ("17a-nats-power-cut" if matches else None)


def ended(node, at_s, last_line, clause):
    """Return the arguments for a cause that is about an exit. The title does not say which error it was."""
    server_exit = UnexpectedExit(
        node=node, process="db", at_ns=at_s * SECOND_NS, status=1, last_line=last_line
    )
    line = ExplanationLine(server_exit.at_ns, "it ended", decisive=True)
    cause = replace(LOSS, checker="servers", clause=clause, lost="", lines=(line,))
    return {"cause": cause, "exits": (server_exit,)}


@pytest.mark.parametrize(
    ("node", "last_line", "clause", "matches"),
    [
        ("n2", "panic: tocommit(90) is out of range [lastIndex(12)]", "crash", True),
        ("n1", "panic: invalid page type", "crash", False),
        ("n1", "walpb: crc mismatch", "failed-recovery", True),
        ("n2", "walpb: crc mismatch", "failed-recovery", False),
    ],
)
def test_an_exit_is_recognized_by_its_own_node_and_error(tmp_path, node, last_line, clause, matches):
    assert bool(recognize(tmp_path, ETCD, **ended(node, 15, last_line, clause))) is matches


@pytest.mark.parametrize(("earlier_exit_s", "matches"), [(10, True), (12, False)])
def test_an_earlier_error_does_not_explain_why_a_server_keeps_exiting(tmp_path, earlier_exit_s, matches):
    loop = ended("n1", 15, "Exiting JVM", "failed-recovery")
    exits = (replace(loop["exits"][0], at_ns=earlier_exit_s * SECOND_NS), *loop["exits"])
    events = (CUT, "n1 No snapshot found, but there are log entries")
    assert bool(recognize(tmp_path, events, loop["cause"], "zookeeper", exits=exits)) is matches


@pytest.mark.parametrize(
    ("later", "name"),
    [((), "mariadb-partial-binlog-event"), (("n3 GTID 0-1-9, which is not in the master's binlog",), None)],
)
def test_a_partial_event_does_not_explain_a_log_that_lacks_flushed_events(tmp_path, later, name):
    events = (CUT, "n2 [ERROR] binlog truncated in the middle of event", *later)
    assert recognize(tmp_path, events, OUTAGE, "mariadb") == name


@pytest.mark.parametrize("complaint", ["Digests are not matching", "all is well"])
def test_an_old_snapshot_explains_a_loss_only_if_the_digest_is_wrong(tmp_path, complaint):
    events = ("n1 bit-rot", "n1 WARN problem reading snap file snapshot.300000067", f"n1 WARN {complaint}")
    issue = recognize(tmp_path, events, LOSS, "zookeeper", {"forceSync": "yes"})
    assert issue == ("zookeeper-falls-back-to-an-old-snapshot" if "Digests" in complaint else None)


@pytest.mark.parametrize(("thread", "matches"), [("QuorumPeer[myid=1]", True), ("main", False)])
def test_a_partial_record_explains_a_loss_only_if_the_server_kept_running(tmp_path, thread, matches):
    severe = "n1 Severe unrecoverable error, from thread : SyncThread:1"
    events = ("n1 disk-full", severe, f"n1 [{thread}] ERROR Util - Last transaction was partial.", CUT)
    issue = recognize(tmp_path, events, LOSS, "zookeeper", {"forceSync": "yes"})
    assert issue == ("zookeeper-appends-behind-a-partial-record" if matches else None)


@pytest.mark.parametrize(
    ("proposed", "between", "matches"),
    [("0x180", (), True), ("0x1ca", (), False), ("0x180", ("n1 following - broadcast",), False)],
)
def test_an_interrupted_synchronization_explains_a_loss_only_if_its_follower_won_without_it(
    tmp_path, proposed, between, matches
):
    synchronization = ("n1 Getting a diff from the leader 0x1ca", "n1 Learner received NEWLEADER message")
    election = (f"n1 New election. My id = 1, proposed zxid={proposed}", "n1 LEADING - LEADER ELECTION TOOK")
    events = ("n1 kill", *synchronization, *between, *election)
    issue = recognize(tmp_path, events, LOSS, "zookeeper", {"forceSync": "yes"}, version="3.8.0")
    assert issue == ("22a-zookeeper-restart-during-sync" if matches else None)


@pytest.mark.parametrize(("earlier", "matches"), [("all is well", True), ("Digests are not matching", False)])
def test_a_lost_snapshot_does_not_explain_a_digest_that_was_wrong_before_the_cut(tmp_path, earlier, matches):
    before = ("n1 Getting a snapshot from leader", f"n1 [CommitProcessor:1] {earlier}")
    events = (*before, CUT, "n1 [main] Digests are not matching")
    issue = recognize(tmp_path, events, LOSS, "zookeeper", {"forceSync": "yes"})
    assert issue == ("zookeeper-loses-the-snapshot-of-its-leader" if matches else None)


LOWER_REVISION = "the revision after log entry 12 is 3, but n2 has 4, n3 has 4"


@pytest.mark.parametrize(
    ("damage", "version", "matches"),
    [
        ({"n1": LOWER_REVISION}, "3.4.23", True),
        ({"n1": LOWER_REVISION}, "3.5.14", False),
        ({"n2": LOWER_REVISION}, "3.4.23", False),
        ({"n1": "revision 4 has the hash 1, but n2 has 2, n3 has 2"}, "3.4.23", False),
    ],
)
def test_an_interrupted_compaction_explains_only_a_revision_of_its_node(tmp_path, damage, version, matches):
    events = ("n1 kill", "n1 I | mvcc: resume scheduled compaction at 4")
    cause = replace(LOSS, checker="integrity", lost="")
    assert bool(recognize(tmp_path, events, cause, version=version, damage=damage)) is matches


@pytest.mark.parametrize(
    ("paused", "cause", "matches"),
    [
        ("n1", replace(stale_read(21), operations="20"), True),
        ("n2", replace(stale_read(21), operations="20"), False),
        ("n1", replace(LOSS, operations="20"), False),
    ],
)
def test_a_retried_read_explains_only_a_stale_read_of_the_paused_member(tmp_path, paused, cause, matches):
    events = (f"{paused} pause", "n2 W | etcdserver: waiting for ReadIndex response took too long, retrying")
    assert recognize(tmp_path, events, cause, version="3.4.23") == (
        "20a-etcd-stale-read" if matches else None
    )


@pytest.mark.parametrize(("lost", "matches"), [("11-13", True), ("11-14", False)])
def test_a_write_precedes_a_power_cut_until_that_has_taken_effect(tmp_path, lost, matches):
    events = (FLUSH, "n1 Severe unrecoverable error, from thread : SyncThread:1", CUT)
    issue = recognize(tmp_path, events, replace(LOSS, lost=lost), "zookeeper", {"forceSync": "yes"})
    assert bool(issue) is matches


@pytest.mark.parametrize(
    ("error", "matches"),
    [
        ("131: Trying to add self addr tcp://10.77.0.2:4567 to addr list (FATAL)", True),
        ("110: failed to reach primary view", False),
    ],
)
def test_galera_fails_to_connect_for_a_known_reason_only_if_it_met_its_own_address(tmp_path, error, matches):
    events = (CUT, f"n1 [ERROR] WSREP: failed to open gcomm backend connection: {error}")
    last_line = "[ERROR] WSREP: wsrep::connect(gcomm://10.77.0.1:4567,10.77.0.2:4567) failed: 7"
    name = recognize(tmp_path, events, system="galera", **ended("n1", 12, last_line, "unexplained-exit"))
    assert (name == "galera-own-address-from-a-peer") is matches


@pytest.mark.parametrize(
    ("cause", "name"), [(OUTAGE, "13j-mysql-replica-ahead-after-a-failed-flush"), (LOSS, None)]
)
def test_a_replica_that_is_ahead_of_a_rebooted_mysql_explains_only_an_outage(tmp_path, cause, name):
    events = (
        FLUSH,
        "n1 [ERROR] [MY-011072] [Server] Message: An error occurred during sync stage of the commit.",
        CUT,
        "n2 [ERROR] [MY-010584] [Repl] Can't find record in 'acked_lists'; Error_code: MY-001032",
    )
    settings = known_issues.signatures()["13j-mysql-replica-ahead-after-a-failed-flush"].settings
    assert recognize(tmp_path, events, cause, "mysql", settings) == name


@pytest.mark.parametrize(("cause", "name"), [(OUTAGE, "mysql-relay-log-missing"), (LOSS, None)])
def test_a_relay_log_that_mysql_cannot_find_explains_only_an_outage(tmp_path, cause, name):
    events = (
        CUT,
        "n1 [ERROR] [MY-010544] [Repl] Failed to open the relay log './relay.000116' (relay_log_pos 468).",
        "n1 [ERROR] [MY-011059] [Repl] Could not find target log file mentioned in applier metadata in the index",
    )
    assert recognize(tmp_path, events, cause, "mysql", {"sync_relay_log": "1"}) == name


@pytest.mark.parametrize(
    ("fault", "lost", "matches"), [("stop", "12", True), ("stop", "9", False), ("kill", "12", False)]
)
def test_a_shutdown_of_mysql_explains_only_the_commits_that_were_waiting(tmp_path, fault, lost, matches):
    line = "n1 [Warning] [MY-011145] [Repl] SEMISYNC: Forced shutdown. Some updates might not be replicated."
    settings = {"sync_binlog": "1", "innodb_flush_log_at_trx_commit": "1", "sync_relay_log": "1"}
    name = recognize(tmp_path, (f"n1 {fault}", line), replace(LOSS, lost=lost), "mysql", settings)
    assert name == ("mysql-shutdown-acknowledges-waiting-commits" if matches else None)


@pytest.mark.parametrize(
    ("between", "name"),
    [
        ("n2 disk-loss", "redis-log-trusted-after-a-failed-flush"),
        ("n1 disk-loss", "redis-zeros-after-a-power-cut"),
    ],
)
def test_an_issue_does_not_explain_an_exit_after_its_disk_was_erased(tmp_path, between, name):
    refusal = "n1 # Bad file format reading the append only file appendonly.aof.11.incr.aof: make a backup"
    first = (FLUSH, "n1 # Can't persist AOF for fsync error", CUT, refusal)
    loop = ended("n1", 17, "Bad file format", "failed-recovery")
    events = (*first, between, CUT, refusal)
    settings = {"appendfsync": "always"}
    assert recognize(tmp_path, events, loop["cause"], "redis", settings, exits=loop["exits"]) == name


@pytest.mark.parametrize(
    ("answer", "matches"),
    [
        ("n1 [Note] Stop semi-sync binlog_dump to slave (server_id: 3)", True),
        ("n1 [Note] Start binlog_dump to slave_server(3), pos(, 4), using_gtid(1)", False),
    ],
)
def test_a_silent_primary_is_deadlocked_only_if_it_never_served_a_replica_that_it_accepted(
    tmp_path, answer, matches
):
    events = (
        "n1 [Note] Start semi-sync binlog_dump to slave (server_id: 3), pos(./binlog.000001, 4)",
        "n3 power-cut",
        "n3 [Note] Slave I/O thread: connected to master 'operator@10.77.0.1:3306',replication starts at GTID",
        answer,
        "n3 [ERROR] Slave I/O: error reconnecting to master 'operator@10.77.0.1:3306' - retry-time: 1  message: "
        "Lost connection to server at 'waiting for initial communication packet', system error: 110",
    )
    name = recognize(tmp_path, events, OUTAGE, "mariadb", {"rpl_semi_sync_master_enabled": "ON"})
    assert (name == "13h-mariadb-reconnect-deadlock") is matches
