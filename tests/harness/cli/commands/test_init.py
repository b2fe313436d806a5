"""`acked init` writes files that work as they are, and never overwrites one."""

import os
from pathlib import Path

import pytest
import yaml

from harness.batch.record.test_case import Kind
from harness.cli import project_files
from harness.nightly.plan_file import load_plan
from tests.support.command import acked

ROOT = Path(__file__).parents[4]
PLAN = Path("acked/nightly.yaml")
WORKFLOW = Path(".github/workflows/acked.yml")
SQLITE = ("--system", "sqlite")


@pytest.fixture(autouse=True)
def _project(tmp_path, monkeypatch):
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")


def contents():
    return {path: path.read_bytes() for path in Path().rglob("*") if path.is_file()}


@pytest.mark.slow
@pytest.mark.parametrize("name", ["postgresql.conf", "etc/a b, #c: [d] @system@.conf"])
def test_the_plan_tests_the_users_own_file_also_after_the_project_has_moved(name, tmp_path):
    Path(name).parent.mkdir(exist_ok=True)
    Path(name).write_text("synchronous_standby_names = 'ANY 1 (*)'\n")
    acked("init", "--system", "postgresql", "--config", name, "--mode", "semi_sync", code=0)
    moved = Path.cwd().rename(tmp_path / "moved")
    cases = [case for case in load_plan(moved / PLAN).test_cases if case.test_case.kind is not Kind.KNOWN_BAD]
    assert {Path(file).resolve() for case in cases for file in case.scenario.config.files} == {moved / name}
    assert {case.scenario.stated_mode for case in cases} == {"semi_sync"}
    every_night = {case.test_case.scenario for case in cases if not case.test_case.rotation}
    assert {"primary-destroyed", "latency"} < every_night
    assert len(cases) > 2 * len(every_night)


@pytest.mark.long
@pytest.mark.parametrize(
    ("system", "command"),
    [
        ("etcd", "apt-get install -y --no-install-recommends etcd-server etcd-client"),
        ("valkey", ".venv/bin/acked system install valkey 9.1.0"),
    ],
)
def test_a_job_that_is_added_later_installs_the_server_of_the_plan(system, command):
    acked("init", "--system", system, code=0)
    acked("init", "--ci", "github", code=0)
    acked("init", "--ci", "gitlab", code=0)
    assert command in yaml.safe_load(WORKFLOW.read_text())["jobs"]["shard"]["steps"][1]["run"].splitlines()
    assert command in yaml.safe_load(Path("acked/gitlab-ci.yml").read_text())[".acked"]["before_script"]


def test_an_existing_file_or_link_is_kept_and_named():
    WORKFLOW.parent.mkdir(parents=True)
    WORKFLOW.write_text("mine")
    Path("acked").mkdir()
    Path("acked/requirements.txt").symlink_to("../elsewhere")
    outcome = acked("init", *SQLITE, "--ci", "github", code=0)
    assert f"Kept the existing {WORKFLOW}" in outcome.out
    assert WORKFLOW.read_text() == "mine"
    assert not Path("elsewhere").exists()
    before = contents()
    assert "Wrote" not in acked("init", *SQLITE, "--ci", "github", code=0).out
    refusal = acked("init", "--system", "litestream", "--vagrant", code=64)
    assert "already has another plan" in refusal.err
    assert contents() == before


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("--system postgres", "did you mean 'postgresql'?"),
        ("--system postgresql --config missing.conf", "missing.conf cannot be read"),
        ("--system sqlite --mode fast", "--mode fast: mode:"),
        ("--system program", "complete the system in acked/nightly.yaml"),
        ("--ci jenkins", "'github', 'gitlab', 'systemd'"),
    ],
)
def test_bad_options_are_refused_before_anything_is_written(arguments, message):
    assert message in acked("init", *arguments.split(), "--vagrant", code=64).text
    assert not list(Path().iterdir())


def test_the_vagrant_project_is_complete_and_its_programs_can_run():
    acked("init", *SQLITE, "--vagrant", code=0)
    for name in (
        "Vagrantfile",
        "provision",
        "box/build",
        "box/files/etc/acked/boot",
        "box/files/etc/inittab",
    ):
        copy = Path("vagrant", name)
        assert copy.read_bytes() == (ROOT / copy).read_bytes()
        assert os.access(copy, os.X_OK) == os.access(ROOT / copy, os.X_OK)


COMMIT = {"vcs_info": {"vcs": "git", "commit_id": "abc"}}
WHEEL = "./acked/acked-1.0-py3-none-any.whl[databases]"


@pytest.mark.parametrize(
    ("origin", "line", "advice"),
    [
        ({"url": "https://example.org/a", **COMMIT}, "acked[databases] @ git+https://example.org/a@abc", ""),
        (
            {"url": "https://token@example.org/a", **COMMIT},
            "acked[databases] @ git+https://example.org/a@abc",
            "Give the CI job access to https://example.org/a",
        ),
        ({"url": "file:///a", **COMMIT}, "acked[databases] @ git+file:///a@abc", "Give the CI job access"),
        ({"url": "file:///a%20b/acked-1.0-py3-none-any.whl", "archive_info": {}}, WHEEL, "Copy /a b/acked"),
        ({}, WHEEL, "Copy acked-1.0-py3-none-any.whl to acked/"),
    ],
)
def test_the_requirement_names_what_is_installed_without_a_password(origin, line, advice):
    requirement = project_files.requirement("1.0", origin)
    assert requirement.line == line
    assert requirement.advice.startswith(advice)
    assert bool(requirement.advice) == bool(advice)
