"""Set up nightly runs in the current directory.

This command writes the plan acked/nightly.yaml, and the files that --ci and --vagrant ask for. It never overwrites
a file, so you can repeat it to add some. The plan refers to your configuration files, and does not copy them.
"""

import os
from collections.abc import Iterator, Sequence
from pathlib import Path

import click

from harness.cli import options, project_files
from harness.cli.display import say
from harness.cli.project_files import DIRECTORY, PLAN, REQUIREMENTS, SCHEDULERS, VAGRANT, Files
from harness.errors import UsageError
from harness.files import safe_io
from harness.installation import acked_command
from harness.nightly import plan_file
from harness.scenario import yaml_document
from harness.scenario.scenario import DEFAULT_SYSTEM
from harness.text import plural

_ACTIVATION = {
    "github": f"Commit {DIRECTORY} and .github. GitHub then runs the plan every night.",
    "gitlab": f"Add `include: {DIRECTORY}/gitlab-ci.yml` to .gitlab-ci.yml, and create a pipeline schedule.",
    "systemd": f"Adjust the paths in {DIRECTORY}/acked-nightly.service, copy both units to /etc/systemd/system, "
    "and run `systemctl enable --now acked-nightly.timer`.",
}


@click.command(help=__doc__)
@click.option(
    "--system",
    metavar="NAME",
    help=f"The system to test: a name, ./mine.yaml or ./mine.py:MySystem [default: {DEFAULT_SYSTEM}]",
)
@click.option(
    "--config",
    type=options.FILE,
    multiple=True,
    help="Test this server configuration file, such as postgresql.conf (repeatable).",
)
@click.option("--mode", metavar="MODE", help="Test only this mode, or require it of the configuration.")
@click.option("--ci", "scheduler", type=click.Choice(list(SCHEDULERS)), help="Add a job for this service.")
@click.option("--vagrant", is_flag=True, help="Add the Vagrant project, and a plan for its machines.")
def command(
    *, system: str | None, config: Sequence[Path], mode: str | None, scheduler: str | None, vagrant: bool
) -> None:
    plan = _plan(system, config, mode)
    files = {PLAN: plan.encode()}
    advice = []
    if scheduler:
        files |= project_files.workflow(scheduler, _systems(system))
    if scheduler and scheduler != "systemd":
        requirement = project_files.installed_requirement()
        files[REQUIREMENTS] = f"{requirement.line}\n".encode()
        if requirement.advice and not os.path.lexists(REQUIREMENTS):
            advice.append(requirement.advice)
        outside = (path for path in config if not project_files.is_in_project(path))
        advice += (f"The CI job cannot read {path}. Copy it here, and change {PLAN}." for path in outside)
    if scheduler:
        advice.append(_ACTIVATION[scheduler])
    if vagrant:
        files |= project_files.vagrant_project()
        advice.append(f"{VAGRANT}/README.md explains how to start the virtual machines.")
    for line in (*_describe(files, _create(files)), *advice):
        say(line)
    say("Try the plan as root, and then open nightly/index.html:")
    say(f"  {acked_command('nightly', str(PLAN), '--budget', '5m')}")


def _plan(system: str | None, config: Sequence[Path], mode: str | None) -> str:
    """Return the text of the plan, which may already exist. Raises UsageError if the options contradict it."""
    existing = yaml_document.read_text(PLAN) if os.path.lexists(PLAN) else None
    if existing is not None and not (system or config or mode):
        return existing
    plan = project_files.plan(system or DEFAULT_SYSTEM, config, mode)
    if existing not in (None, plan):
        raise UsageError(
            f"{PLAN} already has another plan, and Acked does not overwrite it. Move it, or leave out --system, "
            "--config and --mode to keep it."
        )
    return plan


def _systems(chosen: str | None) -> list[str]:
    """Return the systems whose servers the CI job must install."""
    if os.path.lexists(PLAN):
        return sorted({scenario.system for scenario in plan_file.load_plan(PLAN).scenarios})
    return [chosen or DEFAULT_SYSTEM]


def _create(files: Files) -> list[Path]:
    """Create the files that do not exist, and return their paths."""
    created = []
    for path, data in files.items():
        # A wheel need not preserve permissions, so the first line decides whether a file is a program.
        mode = 0o777 if data.startswith(b"#!") else 0o666
        if safe_io.write_new(safe_io.resolve(path.parent) / path.name, data, mode=mode):
            created.append(path)
    return created


def _describe(files: Files, created: Sequence[Path]) -> Iterator[str]:
    kept = [path for path in files if path not in created]
    for verb, paths in (("Wrote", created), ("Kept the existing", kept)):
        yield from (f"{verb} {path}" for path in paths if not path.is_relative_to(VAGRANT))
        if count := sum(path.is_relative_to(VAGRANT) for path in paths):
            yield f"{verb} {plural(count, 'file')} in {VAGRANT}"
