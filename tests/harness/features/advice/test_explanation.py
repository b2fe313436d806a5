"""What a verification says of a user's own configuration, and which fix it tries."""

import math
import re
from unittest import mock

import pytest
from msgspec.structs import replace

from harness.api import Mode, ServerSetting
from harness.api.configuration import (
    ConfigLine,
    Configuration,
    Copy,
    FaultPattern,
    MeasuredCopy,
    Measurement,
    OmittedSetting,
)
from harness.batch.conclude import conclusion
from harness.batch.plan.suite import Purpose
from harness.cli import batch_output
from harness.cli.display import Display
from harness.features.advice.server_settings import describe_refusal
from harness.record.batch_result import LossCause
from harness.record.result import OwnCauses, PreconditionResult
from harness.report import batch_report, failures
from harness.report.document import plain
from harness.report.links import Links
from harness.scenario import overrides, scenario_file
from harness.scenario.builtin import planning
from harness.scenario.builtin.matrix import Plan
from harness.verdict import Verdict
from harness.verify.verification import Verification
from tests.support.edited_steps import sleeps_between
from tests.support.fakes.batch import batch, entry, with_plan
from tests.support.fault_patterns import PATTERNS
from tests.support.reports import terminal_output

CONFIG = Configuration(
    files=("<b>.conf",),
    taken=(ConfigLine("fsync", "no", "<b>.conf:3"), ConfigLine("full_page_writes", "0", "<b>.conf:4")),
    answers=(
        ServerSetting("fsync", "off", "<b>.conf:3", "no"),
        ServerSetting("synchronous_standby_names", "", "the server's default"),
    ),
)
FAULT_SCENARIOS = ("primary-restarts", "all-lose-power", "primary-isolated")
PASSED = {"acknowledged": 9, "looked_for": 9, "lost": 0, "failovers": 1}
LOST = {**PASSED, "verdict": Verdict.FAILED, "lost": 7}


def conclude_with_advice(suite, ended):
    return conclusion.conclude(suite.with_advice(with_plan(ended, suite.test_cases, scope=suite.scope)))


def verify(
    directory,
    outcomes,
    trial=PASSED,
    *,
    system="postgresql",
    mode=Mode.ASYNC,
    config=CONFIG,
    fault_scenarios=FAULT_SCENARIOS,
    nodes=3,
    least_timeout_s=0.0,
):
    """Answer each run with its failure's outcome, and each run of the fix with `trial`, unless that is None."""
    plan = Plan(
        system=system,
        modes=(mode,),
        fault_scenarios=fault_scenarios,
        nodes=nodes,
        expect_no_loss=True,
        least_timeout_s=least_timeout_s,
    )
    suite, entries, trials = Verification(plan, [overrides.of_value("--config", "config", config)]), [], []
    while run := suite.next(math.inf, ()):
        if fields := outcomes.get(run.test_case.row, PASSED) if run.purpose is Purpose.TEST else trial:
            made = entry(
                run.name,
                **{"own_causes": OwnCauses(fault_patterns=PATTERNS.get(run.test_case.row, ()))} | fields,
            )
            made = suite.take(
                run,
                replace(made, summary=replace(made.summary, directory=run.name, nodes=nodes)),
            )
            entries.append(made) if run.purpose is Purpose.TEST else trials.append(run)
    return conclude_with_advice(suite, replace(batch(*entries), directory=directory)), trials


def test_each_loss_names_its_setting_and_runs_again_with_all_changes(tmp_path):
    log = tmp_path / "async-all-lose-power/logs/n2/postgres.log"
    log.parent.mkdir(parents=True)
    log.write_text("LOG: ready\nPANIC: <i>torn\n")
    result, trials = verify(tmp_path, {"all-lose-power": LOST, "primary-isolated": LOST})
    assert result.headline == "postgresql with <b>.conf loses acknowledged writes in 2 of 3 scenarios"
    assert [
        (cause.setting, cause.log) for each in result.configuration.explanations for cause in each.causes
    ] == [
        ("fsync = off (<b>.conf:3)", "n2: PANIC: <i>torn"),
        ("synchronous_standby_names = '' (the server's default)", ""),
    ]
    assert [(run.test_case.row, run.scenario.mode) for run in trials] == [
        (name, "semi_sync") for name in FAULT_SCENARIOS[1:]
    ]
    assert result.configuration.snippet.text.endswith(
        "\nfsync = 'on'\nsynchronous_standby_names = 'ANY 1 (*)'\n"
    )
    assert (result.verdict, len(result.test_cases)) == (Verdict.FAILED, 3)
    page = batch_report.render(result, None, ())
    assert "&lt;i&gt;torn" in page and "<b>.conf" not in page


@pytest.mark.parametrize(
    ("trial", "line"),
    [
        (PASSED, "tried   0 of 9 writes lost; median latency"),
        (LOST, "tried   still 7 of 9 writes lost"),
        ({**PASSED, "verdict": Verdict.INCONCLUSIVE}, "tried   no evidence that it helps"),
        (None, "untried the change has not been tested"),
    ],
)
def test_only_a_run_that_passed_shows_that_a_fix_helps(tmp_path, trial, line):
    result, _ = verify(tmp_path, {"all-lose-power": LOST}, trial)
    assert " ".join(line.split()) in " ".join(terminal_output(result).split())


@pytest.mark.parametrize(("pattern", "causes"), [(FaultPattern.POWER_CUT, 1), (FaultPattern.CRASH, 0)])
@pytest.mark.parametrize("selection", ["fault_scenarios", "faults", "scenarios"])
def test_a_risk_is_matched_by_the_faults_of_a_run_whatever_its_name(tmp_path, selection, pattern, causes):
    own = scenario_file.parse("{name: mine, system: postgresql, mode: async}", "mine.yaml")
    selected = {"fault_scenarios": "all-lose-power", "faults": "power-cut:all", "scenarios": own}[selection]
    plan = Plan(
        system="postgresql", modes=() if selected is own else (Mode.ASYNC,), **{selection: (selected,)}
    )
    suite = Verification(plan, [overrides.of_value("--config", "config", CONFIG)])
    run = suite.next(math.inf, ())
    lost = suite.take(run, entry(run.name, **LOST, own_causes=OwnCauses(fault_patterns=(pattern,))))
    trial = suite.next(math.inf, ())
    result = conclude_with_advice(suite, replace(batch(lost), directory=tmp_path))
    assert len(result.configuration.explanations[0].causes) == causes
    assert (trial and trial.scenario.settings["parameters"]) == ({"fsync": "on"} if causes else None)
    assert ("fsync = on (follow the steps in fix.conf)" in batch_report.render(result, None, ())) == causes


def test_a_loss_in_a_share_of_the_crash_points_is_explained_and_that_share_is_tried(tmp_path):
    named = ("crash-points",)
    plan = Plan(system="postgresql", modes=(Mode.ASYNC,), fault_scenarios=named, named=named)
    suite = Verification(plan, [overrides.of_value("--config", "config", CONFIG)])
    entries = []
    trials = []
    while run := suite.next(math.inf, ()):
        is_trial = run.purpose is Purpose.AUXILIARY
        outcome = LOST if run.scenario.crash_point_share == 2 and not is_trial else PASSED
        made = entry(run.name, **outcome, own_causes=OwnCauses(fault_patterns=(FaultPattern.POWER_CUT,)))
        made = suite.take(run, (replace(made, test_case=run.test_case)))
        if is_trial:
            trials.append(run.scenario)
        else:
            entries.append(made)
    result = conclude_with_advice(suite, replace(batch(*entries), directory=tmp_path))
    (explanation,) = result.configuration.explanations
    assert (explanation.test_case, explanation.lost) == ("async-crash-points", 7)
    assert explanation.trial.startswith("0 of 9 writes lost")
    assert [(trial.crash_point_share, trial.settings["parameters"]) for trial in trials] == [
        (2, {"fsync": "on"})
    ]
    assert "fsync = on (follow the steps in fix.conf)" in batch_report.render(result, None, ())


def file_with(**values):
    return Configuration(files=("a",), taken=tuple(ConfigLine(*line, "a:1") for line in values.items()))


@pytest.mark.parametrize(
    ("trial", "first"),
    [
        (PASSED, "Other settings can still lose writes. fix-all.conf also sets\n#    full_page_writes = on"),
        (LOST, "NOT ENOUGH: all-lose-power still loses writes with the fix (7 of 9"),
        ({**PASSED, "verdict": Verdict.INCONCLUSIVE}, "NOT CONFIRMED: all-lose-power"),
        (None, "NOT CONFIRMED: all-lose-power"),
    ],
)
def test_the_snippet_begins_with_what_it_does_not_achieve(tmp_path, trial, first):
    result, _ = verify(tmp_path, {"all-lose-power": LOST}, trial)
    assert result.configuration.snippet.text.startswith(f"\n# {first}")


def test_terminal_page_and_snippet_have_the_steps_and_the_bare_snippet_erases_nothing(tmp_path):
    result, _ = verify(tmp_path, dict.fromkeys(FAULT_SCENARIOS, LOST), system="redis", config=file_with())
    snippet = result.configuration.snippet.text
    for text in (
        terminal_output(result, verbose=True),
        batch_report.render(result, None, ()),
        snippet,
    ):
        assert "CONFIG SET appendonly yes" in text and "NOT CONFIRMED: primary-isolated" in text
    assert re.findall(r"(?m)^\w.*", snippet) == ["appendfsync always"]


def test_an_untried_fix_has_its_steps_too(tmp_path):
    result, _ = verify(tmp_path, {}, system="redis", config=file_with())
    assert "(follow the steps in fix-all.conf)" in result.configuration.not_tested[0].text
    for text in (result.configuration.full_snippet.text, batch_report.render(result, None, ())):
        assert "CONFIG SET appendonly yes" in text


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault_scenario", "name", "value"),
    [
        ("replicas-stopped", "relay_log_recovery", 0),
        ("replicas-down", "rpl_semi_sync_source_wait_no_replica", 1),
    ],
)
def test_a_fix_also_removes_the_causes_that_the_first_one_hides(tmp_path, fault_scenario, name, value):
    config = file_with(**{name: str(1 - value)})
    result, (trial,) = verify(
        tmp_path, {fault_scenario: LOST}, system="mysql", config=config, fault_scenarios=(fault_scenario,)
    )
    assert trial.scenario.settings["parameters"][name] == value
    assert name in [cause.setting for cause in result.configuration.explanations[0].causes]
    assert "\nrpl_semi_sync" not in result.configuration.snippet.text


@pytest.mark.long
@pytest.mark.parametrize("system", ["postgresql", "patroni", "mysql"])
def test_no_fix_makes_a_single_node_wait_for_a_replica(tmp_path, system):
    config = file_with(sync_binlog="0") if system == "mysql" else file_with(fsync="off")
    result, _ = verify(tmp_path, {"all-lose-power": LOST}, system=system, config=config, nodes=1)
    answer = result.configuration
    assert answer.snippet and not re.search(
        "synchronous|semi_sync", f"{answer.snippet} {answer.full_snippet}"
    )


@pytest.mark.long
@pytest.mark.parametrize("system", ["postgresql", "patroni", "mysql", "mariadb", "redis"])
@pytest.mark.parametrize("outcome", [PASSED, LOST])
def test_the_output_for_a_single_node_does_not_mention_replication(tmp_path, capsys, system, outcome):
    config = file_with(innodb_flush_log_at_trx_commit="0") if system[0] == "m" else file_with(fsync="off")
    outcomes = {"all-lose-power": {**outcome, "failovers": 0}}
    result, _ = verify(
        tmp_path, outcomes, system=system, config=config, nodes=1, fault_scenarios=tuple(outcomes)
    )
    batch_output.show(replace(result, directory="runs"), Display(stderr=False), verbose=False)
    assert not re.findall("(?i).*(?:replica|standby|promot|failover).*", capsys.readouterr().out)


@pytest.mark.parametrize(
    ("given", "causes"),
    [
        ("failsafe_mode", ["check_timeline", "synchronous_mode"]),
        ("check_timeline", ["synchronous_mode"]),
        ("synchronous_mode", ["synchronous_mode_strict"]),
    ],
)
def test_patroni_needs_check_timeline_only_without_its_synchronous_mode(tmp_path, given, causes):
    lost = {
        "stale-node-returns": LOST
        | {"own_causes": OwnCauses(fault_patterns=(FaultPattern.FAILOVER, FaultPattern.STALE_PRIMARY))}
    }
    config = file_with(**{f"patroni.{given}": "true"})
    mode = Mode.SEMI_SYNC if given == "synchronous_mode" else Mode.ASYNC
    result, (trial,) = verify(
        tmp_path, lost, system="patroni", mode=mode, config=config, fault_scenarios=tuple(lost)
    )
    (explanation,) = result.configuration.explanations
    assert [cause.setting.removeprefix("patroni.") for cause in explanation.causes] == causes
    assert all(trial.scenario.settings["patroni"][name] for name in causes)


def test_a_change_that_removes_two_causes_is_printed_once_after_both(tmp_path):
    result, _ = verify(tmp_path, {"all-lose-power": LOST})
    changes = {"a": "x = 1", "b": "y = 1", "c": "x = 1"}
    causes = [
        LossCause(setting="", effect=key, log="", change=each, source="") for key, each in changes.items()
    ]
    lines = failures.reasons(replace(result.configuration.explanations[0], causes=tuple(causes)), Links())
    assert [plain(field.text) for field in lines][:-1] == ["a", "c", "x = 1", "b", "y = 1"]


@pytest.mark.slow
def test_a_fix_that_removes_a_timeout_is_tried_beyond_that_timeout(tmp_path):
    sides = (ConfigLine(f"rpl_semi_sync_{side}_enabled", "1", "my.cnf:2") for side in ("source", "replica"))
    stock = Configuration(files=("my.cnf",), taken=tuple(sides))
    _, (trial,) = verify(
        tmp_path, {"primary-isolated": LOST}, system="mysql", mode=Mode.SEMI_SYNC_MEMORY, config=stock
    )
    assert trial.scenario.settings["parameters"] == {"rpl_semi_sync_source_timeout": 2**32 - 1}
    assert sleeps_between(trial.scenario, "partition", "power-cut") > 10


def test_a_trial_gets_the_longer_timeouts_of_slow_machines(tmp_path, monkeypatch):
    plan_test_case = mock.Mock(wraps=planning.plan_test_case)
    monkeypatch.setattr(planning, "plan_test_case", plan_test_case)
    _, trials = verify(tmp_path, {"primary-isolated": LOST}, least_timeout_s=11)
    assert trials
    assert {call.kwargs.get("least_timeout_s") for call in plan_test_case.call_args_list} == {11}


def test_losses_come_first_and_another_violation_is_not_attributed_to_a_setting(tmp_path):
    result, trials = verify(tmp_path, {"all-lose-power": {**LOST, "lost": 0}, "primary-isolated": LOST})
    explained = [(each.fault_scenario, len(each.causes)) for each in result.configuration.explanations]
    assert explained == [("primary-isolated", 1), ("all-lose-power", 0)]
    assert [run.test_case.row for run in trials] == ["primary-isolated"]
    assert [run.announcement for run in trials] == ["testing the suggested fix in primary-isolated"]


@pytest.mark.parametrize(("line", "causes"), [("PANIC: torn", 1), ("PANIC: No space left on device", 0)])
def test_a_decisive_log_line_implicates_its_setting_in_any_scenario(tmp_path, line, causes):
    log = tmp_path / "async-primary-restarts/logs/n2/postgres.log"
    log.parent.mkdir(parents=True)
    log.write_text(line)
    result, _ = verify(tmp_path, {"primary-restarts": {**LOST, "lost": 0}})
    assert [len(each.causes) for each in result.configuration.explanations] == [causes]


GALERA = Configuration(
    files=("my.cnf",),
    taken=(
        ConfigLine("wsrep_on", "1", "my.cnf:2"),
        ConfigLine("innodb_flush_log_at_trx_commit", "2", "my.cnf:3"),
    ),
)
ON_GALERA = {"system": "galera", "mode": Mode.SEMI_SYNC_MEMORY, "fault_scenarios": ("all-lose-power",)}


@pytest.mark.parametrize(("trial", "has_second_cause"), [(PASSED, False), (LOST, True)])
def test_a_risk_without_a_fix_is_no_cause_if_the_fix_loses_nothing(tmp_path, trial, has_second_cause):
    patterns = (FaultPattern.POWER_CUT, FaultPattern.FAILOVER, FaultPattern.REPLICA_CRASH)
    outcomes = {"all-lose-power": {**LOST, "own_causes": OwnCauses(fault_patterns=patterns)}}
    result, _ = verify(tmp_path, outcomes, trial, config=GALERA, **ON_GALERA)
    block = " ".join(terminal_output(result).partition("Suggested fix")[0].split())
    assert "innodb_flush_log_at_trx_commit = 1" in block
    assert ("no setting prevents this" in block) == has_second_cause


def test_a_torn_page_is_attributed_to_the_missing_doublewrite_buffer(tmp_path):
    config = replace(GALERA, taken=(GALERA.taken[0], ConfigLine("innodb_doublewrite", "0", "my.cnf:3")))
    torn = {
        **PASSED,
        "verdict": Verdict.FAILED,
        "own_causes": OwnCauses(fault_patterns=(FaultPattern.TORN_PAGE,)),
    }
    result, (trial,) = verify(tmp_path, {"all-lose-power": torn}, config=config, **ON_GALERA)
    (explanation,) = result.configuration.explanations
    assert [cause.setting for cause in explanation.causes] == ["innodb_doublewrite"]
    assert trial.scenario.settings["parameters"]["innodb_doublewrite"] == "ON"
    assert not any("innodb_doublewrite" in line.text for line in result.configuration.not_tested)
    unconfirmed, _ = verify(tmp_path, {"all-lose-power": torn}, torn, config=config, **ON_GALERA)
    assert "NOT CONFIRMED" in unconfirmed.configuration.snippet.text


def test_the_trial_of_a_fix_accepts_the_omitted_settings(tmp_path):
    config = replace(CONFIG, unread=(OmittedSetting("more.conf", "<b>.conf:5 includes more.conf."),))
    result, (trial,) = verify(tmp_path, {"all-lose-power": LOST}, config=config)
    assert trial.scenario.accept_omitted == ("more.conf",)
    assert result.configuration.warnings == ("<b>.conf:5 includes more.conf.",)


def test_a_pass_names_the_risks_that_no_run_has_shown(tmp_path):
    result, trials = verify(tmp_path, {})
    assert (result.verdict, trials, result.configuration.snippet) == (Verdict.PASSED, [], None)
    for words in (
        "No run showed this problem.",
        "fsync = off",
        "Untested fix: full_page_writes = on",
        "postgresql.auto.conf",
        "3 nodes",
    ):
        assert any(words in line.text for line in result.configuration.not_tested)


@pytest.mark.parametrize(
    "outcome", [None, {**PASSED, "verdict": Verdict.INCONCLUSIVE}, {**PASSED, "lost": None}]
)
def test_the_answer_names_the_faults_that_a_risk_needs_if_none_of_them_was_checked(tmp_path, outcome):
    lines = (("fsync", "off"), ("synchronous_commit", "remote_write"), ("synchronous_standby_names", "*"))
    config = Configuration(files=("a.conf",), taken=tuple(ConfigLine(*line, "a.conf:1") for line in lines))
    result, _ = verify(tmp_path, {"all-lose-power": outcome}, mode=Mode.SEMI_SYNC_MEMORY, config=config)
    said = {re.match(r"\w+", line.text)[0]: line.text for line in result.configuration.not_tested}
    assert "No run was checked in which the primary restarts after a power cut" in said["fsync"]
    assert "No run was checked in which a replica loses power" in said["synchronous_commit"]


@pytest.mark.parametrize("outcome", [None, {**PASSED, "verdict": Verdict.ERROR}, {**PASSED, "lost": None}])
def test_a_scenario_that_was_not_checked_does_not_count_as_harmless(tmp_path, outcome):
    result, _ = verify(tmp_path, {"all-lose-power": outcome})
    omitted = "could not check 1" if outcome else "did not run 1 scenario"
    assert f"loses no acknowledged write in 2 scenarios; Acked {omitted}" in result.headline


def test_the_cluster_is_printed_and_a_warning_stands_beside_the_verdict(tmp_path):
    config = replace(CONFIG, taken=(ConfigLine("synchronous_standby_names", "barman", "<b>.conf:1"),))
    result, _ = verify(tmp_path, {}, mode=Mode.SEMI_SYNC, config=config)
    assert "n2 (as barman)" in terminal_output(result).partition("Tested configuration")[2]
    verdict = batch_report.render(result, None, ()).partition('class="verdict')[2].partition("</div>")[0]
    assert "&lt;b&gt;.conf:1" in verdict and "WAL archiver" in verdict


def test_a_refusal_names_the_line_of_the_option_that_the_server_names():
    assert describe_refusal(CONFIG, "^no: (.*)", "starting\nno: bad full-page-writes").startswith(
        "<b>.conf:4: "
    )
    assert describe_refusal(CONFIG, "^no: (.*)", "fsync failed") is None


def test_the_headline_counts_a_scenario_once_for_the_worst_that_it_did(tmp_path):
    outcomes = ({**LOST, "lost": 0}, LOST, {**LOST, "verdict": Verdict.INCONCLUSIVE})
    result, _ = verify(tmp_path, dict(zip(FAULT_SCENARIOS, outcomes, strict=True)))
    assert result.headline.endswith("writes in 2 of 3 scenarios; it breaks another guarantee in 1")


def probed(state, behaves_as):
    copies = (
        MeasuredCopy(
            copy=copy, nodes=1, guaranteed=1, guarantee="yes", state=state, measured=int(state == "kept")
        )
        for copy in Copy
    )
    return {**PASSED, "failovers": 0, "measurement": Measurement(copies=tuple(copies), behaves_as=behaves_as)}


def test_the_probe_implicates_only_a_setting_that_skips_the_missing_copy(tmp_path):
    broken = {**probed("broken", None), "verdict": Verdict.FAILED}
    result, _ = verify(tmp_path, {"probe": broken}, probed("kept", Mode.ASYNC), fault_scenarios=("probe",))
    (explained,) = result.configuration.explanations
    assert [cause.setting for cause in explained.causes] == ["fsync = off (<b>.conf:3)"]
    assert explained.trial.startswith("the server behaves as async")
    page = batch_report.render(result, None, ())
    assert page.count('class="lacking"') == 3 and page.count("not prove it") == 1 and "with the fix" in page


def test_the_probe_alone_can_pass_and_says_that_no_scenario_was_tried(tmp_path):
    result, _ = verify(tmp_path, {"probe": probed("kept", Mode.ASYNC)}, fault_scenarios=("probe",))
    assert result.verdict is Verdict.PASSED and "no fault scenario was run" in result.headline


def test_the_probe_alone_does_not_pass_if_it_could_measure_nothing(tmp_path):
    result, _ = verify(tmp_path, {"probe": probed("impossible", None)}, fault_scenarios=("probe",))
    assert result.verdict is Verdict.INCONCLUSIVE and "cannot stall any copy" in result.headline


def test_the_probe_says_when_the_primary_gave_up_and_runs_again_with_any_fix(tmp_path):
    alone = {
        **LOST,
        "preconditions": (PreconditionResult(that="tried", met=True, text="", waited_s=11, gave_up_s=10),),
    }
    outcomes = {"probe": probed("kept", Mode.ASYNC), "replicas-down": alone}
    result, trials = verify(tmp_path, outcomes, fault_scenarios=tuple(outcomes))
    assert [run.test_case.row for run in trials] == list(outcomes) and result.comparison.probes[
        0
    ].gave_up_s == 10
    lines = terminal_output(result, verbose=True).splitlines()
    assert "With all replicas down, the primary gave up waiting after 10.0 s." in lines
