"""The results and the page of a run name the rules that classified its losses and found its failovers."""

import json
from pathlib import Path

from checkers.consistency.sessions import SessionGuarantee
from checkers.evidence.exemptions import Rule
from harness.record.recording import Recording
from harness.record.run_directory import RESULTS_FILE
from harness.report import run_page, summary_text
from harness.run.lifecycle import perform
from harness.scenario import scenario_file

ISOLATED_PRIMARY = """
name: isolated-primary
backend: sim
mode: async
workload: {name: append, clients: 2, rate: 50}
time_limit_s: 4
faults:
  - {partition: {shape: primary-isolated}, at_s: 0.5, for_s: 3}
"""


def test_the_results_and_the_page_name_the_rules(tmp_path):
    perform(Recording(tmp_path, scenario_file.parse(ISOLATED_PRIMARY, "the test")))
    results = json.loads((tmp_path / RESULTS_FILE).read_text())
    assert [cause["rules"] for cause in results["causes"]] == [{"not-yet-replicated": results["lost"]}]
    assert (results["failovers"], results["failover_rule"]) == (1, "reported-elections")
    page = run_page.write_run(Recording(tmp_path)).read_text()
    assert f"Decided by the rule <code>not-yet-replicated</code> ({results['lost']} writes)" in page
    assert "by the rule reported-elections" in page


def test_the_page_names_the_rule_for_each_anomaly_that_was_counted(tmp_path):
    text = ISOLATED_PRIMARY.replace("rate: 50", "rate: 100, reads: 0.5, replica_reads: 0.9")
    result = perform(Recording(tmp_path, scenario_file.parse(text, "the test")))
    sessions = next(check for check in result.checks if check.checker == "sessions")
    guarantees = tuple(guarantee.name.lower() for guarantee in SessionGuarantee)
    counted = sum(count for name, count in sessions.statistics.items() if name.endswith(guarantees))
    assert sum(exemption.count for exemption in sessions.exemptions) == counted > 0
    page = run_page.write_run(Recording(tmp_path)).read_text()
    assert f"<code>replica-lag</code>: {Rule.REPLICA_LAG.value}" in page


def test_the_manual_lists_every_rule_for_an_anomaly():
    manual = (Path(__file__).parents[3] / "docs/reference/checkers.md").read_text()
    assert [rule.label for rule in Rule if f"| `{rule.label}` |" not in manual] == []


def test_a_switchover_is_counted_apart_from_failovers(tmp_path):
    text = ISOLATED_PRIMARY.replace("partition: {shape: primary-isolated}", "switchover: {}, target: n2")
    result = perform(Recording(tmp_path, scenario_file.parse(text.replace(", for_s: 3", ""), "the test")))
    assert summary_text.primary_changes(result) == "1 switchover"
