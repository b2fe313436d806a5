import json
from itertools import pairwise
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from harness.analysis.statistics import Statistics, measure, with_disturbances
from harness.api.injection import Evidence, Injection, idle
from harness.api.run_state import Preparation, RunState, WorkloadResult
from harness.history.history import History
from harness.history.operation import Operation, Outcome
from harness.history.reader import read_recorded
from harness.record.result import Disturbance, Timing
from harness.record.starvation import StarvationPeriod
from harness.report import summary_text
from tests.support.fakes.store import Appends

MS = 1_000_000


def write(
    call_ms: float, return_ms: float | None, *, process: int = 0, outcome: Outcome = Outcome.OK
) -> Operation:
    return Operation(
        id=0,
        process=process,
        f="append",
        args=("k", int(call_ms)),
        call_ns=int(call_ms * MS),
        return_ns=None if return_ms is None else int(return_ms * MS),
        outcome=outcome,
    )


def read(call_ms: float) -> Operation:
    return Operation(
        id=0, process=0, f="peek", args=(["k"],), call_ns=int(call_ms * MS), return_ns=int(call_ms * MS) + 1
    )


def fault(from_ms: float, until_ms: float | None, *, injected: bool = True) -> Injection:
    return Injection(
        id=0,
        fault="kill",
        targets=("n1",),
        from_ns=int(from_ms * MS),
        injected_ns=int(from_ms * MS) + 1 if injected else None,
        until_ns=None if until_ms is None else int(until_ms * MS),
        injected=(Evidence(what="gone", shown=True),),
    )


def statistics(operations: list[Operation], *injections: Injection) -> Statistics:
    return measure(History.of(operations), Appends(), injections)  # type: ignore[arg-type]


def every(step_ms: float, begin_ms: float, end_ms: float) -> list[Operation]:
    count = int((end_ms - begin_ms) / step_ms) + 1
    return [write(begin_ms + i * step_ms - 2, begin_ms + i * step_ms) for i in range(count)]


def test_writes_are_counted_and_reads_are_not() -> None:
    counted = statistics(
        [
            write(0, 1),
            write(1, 2, process=-1),
            write(2, 3, outcome=Outcome.FAIL),
            write(3, 4, outcome=Outcome.INFO),
            write(4, None, outcome=Outcome.INFO),
            read(5),
        ]
    )
    assert (counted.acknowledged, counted.failed_operations, counted.unknown, counted.by_clients) == (
        2,
        1,
        2,
        1,
    )


def test_latency_counts_only_acknowledged_writes_of_clients() -> None:
    operations = [write(i, i + 1 + i % 100) for i in range(1000)]
    measured = statistics(
        [*operations, write(0, 9000, process=-1), write(0, 9000, outcome=Outcome.INFO)]
    ).latency
    assert measured.p50 == pytest.approx(0.0505)
    assert measured.p99 == pytest.approx(0.0991, abs=1e-3)
    assert statistics([]).latency.p50 is None
    assert statistics(operations[:30]).latency.p99 is None


def test_rto_is_from_the_fault_to_the_next_acknowledgement() -> None:
    calls = [*every(10, 0, 1500), write(1600, None, outcome=Outcome.INFO), *every(10, 3000, 4000)]
    assert statistics(calls, fault(1490, 2500)).rto == pytest.approx(1.51)


def test_a_recovery_that_needed_an_operator_has_no_rto() -> None:
    calls = [*every(10, 0, 1500), write(1600, None, outcome=Outcome.INFO), read(2900)]
    calls.append(write(9000, 9001, process=-1))
    injected, helped = fault(1490, 2500), replace(fault(8000, 8100), id=1, compared=("n1",))
    assert statistics(calls, injected).rto == pytest.approx(7.511)
    assert statistics(calls, injected, helped).rto is None


def test_a_run_without_an_outage_has_no_rto() -> None:
    assert statistics(every(10, 0, 4000), fault(1490, 2500)).rto is None
    assert statistics([], fault(1490, 2500)).rto is None


def test_an_outage_without_a_fault_has_no_rto() -> None:
    calls = [*every(10, 0, 1500), read(2900), *every(10, 3000, 4000)]
    assert statistics(calls).rto is None
    assert statistics(calls, fault(3500, 3600)).rto is None
    assert statistics(calls, fault(1000, 1200)).rto is None
    assert statistics(calls, fault(1490, 2500, injected=False)).rto is None


def test_an_idle_fault_causes_no_outage() -> None:
    calls = [*every(10, 0, 1500), read(2900), *every(10, 3000, 4000)]
    spared = replace(fault(1490, 2500), targets=(), spared=("n1",), injected=(idle("nothing ran"),))
    assert statistics(calls, fault(1490, 2500)).rto is not None
    assert statistics(calls, spared).rto is None


def test_time_without_calls_is_not_an_outage() -> None:
    calls = [*every(10, 0, 1500), write(4000, 4001, process=-1)]
    assert statistics(calls, fault(1490, 3900)).rto is None


def test_recovery_after_the_clients_end_counts_when_they_had_been_waiting() -> None:
    calls = [*every(10, 0, 1500), read(3000), write(4000, 4001, process=-1)]
    assert statistics(calls, fault(1490, 3900)).rto == pytest.approx(2.511)


def test_writes_that_never_come_back_have_no_rto() -> None:
    assert statistics([*every(10, 0, 1500), read(5000)], fault(1490, 4900)).rto is None


def test_the_cause_is_the_last_fault_before_the_outage() -> None:
    calls = [*every(10, 0, 1500), read(2900), *every(10, 3000, 4000)]
    assert statistics(calls, fault(500, 2500), fault(1400, 1900), fault(2000, 2600)).rto == pytest.approx(1.6)


def failing(begin_ms: float, end_ms: float) -> list[Operation]:
    return [replace(each, outcome=Outcome.FAIL) for each in every(100, begin_ms, end_ms)]


def test_an_outage_counts_if_every_client_hangs_in_its_last_call() -> None:
    hiccup, kill = fault(490, 900), fault(1490, 7000)
    calls = [*every(10, 0, 500), *every(10, 900, 1500)]
    assert statistics([*calls, write(1505, 7500)], hiccup, kill).rto == pytest.approx(6.01)
    assert statistics([*calls, write(1505, 7500, outcome=Outcome.INFO)], hiccup, kill).rto is None


def test_clients_whose_last_writes_never_returned_show_the_outage_of_a_recorded_run() -> None:
    """The primary was destroyed, and the driver of each client ignored the timeout of its call."""
    history = read_recorded(Path(__file__).with_name("hung_clients.jsonl"))
    for state in (None, RunState(workload=WorkloadResult(stopped_ns=32_000 * MS))):
        measured = measure(history, Appends(), [fault(24_230, 33_000)], state)  # type: ignore[arg-type]
        assert measured.rto == pytest.approx(9.56, abs=0.01)
        assert measured.outages[-1].faults == ("kill of n1",)


@pytest.mark.parametrize("call", [write(1505, None), read(1505)], ids=["write", "read"])
@pytest.mark.parametrize("returned_ms", [None, 5900])
def test_clients_that_hang_show_an_outage_that_began_long_after_the_fault(
    call: Operation, returned_ms: int | None
) -> None:
    hung = replace(call, outcome=Outcome.INFO, return_ns=returned_ms and returned_ms * MS)
    calls = [*every(10, 0, 1500), hung]
    assert statistics([*calls, write(5999, 6000, process=-1)], fault(500, 5000)).rto == pytest.approx(4.5)
    (endless,) = statistics([*calls, replace(read(6000), process=-1)], fault(500, 5000)).outages
    assert not endless.ended


def test_a_pause_is_not_an_outage_because_an_earlier_call_never_returned() -> None:
    calls = [write(1000, None, outcome=Outcome.INFO), *every(10, 0, 2000), *every(10, 5000, 6000)]
    assert statistics(calls, fault(100, 9000)).outages == ()


def test_a_period_of_reads_is_not_an_outage_because_one_of_them_hung() -> None:
    hung = replace(read(2010), return_ns=4900 * MS)
    reads = [read(at_ms) for at_ms in range(2020, 5000, 20)]
    assert (
        statistics([*every(10, 0, 2000), hung, *reads, *every(10, 5000, 6000)], fault(100, 9000)).outages
        == ()
    )


def test_refused_writes_show_an_outage_of_a_slow_workload() -> None:
    refused = [write(at_ms, at_ms + 1, outcome=Outcome.FAIL) for at_ms in range(6000, 11_000, 1000)]
    calls = [*every(1000, 0, 5000), *every(1000, 11_000, 15_000)]
    assert statistics([*calls, *refused], fault(5100, 9000)).rto == pytest.approx(5.9)
    assert statistics([*calls, refused[0]], fault(5100, 9000)).rto is None


def test_rto_is_the_failover_of_a_recorded_run_and_not_the_hiccup_before_it() -> None:
    """Redis was paused for 0.4 s, and then killed. Its failover waited for 6 s."""
    recorded = json.loads(Path(__file__).with_name("worst_outage.json").read_text())
    calls = [
        write(*times, outcome=Outcome(kind)) for kind, each in recorded["writes"].items() for times in each
    ]
    measured = statistics(
        calls, *(replace(fault(*span), fault=name) for name, span in recorded["faults"].items())
    )
    assert measured.rto is not None and measured.rto > 6
    assert [each.faults for each in measured.outages] == [("pause of n1",), ("kill of n1",)]
    assert next(summary_text.outages(measured.outages)).endswith(": kill of n1")


def test_a_hiccup_is_not_the_rto_of_a_run_whose_last_outage_never_ends() -> None:
    calls = [*every(10, 0, 1000), *every(10, 1400, 2500), *failing(2600, 9000)]
    measured = statistics(calls, fault(1000, 1400), fault(2500, 9000))
    assert (measured.rto, [each.ended for each in measured.outages]) == (None, [True, False])


def test_a_long_fault_in_the_background_does_not_lengthen_an_outage() -> None:
    calls = [*every(10, 0, 5000), *failing(5010, 5900), *every(10, 6000, 7000)]
    assert statistics(calls, fault(100, 7000)).rto == pytest.approx(1)


@pytest.mark.parametrize(
    ("span", "rto", "faults"),
    [((100, 200), 3, 0), ((2000, 2100), 3, 1), ((3000, 3100), 3, 0), ((5500, 5600), None, 0)],
)
def test_an_outage_in_which_writes_failed_is_listed_whenever_the_fault_was_injected(
    span: tuple[int, int], rto: int | None, faults: int
) -> None:
    measured = statistics([*every(10, 0, 2000), *failing(2010, 4900), *every(10, 5000, 6000)], fault(*span))
    assert (measured.rto, [len(each.faults) for each in measured.outages]) == (rto, [faults])


def test_a_pause_of_the_workload_is_not_an_outage() -> None:
    assert (
        statistics([*every(10, 0, 2000), *every(10, 5000, 6000), read(9000)], fault(100, 9000)).outages == ()
    )


def test_a_slow_rate_is_not_an_outage() -> None:
    assert statistics(every(400, 0, 8000), fault(1490, 6000)).rto is None


@given(st.integers(0, 10**9))
def test_shifting_all_times_changes_nothing(shift_ms: int) -> None:
    def shifted(by_ms: int) -> Statistics:
        calls = [*every(10, by_ms, by_ms + 1500), read(by_ms + 1900), *every(10, by_ms + 2000, by_ms + 2500)]
        found = statistics(calls, fault(by_ms + 1490, by_ms + 1800))
        return replace(
            found, outages=tuple(replace(o, from_ns=o.from_ns - by_ms * MS) for o in found.outages)
        )

    assert shifted(0) == shifted(shift_ms)


@given(
    outages=st.lists(st.tuples(st.integers(1000, 9000), st.integers(300, 3000)), min_size=1, max_size=3),
    healed_ms=st.integers(600, 13_000),
    outcome=st.sampled_from([Outcome.FAIL, Outcome.INFO]),
)
def test_the_rto_is_the_longest_gap_between_acknowledgements_whenever_the_fault_ends(
    outages: list[tuple[int, int]], healed_ms: int, outcome: Outcome
) -> None:
    history = [
        write(
            at, at + 2, outcome=outcome if any(0 <= at - start < ms for start, ms in outages) else Outcome.OK
        )
        for at in range(0, 13_000, 20)
    ]
    acknowledged_ns = [each.return_ns for each in history if each.outcome is Outcome.OK]
    longest_ns = max(later - earlier for earlier, later in pairwise(acknowledged_ns))
    assert statistics(history, fault(500, healed_ms)).rto == longest_ns / 1e9


@pytest.mark.parametrize(
    ("busy_ms", "emulated", "disturbances"),
    [
        ((0, 1100), False, ()),
        ((1500, 2500), False, (Disturbance.BUSY_HOST,)),
        ((2000, 9000), True, (Disturbance.EMULATED,)),
    ],
)
def test_a_stretch_has_its_parts_and_what_disturbed_it(busy_ms, emulated, disturbances) -> None:
    writes = [write(at_ms, at_ms + (3 if at_ms < 1800 else 9)) for at_ms in range(1000, 2000, 20)]
    injections = [replace(fault(1000, 2000), name="healthy", healing_ns=2000 * MS)]
    state = RunState(
        workload=WorkloadResult(stopped_ns=3000 * MS), preparation=Preparation(emulated=emulated)
    )
    timing = Timing(stretches=measure(History.of(writes), Appends(), injections, state).stretches)
    busy = StarvationPeriod(from_ns=busy_ms[0] * MS, until_ns=busy_ms[1] * MS, late_s=0, waiting=0.5)
    (stretch,) = with_disturbances(timing, injections, state, [busy]).stretches
    assert [part.p50 for part in stretch.parts] == pytest.approx([0.003] * 4 + [0.009])
    assert stretch.disturbances == disturbances
