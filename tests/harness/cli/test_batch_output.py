"""The default output of a batch is short, but hides nothing that limits the meaning of a pass."""

import re
import shlex
from pathlib import Path
from typing import Any

import click
import pytest
from msgspec.structs import replace

from harness import features
from harness.api.checker import ExplanationLine, Uncertainty
from harness.api.configuration import Copy, MeasuredCopy, Measurement
from harness.api.contract import Mode
from harness.api.run_state import Preparation, RunState, Startup
from harness.batch.conclude import conclusion
from harness.cli import command_line, common, help_text
from harness.record.batch_result import BatchResult, MeasuredValue, TradeOff
from harness.record.disk_log import DiskLogTally
from harness.record.recording import Recording
from harness.record.result import FaultTally, LogQuote, PreconditionResult, Resemblance, RootCause, RunResult
from harness.report import batch_report
from harness.scenario import overrides
from harness.scenario.builtin.matrix import Plan
from harness.verdict import Verdict
from harness.verify.verification import Verification
from tests.support.fakes.batch import batch, conclude_suite, entry, with_plan
from tests.support.reports import terminal_output

TWO = Plan(modes=(Mode.SYNC,), fault_scenarios=("primary-destroyed", "primary-restarts"))
INTERRUPTED = {"verdict": Verdict.INCONCLUSIVE, "interrupted": True}
UNEXPECTED_LOSS = RootCause(verdict=Verdict.FAILED, checker="expectations", clause="loss", key="k", title="t")
WITH_PRIMARY = (Copy.PRIMARY_DISK, Copy.REPLICA_MEMORY, Copy.REPLICA_DISK)
WAITS = MeasuredCopy(
    copy=Copy.PRIMARY_DISK,
    nodes=2,
    guaranteed=1,
    samples=100,
    guarantee="",
    state="kept",
    measured=1,
    behaviour="waits for any 1 of 2",
    waited_for="1 of 2",
)


def conclude(
    plan: Plan, last: dict[str, Any] | None, *given: overrides.Override, **record: Any
) -> BatchResult:
    """Conclude a batch of passing runs. `last` changes the summary of the last run, and None omits that run."""
    suite, entries = Verification(plan, given), []
    for run in suite.runs:
        lost = 111 if run.known_bad_for else 0
        made = entry(run.name, acknowledged=900, looked_for=900, lost=lost, permitted=lost)
        fields = {
            "mode": run.scenario.mode,
            "backend": run.scenario.backend,
            "nodes": plan.nodes,
            "failovers": int(plan.nodes > 1),
        }
        if run.test_case.row == "disk-log":
            fields["on_disks"] = DiskLogTally(measured=10)
        if run.test_case.row == "probe":
            copies = tuple(
                replace(WAITS, copy=each, nodes=1 + (each is not Copy.PRIMARY_DISK)) for each in WITH_PRIMARY
            )
            fields["measurement"] = Measurement(copies=copies[: plan.nodes], behaves_as=run.scenario.mode)
        if (changes := last if run is suite.runs[-1] else {}) is not None:
            summary = replace(made.summary, **{**fields, **changes})
            switched_on = tuple(features.switched_on(run.scenario))
            entries.append(replace(made, test_case=run.test_case, summary=summary, features=switched_on))
    ended = with_plan(batch(*entries, spent_s=223, **record), suite.test_cases, scope=suite.scope)
    return conclusion.conclude(suite.with_advice(ended))


def show(result: BatchResult) -> list[str]:
    return terminal_output(result).splitlines()


def row_of_restarts(lines: list[str]) -> list[str]:
    return next(line for line in lines if line.startswith("primary-restarts")).split(maxsplit=1)


def test_a_passing_default_matrix_needs_one_line_per_scenario_and_mode_and_30_more() -> None:
    lines = ["the header", *show(conclude(Plan(excluded=("latency",)), {}))]
    assert len(lines) <= 30 + len(Mode) + 30 and max(map(len, lines)) <= 80
    assert ["primary-destroyed", "111*", *"00000"] in map(str.split, lines)
    assert re.fullmatch(r"\d+ passed in 3m 43s", lines[-1])


@pytest.mark.parametrize(
    ("primary", "replica", "text"),
    [
        (90, 30, ", or for under 10% of those that arrive during a flush"),
        (90, 0, ". Writes that arrive during a flush were only partly tested"),
        (0, 0, ". Writes that arrive during a flush were not tested"),
    ],
)
def test_the_miss_rate_of_group_commit_is_stated_separately(primary: int, replica: int, text: str) -> None:
    counts = zip(WITH_PRIMARY, (primary, 0, replica), strict=True)
    copies = tuple(replace(WAITS, copy=copy, group_commit_samples=count) for copy, count in counts)
    result = conclude(Plan(modes=(Mode.SYNC,)), {})
    probe = replace(result.comparison.probes[0], measurement=Measurement(copies=copies, behaves_as=Mode.SYNC))
    output = " ".join(
        " ".join(show(replace(result, comparison=replace(result.comparison, probes=(probe,))))).split()
    )
    assert f"could miss a wait that is skipped for under 3% of writes{text}" in output


@pytest.mark.parametrize(
    ("measured", "text"),
    [
        (
            10,
            "Acked could not confirm that 1 traced write had enough copies.",
        ),
        (0, "were not measured in quorum-disk-log."),
    ],
)
def test_disk_logs_are_added_up_unless_one_measured_nothing(measured: int, text: str) -> None:
    plan = Plan(modes=(Mode.SYNC, Mode.QUORUM), fault_scenarios=("disk-log",))
    tally = DiskLogTally(measured=measured, suspect=1, untested=1)
    lines = show(conclude(plan, {"on_disks": tally}))
    assert text in " ".join(" ".join(lines).split())


@pytest.mark.parametrize(
    ("scenarios", "is_shown"), [(("probe",), True), (("probe", "primary-restarts"), False)]
)
def test_the_conclusion_of_a_probe_is_a_detail_beside_other_results(
    scenarios: tuple[str, ...], is_shown: bool
) -> None:
    result = conclude(Plan(modes=(Mode.SYNC,), fault_scenarios=scenarios), {})
    for sentence in ("sync: the server behaves as sync.", "The probe can refute a guarantee"):
        assert (sentence in terminal_output(result)) == is_shown
        assert sentence in terminal_output(result, verbose=True)


def test_the_output_names_the_version_that_was_tested() -> None:
    assert "Tested: mysql 8.4.2" in show(
        conclude(TWO, {"system": "mysql", "state": RunState(startup=Startup(version="8.4.2"))})
    )


def test_columns_that_do_not_fit_continue_below() -> None:
    lines = show(conclude(replace(TWO, modes=(), backends=("sim", "local")), {}))
    assert max(map(len, lines)) <= 80
    assert sum(line.count("0") for line in lines if line.startswith("primary-restarts")) == 2 * len(Mode)


@pytest.mark.parametrize(
    ("last", "entry", "words", "summary"),
    [
        (None, "not run", "sync-primary-restarts: no run", "1 not run, 1 passed"),
        ({"flaky": True}, "0~", "retry (flaky): sync-primary-restarts", "1 passed, 1 passed on retry"),
        ({"lost": None}, "unknown", "Not checked for lost writes: sync-primary-restarts", "2 passed"),
        ({"faults": FaultTally(skipped=("kill",), partial=("kill",))}, "0", "less often than planned", "2 passed"),
        ({"faults": FaultTally(skipped=("kill",))}, "0", "'kill' did not happen", "2 passed"),
        ({"warnings": ("odd",), "directory": "x"}, "0", "sync-primary-restarts: odd", "2 passed"),
        ({"skipped": "no root"}, "not run", "sync-primary-restarts: no root", "1 passed, 1 not run"),
        ({"skipped": "no log", "applies": False}, "-", "no log", "1 passed, 1 not applicable"),
        ({"verdict": Verdict.FAILED}, "other!", "FAILED: sync-primary-restarts", "1 failed, 1 passed"),
        ({"verdict": Verdict.INCONCLUSIVE, "lost": 7}, "7?", "INCONCLUSIVE: sync-", "1 inconclusive, 1 passed"),
        ({"verdict": Verdict.ERROR, "headline": "boom"}, "error", "boom", "1 ended in an error, 1 passed"),
    ],
)  # fmt: skip
def test_anything_but_a_clean_pass_is_shown(
    last: dict[str, Any] | None, entry: str, words: str, summary: str
) -> None:
    lines = show(conclude(TWO, last, allow_skipped=True))
    assert row_of_restarts(lines) == ["primary-restarts", entry]
    assert words in "\n".join(lines) and lines[-1] == f"{summary} in 3m 43s"


def test_the_summary_of_an_incomplete_batch_does_not_look_like_a_pass() -> None:
    lines = show(conclude(TWO, {}, finished=False))
    assert (
        "incomplete: the batch has not finished" in lines and lines[-1] == "INCONCLUSIVE: 2 passed in 3m 43s"
    )


def test_the_output_for_a_single_node_mentions_no_replication_and_no_other_mode() -> None:
    text = "\n".join(show(conclude(Plan(system="postgresql", nodes=1), {})))
    assert "scenarios that need more than one node" in text
    assert not re.findall(".*(?:replica|promot|failover|semi_sync|quorum).*", text)


def test_the_repeat_command_names_the_hosts_only_for_a_backend_that_uses_them() -> None:
    hosts = ("--node", "a@b", "--ask-password")
    assert " run s.yaml --node a@b --ask-password" in common.repeat_command(Path("s.yaml"), "ssh", hosts)
    assert common.repeat_command(Path("s.yaml"), "sim", hosts).endswith(" run s.yaml")


@pytest.mark.parametrize("name", sorted(command_line.cli.commands))
def test_the_help_of_each_command_ends_with_examples(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert command_line.main([name, "--help"]) == 0
    out = capsys.readouterr().out
    assert out.split("\n\n")[-1].startswith(f"Examples:\n  acked {name}")
    assert "Other options" not in out and ("What to test:" in out) == ("--max-size" in out)


@pytest.mark.parametrize("example", help_text.EXAMPLES)
def test_each_example_is_a_valid_command_line(example: str) -> None:
    command, words = command_line.cli, shlex.split(example)
    while isinstance(command, click.Group):
        command = command.get_command(click.Context(command), words.pop(0))
    command.make_context("acked", words)


def test_the_summary_of_a_run_fits_80_columns(capsys: pytest.CaptureFixture[str]) -> None:
    long = "many words " * 10
    cause = RootCause(verdict=Verdict.FAILED, checker="", key="", title=long, sentence=long)
    causes = (replace(cause, lines=(ExplanationLine(None, long), ExplanationLine(0, long))), cause)
    result = RunResult(name="x", verdict=Verdict.FAILED, mode="sync", seed=1, causes=causes)
    common.print_run(result, Recording(Path("x")), as_json=False, verbose=False, repeat="acked run x")
    out = capsys.readouterr().out
    assert max(map(len, out.splitlines())) <= 80 and out.count("words") == 50


def test_a_passing_configuration_fits_40_lines_and_says_what_was_not_tested(tmp_path: Path) -> None:
    (file := tmp_path / "postgresql.conf").write_text("synchronous_standby_names = 'ANY 1 (*)'")
    plan = Plan(system="postgresql", modes=(Mode.SEMI_SYNC,), expect_no_loss=True)
    config = overrides.of_value("--config", "config", [str(file)])
    lines = ["the header", *show(result := conclude(plan, {}, config))]
    assert len(lines) <= 40 and "Not tested" in lines
    assert all(each.text in " ".join(map(str.strip, lines)) for each in result.configuration.not_tested)
    assert "\nWrites lost" not in "\n".join(lines)
    assert "\nWrites lost" in "\n".join(show(conclude(plan, {"verdict": Verdict.INCONCLUSIVE}, config)))


def test_an_inconclusive_cause_is_printed_once_with_its_error_and_all_its_test_cases() -> None:
    suite = Verification(Plan(modes=(Mode.SYNC,)), ())
    runs = [run for run in suite.runs if run.name.startswith(("sync-primary", "sync-replica"))]
    assert len(runs) > 5
    entries = []
    for number, run in enumerate(runs):
        title = f"the nodes did not settle: after {20 + number} s n{number} did not answer"
        error = f"ERROR duplicate key {number}" if number else "ERROR out of memory"
        quote = LogQuote(node=f"n{number}", at_ns=number, text=error, place="server.log:1")
        cause = RootCause(
            verdict=Verdict.INCONCLUSIVE, checker="preconditions", key="key", title=title, logged=(quote,)
        )
        made = entry(run.name, Verdict.INCONCLUSIVE)
        entries.append(replace(made, summary=replace(made.summary, headline=title, causes=(cause,))))
    _, first, second = "\n".join(show(conclude_suite(suite, batch(*entries)))).split("\nINCONCLUSIVE: sync-")
    assert "out of memory" in first
    block = second.partition("\n\n")[0]
    assert block.count("duplicate key") == 1
    assert all(run.name in block for run in runs[2:])


def test_the_totals_do_not_suggest_that_a_failed_run_without_final_reads_lost_nothing() -> None:
    lines = show(conclude(TWO, {"verdict": Verdict.FAILED, "looked_for": 0, "lost": None}))
    assert "Unchecked writes may have been lost in sync-" in " ".join(" ".join(lines).split())


@pytest.mark.parametrize(("second_issue", "blocks"), [("gap", 1), ("other", 2), (None, 2)])
def test_failures_share_a_block_only_if_they_resemble_the_same_issue(
    second_issue: str | None, blocks: int
) -> None:
    quote = LogQuote(node="n1", at_ns=1, text="EIO", place="logs/n1/log:1")
    suite = Verification(Plan(modes=(Mode.SYNC,), fault_scenarios=("flush-fails", "disk-fills")))
    entries = []
    for run, issue in zip(suite.runs, ("gap", second_issue), strict=True):
        resemblance = issue and Resemblance(
            known_issue=issue, cause="A gap.", fix="None.", loses=True, evidence=quote
        )
        cause = RootCause(
            verdict=Verdict.FAILED,
            checker="recency",
            key=f"recency/stale-in-{run.name}",
            title="stale",
            resembles=resemblance,
        )
        made = entry(run.name)
        entries.append(replace(made, summary=replace(made.summary, verdict=Verdict.FAILED, causes=(cause,))))
    result = conclude_suite(suite, batch(*entries))
    text = "\n".join(show(result))
    assert text.count("FAILED: ") == blocks
    assert "sync-flush-fails" in text and "sync-disk-fills" in text
    for report in (batch_report.render(result, None, ()), batch_report.summary(result).decode()):
        assert report.count("A gap.") == text.count("A gap.")
        assert all(f"recency/stale-in-{run.name}" in report for run in suite.runs)


def test_an_unmet_precondition_gets_a_next_step() -> None:
    unmet = PreconditionResult(that="rebuilding", met=False, text="n2 had its data back too soon")
    cause = RootCause(
        verdict=Verdict.INCONCLUSIVE,
        checker="preconditions",
        key="inconclusive/preconditions",
        title=unmet.text,
        uncertainty=Uncertainty.UNTESTED,
    )
    lines = show(
        conclude(TWO, {"verdict": Verdict.INCONCLUSIVE, "preconditions": (unmet,), "causes": (cause,)})
    )
    assert any(line.split()[:4] == ["next", "The", "run's", "report"] for line in lines)


@pytest.mark.parametrize(
    ("losses", "text"),
    [
        ({"lost": 7, "forbidden": 7}, "7!"),
        ({"lost": 7, "permitted": 7}, "7* other!"),
        ({"lost": 7}, "7? other!"),
        ({"lost": 7, "permitted": 7, "causes": (UNEXPECTED_LOSS,)}, "7!"),
    ],
)
def test_losses_are_marked_as_the_failure_only_if_they_are(losses: dict[str, Any], text: str) -> None:
    lines = show(conclude(TWO, {"verdict": Verdict.FAILED, **losses}))
    assert row_of_restarts(lines) == ["primary-restarts", text]


def test_the_latencies_of_all_modes_are_one_table() -> None:
    result = conclude(Plan(fault_scenarios=("latency",)), {})
    value = MeasuredValue(text="writes stop", test_case="x")
    values = {"latency": value, "with_slow_replica": value, "with_dead_replica": value}
    unselected = {"lost_with_primary": None, "lost_with_power": None}
    trade_offs = [
        TradeOff(mode=mode, guarantee="", round_trip_ms=100, **values, **unselected) for mode in Mode
    ]
    text = "\n".join(
        show(replace(result, comparison=replace(result.comparison, trade_offs=tuple(trade_offs))))
    )
    assert text.count("Median ms") == text.count("Cost and risk") == 1


def test_the_notes_of_the_page_name_the_disk_model() -> None:
    page = batch_report.render(
        conclude(TWO, {"state": RunState(preparation=Preparation(auto_da_alloc=True))}), None, ()
    )
    assert re.search(r"<h3>Notes</h3><ul>.*<li>The disk model", page)


def test_an_interrupted_run_is_not_run_and_needs_no_advice() -> None:
    unmet = PreconditionResult(that="failover", met=False, text="no failover")
    result = conclude(TWO, {**INTERRUPTED, "preconditions": (unmet,)}, allow_skipped=True)
    assert show(result)[-1] == "1 not run, 1 passed in 3m 43s"
    assert result.verdict is Verdict.INCONCLUSIVE
    assert "idle host" not in batch_report.render(result, None, ())


def test_an_interrupted_known_bad_configuration_says_nothing_about_other_modes() -> None:
    plan = Plan(modes=(Mode.SYNC, Mode.ASYNC), fault_scenarios=("primary-destroyed",))
    result = conclude(plan, {**INTERRUPTED, "lost": 0, "permitted": 0, "failovers": 0})
    assert [test_case.state for test_case in result.test_cases] == ["passing", "not run"]
    assert not result.comparison.without_failover
