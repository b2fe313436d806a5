"""The reports of a matrix and of a nightly run answer four questions, and claim only what the runs showed."""

import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from harness.api.background import BackgroundWork
from harness.api.checker import CheckResult
from harness.api.contract import Mode
from harness.api.losses import Lag, Rpo
from harness.api.run_state import (
    BackgroundTally,
    Incidents,
    PartialWrites,
    Postmortem,
    Preparation,
    RunState,
    WorkloadResult,
)
from harness.batch.conclude import conclusion
from harness.batch.execute.attempts import entry_of
from harness.batch.record.test_case import Kind
from harness.cli import batch_output
from harness.cli.display import Display
from harness.record.batch_result import ConfigAnswer
from harness.record.result import EXPECTATIONS, Outage, RunResult, Timing
from harness.record.summary import summarize
from harness.report import answers, batch_report, trade_off_text
from harness.report.links import Links
from harness.scenario.builtin.matrix import Plan
from harness.verdict import Verdict
from harness.verify.verification import Verification
from tests.support import nightly_records
from tests.support.fakes.batch import as_kind, batch, conclude_suite
from tests.support.reports import terminal_output

PLAN = Plan(modes=(Mode.ASYNC, Mode.SYNC), fault_scenarios=("primary-destroyed", "primary-restarts"))
QUESTIONS = [answers.KEPT, trade_off_text.QUESTION, answers.TESTED, answers.NOTICED]
PASSED = {
    "verdict": Verdict.PASSED,
    "acknowledged": 100,
    "looked_for": 100,
    "lost": 0,
    "failovers": 1,
    "rto": 1.5,
}
RPO = Rpo(operations=7, seconds=0.25, lag=Lag(seconds=0.3, isolated=True))
PERMITTED = "Of 400 acknowledged writes, async lost 7, as its guarantee permits."


def conclude(last=PASSED, **record):
    """Conclude a batch in which `async` loses 7 writes. `last` changes the last run, and None leaves it out."""
    suite = Verification(PLAN)
    entries = []
    for run in suite.runs:
        fields = {"lost": 7, "permitted": 7, "rpo": RPO} if run.known_bad_for else {}
        if run is suite.runs[-1]:
            fields = last
        if fields is not None:
            result = RunResult(name=run.name, mode=run.scenario.mode, seed=1, **PASSED | fields)
            entries.append(entry_of(run, summarize(result), Path("/nonexistent"), 1.0))
    return conclude_suite(suite, batch(*entries, **record))


def conclude_nightly(*runs):
    return conclusion.conclude(nightly_records.nightly_run("n1", *runs), nightly_records.past())


def with_summary(run, **fields):
    return replace(run, summary=replace(run.summary, **fields))


def visible(report):
    """Return a page or a Markdown summary without the content of its collapsed parts."""
    innermost = re.compile(r"<details(?![^>]* open)[^>]*>(?:(?!<details).)*?</details>", re.DOTALL)
    while innermost.search(report):
        report = innermost.sub("", report)
    return report


def reports(result):
    return batch_report.render(result, None, ()), batch_report.summary(result).decode()


@pytest.mark.parametrize(
    ("last", "record", "sentences"),
    [
        (
            {},
            {},
            "The modes async and sync kept their guarantees in 4 test cases; "
            f"async and sync ran only 2 of N fault scenarios. {PERMITTED}",
        ),
        (
            {"verdict": Verdict.FAILED, "lost": 2, "forbidden": 2},
            {},
            "The mode sync broke its guarantee in 1 of 4 test cases, but async kept its guarantee. "
            "Of 400 acknowledged writes, async and sync lost 9 (7 permitted, 2 forbidden).",
        ),
        (
            {"verdict": Verdict.FAILED, "lost": 2, "permitted": 2},
            {},
            "The mode sync broke its guarantee in 1 of 4 test cases, but async kept its guarantee. "
            "Of 400 acknowledged writes, async and sync lost 9, but these losses are not the violation.",
        ),
        (
            {"verdict": Verdict.FAILED},
            {"finished": False},
            f"The mode sync broke its guarantee in 1 of 4 test cases. {PERMITTED}",
        ),
        (
            {"verdict": Verdict.INCONCLUSIVE},
            {},
            "Acked found no violation, but cannot confirm the guarantee of sync, "
            f"because 1 test case was inconclusive. {PERMITTED}",
        ),
        (
            {},
            {"finished": False},
            "Acked found no violation, but cannot confirm the guarantees, "
            f"because the batch has not finished. {PERMITTED}",
        ),
        (
            {"verdict": Verdict.INCONCLUSIVE, "skipped": "no root"},
            {"allow_skipped": True},
            "The modes async and sync kept their guarantees in 3 test cases, "
            "but 1 test case could not run here; sync ran only 1 of N fault scenarios, "
            f"and async ran only 2 of N fault scenarios. {PERMITTED.replace('400', '300')}",
        ),
    ],
)
def test_the_verdict_has_two_sentences(last, record, sentences):
    verdict = answers.verdict(conclude(last, **record))
    assert re.sub(r"of \d\d fault", "of N fault", verdict) == sentences


@pytest.mark.parametrize(
    ("verdict", "sentence"),
    [
        (
            Verdict.PASSED,
            "The mode sync kept its guarantee in 2 test cases (no fault scenario was run in async).",
        ),
        (Verdict.FAILED, "The mode sync broke its guarantee in 1 of 2 test cases."),
    ],
)
def test_a_mode_that_was_only_measured_has_not_kept_its_guarantee(verdict, sentence):
    with_faults = nightly_records.run("a", **PASSED)
    with_faults = replace(with_faults, summary=replace(with_faults.summary, verdict=verdict))
    measured = nightly_records.run("b", **PASSED)
    measured = as_kind(with_summary(measured, mode="async"), Kind.MEASUREMENT, scenario="latency")
    nightly_run = nightly_records.nightly_run("n1", with_faults, measured)
    assert answers.verdict(conclusion.conclude(nightly_run, nightly_records.past())).startswith(sentence)


def test_a_nightly_report_lists_the_changes_and_then_answers_the_same_questions():
    first = nightly_records.nightly_run("n1", nightly_records.run("a", **PASSED))
    second = nightly_records.nightly_run("n2", nightly_records.run("a", "stale", acknowledged=9))
    result = conclusion.conclude(second, nightly_records.past(first))
    for report, headings in ((conclude(), []), (result, ["Changes since n1"])):
        page, summary = map(visible, reports(report))
        assert re.findall("<h2>(.*?)</h2>", page) == [*headings, *QUESTIONS, "Details"]
        titles = re.findall("^### (.*)", summary, re.MULTILINE)
        del titles[len(headings)]  # the verdict replaces the first question
        assert titles == [*headings, *QUESTIONS[1:], "Details"]
    for report in reports(result):
        assert "a went from passing to failing." in visible(report)
        assert "a went from passing to failing" in report


def test_every_format_gives_the_rpo_with_its_lag_and_the_rto(capsys):
    result = conclude()
    for report in map(visible, reports(result)):
        assert re.search(r"RPO 0.25 s\W+(small>)?7 lost", report)
        assert "primary isolated for 0.30 s" in report and "1.5 s" in report
    batch_output.show(result, Display(stderr=False), verbose=False)
    assert re.search(r"^async +7 +0.25 s +0.30 s +1.5 s$", capsys.readouterr().out, re.MULTILINE)


def test_the_worst_loss_is_the_longest_one_of_any_scenario():
    result = conclude({"verdict": Verdict.FAILED, "lost": 2, "rpo": Rpo(operations=2, seconds=9.0)})
    _, sync = result.comparison.trade_offs
    assert sync.lost_with_primary.text == "none lost"
    assert (sync.worst_loss.rpo.seconds, sync.worst_loss.detail) == (9.0, "in primary-restarts")


def test_an_outage_that_never_ended_is_not_shown_as_a_recovery():
    outage = Outage(from_ns=0, seconds=4.0, faults=(), ended=False)
    runs = [
        nightly_records.run("a", **PASSED),
        nightly_records.run("b", **PASSED, timing=Timing(outages=(outage,))),
    ]
    (trade_off,) = conclusion.conclude(
        nightly_records.nightly_run("n1", *runs), nightly_records.past()
    ).comparison.trade_offs
    assert (trade_off.rto.text, trade_off.rto.number) == ("over 4.0 s", None)


def test_each_system_and_backend_of_a_nightly_run_has_its_own_row():
    runs = []
    for system, backend in (("redis", "local"), ("etcd", "local"), ("etcd", "ssh")):
        run = nightly_records.run(f"{system}-{backend}", **PASSED, backend=backend)
        runs.append(as_kind(run, Kind.FILE, system=system, backend=backend))
    result = conclude_nightly(*runs)
    modes = [trade_off.mode for trade_off in result.comparison.trade_offs]
    assert modes == ["redis sync on local", "etcd sync on local", "etcd sync on ssh"]
    machines = "local backend (real processes on one host); ssh backend (hosts that are reached over SSH)"
    assert all(machines in report for report in reports(result))


def test_a_mode_that_ran_on_several_backends_is_not_counted_as_several_modes():
    backends = ("local", "ssh", "vagrant", "sim")
    runs = [nightly_records.run(backend, **PASSED, backend=backend) for backend in backends]
    result = conclude_nightly(*(as_kind(run, Kind.FILE, backend=run.summary.backend) for run in runs))
    assert answers.verdict(result).startswith("All tested modes kept their guarantees in 4 test cases.")


@pytest.mark.parametrize("permitted", [2, 1])
def test_a_failure_that_only_expected_no_loss_says_that_the_mode_permits_it(permitted):
    checks = (CheckResult(checker=EXPECTATIONS, verdict=Verdict.FAILED, summary="2 writes were lost"),)
    runs = [nightly_records.run("a", "expected", lost=2, permitted=permitted, checks=checks)]
    result = conclude_nightly(*runs)
    notes = " ".join(answers.verdict_notes(result))
    assert ("The guarantee of the mode permits these losses" in notes) is (permitted == 2)


def test_values_that_the_servers_did_not_use_are_named_next_to_the_verdict():
    configuration = ConfigAnswer(
        mode="sync",
        guarantee="on every disk",
        failover_by="Acked",
        explanations=(),
        snippet=None,
        not_tested=(),
        settings=(),
        left_out=("shared_buffers",),
    )
    page, summary = reports(replace(conclude(), configuration=configuration))
    sentence = "The test servers did not use your values of shared_buffers."
    assert sentence in page.partition('class="verdict')[2].partition("</div>")[0]
    assert sentence in summary.split("\n### ")[1]


@pytest.mark.parametrize(
    ("verdict", "torn"), [(Verdict.PASSED, "3"), (Verdict.INCONCLUSIVE, "0 (not tested)")]
)
def test_only_conclusive_runs_count_as_tests_and_zeros_are_shown(verdict, torn):
    state = RunState(postmortem=Postmortem(partial_writes=PartialWrites(torn=3, short=0, intended=True)))
    result = conclude({"verdict": verdict, "state": state})
    counts = {str(subject): str(count) for subject, count, _ in answers.tested(result).rows}
    assert counts["Torn writes"] == torn
    assert counts["Short writes"] == counts["Crash points"] == counts["Probes"] == "0 (not tested)"
    assert "short writes" in terminal_output(result).partition("Not tested")[2]


def test_the_limits_of_a_pass_are_not_collapsed():
    background = BackgroundTally(
        counted=(BackgroundWork.CHECKPOINT,), uncounted=(BackgroundWork.LOG_REMOVAL,)
    )
    state = RunState(
        workload=WorkloadResult(background=background),
        incidents=Incidents(caveats=("my.conf was ignored",)),
        preparation=Preparation(final_cut_omitted="of a reason"),
    )
    page, summary = map(visible, reports(conclude({"state": state})))
    banner = page.partition('class="verdict')[2].partition("</div>")[0]
    for text in ("never happened", "cannot count", "my.conf was ignored", "No delete was tested"):
        assert text in banner and text in summary.split("\n### ")[1]
    assert "because of a reason" in page and "because of a reason" in summary


def test_a_known_bad_mode_is_shown_with_its_loss():
    (line,) = map(answers.describe_known_bad, conclude().coverage.known_bad)
    assert re.fullmatch(r"Caught: the mode async when the primary is destroyed .*\. It lost 7 writes\.", line)


@pytest.mark.parametrize("cluster", [{"has_primary": False}, {"nodes": 1}])
def test_a_system_without_replicas_is_described_without_roles(cluster):
    run = nightly_records.run(
        "a", **PASSED | cluster | {"failovers": 0, "lost": 7, "rpo": replace(RPO, lag=None)}
    )
    result = conclusion.conclude(nightly_records.nightly_run("n1", run), nightly_records.past())
    texts = (answers.verdict(result), trade_off_text.table(result, Links()), answers.tested(result))
    assert "RPO 0.25 s" in str(texts) and not re.findall("primar|failover|replica", str(texts).lower())


def test_the_worst_loss_includes_the_scenarios_outside_the_matrix():
    in_matrix = nightly_records.run("a", **PASSED)
    in_matrix = as_kind(in_matrix, Kind.FAULT_SCENARIO)
    other = nightly_records.run("b", "lost", acknowledged=9, looked_for=9, lost=7, rpo=RPO)
    (trade_off,) = conclude_nightly(in_matrix, other).comparison.trade_offs
    assert trade_off.worst_loss.rpo == RPO


def test_the_rpo_is_unknown_if_a_failed_run_could_not_check_its_writes():
    unreadable = nightly_records.run("b", "unreadable", acknowledged=100)
    (trade_off,) = conclude_nightly(nightly_records.run("a", **PASSED), unreadable).comparison.trade_offs
    assert trade_off.worst_loss.text == "unknown"
    assert "RPO" not in trade_off_text.in_a_sentence(trade_off)


def test_a_mode_that_only_failed_an_expectation_is_not_said_to_have_broken_its_guarantee():
    checks = (CheckResult(checker=EXPECTATIONS, verdict=Verdict.FAILED, summary="2 writes were lost"),)
    expecting = with_summary(nightly_records.run("a", "expected", checks=checks), mode="async")
    result = conclude_nightly(expecting, nightly_records.run("b", "lost"))
    assert "broke a guarantee or failed an expectation in 2 of 2 test cases" in answers.verdict(result)


def test_a_planted_bug_is_no_test_case_of_a_mode():
    planted = as_kind(nightly_records.run("bug", "lost", backend="local"), Kind.PLANTED_BUG)
    result = conclude_nightly(nightly_records.run("a", **PASSED, backend="sim"), planted)
    assert answers.verdict(result).startswith("The mode sync kept its guarantee in 1 test case on simulated")


def test_a_backend_whose_runs_were_all_skipped_was_not_used():
    skipped = nightly_records.run("b", verdict=Verdict.INCONCLUSIVE, skipped="no root", backend="local")
    result = conclude_nightly(nightly_records.run("a", **PASSED, backend="sim"), skipped)
    assert answers.only_simulated(result)
    assert [setup.backend for setup in result.provenance.setups] == ["sim"]


def test_a_known_bad_mode_that_some_seeds_missed_is_not_called_caught():
    runs = [nightly_records.run("a", seed=seed, **PASSED | {"lost": lost}) for seed, lost in ((1, 3), (2, 0))]
    result = conclude_nightly(*(replace(run, known_bad_for="primary-destroyed") for run in runs))
    assert answers.noticed(result).startswith("Not always.")
    assert [configuration.outcome for configuration in result.coverage.known_bad] == [
        "caught in only 1 of 2 runs"
    ]


def test_a_sentence_puts_the_mode_of_a_named_system_in_parentheses():
    runs = (nightly_records.run(name, **PASSED, mode="async") for name in ("ours-async", "ours-any1"))
    of_systems = (as_kind(run, Kind.FILE, system=run.summary.name) for run in runs)
    named = (replace(run, test_case=run.test_case.named_in_full()) for run in of_systems)
    sentence = answers.verdict(conclude_nightly(*named))
    assert sentence.startswith("The systems ours-async (async) and ours-any1 (async) kept their guarantees")
