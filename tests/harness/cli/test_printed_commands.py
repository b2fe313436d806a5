"""Each kind of command that Acked prints is executed, and does what the text before it says."""

import html
import json
import os
import re
import shlex
import signal
import subprocess
from pathlib import Path

import pytest

from tests.support.command import ACKED, acked
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

CALM = "name: calm\nmode: sync\nbackend: sim\ntime_limit_s: 1\n"
BROKEN = """
name: broken
mode: quorum
backend: sim
workload: {name: append, rate: 20}
expect: {failover: none}
steps: [wait: {acknowledged: 9}, {kill: {}, target: primary}, wait: {acknowledged: 9}]
"""
PLAN = (
    "name: plan\nbudget: 1m\nseeds: {fixed: [1], new: 0}\nmatrix:\n  - scenarios: [calm.yaml, broken.yaml]\n"
)


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    """The space checks that paths are quoted."""
    directory = tmp_path / "my project"
    directory.mkdir()
    monkeypatch.chdir(directory)
    for name, text in (("calm", CALM), ("broken", BROKEN), ("plan", PLAN)):
        Path(f"{name}.yaml").write_text(text)


def on_page(directory, purpose):
    page = Path(directory, "report.html").read_text()
    return html.unescape(re.search(rf"{purpose}:</p>\s*<pre[^>]*>(.*?)</pre>", page, re.DOTALL)[1]).strip()


def execute(command):
    """Give a command to a shell, and return the JSON result."""
    path = f"{Path(ACKED[0]).parent}{os.pathsep}{os.environ['PATH']}"
    done = subprocess.run(
        ["sh", "-c", f"{command} --json"], env=os.environ | {"PATH": path}, capture_output=True, check=False
    )
    assert done.stdout, done.stderr
    return json.loads(done.stdout)


def states(result):
    return {case["name"].partition(".")[0]: case["state"] for case in result["test_cases"]}


@pytest.mark.parametrize(
    "line",
    [
        "nightly plan.yaml --name night2 --no-shrink",
        "nightly plan.yaml --name=night2 --results elsewhere --no-shrink",
        "verify calm.yaml broken.yaml --backend sim --resume here",
        "run calm.yaml broken.yaml --directory here",
    ],
)
def test_repeating_all_test_cases_runs_them_again(line):
    first = execute(f"acked {line}")
    command = on_page(first["directory"], "Repeat all test cases")
    directories = {first["directory"]}
    for _ in range(2):
        again = execute(command)
        assert states(again) == {"calm": "passing", "broken": "failing"}
        directories.add(again["directory"])
    assert len(directories) == 3


def test_a_nightly_run_that_had_already_finished_says_so():
    command = ("nightly", "plan.yaml", "--name", "one", "--no-shrink")
    assert "had already finished" not in acked(*command, code=1).text
    assert "had already finished" in acked(*command, code=1).text


def test_repeating_a_resumed_nightly_run_adds_to_the_same_history():
    execute("acked nightly plan.yaml --name one --results history --no-shrink")
    info = Path("history/one/run.json")
    command = ["acked", "nightly", "plan.yaml", "--resume", "history/one", "--no-shrink"]
    info.write_text(json.dumps(json.loads(info.read_text()) | {"command": command}))
    acked("check", "history/one", code=1)
    again = execute(on_page("history/one", "Repeat all test cases"))
    assert again["since_last_run"]["previous"] == "one"


@pytest.mark.long
def test_the_report_of_a_shard_repeats_the_whole_plan_and_that_of_a_merge_merges():
    for number in (1, 2):
        shard = execute(
            f"acked nightly plan.yaml --name n --shard {number}/2 --results s{number} --no-shrink"
        )
    merged = execute("acked merge s1 s2")
    assert states(execute(on_page(merged["directory"], "Merge the shards again"))) == states(merged)
    again = execute(on_page(shard["directory"], "Repeat all test cases"))
    assert again["directory"] != shard["directory"]
    assert states(again) == states(merged)


def test_repeating_a_fuzzing_command_uses_the_seeds_that_it_chose():
    first = execute("acked fuzz --seeds 2 --no-shrink")
    again = execute(on_page(first["directory"], "Repeat all test cases"))
    assert (again["seed"], again["runs"]) == (first["seed"], first["runs"])
    assert again["directory"] != first["directory"]


def test_the_commands_for_a_failure_show_it_again():
    out = acked("verify", "calm.yaml", "broken.yaml", "--backend", "sim", separate=True, code=1).out
    run = "runs/latest/test_cases/broken"
    commands = [
        re.search(r"^ +repeat +(.*)", out, re.MULTILINE)[1],
        on_page("runs/latest", "Repeat the failed test cases"),
        on_page(run, "Run the scenario again"),
        on_page(run, "Check the recording again"),
    ]
    for command in commands:
        result = execute(command)
        assert (result["name"], result["verdict"]) == ("broken", "failed")


def test_the_completed_entries_accept_the_findings():
    out = acked("verify", "broken.yaml", "--backend", "sim", separate=True, code=1).out
    assert "finding:" not in out
    file = Path(re.search(r"--known, complete\s+(\S+)", out)[1])
    Path("known.yaml").write_text(file.read_text().replace("TODO", "ours"))
    assert states(execute("acked verify broken.yaml --backend sim --known known.yaml")) == {"broken": "known"}


@pytest.mark.parametrize(
    "line", ["run calm.yaml --times 2 --directory here", "nightly plan.yaml --name here"]
)
def test_an_interrupted_command_is_resumed(line):
    argv = [*ACKED, *line.split(), "--set", "time_limit_s=8", "--no-shrink"]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as process:
        wait_until(lambda: any(Path().glob("**/here/test_cases/*/history.jsonl")), "a run has begun")
        process.send_signal(signal.SIGINT)
        out, _ = process.communicate()
    (directory,) = Path().glob("**/here")
    commands = [re.search("to resume: (.*)", out)[1]]
    if line.startswith("nightly"):
        commands.insert(0, on_page(directory, "Finish this nightly run"))
    for command in commands:
        result = execute(command)
        assert Path(result["directory"]) == directory.absolute()
        assert "not run" not in states(result).values()


def test_the_commands_in_the_description_of_a_scenario_run_it():
    text = acked("list", "scenarios", "primary-restarts").text
    run_it, print_it = re.findall("`(acked verify .*?)`", text)
    result = execute(f"{run_it} --backend sim --mode sync")
    assert states(result) == {"sync-primary-restarts": "passing"}
    Path("printed.yaml").write_text(acked(*shlex.split(print_it.replace("MODE", "sync"))[1:], code=0).out)
    assert execute("acked run printed.yaml --backend sim")["verdict"] == "passed"


@pytest.mark.long
@pytest.mark.needs("machines")
def test_a_run_on_real_processes_is_repeated_ten_times():
    run = execute("acked run calm.yaml --backend local")
    assert execute(on_page(run["directory"], "count the violations"))["runs"] == 10
