"""The ready workflows are linted, and their steps after the installation run on a nightly run with a violation."""

import configparser
import json
import os
import re
import shlex
import subprocess
import sys
from pathlib import Path
from urllib.parse import unquote

import pytest
import yaml

from harness.nightly import plan
from harness.scenario.assembly import in_matrix
from harness.scenario.builtin.fault_scenarios import FAULT_SCENARIOS, usual
from harness.scenario.builtin.matrix import Plan
from harness.verify.verification import Verification

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[3]
READY = ROOT / "docs/workflows"
OURS = ROOT / ".github/workflows/nightly.yml"

PRIVATE = "a private text"
PLAN = "{budget: 1h, shrink: 0, seeds: {new: 0}, matrix: [{scenarios: s.yaml}]}"
VMS = """
{budget: 1h, seeds: {new: 0},
 matrix: [{faults: kill:primary, modes: sync, backend: sim, set: {workload.rate: 20}, rotate: true}]}
"""
SCENARIO = """
{name: s, mode: semi_sync, backend: sim, time_limit_s: 1, workload: {rate: 20},
 settings: {bug: ack-before-replica-flush}}
"""


@pytest.fixture(autouse=True)
def _checkout(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path(".venv").symlink_to(sys.prefix)
    Path("acked").mkdir()
    Path("acked/nightly.yaml").write_text(PLAN)
    Path("acked/s.yaml").write_text(SCENARIO)
    # None of these may be published: a log with the name of a report, a private file, and links to that file.
    for name in ("nightly/0/test_cases/s/logs/n1/report.html", "nightly/0/index.html", "private/report.html"):
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(PRIVATE)
    Path("nightly/0/report.html").symlink_to(tmp_path / "private/report.html")
    Path("nightly/linked").symlink_to(tmp_path / "private")


def assert_only_pages_are_published():
    published = [path for path in Path("public").rglob("*") if path.is_symlink() or path.is_file()]
    assert {path.name for path in published} == {"index.html", "report.html"}
    assert not [path for path in published if path.is_symlink() or PRIVATE in path.read_text()]
    for page in published:
        links = re.findall(r'href="([^#"][^"]*)"', page.read_text())
        assert page.name != "index.html" or any("/test_cases/" in link for link in links)
        assert all((page.parent / unquote(link)).is_file() for link in links)


def shell(script, **variables):
    argv = ["bash", "-eo", "pipefail", "-c", script.replace("sudo ", "")]  # simulated machines need no root
    return subprocess.run(argv, env=os.environ | variables, timeout=600, check=False).returncode


@pytest.mark.parametrize(
    ("schema", "paths"),
    [
        ("github-workflows", [READY / "github.yml", *OURS.parent.iterdir()]),
        ("gitlab-ci", [READY / "gitlab-ci.yml"]),
    ],
)
def test_a_workflow_follows_its_schema(schema, paths):
    subprocess.run([sys.executable, "-m", "check_jsonschema", "--builtin-schema", schema, *paths], check=True)


@pytest.mark.parametrize(
    "path", [READY / "nightly.yaml", READY / "nightly-vms.yaml", ROOT / ".ci/nightly.yaml"]
)
def test_a_ready_plan_is_valid(path):
    assert plan.load_plan(path).test_cases


def test_our_plan_for_vms_has_every_mode_and_every_test_case_of_the_matrix():
    test_cases = plan.load_plan(ROOT / ".ci/nightly-vms.yaml").test_cases
    every = Verification(Plan(fault_scenarios=usual(FAULT_SCENARIOS), faults=tuple(in_matrix()))).runs
    assert {f"{each.scenario.mode}-{each.scenario.name}" for each in test_cases} == {
        each.name for each in every
    }
    assert {each.scenario.name for each in test_cases if not each.test_case.rotation} == set(
        usual(FAULT_SCENARIOS)
    )


def test_github_publishes_a_page_for_each_plan_and_compares_each_only_with_itself():
    Path("acked/nightly-vms.yaml").write_text(VMS)
    jobs = yaml.safe_load((READY / "github.yml").read_text())["jobs"]
    assert jobs["nightly"]["needs"] == "vms"
    assert jobs["vms"]["steps"][3]["with"] == jobs["nightly"]["steps"][2]["with"]
    for number in (1, 2):
        for job, name, codes in (("vms", f"{number}-vms", [0, 0]), ("nightly", f"{number}", [1, 0, 0])):
            scripts = [step["run"] for step in jobs[job]["steps"][3:] if "run" in step]
            assert [shell(each, RUN_NAME=name, GITHUB_STEP_SUMMARY="summary") for each in scripts] == codes
    uploads = jobs["vms"]["steps"][-1]["with"]["path"].replace("${{ env.RUN_NAME }}", "2-vms").split()
    assert all(Path(path).exists() for path in uploads)
    for directory, previous in (("nightly/2", "1"), ("nightly/vms/2-vms", "1-vms")):
        result = json.loads(Path(directory, "batch.json").read_text())
        assert (result["previous"], result["changes"]) == (previous, [])
    assert (
        "FAILED: 0 of 1 kept their guarantee; 1 broke its guarantee" in Path("public/index.html").read_text()
    )
    assert "PASSED: 1 of 1 kept its guarantee" in Path("public/vms/index.html").read_text()
    assert_only_pages_are_published()


def test_github_publishes_a_red_nightly_run_and_keeps_its_exit_code():
    text = (READY / "github.yml").read_text().replace("${{ env.RUN_NAME }}", "7.1")
    restore, nightly_run, *later = yaml.safe_load(text)["jobs"]["nightly"]["steps"][2:]
    assert shell(nightly_run["run"], RUN_NAME="7.1") == 1
    assert Path(restore["with"]["path"], "7.1").is_dir()
    assert later[-1]["if"] == "${{ !cancelled() && steps.collect.outcome == 'success' }}"
    assert later[-2]["id"] == "collect"
    assert {step["if"] for step in later[:-1]} == {"always()", "${{ !cancelled() }}"}
    for step in later:
        if "run" in step:
            assert shell(step["run"], RUN_NAME="7.1", GITHUB_STEP_SUMMARY="summary") == 0
        else:
            assert all(Path(path).exists() for path in step["with"]["path"].split())
    assert "FAILED: 0 of 1 kept their guarantee; 1 broke its guarantee" in Path("summary").read_text()
    assert_only_pages_are_published()


def test_our_own_nightly_run_differs_only_in_its_installation():
    ready = yaml.safe_load((READY / "github.yml").read_text().replace("acked/nightly", ".ci/nightly"))["jobs"]
    ours = yaml.safe_load(OURS.read_text())["jobs"]
    del ready["nightly"]["steps"][1], ours["nightly"]["steps"][1]
    del ready["vms"]["steps"][2], ours["vms"]["steps"][2]
    assert ready == {name: ours[name] for name in ready}


def test_gitlab_publishes_a_red_nightly_run_and_keeps_its_exit_code():
    jobs = yaml.safe_load((READY / "gitlab-ci.yml").read_text().replace("$CI_PIPELINE_IID", "7"))
    nightly_run, reports = jobs["acked-nightly"], jobs["acked-nightly"]["artifacts"]["reports"]
    assert shell("\n".join(nightly_run["script"])) == 0
    for path in (
        *nightly_run["artifacts"]["paths"],
        *nightly_run["cache"]["paths"],
        reports["junit"],
        "public/index.html",
    ):
        assert Path(path).exists()
    assert_only_pages_are_published()
    assert shell("\n".join((f". ./{reports['dotenv']}", *jobs["acked-verdict"]["script"]))) == 1


@pytest.mark.needs("systemd-analyze")
def test_systemd_accepts_the_units_and_their_commands_work():
    units = [Path(path.name).resolve() for path in READY.glob("acked-nightly.*")]
    for unit in units:
        text = (READY / unit.name).read_text()
        unit.write_text(text.replace("/opt/acked", sys.prefix).replace("/etc/acked", "acked"))
    linted = subprocess.run(["systemd-analyze", "verify", *units], capture_output=True, text=True, check=True)
    assert "acked-nightly" not in linted.stderr  # an unknown setting is only a warning
    (service := configparser.ConfigParser()).read("acked-nightly.service")
    commands = [shlex.split(service["Service"][key]) for key in ("ExecStart", "ExecStopPost")]
    assert [subprocess.call(argv, timeout=600) for argv in commands] == [1, 0]
    assert_only_pages_are_published()


def packages(name):
    """Return the packages of one of the lists from which `make` installs."""
    (listed,) = re.findall(rf"{name}=\((.*?)\)", (ROOT / ".ci/host").read_text(), re.DOTALL)
    return set(re.findall(r"=(\S+)", listed))


def test_the_ready_workflows_install_the_packages_that_make_installs():
    github = yaml.safe_load((READY / "github.yml").read_text())["jobs"]
    gitlab = yaml.safe_load((READY / "gitlab-ci.yml").read_text())["acked-nightly"]["before_script"]
    vms = github["vms"]["steps"][2]["run"]
    for script in (vms, github["nightly"]["steps"][1]["run"], " ".join(gitlab)):
        assert {"fuse3"} < packages("PROGRAMS_TO_RUN") <= set(script.split())
    assert packages("PROGRAMS_FOR_VMS") <= set(vms.split())


def test_our_nightly_runs_run_the_cases_of_every_system():
    systems = yaml.safe_load(OURS.read_text())["jobs"]["databases"]["strategy"]["matrix"]["system"]
    assert set(systems) == {
        each.parent.name for each in ROOT.glob("nodes/systems/track_record/*/known_issues.yaml")
    }


@pytest.mark.parametrize(
    "path", [READY / "github.yml", *sorted(OURS.parent.iterdir())], ids=lambda path: path.name
)
def test_no_checkout_keeps_its_credentials(path):
    steps = [step for job in yaml.safe_load(path.read_text())["jobs"].values() for step in job["steps"]]
    assert {step["with"]["persist-credentials"] for step in steps if "checkout" in step.get("uses", "")} == {
        False
    }
