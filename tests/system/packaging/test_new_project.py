"""A new user installs Acked outside the checkout, and sets up a nightly run that guards a configuration."""

import os
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

from tests.support.command import acked

pytestmark = [pytest.mark.slow, pytest.mark.needs("git")]

ROOT = Path(__file__).parents[3]
CONFIG = "synchronous_standby_names = 'ANY 1 (*)'\nsynchronous_commit = {}\n"


def run(*argv, cwd, **variables):
    done = subprocess.run(
        argv, cwd=cwd, env=os.environ | variables, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def install(environment, *arguments, cwd):
    """Install Acked into a new environment, which takes its dependencies from this one. Return its command."""
    run(sys.executable, "-m", "venv", "--without-pip", environment, cwd=cwd)
    (site,) = environment.glob("lib/*/site-packages")
    (site / "dependencies.pth").write_text(sysconfig.get_path("purelib") + "\n")
    pip = (sys.executable, "-m", "pip", "--quiet", "--python", environment / "bin/python")
    run(
        *pip,
        "install",
        "--ignore-installed",
        "--no-deps",
        "--no-index",
        "--no-build-isolation",
        *arguments,
        cwd=cwd,
    )
    return (environment / "bin/acked",)


@pytest.fixture(scope="module", params=["wheel", pytest.param("git", marks=pytest.mark.long)])
def installed(request, tmp_path_factory):
    """The command of an installation, and the wheel or the repository from which it came."""
    place = tmp_path_factory.mktemp(request.param)
    source = place / "source"
    ignored = shutil.ignore_patterns("__pycache__", ".vagrant")
    for name in ("harness", "nodes", "checkers", "faults", "vagrant"):
        shutil.copytree(ROOT / name, source / name, symlinks=True, ignore=ignored)
    for name in ("pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, source)
    if request.param == "git":
        for words in (["init"], ["add", "."], ["commit", "--message=all"]):
            run("git", "-c", "user.name=test", "-c", "user.email=test@example.org", *words, cwd=source)
        return install(place / "venv", f"git+{source.as_uri()}", cwd=place), source
    options = ("--no-deps", "--no-index", "--no-build-isolation")
    run(sys.executable, "-m", "pip", "wheel", *options, source, cwd=place)
    shutil.rmtree(source)
    (wheel,) = place.glob("*.whl")
    return install(place / "venv", wheel, cwd=place), wheel


def test_the_requirements_of_the_ci_job_install_the_same_acked(installed, tmp_path):
    launcher, origin = installed
    output = acked("init", "--ci", "github", launcher=launcher, cwd=tmp_path, code=0).out
    if origin.is_file():
        assert f"Copy {origin} to acked/" in output
        shutil.copy(origin, tmp_path / "acked")
    else:
        commit = run("git", "rev-parse", "HEAD", cwd=origin)
        assert (tmp_path / "acked/requirements.txt").read_text().endswith(f"@{commit}")
    in_job = install(tmp_path / ".venv", "-r", "acked/requirements.txt", cwd=tmp_path)
    assert (
        "primary-destroyed"
        in acked("nightly", "acked/nightly.yaml", "--list", launcher=in_job, cwd=tmp_path).out
    )


@pytest.mark.needs("vagrant")
def test_vagrant_accepts_the_exported_project(installed, tmp_path):
    acked("init", "--vagrant", launcher=installed[0], cwd=tmp_path, code=0)
    project = tmp_path / "vagrant"
    assert os.access(project / "box/files/etc/acked/boot", os.X_OK)
    assert not list(project.rglob("__pycache__"))
    home = str(tmp_path / "home")
    run("vagrant", "validate", cwd=project, VAGRANT_HOME=home, VAGRANT_CHECKPOINT_DISABLE="1")


@pytest.mark.needs("power cuts", "PostgreSQL")
def test_the_second_nightly_run_fails_and_begins_with_the_weakened_setting(installed, tmp_path):
    def command(*arguments, code):
        return acked(*arguments, launcher=installed[0], cwd=tmp_path, code=code).out

    config = tmp_path / "postgresql.conf"
    config.write_text(CONFIG.format("on"))
    command("init", "--system", "postgresql", "--config", config.name, code=0)
    # One run of the first entry's `primary-destroyed` is enough to show the loss.
    plan = tmp_path / "acked/nightly.yaml"
    system = next(line for line in plan.read_text().splitlines() if "{system:" in line).strip(" -")
    plan.write_text(
        f"{{budget: 1h, seeds: {{new: 0}}, matrix: [{{scenarios: primary-destroyed, systems: [{system}]}}]}}"
    )
    command("nightly", plan, "--name", "1", "--no-shrink", code=0)
    config.write_text(CONFIG.format("local"))
    report = command("nightly", plan, "--name", "2", "--no-shrink", code=1).partition("\n\n")[2]
    beginning = "Changes since {}\n- synchronous_commit changed from on to local (postgresql.conf:2).\n"
    assert report.startswith(beginning.format("1"))
    assert command("compare", "nightly/1", "nightly/2", code=1).startswith(beginning.format("nightly/1"))
