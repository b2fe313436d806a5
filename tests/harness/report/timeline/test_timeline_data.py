"""What the timeline is drawn from: lanes, lag, and the packed operations."""

import datetime
import zlib

import numpy as np
import pytest
from msgspec.structs import replace

from faults.network import Shape, cut_links
from harness.api.events import Applied, Cause, Elected, Medium, Started, Stored, Truncated, Waiting
from harness.api.injection import Effect, Evidence, Injection
from harness.api.machine import UnexpectedExit
from harness.api.progress import StatusSample
from harness.api.system import Role
from harness.history.history import History, Origin
from harness.history.operation import Operation, Outcome
from harness.record.result import RootCause
from harness.report import pages
from harness.report.timeline import build, lanes, operations
from harness.verdict import Verdict
from tests.support.timelines import timeline_of

S, MS = 10**9, 10**6
NODES = ("n1", "n2", "n3")
NO_ROWS = np.array([], np.int64)


def injection(fault="kill", node="n1", from_s=2, until_s=4, *, cut=(), shown=True):
    return Injection(
        id=0, fault=fault, targets=(node,), from_ns=from_s * S, until_ns=until_s * S,
        effects=(Effect.KILLED if fault == "kill" else Effect.NETWORK_CUT,),
        injected=(Evidence(what="", shown=shown, cut=tuple(cut)),),
    )  # fmt: skip


def lane(node, injections=(), **facts):
    track = lanes.of_node(node, lanes.NodeFacts(names=NODES, **facts), injections, 10 * S)
    return [(period.from_ns / S, period.label) for period in track.periods]


def started(node, at_s):
    return Started(node=node, at_ns=at_s * S, identity="", log_epoch=0, log_offset=0, applied=0)


def elected(node, at_s, epoch):
    return Elected(
        node=node, at_ns=at_s * S, epoch=epoch, cause=Cause.ELECTION, heard=NODES, log_epoch=0, log_offset=0
    )


def stored(node, at_s, last, epoch=1):
    return Stored(node=node, at_ns=at_s * S, epoch=epoch, first=last, last=last, medium=Medium.DISK)


def history_of(count, first_ns=0):
    outcomes = (Outcome.OK, Outcome.OK, Outcome.FAIL, Outcome.INFO)
    return History.of(
        Operation(
            id=n, process=0, f="add", args=(n,), call_ns=at_ns, return_ns=at_ns + MS, outcome=outcomes[n % 4]
        )
        for n, at_ns in enumerate(range(first_ns, first_ns + count * 10 * MS, 10 * MS))
    )


def test_node_events_give_roles_epochs_lag_and_deletions():
    reported = [
        *(started(node, 0) for node in NODES), elected("n1", 0, 1), stored("n1", 1, 1), stored("n1", 2, 2),
        elected("n2", 4, 2), started("n1", 6),
        Truncated(node="n1", at_ns=7 * S, epoch=1, first=1, last=2, follows=2),
    ]  # fmt: skip
    facts = {"reported": reported, "samples": list(build.samples(reported, NODES[:2], range(0, 10 * S, S)))}
    assert lane("n1", [injection(from_s=3, until_s=5)], **facts) == [
        (0, "primary · epoch 1"), (3, "down (kill)"), (6, "replica"), (7, "deleted 2 entries · replica · epoch 2"),
    ]  # fmt: skip
    assert lane("n2", **facts) == [(0, "replica"), (2, "behind · replica"), (4, "primary · epoch 2")]
    assert lane("n3", **facts) == [(0, "witness")]
    unexpected_exit = UnexpectedExit(node="n3", process="store", at_ns=S, status=1)
    assert lane("n3", unexpected_exits=[unexpected_exit], **facts) == [(0, "witness"), (1, "down (died)")]


def test_writes_of_a_deposed_primary_do_not_count_as_lag():
    reported = [
        started("n3", 0),
        elected("n1", 0, 1),
        elected("n2", 1, 2),
        stored("n1", 2, 1),
        stored("n1", 3, 2),
    ]
    assert {s.lag_s for s in build.samples(reported, NODES, range(0, 5 * S, S)) if s.node == "n3"} == {0}


def test_samples_and_injections_give_the_lane_of_a_database():
    roles = (Role.PRIMARY, Role.PRIMARY, Role.PRIMARY, None, None, Role.REPLICA)
    samples = [StatusSample(at_ns=at_s * S, node="n1", role=role) for at_s, role in enumerate(roles)]
    assert lane("n1", [injection()], samples=samples, dropped_ns={"n1": [S, S + 1]}) == [
        (0, "primary"), (2, "down (kill)"), (4, "no answer"),
        (5, "dropped 2 acknowledged writes · replica"),
    ]  # fmt: skip


@pytest.mark.parametrize(
    "shape,expected",
    [
        (Shape.ISOLATED, {"n1": "isolated"}),
        (Shape.ONE_WAY, {"n1": "isolated one way"}),
        (Shape.CLIENTS_CUT_OFF, {"n1": "isolated from clients"}),
        (Shape.BRIDGE, {"n2": "isolated from n3", "n3": "isolated from n2"}),
    ],
)
def test_the_cut_links_decide_which_lanes_show_a_partition(shape, expected):
    cut = injection("partition", cut=cut_links(shape, NODES, ["n1"]))
    assert {node: label for node in NODES for _, label in lane(node, [cut])} == expected


def test_a_fault_without_evidence_has_a_band_and_changes_no_lane():
    assert lane("n1", [injection(shown=False)]) == []
    assert lanes.of_faults([injection(shown=False)], 10 * S)[0].periods[0].label == "kill n1 (no evidence)"


def test_a_repeated_node_event_is_marked_once_and_a_long_one_is_shortened():
    reported = [
        *(Waiting(node="n1", at_ns=at, epoch=1, reason="x" * 999) for at in range(5)),
        elected("n1", 1, 2),
    ]
    waits, wins = lanes.of_node("n1", lanes.NodeFacts(reported=reported), (), 10 * S).moments
    assert (len(waits.detail), wins.detail) == (
        200,
        "n1 PRIMARY of epoch 2 (election; compared the logs of n1, n2, n3)",
    )


def test_a_long_run_keeps_the_peak_of_the_lag():
    samples = [
        StatusSample(at_ns=n, node="n1", role=Role.REPLICA, lag_s=float(n == 777)) for n in range(10_000)
    ]
    (line,) = lanes.lag_lines(samples, {"n1": lanes.Track(kind="node", name="n1")}, 0, S).lines
    assert len(line) <= lanes.MOST_TIMES
    assert max(line) == S


def test_hundreds_of_faults_fit_into_a_few_rows():
    rows = lanes.of_faults(
        [injection(f"kind-{n % 30}", from_s=n, until_s=n + 9) for n in range(600)], 999 * S
    )
    assert len(rows) == lanes.MOST_KINDS + lanes.MOST_ROWS_OF_A_KIND
    assert sum(len(row.periods) for row in rows) == 600


def test_the_legend_counts_every_operation_and_separates_the_lost_ones():
    cause = RootCause(verdict=Verdict.FAILED, checker="", key="", title="", lost="0-99")
    timeline = timeline_of(history_of(400), [cause, replace(cause, verdict=Verdict.PASSED, lost="0-159")])
    assert [count for _, count in timeline.outcomes.values()] == [120, 30, 50, 100, 100]


def test_operations_near_findings_and_faults_and_the_slowest_ones_keep_their_details(monkeypatch):
    monkeypatch.setattr(operations, "MOST_SINGLES", 50)
    slowed = (replace(op, return_ns=op.return_ns + 5 * MS * (op.id == 3000)) for op in history_of(4000))
    history = History.of(slowed)
    plotted = operations.PlottedOperations.of(history, NO_ROWS, NO_ROWS)
    rows, texts = operations.select_detailed(
        history, plotted, named=np.array([500]), findings_ns=[10 * S], faults_ns=[20 * S]
    )
    assert len(rows) == 50
    assert {500, *range(996, 1004), *range(1996, 2004), 3000} <= set(rows)
    assert texts[list(rows).index(500)] == "add 500\t500\t0\t"


def test_counts_get_coarser_until_they_fit_and_lose_no_operation(monkeypatch):
    monkeypatch.setattr(operations, "MOST_COUNTS", 200)
    _, slice_ns, format_ids = operations.count_operations(
        operations.PlottedOperations.of(history_of(4000), NO_ROWS, NO_ROWS), np.arange(10)
    )
    planes = np.frombuffer(zlib.decompress(format_ids), np.uint8).reshape(4, 4, -1)
    assert (slice_ns, (256 ** np.arange(4) @ planes[3]).sum()) == (S, 3990)


def test_a_history_without_operations_has_no_timeline():
    assert timeline_of(History.of([])) is None


@pytest.mark.parametrize("call_ns", [0, 5])
@pytest.mark.parametrize("took_ns", [None, 0, 10**15])
def test_a_single_operation_has_a_timeline(call_ns, took_ns):
    one = Operation(
        id=0, process=0, f="add", call_ns=call_ns, return_ns=None if took_ns is None else call_ns + took_ns
    )
    assert "data-details" in pages.render("timeline.html", timeline=timeline_of(History.of([one])))


@pytest.mark.parametrize("utc", ["2000-01-01T00:00:00.000Z", "1970-01-01T00:00:00.000Z", "soon"])
def test_no_wall_clock_is_invented(utc):
    history = replace(history_of(4), origin=Origin(utc=utc, monotonic_ns=0))
    assert "UTC" not in pages.render("timeline.html", timeline=timeline_of(history))


def test_the_origin_is_exact_although_a_reading_was_interrupted():
    class Interrupted:
        now_ns = 7 * S

        def monotonic_ns(self):
            return self.now_ns

        def utc(self):
            self.now_ns = 8 * S + 900_000
            return datetime.datetime(2030, 1, 1, microsecond=900, tzinfo=datetime.UTC)

    assert Origin.now(Interrupted()) == Origin(utc="2030-01-01T00:00:00.000Z", monotonic_ns=8 * S)


def test_node_events_give_a_lag_for_entries_that_are_stored_but_not_applied():
    reported = [
        started("n1", 0), started("n2", 0), elected("n1", 0, 1), Applied(node="n2", at_ns=0, offset=0),
        stored("n1", 1, 1), stored("n2", 1, 1), stored("n1", 2, 2), stored("n2", 2, 2),
        Applied(node="n1", at_ns=3 * S, offset=2), Applied(node="n2", at_ns=4 * S, offset=2),
    ]  # fmt: skip
    samples = build.samples(reported, NODES, range(2 * S, 5 * S, S))
    assert [s.lag_s for s in samples if s.node == "n2"][-3:] == [0, 1, 0]
