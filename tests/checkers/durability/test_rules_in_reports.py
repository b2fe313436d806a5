"""The results and the page of a run name the rules that classified its losses and found its failovers."""

import json

from harness.record.recording import Recording
from harness.record.run_directory import RESULTS_FILE
from harness.report import run_page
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
