"""The merged result of several shards is that of one machine, and it names shards that are missing or differ."""

import json
import os
import re
import shutil
import subprocess
from pathlib import Path

import jsonschema
import pytest

from harness.api.run_state import RunState, Startup
from harness.verdict import Verdict
from tests.support.effort import size
from tests.support.shards import (
    COMMANDS,
    KEY,
    LOSS,
    code_and_result,
    comparable,
    contents,
    merge,
    on_new_machines,
    refusal,
    run_plan,
    run_shards,
    states,
    write_plan,
)

pytestmark = pytest.mark.slow

SCHEMAS = Path(__file__).parents[5] / "docs/schemas"


@pytest.mark.long
def test_four_shards_of_the_simulated_matrix_give_the_result_of_one_machine():
    """The quick variant has known-bad configurations, a probe, and a comparison of modes."""
    scenarios = ("--scenario", "primary-destroyed", "--scenario", "probe")
    selection = size((*scenarios, "--mode", "async", "--mode", "sync", "--set", "workload.rate=50"), ())
    command = ("verify", "--backend", "sim", "--jobs", "2", *selection)
    code, whole = code_and_result(*command)
    run_shards(*command)
    merged_code, merged = merge()
    assert merged_code == code == 0
    assert re.search(r"in 4 shards, which took \S+ together and \S+ at most", merged["about"])
    assert "shard" not in whole["about"]
    assert comparable(merged["test_cases"]) == comparable(whole["test_cases"])
    for field in ("verdict", "headline", "totals", "comparison", "coverage", "combinations", "gaps"):
        assert comparable(merged[field]) == comparable(whole[field]), field
    assert comparable(merged["notes"]["sections"]) == comparable(whole["notes"]["sections"])
    jsonschema.validate(merged, json.loads((SCHEMAS / "verify.json").read_text()))
    page = Path(merged["directory"], "report.html").read_text()
    assert f"shard 3/4 on {os.uname().nodename}" in page
    assert 'href="test_cases/async-primary-destroyed/report.html"' in page


def test_the_shards_of_the_whole_matrix_perform_each_run_once(runs):
    command = ("verify", "--backend", "sim", "--jobs", "1")
    code, whole = code_and_result(*command)
    planned = sorted(runs.made)
    runs.made.clear()
    run_shards(*command)
    merged_code, merged = merge()
    assert sorted(runs.made) == planned
    assert (merged_code, merged["headline"], states(merged)) == (code, whole["headline"], states(whole))


@pytest.mark.parametrize(("lost", "code"), [(5, 0), (0, 2)])
def test_a_known_bad_configuration_applies_to_the_test_cases_of_other_shards(runs, lost, code):
    runs.rule = lambda planned: {"lost": lost, "permitted": lost} if planned.known_bad_for else {"lost": 0}
    selection = ("--scenario", "primary-destroyed", "--mode", "async", "--mode", "sync")
    assert run_shards("verify", "--backend", "sim", *selection, numbers=(1, 2), count=2) == [code, 0]
    merged_code, merged = merge()
    assert merged_code == code
    assert states(merged)["sync-primary-destroyed"] == ("passing" if lost else "inconclusive")


def test_fuzzing_shards_run_the_seeds_and_the_searches_of_one_machine(runs):
    runs.rule = lambda planned: LOSS if planned.name == "seed-33" else {}
    command = ("fuzz", "--seed", "7", "--seeds", "35", "--jobs", "1", "--no-shrink")
    _, whole = code_and_result(*command)
    planned = sorted(runs.made)
    runs.made.clear()
    assert run_shards(*command, numbers=(1, 2, 3), count=3) == [0, 0, 1]
    code, merged = merge()
    assert sorted(runs.made) == planned
    assert code == 1
    for field in ("headline", "verdicts", "findings", "coverage", "runs"):
        assert comparable(merged[field]) == comparable(whole[field]), field


@pytest.mark.parametrize(("command", "option"), [(("fuzz",), "--seed"), (("nightly", "plan.yaml"), "--name")])
def test_shards_cannot_choose_their_own_seeds(command, option):
    code, result = code_and_result(*command, "--shard", "1/2")
    assert code == 64
    assert f"the same {option}" in result["error"]


def test_merged_nightly_runs_have_the_results_and_the_history_of_one_machine(runs):
    for name, failing in (("1", ()), ("2", ("b",)), ("3", ())):
        runs.fail(*failing)
        code, whole = code_and_result("nightly", "plan.yaml", "--name", name, "--results", "alone")
        run_plan(name)
        before = contents(*Path().glob("shard-*"))
        merge()
        merged_code, merged = merge()
        assert (merged_code, comparable(merged)) == (code, comparable(whole))
        assert contents(*Path().glob("shard-*")) == before
    assert code == 0
    assert "finding gone" in {change["kind"] for change in merged["since_last_run"]["changes"]}
    assert sorted(path.name for path in Path("nightly").glob("[!.]*")) == [
        "1",
        "2",
        "3",
        "index.html",
        "latest",
    ]
    jsonschema.validate(merged, json.loads((SCHEMAS / "nightly.json").read_text()))


@pytest.mark.parametrize(("options", "code"), [((), 2), (("--history", "nightly"), 0)])
def test_a_new_machine_needs_the_merged_history_to_repeat_a_failing_seed(runs, options, code):
    runs.rule = lambda planned: {} if planned.scenario.seed == 1 else LOSS
    run_plan("1")
    merge()
    for directory in Path().glob("shard-*"):
        shutil.rmtree(directory)
    runs.fail()
    history = contents("nightly")
    assert run_plan("2", *options) == [0] * 4
    assert contents("nightly") == history
    merged_code, merged = merge()
    assert merged_code == code
    assert all("was not rerun" in gap and "needs --history" in gap for gap in merged["gaps"])


def test_all_shards_share_the_endless_fuzzing_of_a_nightly_plan(runs):
    write_plan(seeds={"fixed": [1, 2]}, matrix=[{"generated": "all", "backend": ["sim"]}])
    runs.rule = lambda planned: {"verdict": Verdict.ERROR, "error": "three errors end a test case"}
    run_plan(numbers=(1, 2), count=2)
    assert len(set(runs.made)) == 6
    assert {"generated.reference.any.sim-s1", "generated.reference.any.sim-s2"} <= set(runs.made)
    assert merge()[1]["gaps"] == []


def test_an_accepted_finding_applies_to_the_merged_result(runs):
    known = {"finding": KEY, "loses": True, "issue": "DB-1", "reason": "It is being fixed."}
    Path("known.yaml").write_text(json.dumps({"known": [known]}))
    write_plan(known="known.yaml")
    runs.fail("b")
    run_plan()
    code, merged = merge()
    assert (code, states(merged)["b"], merged["known"][0]["state"]) == (0, "known", "still occurs")


def test_a_shard_without_test_cases_is_not_a_pass_but_completes_the_result(runs):
    assert run_plan(numbers=range(1, 7), count=6) == [0, 0, 0, 0, 0, 2]
    assert merge()[0] == 0
    shutil.rmtree("shard-6")
    assert merge("--results", "elsewhere")[0] == 2


@pytest.mark.parametrize(("failing", "code"), [((), 2), (("c",), 1)])
def test_a_missing_shard_is_named_and_does_not_hide_a_violation(runs, failing, code):
    runs.fail(*failing)
    run_plan(numbers=(1, 3, 4))
    merged_code, merged = merge("--fail-on", "failed")
    assert (merged_code, merged["gaps"], states(merged)["b"]) == (code, ["shard 2/4 is missing"], "not run")


@pytest.mark.parametrize(("second", "code"), [("15.1", 0), ("16.2", 2)])
def test_shards_that_tested_different_versions_of_a_server_do_not_pass(runs, second, code):
    command = (
        "verify",
        "--backend",
        "sim",
        "--scenario",
        "primary-destroyed",
        "--mode",
        "sync",
        "--mode",
        "async",
    )
    for number, version in ((1, "15.1"), (2, second)):
        fields = {
            "state": RunState(startup=Startup(version=version)),
            "lost": 5,
            "permitted": 5,
        }
        runs.rule = lambda planned, fields=fields: fields
        run_shards(*command, numbers=(number,), count=2)
    merged_code, merged = merge()
    assert merged_code == code
    assert any(gap.endswith("15.1, 16.2") for gap in merged["gaps"]) == bool(code)


@pytest.mark.parametrize(
    ("command", "difference"),
    [
        ("nightly", ("--backend", "sim", "--set", "mode=async")),
        ("verify", ("--scenario", "primary-destroyed", "--mode", "quorum")),
        ("fuzz", ("--mode", "quorum")),
    ],
)
@pytest.mark.parametrize(("fields", "code"), [({}, 2), (LOSS, 1)])
def test_the_runs_of_a_shard_with_another_plan_count(runs, command, difference, fields, code):
    run_shards(*COMMANDS[command], numbers=(1,), count=1)
    shutil.move("shard-1", "shard-0")
    only_in_first = set(runs.made)
    runs.rule = lambda planned: fields if command == "fuzz" or planned.name not in only_in_first else {}
    run_shards(*COMMANDS[command], *difference, numbers=(1,), count=1)
    merged_code, merged = merge("--fail-on", "failed")
    assert merged_code == code
    assert "the shards used different plans or options" in merged["gaps"]


def test_a_finding_that_only_one_shard_accepts_is_not_accepted(runs):
    runs.fail("b")
    run_plan(numbers=(2, 3, 4))
    known = {"finding": KEY, "loses": True, "issue": "DB-1", "reason": "It is being fixed."}
    Path("known.yaml").write_text(json.dumps({"known": [known]}))
    write_plan(known="known.yaml")
    run_plan(numbers=(1,))
    code, merged = merge()
    assert (code, merged["gaps"]) == (1, ["the shards used different accepted findings"])


@pytest.mark.parametrize(("failing", "code"), [((), 2), (("a",), 1)])
def test_a_file_that_each_shard_built_differently_is_named(runs, failing, code):
    Path("server").mkdir()
    Path("server/built.py").write_text("from nodes.systems.reference import ReferenceSystem as Built\n")
    write_plan(matrix=[{"scenarios": ["a.yaml", "b.yaml"], "systems": ["./server/built.py:Built"]}])
    runs.fail(*failing)
    for number in (1, 2):
        Path("server/server.jar").write_text(f"build {number}")
        run_plan(numbers=(number,), count=2)
        merged_code, merged = code_and_result("merge", f"shard-{number}")
    advice = "build the code once, and give all shards the same files"
    assert (merged_code, merged["gaps"]) == (
        code,
        [f"the shards used different copies of server.jar; {advice}"],
    )
    assert on_new_machines("413")[1]["gaps"] == []


@pytest.mark.needs("git")
def test_the_commits_of_shards_that_tested_a_moving_branch_are_named(runs):
    git = ("git", "-C", "server", "-c", "user.name=test", "-c", "user.email=test@example.org")
    Path("server").mkdir()
    subprocess.run([*git, "init", "-q"], check=True)
    systems = [{"system": "reference", "source": "server"}]
    write_plan(matrix=[{"scenarios": ["a.yaml", "b.yaml"], "systems": systems}])
    for number in (1, 2):
        subprocess.run([*git, "commit", "-q", "--allow-empty", "-m", f"Version {number}"], check=True)
        run_plan(numbers=(number,), count=2)
    code, merged = merge()
    (gap,) = merged["gaps"]
    assert code == 2
    assert "different commits of reference" in gap
    commits = subprocess.check_output([*git, "log", "--format=%h"], text=True).split()
    assert all(commit in gap for commit in commits)


def test_without_any_bundle_the_result_is_inconclusive():
    code, result = code_and_result("merge", "shard-*")
    assert (code, result["verdict"]) == (2, "inconclusive")
    assert not Path("nightly").exists()


def test_shards_of_different_nightly_runs_are_refused(runs):
    run_plan(numbers=(1,))
    run_plan("413", numbers=(2,))
    assert "different names, 412 and 413" in refusal()
    assert not list(Path("nightly").glob("[!.]*"))


def test_the_directory_of_the_plan_may_differ_between_shards(runs, monkeypatch, tmp_path):
    adapter = "from nodes.systems.reference import ReferenceSystem\nclass Mine(ReferenceSystem): pass\n"
    write_plan(matrix=[{"scenarios": "a.yaml", "systems": ["./mine.py:Mine"]}])
    for number, comment in ((1, ""), (2, ""), (3, "# changed\n")):
        home = tmp_path / f"machine-{number}"
        home.mkdir()
        (home / "mine.py").write_text(adapter + comment)
        for name in ("plan.yaml", "a.yaml"):
            shutil.copy(tmp_path / name, home)
        monkeypatch.chdir(home)
        run_plan(numbers=(number,), count=3)
        shutil.move(f"shard-{number}", tmp_path)
        shutil.rmtree(home)
    monkeypatch.chdir(tmp_path)
    assert code_and_result("merge", "shard-1", "shard-2")[1]["gaps"] == ["shard 3/3 is missing"]
    (gap,) = merge()[1]["gaps"]
    assert "different copies of mine.py;" in gap
